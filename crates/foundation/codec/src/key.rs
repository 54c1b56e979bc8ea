//! Encodes and decodes the keys of rows, index entries and metadata.
//!
//! - Row: `t{table id}_r{handle}`
//! - Index entry: `t{table id}_i{index id}{values}`, followed by the handle unless the values identify the
//!   row
//! - Metadata: `m{name}{type}`, followed by the field name for a hash
//!
//! Table ids, index ids and integer handles are encoded in eight bytes whose byte order matches signed
//! integer order.

use bytes::Bytes;

use crate::memcomparable::{MAX_FLAG, UINT_FLAG, decode_bytes, encode_bytes, i64_bytes, read_i64};
use ilmenite_types::{Error, Result};

/// The length of the key prefix `t{table id}`.
pub const TABLE_PREFIX_LEN: usize = 9;
/// The length of the key prefix `t{table id}_r`.
pub const RECORD_PREFIX_LEN: usize = 11;
/// The length of the key prefix `t{table id}_i{index id}`.
pub const INDEX_PREFIX_LEN: usize = 19;
/// The minimum length of a common handle. Shorter ones are zero-padded so that they cannot be mistaken for
/// 8-byte integer handles.
pub const COMMON_HANDLE_MIN_LEN: usize = 9;

/// The identifier of a row within a table, which forms the end of the row's key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Handle {
    /// An integer primary key or the hidden row id. An unsigned key is reinterpreted as `i64` bit for bit.
    Int(i64),
    /// The columns of a clustered primary key, encoded as in an index key. If the clustered key has been
    /// dropped, the bytes are an opaque row identifier.
    Common(Bytes),
}

/// A borrowed [`Handle`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum HandleRef<'a> {
    Int(i64),
    Common(&'a [u8]),
}

impl Handle {
    /// Creates a handle from the encoded columns of a clustered primary key, padding it to the minimum
    /// length.
    pub fn common(encoded: &[u8]) -> Handle {
        let mut padded = encoded.to_vec();
        if padded.len() < COMMON_HANDLE_MIN_LEN {
            padded.resize(COMMON_HANDLE_MIN_LEN, 0);
        }
        Handle::Common(padded.into())
    }

    /// Creates the handle for a new row in a table whose clustered key was dropped, and whose older rows
    /// still have common handles.
    pub fn common_row_id(id: i64) -> Handle {
        // No encoded column value starts with `MAX_FLAG`, so the new handle cannot collide with the handle of
        // an older row, which consists of primary key values.
        let mut bytes = vec![MAX_FLAG];
        bytes.extend_from_slice(&i64_bytes(id));
        Handle::Common(bytes.into())
    }

    /// Returns the hidden row id in this handle, for a table without a clustered key. Returns `None` if the
    /// handle consists of encoded columns.
    pub fn row_id(&self) -> Option<i64> {
        match self {
            Handle::Int(id) => Some(*id),
            Handle::Common(bytes) => bytes.strip_prefix(&[MAX_FLAG]).and_then(read_i64),
        }
    }

    pub fn as_ref(&self) -> HandleRef<'_> {
        match self {
            Handle::Int(id) => HandleRef::Int(*id),
            Handle::Common(bytes) => HandleRef::Common(bytes),
        }
    }
}

impl HandleRef<'_> {
    pub fn to_owned(self) -> Handle {
        match self {
            HandleRef::Int(id) => Handle::Int(id),
            HandleRef::Common(bytes) => Handle::Common(Bytes::copy_from_slice(bytes)),
        }
    }

    /// Appends the handle in the encoding used at the end of a row's key.
    #[inline]
    pub fn encode(self, out: &mut Vec<u8>) {
        match self {
            HandleRef::Int(id) => out.extend_from_slice(&i64_bytes(id)),
            HandleRef::Common(bytes) => out.extend_from_slice(bytes),
        }
    }
}

/// Returns `t{table id}`, the prefix of all keys of a table.
pub fn table_prefix(table_id: i64) -> [u8; TABLE_PREFIX_LEN] {
    let mut prefix = [b't'; TABLE_PREFIX_LEN];
    prefix[1..].copy_from_slice(&i64_bytes(table_id));
    prefix
}

