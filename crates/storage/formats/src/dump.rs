//! Parses the rows of an SQL dump from mysqldump, mydumper or Dumpling. The dump must consist of INSERT
//! statements with literal values for a single table.
//!
//! SET statements that affect the meaning of the literals are honoured: the time zone, the character set and
//! NO_AUTO_VALUE_ON_ZERO. DDL, locking and transaction control statements are skipped. Any other statement is
//! rejected, because it could change rows.

use bytes::Bytes;
use ilmenite_types::{Datum, Decimal};

use crate::{Error, Result};

/// The maximum size of one row or one skipped statement.
const MAX_BYTES: usize = 160 << 20;
const PASSED_OVER: &[&str] = &[
    "ALTER", "BEGIN", "COMMIT", "CREATE", "DROP", "LOCK", "START", "UNLOCK", "USE",
];

/// The table name, column list and settings that apply to all rows of a dump.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DumpHeader {
    pub table: String,
    /// The column list of the INSERT statements. Empty means all columns in table order.
    pub columns: Vec<String>,
    pub time_zone: Option<String>,
    /// Whether the dump sets NO_AUTO_VALUE_ON_ZERO, so that 0 in an AUTO_INCREMENT column is stored as 0.
    pub keeps_zero: bool,
}

/// An incremental parser that accepts a dump in chunks and returns its rows.
#[derive(Default)]
pub struct DumpReader {
    /// The input buffer. The unparsed input is `text[at..]` followed by `pending`.
    text: Bytes,
    at: usize,
    pending: Vec<u8>,
    /// The number of unparsed bytes needed before parsing is retried. This avoids reparsing a long row after
    /// every chunk.
    enough: usize,
    ended: bool,
    /// The file offset of the start of `text`.
    offset: u64,
    state: DumpParserState,
}

#[derive(Default)]
struct DumpParserState {
    /// The table, columns and settings after the statements parsed so far.
    now: DumpHeader,
    first: Option<DumpHeader>,
    /// Whether the parser is inside a VALUES list and expects a row.
    in_values: bool,
    /// The statement terminator set by DELIMITER, if it is not `;`.
    delimiter: Option<Vec<u8>>,
}

enum DumpParseError {
    More,
    Wrong(String),
}

type DumpParseResult<T> = std::result::Result<T, DumpParseError>;

fn wrong<T>(what: impl Into<String>) -> DumpParseResult<T> {
    Err(DumpParseError::Wrong(what.into()))
}

impl DumpReader {
    /// Appends the next chunk of input. An empty chunk marks the end of the file.
    pub fn feed(&mut self, piece: &[u8]) {
        self.ended = piece.is_empty();
        self.pending.extend_from_slice(piece);
    }

    /// Returns the dump's table, columns and settings. They are available once the first row has been read.
    pub fn heading(&self) -> Option<&DumpHeader> {
        self.state.first.as_ref()
    }

    /// Returns the next row, or `None` if more input is needed or the dump has ended.
    pub fn next_row(&mut self) -> Result<Option<Vec<Datum>>> {
        loop {
            let mut text = DumpLexer {
                bytes: &self.text,
                at: self.at,
                ended: self.ended && self.pending.is_empty(),
            };
            let read = match self.state.in_values {
                true => self.state.row(&mut text).map(Some),
                false if text.ended && text.at == text.bytes.len() => return Ok(None),
                false => self.state.statement(&mut text).map(|()| None),
            };
            let (at, unread) = (text.at, self.text.len() - self.at + self.pending.len());
            match read {
                Ok(row) => {
                    (self.at, self.enough) = (at, 0);
                    if row.is_some() {
                        return Ok(row);
                    }
                }
                Err(DumpParseError::Wrong(what)) => {
                    return Err(Error(format!("{what}, at byte {}", self.offset + at as u64)));
                }
                Err(DumpParseError::More) if self.pending.is_empty() && unread > MAX_BYTES => {
                    return Err(Error(format!(
                        "a row or statement exceeds the limit of {MAX_BYTES} bytes"
                    )));
                }
                Err(DumpParseError::More)
                    if self.pending.is_empty() || (unread < self.enough && !self.ended) =>
                {
                    return Ok(None);
                }
                Err(DumpParseError::More) => {
                    self.enough = (2 * unread).min(MAX_BYTES);
                    self.offset += self.at as u64;
                    (self.text, self.at) = ([&self.text[self.at..], &self.pending].concat().into(), 0);
                    self.pending.clear();
                }
            }
        }
    }
}

