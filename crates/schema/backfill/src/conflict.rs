//! Decodes duplicate keys found while building a unique index or importing rows into duplicate-entry errors
//! and conflict reports.

use bytes::Bytes;
use ilmenite_alter::{BuildFailure, Conflict, DdlError, Result};
use ilmenite_catalog::{IndexInfo, TableInfo};
use ilmenite_codec::key::{TableKey, decode_table_key};
use ilmenite_codec::row::RowWriter;
use ilmenite_codec::{Handle, RowDecoder};
use ilmenite_sort::{Duplicate, Duplicates};
use ilmenite_table::{IndexCodec, decode_duplicate, duplicate_error, handle_layout, handle_text, row_column};
use ilmenite_task::TaskError;

use super::meta::{BuildMeta, COPIES};

/// Builds the conflict report for index entries that have the same key but belong to different rows.
fn index_conflict(
    table: &TableInfo,
    index: &IndexInfo,
    codec: &IndexCodec,
    key: &[u8],
    entries: &[&bytes::Bytes],
) -> Result<Conflict> {
    let Some(first) = entries.first() else {
        return Err(DdlError::bug(
            "a duplicate key was reported without any index entries",
        ));
    };
    let values = codec.values(key, first, None)?;
    let (mut handles, mut keys) = (Vec::new(), Vec::new());
    for value in entries {
        let row = codec.row_of(key, value)?;
        handles.push(handle_text(table, &row.handle));
        keys.push(row.key());
    }
    Ok(Conflict {
        index: index.name.original.clone(),
        entry: decode_duplicate(table, index, &values),
        handles,
        keys,
    })
}

/// Builds the conflict report for rows that have the same clustered primary key. `row` is the stored value of
/// one of these rows.
fn primary_key_conflict(table: &TableInfo, handle: &Handle, row: &Bytes) -> Result<Conflict> {
    let columns: Vec<_> = table.columns.iter().map(row_column).collect::<Result<_, _>>()?;
    let decoder = RowDecoder::new(&columns, &handle_layout(table)?)?;
    let mut datums = Vec::new();
    decoder.decode(row, handle.as_ref(), None, &mut datums)?;
    match duplicate_error(table, None, &datums) {
        ilmenite_table::Error::DuplicateEntry { entry, .. } => Ok(Conflict {
            index: PRIMARY.to_owned(),
            entry,
            handles: vec![handle_text(table, handle)],
            keys: Vec::new(),
        }),
        other => Err(other.into()),
    }
}

const PRIMARY: &str = "PRIMARY";

/// Builds the conflict reports for a sort of whole rows together with their index entries. Two rows with the
/// same primary key can also produce identical entries in other indexes. Such follow-on duplicates are
/// reported only if the sort recorded no other duplicate.
fn import_conflicts(table: &TableInfo, duplicates: &Duplicates) -> Result<Vec<Conflict>> {
    let (mut conflicts, mut implied_conflicts) = (Vec::new(), Vec::new());
    for sample in &duplicates.samples {
        let index_id = match decode_table_key(&sample.key)? {
            TableKey::Record { handle, .. } => {
                conflicts.push(primary_key_conflict(table, &handle.to_owned(), &sample.first)?);
                continue;
            }
            TableKey::Index { index_id, .. } => index_id,
        };
        let index = table.index_by_id(index_id);
        let index = index.ok_or_else(|| {
            DdlError::bug("a duplicate entry belongs to an index that the table does not have")
        })?;
        let codec = IndexCodec::new(table, index)?;
        let handle = codec.handle_of(&sample.key, &sample.first)?;
        if handle == codec.handle_of(&sample.key, &sample.second)? {
            let mut row = Vec::new();
            RowWriter::new().finish(&mut row);
            implied_conflicts.push(primary_key_conflict(table, &handle, &row.into())?);
        } else {
            let entries = [&sample.first, &sample.second];
            conflicts.push(index_conflict(table, index, &codec, &sample.key, &entries)?);
        }
    }
    Ok(if conflicts.is_empty() {
        implied_conflicts
    } else {
        conflicts
    })
}

fn duplicate_entry_error(table: &TableInfo, conflict: &Conflict) -> DdlError {
    DdlError::DuplicateEntry {
        entry: conflict.entry.clone(),
        key: format!("{}.{}", table.name, conflict.index),
    }
}

/// Returns the duplicate-entry error for a row or unique index entry whose key is already in use.
pub fn duplicate_key_error(table: &TableInfo, key: &[u8], value: &Bytes) -> Result<DdlError> {
    let conflict = match decode_table_key(key)? {
        TableKey::Record { handle, .. } => primary_key_conflict(table, &handle.to_owned(), value)?,
        TableKey::Index { index_id, .. } => {
            let index = table.index_by_id(index_id);
            let index = index.ok_or_else(|| {
                DdlError::bug("a duplicate entry belongs to an index that the table does not have")
            })?;
            index_conflict(table, index, &IndexCodec::new(table, index)?, key, &[value])?
        }
    };
    Ok(duplicate_entry_error(table, &conflict))
}

pub(crate) fn repartition_duplicate_error() -> DdlError {
    DdlError::unsupported("repartitioning of a table in which two partitions contain rows with the same key")
}

/// Fails with a duplicate-entry error if the sort found duplicates among keys that lack `prefix`.
pub(crate) fn fail_on_duplicates(
    meta: &BuildMeta,
    index_id: i64,
    prefix: &[u8],
    duplicates: &Duplicates,
) -> Result<(), TaskError> {
    let mut failure = None;
    if !duplicates.is_empty() {
        add_duplicates(meta, index_id, prefix, duplicates, &mut failure)?;
    }
    failure.map_or(Ok(()), |failure| Err(failure.into()))
}

/// Decodes the duplicate keys that the sort found and adds them to `failure`, up to the maximum number of
/// conflicts that a failure reports.
pub(super) fn add_duplicates(
    meta: &BuildMeta,
    index_id: i64,
    prefix: &[u8],
    duplicates: &Duplicates,
    failure: &mut Option<BuildFailure>,
) -> Result<(), TaskError> {
    let conflicts = match index_id {
        COPIES if meta.import.is_some() => import_conflicts(&meta.table, duplicates)?,
        // Two partitions can contain the same key after `EXCHANGE PARTITION ... WITHOUT VALIDATION`.
        COPIES => return Err(repartition_duplicate_error().into()),
        _ => {
            let index = meta.index(index_id)?;
            let codec = IndexCodec::new(&meta.table, index).map_err(DdlError::from)?;
            let conflict = |sample: &Duplicate| {
                let key = [prefix, &sample.key[..]].concat();
                let entries = [&sample.first, &sample.second];
                index_conflict(&meta.table, index, &codec, &key, &entries)
            };
            let samples = duplicates.samples.iter();
            samples.map(conflict).collect::<Result<Vec<_>>>()?
        }
    };
    let Some(first) = conflicts.first() else {
        return Err(DdlError::bug(
            "the sort found duplicate keys but did not record any of them for the error report",
        )
        .into());
    };
    let error = duplicate_entry_error(&meta.table, first);
    let failure = failure.get_or_insert(BuildFailure {
        error,
        conflicts: Vec::new(),
    });
    let free_slots = ilmenite_sort::MAX_DUPLICATE_SAMPLES.saturating_sub(failure.conflicts.len());
    failure.conflicts.extend(conflicts.into_iter().take(free_slots));
    Ok(())
}
