//! Defines the benchmark workloads: index builds, OLTP mixes and the bulk load.

use std::fmt;
use std::str::FromStr;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Workload {
    Index(Index),
    Oltp(Oltp),
    BulkLoad,
}

/// An index build workload. It is a single statement, except in PostgreSQL, which needs one statement per
/// index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Index {
    K,
    C,
    Composite,
    Unique,
    Three,
}

/// The OLTP workloads, named after the corresponding sysbench scripts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Oltp {
    PointSelect,
    ReadOnly,
    ReadWrite,
    WriteOnly,
    Insert,
    UpdateIndex,
    RandomRanges,
}

const NAMES: [(Workload, &str); 13] = [
    (Workload::Index(Index::K), "k"),
    (Workload::Index(Index::C), "c"),
    (Workload::Index(Index::Composite), "composite"),
    (Workload::Index(Index::Unique), "unique"),
    (Workload::Index(Index::Three), "three"),
    (Workload::Oltp(Oltp::PointSelect), "point_select"),
    (Workload::Oltp(Oltp::ReadOnly), "read_only"),
    (Workload::Oltp(Oltp::ReadWrite), "read_write"),
    (Workload::Oltp(Oltp::WriteOnly), "write_only"),
    (Workload::Oltp(Oltp::Insert), "insert"),
    (Workload::Oltp(Oltp::UpdateIndex), "update_index"),
    (Workload::Oltp(Oltp::RandomRanges), "random_ranges"),
    (Workload::BulkLoad, "bulk_load"),
];

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = NAMES.iter().find(|(workload, _)| workload == self);
        f.write_str(found.map_or("unknown", |(_, name)| name))
    }
}

impl FromStr for Workload {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = NAMES.iter().find(|(_, name)| *name == text);
        found.map(|(workload, _)| *workload).ok_or_else(|| {
            let names: Vec<&str> = NAMES.iter().map(|(_, name)| *name).collect();
            format!(
                "unknown workload '{text}'; valid workloads are {}",
                names.join(", ")
            )
        })
    }
}

/// The definition of one index in a build: its name, its uniqueness, and its column list in MySQL and
/// PostgreSQL syntax.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BenchIndexDefinition {
    pub name: &'static str,
    pub unique: bool,
    pub mysql: &'static str,
    pub postgres: &'static str,
}

const fn part(
    name: &'static str,
    unique: bool,
    mysql: &'static str,
    postgres: &'static str,
) -> BenchIndexDefinition {
    BenchIndexDefinition {
        name,
        unique,
        mysql,
        postgres,
    }
}

const BY_K: BenchIndexDefinition = part("i_k", false, "k", "k");
const BY_C: BenchIndexDefinition = part("i_c", false, "c", "c");
/// PostgreSQL has no prefix indexes, so it uses the equivalent expression index.
const BY_K_C20: BenchIndexDefinition = part("i_k_c", false, "k, c(20)", "k, left(c, 20)");
const BY_UNIQUE_U: BenchIndexDefinition = part("u_u", true, "u", "u");
const BY_U: BenchIndexDefinition = part("i_u", false, "u", "u");
const BY_K_U: BenchIndexDefinition = part("i_k_u", false, "k, u", "k, u");

impl Index {
    pub(crate) fn parts(self) -> &'static [BenchIndexDefinition] {
        match self {
            Index::K => &[BY_K],
            Index::C => &[BY_C],
            Index::Composite => &[BY_K_C20],
            Index::Unique => &[BY_UNIQUE_U],
            // All three indexes have keys of about the same length as the index on `k`, so that this workload
            // is comparable with the one that builds only that index.
            Index::Three => &[BY_K, BY_U, BY_K_U],
        }
    }

    pub(crate) fn add_mysql(self, table: &str, clauses: &str) -> String {
        let add = |part: &BenchIndexDefinition| {
            let unique = if part.unique { "UNIQUE " } else { "" };
            format!("ADD {unique}INDEX {} ({})", part.name, part.mysql)
        };
        let parts: Vec<String> = self.parts().iter().map(add).collect();
        format!("ALTER TABLE {table} {}{clauses}", parts.join(", "))
    }

    pub(crate) fn drop_mysql(self, table: &str) -> String {
        let parts: Vec<String> = self
            .parts()
            .iter()
            .map(|part| format!("DROP INDEX {}", part.name))
            .collect();
        format!("ALTER TABLE {table} {}", parts.join(", "))
    }

    pub(crate) fn create_postgres(self, table: &str, concurrently: bool) -> Vec<String> {
        let how = if concurrently { "CONCURRENTLY " } else { "" };
        let create = |part: &BenchIndexDefinition| {
            let unique = if part.unique { "UNIQUE " } else { "" };
            format!(
                "CREATE {unique}INDEX {how}{} ON {table} ({})",
                part.name, part.postgres
            )
        };
        self.parts().iter().map(create).collect()
    }

    pub(crate) fn drop_postgres(self) -> Vec<String> {
        self.parts()
            .iter()
            .map(|part| format!("DROP INDEX {}", part.name))
            .collect()
    }
}

impl Oltp {
    pub(crate) fn script(self) -> String {
        let family = if self == Oltp::RandomRanges {
            "select"
        } else {
            "oltp"
        };
        format!("{family}_{}", Workload::Oltp(self))
    }
}

/// Returns the order in which `count` systems run in a round. Each round starts with the next system.
pub(crate) fn rotation(round: usize, count: usize) -> impl Iterator<Item = usize> {
    (0..count).map(move |n| (n + round) % count.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workload_names_round_trip() {
        for (workload, _) in NAMES {
            assert_eq!(workload.to_string().parse(), Ok(workload));
        }
        assert!("kk".parse::<Workload>().unwrap_err().contains("point_select"));
        assert_eq!(Oltp::ReadWrite.script(), "oltp_read_write");
    }

    #[test]
    fn index_ddl_is_generated_for_mysql_and_postgres() {
        assert_eq!(
            Index::Three.add_mysql("sbtest1", ", LOCK=NONE"),
            "ALTER TABLE sbtest1 ADD INDEX i_k (k), ADD INDEX i_u (u), ADD INDEX i_k_u (k, u), LOCK=NONE"
        );
        assert_eq!(Index::Unique.drop_mysql("t"), "ALTER TABLE t DROP INDEX u_u");
        assert_eq!(
            Index::Unique.create_postgres("t", true),
            ["CREATE UNIQUE INDEX CONCURRENTLY u_u ON t (u)"]
        );
        assert_eq!(Index::Three.drop_postgres().len(), 3);
    }

    #[test]
    fn every_system_comes_first_in_turn() {
        let order: Vec<Vec<usize>> = (0..3).map(|round| rotation(round, 3).collect()).collect();
        assert_eq!(order, [[0, 1, 2], [1, 2, 0], [2, 0, 1]]);
        assert_eq!(rotation(1, 0).count(), 0);
    }
}
