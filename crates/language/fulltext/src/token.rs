//! Splits text into tokens as InnoDB does, and decides which tokens a FULLTEXT index contains.
//!
//! The results are stored as index entries. A change to any of them therefore needs a new tokenizer version
//! in the index definition, and existing indexes must keep the old behaviour.

mod characters;
mod stopwords;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use ilmenite_types::Collation;

use characters::{WordCharacters, is_ascii_word_byte};
use stopwords::StopwordSet;
pub use stopwords::{DEFAULT_STOPWORDS, Stopwords};

/// The method that divides text into tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextParser {
    /// A token is a run of word characters. It is indexed only if its length is within the limits.
    Words { min_chars: usize, max_chars: usize },
    /// Every sequence of `chars` adjacent characters is a token, unless it includes a separator. As in MySQL,
    /// only single-byte characters can be separators, so full-width punctuation is indexed.
    Ngram { chars: usize },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Token<'a> {
    pub text: &'a [u8],
    /// The byte offset of the token in the text.
    pub offset: usize,
    /// The length of the token in characters.
    pub chars: usize,
}

/// The tokenizer of one FULLTEXT index. All text is UTF-8, whatever the character set of the columns.
#[derive(Debug, Clone)]
pub struct Tokenizer(Arc<Rules>);

#[derive(Debug)]
struct Rules {
    parser: TextParser,
    collation: Collation,
    /// The collation whose sort keys identify words.
    key_collation: Collation,
    characters: WordCharacters,
    stopwords: StopwordSet,
    /// Whether a key has accent weights after its base letter weights. `LEVEL_SEPARATOR` is between them.
    has_levels: bool,
}

const LEVEL_SEPARATOR: [u8; 2] = [0, 0];

impl Tokenizer {
    /// Creates the tokenizer for columns with this collation.
    pub fn new(parser: TextParser, stopwords: Stopwords<'_>, collation: Collation) -> Tokenizer {
        // InnoDB converts words to lower case unless the collation is binary, so a case-sensitive collation
        // acts like its case-insensitive counterpart.
        let insensitive = collation.name().strip_suffix("_cs");
        let insensitive = insensitive.and_then(|stem| Collation::by_name(&format!("{stem}_ci")));
        let key_collation = insensitive.unwrap_or(collation);
        Tokenizer(Arc::new(Rules {
            parser,
            collation,
            key_collation,
            characters: WordCharacters::of(collation.charset()),
            stopwords: StopwordSet::new(stopwords, collation),
            has_levels: key_collation.name().ends_with("_as_ci"),
        }))
    }

    /// Creates a tokenizer with InnoDB's default word lengths and stopwords.
    pub fn with_defaults(collation: Collation) -> Tokenizer {
        let parser = TextParser::Words {
            min_chars: 3,
            max_chars: 84,
        };
        Tokenizer::new(parser, Stopwords::Default, collation)
    }

    pub fn parser(&self) -> TextParser {
        self.0.parser
    }

    pub fn collation(&self) -> Collation {
        self.0.collation
    }

    pub fn is_word_char(&self, c: char) -> bool {
        self.0.characters.contains(c)
    }

    /// Returns all tokens of the text in order, including those that the index omits.
    pub fn tokens<'a>(&'a self, text: &'a [u8]) -> Tokens<'a> {
        let gram_chars = match self.0.parser {
            TextParser::Words { .. } => None,
            TextParser::Ngram { chars } => Some(chars.max(1)),
        };
        Tokens {
            gram_chars,
            ..self.runs(text)
        }
    }

    /// Returns the runs of characters between separators. They are the tokens, unless the parser divides them
    /// into n-grams.
    pub fn runs<'a>(&'a self, text: &'a [u8]) -> Tokens<'a> {
        let is_ngram = matches!(self.0.parser, TextParser::Ngram { .. });
        Tokens {
            characters: &self.0.characters,
            only_ascii_separates: is_ngram && self.0.collation.charset().max_len > 1,
            gram_chars: None,
            text,
            start: 0,
            end: 0,
            chars: 0,
        }
    }

