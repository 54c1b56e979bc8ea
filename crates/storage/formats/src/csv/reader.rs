//! Splits a stream of chunks into records, within a limit on the size of a record.

use bytes::Bytes;
use ilmenite_types::{Charset, Datum};

use super::backslashes::{AMBIGUOUS_BACKSLASH, BackslashEvidence, Backslashes};
use super::dialect::ImportDialect;
use super::layout::CsvLayout;
use super::syntax::{CsvSyntax, Record, RecordCursor, StrayQuotes};
use crate::{Error, Result, excerpt};

/// The first cells of a spreadsheet's summary row, in lowercase.
const TOTALS: [&[u8]; 3] = [b"total", b"totals", b"grand total"];

/// An incremental parser that splits bytes into records.
pub struct RecordReader {
    syntax: CsvSyntax,
    /// The number of fields to read from each record.
    fields: usize,
    max_record_bytes: usize,
    /// The number of leading lines that remain to be skipped.
    to_skip: u64,
    /// The input buffer. The unread bytes are either in `text` from offset `at`, or in `pending`. Fields are
    /// zero-copy slices of `text`.
    text: Bytes,
    at: usize,
    pending: Vec<u8>,
    /// The bytes of an incomplete multi-byte character, held until the rest arrives.
    undecoded: Vec<u8>,
    /// Whether all input has been fed.
    ended: bool,
    /// The offset in `text` of the current record, and the number of lines before `text`.
    start: usize,
    lines_before: u64,
    /// Whether the last record was ended by the end of the input instead of a line terminator.
    hit_end: bool,
    in_quotes: bool,
    /// The number of bytes that must be buffered before parsing of an incomplete record is retried, so that a
    /// long record is not parsed again for every chunk.
    enough: usize,
    /// The rules of IMPORT INTO. Without them, the input is read exactly as by MySQL.
    lenient: Option<Box<Leniency>>,
    /// The assumptions made about the input, as pairs of a line number and a message. Each kind of assumption
    /// is reported once.
    pub notices: Vec<(u64, String)>,
    noticed: Vec<NoticeKind>,
}

struct Leniency {
    /// Marks the bytes with which a blank line, a repeated header or a summary row can start.
    unusual_starts: [bool; 256],
    backslashes: Backslashes,
    /// The text of the header line, or nothing if the file has no header.
    header: Vec<u8>,
    /// Whether a blank line between two records is a record with one empty field.
    keeps_blank_lines: bool,
    /// The number of blank lines that become records unless the file ends with them.
    blank_lines: u64,
    /// Whether the end of the input is the end of the file, and not only of a part.
    ends_file: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NoticeKind {
    BlankLine,
    Separators,
    Header,
    Total,
    Quote,
}

impl RecordReader {
    /// Creates a reader that follows MySQL's rules. It skips `skip_lines` lines, and then reads up to `fields`
    /// fields of each record.
    pub fn new(syntax: CsvSyntax, fields: usize, skip_lines: u64, max_record_bytes: usize) -> Self {
        RecordReader {
            to_skip: if syntax.line_ends.is_empty() {
                0
            } else {
                skip_lines
            },
            syntax,
            fields,
            max_record_bytes,
            text: Bytes::new(),
            at: 0,
            pending: Vec::new(),
            undecoded: Vec::new(),
            ended: false,
            start: 0,
            lines_before: 0,
            hit_end: false,
            in_quotes: false,
            enough: 0,
            lenient: None,
            notices: Vec::new(),
            noticed: Vec::new(),
        }
    }

