//! The history of migration files. A file has a row from its submission until all of its changes have been reverted.
//!
//! The rows are stored under a database's `SchemaInfo::history_id`, which a recovery of the database keeps.

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_base::json_codec;
use ilmenite_store::rows::{self, encode};
use ilmenite_store::{Check, KeyRange, ScanOptions, StoreRef, Timestamp, Transaction};
use serde::{Deserialize, Serialize};

use crate::{Result, SchemaId, SchemaView, TableInfo};

const FILE_PREFIX: &[u8] = b"i/ddl/file/";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileState {
    /// The job that applies the file has not ended.
    Running,
    Applied,
    /// Only some of the file's changes are in effect.
    Incomplete,
    /// The row is no file. It records that the database may have changes of files that the history lacks.
    Unverified,
}

impl FileState {
    pub fn as_str(self) -> &'static str {
        match self {
            FileState::Running => "running",
            FileState::Applied => "applied",
            FileState::Incomplete => "incomplete",
            FileState::Unverified => "unverified",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AppliedFile {
    /// The database's `history_id`, or 0 if the session had no database.
    pub schema_id: SchemaId,
    pub name: String,
    pub checksum: String,
    /// The job that applies the file, or 0 if the file was only recorded, or comes from a backup.
    pub job: i64,
    pub state: FileState,
    pub submitted_by: String,
    pub submitted: Timestamp,
    /// The tables whose definitions the file has changed, by their lowercase names. A table that it has removed is
    /// `None`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tables: BTreeMap<String, Option<TableOutline>>,
    /// Whether the file has dropped its database, and so the tables of all earlier files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drops_database: bool,
}

json_codec!(AppliedFile);

/// The lowercase names of a table's columns and indexes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TableOutline {
    columns: Vec<String>,
    indexes: Vec<String>,
}

impl TableOutline {
    pub fn of(table: &TableInfo) -> TableOutline {
        let columns = table.columns.iter().filter(|column| column.is_shown());
        // A later index silently replaces the implicit index of a foreign key.
        let indexes = (table.indexes.iter())
            .filter(|index| !index.implicit && index.state == crate::SchemaState::Public);
        TableOutline {
            columns: columns.map(|column| column.name.lower.clone()).collect(),
            indexes: indexes.map(|index| index.name.lower.clone()).collect(),
        }
    }

    /// Describes the parts of table `name` that `present` lacks.
    fn missing_in(&self, name: &str, present: Option<&TableInfo>) -> Vec<String> {
        let Some(present) = present else {
            return vec![format!("table {name}")];
        };
        let columns = self
            .columns
            .iter()
            .filter(|column| present.column(column).is_none());
        let indexes = self.indexes.iter().filter(|index| present.index(index).is_none());
        let columns = columns.map(|column| format!("column {name}.{column}"));
        columns
            .chain(indexes.map(|index| format!("index {name}.{index}")))
            .collect()
    }
}

fn history_prefix(history: SchemaId) -> Vec<u8> {
    [FILE_PREFIX, &history.to_be_bytes()].concat()
}

pub fn file_key(history: SchemaId, name: &str) -> Bytes {
    [&history_prefix(history)[..], name.as_bytes()].concat().into()
}

impl AppliedFile {
    pub fn key(&self) -> Bytes {
        file_key(self.schema_id, &self.name)
    }

    pub fn save(&self, txn: &mut Transaction) -> Result<()> {
        Ok(txn.put(self.key(), encode(self)?, Check::Unchanged)?)
    }
}

/// Returns the files of one history, or of all, in the order of submission.
pub async fn files_at(
    store: &StoreRef,
    history: Option<SchemaId>,
    ts: Timestamp,
) -> Result<Vec<AppliedFile>> {
    let prefix = history.map_or(FILE_PREFIX.to_vec(), history_prefix);
    let rows = rows::scan_at(store, KeyRange::prefix(&prefix), ts, ScanOptions::default()).await?;
    let mut files: Vec<AppliedFile> = rows.into_iter().map(|row| row.value).collect();
    files.sort_by_key(|file| (file.submitted, file.job));
    Ok(files)
}

/// Returns, for each file of one database's history, the objects that it has left and that the schema lacks now. A
/// table is compared with the last file that has changed it.
pub fn missing_objects(view: &SchemaView, database: &str, files: &[AppliedFile]) -> Vec<Vec<String>> {
    let (mut missing, mut last_changes) = (vec![Vec::new(); files.len()], BTreeMap::new());
    for (at, file) in files.iter().enumerate() {
        match file.state {
            // Such a file can have changed any table.
            FileState::Running | FileState::Incomplete => return missing,
            _ if file.drops_database => last_changes.clear(),
            _ => {}
        }
        last_changes.extend(file.tables.iter().map(|(name, outline)| (name, (at, outline))));
    }
    for (name, (at, outline)) in last_changes {
        let present = view.table(database, name).map(|table| &**table);
        missing[at].extend(
            outline
                .iter()
                .flat_map(|outline| outline.missing_in(name, present)),
        );
    }
    missing
}
