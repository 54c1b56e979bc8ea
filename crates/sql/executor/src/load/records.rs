//! Splits a text file into records and fields. The parser examines bytes in the same order as MySQL, because
//! that order determines how overlapping separators, partly quoted fields and stray escapes are interpreted.

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_parser::LoadData;
use ilmenite_types::Datum;

/// The maximum size of a record. A longer record almost certainly means that the separators are wrong.
const MAX_RECORD_BYTES: usize = 64 << 20;

/// Limits on the search for a record boundary at which to split a file: the number of lines tried as the
/// boundary, and the number of records parsed after each line to test it.
const LINES_TRIED: usize = 256;
const RECORDS_TRIED: usize = 32;

/// The separators, quoting and escaping rules of a text file.
pub struct Format {
    field_end: Vec<u8>,
    quote: Option<u8>,
    escape: Option<u8>,
    line_start: Vec<u8>,
    /// The accepted line terminators. A terminator that is a prefix of another must be listed after it. If
    /// the list is empty, lines have no terminator.
    line_ends: Vec<Vec<u8>>,
    /// The unquoted text that represents NULL, or `None` for MySQL's default rules.
    null: Option<Vec<u8>>,
    /// The width of each field in bytes, for the fixed-width format that has neither a field terminator nor
    /// quotes.
    widths: Option<Vec<usize>>,
    /// Marks the bytes that may end an unquoted field or start an escape sequence.
    special: [bool; 256],
    /// The field terminator, if it is a single byte that does not start a line terminator.
    separator: Option<u8>,
}

/// The line terminators accepted when the statement does not require a specific one.
const COMMON_LINE_ENDS: [&[u8]; 3] = [b"\r\n", b"\n", b"\r"];

impl Format {
    /// Builds the format from the statement's options. `widths` is called to get the field widths if the
    /// format is fixed-width.
    pub(crate) fn of(load: &LoadData, widths: impl FnOnce() -> Result<Vec<usize>>) -> Result<Format> {
        let one = |text: &str| match text.as_bytes() {
            [] => Ok(None),
            [byte] => Ok(Some(*byte)),
            _ => Err(Error::wrong_field_terminators()),
        };
        let field_end = load.fields_terminated_by.as_bytes().to_vec();
        let quote = one(&load.fields_enclosed_by)?;
        let widths = match (field_end.is_empty(), quote) {
            (true, None) => Some(widths()?),
            _ => None,
        };
        let line_ends = match load.lines_end_anyhow {
            true => COMMON_LINE_ENDS.map(<[u8]>::to_vec).into(),
            false => line_ends(load.lines_terminated_by.as_bytes(), &field_end),
        };
        let format = Format {
            field_end,
            quote,
            escape: one(&load.fields_escaped_by)?,
            line_start: load.lines_starting_by.as_bytes().to_vec(),
            line_ends,
            null: load.null.as_ref().map(|null| null.as_bytes().to_vec()),
            widths,
            special: [false; 256],
            separator: None,
        };
        Ok(format.with_special())
    }

    fn with_special(mut self) -> Format {
        let ends = self.line_ends.iter().chain([&self.field_end]);
        for byte in ends.filter_map(|end| end.first()).chain(&self.escape) {
            self.special[usize::from(*byte)] = true;
        }
        self.separator = match self.field_end[..] {
            [byte] if !self.line_ends.iter().any(|end| end.starts_with(&[byte])) => Some(byte),
            _ => None,
        };
        self
    }

    /// Guesses where a record with `fields` fields starts in `window`, a chunk from the middle of a file.
    /// Returns the offset after a line terminator that is followed by well-formed records. The guess is
    /// confirmed only when the preceding text has been parsed and ends at a record boundary.
    pub(super) fn likely_start(&self, window: &Bytes, fields: usize) -> Option<usize> {
        if self.line_ends.is_empty() || !self.line_start.is_empty() || self.widths.is_some() {
            return None;
        }
        let text = |at| RecordCursor {
            bytes: window,
            at,
            ended: false,
            hit_end: false,
            in_quotes: false,
        };
        let mut line = text(0);
        for _ in 0..LINES_TRIED {
            self.skip_line(&mut line)?;
            let mut trial = text(line.at);
            let records = std::iter::from_fn(|| self.record(&mut trial, fields).flatten());
            let fit = records
                .take(RECORDS_TRIED)
                .map(|record| !record.cut && record.fields.len() == fields);
            if fit.reduce(|all, fits| all && fits) == Some(true) {
                return Some(line.at);
            }
        }
        None
    }
}

