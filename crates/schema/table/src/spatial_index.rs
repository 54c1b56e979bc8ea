//! Gives a SPATIAL index an encoder that produces no entries.
//!
//! Such an index exists only in the table's definition. It still passes through the states of any other index,
//! so DDL, undo and consistency checks need no special case for it.

use ilmenite_codec::fulltext::WordSplitter;

#[derive(Debug)]
pub(crate) struct NoEntries;

impl WordSplitter for NoEntries {
    fn split(&self, _: &[u8], _: &mut Vec<u8>, _: &mut dyn FnMut(&[u8])) {}
}
