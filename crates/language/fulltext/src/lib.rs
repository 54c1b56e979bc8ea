//! Tokenizes text, and parses and scores full-text queries. All functions are pure.
//!
//! - `token`: splits text into the words or n-grams that a FULLTEXT index contains, as InnoDB does
//! - `query`: parses the search string of `MATCH … AGAINST`
//! - `score`: combines the index entries of a query's words into matching rows and their relevance

mod query;
mod score;
mod token;

pub use query::{Phrase, SearchMode, SearchQuery, Term};
pub use score::{DocumentId, Hit, Posting, Ranking, SearchInput, rank};
pub use token::{DEFAULT_STOPWORDS, Stopwords, TextParser, Token, Tokenizer, Tokens};