impl DumpParserState {
    /// Parses one statement, or an INSERT up to its first row. If the input is incomplete, the state is
    /// unchanged so that the call can be retried.
    fn statement(&mut self, text: &mut DumpLexer<'_>) -> DumpParseResult<()> {
        if text.takes_mark()? {
            return Ok(());
        }
        if let Some(delimiter) = &self.delimiter
            && !text.comes_word("DELIMITER")?
        {
            // Skip statements under a custom delimiter. They define triggers and stored routines.
            return text.tokens(&delimiter.clone()).map(drop);
        }
        if text.skip_space()?.is_none() {
            return Ok(());
        }
        if text.word_is("DELIMITER")? {
            let delimiter = text.take_while(|byte| byte != b'\n')?.trim_ascii();
            self.delimiter = (delimiter != b";" && !delimiter.is_empty()).then(|| delimiter.to_vec());
            return Ok(());
        }
        if text.word_is("INSERT")? || text.word_is("REPLACE")? {
            return self.insert(text);
        }
        let tokens = text.tokens(b";")?;
        match tokens.first().map(|word| word.to_uppercase()).as_deref() {
            Some("SET") => self.set(&tokens[1..]),
            Some(word) if !PASSED_OVER.contains(&word) => {
                let shown: String = word.chars().take(30).collect();
                wrong(format!(
                    "expected an INSERT, but found a statement that begins with {shown}"
                ))
            }
            _ => Ok(()),
        }
    }