    /// Creates a reader for a part of a file of IMPORT INTO. The part may include the start of the file, its
    /// end, or both.
    pub fn lenient(
        dialect: &ImportDialect,
        layout: &CsvLayout,
        (starts_file, ends_file): (bool, bool),
        max_record_bytes: usize,
    ) -> Self {
        let syntax = dialect.syntax();
        let header = match layout.fields == 1 || dialect.is_export {
            true => &[],
            false => layout.header_text.as_bytes(),
        };
        let mut unusual_starts = syntax.special;
        for byte in b" \t\x1aTG".iter().chain(header.first()) {
            unusual_starts[usize::from(*byte)] = true;
        }
        let skip_lines = if starts_file { layout.skip_lines } else { 0 };
        let lenient = Leniency {
            unusual_starts,
            backslashes: dialect.backslashes,
            header: header.to_vec(),
            keeps_blank_lines: layout.keeps_blank_lines,
            blank_lines: 0,
            ends_file,
        };
        RecordReader {
            lenient: Some(Box::new(lenient)),
            ..RecordReader::new(syntax, layout.fields, skip_lines, max_record_bytes)
        }
    }

    /// Appends the next chunk of input. `is_last` is whether the input ends with it.
    pub fn feed(&mut self, bytes: &[u8], is_last: bool) {
        self.ended = is_last;
        if self.pending.is_empty() {
            self.lines_before += count_lines(&self.text[..self.at]);
            self.start = 0;
            // Reuse the buffer unless a field still references it, because faulting in new pages costs more
            // than filling them.
            let mut rest = std::mem::take(&mut self.text);
            bytes::Buf::advance(&mut rest, std::mem::take(&mut self.at));
            self.pending = Vec::from(rest);
            self.pending.shrink_to(4 * bytes.len());
        }
        self.pending.extend_from_slice(bytes);
    }

    /// Works like `feed`, for input in the character set `charset`.
    pub fn feed_encoded(&mut self, bytes: &[u8], is_last: bool, charset: &Charset) {
        if charset.is_kept() {
            return self.feed(bytes, is_last);
        }
        // Decode complete characters before parsing, because part of a multi-byte character may look like a
        // separator.
        let mut undecoded = std::mem::take(&mut self.undecoded);
        undecoded.extend_from_slice(bytes);
        let whole = match is_last {
            true => undecoded.len(),
            false => charset.whole_len(&undecoded),
        };
        // Text without any certain character boundary must not evade the limit on the size of a record.
        let whole = if undecoded.len() > self.max_record_bytes {
            undecoded.len()
        } else {
            whole
        };
        let text = match charset.may_be_clients() {
            // This conversion is reversible, which preserves the fields that hold binary data.
            true => charset.decode_statement(&undecoded[..whole], self.syntax.escape == Some(b'\\')),
            false => charset.decode(&undecoded[..whole]),
        };
        self.feed(&text, is_last);
        undecoded.drain(..whole);
        self.undecoded = undecoded;
    }

    /// Returns the next record, or `None` if no complete record is buffered. An error refers to the line that
    /// [`RecordReader::line`] returns.
    pub fn next_record(&mut self) -> Result<Option<Record>> {
        loop {
            let unread = self.text.len() - self.at + self.pending.len();
            if unread == 0 || (!self.ended && unread < self.enough) {
                return Ok(self.blank_line_at_end(unread));
            }
            if !self.pending.is_empty() {
                self.text = std::mem::take(&mut self.pending).into();
            }
            self.start = self.at;
            let first = usize::from(self.text[self.at]);
            let is_unusual = |lenient: &Leniency| lenient.unusual_starts[first] || lenient.blank_lines > 0;
            if self.to_skip > 0 || self.lenient.as_deref().is_some_and(is_unusual) {
                match self.take_unusual_line() {
                    None => return self.wait_for_more(unread),
                    Some(UnusualLine::Skipped) => continue,
                    Some(UnusualLine::Blank) => return Ok(Some(self.blank_record())),
                    Some(UnusualLine::Record) => {}
                }
            }
            let mut text = RecordCursor::new(&self.text, self.at, self.ended);
            let found = match self.lenient {
                Some(_) => self.syntax.lenient_record(&mut text, self.fields),
                None => self.syntax.record(&mut text, self.fields),
            };
            let Some(record) = found else {
                return self.wait_for_more(unread);
            };
            let (strays, has_escapes) = (text.strays, text.has_escapes);
            self.in_quotes |= text.in_quotes;
            (self.at, self.hit_end, self.enough) = (text.at, text.hit_end, 0);
            if self.at - self.start > self.max_record_bytes {
                return Err(self.too_long());
            }
            if has_escapes || strays > StrayQuotes::Nested {
                self.review(strays, has_escapes)?;
            }
            return Ok(record);
        }
    }

