//! Infers the definition of a table from the contents of a file.

use std::collections::HashSet;

use ilmenite_types::{DateFlags, Datum, Time, TimeKind, identifier};

use crate::columns::name_key;
use crate::values::{DateFormat, Interpretation, ValueNotation, interpret_date, interpret_number, truth};

const MAX_NAME_CHARS: usize = 64;
/// The lengths that a VARCHAR column can get. Longer values need a TEXT type.
const VARCHAR_CHARS: [usize; 2] = [64, 255];
/// The total length of a table's VARCHAR columns. It keeps a row below MySQL's limit of 65,535 bytes.
const ROW_CHARS: usize = 12_000;

/// The narrowest type that holds all values of a column so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InferredKind {
    Empty,
    Boolean,
    /// An exact number, with the maximum numbers of digits before and after the decimal point.
    Exact {
        whole: usize,
        scale: usize,
    },
    Double,
    Date,
    DateTime {
        fsp: usize,
    },
    Time {
        fsp: usize,
    },
    Text,
}

impl InferredKind {
    fn union(self, other: InferredKind) -> InferredKind {
        use InferredKind::*;
        match (self, other) {
            (Empty, kind) | (kind, Empty) => kind,
            (
                Exact { whole, scale },
                Exact {
                    whole: more,
                    scale: finer,
                },
            ) => Exact {
                whole: whole.max(more),
                scale: scale.max(finer),
            },
            (Exact { .. }, Double) | (Double, Exact { .. }) => Double,
            (Date, DateTime { fsp }) | (DateTime { fsp }, Date) => DateTime { fsp },
            (DateTime { fsp }, DateTime { fsp: other }) => DateTime { fsp: fsp.max(other) },
            (Time { fsp }, Time { fsp: other }) => Time { fsp: fsp.max(other) },
            _ if self == other => self,
            _ => Text,
        }
    }
}

/// Collects the records of a CSV file, and chooses a type for each column that stores its values without loss.
pub struct TypeInference {
    notation: ValueNotation,
    date_format: Option<DateFormat>,
    /// For each column, its kind and the length of its longest value in bytes.
    columns: Vec<(InferredKind, usize)>,
}

impl TypeInference {
    pub fn new(fields: usize, notation: &ValueNotation) -> TypeInference {
        TypeInference {
            notation: notation.clone(),
            date_format: notation.date_format.as_deref().and_then(DateFormat::parse),
            columns: vec![(InferredKind::Empty, 0); fields],
        }
    }

    pub fn add(&mut self, record: &[Datum]) {
        for (at, field) in record.iter().enumerate().take(self.columns.len()) {
            let (Datum::Bytes(text), (kind, bytes)) = (field, self.columns[at]) else {
                continue;
            };
            let kind = match kind {
                InferredKind::Text => kind,
                _ => kind.union(self.kind_of(text.trim_ascii())),
            };
            self.columns[at] = (kind, bytes.max(text.len()));
        }
    }

    fn kind_of(&self, text: &[u8]) -> InferredKind {
        let kind_after =
            |interpreted: Interpretation, kind: fn(&[u8]) -> Option<InferredKind>| match interpreted {
                Interpretation::Unchanged => kind(text),
                Interpretation::Rewritten(Datum::Bytes(text)) => kind(&text),
                _ => None,
            };
        let date = || {
            kind_after(
                interpret_date(text, self.date_format.as_ref(), self.notation.date_order),
                date_kind,
            )
        };
        // A leading plus sign or a space usually belongs to a phone number.
        let is_code = text.starts_with(b"+") || text.contains(&b' ');
        let number = || kind_after(interpret_number(text, &self.notation), number_kind).filter(|_| !is_code);
        match text {
            [] => InferredKind::Empty,
            _ if truth(text, false).is_some() => InferredKind::Boolean,
            _ => {
                let formatted = self.date_format.as_ref().and_then(|_| date());
                let kind = formatted
                    .or_else(number)
                    .or_else(date)
                    .or_else(|| time_kind(text));
                kind.unwrap_or(InferredKind::Text)
            }
        }
    }

