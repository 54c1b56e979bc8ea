//! Parses one record of a delimited text file. The parser examines bytes in the same order as MySQL, because
//! that order determines how overlapping separators, partly quoted fields and stray escapes are interpreted.

use bytes::Bytes;
use ilmenite_types::Datum;

use crate::MAX_FIELDS;

/// Limits on the search for a record boundary at which to split a file: the number of lines tried as the
/// boundary, and the number of records parsed after each line to test it.
const LINES_TRIED: usize = 256;
const RECORDS_TRIED: usize = 32;

/// The field count that reads all fields of a record, however many there are.
pub(super) const ALL_FIELDS: usize = usize::MAX;

/// The line terminators accepted when the statement does not require a specific one.
const COMMON_LINE_ENDS: [&[u8]; 3] = [b"\r\n", b"\n", b"\r"];

/// The format clauses of LOAD DATA.
#[derive(Clone, Default)]
pub struct LoadDataClauses<'a> {
    pub field_end: &'a str,
    pub quote: Option<u8>,
    pub escape: Option<u8>,
    pub line_start: &'a str,
    /// The line terminator. `None` accepts `\n`, `\r\n` and `\r`.
    pub line_end: Option<&'a str>,
    /// The unquoted text that represents NULL, or `None` for MySQL's default rules.
    pub null: Option<&'a str>,
    /// The width of each field in bytes, for the fixed-width format that has neither a field terminator nor
    /// quotes.
    pub widths: Option<Vec<usize>>,
}

/// The separators, quoting and escaping rules of a text file.
#[derive(Clone)]
pub struct CsvSyntax {
    pub(super) field_end: Vec<u8>,
    pub(super) quote: Option<u8>,
    pub(super) escape: Option<u8>,
    line_start: Vec<u8>,
    /// The accepted line terminators. A terminator that is a prefix of another must be listed after it. If
    /// the list is empty, lines have no terminator.
    pub(super) line_ends: Vec<Vec<u8>>,
    pub(super) null: Option<Vec<u8>>,
    widths: Option<Vec<usize>>,
    /// Marks the bytes that may end an unquoted field or start an escape sequence.
    pub(super) special: [bool; 256],
    /// The field terminator, if it is a single byte that does not start a line terminator.
    separator: Option<u8>,
    /// Whether the spaces after a field terminator are skipped.
    pub(super) is_padded: bool,
    /// Whether an unquoted `\N` means NULL even though the file has no escape character.
    pub(super) has_null_marker: bool,
}

impl CsvSyntax {
    pub fn new(clauses: LoadDataClauses<'_>) -> CsvSyntax {
        let line_ends = match clauses.line_end {
            None => COMMON_LINE_ENDS.map(<[u8]>::to_vec).into(),
            // If the line and field terminators are equal, each occurrence ends a field, and a record ends
            // after the requested number of fields.
            Some(end) if end == clauses.field_end || end.is_empty() => Vec::new(),
            Some(end) => vec![end.into()],
        };
        let syntax = CsvSyntax {
            field_end: clauses.field_end.into(),
            quote: clauses.quote,
            escape: clauses.escape,
            line_start: clauses.line_start.into(),
            line_ends,
            null: clauses.null.map(Vec::from),
            widths: clauses.widths,
            special: [false; 256],
            separator: None,
            is_padded: false,
            has_null_marker: false,
        };
        syntax.with_special()
    }

