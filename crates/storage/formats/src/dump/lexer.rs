//! Reads the words, names and literals of SQL text that may be incomplete.

use bytes::Bytes;
use ilmenite_types::{Datum, Decimal};

pub(crate) enum DumpParseError {
    More,
    Wrong(String),
}

pub(crate) type DumpParseResult<T> = std::result::Result<T, DumpParseError>;

pub(super) fn wrong<T>(what: impl Into<String>) -> DumpParseResult<T> {
    Err(DumpParseError::Wrong(what.into()))
}

pub(crate) struct DumpLexer<'t> {
    pub bytes: &'t Bytes,
    pub at: usize,
    pub ended: bool,
}

fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

impl<'t> DumpLexer<'t> {
    /// Creates a lexer for a complete text.
    pub(crate) fn whole(bytes: &'t Bytes) -> Self {
        DumpLexer {
            bytes,
            at: 0,
            ended: true,
        }
    }

    /// Returns the byte `ahead` bytes after the current position, or `None` if the file ends before it.
    fn peek(&self, ahead: usize) -> DumpParseResult<Option<u8>> {
        match self.bytes.get(self.at + ahead) {
            None if !self.ended => Err(DumpParseError::More),
            byte => Ok(byte.copied()),
        }
    }

    fn comes(&self, bytes: &[u8]) -> DumpParseResult<bool> {
        for (ahead, byte) in bytes.iter().enumerate() {
            if self.peek(ahead)? != Some(*byte) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn take_while(&mut self, goes_on: impl Fn(u8) -> bool) -> DumpParseResult<&'t [u8]> {
        let rest = &self.bytes[self.at..];
        let length = rest.iter().position(|byte| !goes_on(*byte));
        let length = length
            .or(self.ended.then_some(rest.len()))
            .ok_or(DumpParseError::More)?;
        self.at += length;
        Ok(&rest[..length])
    }

    fn cut_short<T>(&self) -> DumpParseResult<T> {
        match self.ended {
            true => wrong("the file ends within a statement"),
            false => Err(DumpParseError::More),
        }
    }

    /// Skips white space, comments and the delimiters of MySQL's executable comments. Returns the next byte
    /// without consuming it.
    pub(crate) fn skip_space(&mut self) -> DumpParseResult<Option<u8>> {
        loop {
            let Some(byte) = self.peek(0)? else {
                return Ok(None);
            };
            match byte {
                _ if byte.is_ascii_whitespace() => self.at += 1,
                b'#' => drop(self.take_while(|byte| byte != b'\n')?),
                b'-' if self.comes(b"--")? && self.peek(2)?.is_none_or(|byte| byte.is_ascii_whitespace()) => {
                    self.take_while(|byte| byte != b'\n')?;
                }
                b'*' if self.comes(b"*/")? => self.at += 2,
                // Treat `/*!999999 ... */` as a plain comment, because no server has that version. MariaDB
                // dumps start with such a comment, which holds a directive for the client.
                b'/' if self.comes(b"/*!")? && !self.comes(b"/*!999999")? => {
                    self.at += 3;
                    self.take_while(|byte| byte.is_ascii_digit())?;
                }
                b'/' if self.comes(b"/*")? => match memchr::memmem::find(&self.bytes[self.at + 2..], b"*/") {
                    Some(length) => self.at += length + 4,
                    None => return self.cut_short(),
                },
                _ => return Ok(Some(byte)),
            }
        }
    }

    pub(super) fn takes(&mut self, byte: u8) -> DumpParseResult<bool> {
        let found = self.skip_space()? == Some(byte);
        self.at += usize::from(found);
        Ok(found)
    }

    pub(super) fn expect(&mut self, byte: u8) -> DumpParseResult<()> {
        match self.takes(byte)? {
            true => Ok(()),
            false if self.at == self.bytes.len() => self.cut_short(),
            false => wrong(format!(
                "'{}' is expected (only plain INSERTs of literal values are supported)",
                char::from(byte)
            )),
        }
    }

    /// Consumes the next word if it equals `word`, ignoring case. Returns whether it matched.
    pub(super) fn word_is(&mut self, word: &str) -> DumpParseResult<bool> {
        self.skip_space()?;
        let at = self.at;
        let found = self.take_while(is_of_word)?.eq_ignore_ascii_case(word.as_bytes());
        if !found {
            self.at = at;
        }
        Ok(found)
    }

    pub(super) fn name(&mut self) -> DumpParseResult<String> {
        let name = match self.skip_space()? {
            Some(quote @ (b'`' | b'"')) => self.quoted(quote, false)?.to_vec(),
            _ => self.take_while(is_of_word)?.to_vec(),
        };
        match String::from_utf8(name) {
            Ok(name) if !name.is_empty() => Ok(name),
            _ => wrong("a name is expected"),
        }
    }

    /// Consumes a DELIMITER command of the `mysql` client, and returns the new delimiter.
    pub(crate) fn delimiter_command(&mut self) -> DumpParseResult<Option<&'t [u8]>> {
        if !self.word_is("DELIMITER")? {
            return Ok(None);
        }
        let line = self
            .take_while(|byte| byte != b'\n' && byte != b'\r')?
            .trim_ascii();
        Ok(line.split(u8::is_ascii_whitespace).next())
    }

    /// Consumes `text` if it is at the current position, and returns whether it was.
    pub(crate) fn takes_text(&mut self, text: &[u8]) -> DumpParseResult<bool> {
        let found = self.comes(text)?;
        self.at += if found { text.len() } else { 0 };
        Ok(found)
    }