    /// Returns the SQL type of each column. Unless `is_complete` is set, the types leave room for the records
    /// that were not seen.
    pub fn types(&self, is_complete: bool) -> Vec<String> {
        let mut room = ROW_CHARS;
        let precise = |name: &str, fsp: usize| match fsp {
            0 => name.to_owned(),
            _ => format!("{name}({fsp})"),
        };
        let type_of = |&(kind, bytes): &(InferredKind, usize)| match kind {
            InferredKind::Boolean => "BOOLEAN".into(),
            InferredKind::Exact {
                whole: ..=9,
                scale: 0,
            } if is_complete => "INT".into(),
            InferredKind::Exact {
                whole: ..=18,
                scale: 0,
            } => "BIGINT".into(),
            InferredKind::Exact { whole, scale } if whole + scale <= 60 && scale <= 30 => {
                format!(
                    "DECIMAL({},{scale})",
                    (whole + scale + 4).max(if is_complete { 10 } else { 18 })
                )
            }
            InferredKind::Double => "DOUBLE".into(),
            InferredKind::Date => "DATE".into(),
            InferredKind::DateTime { fsp } => precise("DATETIME", fsp),
            InferredKind::Time { fsp } => precise("TIME", fsp),
            InferredKind::Empty | InferredKind::Text | InferredKind::Exact { .. } => {
                let bytes = if is_complete { bytes } else { (4 * bytes).max(255) };
                match VARCHAR_CHARS
                    .into_iter()
                    .find(|chars| (bytes..=room).contains(chars))
                {
                    Some(chars) => {
                        room -= chars;
                        format!("VARCHAR({chars})")
                    }
                    None if bytes <= 65_535 => "TEXT".into(),
                    None => "LONGTEXT".into(),
                }
            }
        };
        self.columns.iter().map(type_of).collect()
    }
}

fn is_digits(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_digit)
}

fn number_kind(text: &[u8]) -> Option<InferredKind> {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let mut parts = unsigned.splitn(2, |byte| *byte == b'.');
    let (whole, fraction) = (parts.next()?, parts.next().unwrap_or_default());
    // A number with a leading zero is a code, such as a postal code, and would lose that zero.
    if matches!(whole, [b'0', b'0'..=b'9', ..]) || whole.len() + fraction.len() == 0 {
        return None;
    }
    if is_digits(whole) && is_digits(fraction) {
        return Some(InferredKind::Exact {
            whole: whole.len(),
            scale: fraction.len(),
        });
    }
    // Text such as `12E4` is more often a code than a number.
    let is_scientific = unsigned.iter().any(|byte| b".+-".contains(byte));
    let number: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    (is_scientific && number.is_finite()).then_some(InferredKind::Double)
}

/// Returns the number of digits after the decimal point of a time, up to the maximum precision.
fn fraction_digits(time: &[u8]) -> usize {
    let fraction = time.iter().skip_while(|byte| **byte != b'.').skip(1);
    fraction.take_while(|byte| byte.is_ascii_digit()).count().min(6)
}

fn date_kind(text: &[u8]) -> Option<InferredKind> {
    let (date, time) = text.split_at_checked(10)?;
    let parsed = Time::parse(text, TimeKind::DateTime, 6, DateFlags::STRICT).ok()?;
    let is_valid = date[4] == b'-' && !parsed.truncated && parsed.time.check(DateFlags::STRICT).is_ok();
    is_valid.then(|| match time {
        [] => InferredKind::Date,
        _ => InferredKind::DateTime {
            fsp: fraction_digits(time),
        },
    })
}

fn time_kind(text: &[u8]) -> Option<InferredKind> {
    let [
        b'0'..=b'2',
        b'0'..=b'9',
        b':',
        b'0'..=b'5',
        b'0'..=b'9',
        b':',
        b'0'..=b'5',
        b'0'..=b'9',
        rest @ ..,
    ] = text
    else {
        return None;
    };
    let is_time = rest.is_empty() || rest.strip_prefix(b".").is_some_and(is_digits);
    is_time.then(|| InferredKind::Time {
        fsp: fraction_digits(rest),
    })
}

/// Returns the column definitions of a CREATE TABLE statement, in parentheses. A column whose name is missing
/// or repeated is named after its position.
pub fn column_definitions(names: &[String], types: &[String]) -> String {
    let mut taken = HashSet::new();
    let definition = |(at, sql_type): (usize, &String)| {
        let words: Vec<&str> = names
            .get(at)
            .map_or("", String::as_str)
            .split_whitespace()
            .collect();
        let letters = words.join(" ");
        let letters = letters
            .chars()
            .filter(|letter| !letter.is_control() && letter.len_utf8() < 4);
        let mut name = letters
            .take(MAX_NAME_CHARS)
            .collect::<String>()
            .trim_end()
            .to_owned();
        let mut number = at + 1;
        while name_key(&name).is_empty() || !taken.insert(name_key(&name)) {
            name = format!("column_{number}");
            number += types.len();
        }
        format!("  {} {sql_type}", identifier(&name))
    };
    let definitions: Vec<String> = types.iter().enumerate().map(definition).collect();
    format!("(\n{}\n)", definitions.join(",\n"))
}
