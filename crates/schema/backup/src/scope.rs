//! Selects the tables of a backup or export and computes their key ranges.

use ilmenite_catalog::{MetaReader, SchemaInfo, SchemaState, TableInfo};
use ilmenite_codec::key::{index_range, record_range};
use ilmenite_store::{KeyRange, StoreRef, Timestamp};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// The databases or tables that a statement selects. All names are lower case.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupScope {
    Everything,
    Databases(Vec<String>),
    /// Pairs of database name and table name.
    Tables(Vec<(String, String)>),
}

impl std::fmt::Display for BackupScope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            BackupScope::Everything => f.write_str("DATABASE *"),
            BackupScope::Databases(names) => write!(f, "DATABASE {}", names.join(", ")),
            BackupScope::Tables(tables) => {
                let names = tables
                    .iter()
                    .map(|(database, table)| format!("{database}.{table}"));
                write!(f, "TABLE {}", names.collect::<Vec<_>>().join(", "))
            }
        }
    }
}

impl BackupScope {
    pub fn has_database(&self, name: &str) -> bool {
        match self {
            BackupScope::Everything => true,
            BackupScope::Databases(names) => names.iter().any(|known| known == name),
            BackupScope::Tables(tables) => tables.iter().any(|(database, _)| database == name),
        }
    }

    /// Returns whether the scope includes the routines and events of its databases.
    pub fn has_whole_databases(&self) -> bool {
        !matches!(self, BackupScope::Tables(_))
    }

    pub fn has_table(&self, database: &str, name: &str) -> bool {
        match self {
            BackupScope::Tables(tables) => tables.iter().any(|(d, t)| d == database && t == name),
            _ => self.has_database(database),
        }
    }

    /// Returns whether this scope selects everything that `other` selects.
    pub(crate) fn covers(&self, other: &BackupScope) -> bool {
        match other {
            BackupScope::Everything => self == other,
            BackupScope::Databases(names) => {
                self.has_whole_databases() && names.iter().all(|name| self.has_database(name))
            }
            BackupScope::Tables(tables) => tables
                .iter()
                .all(|(database, table)| self.has_table(database, table)),
        }
    }

    /// Calls `read`, and fails with `Unknown` if a named database or table does not exist.
    pub async fn read_known(
        &self,
        store: &StoreRef,
        ts: Timestamp,
    ) -> Result<Vec<(SchemaInfo, Vec<TableInfo>)>> {
        let found = self.read(store, ts).await?;
        self.check_known(found.iter().map(|(database, tables)| (database, tables.iter())))?;
        Ok(found)
    }

    /// Fails with `Unknown` for the first database or table in this scope that is missing from `databases`.
    pub fn check_known<'a>(
        &self,
        databases: impl Iterator<Item = (&'a SchemaInfo, impl Iterator<Item = &'a TableInfo>)>,
    ) -> Result<()> {
        let names = databases.flat_map(|(database, tables)| {
            let tables = tables.map(|table| Some(table.name.lower.as_str()));
            tables
                .chain([None])
                .map(|table| (database.name.lower.as_str(), table))
        });
        self.check_names(names.collect::<Vec<_>>().into_iter())
    }

    /// Checks that every name in this scope occurs in `known`, which yields pairs of database name and
    /// optional table name.
    fn check_names<'a>(&self, known: impl Iterator<Item = (&'a str, Option<&'a str>)> + Clone) -> Result<()> {
        let missing = match self {
            BackupScope::Everything => None,
            BackupScope::Databases(names) => {
                let missing = names
                    .iter()
                    .find(|name| !known.clone().any(|(d, _)| d == name.as_str()));
                missing.map(|name| format!("database '{name}'"))
            }
            BackupScope::Tables(tables) => {
                let has = |of: &&(String, String)| {
                    known.clone().any(|(d, t)| d == of.0 && t == Some(of.1.as_str()))
                };
                let missing = tables.iter().find(|table| !has(table));
                missing.map(|(database, table)| format!("table '{database}.{table}'"))
            }
        };
        missing.map_or(Ok(()), |missing| Err(Error::Unknown(missing)))
    }

    /// Returns the selected databases and tables as of `ts`. A table with a schema change in progress is
    /// returned as it was before the change.
    pub(crate) async fn read(
        &self,
        store: &StoreRef,
        ts: Timestamp,
    ) -> Result<Vec<(SchemaInfo, Vec<TableInfo>)>> {
        let meta = MetaReader::at(store, ts);
        let mut found = Vec::new();
        for schema in meta.schemas().await? {
            if schema.state != SchemaState::Public || !self.has_database(&schema.name.lower) {
                continue;
            }
            let mut tables = Vec::new();
            for table in meta.tables(schema.id).await? {
                if !self.has_table(&schema.name.lower, &table.name.lower)
                    || table.state != SchemaState::Public
                {
                    continue;
                }
                if let Some(obstacle) = &table.obstacle {
                    return Err(Error::Unusable {
                        table: format!("{}.{}", schema.name, table.name),
                        why: obstacle.why.to_string(),
                    });
                }
                tables.push(table.without_pending_changes());
            }
            found.push((schema, tables));
        }
        Ok(found)
    }
}

