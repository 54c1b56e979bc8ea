//! Parses the rows of an SQL dump from mysqldump, mydumper or Dumpling. The dump must consist of INSERT
//! statements with literal values for a single table.
//!
//! SET statements that affect the meaning of the literals are honoured: the time zone, the character set and
//! NO_AUTO_VALUE_ON_ZERO. DDL, locking and transaction control statements are skipped. Any other statement is
//! rejected, because it could change rows. `lexer` reads the words and literals.

mod lexer;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_types::Datum;

use crate::{BYTE_ORDER_MARK, Error, MAX_FIELDS, Result};
pub(crate) use lexer::{DumpLexer, number};
use lexer::{DumpParseError, DumpParseResult, wrong};

/// The number of tokens that are kept of a statement other than INSERT. No relevant setting appears later.
const MAX_TOKENS: usize = 256;
/// The number of CREATE TABLE statements before the first INSERT whose column names are kept.
const MAX_TABLES: usize = 64;
/// The kinds of objects whose definitions contain semicolons.
const PROGRAMS: [&str; 4] = ["EVENT", "FUNCTION", "PROCEDURE", "TRIGGER"];
/// The words that start an element of CREATE TABLE other than a column.
const CONSTRAINTS: [&str; 10] = [
    "CHECK",
    "CONSTRAINT",
    "FOREIGN",
    "FULLTEXT",
    "INDEX",
    "KEY",
    "LIKE",
    "PRIMARY",
    "SPATIAL",
    "UNIQUE",
];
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
    /// Whether the dump has `SET NAMES binary`, so that each string is in the character set of its column.
    pub is_binary: bool,
}

/// An incremental parser that accepts a dump in chunks and returns its rows.
pub struct DumpReader {
    /// The maximum size of one row or one skipped statement.
    max_bytes: usize,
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
    /// Whether the current `sql_mode` includes NO_BACKSLASH_ESCAPES.
    lacks_escapes: bool,
    /// The column names of the tables that the dump creates before its first INSERT.
    created: BTreeMap<String, Vec<String>>,
}

impl DumpReader {
    /// Creates a reader that rejects a row or a skipped statement of more than `max_bytes`.
    pub fn new(max_bytes: usize) -> DumpReader {
        DumpReader {
            max_bytes,
            text: Bytes::new(),
            at: 0,
            pending: Vec::new(),
            enough: 0,
            ended: false,
            offset: 0,
            state: DumpParserState::default(),
        }
    }

    /// Appends the next chunk of input. An empty chunk marks the end of the file.
    pub fn feed(&mut self, piece: &[u8]) {
        self.ended = piece.is_empty();
        self.pending.extend_from_slice(piece);
    }

    /// Returns the dump's table, columns and settings. They are available once the first row has been read.
    pub fn heading(&self) -> Option<&DumpHeader> {
        self.state.first.as_ref()
    }

    /// Returns the column names from the dump's CREATE TABLE statement for the table of its rows, if it has one.
    pub fn created_columns(&self) -> Option<&[String]> {
        Some(self.state.created.get(&self.heading()?.table)?)
    }

    /// Returns the next row, or `None` if more input is needed or the dump has ended.
    pub fn next_row(&mut self) -> Result<Option<Vec<Datum>>> {
        if !self.ended && self.text.len() - self.at + self.pending.len() < self.enough {
            return Ok(None);
        }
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
                Err(DumpParseError::More) if self.pending.is_empty() && unread > self.max_bytes => {
                    return Err(Error(format!(
                        "the row or statement at byte {} exceeds the size limit of {} bytes",
                        self.offset + self.at as u64,
                        self.max_bytes
                    )));
                }
                Err(DumpParseError::More) if self.pending.is_empty() => return Ok(None),
                Err(DumpParseError::More) => {
                    self.enough = (2 * unread).min(self.max_bytes + 1);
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
        if text.takes_text(BYTE_ORDER_MARK)? || text.skip_space()?.is_none() {
            return Ok(());
        }
        if let Some(delimiter) = text.delimiter_command()? {
            self.delimiter = (delimiter != b";" && !delimiter.is_empty()).then(|| delimiter.to_vec());
            return Ok(());
        }
        if text.word_is("INSERT")? || text.word_is("REPLACE")? {
            return self.insert(text);
        }
        let SkippedStatement {
            tokens,
            table,
            columns,
            ..
        } = self.skip_statement(text)?;
        match tokens.first().map(|word| word.to_uppercase()).as_deref() {
            Some("SET") => self.set(&tokens[1..]),
            Some("CREATE")
                if !columns.is_empty() && self.first.is_none() && self.created.len() < MAX_TABLES =>
            {
                self.created.insert(table, columns);
                Ok(())
            }
            // `BEGIN NOT ATOMIC` starts a block, which may insert rows.
            Some(word) if !PASSED_OVER.contains(&word) || (word == "BEGIN" && tokens.len() > 2) => {
                let shown: String = word.chars().take(30).collect();
                wrong(format!(
                    "expected an INSERT, but found a statement that begins with {shown}"
                ))
            }
            _ => Ok(()),
        }
    }

    /// Consumes the delimiter that a DELIMITER command has set, and returns whether it was there.
    fn takes_delimiter(&self, text: &mut DumpLexer<'_>) -> DumpParseResult<bool> {
        self.delimiter
            .as_ref()
            .map_or(Ok(false), |delimiter| text.takes_text(delimiter))
    }

    /// Consumes a statement other than INSERT. A semicolon ends it even under another delimiter, except within
    /// the definition of a stored program.
    fn skip_statement(&self, text: &mut DumpLexer<'_>) -> DumpParseResult<SkippedStatement> {
        let mut statement = SkippedStatement::default();
        let stop = self.delimiter.as_ref().map_or(b';', |delimiter| delimiter[0]);
        while text.skip_space()?.is_some() && !self.takes_delimiter(text)? {
            let is_in_program = self.delimiter.is_some() && statement.object == Some(DefinedObject::Program);
            if !is_in_program && text.takes_text(b";")? {
                break;
            }
            let (token, is_quoted) = text.token(stop)?;
            statement.push(&token, is_quoted);
        }
        Ok(statement)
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
            if let Some(("sql_mode", mode)) = value {
                self.lacks_escapes = mode.to_uppercase().contains("NO_BACKSLASH_ESCAPES");
            }
            match value.filter(|(_, value)| !value.starts_with('@')) {
                Some(("time_zone", zone)) => self.now.time_zone = Some(zone.to_owned()),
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
                Some(("names", set)) => self.now.is_binary = set.eq_ignore_ascii_case("binary"),
                _ => {}
            }
        }
        Ok(())
    }

