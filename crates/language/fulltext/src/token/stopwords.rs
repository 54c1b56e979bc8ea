//! Recognizes stopwords, which a FULLTEXT index omits.

use ilmenite_types::Collation;

/// InnoDB's default stopwords, in the order of `information_schema.INNODB_FT_DEFAULT_STOPWORD`, which lists
/// "the" twice. The list determines stored index entries, so it must never change.
pub const DEFAULT_STOPWORDS: [&str; 36] = [
    "a", "about", "an", "are", "as", "at", "be", "by", "com", "de", "en", "for", "from", "how", "i", "in",
    "is", "it", "la", "of", "on", "or", "that", "the", "this", "to", "was", "what", "when", "where", "who",
    "will", "with", "und", "the", "www",
];

/// The stopwords of an index.
#[derive(Debug, Clone, Copy)]
pub enum Stopwords<'a> {
    Default,
    /// The words of a stopword table, which are compared in that table's collation. The list may be empty.
    List {
        words: &'a [String],
        collation: Collation,
    },
}

/// Stopwords, prepared for lookups.
#[derive(Debug)]
pub(super) struct StopwordSet {
    collation: Collation,
    /// Whether ASCII letters are converted to lower case before a comparison by bytes.
    folds_case: bool,
    /// The sort keys of the words, ordered by length and then by bytes.
    keys: Vec<Vec<u8>>,
    /// Whether any key has each `fingerprint`. Most other words are rejected without a search.
    fingerprints: Box<[bool; FINGERPRINTS]>,
}

const FINGERPRINTS: usize = 4096;

/// Hashes a key by its length and its outer bytes, regardless of ASCII case.
fn fingerprint(key: &[u8]) -> usize {
    let [first, last] = [key.first(), key.last()].map(|byte| byte.map_or(0, |byte| usize::from(byte | 0x20)));
    (key.len() * 751 + first * 29 + last) % FINGERPRINTS
}

impl StopwordSet {
    /// Prepares the stopwords of an index on columns with the collation `column`.
    pub(super) fn new(stopwords: Stopwords<'_>, column: Collation) -> StopwordSet {
        let (words, collation, folds_case) = match stopwords {
            // InnoDB compares a word's bytes with the default list in `latin1_swedish_ci`. That ignores case
            // in every column, but ignores accents only in `latin1` columns.
            Stopwords::Default => {
                let latin1 = Collation::by_name("latin1_swedish_ci");
                let latin1 = latin1.filter(|latin1| latin1.charset() == column.charset());
                let words = DEFAULT_STOPWORDS.to_vec();
                (words, latin1.unwrap_or(Collation::BINARY), true)
            }
            Stopwords::List { words, collation } => {
                let words: Vec<&str> = words.iter().map(String::as_str).collect();
                (words, collation, !column.is_bin())
            }
        };
        let key = |word: &str| {
            let mut key = Vec::new();
            collation.sort_key(word.as_bytes(), &mut key);
            key
        };
        let mut keys: Vec<Vec<u8>> = words.into_iter().map(key).collect();
        keys.sort_unstable_by(|a, b| (a.len(), a).cmp(&(b.len(), b)));
        let mut fingerprints = Box::new([false; FINGERPRINTS]);
        for key in &keys {
            fingerprints[fingerprint(key)] = true;
        }
        StopwordSet {
            fingerprints,
            collation,
            folds_case: folds_case && collation.has_text_as_key(),
            keys,
        }
    }

    /// Returns whether `word` is a stopword. Overwrites `scratch`.
    pub(super) fn contains(&self, word: &[u8], scratch: &mut Vec<u8>) -> bool {
        if self.keys.is_empty() || (self.collation.is_binary() && !self.fingerprints[fingerprint(word)]) {
            return false;
        }
        scratch.clear();
        self.collation.sort_key(word, scratch);
        if self.folds_case {
            scratch.make_ascii_lowercase();
        }
        let wanted = (scratch.len(), &scratch[..]);
        let order = |key: &Vec<u8>| (key.len(), &key[..]).cmp(&wanted);
        self.fingerprints[fingerprint(scratch)] && self.keys.binary_search_by(order).is_ok()
    }
}