    fn with_special(mut self) -> CsvSyntax {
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
    pub fn likely_start(&self, window: &Bytes, fields: usize) -> Option<usize> {
        if self.line_ends.is_empty() || !self.line_start.is_empty() || self.widths.is_some() {
            return None;
        }
        let text = |at| RecordCursor::new(window, at, false);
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

/// The fields of one record: the requested number, or fewer if the line is short.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    pub fields: Vec<Datum>,
    /// Whether the line had more data after the last requested field.
    pub cut: bool,
}

/// The treatment of a stray quote: a quote inside a quoted field that is neither doubled nor followed by a
/// terminator.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StrayQuoteRule {
    /// The quote is part of the value, and the field continues. This is MySQL's rule.
    Continue,
    /// Works like `Continue`, but gives up if the field would swallow the following line.
    ContinueWithinLine,
    /// The quoted text ends at the quote.
    Close,
}

/// The parser's interpretation of the unescaped quotes inside a record's quoted fields. The variants are
/// ordered from the most reliable interpretation to the least reliable one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StrayQuotes {
    None,
    /// Only spaces followed the quote, and they were dropped.
    Trimmed,
    /// The quotes are part of a quoted value, as in `"a "big" house"`.
    Nested,
    /// The field was read as unquoted text, as in `"Big" Joe`.
    Literal,
    /// No reading is plausible.
    Unresolved,
}

/// A cursor over the input bytes. Its methods return `None` if they need more input to decide.
pub(super) struct RecordCursor<'t> {
    pub bytes: &'t Bytes,
    pub at: usize,
    ended: bool,
    /// Whether a read went past the end of the buffer.
    pub hit_end: bool,
    /// Whether the input ended inside a quoted field.
    pub in_quotes: bool,
    /// Whether the record has an escape sequence other than an unquoted field that consists of `\N`.
    pub has_escapes: bool,
    pub strays: StrayQuotes,
    rule: StrayQuoteRule,
}

impl<'t> RecordCursor<'t> {
    /// Creates a cursor at offset `at`. `ended` is whether `bytes` extends to the end of the input.
    #[inline]
    pub(super) fn new(bytes: &'t Bytes, at: usize, ended: bool) -> Self {
        RecordCursor {
            bytes,
            at,
            ended,
            hit_end: false,
            in_quotes: false,
            has_escapes: false,
            strays: StrayQuotes::None,
            rule: StrayQuoteRule::Continue,
        }
    }

    fn skip_spaces(&mut self) {
        while self.bytes.get(self.at) == Some(&b' ') {
            self.at += 1;
        }
    }

