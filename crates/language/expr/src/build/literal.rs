//! Compiles literals.

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::cast::{characters, hex_of};
use ilmenite_kernel::mode::SqlMode;
use ilmenite_kernel::{types, value};
use ilmenite_types::{Collation, Datum, Decimal, Duration, TimeKind};
use sqlparser::ast::{DataType, Expr as Ast, Ident, TypedString, Value};

use super::ExprBuilder;
use crate::node::{Coercibility, ConstantOrigin, Expr, Op};
use crate::scope::ColumnName;
use crate::typing::cast;

impl ExprBuilder<'_> {
    pub(super) fn value(&mut self, value: &Value) -> Result<Expr> {
        match value {
            Value::Number(text, _) => number(text),
            Value::SingleQuotedString(text) => Ok(self.string(text)),
            Value::DoubleQuotedString(text) if self.options.sql_mode.has(SqlMode::ANSI_QUOTES) => self
                .column(&ColumnName {
                    schema: None,
                    table: None,
                    column: text,
                }),
            Value::DoubleQuotedString(text) => Ok(self.string(text)),
            Value::NationalStringLiteral(text) => Ok(literal(text.as_bytes(), Collation::UTF8MB3_GENERAL_CI)),
            Value::HexStringLiteral(digits) => hex(digits),
            Value::SingleQuotedByteStringLiteral(bits) | Value::DoubleQuotedByteStringLiteral(bits) => {
                bit_string(bits)
            }
            Value::Boolean(b) => Ok(Expr::truth(*b)),
            Value::Null => Ok(Expr::null()),
            Value::Placeholder(text) => {
                let index = text
                    .strip_prefix('?')
                    .filter(|n| !n.is_empty())
                    .map_or(Ok(0), str::parse)
                    .map_err(|_| Error::syntax(format!("'{text}'")))?;
                self.scope.parameter(index)
            }
            other => Err(Error::syntax(format!("'{other}'"))),
        }
    }

    /// Builds a string literal in the connection's collation. Characters that the connection's character set
    /// cannot represent are lost.
    pub(super) fn string(&self, text: &str) -> Expr {
        let collation = self.options.collation;
        match collation.charset().is_kept() {
            true => literal(text.as_bytes(), collation),
            false => literal(&collation.charset().narrow(text.as_bytes()), collation),
        }
    }

    /// Compiles a literal with a character set introducer, such as `_utf8mb4'…'`.
    pub(super) fn introduced(&mut self, prefix: &Ident, value: &Ast) -> Result<Expr> {
        let name = prefix.value.trim_start_matches('_');
        let collation = self.options.collation_of_charset(name)?;
        let charset = collation.charset();
        let bytes = match value {
            Ast::Value(v) => match &v.value {
                Value::SingleQuotedString(text) | Value::DoubleQuotedString(text) => {
                    Bytes::copy_from_slice(text.as_bytes())
                }
                other => match self.value(other)?.op {
                    Op::Const {
                        value: Datum::Bytes(b),
                        ..
                    } => b,
                    _ => return Err(Error::syntax(format!("'{prefix}'"))),
                },
            },
            _ => return Err(Error::syntax(format!("'{prefix}'"))),
        };
        if collation.is_binary() {
            return Ok(literal(&bytes, collation));
        }
        match characters(&bytes, charset) {
            Some(text) => Ok(literal(&text, collation)),
            None => Err(Error::invalid_character_string(charset.name, hex_of(&bytes))),
        }
    }

    /// Compiles a temporal literal: `DATE '…'`, `TIME '…'` or `TIMESTAMP '…'`.
    pub(super) fn typed_string(&mut self, typed: &TypedString) -> Result<Expr> {
        let text = match &typed.value.value {
            Value::SingleQuotedString(text) | Value::DoubleQuotedString(text) => text.as_bytes(),
            other => return Err(Error::syntax(format!("'{other}'"))),
        };
        let flags = value::date_flags(self.options.sql_mode);
        let fsp = fraction_digits(text);
        let incorrect = |kind: &str| Error::wrong_value(kind, value::shown(text));
        match &typed.data_type {
            DataType::Date => {
                let parsed = ilmenite_types::Time::parse(text, TimeKind::Date, 0, flags);
                let time = parsed
                    .ok()
                    .filter(|p| !p.truncated)
                    .ok_or_else(|| incorrect("DATE"))?;
                Ok(Expr::constant(Datum::Time(time.time), types::date()))
            }
            DataType::Timestamp(..) | DataType::Datetime(_) => {
                let parsed = ilmenite_types::Time::parse(text, TimeKind::DateTime, fsp, flags);
                let parsed = parsed
                    .ok()
                    .filter(|p| !p.truncated)
                    .ok_or_else(|| incorrect("DATETIME"))?;
                if parsed.offset_seconds.is_some() {
                    // A literal with a UTC offset must be converted to the session time zone, which is known
                    // only at run time.
                    let text = Expr::constant(Datum::Bytes(Bytes::copy_from_slice(text)), types::ascii(40));
                    return Ok(cast::implicit(text, types::datetime(fsp.into())));
                }
                Ok(Expr::constant(
                    Datum::Time(parsed.time),
                    types::datetime(fsp.into()),
                ))
            }
            DataType::Time(..) => {
                let parsed = Duration::parse(text, fsp);
                let parsed = parsed
                    .ok()
                    .filter(|p| !p.truncated && !p.overflow)
                    .ok_or_else(|| incorrect("TIME"))?;
                Ok(Expr::constant(
                    Datum::Duration(parsed.duration),
                    types::time(fsp.into()),
                ))
            }
            other => Err(Error::syntax(format!("'{other}'"))),
        }
    }
}

