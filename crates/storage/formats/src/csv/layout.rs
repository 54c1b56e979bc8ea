//! Finds the title rows and the header of a CSV file, and matches the header with the table's columns.

use ilmenite_types::FieldType;
use serde::{Deserialize, Serialize};

use super::dialect::{ImportDialect, ImportOptions};
use super::sample::{SampleRecord, TextSample, usual_width};
use crate::columns::{ColumnMapping, ImportTargets};
use crate::values::looks_like_value;
use crate::{Error, MAX_FIELDS, Result, excerpt};

/// The number of records at the start of a file that are searched for a header.
pub(super) const HEAD_RECORDS: usize = 64;

/// The arrangement of one CSV file. Unlike the dialect, it can differ between the files of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CsvLayout {
    /// The number of lines before the first row.
    pub skip_lines: u64,
    /// The column names of the header, or nothing if the file has no header.
    pub header: Vec<String>,
    /// The unparsed header line, without its terminator.
    pub(super) header_text: String,
    /// The number of fields that are read from each record.
    pub fields: usize,
    pub mapping: ColumnMapping,
    /// Whether the file has one field, for which an empty line is a possible value.
    pub(super) keeps_blank_lines: bool,
}

impl CsvLayout {
    /// Examines the start of a file. Fails if its header cannot be matched with the table's columns.
    pub fn detect(
        sample: &TextSample,
        dialect: &ImportDialect,
        options: &ImportOptions,
        targets: &ImportTargets,
    ) -> Result<CsvLayout> {
        let syntax = dialect.syntax();
        let head = FileHead::of(sample, dialect, options, targets);
        let mut layout = CsvLayout {
            skip_lines: head.skip_lines,
            fields: targets.positional,
            ..CsvLayout::default()
        };
        if sample.text[..head.skipped_bytes].contains(&0) && options.character_set.is_none() {
            return Err(Error::of(
                "the skipped lines contain NUL bytes, so the file is not text in the encoding UTF-8; specify \
                 its character_set",
            ));
        }
        if let Some(at) = head.header {
            let header = &head.records[at];
            head.check_titles(at, sample, options, targets)?;
            let is_text = |at: usize| {
                targets
                    .type_of(&layout.mapping, at)
                    .is_some_and(FieldType::is_string)
            };
            if dialect.is_export
                && !options.header
                && options.skip_rows.is_none()
                && (0..header.width()).all(is_text)
            {
                return Err(could_be_row(sample, header));
            }
            let lines_to = |end| sample.line_ends(&syntax).take_while(|at| *at < end).count() as u64 + 1;
            layout.skip_lines = layout.skip_lines.max(lines_to(header.range.end));
            // A nameless last column counts only if it has values.
            let widths = head.records[at..].iter().map(SampleRecord::width);
            let width = widths.filter(|width| *width <= header.cells.len()).max();
            let name = |at| String::from_utf8_lossy(header.text(at)).into_owned();
            layout.header = (0..width.unwrap_or(0)).map(name).collect();
            layout.header_text =
                String::from_utf8_lossy(sample.text[header.range.clone()].trim_ascii_end()).into();
            if layout.header.len() > MAX_FIELDS {
                return Err(Error(format!(
                    "the header exceeds the limit of {MAX_FIELDS} fields"
                )));
            }
            let names_rows =
                head.rows().is_empty() || head.rows().iter().any(|row| row.fits(layout.header.len()));
            if names_rows || !head.rows().iter().any(|row| row.fits(targets.positional)) {
                // `skip_rows` declares a line irrelevant, and `header` declares one whose names are all foreign.
                let is_declared =
                    header.range.start < head.skipped_bytes || (options.header && head.matched == 0);
                let is_positional = is_declared && targets.are_unrelated(&layout.header);
                layout.mapping = targets.match_names(&layout.header, is_positional)?;
            }
            layout
                .mapping
                .notices
                .extend(head.header_notice(sample, options, targets));
        } else if let Some(first) = head.rows().first()
            && options.skip_rows.is_none()
            && !matched_names(first, targets).is_empty()
        {
            return Err(could_be_row(sample, first));
        } else if options.skip_rows.is_none() && head.has_words_above_values(targets) {
            return Err(Error(format!(
                "the first line '{}' has words where the other lines have numbers or dates; add WITH header if it \
                 is a header, and otherwise skip_rows = 0",
                excerpt(sample.text[head.rows()[0].range.clone()].trim_ascii_end())
            )));
        } else if options.header && !sample.is_whole {
            return Err(Error::of(
                "no header was found at the start of the file; check skip_rows",
            ));
        }
        layout.fields = match &layout.mapping.columns {
            Some(columns) => columns.len(),
            None if targets.is_unknown() && head.header.is_some() => layout.header.len(),
            None if targets.is_unknown() => usual_width(head.rows()).clamp(1, MAX_FIELDS),
            None => targets.positional,
        };
        let first = targets.type_of(&layout.mapping, 0);
        layout.keeps_blank_lines =
            layout.fields == 1 && first.is_none_or(|ty| ty.is_string() || !ty.is_not_null());
        Ok(layout)
    }
}

