//! The entries of a journal, and their encoding.
//!
//! An entry is a line of JSON. For rows, their keys and old values follow it, and the new values are stored under a
//! second key, so that two versions of a large row never share one value.

use bytes::{Buf, BufMut, Bytes};
use ilmenite_alter::{DdlError, JobId, Result, StepRole};
use ilmenite_base::json_codec;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_store::rows::{decode, encode};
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
    #[serde(skip)]
    pub rows: Vec<RowImages>,
}

/// The id and the `update_ts` of a table's definition.
pub(super) type TableVersion = (TableId, u64);

pub(super) fn version_of(table: &TableInfo) -> TableVersion {
    (table.id, table.update_ts)
}

/// A stored row before and after a transaction. `None` means that the row did not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowImages {
    pub key: Bytes,
    pub old: Option<Bytes>,
    pub new: Option<Bytes>,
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
    /// Returns the entry's main value, and the new rows.
    pub(super) fn encode(self) -> Result<(Vec<u8>, Vec<u8>)> {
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
        Ok((main, new))
    }

    pub(super) fn decode(key: &[u8], main: Option<Bytes>, new: Option<Bytes>) -> Result<JournalEntry> {
        let (mut main, mut new) = (main.ok_or_else(damaged)?, new.unwrap_or_default());
        let line_end = main.iter().position(|byte| *byte == b'\n').ok_or_else(damaged)?;
        match decode(key, &main.split_to(line_end + 1))? {
            EntryHeader::Job(step) => Ok(JournalEntry::Job(step)),
            EntryHeader::Rows(mut changes) => {
                while !main.is_empty() {
                    changes.rows.push(RowImages {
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
