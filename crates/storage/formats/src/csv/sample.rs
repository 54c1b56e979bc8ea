//! Parses the sample from the start of a file, from which the dialect and the layout are detected.

use std::ops::Range;

use bytes::Bytes;
use ilmenite_types::Datum;

use super::syntax::{ALL_FIELDS, CsvSyntax, RecordCursor, StrayQuotes};
use crate::MAX_FIELDS;

/// The size of a sample, after decompression.
pub const SAMPLE_BYTES: usize = 256 << 10;

/// The start of a file, as UTF-8 without a byte order mark.
#[derive(Clone)]
pub struct TextSample {
    pub text: Bytes,
    /// Whether the sample is the whole file.
    pub is_whole: bool,
}

pub(super) struct SampleRecord {
    /// The fields, with `None` for NULL.
    pub cells: Vec<Option<Bytes>>,
    /// The position of the record in the sample, including its line terminator.
    pub range: Range<usize>,
    /// Whether the record has a stray or unclosed quote.
    pub is_malformed: bool,
}

impl SampleRecord {
    /// Returns the text of a cell without surrounding white space. NULL and a missing cell are empty.
    pub(super) fn text(&self, at: usize) -> &[u8] {
        let cell = self.cells.get(at).and_then(Option::as_ref);
        cell.map_or(&[], |cell| cell.trim_ascii())
    }

    fn is_filled(&self, at: usize) -> bool {
        self.cells[at].is_none() || !self.text(at).is_empty()
    }

    /// Returns the number of cells that are not empty.
    pub(super) fn filled(&self) -> usize {
        (0..self.cells.len()).filter(|at| self.is_filled(*at)).count()
    }

    /// Returns the number of cells up to the last one that is not empty.
    pub(super) fn width(&self) -> usize {
        (0..self.cells.len())
            .rfind(|at| self.is_filled(*at))
            .map_or(0, |at| at + 1)
    }

    /// Returns whether the record has `fields` fields, not counting additional empty ones.
    pub(super) fn fits(&self, fields: usize) -> bool {
        (self.width()..=self.cells.len()).contains(&fields)
    }
}

impl TextSample {
    /// Returns the complete records from offset `start` that are not blank.
    pub(super) fn records<'a>(
        &'a self,
        syntax: &'a CsvSyntax,
        mut start: usize,
    ) -> impl Iterator<Item = SampleRecord> + 'a {
        let next = move || {
            let mut text = RecordCursor::new(&self.text, start, self.is_whole);
            let record = syntax.lenient_record(&mut text, ALL_FIELDS)??;
            let is_malformed = text.in_quotes || text.strays > StrayQuotes::Trimmed;
            if text.in_quotes || text.strays == StrayQuotes::Unresolved {
                // Continue with the next line, so that one bad quote does not hide the rest of the sample.
                text = RecordCursor::new(&self.text, start, self.is_whole);
                syntax.skip_line(&mut text)?;
            }
            let cell = |field: &Datum| match field {
                Datum::Bytes(text) => Some(text.clone()),
                _ => None,
            };
            let range = std::mem::replace(&mut start, text.at)..text.at;
            (!range.is_empty()).then(|| SampleRecord {
                cells: record.fields.iter().take(MAX_FIELDS + 1).map(cell).collect(),
                range,
                is_malformed,
            })
        };
        std::iter::from_fn(next).filter(|record| record.is_malformed || record.filled() > 0)
    }

    /// Returns the offset after each line, with lines counted as by the option `skip_rows`.
    pub(super) fn line_ends<'a>(&'a self, syntax: &'a CsvSyntax) -> impl Iterator<Item = usize> + 'a {
        let mut text = RecordCursor::new(&self.text, 0, self.is_whole);
        std::iter::from_fn(move || {
            let start = text.at;
            syntax.skip_line(&mut text)?;
            (text.at > start).then_some(text.at)
        })
    }

    /// Returns the separator that a first line of the form `sep=;` declares for Excel.
    pub(super) fn declared_separator(&self) -> Option<u8> {
        let line = self.text.split(|byte| b"\r\n".contains(byte)).next()?;
        let quoted = line.strip_prefix(b"\"").and_then(|line| line.strip_suffix(b"\""));
        match quoted.unwrap_or(line) {
            [word @ .., b'=', byte] if word.eq_ignore_ascii_case(b"sep") => {
                Some(*byte).filter(|byte| byte.is_ascii_punctuation() || *byte == b'\t')
            }
            _ => None,
        }
    }
}

/// Returns the most frequent number of cells in `records`. The larger number wins a tie.
pub(super) fn usual_width(records: &[SampleRecord]) -> usize {
    let mut widths: Vec<usize> = records.iter().map(|record| record.cells.len()).collect();
    widths.sort_unstable();
    let longest = widths.chunk_by(|a, b| a == b).max_by_key(|run| run.len());
    longest.map_or(0, |run| run[0])
}