    /// Parses an INSERT statement up to its first row.
    fn insert(&mut self, text: &mut DumpLexer<'_>) -> DumpParseResult<()> {
        if self.lacks_escapes {
            return wrong("dumps written with NO_BACKSLASH_ESCAPES are not supported");
        }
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
                check_width(columns.len())?;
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
            check_width(row.len())?;
        }
        text.expect(b')')?;
        if !text.takes(b',')? {
            // Require the semicolon even at the end of the file, so that a dump truncated after a row is not
            // accepted as complete.
            if !self.takes_delimiter(text)? {
                text.expect(b';')?;
            }
            self.in_values = false;
        }
        Ok(row)
    }
}

fn check_width(fields: usize) -> DumpParseResult<()> {
    match fields > MAX_FIELDS {
        true => wrong(format!("a row exceeds the limit of {MAX_FIELDS} fields")),
        false => Ok(()),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DefinedObject {
    Program,
    /// A table whose list of elements has not ended yet.
    Table,
    Other,
}

/// The relevant parts of a statement other than INSERT.
#[derive(Default)]
struct SkippedStatement {
    tokens: Vec<String>,
    /// The kind of object that a CREATE or ALTER statement defines, once its keyword has been read.
    object: Option<DefinedObject>,
    /// The name and the columns of the table that the statement defines.
    table: String,
    columns: Vec<String>,
    /// The depth of parentheses, and whether the next token starts an element of the table's definition.
    depth: usize,
    starts_element: bool,
    follows_vector: bool,
}

impl SkippedStatement {
    fn push(&mut self, token: &[u8], is_quoted: bool) {
        let is = |word: &&str| !is_quoted && token.eq_ignore_ascii_case(word.as_bytes());
        // No name or setting is that long.
        let text = || String::from_utf8_lossy(&token[..token.len().min(1024)]).into_owned();
        let defines = |first: &String| {
            ["CREATE", "ALTER"]
                .iter()
                .any(|verb| verb.eq_ignore_ascii_case(first))
        };
        match self.object {
            None if !self.tokens.first().is_some_and(defines) => {}
            None if PROGRAMS.iter().any(is) => self.object = Some(DefinedObject::Program),
            None if is(&"TABLE") => self.object = Some(DefinedObject::Table),
            None if ["DATABASE", "INDEX", "SCHEMA", "VIEW"].iter().any(is) => {
                self.object = Some(DefinedObject::Other)
            }
            Some(DefinedObject::Table) => {
                let is_column = self.starts_element && !CONSTRAINTS.iter().any(is);
                // VECTOR is not reserved, so only the next word shows that it has started an index.
                if std::mem::replace(&mut self.follows_vector, is_column && is(&"VECTOR"))
                    && ["INDEX", "KEY", "("].iter().any(is)
                {
                    self.columns.pop();
                }
                self.columns
                    .extend((is_column && self.columns.len() < MAX_FIELDS).then(text));
                if is(&"(") {
                    self.depth += 1;
                } else if is(&")") && self.depth > 1 {
                    self.depth -= 1;
                } else if is(&")") || is(&"SELECT") {
                    self.object = Some(DefinedObject::Other);
                } else if self.depth == 0 && is_quoted {
                    self.table = text();
                } else if self.depth == 0 {
                    self.table = text().rsplit('.').next().unwrap_or_default().to_owned();
                }
                self.starts_element = self.depth == 1 && (is(&"(") || is(&","));
            }
            _ => {}
        }
        if self.tokens.len() < MAX_TOKENS {
            self.tokens.push(text());
        }
    }
}
