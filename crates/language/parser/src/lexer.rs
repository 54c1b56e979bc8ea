//! Splits SQL text into tokens by MySQL's rules. They depend on `sql_mode`, execute version comments, and allow
//! string literals with bytes that are not UTF-8, which drivers send in `_binary'…'`.

mod executable_comment;
mod output;
mod quoted;

use std::borrow::Cow;

use ilmenite_types::Charset;

use crate::SourceDialect;
use crate::reserved::Reserved;
use crate::sql::Span;
use crate::token::{Lexeme, Symbol, Token};
use output::HintComment;
pub(crate) use output::Lexed;
use quoted::into_text;

/// The `sql_mode` flags and the client character set that affect parsing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct LexMode {
    pub ansi_quotes: bool,
    pub no_backslash_escapes: bool,
    pub pipes_as_concat: bool,
    pub real_as_float: bool,
    pub high_not_precedence: bool,
    /// The replication source whose log has the text, if any.
    pub source: Option<SourceDialect>,
    /// The client's character set, if statements in it need conversion to UTF-8. The text has already been
    /// converted ([`Charset::decode_statement`]). A literal that is not valid text, or that has an introducer
    /// as in `_binary'…'`, is converted back to the bytes that the client sent.
    pub charset: Option<&'static Charset>,
}

impl LexMode {
    /// Returns the mode for UTF-8 text under these bits of `sql_mode`, which have MySQL's numbering.
    pub fn of_sql_mode(bits: u64) -> LexMode {
        let has = |bit: u32| bits & (1 << bit) != 0;
        LexMode {
            real_as_float: has(0),
            pipes_as_concat: has(1),
            ansi_quotes: has(2),
            no_backslash_escapes: has(20),
            high_not_precedence: has(29),
            ..LexMode::default()
        }
    }
}

/// A lexical error at a byte offset in the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LexError {
    pub offset: usize,
}

/// A faster `String::from_utf8_lossy` for the common case of valid UTF-8.
pub fn lossy(text: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text), Cow::Borrowed)
}

struct Lexer<'a> {
    text: &'a [u8],
    at: usize,
    mode: LexMode,
    /// Whether the lexer is inside an executable comment `/*! … */`.
    in_comment: bool,
    out: Lexed<'a>,
    /// The number of tokens for which memory has been reserved.
    room: usize,
}

/// The number of tokens for which the lexer reserves memory at a time. The first batch of tokens needs no
/// reservation.
pub(crate) const TOKENS_PER_RESERVATION: usize = 4096;

/// Splits `text` into tokens, dropping white space and comments. `more` is called to reserve memory for
/// [`TOKENS_PER_RESERVATION`] more tokens, and returns whether it succeeded.
pub(crate) fn tokenize<'t>(
    text: &'t [u8],
    mode: LexMode,
    more: &mut dyn FnMut() -> bool,
) -> Result<Lexed<'t>, LexError> {
    let out = Lexed {
        tokens: Vec::with_capacity(text.len() / 4 + 4),
        hints: Vec::new(),
        markers: Vec::new(),
    };
    let mut lexer = Lexer {
        text,
        at: 0,
        mode,
        in_comment: false,
        out,
        room: TOKENS_PER_RESERVATION,
    };
    lexer.run(more)?;
    Ok(lexer.out)
}

fn is_word_byte(b: u8) -> bool {
    b.is_ascii_alphanumeric() || b == b'_' || b == b'$' || b >= 0x80
}

impl<'a> Lexer<'a> {
    fn peek(&self, ahead: usize) -> u8 {
        self.text.get(self.at + ahead).copied().unwrap_or(0)
    }

    fn push(&mut self, token: Token<'a>, start: usize) {
        let span = Span { start, end: self.at };
        self.out.tokens.push(Lexeme { token, span });
    }

