//! Encodes *notes*, which record the rows that wrote or removed each key of a unique index while it is being
//! built.
//!
//! A note's key is `i/note/<table id><index id><index key><handle>`, and its value is empty. The index key is
//! encoded so that no key is a prefix of another. For a global index, the row's partition id precedes the
//! handle.

use bytes::Bytes;
use ilmenite_catalog::{IndexId, IndexInfo, TableId};
use ilmenite_codec::key::decode_table_id;
use ilmenite_codec::memcomparable::{i64_bytes, read_i64};
use ilmenite_codec::{Handle, HandleRef};
use ilmenite_store::KeyRange;

use crate::change::RowId;
use crate::error::{Error, Result};

pub(crate) const NOTE_PREFIX: &[u8] = b"i/note/";

fn index_prefix(table: TableId, index: IndexId, out: &mut Vec<u8>) {
    out.extend_from_slice(NOTE_PREFIX);
    out.extend_from_slice(&(table as u64).to_be_bytes());
    out.extend_from_slice(&(index as u64).to_be_bytes());
}

/// Returns the key range of all notes (records of concurrent writes) for one index.
pub fn note_range(table: TableId, index: IndexId) -> KeyRange {
    let mut prefix = Vec::with_capacity(NOTE_PREFIX.len() + 16);
    index_prefix(table, index, &mut prefix);
    KeyRange::prefix(&prefix)
}

/// Returns the key range of the notes (records of concurrent writes during a unique index build) of all
/// indexes. The periodic cleanup scans it for leftovers.
pub fn all_notes() -> KeyRange {
    KeyRange::prefix(NOTE_PREFIX)
}

/// Returns the table id and index id in the key of a note, which records a concurrent write during a unique
/// index build.
pub fn note_owner(key: &[u8]) -> Option<(TableId, IndexId)> {
    let ids = key.strip_prefix(NOTE_PREFIX)?.get(..16)?;
    let table = u64::from_be_bytes(ids[..8].try_into().ok()?) as TableId;
    let index = u64::from_be_bytes(ids[8..].try_into().ok()?) as IndexId;
    Some((table, index))
}

/// Appends the key prefix shared by all notes (records of concurrent writes during a unique index build) for
/// one index key.
pub fn append_note_prefix(table: TableId, index: IndexId, index_key: &[u8], out: &mut Vec<u8>) {
    index_prefix(table, index, out);
    ilmenite_codec::memcomparable::encode_bytes(index_key, out);
}

/// Decodes the key of a note, which records a concurrent write during a unique index build, into the index
/// key and the row that wrote or removed it.
pub fn split_note(note: &[u8], index: &IndexInfo) -> Result<(Vec<u8>, RowId)> {
    let truncated = || {
        Error::Damaged(
            "a record of a concurrent write to a unique index (under i/note/) has a truncated key".into(),
        )
    };
    let rest = note.get(NOTE_PREFIX.len() + 16..).ok_or_else(truncated)?;
    let mut index_key = Vec::with_capacity(rest.len());
    let used = ilmenite_codec::memcomparable::decode_bytes(rest, &mut index_key)?;
    let (table, handle) = match index.is_global() {
        true => (
            read_i64(&rest[used..]),
            rest.get(used + 8..).ok_or_else(truncated)?,
        ),
        false => (decode_table_id(&index_key), &rest[used..]),
    };
    let handle = match read_i64(handle) {
        Some(id) if handle.len() == 8 => Handle::Int(id),
        _ => Handle::Common(Bytes::copy_from_slice(handle)),
    };
    let table = table.ok_or_else(truncated)?;
    Ok((index_key, RowId { table, handle }))
}

/// Appends the key of the note that records a row's write to `index_key` while a unique index is being built.
/// `partition` is the row's partition if the index is global.
pub(crate) fn append_note(
    (table, index): (TableId, IndexId),
    index_key: &[u8],
    partition: Option<TableId>,
    handle: HandleRef<'_>,
    out: &mut Vec<u8>,
) {
    append_note_prefix(table, index, index_key, out);
    if let Some(partition) = partition {
        out.extend_from_slice(&i64_bytes(partition));
    }
    handle.encode(out);
}
