//! Decides whether the backslashes in a file are escape characters, as in MySQL's output, or ordinary
//! characters, as in RFC 4180.
//!
//! A program that escapes writes only a few sequences, and doubles every other backslash. Any other sequence
//! therefore proves that the file has no escapes. The opposite can rarely be proved, because `\n` and `\t` are
//! also common in Windows paths.

use serde::{Deserialize, Serialize};

use super::syntax::CsvSyntax;

/// The starts of a JSON document in a field whose quotes are doubled.
const JSON_STARTS: [&[u8]; 3] = [b"{\"\"", b"[\"\"", b"[{\"\""];

/// The reason for a dialect's escape character.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Backslashes {
    /// The user has specified the escape character.
    Specified,
    /// The sample shows that backslashes are ordinary characters.
    Literal,
    /// The sample or the file's name shows that backslashes are escape characters.
    Escapes,
    /// The sample shows neither, so a record with a backslash must show it.
    Assumed,
}

#[derive(Default)]
pub(super) struct BackslashEvidence {
    /// Whether there is a sequence that no escaping program writes.
    pub is_literal: bool,
    /// Whether there is a valid escape sequence in text that looks like a path, an account name or JSON.
    pub seems_literal: bool,
    /// Whether an unquoted field consists of `\N`.
    pub has_null: bool,
    pub has_doubled: bool,
}

/// Completes a sentence about a backslash.
pub(super) const AMBIGUOUS_BACKSLASH: &str = "may be an escape character; add WITH fields_escaped_by = '\\\\' if it is, and \
     otherwise fields_escaped_by = ''";

impl BackslashEvidence {
    /// Returns whether the text has what only an escaping program writes. Doubled backslashes prove nothing, because
    /// they also occur in regular expressions and network paths.
    pub(super) fn shows_escapes(&self) -> bool {
        self.has_null && !self.seems_literal
    }

    /// Examines the unparsed text of one record.
    pub(super) fn add(&mut self, record: &[u8], syntax: &CsvSyntax) {
        let bounds_field = |byte: Option<&u8>| {
            byte.is_none_or(|byte| {
                syntax.field_end.contains(byte)
                    || syntax.line_ends.iter().any(|end| end.contains(byte))
                    || (syntax.is_padded && *byte == b' ')
            })
        };
        let is_quote = |byte: Option<&u8>| byte.is_some() && byte == syntax.quote.as_ref();
        let find = |rest: &[u8]| memchr::memchr2(b'\\', syntax.quote.unwrap_or(b'\\'), rest);
        // The text of the quoted field that encloses the current position, up to the end of the record.
        let (mut at, mut quoted) = (0, None::<&[u8]>);
        while let Some(found) = record.get(at..).and_then(find) {
            let (before, after) = (&record[..at + found], &record[at + found + 1..]);
            at += found + 1;
            if record[at - 1] != b'\\' {
                match quoted {
                    None if bounds_field(before.last()) => quoted = Some(after),
                    Some(_) if is_quote(after.first()) => at += 1,
                    _ => quoted = None,
                }
                continue;
            }
            at += 1;
            let is_json = quoted.is_some_and(|text| JSON_STARTS.iter().any(|start| text.starts_with(start)));
            let is_drive = matches!(before, [start @ .., b'C'..=b'H' | b'c'..=b'h', b':']
                if bounds_field(start.last()) || is_quote(start.last()));
            match after {
                [b'\\', ..] => self.has_doubled = true,
                [b'N', rest @ ..]
                    if quoted.is_none() && bounds_field(before.last()) && bounds_field(rest.first()) =>
                {
                    self.has_null = true;
                }
                // A quoted `\N` proves nothing, because only MySQL reads it as NULL.
                [b'N', rest @ ..] if is_quote(before.last()) && is_quote(rest.first()) => {}
                [b'0' | b'b' | b'n' | b'r' | b't' | b'Z', ..] if is_drive && quoted.is_none() => {
                    self.is_literal = true
                }
                [letter @ (b'0' | b'b' | b'n' | b'r' | b't' | b'Z'), rest @ ..] => {
                    // A backspace or a lone carriage return in the middle of a word is improbable.
                    let is_word = b"br".contains(letter) && rest.first().is_some_and(u8::is_ascii_lowercase);
                    self.seems_literal |= is_drive || is_json || (is_word && quoted.is_none());
                }
                [b'"' | b'\'' | b'\r' | b'\n', ..] => self.seems_literal |= is_json,
                [byte, ..] if syntax.special[usize::from(*byte)] || is_quote(Some(byte)) => {}
                _ => self.is_literal = true,
            }
        }
    }
}