/// Returns `t{table id}_r`, the prefix of all row keys of a table.
pub fn record_prefix(table_id: i64) -> [u8; RECORD_PREFIX_LEN] {
    let mut prefix = [0; RECORD_PREFIX_LEN];
    prefix[..9].copy_from_slice(&table_prefix(table_id));
    prefix[9..].copy_from_slice(b"_r");
    prefix
}

/// Returns `t{table id}_i{index id}`, the prefix of all keys of an index.
pub fn index_prefix(table_id: i64, index_id: i64) -> [u8; INDEX_PREFIX_LEN] {
    let mut prefix = [0; INDEX_PREFIX_LEN];
    prefix[..9].copy_from_slice(&table_prefix(table_id));
    prefix[9..11].copy_from_slice(b"_i");
    prefix[11..].copy_from_slice(&i64_bytes(index_id));
    prefix
}

/// Returns the key of a row in a newly allocated buffer.
pub fn record_key(table_id: i64, handle: HandleRef<'_>) -> Vec<u8> {
    let mut key = Vec::with_capacity(RECORD_PREFIX_LEN + 9);
    encode_record_key(table_id, handle, &mut key);
    key
}

/// Appends the key of a row to `out`.
pub fn encode_record_key(table_id: i64, handle: HandleRef<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(&record_prefix(table_id));
    handle.encode(out);
}

/// Returns the key of the row with `handle` in the same table or partition as the key `other`.
pub fn record_key_beside(other: &[u8], handle: HandleRef<'_>) -> Vec<u8> {
    let mut key = Vec::with_capacity(RECORD_PREFIX_LEN + 9);
    key.extend_from_slice(&other[..TABLE_PREFIX_LEN]);
    key.extend_from_slice(b"_r");
    handle.encode(&mut key);
    key
}

/// Converts the key of a unique index entry without NULLs, in place, to the key of the row whose clustered
/// key has the same values.
///
/// `whole` means that the values cover all clustered key columns. Otherwise the result is the key prefix of
/// all matching rows.
pub fn entry_to_record_key(key: &mut Vec<u8>, whole: bool) {
    key[9..RECORD_PREFIX_LEN].copy_from_slice(b"_r");
    key.drain(RECORD_PREFIX_LEN..INDEX_PREFIX_LEN);
    let least = RECORD_PREFIX_LEN + COMMON_HANDLE_MIN_LEN;
    if whole && key.len() < least {
        key.resize(least, 0);
    }
}

/// Converts the key of a unique index entry, in place, to a row key. The entry's only indexed value must be
/// the row's integer handle.
pub fn entry_to_int_record_key(key: &mut Vec<u8>) {
    entry_to_record_key(key, false);
    if key.remove(RECORD_PREFIX_LEN) == UINT_FLAG {
        // The index key holds an unsigned integer. Flip its sign bit, because row keys always encode integer
        // handles as signed.
        key[RECORD_PREFIX_LEN] ^= 0x80;
    }
}

/// Returns the half-open range of all keys that start with `prefix`.
pub fn prefix_range(prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
    (prefix.to_vec(), prefix_next(prefix))
}

/// Returns the smallest key that sorts after every key starting with `prefix`. If there is none, returns an
/// empty key, which means unbounded.
pub fn prefix_next(prefix: &[u8]) -> Vec<u8> {
    let mut next = prefix.to_vec();
    while let Some(last) = next.last_mut() {
        if *last < 0xff {
            *last += 1;
            return next;
        }
        next.pop();
    }
    next
}

/// Returns the half-open key range of a table's rows.
pub fn record_range(table_id: i64) -> (Vec<u8>, Vec<u8>) {
    prefix_range(&record_prefix(table_id))
}

/// Returns the half-open key range of an index.
pub fn index_range(table_id: i64, index_id: i64) -> (Vec<u8>, Vec<u8>) {
    prefix_range(&index_prefix(table_id, index_id))
}