    /// Returns whether the quote that was just consumed looks like the start of a quotation within a text.
    fn opens_quotation(&self) -> bool {
        let before = self.at.checked_sub(2).map(|at| self.bytes[at]);
        matches!(before, Some(b' ' | b'(' | b'=')) && self.bytes.get(self.at) != Some(&b' ')
    }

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
    pub(super) fn takes(&mut self, end: &[u8]) -> Option<bool> {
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

/// The stray quotes that one quoted field has had so far.
#[derive(Default)]
struct StrayQuoteCount {
    count: usize,
    /// Whether the first one looks like the start of a quotation.
    opens: bool,
    /// Whether the field contains a line break.
    spans_lines: bool,
}

impl StrayQuoteCount {
    /// Returns whether the field has probably swallowed the next record. A field may span lines only if its
    /// stray quotes come in pairs that look like quotations.
    fn swallows_line(&self, is_closed: bool) -> bool {
        self.count > 0 && self.spans_lines && (!self.opens || (is_closed && self.count % 2 == 1))
    }
}

impl CsvSyntax {
    /// Works like `record`, but a stray quote never makes a field swallow the fields or lines after it.
    /// `text.strays` reports how such quotes were read.
    #[inline]
    pub(super) fn lenient_record(&self, text: &mut RecordCursor<'_>, count: usize) -> Option<Option<Record>> {
        let start = text.at;
        text.rule = StrayQuoteRule::ContinueWithinLine;
        let mut record = self.record(text, count)?;
        if text.strays != StrayQuotes::None {
            self.reread_stray_quotes(text, start, count, &mut record)?;
        }
        Some(record)
    }

    /// Parses the record at `start` again, with each quoted text ending at its first stray quote, unless
    /// MySQL's reading in `record` is plausible.
    #[cold]
    fn reread_stray_quotes(
        &self,
        text: &mut RecordCursor<'_>,
        start: usize,
        count: usize,
        record: &mut Option<Record>,
    ) -> Option<()> {
        let fits = |record: &Option<Record>| {
            let fits = |record: &Record| record.fields.len() == count && !record.cut;
            record.as_ref().is_some_and(fits)
        };
        let is_nested = text.strays == StrayQuotes::Nested;
        if is_nested && fits(record) {
            return Some(());
        }
        let mut again = RecordCursor::new(text.bytes, start, text.ended);
        again.rule = StrayQuoteRule::Close;
        let other = self.record(&mut again, count)?;
        let is_better = match again.strays {
            StrayQuotes::Unresolved => false,
            StrayQuotes::Literal => fits(&other) || (count == ALL_FIELDS && !is_nested),
            _ => true,
        };
        if is_better {
            (*text, *record) = (again, other);
        }
        Some(())
    }

    /// Consumes a line that has nothing but white space and, if `with_separators` is set, field terminators.
    /// Returns whether there was such a line. Otherwise the cursor is left within the line.
    pub(super) fn takes_blank_line(
        &self,
        text: &mut RecordCursor<'_>,
        with_separators: bool,
    ) -> Option<bool> {
        loop {
            if text.takes_any(&self.line_ends)? {
                return Some(true);
            }
            if text.takes(&self.field_end)? {
                if with_separators {
                    continue;
                }
                return Some(false);
            }
            match text.get()? {
                None => return Some(true),
                // DOS programs end a file with the byte 0x1A.
                Some(b' ' | b'\t' | 0x1a) => {}
                Some(_) => return Some(false),
            }
        }
    }

    /// Parses a record of up to `count` fields. Returns `Some(None)` if the file has no more records.
    pub(super) fn record(&self, text: &mut RecordCursor<'_>, count: usize) -> Option<Option<Record>> {
        if !self.line_start.is_empty() {
            // Skip everything up to and including the LINES STARTING BY prefix.
            while !text.takes(&self.line_start)? {
                if text.get()?.is_none() {
                    return Some(None);
                }
            }
        }
        let mut ended = false;
        let mut fields = Vec::with_capacity(if count > MAX_FIELDS { 0 } else { count });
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
                if self.is_padded && !fields.is_empty() {
                    text.skip_spaces();
                }
                let start = text.at;
                if let Some(last) = self.plain_field(text, &mut fields) {
                    ended = last;
                    continue;
                }
                text.at = start;
                let field = self.field(text, self.quote)?;
                ended = field.as_ref().is_none_or(|(_, last)| *last);
                // For MySQL, a file that ends after a field terminator lacks the last field.
                let is_empty = field.is_none() && !fields.is_empty() && text.rule != StrayQuoteRule::Continue;
                let field = field.or_else(|| is_empty.then(|| self.finish(Vec::new(), false, false, true)));
                fields.extend(field.map(|(value, _)| value));
            }
            if fields.is_empty() {
                return Some(None);
            }
        }
        let cut = !ended && self.skip_extra_fields(text)?;
        Some(Some(Record { fields, cut }))
    }

