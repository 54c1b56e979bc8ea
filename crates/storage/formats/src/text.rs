//! Encodes rows losslessly as text: CSV in the dialect of LOAD DATA, or INSERT statements.

use std::io::Write;

use ilmenite_types::{Datum, FieldType, TypeCode, identifier};
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use crate::file::FileSchema;
use crate::{BYTE_ORDER_MARK, Error, Result};

/// The size at which an INSERT statement is ended. It is small enough for any server's packet limit.
const STATEMENT_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CsvDialect {
    pub field_end: String,
    pub line_end: String,
    pub quote: Option<u8>,
    /// The escape character. Within quotes it precedes only itself and NUL, because readers other than MySQL
    /// do not know it.
    pub escape: Option<u8>,
    /// The text written for NULL. `None` selects the LOAD DATA default: `\N`, or `NULL` if there is no escape
    /// character.
    pub null: Option<String>,
    /// Whether the first line contains the column names.
    pub header: bool,
    /// Whether to prefix an apostrophe to strings that a spreadsheet would evaluate as formulas.
    pub escapes_formulas: bool,
    /// Whether each file starts with a byte order mark, by which Excel recognizes UTF-8.
    #[serde(default)]
    pub has_byte_order_mark: bool,
}

impl Default for CsvDialect {
    fn default() -> Self {
        CsvDialect {
            field_end: ",".into(),
            line_end: "\n".into(),
            quote: Some(b'"'),
            escape: Some(b'\\'),
            null: None,
            header: false,
            escapes_formulas: false,
            has_byte_order_mark: false,
        }
    }
}

impl CsvDialect {
    /// Returns the dialect of RFC 4180. NULL is an empty field, and the empty string is a pair of quotes.
    pub fn rfc4180() -> CsvDialect {
        CsvDialect {
            line_end: "\r\n".into(),
            escape: None,
            null: Some(String::new()),
            ..CsvDialect::default()
        }
    }

    /// Checks that the options produce unambiguous output, in which values, NULL and terminators can always
    /// be distinguished.
    pub fn check(&self) -> Result<()> {
        let ends = [self.field_end.as_bytes(), self.line_end.as_bytes()];
        let marks = || self.quote.into_iter().chain(self.escape);
        let in_ends = |byte: u8| ends.iter().any(|end| end.contains(&byte));
        let null = self.null.as_deref().filter(|null| *null != "\\N");
        let wrong = if ends[0].starts_with(ends[1]) || ends[1].starts_with(ends[0]) {
            "neither the field terminator nor the line terminator may be a prefix of the other"
        } else if marks().any(in_ends)
            || marks()
                .chain(ends.map(|end| end[0]))
                .any(|b| b.is_ascii_alphanumeric())
        {
            "terminators must not contain the quote or escape character, and none of these may start with \
             a letter or digit"
        } else if self.quote.is_none() && (self.escape.is_none() || null.is_some()) {
            "without a quote character, an escape character is required and NULL must be written as \\N"
        } else if null.is_some_and(|null| null.bytes().any(|b| in_ends(b) || marks().any(|mark| mark == b))) {
            "the text for NULL must not contain a terminator, quote or escape character"
        } else {
            return Ok(());
        };
        Err(Error::of(wrong))
    }
}

/// Writes the value as text, with enough digits to parse back to exactly the same value.
pub(crate) fn write_exactly(value: &Datum, field_type: &FieldType, out: &mut Vec<u8>) {
    // Writing to a vector cannot fail.
    let _ = match value {
        Datum::Double(number) => write!(out, "{number:?}"),
        Datum::Float(number) => {
            // A FLOAT is parsed as a double and then narrowed, so use the short form only if it survives that
            // conversion.
            let short = format!("{number:?}");
            let fits = |read: f64| read as f32 == *number && read.abs() <= f64::from(f32::MAX);
            match short.parse().is_ok_and(fits) {
                true => out.write_all(short.as_bytes()),
                false => write!(out, "{:?}", f64::from(*number)),
            }
        }
        _ => {
            value.write_text(field_type, out);
            Ok(())
        }
    };
}

pub(crate) fn is_number(value: &Datum) -> bool {
    matches!(
        value,
        Datum::Int(_) | Datum::UInt(_) | Datum::Float(_) | Datum::Double(_) | Datum::Decimal(_)
    )
}

