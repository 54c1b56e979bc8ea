//! The grammar of search strings for indexes that use the default parser.
//!
//! ```text
//! list    = { [ "+" | "-" | ">" | "<" | "~" ] operand }
//! operand = { "*" } word [ "*" ] | quoted [ "@" number ] | "(" list ")"
//! ```
//!
//! Natural language mode has the same grammar, but its only symbol is a `*` that stands alone.

use std::ops::RangeInclusive;

use ilmenite_error::{Error, Result};

use super::{MAX_DEPTH, Operand, Operator, SearchQuery, Step, StepList};
use crate::Tokenizer;

const SYMBOLS: &[u8] = b"*()+-<>~@";
/// The bytes that end a word in both modes. They are skipped, unless a quote starts a phrase.
const SEPARATORS: &[u8] = b"\" \n%";

#[derive(Clone, Copy, PartialEq)]
enum Lexeme<'t> {
    Symbol(u8),
    /// The text between separators. It may contain several of the tokenizer's words, as in `e.g.`.
    Word(&'t [u8]),
    Quoted(&'t [u8]),
    End,
}

impl Lexeme<'_> {
    fn unexpected(self) -> Error {
        match self {
            Lexeme::Symbol(symbol) => Error::search_syntax(format!("'{}'", char::from(symbol))),
            Lexeme::Word(_) => Error::search_syntax("word"),
            Lexeme::Quoted(_) => Error::search_syntax("phrase"),
            Lexeme::End => Error::search_syntax("$end"),
        }
    }
}

struct Parser<'t, 'q> {
    next: Lexeme<'t>,
    /// The text after `next`.
    rest: &'t [u8],
    is_boolean: bool,
    word_chars: RangeInclusive<usize>,
    tokenizer: &'q Tokenizer,
    query: &'q mut SearchQuery,
}

/// Parses `text`, and adds its terms and phrases to `query`. `word_chars` are the lengths of indexed words.
pub(super) fn parse(
    text: &[u8],
    is_boolean: bool,
    word_chars: RangeInclusive<usize>,
    tokenizer: &Tokenizer,
    query: &mut SearchQuery,
) -> Result<Vec<Step>> {
    let mut parser = Parser {
        next: Lexeme::End,
        rest: text,
        is_boolean,
        word_chars,
        tokenizer,
        query,
    };
    parser.advance();
    parser.list(0)
}

impl<'t> Parser<'t, '_> {
    /// Consumes and returns the next lexeme.
    fn advance(&mut self) -> Lexeme<'t> {
        let following = self.scan();
        std::mem::replace(&mut self.next, following)
    }

    fn consume(&mut self, symbol: u8) -> bool {
        let is_next = self.next == Lexeme::Symbol(symbol);
        if is_next {
            self.advance();
        }
        is_next
    }

    fn scan(&mut self) -> Lexeme<'t> {
        let is_boolean = self.is_boolean;
        let is_symbol = |byte: &u8| is_boolean && SYMBOLS.contains(byte);
        while let Some((first, after)) = self.rest.split_first() {
            let text = self.rest;
            let length = |fits: &dyn Fn(&u8) -> bool| text.iter().take_while(|byte| fits(byte)).count();
            // A tab is white space only if it is not part of a longer word.
            let blanks = length(&|byte| matches!(byte, b' ' | b'\t'));
            let word = length(&|byte| !SEPARATORS.contains(byte) && !is_symbol(byte));
            self.rest = &text[blanks.max(word).max(1)..];
            if is_symbol(first) || text[..word] == *b"*" {
                return Lexeme::Symbol(*first);
            }
            if word > blanks {
                return Lexeme::Word(&text[..word]);
            }
            if *first == b'"'
                && let Some(end) = after.iter().position(|byte| matches!(byte, b'"' | b'\n'))
                && after[end] == b'"'
            {
                self.rest = &after[end + 1..];
                return Lexeme::Quoted(&after[..end]);
            }
        }
        Lexeme::End
    }

    /// Parses operands up to the end of the text, or up to the closing parenthesis if `depth` is above 0.
    fn list(&mut self, depth: usize) -> Result<Vec<Step>> {
        if depth > MAX_DEPTH {
            return Err(Error::search_nested_too_deeply());
        }
        let end = match depth {
            0 => Lexeme::End,
            _ => Lexeme::Symbol(b')'),
        };
        let mut steps = StepList::default();
        while self.next != end {
            let operator = match self.next {
                Lexeme::Symbol(b'+') => Operator::Required,
                Lexeme::Symbol(b'-') => Operator::Excluded,
                Lexeme::Symbol(b'>') => Operator::Raised,
                Lexeme::Symbol(b'<') => Operator::Lowered,
                Lexeme::Symbol(b'~') => Operator::Negated,
                _ => Operator::Optional,
            };
            if operator != Operator::Optional {
                self.advance();
            }
            if self.consume(b'(') {
                // InnoDB applies the required and excluded operands before a group first, so an optional
                // group or a word after a group can add documents that those operands rejected.
                steps.flush();
                if !self.consume(b')') {
                    self.query.count_word()?;
                    steps.add(operator, Operand::Group(self.list(depth + 1)?));
                }
            } else if let Lexeme::Quoted(text) = self.next {
                self.advance();
                let distance = self.distance()?;
                if !text.is_empty() {
                    let tokens = self.tokenizer.tokens(text);
                    steps.add(operator, self.query.phrase(tokens, distance, self.tokenizer)?);
                }
            } else {
                self.word(operator, &mut steps)?;
            }
        }
        self.advance();
        Ok(steps.finish())
    }

    /// Parses the optional `@n` after a phrase. Returns 0 if there is none.
    fn distance(&mut self) -> Result<usize> {
        if !self.consume(b'@') {
            return Ok(0);
        }
        match self.advance() {
            Lexeme::Word(digits) if digits.iter().all(u8::is_ascii_digit) => {
                // As in InnoDB, a number that overflows asks for the exact phrase.
                Ok(String::from_utf8_lossy(digits).parse().unwrap_or(0))
            }
            other => Err(other.unexpected()),
        }
    }

    fn word(&mut self, operator: Operator, steps: &mut StepList) -> Result<()> {
        while self.consume(b'*') {}
        let text = match self.advance() {
            Lexeme::Word(text) => text,
            other => return Err(other.unexpected()),
        };
        let is_prefix = self.consume(b'*');
        let (min_chars, max_chars) = (*self.word_chars.start(), *self.word_chars.end());
        let tokenizer = self.tokenizer;
        let mut tokens = tokenizer.tokens(text).filter(|token| token.chars <= max_chars);
        // The first word counts even if it is too short to be indexed, so `+ab` matches nothing.
        let Some(mut token) = tokens.next() else {
            return Ok(());
        };
        let mut is_compound = false;
        for next in tokens.filter(|token| token.chars >= min_chars) {
            let operand = Operand::Term(self.query.term(token.text, false, tokenizer)?);
            steps.ordered.push(Step { operator, operand });
            (token, is_compound) = (next, true);
        }
        let operand = Operand::Term(self.query.term(token.text, is_prefix, tokenizer)?);
        match is_compound {
            // InnoDB does not defer the words of `+a.b` or `-a.b`.
            true => steps.ordered.push(Step { operator, operand }),
            false => steps.add(operator, operand),
        }
        Ok(())
    }
}
