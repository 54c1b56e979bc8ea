//! Decodes a source's statement, and rewrites the syntax that the parser lacks or reads differently.

use std::ops::Range;

use ilmenite_base::redact::redact_text;
use ilmenite_error::Result;
use ilmenite_parser::{LexMode, SourceToken, SourceTokenKind, lossy, source_tokens};
use ilmenite_types::Collation;

use super::cannot_follow;
use super::settings::{SourceSettings, nearest_collation};
use crate::Flavor;

/// A statement of the source in UTF-8.
pub(super) struct SourceText {
    /// The statement as the source logged it.
    original: String,
    /// The rewritten statement.
    pub parsable: Vec<u8>,
    /// The tokens of `parsable`.
    pub tokens: Vec<SourceToken>,
    /// Whether the statement is MariaDB's CREATE OR REPLACE of a table, database, sequence or index.
    pub replaces: bool,
    /// Whether IF EXISTS or IF NOT EXISTS was removed from a clause where the parser does not apply it.
    pub is_conditional: bool,
    /// The clauses that were removed or replaced although they have an effect, each with the reason.
    pub losses: Vec<(String, String)>,
    mode: LexMode,
}

impl SourceText {
    pub(super) fn new(sent: &[u8], settings: &SourceSettings) -> Result<SourceText> {
        let mode = settings.lex_mode();
        let unknown = settings
            .client_collation
            .filter(|id| Collation::by_id(*id).is_none());
        // All collations with higher ids belong to a Unicode character set, and a client can use only UTF-8.
        if let Some(id) = unknown.filter(|id| *id < 192 && !sent.is_ascii()) {
            return Err(cannot_follow(format!(
                "The source logged a statement in the character set of collation {id}, which is not supported"
            )));
        }
        let decoded = match mode.charset {
            Some(charset) => charset
                .decode_statement(sent, !mode.no_backslash_escapes)
                .into_owned(),
            None => sent.to_vec(),
        };
        let mut text = SourceText {
            original: lossy(&decoded).into_owned(),
            tokens: source_tokens(&decoded, mode),
            parsable: decoded,
            replaces: false,
            is_conditional: false,
            losses: Vec::new(),
            mode,
        };
        text.execute_comments(settings);
        text.remove_prefixes();
        if text.defines_storage() {
            text.rewrite_clauses(settings);
            if settings.is_mariadb() || (settings.flavor == Flavor::Mysql && settings.version.0 >= 9) {
                text.move_inline_references();
            }
        }
        Ok(text)
    }

    /// Returns the statement for messages and job records.
    pub(super) fn shown(&self) -> String {
        redact_text(&self.original).to_string()
    }

    pub(super) fn starts_with(&self, words: &[&str]) -> bool {
        self.has_at(0, words)
    }

    pub(super) fn contains(&self, words: &[&str]) -> bool {
        (0..self.tokens.len()).any(|at| self.has_at(at, words))
    }

    /// Returns whether the statement may move rows between its first table and another.
    pub(super) fn renames(&self) -> bool {
        let is_part = |at: usize| {
            ["COLUMN", "INDEX", "KEY"]
                .iter()
                .any(|part| self.has_at(at, &[*part]))
        };
        let renames = |at: usize| self.has_at(at, &["RENAME"]) && !is_part(at + 1);
        self.starts_with(&["ALTER", "TABLE"])
            && (self.contains(&["EXCHANGE", "PARTITION"]) || (0..self.tokens.len()).any(renames))
    }

    fn has_at(&self, at: usize, words: &[&str]) -> bool {
        let tokens = self.tokens.get(at..at + words.len());
        tokens.is_some_and(|tokens| tokens.iter().zip(words).all(|(token, word)| token.is(word)))
    }

    fn defines_storage(&self) -> bool {
        let objects = [
            "TABLE", "TABLES", "DATABASE", "SCHEMA", "INDEX", "UNIQUE", "FULLTEXT", "SPATIAL",
        ];
        self.starts_with(&["TRUNCATE"]) || objects.iter().any(|object| self.has_at(1, &[*object]))
    }

    /// Returns the bytes of `count` tokens from `at` on.
    fn bytes_of(&self, at: usize, count: usize) -> Range<usize> {
        let last = (at + count).min(self.tokens.len()) - 1;
        self.tokens[at].range.start..self.tokens[last].range.end
    }

    /// Replaces `count` tokens from `at` on. The comment marks between them remain, so that they stay balanced.
    fn replace(&mut self, at: usize, count: usize, with: &str) {
        for token in self.tokens.iter().skip(at).take(count) {
            self.parsable[token.range.clone()].fill(b' ');
        }
        let start = self.tokens[at].range.start;
        self.parsable.splice(start..start, with.bytes());
        self.tokens = source_tokens(&self.parsable, self.mode);
    }