pub(crate) struct CsvWriter {
    pub out: Vec<u8>,
    csv: CsvDialect,
    types: Vec<FieldType>,
    zone: TimeZone,
    null: Vec<u8>,
    /// For each byte value, whether it has a special meaning in an unquoted field.
    special: [bool; 256],
    text: Vec<u8>,
}

impl CsvWriter {
    pub(crate) fn new(csv: &CsvDialect, content: &FileSchema) -> Result<CsvWriter> {
        csv.check()?;
        let escape = csv.escape.filter(|escape| Some(*escape) != csv.quote);
        let mut special = [false; 256];
        let firsts = [
            csv.field_end.as_bytes()[0],
            csv.line_end.as_bytes()[0],
            0,
            b'\n',
            b'\r',
        ];
        for byte in firsts.into_iter().chain(csv.quote).chain(escape) {
            special[usize::from(byte)] = true;
        }
        let mut writer = CsvWriter {
            out: Vec::new(),
            types: content
                .columns
                .iter()
                .map(|column| column.field_type.clone())
                .collect(),
            null: match (&csv.null, escape) {
                (Some(null), _) => null.clone().into(),
                (None, Some(escape)) => vec![escape, b'N'],
                (None, None) => b"NULL".into(),
            },
            csv: CsvDialect {
                escape,
                ..csv.clone()
            },
            special,
            zone: content.zone.0.clone(),
            text: Vec::new(),
        };
        if csv.has_byte_order_mark {
            writer.out.extend_from_slice(BYTE_ORDER_MARK);
        }
        if csv.header {
            let names = content.columns.iter().map(|column| Datum::text(&column.name));
            writer.push(&names.collect::<Vec<_>>());
        }
        Ok(writer)
    }

    pub(crate) fn push(&mut self, row: &[Datum]) {
        for (at, value) in row.iter().enumerate() {
            if at > 0 {
                self.out.extend_from_slice(self.csv.field_end.as_bytes());
            }
            self.text.clear();
            write_exactly(value, &self.types[at], &mut self.text);
            if let Some(offset) = needed_offset(value, &self.types[at], &self.zone) {
                self.text.extend_from_slice(offset.as_bytes());
            }
            let is_plain = is_number(value) || matches!(value, Datum::Time(_) | Datum::Duration(_));
            let is_special = || self.text.iter().any(|byte| self.special[usize::from(*byte)]);
            match value {
                Datum::Null => self.out.extend_from_slice(&self.null),
                _ if is_plain && !is_special() && self.text != self.null => {
                    self.out.extend_from_slice(&self.text)
                }
                _ => {
                    if !is_plain && self.csv.escapes_formulas {
                        self.escape_formulas();
                    }
                    self.field();
                }
            }
        }
        self.out.extend_from_slice(self.csv.line_end.as_bytes());
    }

    /// Puts an apostrophe before every formula in `self.text`. A formula can start the text. It can also follow
    /// a separator or line break, because a spreadsheet that expects another separator does not see the quotes.
    fn escape_formulas(&mut self) {
        let is_formula = |rest: &[u8]| {
            let first = rest.iter().find(|byte| !b" \"".contains(byte));
            matches!(first, Some(b'=' | b'+' | b'-' | b'@'))
        };
        let (field_end, line_end) = (self.csv.field_end.as_bytes(), self.csv.line_end.as_bytes());
        // A reader that splits at the file's own separator also knows double quotes.
        let ends_cell = |byte: &u8| match field_end.last() == Some(byte) {
            true => self.csv.quote != Some(b'"') || field_end.len() > 1,
            false => b",;\t\r\n".contains(byte) || line_end.last() == Some(byte),
        };
        let text = &self.text;
        let starts = |at: usize| match at {
            0 => b"\t\r".contains(&text[0]) || is_formula(text),
            _ => ends_cell(&text[at - 1]) && is_formula(&text[at..]),
        };
        if (0..text.len()).any(starts) {
            let escaped = |(at, byte): (usize, &u8)| starts(at).then_some(b'\'').into_iter().chain([*byte]);
            self.text = text.iter().enumerate().flat_map(escaped).collect();
        }
    }

