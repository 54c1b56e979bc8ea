//! A fast path for assigning well-formed strings to columns, which covers nearly all fields of an imported
//! file.
//!
//! It accepts only strings in the column's canonical format that fit the column. The result equals that of
//! `convert_for_column` in every SQL mode, but the conversion is done in place and costs about a fifth as
//! much.

use ilmenite_types::{DateFlags, Datum, Decimal, FieldType, Time, TimeKind, TypeCode};

use super::{int_limits, max_length};

/// The number of decimal digits that always fit in an `i64`.
const MAX_DIGITS: usize = 18;

/// A fast converter from well-formed strings to the type of one column.
#[derive(Debug, Clone, Copy)]
pub struct FastTextConverter(FastPathKind);

#[derive(Debug, Clone, Copy)]
enum FastPathKind {
    Integer {
        least: i128,
        greatest: i128,
    },
    Decimal {
        precision: usize,
        scale: usize,
    },
    Date,
    DateTime {
        fsp: u8,
    },
    Text {
        max_bytes: usize,
        is_padded: bool,
        is_utf8mb4: bool,
    },
    Nothing,
}

impl FastTextConverter {
    /// Creates a converter from strings of type `from` to the type `column`.
    pub fn new(from: &FieldType, column: &FieldType) -> FastTextConverter {
        let (precision, scale) = (column.flen as usize, column.decimal as usize);
        FastTextConverter(match column.tp {
            TypeCode::Tiny | TypeCode::Short | TypeCode::Int24 | TypeCode::Long | TypeCode::LongLong => {
                let (least, greatest) = int_limits(column);
                FastPathKind::Integer { least, greatest }
            }
            TypeCode::NewDecimal
                if !column.is_unsigned() && (1..=MAX_DIGITS).contains(&precision) && scale <= precision =>
            {
                FastPathKind::Decimal { precision, scale }
            }
            TypeCode::Date if column.decimal <= 0 => FastPathKind::Date,
            TypeCode::DateTime => FastPathKind::DateTime {
                fsp: column.decimal.clamp(0, 6) as u8,
            },
            _ if column.fixed_binary().is_some() => FastPathKind::Nothing,
            _ if column.is_string() && !column.collation.is_binary() && !from.collation.is_binary() => {
                FastPathKind::Text {
                    max_bytes: max_length(column),
                    is_utf8mb4: column.charset().name == "utf8mb4",
                    is_padded: column.tp == TypeCode::String,
                }
            }
            _ => FastPathKind::Nothing,
        })
    }

    /// Converts `value` in place. Returns `false` and leaves the value unchanged if the fast path does not
    /// apply.
    #[inline]
    pub fn convert(&self, value: &mut Datum) -> bool {
        let Datum::Bytes(text) = value else {
            return false;
        };
        match self.0 {
            FastPathKind::Integer { least, greatest } => match integer(text) {
                Some(number) if !(least..=greatest).contains(&i128::from(number)) => return false,
                Some(number) if least == 0 => *value = Datum::UInt(number as u64),
                Some(number) => *value = Datum::Int(number),
                None => return false,
            },
            FastPathKind::Decimal { precision, scale } => match unscaled(text, precision, scale) {
                Some(number) => *value = Datum::Decimal(Decimal::of_unscaled(number.into(), scale as u8)),
                None => return false,
            },
            FastPathKind::Date => match time(text, TimeKind::Date, 0) {
                Some(time) => *value = Datum::Time(time),
                None => return false,
            },
            FastPathKind::DateTime { fsp } => match time(text, TimeKind::DateTime, fsp) {
                Some(time) => *value = Datum::Time(time),
                None => return false,
            },
            FastPathKind::Text { .. } | FastPathKind::Nothing => return self.keeps(text),
        }
        true
    }

    /// Returns whether the column is certain to store `text` unchanged.
    #[inline]
    pub fn keeps(&self, text: &[u8]) -> bool {
        let FastPathKind::Text {
            max_bytes,
            is_padded,
            is_utf8mb4,
        } = self.0
        else {
            return false;
        };
        text.len() <= max_bytes
            && !(is_padded && text.ends_with(b" "))
            && (text.is_ascii() || (is_utf8mb4 && std::str::from_utf8(text).is_ok()))
    }
}

/// Parses a string of digits. The caller must ensure that it has at most `MAX_DIGITS` digits.
fn digits(text: &[u8]) -> Option<i64> {
    let add = |sum: i64, digit: &u8| digit.is_ascii_digit().then(|| sum * 10 + i64::from(digit - b'0'));
    text.iter().try_fold(0, add)
}

fn signed(text: &[u8]) -> (i64, &[u8]) {
    text.strip_prefix(b"-").map_or((1, text), |rest| (-1, rest))
}

/// Parses a string that consists only of digits and an optional leading minus sign.
pub(super) fn integer(text: &[u8]) -> Option<i64> {
    let (sign, text) = signed(text);
    (1..=MAX_DIGITS).contains(&text.len()).then_some(())?;
    Some(sign * digits(text)?)
}

