//! Parses the arguments of CAST and CONVERT, which allow fewer types than a column definition.

use ilmenite_error::Error;
use ilmenite_types::{FixedBinaryType, GeometryType};

use super::operator::{charset_name, expr};
use crate::column::charset_words;
use crate::cursor::{Cursor, Parse, unsupported};
use crate::sql::{Cast, CastType, Expr};
use crate::token::Symbol;

/// The largest precisions, in bits, for which `FLOAT(p)` is a FLOAT and a DOUBLE.
const FLOAT_BITS: u64 = 24;
const DOUBLE_BITS: u64 = 53;

pub(super) fn cast_to(operand: Expr, target: CastType) -> Expr {
    Expr::Cast(Box::new(Cast {
        operand,
        target,
        array: false,
        time_zone: None,
    }))
}

pub(super) fn cast(c: &mut Cursor) -> Parse<Expr> {
    let operand = expr(c)?;
    if !c.word("AT") {
        c.expect_word("AS")?;
        return cast_end(c, operand);
    }
    if c.word("LOCAL") {
        return unsupported("AT LOCAL");
    }
    c.expect_words(&["TIME", "ZONE"])?;
    c.word("INTERVAL");
    let time_zone = Some(c.string()?);
    c.expect_words(&["AS", "DATETIME"])?;
    Ok(Expr::Cast(Box::new(Cast {
        operand,
        target: CastType::DateTime(length(c)?),
        array: false,
        time_zone,
    })))
}

pub(super) fn convert(c: &mut Cursor) -> Parse<Expr> {
    let operand = expr(c)?;
    if c.word("USING") {
        return using_charset(c, operand);
    }
    c.expect(Symbol::Comma)?;
    cast_end(c, operand)
}

pub(super) fn using_charset(c: &mut Cursor, operand: Expr) -> Parse<Expr> {
    Ok(Expr::ConvertUsing {
        operand: Box::new(operand),
        charset: charset_name(c)?,
    })
}

/// Parses `type [ARRAY]`.
pub(super) fn cast_end(c: &mut Cursor, operand: Expr) -> Parse<Expr> {
    Ok(Expr::Cast(Box::new(Cast {
        operand,
        target: cast_type(c)?,
        array: c.word("ARRAY"),
        time_zone: None,
    })))
}

fn length(c: &mut Cursor) -> Parse<Option<u64>> {
    c.peek_symbol(Symbol::LParen)
        .then(|| c.parenthesized(Cursor::unsigned))
        .transpose()
}

pub(super) fn cast_type(c: &mut Cursor) -> Parse<CastType> {
    const NAMES: &[&str] = &[
        "SIGNED",
        "UNSIGNED",
        "BINARY",
        "CHAR",
        "CHARACTER",
        "NATIONAL",
        "NCHAR",
        "DATE",
        "TIME",
        "DATETIME",
        "YEAR",
        "VECTOR",
        "UUID",
        "INET4",
        "INET6",
        "DECIMAL",
        "DEC",
        "REAL",
        "DOUBLE",
        "FLOAT8",
        "FLOAT",
        "FLOAT4",
        "JSON",
    ];
    let Some(name) = c.any_word(NAMES) else {
        let is_spatial = c.peek_word("GEOMETRYCOLLECTION")
            || GeometryType::ALL.iter().any(|kind| c.peek_word(kind.name()));
        c.require(is_spatial && !c.peek_word("GEOMETRY"))?;
        return unsupported("CAST to a spatial type");
    };
    Ok(match name {
        "SIGNED" | "UNSIGNED" => {
            c.any_word(&["INT", "INTEGER", "INT4"]);
            if name == "SIGNED" {
                CastType::Signed
            } else {
                CastType::Unsigned
            }
        }
        "BINARY" => CastType::Binary(length(c)?),
        "CHAR" | "CHARACTER" => char_type(c)?,
        "NATIONAL" | "NCHAR" => {
            if name == "NATIONAL" {
                c.expect_any_word(&["CHAR", "CHARACTER"])?;
            }
            CastType::Char {
                length: length(c)?,
                charset: Some("utf8mb3".into()),
                binary: false,
            }
        }
        "DATE" => CastType::Date,
        "TIME" => CastType::Time(length(c)?),
        "DATETIME" => CastType::DateTime(length(c)?),
        "YEAR" => CastType::Year,
        "VECTOR" => {
            crate::column::vector_element(c)?;
            CastType::Vector(length(c)?)
        }
        "UUID" => CastType::FixedBinary(FixedBinaryType::Uuid),
        "INET4" => CastType::FixedBinary(FixedBinaryType::Inet4),
        "INET6" => CastType::FixedBinary(FixedBinaryType::Inet6),
        "DECIMAL" | "DEC" if c.peek_symbol(Symbol::LParen) => c.parenthesized(|c| {
            Ok(CastType::Decimal {
                precision: Some(c.unsigned()?),
                scale: c.comma().then(|| c.unsigned()).transpose()?,
            })
        })?,
        "DECIMAL" | "DEC" => CastType::Decimal {
            precision: None,
            scale: None,
        },
        "REAL" if c.mode.real_as_float => CastType::Float,
        "REAL" => CastType::Double,
        "DOUBLE" | "FLOAT8" => {
            c.word("PRECISION");
            CastType::Double
        }
        "FLOAT" | "FLOAT4" => match length(c)?.unwrap_or(0) {
            0..=FLOAT_BITS => CastType::Float,
            bits if bits <= DOUBLE_BITS || c.is_old() => CastType::Double,
            bits => return Err(Error::too_big_precision(bits, "CAST", DOUBLE_BITS).into()),
        },
        _ => CastType::Json,
    })
}

/// Parses the length and the attributes after CHAR. BINARY may precede or follow the character set.
fn char_type(c: &mut Cursor) -> Parse<CastType> {
    let length = length(c)?;
    if c.word("BYTE") {
        return Ok(CastType::Binary(length));
    }
    let binary = c.word("BINARY");
    let charset = match c.any_word(&["ASCII", "UNICODE"]) {
        Some("ASCII") => Some("latin1".into()),
        Some(_) => Some("ucs2".into()),
        None => charset_words(c).then(|| charset_name(c)).transpose()?,
    };
    Ok(CastType::Char {
        length,
        charset,
        binary: binary || c.word("BINARY"),
    })
}