fn could_be_row(sample: &TextSample, first: &SampleRecord) -> Error {
    Error(format!(
        "the first line '{}' contains a column name, but could be a row; add WITH header if it is a header, and \
         otherwise skip_rows = 0",
        excerpt(sample.text[first.range.clone()].trim_ascii_end())
    ))
}

/// The first records of a file, and the position of the header among them.
pub(super) struct FileHead {
    pub records: Vec<SampleRecord>,
    pub header: Option<usize>,
    /// Whether the header is a line of few names, which could also be a title above the real header.
    may_be_title: bool,
    /// The number of the header's cells that name a column.
    pub matched: usize,
    /// The lines that the option `skip_rows` or a `sep=` line excludes, and their size within the sample.
    skip_lines: u64,
    skipped_bytes: usize,
    /// The offset of the first row.
    pub rows_start: usize,
}

impl FileHead {
    pub(super) fn of(
        sample: &TextSample,
        dialect: &ImportDialect,
        options: &ImportOptions,
        targets: &ImportTargets,
    ) -> FileHead {
        let syntax = dialect.syntax();
        let declared = u64::from(!dialect.is_export && sample.declared_separator().is_some());
        let skip_lines = options
            .skip_rows
            .map_or(declared, |rows| if rows == 0 { 0 } else { rows.max(declared) });
        let end_of = |lines: u64| match lines {
            0 => 0,
            _ => sample
                .line_ends(&syntax)
                .nth(lines as usize - 1)
                .unwrap_or(sample.text.len()),
        };
        let skipped_bytes = end_of(skip_lines);
        // The skipped lines are parsed on their own, because a title may have an unclosed quote.
        let skipped = TextSample {
            text: sample.text.slice(..skipped_bytes),
            is_whole: true,
        };
        let mut records: Vec<_> = skipped
            .records(&syntax, end_of(declared.min(skip_lines)))
            .take(HEAD_RECORDS)
            .collect();
        let first_unskipped = records.len();
        records.extend(sample.records(&syntax, skipped_bytes).take(HEAD_RECORDS));
        let mut head = FileHead {
            records,
            header: None,
            may_be_title: false,
            matched: 0,
            skip_lines,
            skipped_bytes,
            rows_start: skipped_bytes,
        };
        if options.header || options.skip_rows != Some(0) {
            head.header = match targets.is_unknown() {
                true if options.header && options.skip_rows.is_some() => None,
                true => head.probable_header(first_unskipped, options),
                false => head.named_header(sample, first_unskipped, targets),
            };
        }
        if options.header && head.header.is_none() {
            let width = usual_width(&head.records[first_unskipped..]);
            let is_full = |at: &usize| 2 * head.records[*at].filled() > width;
            let is_wide = |at: &usize| head.records[*at].cells.len() >= width;
            let mut unskipped = first_unskipped..head.records.len();
            let first = unskipped.clone().find(|at| is_wide(at) || is_full(at));
            head.may_be_title = options.skip_rows.is_none() && first < unskipped.clone().find(is_full);
            head.header = first.or(unskipped.next());
        }
        if let Some(header) = head.header.map(|at| &head.records[at]) {
            head.matched = matched_names(header, targets).len();
            head.rows_start = skipped_bytes.max(header.range.end);
        }
        head
    }

