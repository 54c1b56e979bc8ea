//! Converts the constants of a pushed-down predicate to the type of the column that they are compared with.
//!
//! The coprocessor performs no casts. A constant is converted here, once, by the functions that local
//! evaluation would call for each row. If that raises an error or a warning, the predicate stays local.

use ilmenite_error::Result;
use ilmenite_expr::{Comparer, EvalContext, Expr, Op, value};
use ilmenite_types::{Collation, Datum, Decimal, FieldType, Time, TimeKind, TypeCode};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::expr_analysis::{is_fixed, walk};

/// Every integer of a smaller magnitude is exact as a double.
const EXACT_INTEGERS: f64 = (1u64 << 53) as f64;
/// Decimals with at most this many digits remain distinct when they are converted to doubles.
const EXACT_DIGITS: u8 = 15;

/// The way in which the coprocessor compares the values of an operand.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Domain {
    Integer,
    Decimal {
        precision: u8,
    },
    Real,
    Text(Collation),
    DateTime,
    /// A TIMESTAMP, which the coprocessor compares in UTC, and this node in the session's time zone.
    Timestamp,
    Duration,
}

impl Domain {
    pub(super) fn of(ty: &FieldType) -> Option<Domain> {
        Some(match ty.tp {
            _ if ty.array => return None,
            _ if ty.is_integer() => Domain::Integer,
            TypeCode::Year | TypeCode::Bit | TypeCode::Enum | TypeCode::Set => Domain::Integer,
            TypeCode::NewDecimal => Domain::Decimal {
                precision: ty.decimal_shape().0,
            },
            TypeCode::Float | TypeCode::Double => Domain::Real,
            TypeCode::Date | TypeCode::DateTime => Domain::DateTime,
            TypeCode::Timestamp => Domain::Timestamp,
            TypeCode::Duration => Domain::Duration,
            _ if ty.is_string() => Domain::Text(ty.collation),
            _ => return None,
        })
    }

    /// Returns whether the coprocessor orders two values of this domain as `comparer` does.
    pub(super) fn is_ordered_by(self, comparer: &Comparer, eval: &EvalContext) -> bool {
        match (self, comparer) {
            (Domain::Integer, Comparer::Int)
            | (Domain::Decimal { .. }, Comparer::Decimal)
            | (Domain::Real, Comparer::Real)
            | (Domain::DateTime, Comparer::Time)
            | (Domain::Duration, Comparer::Duration) => true,
            (Domain::Text(own), Comparer::Bytes(collation)) => own.has_keys_of(*collation),
            // Local time and UTC order differently when the clocks are set back.
            (Domain::Timestamp, Comparer::Time) => {
                eval.time_zone.following(Timestamp::UNIX_EPOCH).next().is_none()
            }
            _ => false,
        }
    }
}

/// A constant in the domain of an operand.
pub(super) enum Converted {
    Exact(Datum),
    /// The floor of a fractional constant that is compared with an integer operand, such as 2 for `n < 2.5`.
    Above(Datum),
}

/// Runs `work`, and returns `None` if it fails or raises a warning. The warnings are discarded.
pub(super) fn silently<T>(eval: &EvalContext, work: impl FnOnce() -> Result<T>) -> Option<T> {
    let mark = eval.warnings.mark();
    let result = work();
    let has_warned = eval.warnings.mark() != mark;
    eval.warnings.back_to(&mark);
    result.ok().filter(|_| !has_warned)
}

/// Returns whether evaluating `expr` ahead of the scan is cheap, has no effect, and needs nothing but a row.
pub(super) fn is_self_contained(expr: &Expr) -> bool {
    let mut has_subquery = false;
    walk(expr, &mut |node| {
        has_subquery |= matches!(node.op, Op::Subquery { .. })
    });
    !has_subquery && !expr.has_outer() && !expr.is_volatile() && !expr.may_be_long()
}

