//! Defines the stored settings of a FULLTEXT index.

use serde::{Deserialize, Serialize};

use super::UnknownFields;

/// The rules that turn a row's text into the entries of a FULLTEXT index. They are fixed when the index is
/// created, because writers and queries must find the same words as the index build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FulltextInfo {
    /// The version of the tokenizer and of the entry format.
    pub version: u16,
    pub parser: FulltextParser,
    /// The words that the index omits, or `None` for InnoDB's default list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopwords: Option<StopwordList>,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl FulltextInfo {
    /// The version of new indexes, which is also the newest that this release can use.
    pub(super) const VERSION: u16 = 1;

    pub fn new(parser: FulltextParser, stopwords: Option<StopwordList>) -> FulltextInfo {
        FulltextInfo {
            version: FulltextInfo::VERSION,
            parser,
            stopwords,
            unknown: UnknownFields::default(),
        }
    }
}

impl Default for FulltextInfo {
    /// Returns the settings of InnoDB's default configuration.
    fn default() -> FulltextInfo {
        let parser = FulltextParser::Words {
            min_chars: 3,
            max_chars: 84,
        };
        FulltextInfo::new(parser, None)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FulltextParser {
    Words { min_chars: u8, max_chars: u8 },
    Ngram { chars: u8 },
}

/// A copy of a stopword table. It is empty if the index was created with stopwords disabled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopwordList {
    pub words: Vec<String>,
    /// The name of the collation in which words are compared with the list.
    pub collation: String,
}