/// Returns the half-open key range of a whole table, including its rows and indexes.
pub fn table_range(table_id: i64) -> (Vec<u8>, Vec<u8>) {
    prefix_range(&table_prefix(table_id))
}

/// A decoded table key, which belongs to either a row or an index entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableKey<'a> {
    Record {
        table_id: i64,
        handle: HandleRef<'a>,
    },
    /// The key of an index entry. `values` is everything after the prefix: the encoded columns, and the
    /// handle if the key contains it.
    Index {
        table_id: i64,
        index_id: i64,
        values: &'a [u8],
    },
}

/// Parses the key of a row or index entry.
#[inline]
pub fn decode_table_key(key: &[u8]) -> Result<TableKey<'_>> {
    let corrupt = || Error::Corrupt {
        what: "key",
        detail: format!("not a row key or an index key ({} bytes)", key.len()),
    };
    let table_id = decode_table_id(key).ok_or_else(corrupt)?;
    let rest = &key[9..];
    if let Some(handle) = rest.strip_prefix(b"_r") {
        let handle = decode_handle(handle).ok_or_else(corrupt)?;
        return Ok(TableKey::Record { table_id, handle });
    }
    let rest = rest.strip_prefix(b"_i").ok_or_else(corrupt)?;
    let index_id = read_i64(rest).ok_or_else(corrupt)?;
    Ok(TableKey::Index {
        table_id,
        index_id,
        values: &rest[8..],
    })
}

/// Returns the id of the table that a key belongs to, or `None` if it is not a table key.
pub fn decode_table_id(key: &[u8]) -> Option<i64> {
    key.strip_prefix(b"t").and_then(read_i64)
}

/// Returns the handle in a row's key.
#[inline(always)]
pub fn decode_record_handle(key: &[u8]) -> Result<HandleRef<'_>> {
    if let Some(([b't', .., b'_', b'r'], handle)) = key.split_first_chunk::<RECORD_PREFIX_LEN>()
        && let Some(handle) = decode_handle(handle)
    {
        return Ok(handle);
    }
    Err(not_a_record_key(key))
}

#[cold]
fn not_a_record_key(key: &[u8]) -> Error {
    decode_table_key(key).err().unwrap_or_else(|| Error::Corrupt {
        what: "key",
        detail: "expected a row key, found an index key".into(),
    })
}

/// Decodes the handle at the end of a row's key. Eight bytes are an integer handle, and anything longer is a
/// common handle.
#[inline]
fn decode_handle(bytes: &[u8]) -> Option<HandleRef<'_>> {
    if bytes.len() == 8 {
        return read_i64(bytes).map(HandleRef::Int);
    }
    (bytes.len() >= COMMON_HANDLE_MIN_LEN).then_some(HandleRef::Common(bytes))
}

/// Returns the length of a key's record prefix or index prefix, or `None` if the key belongs to neither a row
/// nor an index entry.
pub fn partition_prefix_len(key: &[u8]) -> Option<usize> {
    if key.len() < RECORD_PREFIX_LEN || key[0] != b't' {
        return None;
    }
    match &key[9..RECORD_PREFIX_LEN] {
        b"_r" => Some(RECORD_PREFIX_LEN),
        b"_i" if key.len() >= INDEX_PREFIX_LEN => Some(INDEX_PREFIX_LEN),
        _ => None,
    }
}

/// Metadata keys, for single values and for the fields of hashes.
pub mod meta {
    use super::*;

    const STRING_DATA: u64 = b's' as u64;
    const HASH_DATA: u64 = b'h' as u64;

    fn prefix(name: &[u8], kind: u64) -> Vec<u8> {
        let mut key = vec![b'm'];
        encode_bytes(name, &mut key);
        key.extend_from_slice(&kind.to_be_bytes());
        key
    }

    /// Returns the metadata key of a single value.
    pub fn string_key(name: &[u8]) -> Vec<u8> {
        prefix(name, STRING_DATA)
    }

    /// Returns the metadata key of one field of a hash.
    pub fn hash_key(name: &[u8], field: &[u8]) -> Vec<u8> {
        let mut key = prefix(name, HASH_DATA);
        encode_bytes(field, &mut key);
        key
    }

