//! Phrase and proximity search. The index has no word positions, so the documents that contain all words of
//! a phrase are only candidates, whose text must be checked.

use crate::Tokenizer;
use crate::score::{DocumentId, Posting};

/// A quoted part of a search string.
#[derive(Debug)]
pub struct Phrase {
    /// The positions in the query's terms of the indexed words, in the order of the phrase.
    pub(crate) terms: Vec<usize>,
    /// The distinct keys of the words that the text is searched for, sorted.
    keys: Vec<Vec<u8>>,
    /// The words in the order of the phrase, as positions in `keys`.
    sequence: Vec<usize>,
    /// For `"…" @n`, the number of consecutive words among which all indexed words must occur. Otherwise 0.
    distance: usize,
}

impl Phrase {
    /// Creates a phrase from the key of each word and whether that word is indexed.
    pub(super) fn new(terms: Vec<usize>, mut words: Vec<(Vec<u8>, bool)>, distance: usize) -> Phrase {
        words.retain(|(_, is_indexed)| *is_indexed || distance == 0);
        let mut keys: Vec<Vec<u8>> = words.iter().map(|(key, _)| key.clone()).collect();
        keys.sort_unstable();
        keys.dedup();
        let position = |(key, _): &(Vec<u8>, bool)| keys.partition_point(|other| other < key);
        let sequence = words.iter().map(position).collect();
        Phrase {
            terms,
            keys,
            sequence,
            distance,
        }
    }

    /// Returns the documents that contain every indexed word of the phrase, in ascending order. `postings`
    /// has the sorted postings of each term of the query.
    pub fn candidates(&self, postings: &[Vec<Posting>]) -> Vec<DocumentId> {
        let lists = self.terms.iter().map(|term| &postings[*term]);
        let Some(shortest) = lists.clone().min_by_key(|list| list.len()) else {
            return Vec::new();
        };
        let is_in_all = |document: &DocumentId| {
            let has = |list: &Vec<Posting>| list.binary_search_by_key(document, |p| p.document).is_ok();
            lists.clone().all(has)
        };
        let documents = shortest.iter().map(|posting| posting.document);
        documents.filter(is_in_all).collect()
    }

    /// Returns whether a candidate matches only if [`Phrase::occurs_in`] confirms it.
    pub fn needs_text(&self) -> bool {
        self.sequence.len() > 1
    }

    /// Returns whether a document contains the phrase. `columns` are its non-NULL values in index order. An
    /// exact phrase must be within one column, whereas a proximity search treats all columns as one text.
    pub fn occurs_in<'t>(&self, mut columns: impl Iterator<Item = &'t [u8]>, tokenizer: &Tokenizer) -> bool {
        let mut key = Vec::new();
        let mut find = |token: &[u8]| {
            tokenizer.key(token, &mut key);
            self.keys.binary_search(&key).ok()
        };
        if self.distance == 0 {
            return columns.any(|text| self.has_sequence(tokenizer.tokens(text).map(|word| find(word.text))));
        }
        // The latest position of each word in the document.
        let (mut latest, mut position) = (vec![None; self.keys.len()], 0_usize);
        columns.any(|text| {
            tokenizer.tokens(text).any(|token| {
                position += 1;
                let Some(word) = find(token.text) else {
                    return false;
                };
                latest[word] = Some(position);
                let is_near = |seen: &Option<usize>| seen.is_some_and(|seen| position - seen < self.distance);
                latest.iter().all(is_near)
            })
        })
    }

    /// Returns whether `words`, given as positions in `keys`, contain the phrase's sequence.
    fn has_sequence(&self, mut words: impl Iterator<Item = Option<usize>>) -> bool {
        // The lengths of the phrase's prefixes that end at the current word, longest first.
        let mut matched: Vec<usize> = Vec::new();
        words.any(|word| {
            matched.push(0);
            matched.retain_mut(|length| {
                *length += 1;
                self.sequence.get(*length - 1).copied() == word
            });
            matched.first() == Some(&self.sequence.len())
        })
    }
}
