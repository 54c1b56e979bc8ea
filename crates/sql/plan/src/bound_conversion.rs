//! Converts the value of a range bound to the type of the key column.

use std::cmp::Ordering;

use ilmenite_types::{Datum, Decimal, FieldType, Time, TimeKind, TypeCode};

use ilmenite_error::Result;
use ilmenite_expr::{Comparer, EvalContext, value as convert};

/// Returns the value of the column's type that is nearest to `value`, and its ordering relative to `value`.
/// Returns `None` if there is no reliable conversion.
pub(crate) fn to_column(
    value: &Datum,
    ty: &FieldType,
    comparer: &Comparer,
    ctx: &EvalContext,
) -> Result<Option<(Datum, Ordering)>> {
    let is_int = ty.is_integer() || matches!(ty.tp, TypeCode::Year | TypeCode::Bit);
    Ok(match comparer {
        Comparer::Int => Some(int_to_column(convert::to_i128(value, ctx)?, ty)),
        Comparer::IntAndText => {
            let exact = match value {
                Datum::Bytes(text) => convert::exact_number(text),
                other => Some(other.clone()),
            };
            match exact {
                Some(exact) => Some(decimal_to_int(&convert::to_decimal(&exact, ctx)?, ty)?),
                None => real_to_int(convert::to_f64(value, ctx)?, ty),
            }
        }
        Comparer::Decimal if is_int => Some(decimal_to_int(&convert::to_decimal(value, ctx)?, ty)?),
        Comparer::Decimal => Some(decimal_to_decimal(&convert::to_decimal(value, ctx)?, ty)),
        Comparer::Real if is_int => real_to_int(convert::to_f64(value, ctx)?, ty),
        Comparer::Real => real_to_real(convert::to_f64(value, ctx)?, ty),
        Comparer::Bytes(_) if ty.tp == TypeCode::Enum => {
            let name = convert::to_text(value);
            Some(match ty.member_number(&name) {
                // The ENUM has a member with an empty name, and an invalid ENUM value also reads as the empty
                // string. The bound would match two different stored values, so it cannot be converted.
                Some(_) if name.iter().all(|b| *b == b' ') => return Ok(None),
                Some(number) => (Datum::Enum(number), Ordering::Equal),
                // An invalid ENUM value is stored as index 0, which reads as the empty string.
                None if name.iter().all(|b| *b == b' ') => (Datum::Enum(0), Ordering::Equal),
                None => (Datum::Enum(0), Ordering::Less),
            })
        }
        Comparer::Bytes(_) => match value {
            Datum::Bytes(_) => Some((value.clone(), Ordering::Equal)),
            other => Some((Datum::Bytes(convert::to_text(other)), Ordering::Equal)),
        },
        Comparer::Time => convert::to_time(value, ctx)?.map(|time| time_to_column(time, ty)),
        Comparer::Duration => {
            convert::to_duration(value, ctx)?.map(|d| (Datum::Duration(d), Ordering::Equal))
        }
        Comparer::Json => None,
    })
}

fn decimal_to_int(decimal: &Decimal, ty: &FieldType) -> Result<(Datum, Ordering)> {
    let floor = decimal.floor()?;
    let whole = match floor.to_i64() {
        Ok(n) => i128::from(n),
        Err(_) => match floor.to_u64() {
            Ok(n) => i128::from(n),
            Err(_) if floor.is_negative() => i128::from(i64::MIN) - 1,
            Err(_) => i128::from(u64::MAX) + 1,
        },
    };
    let (column, order) = int_to_column(whole, ty);
    let exact = floor.cmp(decimal).is_eq();
    let order = if order.is_eq() && !exact {
        Ordering::Less
    } else {
        order
    };
    Ok((column, order))
}

fn decimal_to_decimal(decimal: &Decimal, ty: &FieldType) -> (Datum, Ordering) {
    let (precision, scale) = (ty.flen.clamp(1, 65) as u8, ty.decimal.clamp(0, 30) as u8);
    match decimal.fit(precision, scale) {
        Ok(fitted) => {
            let order = fitted.cmp(decimal);
            (Datum::Decimal(fitted), order)
        }
        Err(_) => {
            let max = Decimal::max_value(precision, scale);
            if decimal.is_negative() {
                (Datum::Decimal(max.negated()), Ordering::Greater)
            } else {
                (Datum::Decimal(max), Ordering::Less)
            }
        }
    }
}

fn real_to_int(real: f64, ty: &FieldType) -> Option<(Datum, Ordering)> {
    // Beyond this magnitude (about 2^53), several integers convert to the same double.
    if real.is_nan() || real.abs() >= 9e15 {
        return None;
    }
    let (column, order) = int_to_column(real.floor() as i128, ty);
    let order = if order.is_eq() && real.floor() != real {
        Ordering::Less
    } else {
        order
    };
    Some((column, order))
}

fn real_to_real(real: f64, ty: &FieldType) -> Option<(Datum, Ordering)> {
    if ty.tp == TypeCode::Double {
        return Some((Datum::Double(real), Ordering::Equal));
    }
    let nearest = real as f32;
    let order = f64::from(nearest).partial_cmp(&real)?;
    nearest.is_finite().then_some((Datum::Float(nearest), order))
}

fn time_to_column(time: Time, ty: &FieldType) -> (Datum, Ordering) {
    let kind = match ty.tp {
        TypeCode::Date => TimeKind::Date,
        TypeCode::Timestamp => TimeKind::Timestamp,
        _ => TimeKind::DateTime,
    };
    // Conversion to DATE drops the time of day, so the result may be less than the original value.
    let order = if kind == TimeKind::Date && time.time_of_day().micros() != 0 {
        Ordering::Less
    } else {
        Ordering::Equal
    };
    (Datum::Time(time.with_kind(kind)), order)
}

/// Clamps `n` to the range of a BIGINT with the column's signedness, or to the range of a BIT column. Also
/// returns the ordering of the result relative to `n`.
fn int_to_column(n: i128, ty: &FieldType) -> (Datum, Ordering) {
    let is_bits = ty.tp == TypeCode::Bit;
    let (min, max) = if is_bits {
        (0, (1 << ty.flen.clamp(1, 64)) - 1)
    } else if ty.is_unsigned() {
        (0, i128::from(u64::MAX))
    } else {
        (i128::from(i64::MIN), i128::from(i64::MAX))
    };
    let clamped = n.clamp(min, max);
    let datum = if is_bits {
        Datum::Bit(clamped as u64)
    } else if ty.is_unsigned() {
        Datum::UInt(clamped as u64)
    } else {
        Datum::Int(clamped as i64)
    };
    (datum, clamped.cmp(&n))
}