    /// Returns whether the index has entries for the token. Overwrites `scratch`.
    pub fn is_indexed(&self, token: &Token<'_>, scratch: &mut Vec<u8>) -> bool {
        let (text, stopwords) = (token.text, &self.0.stopwords);
        if let TextParser::Words { min_chars, max_chars } = self.0.parser {
            return (min_chars..=max_chars).contains(&token.chars) && !stopwords.contains(text, scratch);
        }
        // An n-gram is omitted if any part of it is a stopword.
        let is_boundary = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
        !(0..text.len()).filter(is_boundary).any(|start| {
            let mut ends = (start + 1..=text.len()).filter(is_boundary);
            ends.any(|end| stopwords.contains(&text[start..end], scratch))
        })
    }

    /// Overwrites `key` with the word's key. Two words are the same word if their keys are equal.
    pub fn key(&self, word: &[u8], key: &mut Vec<u8>) {
        key.clear();
        self.0.key_collation.sort_key(word, key);
    }

    /// Returns the bytes that start the key of every word with a prefix, given the key of that prefix.
    pub fn scan_prefix<'k>(&self, prefix_key: &'k [u8]) -> &'k [u8] {
        self.levels(prefix_key).0
    }

    /// Returns whether a word starts with a prefix, given the keys of both.
    pub fn has_prefix(&self, word_key: &[u8], prefix_key: &[u8]) -> bool {
        let (word, prefix) = (self.levels(word_key), self.levels(prefix_key));
        word.0.starts_with(prefix.0) && word.1.starts_with(prefix.1)
    }

    /// Splits a key into the weights of its base letters and the rest, which is empty in most collations.
    fn levels<'k>(&self, key: &'k [u8]) -> (&'k [u8], &'k [u8]) {
        let separator = match self.0.has_levels {
            true => key.chunks(2).position(|weight| weight == LEVEL_SEPARATOR),
            false => None,
        };
        key.split_at(separator.map_or(key.len(), |at| 2 * at))
    }
}

/// An iterator over the tokens of a text. It does not allocate.
#[derive(Debug, Clone)]
pub struct Tokens<'a> {
    characters: &'a WordCharacters,
    only_ascii_separates: bool,
    /// The length of n-grams, or `None` if whole runs are returned.
    gram_chars: Option<usize>,
    text: &'a [u8],
    /// The byte range and the number of characters that have been read for the next token.
    start: usize,
    end: usize,
    chars: usize,
}

impl<'a> Tokens<'a> {
    /// Returns the byte length of the character at `at`, and whether it can be part of a token. A byte of
    /// invalid UTF-8 is a separator.
    #[inline(always)]
    fn character_at(&self, at: usize) -> (usize, bool) {
        let first = self.text[at];
        let len = match first {
            ..0x80 => return (1, is_ascii_word_byte(first)),
            0x80..0xe0 => 2,
            0xe0..0xf0 => 3,
            0xf0.. => 4,
        };
        let bytes = self.text.get(at..at + len);
        match bytes.and_then(|bytes| std::str::from_utf8(bytes).ok()?.chars().next()) {
            Some(c) => (len, self.only_ascii_separates || self.characters.contains(c)),
            None => (1, false),
        }
    }

    fn current(&self) -> Token<'a> {
        Token {
            text: &self.text[self.start..self.end],
            offset: self.start,
            chars: self.chars,
        }
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        while self.end < self.text.len() {
            let (len, is_part) = self.character_at(self.end);
            if !is_part {
                if self.chars > 0 && self.gram_chars.is_none() {
                    break;
                }
                self.end += len;
                (self.start, self.chars) = (self.end, 0);
                continue;
            }
            self.end += len;
            self.chars += 1;
            if self.gram_chars.is_none() {
                let ascii = self.text[self.end..]
                    .iter()
                    .take_while(|byte| is_ascii_word_byte(**byte))
                    .count();
                (self.end, self.chars) = (self.end + ascii, self.chars + ascii);
            } else if Some(self.chars) == self.gram_chars {
                let gram = self.current();
                self.start += self.character_at(self.start).0;
                self.chars -= 1;
                return Some(gram);
            }
        }
        let run = self.current();
        (self.start, self.chars) = (self.end, 0);
        (run.chars > 0 && self.gram_chars.is_none()).then_some(run)
    }
}