    /// Applies a SET statement. Assignments from variables are ignored, because they only restore the
    /// original settings at the end of a dump.
    fn set(&mut self, tokens: &[String]) -> DumpParseResult<()> {
        for (at, token) in tokens.iter().enumerate() {
            let mut rest = tokens[at + 1..].iter().map(String::as_str);
            let name = token.to_lowercase();
            let value = match (
                name.trim_start_matches("@@").trim_start_matches("session."),
                rest.next(),
            ) {
                ("names", Some(value)) => Some(("names", value)),
                (name, Some("=")) => rest.next().map(|value| (name, value)),
                _ => None,
            };
            match value.filter(|(_, value)| !value.starts_with('@')) {
                Some(("time_zone", zone)) => self.now.time_zone = Some(zone.to_owned()),
                Some(("sql_mode", mode)) if mode.to_uppercase().contains("NO_BACKSLASH_ESCAPES") => {
                    return wrong("dumps written with NO_BACKSLASH_ESCAPES are not supported");
                }
                Some(("sql_mode", mode)) => {
                    self.now.keeps_zero = mode.to_uppercase().contains("NO_AUTO_VALUE_ON_ZERO");
                }
                Some(("names", set))
                    if !["utf8", "utf8mb3", "utf8mb4", "ascii", "binary"].contains(&&*set.to_lowercase()) =>
                {
                    return wrong(format!(
                        "the dump's character set {set} is not supported (dump it as utf8mb4)"
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Parses an INSERT statement up to its first row.
    fn insert(&mut self, text: &mut DumpLexer<'_>) -> DumpParseResult<()> {
        while text.word_is("IGNORE")? || text.word_is("DELAYED")? || text.word_is("INTO")? {}
        let mut table = text.name()?;
        if text.takes(b'.')? {
            table = text.name()?;
        }
        let mut columns = Vec::new();
        if text.takes(b'(')? {
            columns.push(text.name()?);
            while text.takes(b',')? {
                columns.push(text.name()?);
            }
            text.expect(b')')?;
        }
        if !text.word_is("VALUES")? && !text.word_is("VALUE")? {
            return wrong("an INSERT without VALUES is not supported");
        }
        (self.now.table, self.now.columns) = (table, columns);
        let first = self.first.get_or_insert_with(|| self.now.clone());
        if first.table != self.now.table {
            return wrong(format!(
                "the dump contains rows of both '{}' and '{}' (dump each table to a separate file)",
                first.table, self.now.table
            ));
        }
        if *first != self.now {
            return wrong("the dump's INSERT statements differ in their column lists or session settings");
        }
        self.in_values = true;
        Ok(())
    }

    /// Parses one row and the comma or semicolon after it.
    fn row(&mut self, text: &mut DumpLexer<'_>) -> DumpParseResult<Vec<Datum>> {
        text.expect(b'(')?;
        let mut row = Vec::with_capacity(16);
        row.push(text.literal()?);
        while text.takes(b',')? {
            row.push(text.literal()?);
        }
        text.expect(b')')?;
        if !text.takes(b',')? {
            // Require the semicolon even at the end of the file, so that a dump truncated after a row is not
            // accepted as complete.
            text.expect(b';')?;
            self.in_values = false;
        }
        Ok(row)
    }
}

struct DumpLexer<'t> {
    bytes: &'t Bytes,
    at: usize,
    ended: bool,
}

fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

impl<'t> DumpLexer<'t> {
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

    /// Consumes a UTF-8 byte order mark, and returns whether there was one.
    fn takes_mark(&mut self) -> DumpParseResult<bool> {
        let found = self.comes(b"\xef\xbb\xbf")?;
        self.at += 3 * usize::from(found);
        Ok(found)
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
    fn skip_space(&mut self) -> DumpParseResult<Option<u8>> {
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

    fn takes(&mut self, byte: u8) -> DumpParseResult<bool> {
        let found = self.skip_space()? == Some(byte);
        self.at += usize::from(found);
        Ok(found)
    }

    fn expect(&mut self, byte: u8) -> DumpParseResult<()> {
        match self.takes(byte)? {
            true => Ok(()),
            false if self.at == self.bytes.len() => self.cut_short(),
            false => wrong(format!(
                "'{}' is expected (only plain INSERTs of literal values are supported)",
                char::from(byte)
            )),
        }
    }

    fn comes_word(&mut self, word: &str) -> DumpParseResult<bool> {
        let at = self.at;
        let found = self.word_is(word)?;
        self.at = at;
        Ok(found)
    }

    /// Consumes the next word if it equals `word`, ignoring case. Returns whether it matched.
    fn word_is(&mut self, word: &str) -> DumpParseResult<bool> {
        self.skip_space()?;
        let at = self.at;
        let found = self.take_while(is_of_word)?.eq_ignore_ascii_case(word.as_bytes());
        if !found {
            self.at = at;
        }
        Ok(found)
    }

    fn name(&mut self) -> DumpParseResult<String> {
        let name = match self.skip_space()? {
            Some(quote @ (b'`' | b'"')) => self.quoted(quote, false)?.to_vec(),
            _ => self.take_while(is_of_word)?.to_vec(),
        };
        match String::from_utf8(name) {
            Ok(name) if !name.is_empty() => Ok(name),
            _ => wrong("a name is expected"),
        }
    }

    /// Returns the words, strings and punctuation up to the terminator `end` or the end of the file.
    fn tokens(&mut self, end: &[u8]) -> DumpParseResult<Vec<String>> {
        let mut tokens = Vec::new();
        while let Some(byte) = self.skip_space()? {
            if self.comes(end)? {
                self.at += end.len();
                break;
            }
            let is_of_token = |byte: u8| (is_of_word(byte) || b"@.".contains(&byte)) && byte != end[0];
            let token = match byte {
                b'\'' | b'"' | b'`' => self.quoted(byte, byte != b'`')?.to_vec(),
                _ if is_of_token(byte) => self.take_while(is_of_token)?.to_vec(),
                _ => {
                    self.at += 1;
                    vec![byte]
                }
            };
            // Keep only the first 256 tokens, to limit memory use. No relevant setting appears later in a
            // statement.
            if tokens.len() < 256 {
                tokens.push(String::from_utf8_lossy(&token).into_owned());
            }
        }
        Ok(tokens)
    }

    /// Parses the quoted string at the current position and returns its unescaped contents.
    fn quoted(&mut self, quote: u8, escapes: bool) -> DumpParseResult<Bytes> {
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

    fn literal(&mut self) -> DumpParseResult<Datum> {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses the dump with several chunk sizes and asserts that all of them give the same result.
    fn read(dump: &str) -> Result<(Option<DumpHeader>, Vec<Vec<Datum>>)> {
        let in_pieces = |piece: usize| {
            let (mut reader, mut rows) = (DumpReader::default(), Vec::new());
            for piece in dump.as_bytes().chunks(piece).chain([&[][..]]) {
                reader.feed(piece);
                while let Some(row) = reader.next_row()? {
                    rows.push(row);
                }
            }
            Ok((reader.heading().cloned(), rows))
        };
        let whole = in_pieces(dump.len().max(1));
        for piece in [1, 2, 3, 7, 50] {
            assert_eq!(in_pieces(piece), whole, "pieces of {piece}");
        }
        whole
    }

    const DUMP: &str = "/*M!999999\\- a word for the client */\n-- a ' comment\n\
        /*!40103 SET @OLD_TIME_ZONE=@@TIME_ZONE */;\n/*!40103 SET TIME_ZONE='+00:00' */;\n/*!40101 SET NAMES utf8mb4 */;\n\
        /*!40101 SET @OLD=@@SQL_MODE, SQL_MODE='NO_AUTO_VALUE_ON_ZERO' */;\n\
        CREATE TABLE `t` (a text DEFAULT '; INSERT INTO u VALUES (1);');\nLOCK TABLES `t` WRITE;\n\
        INSERT INTO `d`.`t``` (`a`, b) VALUES ('x''\\n\\\\',-1),\n(NULL, 1.50), (0x616, b'101');\n\
        insert ignore into `t``` (`a`, b) values (_binary 'y',1e3),(CONVERT(\"{}\" USING UTF8MB4),18446744073709551615);\n\
        DELIMITER ;;\n/*!50003 CREATE TRIGGER x BEFORE INSERT ON t FOR EACH ROW BEGIN SET @a = 1; DELETE FROM u; END */;;\n\
        DELIMITER ;\n/*!40103 SET TIME_ZONE=@OLD_TIME_ZONE */;\n-- the end";

    #[test]
    fn parses_rows_and_session_settings() {
        let (heading, rows) = read(DUMP).unwrap();
        let expected = DumpHeader {
            table: "t`".into(),
            columns: vec!["a".into(), "b".into()],
            time_zone: Some("+00:00".into()),
            keeps_zero: true,
        };
        assert_eq!(heading, Some(expected));
        let decimal = Datum::Decimal(Decimal::parse("1.50").unwrap());
        let expected = [
            [Datum::text("x'\n\\"), Datum::Int(-1)],
            [Datum::Null, decimal],
            [Datum::text("\x06\x16"), Datum::UInt(5)],
            [Datum::text("y"), Datum::Double(1000.0)],
            [Datum::text("{}"), Datum::UInt(u64::MAX)],
        ];
        assert_eq!(rows, expected);
        assert_eq!(read("").unwrap(), (None, Vec::new()));
    }

    #[test]
    fn truncated_or_unsupported_dumps_are_rejected() {
        for (dump, said) in [
            ("INSERT INTO t VALUES (1),(2)", "ends within"),
            ("INSERT INTO t VALUES (1),", "ends within"),
            ("INSERT INTO t VALUES ('a", "ends within"),
            ("INSERT INTO t VALUES (NOW());", "'NOW' is not a literal"),
            ("INSERT INTO t VALUES (1+1);", "'1+1' is not a literal"),
            (
                "INSERT INTO t VALUES (1) ON DUPLICATE KEY UPDATE a = 2;",
                "';' is expected",
            ),
            ("INSERT INTO t SELECT 1;", "without VALUES"),
            (
                "INSERT INTO t VALUES (1); INSERT INTO u VALUES (1);",
                "of both 't' and 'u'",
            ),
            (
                "INSERT INTO t (a) VALUES (1); INSERT INTO t (b) VALUES (1);",
                "differ",
            ),
            ("INSERT INTO t VALUES (1); DELETE FROM t;", "DELETE"),
            ("SET NAMES latin1;", "latin1"),
            ("1,2,3\n", "begins with 1"),
        ] {
            let error = read(dump).unwrap_err().0;
            assert!(error.contains(said), "{dump}: {error}");
        }
    }
}
