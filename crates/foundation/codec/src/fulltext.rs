//! Encodes and decodes the entries of FULLTEXT indexes.
//!
//! A row has one entry for each distinct word in the indexed columns. The key is that of a non-unique index
//! on one binary string: `t{table id}_i{index id}`, the word's key and the row's handle. The value is the
//! number of times that the word occurs in the row, in LEB128. It is shorter than eight bytes, so
//! [`IndexDecoder`](crate::IndexDecoder) never mistakes it for a handle.
//!
//! The entries of one word are therefore adjacent, and sort like the record keys of their rows.

use ilmenite_types::uvarint::read_uvarint;
use ilmenite_types::{Error, Result};

use crate::HandleRef;
use crate::column::put_flagged;
use crate::key::{self, INDEX_PREFIX_LEN, index_prefix, prefix_next};
use crate::memcomparable::{BYTES_FLAG, INT_FLAG, decode_bytes, i64_bytes, skip_one};
use crate::terms::{append_term, decode_handle};

/// The tokenizer of a FULLTEXT index, as the index encoder uses it.
pub trait WordSplitter: std::fmt::Debug + Send + Sync {
    /// Calls `each` with the key of every indexed word in `text`, including repeated words. `scratch` is a
    /// reusable buffer.
    fn split(&self, text: &[u8], scratch: &mut Vec<u8>, each: &mut dyn FnMut(&[u8]));
}

/// Appends a row's handle to the common prefix of a word's entries, which gives the key of the row's entry.
#[inline]
pub fn append_handle(handle: HandleRef<'_>, key: &mut Vec<u8>) {
    match handle {
        HandleRef::Int(id) => put_flagged(INT_FLAG, i64_bytes(id), key),
        HandleRef::Common(_) => handle.encode(key),
    }
}

fn word_prefix(table_id: i64, index_id: i64, word_key: &[u8]) -> Vec<u8> {
    let mut prefix = index_prefix(table_id, index_id).to_vec();
    append_term(word_key, &mut prefix);
    prefix
}

/// Returns the key range of one word's entries. Its start is the common prefix of their keys.
pub fn word_range(table_id: i64, index_id: i64, word_key: &[u8]) -> (Vec<u8>, Vec<u8>) {
    key::prefix_range(&word_prefix(table_id, index_id, word_key))
}

/// Returns the key range of the entries of all words whose key starts with `prefix`.
pub fn prefix_range(table_id: i64, index_id: i64, prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let end = match prefix.iter().rposition(|byte| *byte < 0xff) {
        Some(last) => word_prefix(table_id, index_id, &prefix_next(&prefix[..=last])),
        None => key::index_range(table_id, index_id).1,
    };
    (word_prefix(table_id, index_id, prefix), end)
}

/// A decoded entry of a FULLTEXT index.
#[derive(Debug, Clone, Copy)]
pub struct Posting<'a> {
    /// The word as it appears in the entry's key. Two entries have the same word if these bytes are equal.
    pub encoded_word: &'a [u8],
    pub handle: HandleRef<'a>,
    /// The number of times that the word occurs in the row.
    pub frequency: u32,
}

impl<'a> Posting<'a> {
    /// Decodes an entry. `int_handle` specifies whether the table's rows have integer handles.
    pub fn decode(key: &'a [u8], value: &[u8], int_handle: bool) -> Result<Posting<'a>> {
        let Some(rest @ [BYTES_FLAG, ..]) = key.get(INDEX_PREFIX_LEN..) else {
            return Err(corrupt("the key has no word"));
        };
        let (encoded_word, tail) = rest.split_at(skip_one(rest)?);
        let (frequency, len) = read_uvarint(value)?;
        let frequency = u32::try_from(frequency).ok();
        Ok(Posting {
            encoded_word,
            handle: decode_handle(tail, int_handle)?,
            frequency: frequency
                .filter(|frequency| *frequency > 0 && len == value.len())
                .ok_or_else(|| corrupt("the value is not a word frequency"))?,
        })
    }

    /// Overwrites `out` with the word's key.
    pub fn word_key(&self, out: &mut Vec<u8>) -> Result<()> {
        out.clear();
        decode_bytes(self.encoded_word.get(1..).unwrap_or_default(), out).map(|_| ())
    }
}

fn corrupt(detail: &str) -> Error {
    Error::Corrupt {
        what: "FULLTEXT index entry",
        detail: detail.into(),
    }
}