/// Returns the line terminators. If the line and field terminators are equal, each occurrence ends a field,
/// and a record ends after the requested number of fields.
fn line_ends(line_end: &[u8], field_end: &[u8]) -> Vec<Vec<u8>> {
    match line_end == field_end || line_end.is_empty() {
        true => Vec::new(),
        false => vec![line_end.to_vec()],
    }
}

/// The fields of one record: the requested number, or fewer if the line is short.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Record {
    pub fields: Vec<Datum>,
    /// Whether the line had more data after the last requested field.
    pub cut: bool,
}

/// An incremental parser that splits bytes into records.
pub(crate) struct RecordReader<'f> {
    format: &'f Format,
    /// The number of fields to read from each record.
    fields: usize,
    /// The input buffer. The unread bytes are either in `text` from offset `at`, or in `pending`. Fields are
    /// zero-copy slices of `text`.
    text: Bytes,
    at: usize,
    pending: Vec<u8>,
    /// Whether the last record was ended by the end of the input instead of a line terminator.
    pub hit_end: bool,
    /// Whether the input ended inside a quoted field.
    pub in_quotes: bool,
    /// The number of bytes that must be buffered before parsing of an incomplete record is retried, so that a
    /// long record is not parsed again for every chunk.
    enough: usize,
}

impl<'f> RecordReader<'f> {
    pub(super) fn new(format: &'f Format, fields: usize) -> Self {
        RecordReader {
            format,
            fields,
            text: Bytes::new(),
            at: 0,
            pending: Vec::new(),
            hit_end: false,
            in_quotes: false,
            enough: 0,
        }
    }

    pub(super) fn feed(&mut self, bytes: &[u8]) {
        if self.pending.is_empty() {
            // Reuse the buffer unless a field still references it, because faulting in new pages costs more
            // than filling them.
            let mut rest = std::mem::take(&mut self.text);
            bytes::Buf::advance(&mut rest, std::mem::take(&mut self.at));
            self.pending = Vec::from(rest);
            self.pending.shrink_to(4 * bytes.len());
        }
        self.pending.extend_from_slice(bytes);
    }

    /// Returns the next record, or `None` if no complete record is buffered. `ended` is whether all input has
    /// been fed.
    pub(super) fn next(&mut self, ended: bool) -> Result<Option<Record>> {
        let (format, fields) = (self.format, self.fields);
        self.take(ended, |text| format.record(text, fields))
    }

    /// Skips one line, regardless of its content. Returns `false` if no complete line is buffered.
    pub(super) fn skip_line(&mut self, ended: bool) -> Result<bool> {
        let format = self.format;
        let skipped = self.take(ended, |text| {
            format.skip_line(text)?;
            Some(Some(()))
        })?;
        Ok(skipped.is_some())
    }

    /// Runs the parser `read` on the buffered input. `read` returns `None` if it needs more bytes, and
    /// `Some(None)` at the end of the file.
    fn take<T>(
        &mut self,
        ended: bool,
        read: impl FnOnce(&mut RecordCursor<'_>) -> Option<Option<T>>,
    ) -> Result<Option<T>> {
        let unread = self.text.len() - self.at + self.pending.len();
        if unread == 0 || (!ended && unread < self.enough) {
            return Ok(None);
        }
        if !self.pending.is_empty() {
            self.text = std::mem::take(&mut self.pending).into();
        }
        let mut text = RecordCursor {
            bytes: &self.text,
            at: self.at,
            ended,
            hit_end: false,
            in_quotes: false,
        };
        let Some(found) = read(&mut text) else {
            if unread > MAX_RECORD_BYTES {
                return Err(Error::row_too_big(MAX_RECORD_BYTES));
            }
            self.enough = unread * 2;
            return Ok(None);
        };
        (self.at, self.hit_end, self.enough) = (text.at, text.hit_end, 0);
        self.in_quotes |= text.in_quotes;
        Ok(found)
    }
}

/// A cursor over the input bytes. Its methods return `None` if they need more input to decide.
struct RecordCursor<'t> {
    bytes: &'t Bytes,
    at: usize,
    ended: bool,
    /// Whether a read went past the end of the buffer.
    hit_end: bool,
    in_quotes: bool,
}

