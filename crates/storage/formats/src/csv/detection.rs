//! Detects the dialect of a CSV file from a sample, for every option that the user has not specified.

use std::cmp::Ordering;

use super::backslashes::{AMBIGUOUS_BACKSLASH, BackslashEvidence, Backslashes};
use super::dialect::{ImportDialect, ImportOptions, literal};
use super::layout::{CsvLayout, FileHead, HEAD_RECORDS};
use super::sample::{SampleRecord, TextSample, usual_width};
use crate::columns::ImportTargets;
use crate::values::{NotationEvidence, looks_like_value};
use crate::{Error, Result, excerpt};

/// The separators that are tried, in order of preference.
const SEPARATORS: [&str; 4] = [",", ";", "\t", "|"];

/// How well a separator explains the first records. Scores are compared field by field.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SeparatorScore {
    /// The number of columns that the header names.
    matched: usize,
    /// The percentages of rows that have the expected number of fields, and of those that also have numbers
    /// and dates in the expected positions.
    fitting: usize,
    typed: usize,
    /// If the number of fields is unknown or no row has it, the percentage of rows with the most frequent
    /// number, provided that it is more than one.
    regular: usize,
}

struct Detector<'a> {
    sample: &'a TextSample,
    options: &'a ImportOptions,
    targets: &'a ImportTargets,
    dialect: ImportDialect,
}

impl ImportDialect {
    /// Detects the dialect and the layout of a job's first file. `name` has no extension for compression.
    pub fn detect(
        sample: &TextSample,
        name: &str,
        options: &ImportOptions,
        targets: &ImportTargets,
    ) -> Result<(ImportDialect, CsvLayout)> {
        let mut detector = Detector {
            sample,
            options,
            targets,
            dialect: ImportDialect::specified(options),
        };
        let (stem, extension) = name.rsplit_once('.').unwrap_or_default();
        detector.dialect.is_export = is_named_like_export(stem);
        if options.separator.is_none() {
            detector.choose_separator(extension)?;
        }
        if options.quote.is_none() {
            detector.check_quote()?;
        }
        detector.choose_padding()?;
        // A file in RFC 4180 format has no escapes, and may come from another program.
        detector.dialect.is_export &= !detector.ends_lines_with_crlf();
        if options.escape.is_none() && detector.dialect.is_export {
            detector.dialect.backslashes = Backslashes::Escapes;
        }
        if detector.is_escape_open() {
            detector.choose_escape()?;
        }
        let layout = CsvLayout::detect(sample, &detector.dialect, options, targets)?;
        detector.choose_notation(&layout);
        Ok((detector.dialect, layout))
    }
}

/// Returns whether a file is named like a file of `EXPORT`, as in `shop.orders.0000000000000`.
fn is_named_like_export(stem: &str) -> bool {
    let number = stem.rsplit_once('.').map_or("", |(_, number)| number);
    number.len() >= 9 && number.starts_with('0') && number.bytes().all(|byte| byte.is_ascii_digit())
}