/// Parses a decimal with an optional sign and fraction, and returns it multiplied by 10^`scale`. Returns
/// `None` if it does not fit exactly.
fn unscaled(text: &[u8], precision: usize, scale: usize) -> Option<i64> {
    let (sign, text) = signed(text);
    let point = text.iter().position(|byte| *byte == b'.');
    let (whole, fraction) = point.map_or((text, &[][..]), |at| (&text[..at], &text[at + 1..]));
    ((1..=precision - scale).contains(&whole.len()) && fraction.len() <= scale).then_some(())?;
    let power = |digits: usize| 10i64.pow(digits as u32);
    Some(sign * (digits(whole)? * power(scale) + digits(fraction)? * power(scale - fraction.len())))
}

/// Parses a valid calendar date in the format `YYYY-MM-DD`, or `YYYY-MM-DD hh:mm:ss` for a DATETIME.
fn time(text: &[u8], kind: TimeKind, fsp: u8) -> Option<Time> {
    let (date, rest) = text.split_first_chunk::<10>()?;
    let clock = match (kind, rest) {
        (TimeKind::Date, []) => b" 00:00:00",
        (TimeKind::DateTime, [b' ', _, _, b':', _, _, b':', _, _]) => rest,
        _ => return None,
    };
    (date[0] != b'0' && date[4] == b'-' && date[7] == b'-').then_some(())?;
    let field = |text: &[u8]| digits(text).map(|number| number as u16);
    let [year, month, day] = [field(&date[..4])?, field(&date[5..7])?, field(&date[8..])?];
    let [hour, minute, second] = [field(&clock[1..3])?, field(&clock[4..6])?, field(&clock[7..])?];
    Time::from_fields(
        kind,
        [year, month, day, hour, minute, second],
        0,
        fsp,
        DateFlags::STRICT,
    )
    .ok()
}

#[cfg(test)]
mod tests {
    use ilmenite_types::FieldFlags;

    use super::*;
    use crate::assign::convert_for_column;
    use crate::context::{EvalContext, StatementFacts};
    use crate::mode::SqlMode;

    /// Returns typical values, and variants of each with one character deleted, inserted or replaced.
    fn texts() -> Vec<Vec<u8>> {
        let usual = "0 -0 127 -128 255 2147483647 -999999999999999999 12.5 -0.00 999.99 9999999999999999.99 2024-02-29 \
                     1000-01-01 9999-12-31T23:59:59 2023-02-28T00:00:00 abc abcde";
        let mut texts = Vec::new();
        for text in usual.split(' ').map(|text| text.replace('T', " ").into_bytes()) {
            for (at, removed) in (0..=text.len()).flat_map(|at| [(at, 0), (at, 1)]) {
                let rest = text.get(at + removed..).unwrap_or_default();
                let put = ["", "0", "1", "3", "6", "9", "-", "+", ".", ":", " ", "e", "é"];
                texts.extend(put.map(|put| [&text[..at], put.as_bytes(), rest].concat()));
            }
        }
        texts
    }

    #[test]
    fn fast_path_matches_general_conversion_without_warnings() {
        use TypeCode::*;
        let from = FieldType::new(VarString);
        let modes = [
            0,
            SqlMode::TIME_TRUNCATE_FRACTIONAL | SqlMode::NO_ZERO_DATE | SqlMode::NO_ZERO_IN_DATE,
        ];
        let numbers = [
            (Tiny, 4, 0),
            (Long, 11, 0),
            (LongLong, 20, 0),
            (NewDecimal, 5, 2),
            (NewDecimal, 18, 2),
        ];
        let others = [
            (NewDecimal, 3, 0),
            (Date, 10, 0),
            (Date, -1, -1),
            (DateTime, 19, 0),
            (DateTime, 23, 3),
        ];
        let strings = [(String, 4, 0), (Varchar, 4, 0), (Blob, 4, 0)];
        for (tp, flen, decimal) in numbers.into_iter().chain(others).chain(strings) {
            let mut converted = 0;
            for (mode, is_unsigned) in modes.into_iter().flat_map(|mode| [(mode, false), (mode, true)]) {
                let mut column = FieldType::new(tp);
                (column.flen, column.decimal) = (flen, decimal);
                column.flags.set(FieldFlags::UNSIGNED, is_unsigned);
                let ctx = EvalContext::new(StatementFacts {
                    sql_mode: SqlMode(mode),
                    ..StatementFacts::default()
                });
                for text in texts() {
                    let text = Datum::Bytes(text.into());
                    let mut value = text.clone();
                    let expected = match FastTextConverter::new(&from, &column).convert(&mut value) {
                        true => convert_for_column(text.clone(), &from, &column, "c", &ctx).unwrap(),
                        false => text.clone(),
                    };
                    assert_eq!(
                        format!("{value:?}"),
                        format!("{expected:?}"),
                        "{text:?} as {column:?}"
                    );
                    assert_eq!(ctx.warnings.count(), 0, "{text:?} as {column:?}");
                    converted +=
                        usize::from(FastTextConverter::new(&from, &column).convert(&mut text.clone()));
                }
            }
            assert!(converted > 100, "{tp:?}: {converted}");
        }
    }
}