/// Returns the value of an expression that is the same for every row of the statement.
pub(super) fn value_of(expr: &Expr, eval: &EvalContext) -> Option<Datum> {
    if !is_fixed(expr) || !is_self_contained(expr) {
        return None;
    }
    silently(eval, || expr.eval_exact(&[], eval))
}

/// Converts a constant that `comparer` compares with an operand of `domain`.
pub(super) fn convert(
    constant: Datum,
    domain: Domain,
    comparer: &Comparer,
    eval: &EvalContext,
) -> Option<Converted> {
    let converted = match (domain, comparer, &constant) {
        (_, _, Datum::Null) | (Domain::Integer, Comparer::Int, Datum::Int(_) | Datum::UInt(_)) => constant,
        (Domain::Integer, ..) => return floor(&exact_number(&constant, comparer, eval)?),
        (Domain::Decimal { precision }, Comparer::Real, _) if precision > EXACT_DIGITS => return None,
        (Domain::Decimal { .. }, ..) => Datum::Decimal(exact_number(&constant, comparer, eval)?),
        (Domain::Real, Comparer::Real, _) => {
            let number = silently(eval, || value::to_f64(&constant, eval));
            Datum::Double(number.filter(|number| number.is_finite())?)
        }
        (Domain::Text(collation), _, Datum::Bytes(text)) => {
            let is_valid = collation.has_text_as_key() || std::str::from_utf8(text).is_ok();
            (is_valid && domain.is_ordered_by(comparer, eval)).then_some(constant)?
        }
        (Domain::DateTime | Domain::Timestamp, Comparer::Time, _) => {
            let time = silently(eval, || value::to_time(&constant, eval))??;
            let time = time.with_kind(TimeKind::DateTime).with_fsp(6);
            match domain {
                Domain::Timestamp => Datum::Time(in_utc(time, &eval.time_zone)?),
                _ => Datum::Time(time),
            }
        }
        (Domain::Duration, Comparer::Duration, _) => {
            Datum::Duration(silently(eval, || value::to_duration(&constant, eval))??)
        }
        _ => return None,
    };
    Some(Converted::Exact(converted))
}

/// Returns a decimal that compares with integers and short decimals as the constant does under `comparer`.
fn exact_number(constant: &Datum, comparer: &Comparer, eval: &EvalContext) -> Option<Decimal> {
    let decimal = |number: &Datum| silently(eval, || value::to_decimal(number, eval));
    match (comparer, constant) {
        (Comparer::IntAndText, Datum::Bytes(text)) => decimal(&value::exact_number(text)?),
        (Comparer::Decimal, _) => decimal(constant),
        // Rounding to a double preserves the order, and the shortest decimal for a double rounds back to it.
        (Comparer::Real, _) => {
            let number = silently(eval, || value::to_f64(constant, eval))?;
            let shortest = Decimal::from_f64(number).ok()?;
            (number.abs() < EXACT_INTEGERS && shortest.to_f64() == number).then_some(shortest)
        }
        _ => None,
    }
}

fn floor(number: &Decimal) -> Option<Converted> {
    let number = number.normalized();
    let (unscaled, unit) = (number.to_unscaled()?, 10i128.checked_pow(number.scale().into())?);
    let floor = unscaled.div_euclid(unit);
    let integer = match i64::try_from(floor) {
        Ok(signed) => Datum::Int(signed),
        Err(_) => Datum::UInt(u64::try_from(floor).ok()?),
    };
    Some(match unscaled % unit {
        0 => Converted::Exact(integer),
        _ => Converted::Above(integer),
    })
}

/// Converts a local time to UTC. Returns `None` if it occurs twice or never in `zone`. For any other time,
/// exactly the earlier instants have an earlier local time.
fn in_utc(time: Time, zone: &TimeZone) -> Option<Time> {
    match time.again(zone) {
        Some(_) => None,
        None => time.convert_zone(zone, &TimeZone::UTC).ok(),
    }
}
