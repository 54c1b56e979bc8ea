//! Generates the eight TPC-H tables as text files of bounded size. The files are written once and loaded by
//! every system.

use std::fmt::{Display, Write as _};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use tpchgen::generators::{
    CustomerGenerator, LineItemGenerator, NationGenerator, OrderGenerator, PartGenerator, PartSuppGenerator,
    RegionGenerator, SupplierGenerator,
};

/// The `CREATE TABLE` statements. Referenced tables come before the tables that refer to them.
const SCHEMA: &str = include_str!("../../tpch/schema.sql");
/// The approximate number of rows per file. Each file is loaded by one statement, and therefore in one
/// transaction.
const ROWS_PER_FILE: f64 = 100_000.0;
/// The buffer size at which generated text is flushed to the file.
const PIECE_BYTES: usize = 1 << 20;

pub(super) struct Table {
    pub name: &'static str,
    /// The `CREATE TABLE` statement in MySQL's dialect.
    pub create: &'static str,
    /// The data files, with fields separated by `|`.
    pub files: Vec<PathBuf>,
}

impl Table {
    /// Returns the `CREATE TABLE` statement without `KEY` clauses, for systems that do not support them.
    pub(super) fn create_without_keys(&self) -> String {
        let lines = self
            .create
            .lines()
            .filter(|line| !line.trim_start().starts_with("KEY "));
        lines.collect::<Vec<_>>().join("\n")
    }
}

/// Generates all tables at the given scale factor and writes them to `dir`.
pub(super) fn write(dir: &Path, scale: f64) -> Result<Vec<Table>, String> {
    let created = SCHEMA.split(';').map(str::trim).filter(|text| !text.is_empty());
    let tables = created.map(|create| {
        let name = create.split_whitespace().nth(2).unwrap_or_default();
        let files = write_table(dir, name, scale)
            .map_err(|e| format!("cannot write the data for table {name}: {e}"))?;
        Ok(Table { name, create, files })
    });
    tables.collect()
}

fn write_table(dir: &Path, name: &str, scale: f64) -> std::io::Result<Vec<PathBuf>> {
    // Compute a table's number of files from its row count at scale factor 1.
    let parts = |rows: f64| ((rows * scale / ROWS_PER_FILE).ceil() as i32).max(1);
    let dir = |part| dir.join(format!("{name}-{part}.tbl"));
    match name {
        "region" => write_parts(dir, 1, |part| RegionGenerator::new(scale, part, 1).iter()),
        "nation" => write_parts(dir, 1, |part| NationGenerator::new(scale, part, 1).iter()),
        "part" => {
            let parts = parts(200_000.0);
            write_parts(dir, parts, |part| PartGenerator::new(scale, part, parts).iter())
        }
        "supplier" => {
            let parts = parts(10_000.0);
            write_parts(dir, parts, |part| {
                SupplierGenerator::new(scale, part, parts).iter()
            })
        }
        "partsupp" => {
            let parts = parts(800_000.0);
            write_parts(dir, parts, |part| {
                PartSuppGenerator::new(scale, part, parts).iter()
            })
        }
        "customer" => {
            let parts = parts(150_000.0);
            write_parts(dir, parts, |part| {
                CustomerGenerator::new(scale, part, parts).iter()
            })
        }
        "orders" => {
            let parts = parts(1_500_000.0);
            write_parts(dir, parts, |part| OrderGenerator::new(scale, part, parts).iter())
        }
        "lineitem" => {
            let parts = parts(6_000_000.0);
            write_parts(dir, parts, |part| {
                LineItemGenerator::new(scale, part, parts).iter()
            })
        }
        _ => Err(std::io::Error::other("not a TPC-H table")),
    }
}

fn write_parts<R: Display, I: Iterator<Item = R>>(
    path: impl Fn(i32) -> PathBuf,
    parts: i32,
    make: impl Fn(i32) -> I,
) -> std::io::Result<Vec<PathBuf>> {
    let mut text = String::with_capacity(PIECE_BYTES + 1024);
    let write_part = |part| {
        let path = path(part);
        let mut file = std::fs::File::create(&path)?;
        for row in make(part) {
            // Writing to a String cannot fail.
            let _ = write!(text, "{row}");
            // Remove the trailing `|`, which loaders would read as an extra field.
            text.pop();
            text.push('\n');
            if text.len() >= PIECE_BYTES {
                file.write_all(text.as_bytes())?;
                text.clear();
            }
        }
        file.write_all(text.as_bytes())?;
        text.clear();
        Ok(path)
    };
    (1..=parts).map(write_part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_has_the_columns_of_its_table() {
        let dir = tempfile::tempdir().unwrap();
        let tables = write(dir.path(), 0.001).unwrap();
        let mut rows = Vec::new();
        for table in &tables {
            let columns = table
                .create
                .lines()
                .filter(|line| line.contains(" NOT NULL"))
                .count();
            let text = std::fs::read_to_string(&table.files[0]).unwrap();
            assert!(
                text.lines().all(|line| line.split('|').count() == columns),
                "{}",
                table.name
            );
            rows.push((table.name, text.lines().count()));
            assert!(!table.create_without_keys().contains("\n  KEY "));
        }
        let (lineitem, others) = rows.split_last().unwrap();
        let expected = [
            ("region", 5),
            ("nation", 25),
            ("part", 200),
            ("supplier", 10),
            ("partsupp", 800),
            ("customer", 150),
            ("orders", 1500),
        ];
        assert_eq!(others, expected);
        assert!((5900..=6100).contains(&lineitem.1), "{lineitem:?}");
    }

    #[test]
    fn splitting_a_table_into_files_preserves_its_rows() {
        let dir = tempfile::tempdir().unwrap();
        let rows = |parts| {
            let path = |part| dir.path().join(format!("{parts}-{part}"));
            let files =
                write_parts(path, parts, |part| PartGenerator::new(0.001, part, parts).iter()).unwrap();
            assert_eq!(files.len(), parts as usize);
            let texts = files.iter().map(|file| std::fs::read_to_string(file).unwrap());
            texts.collect::<String>()
        };
        assert_eq!(rows(3), rows(1));
    }
}