impl RecordCursor<'_> {
    /// Consumes the next byte. Returns `Some(None)` at the end of the file.
    fn get(&mut self) -> Option<Option<u8>> {
        let byte = self.bytes.get(self.at).copied();
        self.at += usize::from(byte.is_some());
        self.hit_end |= byte.is_none();
        (byte.is_some() || self.ended).then_some(byte)
    }

    /// Consumes the first of `ends` that matches at the cursor, and returns whether any matched.
    #[inline]
    fn takes_any(&mut self, ends: &[Vec<u8>]) -> Option<bool> {
        for end in ends {
            if self.takes(end)? {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Consumes `end` if it matches at the cursor, and returns whether it matched.
    #[inline(always)]
    fn takes(&mut self, end: &[u8]) -> Option<bool> {
        let rest = &self.bytes[self.at..];
        if let (Some(next), Some(first)) = (rest.first(), end.first())
            && (next != first || end.len() == 1)
        {
            self.at += usize::from(next == first);
            return Some(next == first);
        }
        if rest.len() < end.len() && !self.ended && end.starts_with(rest) {
            return None;
        }
        let found = !end.is_empty() && rest.starts_with(end);
        self.at += if found { end.len() } else { 0 };
        Some(found)
    }
}

/// A field's value, and whether it is the last field of its record.
type Field = (Datum, bool);

impl Format {
    /// Parses a record of up to `count` fields. Returns `Some(None)` if the file has no more records.
    fn record(&self, text: &mut RecordCursor<'_>, count: usize) -> Option<Option<Record>> {
        if !self.line_start.is_empty() {
            // Skip everything up to and including the LINES STARTING BY prefix.
            while !text.takes(&self.line_start)? {
                if text.get()?.is_none() {
                    return Some(None);
                }
            }
        }
        let mut ended = false;
        let mut fields = Vec::with_capacity(count);
        if let Some(widths) = &self.widths {
            let (line, whole) = self.fixed_line(text, widths.iter().sum())?;
            if line.is_empty() && !whole {
                return Some(None);
            }
            ended = whole;
            let mut line = Bytes::from(line);
            for width in widths {
                if !line.is_empty() {
                    fields.push(Datum::Bytes(line.split_to((*width).min(line.len()))));
                }
            }
        } else {
            while fields.len() < count && !ended {
                let start = text.at;
                if let Some(last) = self.plain_field(text, &mut fields) {
                    ended = last;
                    continue;
                }
                text.at = start;
                let field = self.field(text)?;
                ended = field.as_ref().is_none_or(|(_, last)| *last);
                fields.extend(field.map(|(value, _)| value));
            }
            if fields.is_empty() {
                return Some(None);
            }
        }
        let cut = !ended && self.skip_line(text)?;
        Some(Some(Record { fields, cut }))
    }

    /// Parses a field that needs no unescaping (the fast path). Appends the field to `fields` and returns
    /// whether it ends the record. Returns `None` if the slow path or more input is needed. The value is
    /// appended rather than returned, because moving it to the caller would cost more than parsing it.
    #[inline]
    fn plain_field(&self, text: &mut RecordCursor<'_>, fields: &mut Vec<Datum>) -> Option<bool> {
        let quote = self.quote.filter(|quote| text.bytes.get(text.at) == Some(quote));
        let start = text.at + usize::from(quote.is_some());
        let rest = &text.bytes[start..];
        let length = match quote {
            Some(quote) => memchr::memchr2(quote, self.escape.unwrap_or(quote), rest)
                .filter(|at| rest[*at] == quote && rest.get(at + 1).is_some_and(|next| *next != quote)),
            None => {
                let end = rest.iter().position(|byte| self.special[usize::from(*byte)]);
                end.filter(|at| Some(rest[*at]) != self.escape)
            }
        }?;
        text.at = start + length + usize::from(quote.is_some());
        let is_separated = self
            .separator
            .is_some_and(|byte| text.bytes.get(text.at) == Some(&byte));
        text.at += usize::from(is_separated);
        let last = !is_separated && text.takes_any(&self.line_ends)?;
        if !is_separated && !last && !text.takes(&self.field_end)? {
            return None;
        }
        match self.is_null(&rest[..length], quote.is_some(), false) {
            true => fields.push(Datum::Null),
            false => fields.push(Datum::Bytes(text.bytes.slice(start..start + length))),
        }
        Some(last)
    }

    /// Parses one field. Returns `Some(None)` at the end of the file.
    fn field(&self, text: &mut RecordCursor<'_>) -> Option<Option<Field>> {
        let mut value = Vec::new();
        let Some(first) = text.get()? else {
            return Some(None);
        };
        let quote = self.quote.filter(|quote| *quote == first);
        match quote {
            // The opening quote stays part of the value if the field is never closed.
            Some(quote) => value.push(quote),
            None => text.at -= 1,
        }
        let mut null = false;
        loop {
            let Some(mut byte) = text.get()? else {
                text.in_quotes = quote.is_some();
                return Some(Some(self.finish(value, false, null, true)));
            };
            if Some(byte) == self.escape {
                let Some(next) = text.get()? else {
                    value.push(byte);
                    text.in_quotes = quote.is_some();
                    return Some(Some(self.finish(value, false, null, true)));
                };
                // If the escape character is also the quote character, it escapes only itself.
                if self.escape != self.quote || Some(next) == self.escape {
                    null |= next == b'N';
                    value.push(unescaped(next));
                    continue;
                }
                text.at -= 1;
                byte = self.escape.unwrap_or(byte);
            }
            if quote == Some(byte) {
                // A doubled quote character is a literal quote. An undoubled quote closes the field only if a
                // field or line terminator follows.
                if text.takes(&[byte])? {
                    value.push(byte);
                    continue;
                }
                let over = text.at == text.bytes.len() && text.get()?.is_none();
                if over || text.takes_any(&self.line_ends)? {
                    return Some(Some(self.finish(value, true, null, true)));
                }
                if text.takes(&self.field_end)? {
                    return Some(Some(self.finish(value, true, null, false)));
                }
            } else if quote.is_none() {
                text.at -= 1;
                if text.takes_any(&self.line_ends)? {
                    text.in_quotes = quote.is_some();
                    return Some(Some(self.finish(value, false, null, true)));
                }
                if text.takes(&self.field_end)? {
                    return Some(Some(self.finish(value, false, null, false)));
                }
                text.at += 1;
            }
            value.push(byte);
        }
    }

    fn finish(&self, value: Vec<u8>, quoted: bool, null: bool, last: bool) -> Field {
        let value = Bytes::from(value).slice(usize::from(quoted)..);
        match self.is_null(&value, quoted, null) {
            true => (Datum::Null, last),
            false => (Datum::Bytes(value), last),
        }
    }

    /// Returns whether a field represents NULL. `null` is whether the field contained an escaped `N`.
    #[inline]
    fn is_null(&self, value: &[u8], quoted: bool, null: bool) -> bool {
        let escaped = null && value.len() == 1;
        match &self.null {
            Some(is_null) => (is_null == b"\\N" && escaped) || (!quoted && value == is_null),
            // If the format has a quote character, the unquoted word NULL also means NULL.
            None => escaped || (self.quote.is_some() && !quoted && value == b"NULL"),
        }
    }

    /// Reads up to `width` bytes of fixed-width fields. Also returns whether the line terminator was reached.
    fn fixed_line(&self, text: &mut RecordCursor<'_>, width: usize) -> Option<(Vec<u8>, bool)> {
        let mut line = Vec::with_capacity(width);
        while line.len() < width {
            if text.takes_any(&self.line_ends)? {
                return Some((line, true));
            }
            let Some(byte) = text.get()? else {
                return Some((line, false));
            };
            line.push(match self.escape == Some(byte) {
                true => text.get()?.map_or(byte, unescaped),
                false => byte,
            });
        }
        Some((line, false))
    }

    /// Advances past the next line terminator. Returns whether any bytes preceded the terminator.
    fn skip_line(&self, text: &mut RecordCursor<'_>) -> Option<bool> {
        let mut cut = false;
        if self.line_ends.is_empty() {
            return Some(false);
        }
        while !text.takes_any(&self.line_ends)? {
            let Some(byte) = text.get()? else {
                return Some(false);
            };
            if self.escape == Some(byte) {
                text.get()?;
            }
            cut = true;
        }
        Some(cut)
    }
}

/// Returns the byte that the escape sequence for `byte` represents.
fn unescaped(byte: u8) -> u8 {
    match byte {
        b'0' => 0,
        b'b' => 8,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'Z' => 26,
        other => other,
    }
}

#[cfg(test)]
mod tests;
