//! Compiles literals.

use std::borrow::Cow;

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::cast::{characters, hex_of};
use ilmenite_kernel::{types, value};
use ilmenite_parser::sql::{Literal, TemporalKind};
use ilmenite_types::{Collation, Datum, Decimal, Duration, TimeKind};

use super::ExprBuilder;
use crate::node::{Coercibility, ConstantOrigin, Expr, Op};
use crate::typing::cast;

impl ExprBuilder<'_> {
    pub(super) fn value(&mut self, value: &Literal) -> Result<Expr> {
        match value {
            Literal::Number(text) => number(text),
            Literal::String(text) => Ok(self.string(text)),
            Literal::Bytes(bytes) => {
                Ok(literal(bytes, types::DEFAULT_COLLATION).with_text_form(crate::TextForm::Invalid))
            }
            Literal::Hex(_) | Literal::Bits(_) => Ok(hex_literal(bytes_of(value)?.into_owned())),
            Literal::Bool(truth) => Ok(Expr::truth(*truth)),
            Literal::Null => Ok(Expr::null()),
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
    pub(super) fn introduced(&mut self, name: &str, value: &Literal) -> Result<Expr> {
        let collation = self.options.collation_of_charset(name)?;
        let charset = collation.charset();
        let bytes = Bytes::from(bytes_of(value)?.into_owned());
        if collation.is_binary() {
            return Ok(literal(&bytes, collation));
        }
        match characters(&bytes, charset) {
            Some(text) => Ok(literal(&text, collation)),
            None => Err(Error::invalid_character_string(charset.name, hex_of(&bytes))),
        }
    }

    /// Compiles a temporal literal: `DATE '…'`, `TIME '…'` or `TIMESTAMP '…'`.
    pub(super) fn temporal(&mut self, kind: TemporalKind, text: &[u8]) -> Result<Expr> {
        let flags = value::date_flags(self.options.sql_mode);
        let fsp = fraction_digits(text);
        let incorrect = |kind: &str| Error::wrong_value(kind, value::shown(text));
        match kind {
            TemporalKind::Date => {
                let parsed = ilmenite_types::Time::parse(text, TimeKind::Date, 0, flags);
                let time = parsed
                    .ok()
                    .filter(|p| !p.truncated)
                    .ok_or_else(|| incorrect("DATE"))?;
                Ok(Expr::constant(Datum::Time(time.time), types::date()))
            }
            TemporalKind::Timestamp => {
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
            TemporalKind::Time => {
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

fn bytes_of(literal: &Literal) -> Result<Cow<'_, [u8]>> {
    literal
        .bytes()
        .ok_or_else(|| Error::bug("the parser accepted a malformed string literal"))
}