    /// Returns the common key prefix of all fields of a metadata hash.
    pub fn hash_prefix(name: &[u8]) -> Vec<u8> {
        prefix(name, HASH_DATA)
    }

    /// Extracts the field name from a key of the metadata hash `name`.
    pub fn hash_field(name: &[u8], key: &[u8]) -> Result<Vec<u8>> {
        let corrupt = || Error::Corrupt {
            what: "metadata key",
            detail: format!(
                "the key ({} bytes) is truncated or belongs to a different hash",
                key.len()
            ),
        };
        let rest = key.strip_prefix(&hash_prefix(name)[..]).ok_or_else(corrupt)?;
        let mut field = Vec::new();
        if decode_bytes(rest, &mut field)? != rest.len() {
            return Err(corrupt());
        }
        Ok(field)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn keys_match_golden_vectors() {
        let key = record_key(45, HandleRef::Int(1));
        assert_eq!(hex::encode(&key), "74800000000000002d5f728000000000000001");
        assert_eq!(key.len(), 19);
        assert_eq!(
            hex::encode(index_prefix(45, 2)),
            "74800000000000002d5f698000000000000002"
        );
        assert_eq!(
            decode_table_key(&key).unwrap(),
            TableKey::Record {
                table_id: 45,
                handle: HandleRef::Int(1)
            }
        );
        let (start, end) = record_range(45);
        assert_eq!(hex::encode(start), "74800000000000002d5f72");
        assert_eq!(hex::encode(end), "74800000000000002d5f73");
        assert_eq!(prefix_next(&[1, 0xff]), [2]);
        assert!(prefix_next(&[0xff]).is_empty());
        // The expected key is `m + EncodeBytes("DBs") + 'h' + EncodeBytes("DB:1")`, in TiDB's notation.
        let key = meta::hash_key(b"DBs", b"DB:1");
        assert_eq!(
            hex::encode(&key),
            "6d4442730000000000fa000000000000006844423a3100000000fb"
        );
        assert_eq!(meta::hash_field(b"DBs", &key).unwrap(), b"DB:1");
        assert!(meta::hash_field(b"DB", &key).is_err());
        assert!(meta::hash_field(b"DBs", &key[..key.len() - 1]).is_err());
    }

    #[test]
    fn prefix_length_is_found_only_for_row_and_index_keys() {
        assert_eq!(partition_prefix_len(&record_key(1, HandleRef::Int(7))), Some(11));
        assert_eq!(partition_prefix_len(&index_prefix(1, 2)), Some(19));
        assert_eq!(partition_prefix_len(&index_prefix(1, 2)[..18]), None);
        assert_eq!(partition_prefix_len(&table_prefix(1)), None);
        assert_eq!(partition_prefix_len(b"i/owner"), None);
        assert_eq!(partition_prefix_len(&meta::string_key(b"x")), None);
        assert_eq!(partition_prefix_len(b""), None);
    }

    #[test]
    fn common_handles_are_padded() {
        let Handle::Common(bytes) = Handle::common(&[6, 2, 0, 0x80]) else {
            unreachable!()
        };
        assert_eq!(&bytes[..], [6, 2, 0, 0x80, 0, 0, 0, 0, 0]);
        let key = record_key(1, HandleRef::Common(&bytes));
        assert_eq!(decode_record_handle(&key).unwrap(), HandleRef::Common(&bytes));
    }

    proptest! {
        #[test]
        fn keys_sort_by_table_then_handle(a in any::<(i64, i64)>(), b in any::<(i64, i64)>()) {
            let key = |(table, handle)| record_key(table, HandleRef::Int(handle));
            prop_assert_eq!(key(a).cmp(&key(b)), a.cmp(&b));
        }

        #[test]
        fn garbage_never_panics(mut key in proptest::collection::vec(any::<u8>(), 0..40), first in "[tmx]") {
            key.insert(0, first.as_bytes()[0]);
            let _ = decode_table_key(&key);
            let _ = meta::hash_field(b"DBs", &key);
            let _ = partition_prefix_len(&key);
        }
    }
}