    /// Makes the lexer execute the comments that the source executed. The source disables the others before it
    /// logs a statement, except for MariaDB's and TiDB's own kinds, which it does not recognize.
    fn execute_comments(&mut self, settings: &SourceSettings) {
        let ends = self.tokens.iter().map(|token| token.range.end);
        let starts = self
            .tokens
            .iter()
            .map(|token| token.range.start)
            .chain([self.parsable.len()]);
        let gaps: Vec<_> = std::iter::once(0).chain(ends).zip(starts).collect();
        for at in gaps.into_iter().flat_map(|(start, end)| start..end) {
            let rest = &mut self.parsable[at..];
            if rest.starts_with(b"/*T!") && settings.flavor != Flavor::Ilmenite {
                rest[2] = b' ';
            } else if rest.starts_with(b"/*!") || (rest.starts_with(b"/*M!") && settings.is_mariadb()) {
                let mark = if rest[2] == b'!' { 3 } else { 4 };
                let digits = rest[mark..]
                    .iter()
                    .take(6)
                    .take_while(|byte| byte.is_ascii_digit())
                    .count();
                rest[2..mark + if digits >= 5 { digits } else { 0 }].fill(b' ');
                rest[2] = b'!';
            }
        }
        self.tokens = source_tokens(&self.parsable, self.mode);
    }

    /// Removes MariaDB's words before the type of object.
    fn remove_prefixes(&mut self) {
        if self.starts_with(&["SET", "STATEMENT"])
            && let Some(at) = self.tokens.iter().position(|token| token.is("FOR"))
        {
            // The event's settings already have the statement's values.
            self.replace(0, at + 1, "");
        }
        let objects = [
            "TABLE",
            "TEMPORARY",
            "DATABASE",
            "SCHEMA",
            "SEQUENCE",
            "INDEX",
            "UNIQUE",
            "FULLTEXT",
            "SPATIAL",
        ];
        if objects
            .iter()
            .any(|object| self.starts_with(&["CREATE", "OR", "REPLACE", object]))
        {
            self.replaces = true;
            self.replace(1, 2, "");
        }
        // A program's definition always replaces an existing one here.
        let programs = ["TRIGGER", "PROCEDURE", "FUNCTION", "EVENT"];
        let object = self
            .tokens
            .iter()
            .find(|token| token.is("VIEW") || programs.iter().any(|word| token.is(word)));
        if self.starts_with(&["CREATE", "OR", "REPLACE"]) && object.is_some_and(|object| !object.is("VIEW")) {
            self.replace(1, 2, "");
        }
        // Without IGNORE, the duplicates that the source deleted make the statement fail here.
        while self.starts_with(&["ALTER", "ONLINE"]) || self.starts_with(&["ALTER", "IGNORE"]) {
            self.replace(1, 1, "");
        }
    }

    fn rewrite_clauses(&mut self, settings: &SourceSettings) {
        let mut at = 1;
        while at < self.tokens.len() {
            match self.rewrite_at(at, settings) {
                Some((count, with)) => {
                    self.replace(at, count, &with);
                    at += usize::from(!with.is_empty());
                }
                None => at += 1,
            }
        }
    }

    /// Returns the number of tokens from `at` on that must be replaced, and their replacement.
    fn rewrite_at(&mut self, at: usize, settings: &SourceSettings) -> Option<(usize, String)> {
        let follows = |words: &[&str]| {
            at.checked_sub(words.len())
                .is_some_and(|start| self.has_at(start, words))
        };
        let value_at = at + 1 + usize::from(self.has_at(at + 1, &["="]));
        let value = self
            .tokens
            .get(value_at)
            .filter(|value| value.kind != SourceTokenKind::Other);
        let condition = [&["IF", "EXISTS"][..], &["IF", "NOT", "EXISTS"][..]]
            .into_iter()
            .find(|words| self.has_at(at, words));
        if let Some(words) =
            condition.filter(|_| self.starts_with(&["ALTER"]) || self.starts_with(&["RENAME"]))
        {
            let parts = ["COLUMN", "INDEX", "KEY"];
            let is_parsed = follows(&["ADD"])
                || follows(&["DROP"])
                || follows(&["UNIQUE"])
                || (parts.iter().any(|part| follows(&[*part]))
                    && !["ALTER", "RENAME", "MODIFY", "CHANGE", "FOREIGN", "PRIMARY"]
                        .iter()
                        .any(|word| self.has_at(at - 2, &[*word])));
            self.is_conditional |= !is_parsed;
            return (!is_parsed).then(|| (words.len(), String::new()));
        }
        if self.has_at(at, &["START", "TRANSACTION"]) && at + 2 == self.tokens.len() {
            return Some((2, String::new()));
        }
        if let Some(value) =
            value.filter(|value| self.has_at(at, &["ENCRYPTION"]) && value.kind == SourceTokenKind::String)
        {
            if value.text.eq_ignore_ascii_case("N") {
                return None;
            }
            self.losses.push((
                "ENCRYPTION".to_owned(),
                "Tables cannot be encrypted individually".to_owned(),
            ));
            return Some((value_at - at + 1, "ENCRYPTION='N'".to_owned()));
        }
        if let Some(value) =
            value.filter(|value| self.has_at(at, &["COLLATE"]) && Collation::by_name(&value.text).is_none())
        {
            let (name, nearest) = (value.text.clone(), nearest_collation(&value.text).ok()?);
            self.losses.push((
                format!("COLLATE {name}"),
                format!("The collation is replaced by {nearest}"),
            ));
            return Some((value_at - at + 1, format!("COLLATE {nearest}")));
        }
        if !settings.is_mariadb() {
            return None;
        }
        // The words below are not reserved, so they must not be in the place of a name.
        let previous = &self.tokens[at - 1];
        let name_places = [
            "(", ",", ".", "ADD", "DROP", "COLUMN", "MODIFY", "CHANGE", "INDEX", "KEY", "UNIQUE", "TABLE",
            "TO", "AFTER", "EXISTS", "ON",
        ];
        let is_name =
            name_places.iter().any(|word| previous.is(word)) || (at > 1 && self.has_at(at - 2, &["CHANGE"]));
        let is_database = self.has_at(1, &["DATABASE"]) || self.has_at(1, &["SCHEMA"]);
        let (count, with) = match self.tokens[at].text.to_ascii_uppercase().as_str() {
            _ if is_name || self.tokens[at].kind != SourceTokenKind::Word => return None,
            "PERSISTENT" if previous.is(")") => (1, "STORED"),
            "NOCOPY" if follows(&["ALGORITHM"]) || follows(&["ALGORITHM", "="]) => (1, "DEFAULT"),
            "NOT" if self.has_at(at + 1, &["IGNORED"]) => (2, "VISIBLE"),
            "IGNORED" => (1, "INVISIBLE"),
            "NOWAIT" => (1, ""),
            "WAIT" if value.is_none() => (2, ""),
            "COMPRESSED" if !follows(&["ROW_FORMAT"]) && !previous.is("=") => {
                (if value_at > at + 1 { 3 } else { 1 }, "")
            }
            "COMMENT" if is_database && value.is_some() => (value_at - at + 1, ""),
            _ => return None,
        };
        Some((count, with.to_owned()))
    }