    /// Consumes a two-byte symbol that is another spelling of a keyword.
    fn synonym(&mut self, keyword: &'static str) {
        self.at += 2;
        self.push(Token::Word(keyword, Reserved::find(keyword)), self.at - 2);
    }

    /// Returns the text from `start` to the cursor.
    fn text_from(&self, start: usize) -> Result<&'a str, LexError> {
        std::str::from_utf8(&self.text[start..self.at]).map_err(|_| LexError { offset: start })
    }

    fn run(&mut self, more: &mut dyn FnMut() -> bool) -> Result<(), LexError> {
        while self.at < self.text.len() {
            let before = self.at;
            if self.out.tokens.len() + self.out.hints.len() >= self.room {
                if !more() {
                    return Err(LexError { offset: before });
                }
                self.room += TOKENS_PER_RESERVATION;
            }
            match self.text[before] {
                b'\n' | b' ' | b'\t' | b'\r' | 0x0b | 0x0c => self.at += 1,
                b'#' => self.skip_line(),
                // Two dashes start a comment only before white space, a control character or the end of the
                // text.
                b'-' if self.peek(1) == b'-' && (self.at + 2 >= self.text.len() || self.peek(2) <= b' ') => {
                    self.skip_line()
                }
                b'/' if self.peek(1) == b'*' => self.comment()?,
                b'*' if self.in_comment && self.peek(1) == b'/' => {
                    self.in_comment = false;
                    self.at += 2;
                    self.out.markers.push(before..self.at);
                }
                b'\'' => self.string()?,
                b'"' if !self.mode.ansi_quotes => self.string()?,
                b'"' | b'`' => {
                    let name = self.quoted_identifier()?;
                    self.push(Token::QuotedName(name), before);
                }
                b'@' => self.variable()?,
                b'0'..=b'9' => self.number()?,
                b'.' if self.peek(1).is_ascii_digit() && !self.after_name() => self.number()?,
                // `\N` is a legacy spelling of NULL that old client tools emit.
                b'\\' if self.peek(1) == b'N' => self.synonym("NULL"),
                b'&' if self.peek(1) == b'&' => self.synonym("AND"),
                b'|' if self.peek(1) == b'|' && !self.mode.pipes_as_concat => self.synonym("OR"),
                b if is_word_byte(b) => self.word()?,
                _ => self.operator()?,
            }
            // Guard against an infinite loop if no rule consumed any input.
            if self.at == before {
                return Err(LexError { offset: before });
            }
        }
        if self.in_comment {
            return Err(LexError {
                offset: self.text.len(),
            });
        }
        Ok(())
    }

    /// Returns whether an identifier ends directly before the cursor, so that `.1a` continues a qualified
    /// name.
    fn after_name(&self) -> bool {
        self.at > 0 && matches!(self.text[self.at - 1], b if is_word_byte(b) || b == b'`')
    }

    fn skip_line(&mut self) {
        while self.at < self.text.len() && self.text[self.at] != b'\n' {
            self.at += 1;
        }
    }

    fn comment(&mut self) -> Result<(), LexError> {
        let start = self.at;
        if !self.in_comment
            && let Some(len) = executable_comment::marker_len(&self.text[start..], self.mode.source)
        {
            self.at += len;
            self.out.markers.push(start..self.at);
            self.in_comment = true;
            return Ok(());
        }
        let body = start + 2;
        let end = self.text[body..]
            .windows(2)
            .position(|pair| pair == b"*/")
            .map(|n| body + n)
            .ok_or(LexError { offset: start })?;
        self.at = end + 2;
        if self.text[body] == b'!' || (self.mode.source.is_some() && self.text[body..].starts_with(b"T!")) {
            self.out.markers.push(start..self.at);
        } else if self.text[body] == b'+' {
            self.out.hints.push(HintComment {
                text: lossy(&self.text[body + 1..end]),
                next_token: self.out.tokens.len(),
            });
        }
        Ok(())
    }

    /// Lexes a variable such as `@x`, `@'x y'`, `@@x` or `@@global`.
    fn variable(&mut self) -> Result<(), LexError> {
        let start = self.at;
        let signs = if self.peek(1) == b'@' { 2 } else { 1 };
        self.at += signs;
        let name = match self.peek(0) {
            b'`' => self.quoted_identifier()?,
            b'\'' | b'"' if signs == 1 => {
                into_text(self.string_bytes()?).map_err(|_| LexError { offset: start })?
            }
            _ => {
                let from = self.at;
                // A user variable's name may contain dots. In a system variable, a dot is a separator.
                while is_word_byte(self.peek(0)) || (signs == 1 && self.peek(0) == b'.') {
                    self.at += 1;
                }
                self.text_from(from)
                    .map_err(|_| LexError { offset: start })?
                    .into()
            }
        };
        if name.is_empty() && signs == 2 {
            return Err(LexError { offset: start });
        }
        self.push(
            if signs == 1 {
                Token::UserVariable(name)
            } else {
                Token::SystemVariable(name)
            },
            start,
        );
        Ok(())
    }

    fn number(&mut self) -> Result<(), LexError> {
        let start = self.at;
        if self.peek(0) == b'0' && matches!(self.peek(1), b'x' | b'b') {
            let is_hex = self.peek(1) == b'x';
            let digits = self.text[self.at + 2..]
                .iter()
                .take_while(|b| {
                    if is_hex {
                        b.is_ascii_hexdigit()
                    } else {
                        matches!(b, b'0' | b'1')
                    }
                })
                .count();
            let end = self.at + 2 + digits;
            if digits > 0 && !self.text.get(end).copied().is_some_and(is_word_byte) {
                self.at = end;
                let digits = self.text_from(start + 2)?;
                let token = if is_hex {
                    // Pad an odd number of digits with a leading zero.
                    Token::Hex(if digits.len() % 2 == 1 {
                        format!("0{digits}").into()
                    } else {
                        digits.into()
                    })
                } else {
                    Token::Bits(digits)
                };
                self.push(token, start);
                return Ok(());
            }
        }
        while self.peek(0).is_ascii_digit() {
            self.at += 1;
        }
        // A token that starts with a dot is always a number, never an identifier.
        let dotted = self.text[start] == b'.';
        // Directly after `name.`, digits start an identifier.
        let after_dot = !dotted && start > 0 && self.text[start - 1] == b'.' && {
            start > 1 && matches!(self.text[start - 2], b if is_word_byte(b) || b == b'`')
        };
        let whole_part_end = self.at;
        if !after_dot && self.peek(0) == b'.' {
            self.at += 1;
            while self.peek(0).is_ascii_digit() {
                self.at += 1;
            }
        }
        let mut is_number = true;
        if matches!(self.peek(0), b'e' | b'E') && !after_dot {
            let sign = usize::from(matches!(self.peek(1), b'+' | b'-'));
            if self.peek(1 + sign).is_ascii_digit() {
                self.at += 2 + sign;
                while self.peek(0).is_ascii_digit() {
                    self.at += 1;
                }
            } else if self.at == whole_part_end {
                is_number = false;
            }
        } else if self.at == whole_part_end && is_word_byte(self.peek(0)) {
            is_number = false;
        }
        if dotted || (is_number && !after_dot) {
            self.push(Token::Number(self.text_from(start)?), start);
            return Ok(());
        }
        // The token is an identifier that begins with a digit.
        self.at = start;
        self.plain_word(start)
    }

    fn plain_word(&mut self, start: usize) -> Result<(), LexError> {
        while is_word_byte(self.peek(0)) {
            self.at += 1;
        }
        let word = self.text_from(start)?;
        let is_after_dot = self
            .out
            .tokens
            .last()
            .is_some_and(|last| last.span.end == start && last.token.is(Symbol::Dot));
        let token = match is_after_dot || self.peek(0) == b'.' && is_word_byte(self.peek(1)) {
            true => Token::NamePart(word),
            false => Token::Word(word, Reserved::find(word)),
        };
        self.push(token, start);
        Ok(())
    }

    fn word(&mut self) -> Result<(), LexError> {
        let start = self.at;
        let quoted = self.peek(1) == b'\'';
        match self.peek(0) {
            letter @ (b'x' | b'X' | b'b' | b'B') if quoted => {
                self.at += 2;
                while self.peek(0).is_ascii_hexdigit() {
                    self.at += 1;
                }
                let digits = self.text_from(start + 2)?;
                let (token, is_valid) = match letter {
                    b'x' | b'X' => (Token::Hex(digits.into()), digits.len() % 2 == 0),
                    _ => (Token::Bits(digits), digits.bytes().all(|digit| digit <= b'1')),
                };
                if !is_valid || self.peek(0) != b'\'' {
                    return Err(LexError { offset: start });
                }
                self.at += 1;
                self.push(token, start);
                Ok(())
            }
            b'n' | b'N' if quoted => {
                self.at += 1;
                let bytes = self.string_bytes()?;
                let text = into_text(bytes).map_err(|_| LexError { offset: start })?;
                self.push(Token::String(text), start);
                Ok(())
            }
            // Clients probe for dollar quoting with `SELECT $$`. MySQL does not support it outside stored
            // routines.
            b'$' if self.peek(1) == b'$' => Err(LexError { offset: start }),
            _ => self.plain_word(start),
        }
    }

    fn operator(&mut self) -> Result<(), LexError> {
        let (symbol, bytes) = match (self.peek(0), self.peek(1), self.peek(2)) {
            (b'<', b'=', b'>') => (Symbol::NullSafeEq, 3),
            (b'-', b'>', b'>') => (Symbol::DoubleArrow, 3),
            (b'<', b'=', _) => (Symbol::Le, 2),
            (b'>', b'=', _) => (Symbol::Ge, 2),
            (b'<', b'>', _) | (b'!', b'=', _) => (Symbol::Ne, 2),
            (b'<', b'<', _) => (Symbol::ShiftLeft, 2),
            (b'>', b'>', _) => (Symbol::ShiftRight, 2),
            (b'-', b'>', _) => (Symbol::Arrow, 2),
            (b':', b'=', _) => (Symbol::Assign, 2),
            (b'|', b'|', _) => (Symbol::Concat, 2),
            (b'<', ..) => (Symbol::Lt, 1),
            (b'>', ..) => (Symbol::Gt, 1),
            (b'=', ..) => (Symbol::Eq, 1),
            (b'!', ..) => (Symbol::Bang, 1),
            (b'&', ..) => (Symbol::Ampersand, 1),
            (b'|', ..) => (Symbol::Pipe, 1),
            (b'^', ..) => (Symbol::Caret, 1),
            (b'~', ..) => (Symbol::Tilde, 1),
            (b'+', ..) => (Symbol::Plus, 1),
            (b'-', ..) => (Symbol::Minus, 1),
            (b'*', ..) => (Symbol::Star, 1),
            (b'/', ..) => (Symbol::Slash, 1),
            (b'%', ..) => (Symbol::Percent, 1),
            (b'(', ..) => (Symbol::LParen, 1),
            (b')', ..) => (Symbol::RParen, 1),
            (b'{', ..) => (Symbol::LBrace, 1),
            (b'}', ..) => (Symbol::RBrace, 1),
            (b',', ..) => (Symbol::Comma, 1),
            (b';', ..) => (Symbol::Semicolon, 1),
            (b'.', ..) => (Symbol::Dot, 1),
            (b':', ..) => (Symbol::Colon, 1),
            (b'?', ..) => (Symbol::Question, 1),
            _ => return Err(LexError { offset: self.at }),
        };
        self.at += bytes;
        self.push(Token::Symbol(symbol), self.at - bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
