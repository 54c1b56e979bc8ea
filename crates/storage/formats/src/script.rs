//! Reads an SQL script as the `mysql` client does, with its byte order mark and DELIMITER commands.

use std::ops::Range;

use bytes::Bytes;

use crate::dump::DumpLexer;
use crate::{Error, Result, TextEncoding};

/// Converts a script to UTF-8 without a byte order mark. Fails if the script is not text.
pub fn decode_script(script: &[u8]) -> Result<Bytes> {
    let script = Bytes::copy_from_slice(script);
    Ok(TextEncoding::detect(&script, None)?.sample(&script, true)?.text)
}

/// The text between two delimiters of a script.
pub struct ScriptPiece {
    /// The text's bytes, with leading comments and without the delimiter.
    pub range: Range<usize>,
    /// The offset of the first byte that is not white space or a comment.
    pub first_token: usize,
}

/// Splits a decoded script at its delimiters.
pub struct ScriptReader<'t> {
    lexer: DumpLexer<'t>,
    delimiter: &'t [u8],
}

impl<'t> ScriptReader<'t> {
    pub fn new(script: &'t Bytes) -> Self {
        ScriptReader {
            lexer: DumpLexer::whole(script),
            delimiter: b";",
        }
    }

    /// Returns the offset of the first unread byte.
    pub fn offset(&self) -> usize {
        self.lexer.at
    }

    /// Returns whether the delimiter is the semicolon, which can also occur within a stored program.
    pub fn splits_at_semicolons(&self) -> bool {
        self.delimiter == b";"
    }

    /// Returns the next piece, or `None` if only comments remain. `escapes` is whether a backslash in a string
    /// is an escape character. After a lexical error, the piece is the rest of the script, so that the parser
    /// reports the error.
    pub fn next_piece(&mut self, escapes: bool) -> Result<Option<ScriptPiece>> {
        let mut start = self.lexer.at;
        while let Ok(Some(new)) = self.lexer.delimiter_command() {
            if new.is_empty() {
                return Err(Error::of("DELIMITER must be followed by the new delimiter"));
            }
            (start, self.delimiter) = (self.lexer.at, new);
        }
        if matches!(self.lexer.skip_space(), Ok(None)) {
            return Ok(None);
        }
        let first_token = self.lexer.at;
        let end = self.skip_to_delimiter(escapes).unwrap_or_else(|| {
            self.lexer.at = self.lexer.bytes.len();
            self.lexer.at
        });
        Ok(Some(ScriptPiece {
            range: start..end,
            first_token,
        }))
    }

    /// Consumes the text up to and including the next delimiter, and returns the delimiter's offset.
    fn skip_to_delimiter(&mut self, escapes: bool) -> Option<usize> {
        loop {
            let (next, at) = (self.lexer.skip_space().ok()??, self.lexer.at);
            if self.lexer.takes_text(self.delimiter).ok()? {
                return Some(at);
            } else if matches!(next, b'\'' | b'"') {
                self.lexer.quoted(next, escapes).ok()?;
            } else {
                self.lexer.token(self.delimiter[0]).ok()?;
            }
        }
    }
}

/// Splits a script into texts that a server can run. A text may consist of several statements.
pub fn split_script(script: &[u8]) -> Result<Vec<Bytes>> {
    let script = decode_script(script)?;
    let (mut reader, mut texts) = (ScriptReader::new(&script), Vec::<Range<usize>>::new());
    while let Some(ScriptPiece { range, .. }) = reader.next_piece(true)? {
        match texts.last_mut() {
            _ if !reader.splits_at_semicolons() => texts.push(range),
            // Only the parser can tell which semicolons end a statement.
            Some(last) if last.end == range.start => last.end = reader.offset(),
            _ => texts.push(range.start..reader.offset()),
        }
    }
    let texts = texts.into_iter().map(|range| script.slice(range));
    Ok(texts
        .filter(|text| !matches!(DumpLexer::whole(text).skip_space(), Ok(None)))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_and_delimiter_commands_are_removed() {
        let script = "\u{feff}-- first\r\nDO 1; DO ';';\r\ndelimiter $$\r\nDO '$$'; DO 2$$ -- note\nDO 3$$\n\
                      DELIMITER ;\n/*!40101 DO 4 */;\nSELECT 1 AS\ndelimiter;\n-- the end";
        let texts = split_script(script.as_bytes()).unwrap();
        let texts: Vec<_> = texts
            .iter()
            .map(|text| std::str::from_utf8(text).unwrap().trim())
            .collect();
        let last = "/*!40101 DO 4 */;\nSELECT 1 AS\ndelimiter;";
        assert_eq!(
            texts,
            [
                "-- first\r\nDO 1; DO ';';",
                "DO '$$'; DO 2",
                "-- note\nDO 3",
                last
            ]
        );
        let wide: Vec<u8> = "\u{feff}DO 'é'"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(split_script(&wide).unwrap(), ["DO 'é'"]);
        assert_eq!(split_script(b"DO 'open").unwrap(), ["DO 'open"]);
        assert!(split_script(b"DELIMITER\n").is_err());
    }
}
