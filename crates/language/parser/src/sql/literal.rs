//! Literals and units of time.

use std::borrow::Cow;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Literal {
    Null,
    Bool(bool),
    /// A number as written, without a sign.
    Number(String),
    String(String),
    /// A quoted string that is not valid UTF-8.  
    Bytes(Vec<u8>),
    /// An even number of hexadecimal digits.
    Hex(String),
    /// Binary digits.
    Bits(String),
}

impl Literal {
    /// Returns the bytes of a string, hexadecimal or bit literal.
    pub fn bytes(&self) -> Option<Cow<'_, [u8]>> {
        Some(match self {
            Literal::Null | Literal::Bool(_) | Literal::Number(_) => return None,
            Literal::String(text) => text.as_bytes().into(),
            Literal::Bytes(bytes) => bytes.into(),
            Literal::Hex(digits) => hex::decode(digits).ok()?.into(),
            Literal::Bits(digits) => {
                let byte = |bits: &[u8]| bits.iter().fold(0u8, |byte, bit| byte << 1 | (bit & 1));
                digits.as_bytes().rchunks(8).rev().map(byte).collect()
            }
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TemporalKind {
    Date,
    Time,
    Timestamp,
}

/// One of MySQL's interval units.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeUnit(&'static str);

impl TimeUnit {
    const NAMES: [&str; 20] = [
        "MICROSECOND",
        "SECOND",
        "MINUTE",
        "HOUR",
        "DAY",
        "WEEK",
        "MONTH",
        "QUARTER",
        "YEAR",
        "SECOND_MICROSECOND",
        "MINUTE_MICROSECOND",
        "MINUTE_SECOND",
        "HOUR_MICROSECOND",
        "HOUR_SECOND",
        "HOUR_MINUTE",
        "DAY_MICROSECOND",
        "DAY_SECOND",
        "DAY_MINUTE",
        "DAY_HOUR",
        "YEAR_MONTH",
    ];

    /// Finds a unit, ignoring case and ODBC's prefix `SQL_TSI_`.
    pub fn by_name(name: &str) -> Option<TimeUnit> {
        let name = match name.split_at_checked(8) {
            Some((prefix, rest)) if prefix.eq_ignore_ascii_case("SQL_TSI_") => rest,
            _ => name,
        };
        Self::NAMES
            .into_iter()
            .find(|known| known.eq_ignore_ascii_case(name))
            .map(TimeUnit)
    }

    /// Returns the name in uppercase, such as `DAY_HOUR`.
    pub fn name(self) -> &'static str {
        self.0
    }
}