fn literal(bytes: &[u8], collation: Collation) -> Expr {
    let flen = if collation.is_binary() || bytes.is_ascii() {
        bytes.len()
    } else {
        String::from_utf8_lossy(bytes).chars().count()
    };
    let ty = types::string(flen.min(i32::MAX as usize) as i32, collation);
    Expr::constant(Datum::Bytes(Bytes::copy_from_slice(bytes)), ty)
}

/// Returns the number of fractional second digits in a temporal literal, from 0 to 6.
fn fraction_digits(text: &[u8]) -> u8 {
    match text.iter().rposition(|b| *b == b'.') {
        Some(at) => text[at + 1..]
            .iter()
            .take_while(|b| b.is_ascii_digit())
            .count()
            .min(6) as u8,
        None => 0,
    }
}

fn number(text: &str) -> Result<Expr> {
    if text.contains(['e', 'E']) {
        let value: f64 = text.parse().map_err(|_| Error::syntax(format!("'{text}'")))?;
        if !value.is_finite() {
            return Err(Error::illegal_value_for_type("double", text));
        }
        return Ok(Expr::constant(Datum::Double(value), types::double()));
    }
    let flen = text.len().min(i32::MAX as usize) as i32;
    if !text.contains('.') {
        if let Ok(n) = text.parse::<i64>() {
            return Ok(Expr::constant(Datum::Int(n), types::int(flen)));
        }
        if let Ok(n) = text.parse::<u64>() {
            return Ok(Expr::constant(Datum::UInt(n), types::uint(flen)));
        }
    }
    let parsed = Decimal::parse_prefix(text.as_bytes());
    if !parsed.complete {
        return Err(Error::syntax(format!("'{text}'")));
    }
    let value = parsed.value;
    let ty = types::decimal(i32::from(value.precision()), i32::from(value.scale()));
    if parsed.overflow {
        // A literal that overflows DECIMAL becomes the largest decimal. Compile it as a cast from a string,
        // so that warning 1292 is raised when it is evaluated.
        let digits = text.trim_start_matches('0').trim_end_matches('.');
        return Ok(cast::long_literal(digits.into(), ty));
    }
    if cast::is_rounded_literal(text.as_bytes()) {
        return Ok(match text.parse::<f64>() {
            // The 30 fractional digits of a DECIMAL would keep fewer significant digits than a DOUBLE does.
            Ok(tiny) if tiny < 1e-15 => Expr::constant(Datum::Double(tiny), types::double()),
            _ => cast::long_literal(text.into(), ty),
        });
    }
    Ok(Expr::constant(Datum::Decimal(value), ty))
}

fn hex_literal(bytes: Vec<u8>) -> Expr {
    let ty = types::binary(bytes.len().min(i32::MAX as usize) as i32);
    Expr {
        op: Op::Const {
            value: Datum::Bytes(bytes.into()),
            written: ConstantOrigin::Hex,
        },
        args: Vec::new(),
        ty,
        coercibility: Coercibility::Coercible,
        text_form: Default::default(),
    }
}

fn hex(digits: &str) -> Result<Expr> {
    let padded = if digits.len() % 2 == 1 {
        format!("0{digits}")
    } else {
        digits.to_string()
    };
    hex::decode(padded)
        .map(hex_literal)
        .map_err(|_| Error::syntax(format!("'{digits}'")))
}

fn bit_string(bits: &str) -> Result<Expr> {
    if !bits.bytes().all(|b| matches!(b, b'0' | b'1')) {
        return Err(Error::syntax(format!("'{bits}'")));
    }
    let mut bytes = vec![0u8; bits.len().div_ceil(8)];
    for (at, bit) in bits.bytes().rev().enumerate() {
        if bit == b'1' {
            let last = bytes.len() - 1;
            bytes[last - at / 8] |= 1 << (at % 8);
        }
    }
    Ok(hex_literal(bytes))
}
