//! Assembles the converted text line by line, and tracks strings, comments and statements as the server's reader does.

use super::down_comment::is_down_heading;
use super::{ConvertedText, FileConventions, Refusal};
use crate::placeholders::Placeholders;

const DRIZZLE_BREAKPOINT: &[u8] = b"--> statement-breakpoint";

/// The commands of the `mysql` client that are not also statements. DELIMITER is supported.
const CLIENT_COMMANDS: [&str; 12] = [
    "charset",
    "connect",
    "exit",
    "nopager",
    "notee",
    "nowarning",
    "pager",
    "quit",
    "source",
    "system",
    "tee",
    "warnings",
];

const QUOTED_MARKER: &str = "a migration tool's marker is inside a string or a block comment, where the tool would \
                             still obey it; close the string or comment before this line, or reword the line";

/// A tool's delimiter, which ends a statement as a semicolon does.
pub(super) enum ToolDelimiter {
    Anywhere(Vec<u8>),
    /// One of these texts, in any case, on a line of its own.
    OwnLine(Vec<Vec<u8>>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Context {
    Code,
    Quoted(u8),
    BlockComment,
}

pub(super) struct ScriptBuilder {
    pub output: ConvertedText,
    pub values: Placeholders,
    /// Whether `${name}` is a placeholder.
    pub has_placeholders: bool,
    /// Whether two dashes start a comment even if no space follows.
    pub has_standard_comments: bool,
    pub tool_delimiter: Option<ToolDelimiter>,
    /// The error for a statement, while the tool would ignore it.
    pub statement_refusal: Option<&'static str>,
    is_drizzle: bool,
    /// The number of the line that is being read.
    line: usize,
    context: Context,
    client_delimiter: Vec<u8>,
    has_backslash_escapes: bool,
    is_in_statement: bool,
    has_statements: bool,
    /// The line of a comment that appears to start a down section.
    down_heading: Option<usize>,
}

impl ScriptBuilder {
    pub(super) fn new(conventions: FileConventions, values: Placeholders) -> Self {
        ScriptBuilder {
            output: ConvertedText::default(),
            values,
            has_placeholders: conventions.has_flyway_placeholders,
            has_standard_comments: false,
            tool_delimiter: None,
            statement_refusal: None,
            is_drizzle: conventions.is_in_drizzle_journal,
            line: 1,
            context: Context::Code,
            client_delimiter: b";".to_vec(),
            has_backslash_escapes: true,
            is_in_statement: false,
            has_statements: false,
            down_heading: None,
        }
    }

    /// Returns the text, or the reader's error with the line at which the reader has stopped.
    pub(super) fn finish(self, read: Result<(), String>) -> Result<ConvertedText, Refusal> {
        let line = self.line;
        read.map(|()| self.output)
            .map_err(|reason| Refusal { line, reason })
    }

    pub(super) fn has_statements(&self) -> bool {
        self.has_statements
    }

    /// Returns whether the next line starts outside of statements and comments.
    pub(super) fn is_between_statements(&self) -> bool {
        self.context == Context::Code && !self.is_in_statement
    }

    /// Reports that the part which starts at the current line is left out.
    pub(super) fn note_skipped(&mut self, reason: &'static str) {
        self.output.skipped.push((self.line, reason));
    }

    pub(super) fn skip_line(&mut self) {
        self.output.text.push(b'\n');
        self.line += 1;
    }

    /// Leaves out a line that the tool interprets. The tools find such lines without regard to SQL's quoting.
    pub(super) fn skip_marker(&mut self) -> Result<(), String> {
        if self.context != Context::Code {
            return Err(QUOTED_MARKER.into());
        }
        self.skip_line();
        Ok(())
    }

    /// Leaves out a marker that also ends the current statement.
    pub(super) fn skip_boundary(&mut self) -> Result<(), String> {
        self.end_statement();
        self.down_heading = None;
        self.skip_marker()
    }

    fn end_statement(&mut self) {
        if std::mem::take(&mut self.is_in_statement) {
            self.output.text.extend_from_slice(&self.client_delimiter);
        }
    }

    pub(super) fn push_sql(&mut self, line: &[u8]) -> Result<(), String> {
        let (trimmed, is_code) = (line.trim_ascii(), self.context == Context::Code);
        if let Some(ToolDelimiter::OwnLine(texts)) = &self.tool_delimiter
            && is_code
            && texts.iter().any(|text| text.eq_ignore_ascii_case(trimmed))
        {
            self.end_statement();
            self.skip_line();
            return Ok(());
        }
        if self.is_between_statements() && is_down_heading(trimmed, self.has_statements) {
            self.down_heading.get_or_insert(self.line);
        }
        let is_comment = is_code && (trimmed.starts_with(b"-- ") || trimmed.starts_with(b"#"));
        match self.has_placeholders && !is_comment {
            true => self.scan(&self.values.substitute(line)?)?,
            false => self.scan(line)?,
        }
        if is_code
            && trimmed
                .get(..4)
                .is_some_and(|start| start.eq_ignore_ascii_case(b"set "))
        {
            let statement = String::from_utf8_lossy(trimmed).to_lowercase();
            if statement.contains("sql_mode") {
                self.has_backslash_escapes = !statement.contains("no_backslash_escapes");
            }
        }
        self.line += 1;
        Ok(())
    }

    fn scan(&mut self, mut rest: &[u8]) -> Result<(), String> {
        while !rest.is_empty() {
            let length = match self.context {
                Context::Code => self.scan_code(rest)?,
                _ if self.is_drizzle && rest.starts_with(DRIZZLE_BREAKPOINT) => {
                    return Err(QUOTED_MARKER.into());
                }
                Context::BlockComment if rest.starts_with(b"*/") => self.enter(Context::Code, &rest[..2]),
                Context::Quoted(quote) if rest[0] == quote => self.enter(Context::Code, &rest[..1]),
                Context::Quoted(b'\'' | b'"') if rest[0] == b'\\' && self.has_backslash_escapes => {
                    self.copy(&rest[..rest.len().min(2)])
                }
                _ => self.copy(&rest[..1]),
            };
            rest = &rest[length..];
        }
        Ok(())
    }

    fn copy(&mut self, text: &[u8]) -> usize {
        self.output.text.extend_from_slice(text);
        text.len()
    }

    fn enter(&mut self, context: Context, text: &[u8]) -> usize {
        self.context = context;
        self.copy(text)
    }

    /// Converts the next token of a line, and returns its length.
    fn scan_code(&mut self, rest: &[u8]) -> Result<usize, String> {
        let boundary = match &self.tool_delimiter {
            Some(ToolDelimiter::Anywhere(text)) if rest.starts_with(text) => Some(text.len()),
            _ => rest
                .starts_with(DRIZZLE_BREAKPOINT)
                .then_some(DRIZZLE_BREAKPOINT.len()),
        };
        if let Some(length) = boundary {
            self.end_statement();
            return Ok(length);
        }
        Ok(match rest {
            [space, ..] if space.is_ascii_whitespace() => self.copy(&rest[..1]),
            [b'#', ..] | [b'-', b'-'] => self.copy(rest),
            [b'-', b'-', next, ..] if next.is_ascii_whitespace() => self.copy(rest),
            [b'-', b'-', comment @ ..] if self.has_standard_comments => {
                self.copy(b"-- ");
                2 + self.copy(comment)
            }
            // The content of `/*! … */` is SQL, unless it asks for a version that no server has.
            [b'/', b'*', after @ ..] if !after.starts_with(b"!") || after.starts_with(b"!999999") => {
                self.enter(Context::BlockComment, &rest[..2])
            }
            _ if rest.starts_with(&self.client_delimiter) => {
                self.is_in_statement = false;
                self.copy(&rest[..self.client_delimiter.len()])
            }
            [b'\\', command, ..] if *command != b'N' => {
                return Err(client_command(format!("\\{}", char::from(*command)).trim_end()));
            }
            _ if !self.is_in_statement && self.start_statement(rest)? => self.copy(rest),
            [quote @ (b'\'' | b'"' | b'`'), ..] => self.enter(Context::Quoted(*quote), &rest[..1]),
            _ => self.copy(&rest[..1]),
        })
    }

    /// Inspects the first word of a statement. Returns true if the rest of the line is a DELIMITER command.
    fn start_statement(&mut self, rest: &[u8]) -> Result<bool, String> {
        if let Some(refusal) = self.statement_refusal {
            return Err(refusal.into());
        }
        if let Some(line) = self.down_heading {
            self.line = line;
            return Err(
                "this comment appears to start a down migration, and statements follow it; replace it with \
                 '-- migrate:down' to skip them, or reword it to run them"
                    .into(),
            );
        }
        let mut words = rest
            .split(u8::is_ascii_whitespace)
            .filter(|word| !word.is_empty());
        let first = String::from_utf8_lossy(words.next().unwrap_or_default()).to_lowercase();
        let command = first.trim_end_matches(';');
        if CLIENT_COMMANDS.contains(&command) {
            return Err(client_command(command));
        }
        if first == "delimiter"
            && let Some(delimiter) = words.next()
        {
            self.client_delimiter = delimiter.to_vec();
            return Ok(true);
        }
        (self.is_in_statement, self.has_statements) = (true, true);
        Ok(false)
    }
}

fn client_command(command: &str) -> String {
    let remedy = match command {
        "source" | "\\." => "pass the other file with --file, or copy its statements here",
        "\\g" | "\\G" => "end the statement with a semicolon",
        _ => "remove it",
    };
    format!("'{command}' is a command of the mysql client, and not SQL; {remedy}")
}
