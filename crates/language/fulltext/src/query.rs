//! Compiles the search string of `MATCH … AGAINST` into a list of set operations.
//!
//! InnoDB evaluates a search as a sequence of steps on a set of documents, and the order of the steps
//! decides both the matches and their relevance. The two grammars therefore produce the steps in InnoDB's
//! order: `word_syntax` for the default parser, and `ngram_syntax` for the ngram parser. [`crate::score`]
//! runs the steps.

mod ngram_syntax;
mod phrase;
mod word_syntax;

use std::collections::BTreeMap;

use ilmenite_error::{Error, Result};

use crate::{TextParser, Token, Tokenizer};
pub use phrase::Phrase;

/// The maximum depth of parentheses, as in InnoDB.
const MAX_DEPTH: usize = 32;
/// The maximum number of words and groups in a search, including the words that query expansion adds.
const MAX_WORDS: usize = 100_000;
/// The maximum number of indexed words in a phrase, as in InnoDB.
const MAX_PHRASE_TERMS: usize = 128;
/// The maximum number of words in a phrase, including stopwords and short words.
const MAX_PHRASE_WORDS: usize = 1024;
/// The approximate memory that a query needs for each word in addition to its key, in bytes.
const WORD_BYTES: usize = 160;

/// The search modifier of `AGAINST`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchMode {
    Natural,
    Boolean,
    /// A natural language search, followed by a search for all words of the rows that it found.
    Expansion,
}

/// A word or a prefix whose index entries a search reads.
#[derive(Debug)]
pub struct Term {
    /// The result of [`Tokenizer::key`].
    pub key: Vec<u8>,
    pub is_prefix: bool,
    /// The position of the first term that has this key. InnoDB keeps one document count for `word` and
    /// `word*`.
    pub(crate) word: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operator {
    Optional,
    /// `+`
    Required,
    /// `-`
    Excluded,
    /// `>`
    Raised,
    /// `<`
    Lowered,
    /// `~`, which lowers the relevance of the documents found so far and adds no document.
    Negated,
}

#[derive(Debug)]
pub(crate) enum Operand {
    /// A position in [`SearchQuery::terms`].
    Term(usize),
    /// A position in [`SearchQuery::phrases`].
    Phrase(usize),
    Group(Vec<Step>),
}

#[derive(Debug)]
pub(crate) struct Step {
    pub operator: Operator,
    pub operand: Operand,
}

/// Orders the steps of one level of parentheses: optional operands first, then the required ones, and then
/// the excluded ones.
#[derive(Default)]
struct StepList {
    ordered: Vec<Step>,
    deferred: Vec<Step>,
}

impl StepList {
    fn add(&mut self, operator: Operator, operand: Operand) {
        let list = match operator {
            Operator::Required | Operator::Excluded => &mut self.deferred,
            _ => &mut self.ordered,
        };
        list.push(Step { operator, operand });
    }

    /// Places the deferred steps before all steps that are added later.
    fn flush(&mut self) {
        self.deferred
            .sort_by_key(|step| step.operator == Operator::Excluded);
        self.ordered.append(&mut self.deferred);
    }

    fn finish(mut self) -> Vec<Step> {
        self.flush();
        self.ordered
    }
}

/// A parsed search string.
#[derive(Debug, Default)]
pub struct SearchQuery {
    terms: Vec<Term>,
    phrases: Vec<Phrase>,
    pub(crate) steps: Vec<Step>,
    /// The position in `terms` for each key, as a whole word and as a prefix.
    positions: BTreeMap<Vec<u8>, [Option<usize>; 2]>,
    words: usize,
    key_bytes: usize,
}

impl SearchQuery {
    /// Parses a search string. Fails with error 1064 if the syntax is wrong, and with 191 or 209 if the
    /// search is too large.
    pub fn parse(text: &[u8], mode: SearchMode, tokenizer: &Tokenizer) -> Result<SearchQuery> {
        let text = tokenizer.collation().charset().narrow(text);
        let is_boolean = mode == SearchMode::Boolean;
        let mut query = SearchQuery::default();
        query.steps = match tokenizer.parser() {
            TextParser::Words { min_chars, max_chars } => {
                word_syntax::parse(&text, is_boolean, min_chars..=max_chars, tokenizer, &mut query)?
            }
            TextParser::Ngram { .. } if is_boolean => ngram_syntax::boolean(&text, tokenizer, &mut query)?,
            TextParser::Ngram { .. } => ngram_syntax::natural(&text, tokenizer, &mut query)?,
        };
        Ok(query)
    }

