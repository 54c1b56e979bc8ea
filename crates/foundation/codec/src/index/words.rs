//! Counts the distinct words of one row, for the entries of a FULLTEXT index.

use std::sync::Arc;

use ilmenite_types::uvarint::write_uvarint;

use crate::fulltext::WordSplitter;
use crate::terms::{TermExtractor, append_term};

/// The least number of words at which repeated words are merged before the row ends. Merging keeps the memory
/// for a large row proportional to its distinct words.
const MERGE_AT_LEAST: usize = 1 << 14;

/// A word, whose key is stored in `WordList::keys`.
#[derive(Debug, Clone, Copy)]
struct Word {
    /// The first eight bytes of the key, padded with zeros. They decide most comparisons.
    head: u64,
    start: usize,
    len: u32,
    count: u32,
}

impl Word {
    fn key(self, keys: &[u8]) -> &[u8] {
        &keys[self.start..][..self.len as usize]
    }
}

#[derive(Debug, Default)]
struct WordList {
    keys: Vec<u8>,
    words: Vec<Word>,
    /// The number of words that remained after the previous merge.
    merged: usize,
}

impl WordList {
    fn push(&mut self, key: &[u8]) {
        let head = match key.first_chunk() {
            Some(head) => u64::from_be_bytes(*head),
            None => key
                .iter()
                .zip((0..8).rev())
                .fold(0, |head, (byte, at)| head | u64::from(*byte) << (8 * at)),
        };
        self.words.push(Word {
            head,
            start: self.keys.len(),
            len: key.len() as u32,
            count: 1,
        });
        self.keys.extend_from_slice(key);
        if self.words.len() >= MERGE_AT_LEAST.max(2 * self.merged) {
            self.merge();
            self.compact();
        }
    }

    /// Sorts the words by key, and replaces repeated words with one.
    fn merge(&mut self) {
        let keys = &self.keys[..];
        // Comparing only the heads needs no branches, so ties are sorted separately.
        self.words.sort_unstable_by_key(|word| word.head);
        for tied in self.words.chunk_by_mut(|a, b| a.head == b.head) {
            tied.sort_unstable_by_key(|word| word.key(keys));
        }
        self.words.dedup_by(|next, first| {
            let is_same = next.head == first.head && next.key(keys) == first.key(keys);
            if is_same {
                first.count = first.count.saturating_add(next.count);
            }
            is_same
        });
        self.merged = self.words.len();
    }

    /// Releases the keys of the words that `merge` removed.
    fn compact(&mut self) {
        let old = std::mem::take(&mut self.keys);
        for word in &mut self.words {
            let key = word.key(&old);
            word.start = self.keys.len();
            self.keys.extend_from_slice(key);
        }
    }
}

/// The distinct words of a row in key order, with their frequencies. Its buffers are reused for every row.
#[derive(Debug)]
pub struct WordCounter {
    splitter: Arc<dyn WordSplitter>,
    list: WordList,
    scratch: Vec<u8>,
}

impl WordCounter {
    pub fn new(splitter: Arc<dyn WordSplitter>) -> WordCounter {
        WordCounter {
            splitter,
            list: WordList::default(),
            scratch: Vec::new(),
        }
    }

    /// Starts a new row.
    fn clear(&mut self) {
        // Encoders are cached, so the buffers of an unusually large row are released.
        if self.list.words.capacity() > MERGE_AT_LEAST {
            self.list = WordList::default();
        }
        self.list.keys.clear();
        self.list.words.clear();
        self.list.merged = 0;
    }
}

impl TermExtractor for WordCounter {
    fn read(&mut self, text: &[u8], position: usize, count: usize) {
        if position == 0 {
            self.clear();
        }
        let list = &mut self.list;
        self.splitter
            .split(text, &mut self.scratch, &mut |key| list.push(key));
        if position + 1 == count {
            list.merge();
        }
    }

    fn write(&self, at: usize, key: &mut Vec<u8>, value: &mut Vec<u8>) -> bool {
        let Some(word) = self.list.words.get(at) else {
            return false;
        };
        append_term(word.key(&self.list.keys), key);
        write_uvarint(word.count.into(), value);
        true
    }
}