    /// Skips the rest of a record's line, and returns whether it had data. Except by MySQL's rules, the empty
    /// columns that a spreadsheet appends are not data.
    fn skip_extra_fields(&self, text: &mut RecordCursor<'_>) -> Option<bool> {
        let (start, is_lenient) = (text.at, text.rule != StrayQuoteRule::Continue);
        if is_lenient && !self.line_ends.is_empty() && self.takes_blank_line(text, true)? {
            return Some(false);
        }
        text.at = start;
        self.skip_line(text)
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

    /// Parses one field, which may be enclosed in `quote`. Returns `Some(None)` at the end of the file.
    fn field(&self, text: &mut RecordCursor<'_>, quote: Option<u8>) -> Option<Option<Field>> {
        let (start, mut value) = (text.at, Vec::new());
        let Some(first) = text.get()? else {
            return Some(None);
        };
        let quote = quote.filter(|quote| *quote == first);
        match quote {
            // The opening quote stays part of the value if the field is never closed.
            Some(quote) => value.push(quote),
            None => text.at -= 1,
        }
        let (mut null, mut strays) = (false, StrayQuoteCount::default());
        let unresolved = |text: &mut RecordCursor<'_>| {
            text.strays = StrayQuotes::Unresolved;
            Some(Some((Datum::Null, true)))
        };
        // The result is `None` at the end of the file, and otherwise whether the field ends its record.
        let last = loop {
            let rest = &text.bytes[text.at..];
            let run = match quote {
                Some(quote) => memchr::memchr2(quote, self.escape.unwrap_or(quote), rest),
                None => rest.iter().position(|byte| self.special[usize::from(*byte)]),
            };
            if quote.is_some() && text.rule != StrayQuoteRule::Continue {
                strays.spans_lines |= self.has_line_break(&rest[..run.unwrap_or(rest.len())]);
                if strays.swallows_line(false) {
                    return unresolved(text);
                }
            }
            let run = run.or(text.ended.then_some(rest.len()))?;
            value.extend_from_slice(&rest[..run]);
            text.at += run;
            let Some(byte) = text.get()? else {
                break None;
            };
            if Some(byte) == self.escape {
                let Some(next) = text.get()? else {
                    value.push(byte);
                    text.has_escapes = true;
                    break None;
                };
                // If the escape character is also the quote character, it escapes only itself.
                if self.escape != self.quote || Some(next) == self.escape {
                    null |= next == b'N';
                    text.has_escapes |= next != b'N';
                    value.push(unescaped(next));
                    continue;
                }
                text.at -= 1;
            }
            if quote.is_none() {
                text.at -= 1;
                if let Some(last) = self.takes_terminator(text)? {
                    break Some(last);
                }
                text.at += 1;
            } else if quote == Some(byte) && !text.takes(&[byte])? {
                // An undoubled quote closes the field only if a field or line terminator follows.
                if let Some(last) = self.takes_terminator(text)? {
                    break Some(last);
                }
                if text.rule == StrayQuoteRule::Close {
                    text.skip_spaces();
                    if let Some(last) = self.takes_terminator(text)? {
                        text.strays = text.strays.max(StrayQuotes::Trimmed);
                        break Some(last);
                    }
                    if strays.spans_lines {
                        return unresolved(text);
                    }
                    (text.at, text.strays) = (start, StrayQuotes::Literal);
                    return self.field(text, None);
                }
                if text.rule == StrayQuoteRule::ContinueWithinLine {
                    strays.opens |= strays.count == 0 && text.opens_quotation();
                    (strays.count, text.strays) = (strays.count + 1, StrayQuotes::Nested);
                }
            }
            value.push(byte);
        };
        if strays.swallows_line(true) || (strays.count > 0 && last.is_none()) {
            return unresolved(text);
        }
        let is_quoted = quote.is_some() && last.is_some();
        text.in_quotes = quote.is_some() && last.is_none();
        text.has_escapes |= null && value.len() > 1;
        Some(Some(self.finish(value, is_quoted, null, last.unwrap_or(true))))
    }

    /// Consumes a terminator, and returns whether it ends the record. The end of the file counts as a line
    /// terminator. Returns `Some(None)` if no terminator is at the cursor.
    fn takes_terminator(&self, text: &mut RecordCursor<'_>) -> Option<Option<bool>> {
        let is_over = text.at == text.bytes.len() && text.get()?.is_none();
        if is_over || text.takes_any(&self.line_ends)? {
            return Some(Some(true));
        }
        Some(text.takes(&self.field_end)?.then_some(false))
    }

    fn has_line_break(&self, text: &[u8]) -> bool {
        match &self.line_ends[..] {
            [] => false,
            [end] => memchr::memmem::find(text, end).is_some(),
            _ => memchr::memchr2(b'\n', b'\r', text).is_some(),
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
            None => {
                escaped
                    || (self.quote.is_some() && !quoted && value == b"NULL")
                    || (self.has_null_marker && !quoted && value == b"\\N")
            }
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
    pub(super) fn skip_line(&self, text: &mut RecordCursor<'_>) -> Option<bool> {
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