    /// Returns the number of the line on which the current record starts, counted from the start of the input.
    pub fn line(&self) -> u64 {
        self.lines_before + count_lines(&self.text[..self.start]) + 1
    }

    /// Returns the start of the current record's text, for a message.
    pub fn excerpt(&self) -> String {
        let rest = &self.text[self.start..];
        excerpt(&rest[..memchr::memchr2(b'\n', b'\r', rest).unwrap_or(rest.len())])
    }

    /// Returns whether the finished input ended with a record's line terminator. If so, the text that follows
    /// it in the file starts a new record.
    pub fn ends_with_line(&self) -> bool {
        !self.hit_end && self.to_skip == 0
    }

    /// Returns whether the input ended inside a quoted field. LOAD DATA treats the rest of the input as that
    /// field's value.
    pub fn ends_in_quotes(&self) -> bool {
        self.in_quotes
    }

    fn wait_for_more(&mut self, unread: usize) -> Result<Option<Record>> {
        if unread > self.max_record_bytes {
            return Err(self.too_long());
        }
        self.enough = (unread * 2).min(self.max_record_bytes + 1);
        Ok(None)
    }

    fn too_long(&self) -> Error {
        Error(format!(
            "the record that starts with '{}' exceeds the size limit of {} bytes; look for an unclosed quote, \
             and check the line terminator",
            self.excerpt(),
            self.max_record_bytes
        ))
    }

    fn notice(&mut self, kind: NoticeKind, message: impl FnOnce(&Self) -> String) {
        if !self.noticed.contains(&kind) {
            self.noticed.push(kind);
            self.notices.push((self.line(), message(self)));
        }
    }

    /// Reports the stray quotes and escape sequences of the record that was just read.
    fn review(&mut self, strays: StrayQuotes, has_escapes: bool) -> Result<()> {
        let Some(lenient) = &self.lenient else {
            return Ok(());
        };
        let backslashes = lenient.backslashes;
        let is_watched = matches!(backslashes, Backslashes::Assumed | Backslashes::Escapes);
        let mut evidence = BackslashEvidence::default();
        if has_escapes && is_watched {
            evidence.add(&self.text[self.start..self.at], &self.syntax);
        }
        if evidence.is_literal {
            return Err(Error(format!(
                "'{}' has a backslash that is not an escape sequence; if backslashes are ordinary characters in \
                 this file, add WITH fields_escaped_by = '', and otherwise fields_escaped_by = '\\\\'",
                self.excerpt()
            )));
        }
        if strays == StrayQuotes::Unresolved {
            return Err(Error(format!(
                "'{}' has a quoted field that is not closed, or a quote inside it that is not doubled; correct \
                 the line, or add WITH fields_enclosed_by = '' if the file does not use quotes",
                self.excerpt()
            )));
        }
        if strays == StrayQuotes::Literal {
            self.notice(NoticeKind::Quote, |reader| {
                format!(
                    "Text follows a closing quote in '{}', so the quotes were kept in the value; add WITH \
                     fields_enclosed_by = '' if the file does not use quotes",
                    reader.excerpt()
                )
            });
        }
        if has_escapes && backslashes == Backslashes::Assumed && !evidence.shows_escapes() {
            let excerpt = self.excerpt();
            return Err(Error(format!(
                "the backslash in '{excerpt}' {AMBIGUOUS_BACKSLASH}"
            )));
        }
        Ok(())
    }

