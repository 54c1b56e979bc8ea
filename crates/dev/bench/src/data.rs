//! Generates tables as text files, which every system loads. Each row of the sysbench table is derived from
//! its ID.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

/// The name that sysbench expects of its first table.
pub(crate) const TABLE: &str = "sbtest1";
/// The clause that gives a column MySQL's default collation.
pub(crate) const UNICODE_COLLATION: &str = "COLLATE utf8mb4_0900_ai_ci";

/// A table's definition in MySQL's dialect, and its rows.
pub(crate) struct Table {
    pub name: String,
    /// The column definitions and the primary key.
    pub columns: String,
    /// The name and the parenthesized columns of each secondary index.
    pub indexes: Vec<(&'static str, &'static str)>,
    /// The rows, with fields separated by `|`.
    pub file: PathBuf,
}

impl Table {
    /// Writes the lines to a file in `dir`, and returns a table without secondary indexes.
    pub(crate) fn generate(
        dir: &Path,
        name: &str,
        columns: &str,
        lines: impl Iterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Table, String> {
        let file = dir.join(format!("{name}.csv"));
        let write = || {
            let mut out = BufWriter::with_capacity(1 << 20, File::create(&file)?);
            for line in lines {
                out.write_all(line.as_ref())?;
                out.write_all(b"\n")?;
            }
            out.flush()
        };
        write().map_err(|e| format!("{}: {e}", file.display()))?;
        Ok(Table {
            name: name.into(),
            columns: columns.into(),
            indexes: Vec::new(),
            file,
        })
    }

    /// Generates sysbench's table, with an additional column `u` that holds unique numbers.
    pub(crate) fn sysbench(dir: &Path, rows: u64) -> Result<Table, String> {
        let columns = "id INT NOT NULL AUTO_INCREMENT, k INT NOT NULL, c VARCHAR(120) NOT NULL, \
                       pad CHAR(60) NOT NULL, u INT, PRIMARY KEY (id)";
        Table::generate(dir, TABLE, columns, (1..=rows).map(|id| line(id, rows)))
    }

    pub(crate) fn with_index(mut self, name: &'static str, columns: &'static str) -> Table {
        self.indexes.push((name, columns));
        self
    }

    pub(crate) fn file_bytes(&self) -> Result<u64, String> {
        let metadata = self.file.metadata();
        Ok(metadata
            .map_err(|e| format!("{}: {e}", self.file.display()))?
            .len())
    }
}

/// Hashes a number over all 64 bits, using the splitmix64 finalizer.
pub(crate) fn mix(n: u64) -> u64 {
    let mut z = n.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Appends `groups` groups of 11 digits, separated by `-`.
fn digits(seed: u64, groups: u64, out: &mut Vec<u8>) {
    for group in 0..groups {
        if group > 0 {
            out.push(b'-');
        }
        let mut n = mix(seed.wrapping_add(group));
        for _ in 0..11 {
            out.push(b'0' + (n % 10) as u8);
            n /= 10;
        }
    }
}

/// Appends a value for sysbench's column `c` (119 characters).
pub(crate) fn c(seed: u64, out: &mut Vec<u8>) {
    digits(seed.wrapping_mul(64), 10, out);
}

/// Appends a value for sysbench's column `pad` (59 characters).
pub(crate) fn pad(seed: u64, out: &mut Vec<u8>) {
    digits(seed.wrapping_mul(64).wrapping_add(32), 5, out);
}

/// Returns the value of column `k`, uniformly distributed over `1..=rows`.
fn k(id: u64, rows: u64) -> u64 {
    mix(id ^ 0x5bd1_e995) % rows.max(1) + 1
}

/// Returns the value of column `u`, which is unique for every ID below 2^31 and not ordered by ID.
fn u(id: u64) -> u64 {
    id.wrapping_mul(0x3c6e_f35f) & 0x7fff_ffff
}

fn line(id: u64, rows: u64) -> Vec<u8> {
    let mut line = format!("{id}|{}|", k(id, rows)).into_bytes();
    line.reserve(200);
    c(id, &mut line);
    line.push(b'|');
    pad(id, &mut line);
    line.extend(format!("|{}", u(id)).bytes());
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_match_sysbench_format_and_are_deterministic() {
        let text = String::from_utf8(line(7, 1000)).unwrap();
        let fields: Vec<&str> = text.split('|').collect();
        assert_eq!(fields.len(), 5);
        assert_eq!((fields[0], fields[2].len(), fields[3].len()), ("7", 119, 59));
        assert!((1..=1000).contains(&fields[1].parse::<u64>().unwrap()));
        assert!(fields[2].split('-').all(|group| group.len() == 11));
        // The generated data must never change, so that results remain comparable.
        assert_eq!(fields[1], "627");
        assert_eq!(&fields[2][..23], "10758721945-59831720072");
        assert_eq!(fields[4], "654878617");
    }
}
