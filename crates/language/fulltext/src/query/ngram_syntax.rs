//! The grammar of search strings for indexes that use the ngram parser.
//!
//! Boolean mode has no syntax errors here. An operator counts only at the start or after a space, `@` is an
//! ordinary separator, and unbalanced parentheses match nothing. Each word is a phrase of its n-grams.

use ilmenite_error::{Error, Result};

use super::{MAX_DEPTH, Operand, Operator, SearchQuery, Step, StepList};
use crate::{Token, Tokenizer};

/// Parses a natural language search, in which every n-gram is an optional word and quotes have no meaning.
pub(super) fn natural(text: &[u8], tokenizer: &Tokenizer, query: &mut SearchQuery) -> Result<Vec<Step>> {
    let mut steps = StepList::default();
    for token in tokenizer.tokens(text) {
        let term = query.term(token.text, false, tokenizer)?;
        steps.add(Operator::Optional, Operand::Term(term));
    }
    Ok(steps.finish())
}

/// The operator symbols that precede an operand.
#[derive(Default)]
struct Modifiers {
    /// The operator of the last `+` or `-`.
    presence: Option<Operator>,
    /// The number of `>` minus the number of `<`.
    weight: i64,
    is_negated: bool,
}

impl Modifiers {
    /// Adds a symbol. Returns `false` if the character is not one.
    fn add(&mut self, symbol: char) -> bool {
        match symbol {
            '+' => self.presence = Some(Operator::Required),
            '-' => self.presence = Some(Operator::Excluded),
            ' ' => self.presence = None,
            '>' => self.weight += 1,
            '<' => self.weight -= 1,
            '~' => self.is_negated = !self.is_negated,
            _ => return false,
        }
        true
    }

    fn operator(&self) -> Operator {
        self.presence.unwrap_or(match self.weight {
            1.. => Operator::Raised,
            ..0 => Operator::Lowered,
            0 if self.is_negated => Operator::Negated,
            0 => Operator::Optional,
        })
    }
}

pub(super) fn boolean(text: &[u8], tokenizer: &Tokenizer, query: &mut SearchQuery) -> Result<Vec<Step>> {
    let text = String::from_utf8_lossy(text);
    let (mut rest, mut steps) = (&*text, StepList::default());
    // For each open parenthesis, its operator and the steps before it.
    let mut enclosing: Vec<(Operator, StepList)> = Vec::new();
    let (mut modifiers, mut follows_space) = (Modifiers::default(), true);
    while let Some(first) = rest.chars().next() {
        let (start, operator) = (rest, modifiers.operator());
        rest = &rest[first.len_utf8()..];
        match first {
            '"' => {
                let (quoted, after) = rest.split_once('"').unwrap_or((rest, ""));
                steps.add(operator, query.phrase(ngrams(quoted, tokenizer), 0, tokenizer)?);
                follows_space = quoted.chars().next_back().map_or(follows_space, |c| c == ' ');
                rest = after;
            }
            '(' if enclosing.len() == MAX_DEPTH => return Err(Error::search_nested_too_deeply()),
            '(' => enclosing.push((operator, std::mem::take(&mut steps))),
            ')' => {
                let Some((operator, before)) = enclosing.pop() else {
                    return Ok(Vec::new());
                };
                query.count_word()?;
                let group = std::mem::replace(&mut steps, before).finish();
                steps.add(operator, Operand::Group(group));
            }
            _ if tokenizer.is_word_char(first) => {
                let end = start.find(|c| !tokenizer.is_word_char(c));
                let (word, after) = start.split_at(end.unwrap_or(start.len()));
                let after_star = after.strip_prefix('*');
                // A word that has an n-gram is a phrase even if a `*` follows it.
                let operand = match after_star.is_some() && is_short(word, tokenizer) {
                    true => Operand::Term(query.term(word.as_bytes(), true, tokenizer)?),
                    false => query.phrase(ngrams(word, tokenizer), 0, tokenizer)?,
                };
                steps.add(operator, operand);
                (rest, follows_space) = (after_star.unwrap_or(after), false);
            }
            _ if follows_space && modifiers.add(first) => continue,
            _ => follows_space = first == ' ',
        }
        modifiers = Modifiers::default();
    }
    if modifiers.operator() == Operator::Required {
        // A trailing `+` requires an empty word, which no document has.
        steps.add(Operator::Required, Operand::Group(Vec::new()));
    }
    Ok(match enclosing.is_empty() {
        true => steps.finish(),
        false => Vec::new(),
    })
}

fn is_short(word: &str, tokenizer: &Tokenizer) -> bool {
    tokenizer.tokens(word.as_bytes()).next().is_none()
}

/// Returns the n-grams of each word of `text`. A word that is shorter than an n-gram is returned whole.
fn ngrams<'t>(text: &'t str, tokenizer: &'t Tokenizer) -> impl Iterator<Item = Token<'t>> {
    let words = text.split(move |c| !tokenizer.is_word_char(c));
    words.flat_map(move |word| match is_short(word, tokenizer) {
        true => tokenizer.runs(word.as_bytes()),
        false => tokenizer.tokens(word.as_bytes()),
    })
}