    /// Returns the records after the header and the skipped lines.
    pub(super) fn rows(&self) -> &[SampleRecord] {
        &self.records[self
            .records
            .partition_point(|record| record.range.start < self.rows_start)..]
    }

    /// Returns whether the first row consists of words, although a string column has only numbers or dates in
    /// the other rows. A column of another type would reject the word.
    fn has_words_above_values(&self, targets: &ImportTargets) -> bool {
        let [first, others @ ..] = self.rows() else {
            return false;
        };
        let is_word = |at| !first.text(at).is_empty() && !looks_like_value(first.text(at));
        let has_only_values = |at: usize| {
            let field_type = targets.type_of(&ColumnMapping::default(), at);
            let mut texts = others
                .iter()
                .map(|row| row.text(at))
                .filter(|text| !text.is_empty());
            field_type.is_some_and(|ty| ty.is_string())
                && texts.clone().count() > 1
                && texts.all(looks_like_value)
        };
        let mut fields = 0..first.width();
        fields.clone().all(is_word) && fields.any(has_only_values)
    }

    /// Finds the record that names the most columns. Unless it is in the skipped lines, only titles may precede
    /// it.
    fn named_header(
        &self,
        sample: &TextSample,
        first_unskipped: usize,
        targets: &ImportTargets,
    ) -> Option<usize> {
        let (mut best, mut widest_title) = (None, 0);
        for (at, record) in self.records.iter().enumerate() {
            let is_skipped = at < first_unskipped;
            let is_comment = sample.text[record.range.start] == b'#';
            let follows_blank = at > 0 && self.records[at - 1].range.end < record.range.start;
            let is_first = record.filled() > widest_title || (at == 1 && follows_blank && widest_title == 1);
            if is_first {
                let matched = matched_names(record, targets);
                let is_better = best.is_none_or(|(_, most)| matched.len() > most);
                if is_better && is_header(record, &matched, is_skipped, targets) {
                    best = Some((at, matched.len()));
                }
            }
            if !is_skipped && !is_comment {
                // A record with a value for every column is a row, so no header can follow it.
                if record.filled() >= targets.positional.max(2) {
                    break;
                }
                widest_title = widest_title.max(record.filled());
            }
        }
        best.map(|(at, _)| at)
    }

    /// Finds the header of a file for which no table exists: the first full record, if it consists of words.
    fn probable_header(&self, first_unskipped: usize, options: &ImportOptions) -> Option<usize> {
        let width = usual_width(&self.records[first_unskipped..]);
        let widest = self.records.iter().filter(|record| record.cells.len() <= width);
        let widest = widest.map(SampleRecord::filled).max()?;
        let is_full = |record: &SampleRecord| {
            record.filled() == widest || (record.filled() + 1 == widest && widest > 3)
        };
        // With `skip_rows` alone, the header can only be the last skipped line.
        let start = match options.skip_rows {
            Some(_) if !options.header => first_unskipped.saturating_sub(1),
            _ => first_unskipped,
        };
        let is_candidate = |record: &SampleRecord| record.cells.len() == width && is_full(record);
        let at = start + self.records[start..].iter().position(is_candidate)?;
        let has_value = |record: &SampleRecord| (0..width).any(|at| looks_like_value(record.text(at)));
        (!self.records[start..=at].iter().any(has_value)).then_some(at)
    }

