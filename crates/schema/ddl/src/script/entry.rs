//! The entries of a journal, and their encoding.
//!
//! An entry is a line of JSON. For rows, their keys and old values follow it, and the new values are stored under a
//! second key, so that two versions of a large row never share one value.

use bytes::{Buf, BufMut, Bytes};
use ilmenite_alter::{DdlError, JobId, Result, StepRole};
use ilmenite_base::json_codec;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_store::rows::{decode, encode};
use ilmenite_store::{KeyChange, Timestamp};
use serde::{Deserialize, Serialize};

use super::reversal::Reversal;

pub enum JournalEntry {
    Job(JobStep),
    Rows(RowChanges),
}

/// A job that a file has submitted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct JobStep {
    pub job: JobId,
    pub role: StepRole,
    pub reversal: Reversal,
}

/// Some of the rows that one transaction has changed in one table.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RowChanges {
    pub table: TableVersion,
    /// Whether no earlier entry belongs to the same transaction.
    pub begins_transaction: bool,
    pub checks_foreign_keys: bool,
    /// The table's `RowMoves::count` after the transaction, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row_moves: Option<u64>,
    /// The transaction's start, and a time between its last write and its commit, if they are known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub times: Option<(Timestamp, Timestamp)>,
    /// Whether the transaction has moved rows of the table, so that one key can stand for two different rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moves_rows: bool,
    /// The reason why the entry's only row has not been restored, if the entry is a conflict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conflict: Option<ConflictReason>,
    #[serde(skip)]
    pub rows: Vec<KeyChange>,
}

impl RowChanges {
    pub fn new(table: &TableInfo, checks_foreign_keys: bool) -> RowChanges {
        RowChanges {
            table: version_of(table),
            begins_transaction: false,
            checks_foreign_keys,
            row_moves: None,
            times: None,
            moves_rows: false,
            conflict: None,
            rows: Vec::new(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConflictReason {
    Overwritten,
    Converted,
    Moved,
    KeyTaken,
    Duplicate,
    NoParent,
    Referenced,
    Check,
    NoPartition,
    Dependent,
}

impl ConflictReason {
    pub fn as_str(self) -> &'static str {
        match self {
            ConflictReason::Overwritten => "a value of the job was overwritten meanwhile",
            ConflictReason::Converted => {
                "a value of the job was overwritten, and the row has been converted since"
            }
            ConflictReason::Moved => {
                "the row may have been moved to another key, or its partition has been replaced"
            }
            ConflictReason::KeyTaken => "another row has the deleted row's primary key",
            ConflictReason::Duplicate => "another row has the old row's unique key",
            ConflictReason::NoParent => "the old row's parent does not exist",
            ConflictReason::Referenced => "another row references the row",
            ConflictReason::Check => "the old row violates a CHECK constraint",
            ConflictReason::NoPartition => "the old row fits no partition",
            ConflictReason::Dependent => {
                "the row can be restored only together with another row that conflicts"
            }
        }
    }
}

/// The id and the `update_ts` of a table's definition.
pub type TableVersion = (TableId, u64);

pub(super) fn version_of(table: &TableInfo) -> TableVersion {
    (table.id, table.update_ts)
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum EntryHeader {
    Job(JobStep),
    Rows(RowChanges),
}

json_codec!(EntryHeader);

/// Appends a value after its length. The length is incremented, so that zero can stand for `None`.
fn put_value(out: &mut Vec<u8>, value: Option<&Bytes>) {
    out.put_u32(value.map_or(0, |value| value.len() as u32 + 1));
    out.extend_from_slice(value.map_or(&[], |value| value));
}

fn damaged() -> DdlError {
    DdlError::permanent("an entry of a job's journal is damaged")
}

fn take_value(input: &mut Bytes) -> Result<Option<Bytes>> {
    let length = input.try_get_u32().map_err(|_| damaged())?.checked_sub(1);
    match length.map(|length| length as usize) {
        Some(length) if length > input.len() => Err(damaged()),
        length => Ok(length.map(|length| input.split_to(length))),
    }
}

impl JournalEntry {
    pub fn into_rows(self) -> Result<RowChanges> {
        match self {
            JournalEntry::Rows(changes) => Ok(changes),
            JournalEntry::Job(_) => Err(damaged()),
        }
    }

    /// Returns the entry's main value, and the new rows.
    pub(super) fn encode(self) -> Result<[Vec<u8>; 2]> {
        let (header, rows) = match self {
            JournalEntry::Job(step) => (EntryHeader::Job(step), Vec::new()),
            JournalEntry::Rows(mut changes) => {
                let rows = std::mem::take(&mut changes.rows);
                (EntryHeader::Rows(changes), rows)
            }
        };
        let (mut main, mut new) = ([&encode(&header)?[..], b"\n"].concat(), Vec::new());
        for row in &rows {
            put_value(&mut main, Some(&row.key));
            put_value(&mut main, row.old.as_ref());
            put_value(&mut new, row.new.as_ref());
        }
        Ok([main, new])
    }

    pub(super) fn decode(key: &[u8], main: Option<Bytes>, new: Option<Bytes>) -> Result<JournalEntry> {
        let (mut main, mut new) = (main.ok_or_else(damaged)?, new.unwrap_or_default());
        let line_end = main.iter().position(|byte| *byte == b'\n').ok_or_else(damaged)?;
        match decode(key, &main.split_to(line_end + 1))? {
            EntryHeader::Job(step) => Ok(JournalEntry::Job(step)),
            EntryHeader::Rows(mut changes) => {
                while !main.is_empty() {
                    changes.rows.push(KeyChange {
                        key: take_value(&mut main)?.ok_or_else(damaged)?,
                        old: take_value(&mut main)?,
                        new: take_value(&mut new)?,
                    });
                }
                Ok(JournalEntry::Rows(changes))
            }
        }
    }
}