    /// Writes `self.text` as a quoted and escaped field.
    fn field(&mut self) {
        let (out, CsvDialect { quote, escape, .. }) = (&mut self.out, &self.csv);
        out.extend(*quote);
        let mut rest = &self.text[..];
        while let Some(at) = rest.iter().position(|byte| self.special[usize::from(*byte)]) {
            out.extend_from_slice(&rest[..at]);
            match (rest[at], *escape, *quote) {
                (byte, _, Some(quote)) if byte == quote => out.extend([byte, byte]),
                (0, Some(escape), _) => out.extend([escape, b'0']),
                (b'\n', Some(escape), None) => out.extend([escape, b'n']),
                (b'\r', Some(escape), None) => out.extend([escape, b'r']),
                (byte, Some(escape), _) if byte == escape || quote.is_none() => out.extend([escape, byte]),
                (byte, ..) => out.push(byte),
            }
            rest = &rest[at + 1..];
        }
        out.extend_from_slice(rest);
        out.extend(*quote);
    }
}

pub(crate) struct SqlWriter {
    pub out: Vec<u8>,
    types: Vec<FieldType>,
    zone: TimeZone,
    insert: String,
    /// The offset in `out` of the unterminated INSERT statement, if there is one.
    open: Option<usize>,
    text: Vec<u8>,
}

impl SqlWriter {
    pub(crate) fn new(content: &FileSchema) -> SqlWriter {
        let names: Vec<String> = content
            .columns
            .iter()
            .map(|column| identifier(&column.name))
            .collect();
        let (columns, zero) = match content.names_columns {
            true => (
                format!(" ({})", names.join(",")),
                "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO';\n",
            ),
            false => (String::new(), ""),
        };
        let zone = &content.zone.1;
        SqlWriter {
            out: format!(
                "SET NAMES utf8mb4;\nSET time_zone = '{zone}';\n{zero}SET foreign_key_checks = 0;\n"
            )
            .into(),
            types: content
                .columns
                .iter()
                .map(|column| column.field_type.clone())
                .collect(),
            zone: content.zone.0.clone(),
            insert: format!("INSERT INTO {}{columns} VALUES\n(", identifier(&content.table)),
            open: None,
            text: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, row: &[Datum]) {
        let out = &mut self.out;
        let start = self.open.unwrap_or(out.len());
        out.extend_from_slice(if self.open.is_some() {
            b",\n("
        } else {
            self.insert.as_bytes()
        });
        for (at, (value, field_type)) in row.iter().zip(&self.types).enumerate() {
            if at > 0 {
                out.push(b',');
            }
            match value {
                Datum::Null => out.extend_from_slice(b"NULL"),
                Datum::Bit(bits) => out.extend_from_slice(bits.to_string().as_bytes()),
                Datum::Bytes(bytes)
                    if field_type.is_binary_string() || std::str::from_utf8(bytes).is_err() =>
                {
                    out.extend([b"x'", hex::encode(bytes).as_bytes(), b"'"].into_iter().flatten());
                }
                _ if is_number(value) => write_exactly(value, field_type, out),
                _ => {
                    self.text.clear();
                    value.write_text(field_type, &mut self.text);
                    if let Some(offset) = needed_offset(value, field_type, &self.zone) {
                        self.text.extend_from_slice(offset.as_bytes());
                    }
                    write_string(&self.text, out);
                }
            }
        }
        out.push(b')');
        self.open = Some(start).filter(|start| out.len() - start < STATEMENT_BYTES);
        if self.open.is_none() {
            out.extend_from_slice(b";\n");
        }
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        if self.open.is_some() {
            self.out.extend_from_slice(b";\n");
        }
        self.out
    }
}

/// Returns the UTC offset to append to a TIMESTAMP in the second occurrence of a repeated hour, as at the end
/// of daylight saving time. Without the offset, the literal would denote the first occurrence.
pub(crate) fn needed_offset(value: &Datum, field_type: &FieldType, zone: &TimeZone) -> Option<String> {
    let time = match value {
        Datum::Time(time) if field_type.tp == TypeCode::Timestamp && time.is_repeated() => time,
        _ => return None,
    };
    let instant = jiff::Timestamp::from_microsecond(time.to_unix_micros(zone).ok()?).ok()?;
    let east = zone.to_offset(instant).seconds();
    let (sign, minutes) = (if east < 0 { '-' } else { '+' }, east.unsigned_abs() / 60);
    Some(format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60))
}

fn write_string(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'\'');
    for byte in text {
        match byte {
            0 => out.extend(b"\\0"),
            b'\n' => out.extend(b"\\n"),
            b'\r' => out.extend(b"\\r"),
            26 => out.extend(b"\\Z"),
            b'\'' | b'\\' => out.extend([b'\\', *byte]),
            _ => out.push(*byte),
        }
    }
    out.push(b'\'');
}