impl Detector<'_> {
    fn head(&self, dialect: &ImportDialect) -> FileHead {
        FileHead::of(self.sample, dialect, self.options, self.targets)
    }

    fn raw(&self, record: &SampleRecord) -> &[u8] {
        self.sample.text[record.range.clone()].trim_ascii_end()
    }

    /// Returns the number of fields that the rows of `head` should have.
    fn expected_fields(&self, head: &FileHead) -> usize {
        match head.header {
            Some(at) if head.matched > 0 => head.records[at].width(),
            _ if self.targets.is_unknown() => usual_width(head.rows()),
            _ => self.targets.positional,
        }
    }

    fn choose_separator(&mut self, extension: &str) -> Result<()> {
        if let Some(declared) = self
            .sample
            .declared_separator()
            .filter(|_| !self.dialect.is_export)
        {
            self.dialect.separator = char::from(declared).into();
            return Ok(());
        }
        let mut candidates = SEPARATORS;
        let is_named = ["tsv", "tab"]
            .iter()
            .any(|tsv| tsv.eq_ignore_ascii_case(extension));
        if is_named {
            candidates[..3].rotate_right(1);
        }
        let occurs = |separator: &str| memchr::memchr(separator.as_bytes()[0], &self.sample.text).is_some();
        let mut best = candidates[0];
        if candidates[1..].iter().any(|separator| occurs(separator)) {
            let (mut best_score, mut rival) = (self.score(best), None);
            for separator in candidates[1..]
                .iter()
                .copied()
                .filter(|separator| occurs(separator))
            {
                let score = self.score(separator);
                let is_plausible = score.fitting > 0 && self.targets.positional > 1 || score.regular > 0;
                match score.cmp(&best_score) {
                    Ordering::Greater => (best, best_score, rival) = (separator, score, None),
                    Ordering::Equal if is_plausible && best == "," && self.has_only_decimal_commas() => {
                        (best, rival) = (separator, Some(","));
                    }
                    Ordering::Equal if is_plausible && !is_named => rival = rival.or(Some(separator)),
                    _ => {}
                }
            }
            if let Some(rival) = rival {
                return Err(Error(format!(
                    "both {} and {} fit as the separator; specify fields_terminated_by",
                    literal(best),
                    literal(rival)
                )));
            }
        }
        self.dialect.separator = best.into();
        Ok(())
    }

    /// Scores a separator with the better meaning of backslashes, which is only determined afterwards.
    fn score(&self, separator: &str) -> SeparatorScore {
        let score = self.score_with(separator, self.dialect.escape);
        match self.is_escape_open() {
            true => score.max(self.score_with(separator, None)),
            false => score,
        }
    }

    fn is_escape_open(&self) -> bool {
        self.options.escape.is_none() && memchr::memchr(b'\\', &self.sample.text).is_some()
    }

    fn score_with(&self, separator: &str, escape: Option<u8>) -> SeparatorScore {
        let head = self.head(&ImportDialect {
            separator: separator.into(),
            escape,
            is_padded: true,
            ..self.dialect.clone()
        });
        let expected = self.expected_fields(&head);
        // Without a table, the header is the best evidence, because decimal commas occur only in the rows.
        let rows = if self.targets.is_unknown() {
            &head.records
        } else {
            head.rows()
        };
        let percentage = |test: &dyn Fn(&SampleRecord) -> bool| {
            (100 * rows.iter().filter(|row| !row.is_malformed && test(row)).count())
                .div_ceil(rows.len().max(1))
        };
        let has_values = |row: &SampleRecord| {
            let columns = self.targets.columns.iter().take(expected).enumerate();
            let mut typed =
                columns.filter(|(_, column)| column.field_type.as_ref().is_some_and(|ty| !ty.is_string()));
            typed.all(|(at, _)| row.text(at).is_empty() || looks_like_value(row.text(at)))
        };
        let fits = |row: &SampleRecord| !self.targets.is_unknown() && row.fits(expected);
        let (fitting, usual) = (percentage(&fits), usual_width(rows));
        SeparatorScore {
            matched: head.matched,
            fitting,
            typed: percentage(&|row| fits(row) && has_values(row)),
            regular: percentage(&|row| fitting == 0 && usual > 1 && row.cells.len() == usual),
        }
    }

    /// Returns whether every comma in the first rows is between two digits.
    fn has_only_decimal_commas(&self) -> bool {
        let head = self.head(&self.dialect);
        head.rows().iter().map(|row| self.raw(row)).all(|text| {
            let is_digit = |at: usize| text.get(at).is_some_and(u8::is_ascii_digit);
            memchr::memchr_iter(b',', text).all(|at| is_digit(at.wrapping_sub(1)) && is_digit(at + 1))
        })
    }

    /// Fails if single quotes may enclose the fields.
    fn check_quote(&self) -> Result<()> {
        if memchr::memchr(b'\'', &self.sample.text).is_none() {
            return Ok(());
        }
        let single = ImportDialect {
            quote: Some(b'\''),
            is_padded: true,
            ..self.dialect.clone()
        };
        let head = self.head(&single);
        let (expected, rows) = (self.expected_fields(&head), head.rows());
        let is_enclosed = |row: &SampleRecord| {
            // The pieces at even positions are outside the quotes.
            let raw = self.raw(row);
            let is_separator = |byte: &u8| single.separator.as_bytes().contains(byte);
            let outside = raw.split(|byte| *byte == b'\'').step_by(2);
            let mut bare = outside
                .flat_map(|piece| piece.split(is_separator))
                .map(<[u8]>::trim_ascii);
            raw.contains(&b'\'')
                && bare.all(|text| matches!(text, b"" | b"NULL" | b"\\N") || looks_like_value(text))
        };
        if rows.len() > 1
            && rows
                .iter()
                .all(|row| !row.is_malformed && row.fits(expected) && is_enclosed(row))
        {
            return Err(Error(format!(
                "the single quotes in '{}' may enclose the fields; add WITH fields_enclosed_by = '\\'' if they do, \
                 and otherwise fields_enclosed_by = ''",
                excerpt(self.raw(&rows[0]))
            )));
        }
        Ok(())
    }

    /// Skips the spaces after separators if every separator is followed by a space or a quote.
    fn choose_padding(&mut self) -> Result<()> {
        let padded = format!("{} ", self.dialect.separator);
        if padded.ends_with("  ") || memchr::memmem::find(&self.sample.text, padded.as_bytes()).is_none() {
            return Ok(());
        }
        let mut trial = ImportDialect {
            is_padded: true,
            ..self.dialect.clone()
        };
        let head = self.head(&trial);
        let start = head
            .header
            .map_or(head.rows_start, |at| head.records[at].range.start);
        let (mut spaces, mut others, separator) = (0, 0, trial.separator.as_bytes());
        let quote = trial.quote.take();
        for record in head.records.iter().filter(|record| record.range.start >= start) {
            let outside = self.raw(record).split(|byte| Some(*byte) == quote).step_by(2);
            for piece in outside {
                for at in memchr::memmem::find_iter(piece, separator) {
                    match &piece[at + separator.len()..] {
                        [b' ', ..] => spaces += 1,
                        rest if rest.is_empty() || rest.starts_with(separator) => {}
                        _ => others += 1,
                    }
                }
            }
        }
        if spaces < 2 || others > 0 || self.expected_fields(&head) < 2 {
            return Ok(());
        }
        self.dialect.is_padded = self.options.separator.is_none();
        if !self.dialect.is_padded {
            let notice = "A space follows every separator and was kept; omit fields_terminated_by to skip it";
            self.dialect.notices.push(notice.into());
        } else if head.header.is_none() {
            return Err(Error(format!(
                "a space follows every separator; add WITH fields_terminated_by = {} to skip it, or {} to keep it",
                literal(&padded),
                literal(&self.dialect.separator)
            )));
        }
        Ok(())
    }

    fn ends_lines_with_crlf(&self) -> bool {
        let head = self.head(&self.dialect);
        head.records
            .first()
            .is_some_and(|first| self.sample.text[first.range.clone()].ends_with(b"\r\n"))
    }

    fn choose_escape(&mut self) -> Result<()> {
        let literal = ImportDialect {
            escape: None,
            backslashes: Backslashes::Literal,
            ..self.dialect.clone()
        };
        let head = self.head(&self.dialect);
        let expected = self.expected_fields(&head);
        let misfits = |dialect: &ImportDialect, evidence: &mut BackslashEvidence| {
            let (syntax, mut count) = (dialect.syntax(), 0);
            for row in self.sample.records(&syntax, head.rows_start) {
                evidence.add(&self.sample.text[row.range.clone()], &syntax);
                count += usize::from(row.is_malformed || !row.fits(expected));
            }
            count
        };
        let mut evidence = BackslashEvidence::default();
        let with_escapes = misfits(&self.dialect, &mut evidence);
        let without_escapes = misfits(&literal, &mut BackslashEvidence::default());
        let backslashes = match with_escapes.cmp(&without_escapes) {
            Ordering::Less => Backslashes::Escapes,
            Ordering::Greater => Backslashes::Literal,
            Ordering::Equal if evidence.is_literal => Backslashes::Literal,
            Ordering::Equal if self.dialect.backslashes == Backslashes::Escapes => Backslashes::Escapes,
            Ordering::Equal if evidence.seems_literal && !evidence.has_null && !evidence.has_doubled => {
                return Err(Error(format!(
                    "the file has a backslash that {AMBIGUOUS_BACKSLASH}"
                )));
            }
            Ordering::Equal if evidence.shows_escapes() => Backslashes::Escapes,
            Ordering::Equal => Backslashes::Assumed,
        };
        self.dialect.backslashes = backslashes;
        self.dialect.escape = self
            .dialect
            .escape
            .filter(|_| backslashes != Backslashes::Literal);
        Ok(())
    }

    /// Determines the decimal separator and the order of day and month from values that allow only one reading.
    fn choose_notation(&mut self, layout: &CsvLayout) {
        let syntax = self.dialect.syntax();
        let lines = usize::try_from(layout.skip_lines).unwrap_or(usize::MAX);
        let start = self.sample.line_ends(&syntax).take(lines).last().unwrap_or(0);
        let mut evidence = vec![NotationEvidence::default(); layout.fields];
        let types: Vec<_> = (0..layout.fields)
            .map(|at| self.targets.type_of(&layout.mapping, at))
            .collect();
        for (count, row) in self.sample.records(&syntax, start).enumerate() {
            // The rest of the sample matters only if the first rows have left a question open.
            if count == HEAD_RECORDS && !evidence.iter().any(NotationEvidence::is_open) {
                break;
            }
            for (at, (evidence, field_type)) in
                evidence.iter_mut().zip(&types).enumerate().take(row.cells.len())
            {
                if self.targets.is_unknown() || field_type.is_some_and(|ty| !ty.is_string()) {
                    evidence.add(row.text(at), *field_type);
                }
            }
        }
        self.dialect.notation.learn(&evidence);
    }
}