    /// Returns the distinct words and prefixes of the search, including those of its phrases.
    pub fn terms(&self) -> &[Term] {
        &self.terms
    }

    pub fn phrases(&self) -> &[Phrase] {
        &self.phrases
    }

    /// Returns the number of words, phrases and groups, including repetitions.
    pub fn word_count(&self) -> usize {
        self.words
    }

    /// Returns the approximate memory size of the query, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        (self.words * WORD_BYTES + 2 * self.key_bytes) as u64
    }

    /// Adds the indexed words of `texts` as optional words, for query expansion. `is_searched` has a flag for
    /// each term that must not be added again. It starts as [`Ranking::matched_terms`], and is updated here.
    ///
    /// [`Ranking::matched_terms`]: crate::score::Ranking::matched_terms
    pub fn expand<'t>(
        &mut self,
        texts: impl Iterator<Item = &'t [u8]>,
        tokenizer: &Tokenizer,
        is_searched: &mut Vec<bool>,
    ) -> Result<()> {
        let prefixes = self.terms.iter().zip(&*is_searched);
        let prefixes = prefixes.filter(|(term, is_searched)| term.is_prefix && **is_searched);
        let prefixes: Vec<Vec<u8>> = prefixes.map(|(term, _)| term.key.clone()).collect();
        let mut key = Vec::new();
        for token in texts.flat_map(|text| tokenizer.tokens(text)) {
            if !tokenizer.is_indexed(&token, &mut key) {
                continue;
            }
            tokenizer.key(token.text, &mut key);
            let known = self.positions.get(&key).and_then(|positions| positions[0]);
            if known.is_some_and(|term| is_searched[term])
                || prefixes.iter().any(|prefix| tokenizer.has_prefix(&key, prefix))
            {
                continue;
            }
            let term = self.term(token.text, false, tokenizer)?;
            is_searched.resize(self.terms.len(), false);
            is_searched[term] = true;
            self.steps.push(Step {
                operator: Operator::Optional,
                operand: Operand::Term(term),
            });
        }
        Ok(())
    }

    /// Counts a word, a phrase or a group against the size limit.
    fn count_word(&mut self) -> Result<()> {
        self.words += 1;
        if self.words > MAX_WORDS {
            return Err(Error::too_many_search_words("search", MAX_WORDS));
        }
        Ok(())
    }

    /// Returns the position of a term, and adds the term if it is new.
    fn term(&mut self, word: &[u8], is_prefix: bool, tokenizer: &Tokenizer) -> Result<usize> {
        self.count_word()?;
        let mut key = Vec::new();
        tokenizer.key(word, &mut key);
        let positions = self.positions.entry(key.clone()).or_default();
        if let Some(term) = positions[usize::from(is_prefix)] {
            return Ok(term);
        }
        let term = self.terms.len();
        positions[usize::from(is_prefix)] = Some(term);
        let word = positions[usize::from(!is_prefix)].unwrap_or(term);
        self.key_bytes += key.len();
        self.terms.push(Term { key, is_prefix, word });
        Ok(term)
    }

    /// Adds a phrase. A `distance` of 0 asks for the exact sequence of words.
    fn phrase<'t>(
        &mut self,
        tokens: impl Iterator<Item = Token<'t>>,
        distance: usize,
        tokenizer: &Tokenizer,
    ) -> Result<Operand> {
        self.count_word()?;
        let (mut terms, mut words) = (Vec::new(), Vec::new());
        for token in tokens {
            let mut key = Vec::new();
            let is_indexed = tokenizer.is_indexed(&token, &mut key);
            if is_indexed {
                terms.push(self.term(token.text, false, tokenizer)?);
            } else if terms.is_empty() {
                // InnoDB ignores the words before the first indexed word.
                continue;
            }
            if terms.len() > MAX_PHRASE_TERMS || words.len() == MAX_PHRASE_WORDS {
                return Err(Error::too_many_search_words("phrase", MAX_PHRASE_TERMS));
            }
            self.count_word()?;
            tokenizer.key(token.text, &mut key);
            self.key_bytes += key.len();
            words.push((key, is_indexed));
        }
        self.phrases.push(Phrase::new(terms, words, distance));
        Ok(Operand::Phrase(self.phrases.len() - 1))
    }
}