    /// Consumes the line at the cursor unless it is an ordinary record. Returns `None` if more input is needed.
    fn take_unusual_line(&mut self) -> Option<UnusualLine> {
        let bytes = self.text.clone();
        let mut text = RecordCursor::new(&bytes, self.at, self.ended);
        if self.to_skip > 0 {
            self.syntax.skip_line(&mut text)?;
            self.to_skip -= 1;
            return Some(self.skip_to(&text));
        }
        let lenient = self.lenient.as_deref_mut()?;
        // If an empty field means NULL, a line of separators is a row of NULLs.
        let has_empty_null = self.syntax.null.as_ref().is_some_and(Vec::is_empty);
        let is_value = self.fields == 1 && (has_empty_null || b" \t".contains(&bytes[self.at]));
        let with_separators = !has_empty_null && self.fields > 1;
        if !is_value && self.syntax.takes_blank_line(&mut text, with_separators)? {
            let keeps = lenient.keeps_blank_lines;
            lenient.blank_lines += u64::from(keeps);
            if self.fields == 1 {
                let fate = if keeps {
                    "an empty value, except at the end of the file"
                } else {
                    "no row"
                };
                self.notice(NoticeKind::BlankLine, |_| {
                    format!(
                        "A blank line was read as {fate}; add WITH fields_defined_null_by = '' if every empty \
                         line means NULL"
                    )
                });
            } else if bytes[self.at..text.at].starts_with(&self.syntax.field_end) {
                self.notice(NoticeKind::Separators, |_| {
                    "A line of only separators was skipped as an empty line; add WITH fields_defined_null_by = \
                     '' if it is a row of NULLs"
                        .into()
                });
            }
            return Some(self.skip_to(&text));
        }
        if lenient.blank_lines > 0 {
            lenient.blank_lines -= 1;
            return Some(UnusualLine::Blank);
        }
        text = RecordCursor::new(&bytes, self.at, self.ended);
        if !lenient.header.is_empty()
            && text.takes(&lenient.header)?
            && self.syntax.takes_blank_line(&mut text, false)?
        {
            self.notice(NoticeKind::Header, |_| {
                "A repetition of the header was skipped".into()
            });
            return Some(self.skip_to(&text));
        }
        let rest = &bytes[self.at..];
        let is_total = |word: &&[u8]| {
            rest.split_at_checked(word.len()).is_some_and(|(first, others)| {
                first.eq_ignore_ascii_case(word) && others.starts_with(&self.syntax.field_end)
            })
        };
        if TOTALS.iter().any(is_total) {
            // Wait for the whole line, which the notice shows.
            self.syntax
                .skip_line(&mut RecordCursor::new(&bytes, self.at, self.ended))?;
            self.notice(NoticeKind::Total, |reader| {
                format!(
                    "'{}' looks like a row of totals, but was read as data",
                    reader.excerpt()
                )
            });
        }
        Some(UnusualLine::Record)
    }

    fn skip_to(&mut self, text: &RecordCursor<'_>) -> UnusualLine {
        (self.at, self.hit_end, self.enough) = (text.at, text.hit_end, 0);
        UnusualLine::Skipped
    }

    /// Returns the record of a blank line at the end of a part, if another part of the file follows.
    fn blank_line_at_end(&mut self, unread: usize) -> Option<Record> {
        let lenient = self.lenient.as_deref_mut()?;
        if !self.ended || unread > 0 || lenient.ends_file {
            return None;
        }
        lenient.blank_lines = lenient.blank_lines.checked_sub(1)?;
        Some(self.blank_record())
    }

    fn blank_record(&self) -> Record {
        Record {
            fields: vec![Datum::Bytes(Bytes::new())],
            cut: false,
        }
    }
}

enum UnusualLine {
    Skipped,
    /// An earlier blank line has turned out to be a record. The line at the cursor was not consumed.
    Blank,
    /// The line is an ordinary record, and was not consumed.
    Record,
}

/// Counts the line feeds in `text`, or the carriage returns if it has no line feed.
fn count_lines(text: &[u8]) -> u64 {
    match memchr::memchr_iter(b'\n', text).count() {
        0 => memchr::memchr_iter(b'\r', text).count() as u64,
        count => count as u64,
    }
}