/// Returns the sorted key ranges of these tables' rows and index entries.
pub(crate) fn key_ranges<'a>(tables: impl Iterator<Item = &'a TableInfo>) -> Vec<KeyRange> {
    let mut ranges = Vec::new();
    for table in tables.filter(|table| table.has_rows()) {
        ranges.extend(table.physical_ids().map(record_range));
        for index in table.indexes.iter().filter(|index| !table.is_clustered(index)) {
            let ids = table.ids_of_index(index).into_iter();
            ranges.extend(ids.map(|id| index_range(id, index.id)));
        }
    }
    let ranges = ranges.into_iter().map(|(start, end)| KeyRange::new(start, end));
    let mut ranges: Vec<KeyRange> = ranges.collect();
    ranges.sort_unstable_by(|a, b| a.start.cmp(&b.start));
    ranges
}

/// Returns the intersection of two key ranges, or `None` if it is empty.
pub(crate) fn overlap(a: &KeyRange, b: &KeyRange) -> Option<KeyRange> {
    let start = (&a.start).max(&b.start).clone();
    let end = match (a.end.is_empty(), b.end.is_empty()) {
        (true, _) => b.end.clone(),
        (_, true) => a.end.clone(),
        _ => (&a.end).min(&b.end).clone(),
    };
    (end.is_empty() || start < end).then_some(KeyRange { start, end })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlap_returns_the_intersection_of_two_ranges() {
        let range = |start: &'static str, end: &'static str| KeyRange::new(start, end);
        assert_eq!(overlap(&range("a", "c"), &range("b", "d")), Some(range("b", "c")));
        assert_eq!(overlap(&range("a", ""), &range("b", "d")), Some(range("b", "d")));
        assert_eq!(overlap(&range("a", ""), &range("b", "")), Some(range("b", "")));
        assert_eq!(overlap(&range("a", "b"), &range("b", "")), None);
    }

    #[test]
    fn unknown_database_or_table_is_reported() {
        let known = [("a", None), ("a", Some("t")), ("b", None)];
        let check = |scope: BackupScope| {
            scope
                .check_names(known.iter().copied())
                .map_err(|e| e.to_string())
        };
        let table = |d: &str, t: &str| BackupScope::Tables(vec![(d.into(), t.into())]);
        assert_eq!(check(BackupScope::Everything), Ok(()));
        assert_eq!(
            check(BackupScope::Databases(vec!["a".into(), "b".into()])),
            Ok(())
        );
        assert_eq!(
            check(BackupScope::Databases(vec!["a".into(), "c".into()])),
            Err("there is no database 'c'".into())
        );
        assert_eq!(check(table("a", "t")), Ok(()));
        assert_eq!(check(table("b", "t")), Err("there is no table 'b.t'".into()));
    }
}
