//! A lexer that follows MySQL's rules and produces sqlparser's tokens.
//!
//! sqlparser's own lexer is not sufficient. MySQL's rules depend on `sql_mode`, execute versioned comments,
//! and allow string literals with bytes that are not UTF-8 (drivers send these in `_binary'…'`).
//!
//! A token's position is exact: `line` is the line number and `column` is the byte offset in the whole text
//! plus one. This lets error messages and column names quote the statement as written.

use std::borrow::Cow;
use std::ops::Range;

use ilmenite_types::Charset;
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan, Whitespace, Word};

use crate::keywords::keyword_of;

/// The token for a string literal that is not valid UTF-8, holding its bytes as hexadecimal digits. Unlike
/// `x'…'`, it is never treated as a number. It reuses a sqlparser token that MySQL's syntax does not need.
pub(crate) use sqlparser::tokenizer::Token::TripleSingleQuotedByteStringLiteral as NotText;

/// The `sql_mode` flags and the client character set that affect parsing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct LexMode {
    pub ansi_quotes: bool,
    pub no_backslash_escapes: bool,
    pub pipes_as_concat: bool,
    pub real_as_float: bool,
    /// The client's character set, if statements in it need conversion to UTF-8. The text has already been
    /// converted ([`Charset::decode_statement`]). A literal that is not valid text, or that has an introducer
    /// as in `_binary'…'`, is converted back to the bytes that the client sent.
    pub charset: Option<&'static Charset>,
}

/// The MySQL version that the server reports. A versioned comment `/*!NNNNN … */` is executed if its version
/// is not higher.
const VERSION_NUMBER: u32 = 80036;
/// The features for which TiDB's comments `/*T![feature] … */` are executed.
const FEATURES: &[&[u8]] = &[
    b"clustered_index",
    b"auto_id_cache",
    b"partial_index",
    b"global_index",
];
/// An upper bound on the length of a feature name, including its brackets.
const FEATURE_BYTES_MAX: usize = 64;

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
    line: u64,
    mode: LexMode,
    /// Whether the lexer is inside an executable comment `/*! … */`.
    in_comment: bool,
    tokens: Vec<TokenWithSpan>,
    markers: Vec<Range<usize>>,
    /// The number of tokens for which memory has been reserved.
    room: usize,
}

/// The number of tokens for which the lexer reserves memory at a time. The first batch of tokens needs no
/// reservation.
pub(crate) const TOKENS_PER_RESERVATION: usize = 4096;

/// Splits `text` into tokens, dropping white space and comments. Optimizer hints `/*+ … */` remain as comment
/// tokens. `more` is called to reserve memory for [`TOKENS_PER_RESERVATION`] more tokens, and returns whether
/// it succeeded.
pub(crate) fn tokenize(
    text: &[u8],
    mode: LexMode,
    more: &mut dyn FnMut() -> bool,
) -> Result<Vec<TokenWithSpan>, LexError> {
    tokenize_with_markers(text, mode, more).map(|lexed| lexed.tokens)
}

pub(crate) struct Lexed {
    pub tokens: Vec<TokenWithSpan>,
    /// The sorted byte ranges that the text of a stored program omits: the start and the end of each executed
    /// version comment, and the whole of each version comment that is not executed.
    pub markers: Vec<Range<usize>>,
}

/// Works like [`tokenize`], and also locates the version comments.
pub(crate) fn tokenize_with_markers(
    text: &[u8],
    mode: LexMode,
    more: &mut dyn FnMut() -> bool,
) -> Result<Lexed, LexError> {
    let mut lexer = Lexer {
        text,
        at: 0,
        line: 1,
        mode,
        in_comment: false,
        tokens: Vec::with_capacity(text.len() / 4 + 4),
        markers: Vec::new(),
        room: TOKENS_PER_RESERVATION,
    };
    lexer.run(more)?;
    let Lexer { tokens, markers, .. } = lexer;
    Ok(Lexed { tokens, markers })
}