    /// Turns each REFERENCES clause of a column into a table constraint. MariaDB and MySQL 9 create a foreign
    /// key for such a clause, whereas the parser ignores it, as MySQL 8 does.
    fn move_inline_references(&mut self) {
        let is_alter = self.starts_with(&["ALTER"]);
        for at in (0..self.tokens.len()).rev() {
            if !self.has_at(at, &["REFERENCES"]) {
                continue;
            }
            let (start, end, depth) = self.element_around(at);
            if self.tokens[start..at].iter().any(|token| token.is("FOREIGN")) {
                continue;
            }
            let starts = |index: &usize| {
                !is_alter
                    || depth > 0
                    || ["ADD", "MODIFY", "CHANGE"]
                        .iter()
                        .any(|verb| self.has_at(*index, &[*verb]))
            };
            let Some(mut name) = (start..at).find(starts) else {
                continue;
            };
            let is_change = self.has_at(name, &["CHANGE"]);
            while ["ADD", "MODIFY", "CHANGE", "COLUMN", "IF", "NOT", "EXISTS"]
                .iter()
                .any(|word| self.has_at(name, &[*word]))
            {
                name += 1;
            }
            let stop = (at..end)
                .find(|index| self.has_at(*index, &["FIRST"]) || self.has_at(*index, &["AFTER"]))
                .unwrap_or(end);
            let [column, clause] = [
                self.bytes_of(name + usize::from(is_change), 1),
                self.bytes_of(at, stop - at),
            ]
            .map(|range| lossy(&self.parsable[range]).into_owned());
            let constraint = format!(
                ", {}FOREIGN KEY ({column}) {clause}",
                if is_alter { "ADD " } else { "" }
            );
            // In `ADD (a INT, b INT)`, the constraint follows the closing parenthesis.
            let last = if is_alter && depth > 0 {
                self.element_around(start - 1).1
            } else {
                end
            };
            let place = self.bytes_of(last - 1, 1).end;
            self.parsable.splice(place..place, constraint.bytes());
            self.replace(at, stop - at, "");
        }
    }

    /// Returns the tokens of the comma-separated element that contains token `at`, and its depth in parentheses.
    fn element_around(&self, at: usize) -> (usize, usize, usize) {
        let mut starts = vec![0];
        for (index, token) in self.tokens[..at].iter().enumerate() {
            if token.is(")") || token.is(",") {
                starts.pop();
            }
            if token.is("(") || token.is(",") {
                starts.push(index + 1);
            }
        }
        let mut depth = 0;
        let ends = |token: &SourceToken| {
            let ends = depth == 0 && (token.is(",") || token.is(")") || token.is(";"));
            depth += i32::from(token.is("(")) - i32::from(token.is(")"));
            ends
        };
        let end = self.tokens[at..]
            .iter()
            .position(ends)
            .map_or(self.tokens.len(), |count| at + count);
        (
            starts.last().copied().unwrap_or(0),
            end,
            starts.len().saturating_sub(1),
        )
    }
}