    /// Consumes the word, string or punctuation at the current position, and returns its text and whether it
    /// was quoted. A word ends before the byte `stop`, with which a delimiter starts.
    pub(crate) fn token(&mut self, stop: u8) -> DumpParseResult<(Bytes, bool)> {
        let is_of_token = |byte: u8| (is_of_word(byte) || b"@.".contains(&byte)) && byte != stop;
        let start = self.at;
        match self.peek(0)? {
            None => return self.cut_short(),
            Some(quote @ (b'\'' | b'"' | b'`')) => return Ok((self.quoted(quote, quote != b'`')?, true)),
            Some(byte) if is_of_token(byte) => drop(self.take_while(is_of_token)?),
            Some(_) => self.at += 1,
        }
        Ok((self.bytes.slice(start..self.at), false))
    }

    /// Parses the quoted string at the current position and returns its unescaped contents.
    pub(crate) fn quoted(&mut self, quote: u8, escapes: bool) -> DumpParseResult<Bytes> {
        self.at += 1;
        let (start, mut value) = (self.at, Vec::new());
        loop {
            let rest = &self.bytes[self.at..];
            let Some(length) = memchr::memchr2(quote, if escapes { b'\\' } else { quote }, rest) else {
                return self.cut_short();
            };
            let is_first = self.at == start;
            self.at += length;
            let next = self.peek(1)?;
            if rest[length] == quote && next != Some(quote) {
                self.at += 1;
                if is_first {
                    return Ok(self.bytes.slice(start..start + length));
                }
                value.extend_from_slice(&rest[..length]);
                return Ok(value.into());
            }
            value.extend_from_slice(&rest[..length]);
            match next {
                None => return self.cut_short(),
                Some(b'0') => value.push(0),
                Some(b'b') => value.push(8),
                Some(b'n') => value.push(b'\n'),
                Some(b'r') => value.push(b'\r'),
                Some(b't') => value.push(b'\t'),
                Some(b'Z') => value.push(26),
                Some(byte @ (b'%' | b'_')) => value.extend([b'\\', byte]),
                Some(byte) => value.push(byte),
            }
            self.at += 2;
        }
    }

    pub(super) fn literal(&mut self) -> DumpParseResult<Datum> {
        let Some(first) = self.skip_space()? else {
            return self.cut_short();
        };
        if first == b'\'' || first == b'"' {
            return self.quoted(first, true).map(Datum::Bytes);
        }
        let word = self.take_while(|byte| is_of_word(byte) || matches!(byte, b'+' | b'-' | b'.'))?;
        let is = |other: &str| word.eq_ignore_ascii_case(other.as_bytes());
        let read = match word {
            [b'0', b'x', digits @ ..] => hexadecimal(digits),
            [b'0', b'b', digits @ ..] => bits(digits),
            [b'0'..=b'9' | b'-' | b'+' | b'.', ..] => number(word),
            _ if is("NULL") => Some(Datum::Null),
            _ if is("TRUE") || is("FALSE") => Some(Datum::Int(is("TRUE").into())),
            _ if is("x") && self.comes(b"'")? => hexadecimal(&self.quoted(b'\'', false)?),
            _ if is("b") && self.comes(b"'")? => bits(&self.quoted(b'\'', false)?),
            _ if ["_binary", "_utf8", "_utf8mb3", "_utf8mb4", "N"]
                .into_iter()
                .any(is) =>
            {
                // Accept only one character set introducer, so that the recursion is bounded.
                let is_literal = matches!(self.skip_space()?, Some(b'\'' | b'"' | b'0' | b'x' | b'X'));
                return if is_literal {
                    self.literal()
                } else {
                    wrong("a string is expected")
                };
            }
            // mydumper writes JSON values as `CONVERT("..." USING UTF8MB4)`.
            _ if is("CONVERT") && self.takes(b'(')? => {
                let Some(quote @ (b'\'' | b'"')) = self.skip_space()? else {
                    return wrong("a string is expected");
                };
                let value = self.quoted(quote, true)?;
                let is_utf8 = self.word_is("USING")? && self.word_is("UTF8MB4")? && self.takes(b')')?;
                is_utf8.then_some(Datum::Bytes(value))
            }
            _ => None,
        };
        let shown = || String::from_utf8_lossy(&word[..word.len().min(30)]);
        read.map_or_else(|| wrong(format!("'{}' is not a literal", shown())), Ok)
    }
}

fn hexadecimal(digits: &[u8]) -> Option<Datum> {
    let even = [&b"0"[..digits.len() % 2], digits].concat();
    hex::decode(even).ok().map(|bytes| Datum::Bytes(bytes.into()))
}

fn bits(digits: &[u8]) -> Option<Datum> {
    let bits = u64::from_str_radix(std::str::from_utf8(digits).ok()?, 2).ok();
    bits.or(digits.is_empty().then_some(0)).map(Datum::UInt)
}

pub(crate) fn number(text: &[u8]) -> Option<Datum> {
    let text = std::str::from_utf8(text).ok()?;
    if text.contains(['e', 'E']) {
        let number = text.parse().ok().filter(|number: &f64| number.is_finite());
        return number.map(Datum::Double);
    }
    let integer = text
        .parse()
        .map(Datum::Int)
        .or_else(|_| text.parse().map(Datum::UInt));
    integer.ok().or_else(|| {
        let parsed = Decimal::parse_prefix(text.as_bytes());
        (parsed.complete && parsed.consumed > 0 && !parsed.overflow).then_some(Datum::Decimal(parsed.value))
    })
}
