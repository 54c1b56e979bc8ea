//! The interface for indexes whose entries are derived from column values, instead of holding them.
//!
//! Such an index gives a row any number of *terms*: the words of a text, the cells of a geometry, or the list of a
//! vector. An entry's key is that of a non-unique index on the *leading columns* and on the term as a binary
//! string. The kind of index defines the entry's value.

use ilmenite_types::{Error, Result};

use crate::HandleRef;
use crate::key::COMMON_HANDLE_MIN_LEN;
use crate::memcomparable::{BYTES_FLAG, INT_FLAG, encode_bytes, read_i64};

/// The value of a non-unique entry that has everything in its key.
pub const PLAIN_VALUE: &[u8] = b"0";

/// Derives the terms of one row after another. They must depend only on the values that it is given.
pub trait TermExtractor: std::fmt::Debug + Send + Sync {
    /// Reads the value of the row's column `position`, of `count`. The value is empty for NULL.
    fn read(&mut self, value: &[u8], position: usize, count: usize);

    /// Appends the row's term number `at` with [`append_term`], and its entry's value. Returns `false` if there
    /// is no such term. Terms must be distinct and ascending.
    fn write(&self, at: usize, key: &mut Vec<u8>, value: &mut Vec<u8>) -> bool;
}

pub fn append_term(term: &[u8], key: &mut Vec<u8>) {
    key.push(BYTES_FLAG);
    encode_bytes(term, key);
}

/// Decodes the part of a key that follows the term.
pub fn decode_handle(tail: &[u8], int_handle: bool) -> Result<HandleRef<'_>> {
    let handle = match tail {
        [INT_FLAG, body @ ..] if int_handle && body.len() == 8 => read_i64(body).map(HandleRef::Int),
        _ if !int_handle && tail.len() >= COMMON_HANDLE_MIN_LEN => Some(HandleRef::Common(tail)),
        _ => None,
    };
    handle.ok_or_else(|| Error::Corrupt {
        what: "index entry",
        detail: "no handle at the end of the key".into(),
    })
}