    /// Fails if the lines up to the header, which is the record `at`, could also be read in another way.
    fn check_titles(
        &self,
        at: usize,
        sample: &TextSample,
        options: &ImportOptions,
        targets: &ImportTargets,
    ) -> Result<()> {
        let header = &self.records[at];
        if self.may_be_title {
            return Err(Error(format!(
                "the line '{}' could be a title or the header; give the number of lines above the header in \
                     skip_rows",
                excerpt(sample.text[header.range.clone()].trim_ascii_end())
            )));
        }
        // Without a table, only its position marks the header.
        let is_like_row =
            |record: &&SampleRecord| record.cells.len() == header.cells.len() && record.filled() > 1;
        if targets.is_unknown()
            && options.skip_rows.is_none()
            && let Some(line) = self.records[..at].iter().find(is_like_row)
        {
            return Err(Error(format!(
                "the line '{}' could be a title or a row; add WITH skip_rows = 0 if the file has no header, and \
                     otherwise WITH header and the number of lines above it in skip_rows",
                excerpt(sample.text[line.range.clone()].trim_ascii_end())
            )));
        }
        Ok(())
    }

    /// Returns a notice if the header or the lines above it might be rows.
    fn header_notice(
        &self,
        sample: &TextSample,
        options: &ImportOptions,
        targets: &ImportTargets,
    ) -> Option<String> {
        let at = self.header?;
        let header = &self.records[at];
        let text = |record: &SampleRecord| excerpt(sample.text[record.range.clone()].trim_ascii_end());
        let is_unskipped = |record: &SampleRecord| record.range.start >= self.skipped_bytes;
        if let Some(title) = self.records[..at].iter().find(|record| is_unskipped(record)) {
            return Some(format!(
                "The lines above the header '{}' were skipped as a title, starting with '{}'; add WITH \
                 skip_rows = 0 if all of them are rows",
                text(header),
                text(title)
            ));
        }
        if options.header {
            let is_unmatched = self.matched == 0 && !targets.is_unknown() && !targets.is_specified;
            return is_unmatched.then(|| {
                format!(
                    "The header '{}' names no column of the table, so the fields were read by position",
                    text(header)
                )
            });
        }
        let has_letters = (0..header.cells.len()).all(|at| header.text(at).len() <= 1);
        (is_unskipped(header) && (has_letters || options.skip_rows.is_some())).then(|| {
            format!(
                "The line '{}' was skipped as the header; add WITH skip_rows = 0 if it is a row",
                text(header)
            )
        })
    }
}

/// Returns the distinct columns that the record's cells name.
fn matched_names(record: &SampleRecord, targets: &ImportTargets) -> Vec<usize> {
    let column = |at| targets.position(&String::from_utf8_lossy(record.text(at)));
    let mut matched: Vec<usize> = (0..record.cells.len()).filter_map(column).collect();
    matched.sort_unstable();
    matched.dedup();
    matched
}

/// Returns whether a record whose cells name the columns `matched` is a header. One cell that happens to equal
/// a column name is not enough to discard a row.
fn is_header(record: &SampleRecord, matched: &[usize], is_skipped: bool, targets: &ImportTargets) -> bool {
    let filled = record.filled();
    if matched.len() == filled {
        return filled > 1 || record.cells.len() == 1 || targets.positional == 1;
    }
    let is_value = |at| {
        let text = record.text(at);
        looks_like_value(text) && targets.position(&String::from_utf8_lossy(text)).is_none()
    };
    let is_typed = |column: &usize| {
        let field_type = targets.columns[*column].field_type.as_ref();
        field_type.is_some_and(|ty| !ty.is_string() && ty.elems.is_none())
    };
    let names_all = matched
        .iter()
        .filter(|column| **column < targets.positional)
        .count()
        == targets.positional;
    // The name of a numeric or temporal column cannot be one of its values.
    let is_in_own_column = |column: &usize| {
        is_typed(column) && targets.position(&String::from_utf8_lossy(record.text(*column))) == Some(*column)
    };
    let is_convincing = is_skipped || names_all || matched.len() > 1 || matched.iter().any(is_in_own_column);
    !matched.is_empty() && is_convincing && (names_all || !(0..record.cells.len()).any(is_value))
}