fn is_word_byte(b: u8) -> bool {
    b.is_ascii_alphanumeric() || b == b'_' || b == b'$' || b >= 0x80
}

fn is_string(token: &Token) -> bool {
    matches!(token, Token::SingleQuotedString(_) | NotText(_))
}

impl Lexer<'_> {
    fn peek(&self, ahead: usize) -> u8 {
        self.text.get(self.at + ahead).copied().unwrap_or(0)
    }

    fn starts_with(&self, prefix: &[u8]) -> bool {
        self.text[self.at..].starts_with(prefix)
    }

    fn location(&self, offset: usize) -> Location {
        Location {
            line: self.line,
            column: offset as u64 + 1,
        }
    }

    fn push(&mut self, token: Token, start: usize, start_line: u64) {
        let span = Span {
            start: Location {
                line: start_line,
                column: start as u64 + 1,
            },
            end: self.location(self.at),
        };
        self.tokens.push(TokenWithSpan { token, span });
    }

    fn symbol(&mut self, token: Token, bytes: usize) {
        let start = self.at;
        self.at += bytes;
        self.push(token, start, self.line);
    }

    fn run(&mut self, more: &mut dyn FnMut() -> bool) -> Result<(), LexError> {
        while self.at < self.text.len() {
            let before = self.at;
            if self.tokens.len() >= self.room {
                if !more() {
                    return Err(LexError { offset: before });
                }
                self.room += TOKENS_PER_RESERVATION;
            }
            match self.text[before] {
                b'\n' => {
                    self.line += 1;
                    self.at += 1;
                }
                b' ' | b'\t' | b'\r' | 0x0b | 0x0c => self.at += 1,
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
                    self.markers.push(before..self.at);
                }
                b'\'' => self.string()?,
                b'"' if !self.mode.ansi_quotes => self.string()?,
                b'"' | b'`' => {
                    let (start, line) = (self.at, self.line);
                    let word = self.quoted_identifier()?;
                    self.push(Token::make_word(&word, Some('`')), start, line);
                }
                b'@' => self.variable()?,
                b'0'..=b'9' => self.number()?,
                b'.' if self.peek(1).is_ascii_digit() && !self.after_name() => self.number()?,
                // `\N` is a legacy spelling of NULL that old client tools emit.
                b'\\' if self.peek(1) == b'N' => self.symbol(Token::make_word("NULL", None), 2),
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
        let (start, start_line) = (self.at, self.line);
        if !self.in_comment {
            if self.starts_with(b"/*!") {
                let digits = self.text[self.at + 3..]
                    .iter()
                    .take(6)
                    .take_while(|b| b.is_ascii_digit())
                    .count();
                // After `/*!`, five or six digits are a version number. Fewer digits are part of the
                // comment's content.
                let digits = if digits >= 5 { digits } else { 0 };
                let version = self.text[self.at + 3..self.at + 3 + digits]
                    .iter()
                    .fold(0u32, |n, b| n * 10 + u32::from(b - b'0'));
                if version <= VERSION_NUMBER {
                    self.at += 3 + digits;
                    self.markers.push(start..self.at);
                    self.in_comment = true;
                    return Ok(());
                }
            } else if self.starts_with(b"/*T!") {
                let rest = &self.text[self.at + 4..];
                let known = match (
                    rest.first(),
                    rest.iter().take(FEATURE_BYTES_MAX).position(|b| *b == b']'),
                ) {
                    (Some(b'['), Some(end)) => FEATURES.contains(&&rest[1..end]).then_some(end + 1),
                    (Some(b'['), None) => None,
                    _ => Some(0),
                };
                if let Some(skip) = known {
                    self.at += 4 + skip;
                    self.markers.push(start..self.at);
                    self.in_comment = true;
                    return Ok(());
                }
            }
        }
        let body = start + 2;
        let end = self.text[body..]
            .windows(2)
            .position(|pair| pair == b"*/")
            .map(|n| body + n)
            .ok_or(LexError { offset: start })?;
        self.line += self.text[start..end].iter().filter(|b| **b == b'\n').count() as u64;
        self.at = end + 2;
        if self.text[body] == b'!' {
            self.markers.push(start..self.at);
        } else if self.text[body] == b'+' {
            let hint = lossy(&self.text[body..end]).into_owned();
            self.push(
                Token::Whitespace(Whitespace::MultiLineComment(hint)),
                start,
                start_line,
            );
        }
        Ok(())
    }

    /// Consumes the string literal at the cursor and returns its unescaped bytes.
    fn string_bytes(&mut self) -> Result<Vec<u8>, LexError> {
        let start = self.at;
        let quote = self.text[self.at];
        self.at += 1;
        let mut out = Vec::new();
        loop {
            let rest = &self.text[self.at..];
            let stop = memchr::memchr3(quote, b'\\', b'\n', rest).ok_or(LexError { offset: start })?;
            out.extend_from_slice(&rest[..stop]);
            self.at += stop + 1;
            match rest[stop] {
                b'\n' => {
                    self.line += 1;
                    out.push(b'\n');
                }
                b'\\' if self.mode.no_backslash_escapes => out.push(b'\\'),
                b'\\' => {
                    let escaped = *self.text.get(self.at).ok_or(LexError { offset: start })?;
                    self.at += 1;
                    match escaped {
                        b'0' => out.push(0),
                        b'b' => out.push(8),
                        b'n' => out.push(b'\n'),
                        b'r' => out.push(b'\r'),
                        b't' => out.push(b'\t'),
                        b'Z' => out.push(26),
                        // `\%` and `\_` keep their backslash, because LIKE patterns need it to match a
                        // literal `%` or `_`.
                        b'%' | b'_' => out.extend_from_slice(&[b'\\', escaped]),
                        b'\n' => {
                            self.line += 1;
                            out.push(b'\n');
                        }
                        other => out.push(other),
                    }
                }
                _ if self.peek(0) == quote => {
                    self.at += 1;
                    out.push(quote);
                }
                _ => return Ok(out),
            }
        }
    }

    fn string(&mut self) -> Result<(), LexError> {
        let (start, line) = (self.at, self.line);
        let mut bytes = self.string_bytes()?;
        if let Some(charset) = self.mode.charset {
            if self.is_introduced() {
                bytes = charset.sent_bytes(&bytes);
            } else if std::str::from_utf8(&bytes).is_err() {
                let sent = charset.sent_bytes(&bytes);
                // Although the unescaped literal is not valid UTF-8, the bytes that the client sent may be
                // valid in its character set. This happens if a backslash preceded a multi-byte character.
                let Some(text) = charset.exact_text(&sent) else {
                    self.push_string(NotText(hex::encode(&sent)), start, line);
                    return Ok(());
                };
                bytes = text.into_owned();
            }
        }
        let token = match String::from_utf8(bytes) {
            Ok(text) => Token::SingleQuotedString(text),
            Err(not_text) => NotText(hex::encode(not_text.as_bytes())),
        };
        self.push_string(token, start, line);
        Ok(())
    }

    /// Appends a string token, concatenating it with a directly preceding string literal.
    fn push_string(&mut self, token: Token, start: usize, line: u64) {
        let Some(TokenWithSpan { token: before, span }) = self.tokens.pop_if(|last| is_string(&last.token))
        else {
            return self.push(token, start, line);
        };
        let joined = match (before, token) {
            (Token::SingleQuotedString(text), Token::SingleQuotedString(more)) => {
                Token::SingleQuotedString(text + more.as_str())
            }
            (before, more) => NotText(self.sent_digits(before) + self.sent_digits(more).as_str()),
        };
        self.push(joined, span.start.column as usize - 1, span.start.line);
    }

    /// Returns the bytes that the client sent for a string literal, as hexadecimal digits.
    fn sent_digits(&self, literal: Token) -> String {
        match (literal, self.mode.charset) {
            (Token::SingleQuotedString(text), Some(charset)) if !self.is_introduced() => {
                hex::encode(charset.sent_bytes(text.as_bytes()))
            }
            (Token::SingleQuotedString(text), _) => hex::encode(text),
            (NotText(digits), _) => digits,
            _ => String::new(),
        }
    }

    /// Returns whether the current string literal follows a character set introducer (`_charset`).
    fn is_introduced(&self) -> bool {
        let mut before = self.tokens.iter().rev().map(|token| &token.token);
        match before.find(|token| !is_string(token)) {
            Some(Token::Word(word)) if word.quote_style.is_none() => word
                .value
                .strip_prefix('_')
                .is_some_and(|name| Charset::by_name(name).is_some()),
            _ => false,
        }
    }

    fn quoted_identifier(&mut self) -> Result<String, LexError> {
        let start = self.at;
        let quote = self.text[self.at];
        self.at += 1;
        let mut out = Vec::new();
        loop {
            let rest = &self.text[self.at..];
            let stop = rest
                .iter()
                .position(|b| *b == quote)
                .ok_or(LexError { offset: start })?;
            out.extend_from_slice(&rest[..stop]);
            self.line += rest[..stop].iter().filter(|b| **b == b'\n').count() as u64;
            self.at += stop + 1;
            if self.peek(0) != quote {
                break;
            }
            self.at += 1;
            out.push(quote);
        }
        String::from_utf8(out).map_err(|_| LexError { offset: start })
    }

    /// Lexes a variable such as `@x`, `@'x y'`, `@@x` or `@@global` as one word that includes the `@` signs.
    fn variable(&mut self) -> Result<(), LexError> {
        let (start, line) = (self.at, self.line);
        let signs = if self.peek(1) == b'@' { 2 } else { 1 };
        self.at += signs;
        let name = match self.peek(0) {
            b'`' => self.quoted_identifier()?,
            b'\'' | b'"' if signs == 1 => {
                String::from_utf8(self.string_bytes()?).map_err(|_| LexError { offset: start })?
            }
            _ => {
                let from = self.at;
                // A user variable's name may contain dots. In a system variable, a dot is a separator.
                while is_word_byte(self.peek(0)) || (signs == 1 && self.peek(0) == b'.') {
                    self.at += 1;
                }
                String::from_utf8(self.text[from..self.at].to_vec())
                    .map_err(|_| LexError { offset: start })?
            }
        };
        if name.is_empty() && signs == 2 {
            return Err(LexError { offset: start });
        }
        let word = format!("{}{name}", &"@@"[..signs]);
        self.push(Token::make_word(&word, None), start, line);
        Ok(())
    }

    fn number(&mut self) -> Result<(), LexError> {
        let (start, line) = (self.at, self.line);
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
                let digits = lossy(&self.text[self.at + 2..end]).into_owned();
                self.at = end;
                let token = if is_hex {
                    // Pad an odd number of digits with a leading zero.
                    Token::HexStringLiteral(if digits.len() % 2 == 1 {
                        format!("0{digits}")
                    } else {
                        digits
                    })
                } else {
                    Token::SingleQuotedByteStringLiteral(digits)
                };
                self.push(token, start, line);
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
                is_number = !is_word_byte(self.peek(0)) || sign == 1;
            } else if self.at == whole_part_end {
                is_number = false;
            }
        } else if self.at == whole_part_end && is_word_byte(self.peek(0)) {
            is_number = false;
        }
        if dotted || (is_number && !after_dot) {
            let digits = lossy(&self.text[start..self.at]).into_owned();
            self.push(Token::Number(digits, false), start, line);
            return Ok(());
        }
        // The token is an identifier that begins with a digit.
        self.at = start;
        self.plain_word(start, line)
    }

    fn plain_word(&mut self, start: usize, line: u64) -> Result<(), LexError> {
        while is_word_byte(self.peek(0)) {
            self.at += 1;
        }
        let word = std::str::from_utf8(&self.text[start..self.at]).map_err(|_| LexError { offset: start })?;
        let token = Token::Word(Word {
            value: word.to_owned(),
            quote_style: None,
            keyword: keyword_of(word),
        });
        self.push(token, start, line);
        Ok(())
    }

    fn word(&mut self) -> Result<(), LexError> {
        let (start, line) = (self.at, self.line);
        let quoted = self.peek(1) == b'\'';
        match self.peek(0) {
            b'x' | b'X' if quoted => {
                self.at += 1;
                let digits = self.string_bytes()?;
                if digits.len() % 2 == 1 || !digits.iter().all(u8::is_ascii_hexdigit) {
                    return Err(LexError { offset: start });
                }
                let digits = lossy(&digits).into_owned();
                self.push(Token::HexStringLiteral(digits), start, line);
                Ok(())
            }
            b'b' | b'B' if quoted => {
                self.at += 1;
                let digits = self.string_bytes()?;
                if !digits.iter().all(|b| matches!(b, b'0' | b'1')) {
                    return Err(LexError { offset: start });
                }
                let digits = lossy(&digits).into_owned();
                self.push(Token::SingleQuotedByteStringLiteral(digits), start, line);
                Ok(())
            }
            b'n' | b'N' if quoted => {
                self.at += 1;
                let bytes = self.string_bytes()?;
                let text = String::from_utf8(bytes).map_err(|_| LexError { offset: start })?;
                self.push(Token::SingleQuotedString(text), start, line);
                Ok(())
            }
            // Clients probe for dollar quoting with `SELECT $$`. MySQL does not support it outside stored
            // routines.
            b'$' if self.peek(1) == b'$' => Err(LexError { offset: start }),
            _ => self.plain_word(start, line),
        }
    }

    fn operator(&mut self) -> Result<(), LexError> {
        let (token, bytes) = match (self.peek(0), self.peek(1), self.peek(2)) {
            (b'<', b'=', b'>') => (Token::Spaceship, 3),
            (b'-', b'>', b'>') => (Token::LongArrow, 3),
            (b'<', b'=', _) => (Token::LtEq, 2),
            (b'>', b'=', _) => (Token::GtEq, 2),
            (b'<', b'>', _) | (b'!', b'=', _) => (Token::Neq, 2),
            (b'<', b'<', _) => (Token::ShiftLeft, 2),
            (b'>', b'>', _) => (Token::ShiftRight, 2),
            (b'-', b'>', _) => (Token::Arrow, 2),
            (b':', b'=', _) => (Token::Assignment, 2),
            (b'&', b'&', _) => (Token::make_word("AND", None), 2),
            (b'|', b'|', _) if self.mode.pipes_as_concat => (Token::StringConcat, 2),
            (b'|', b'|', _) => (Token::make_word("OR", None), 2),
            (b'<', ..) => (Token::Lt, 1),
            (b'>', ..) => (Token::Gt, 1),
            (b'=', ..) => (Token::Eq, 1),
            (b'!', ..) => (Token::ExclamationMark, 1),
            (b'&', ..) => (Token::Ampersand, 1),
            (b'|', ..) => (Token::Pipe, 1),
            (b'^', ..) => (Token::Caret, 1),
            (b'~', ..) => (Token::Tilde, 1),
            (b'+', ..) => (Token::Plus, 1),
            (b'-', ..) => (Token::Minus, 1),
            (b'*', ..) => (Token::Mul, 1),
            (b'/', ..) => (Token::Div, 1),
            (b'%', ..) => (Token::Mod, 1),
            (b'(', ..) => (Token::LParen, 1),
            (b')', ..) => (Token::RParen, 1),
            (b'{', ..) => (Token::LBrace, 1),
            (b'}', ..) => (Token::RBrace, 1),
            (b',', ..) => (Token::Comma, 1),
            (b';', ..) => (Token::SemiColon, 1),
            (b'.', ..) => (Token::Period, 1),
            (b':', ..) => (Token::Colon, 1),
            (b'?', ..) => (Token::Placeholder("?".into()), 1),
            _ => return Err(LexError { offset: self.at }),
        };
        self.symbol(token, bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
