//! Prepares comparisons of `FLOAT(M,D)` and `DOUBLE(M,D)` values.

use ilmenite_kernel::types;
use ilmenite_types::{FieldFlags, TypeCode};

use super::cast;
use super::compare::{convert, convert_both, is_column};
use crate::node::Expr;

/// Makes floating-point operands with a fixed scale compare at that scale (rule 5 of `settle`). The literal
/// 19.99 then matches 19.99 in a `FLOAT(7,2)` column, and a sum of `DOUBLE(7,2)` values equals its displayed
/// value.
///
/// MySQL compares with a tolerance of half a unit in the last digit. Ilmenite normalizes the values instead,
/// so that index lookups and hashing work. Table columns are left unconverted, for their indexes.
pub(super) fn by_fixed_digits(l: &mut Expr, r: &mut Expr) {
    if rounds_fraction(l) && r.ty.tp != TypeCode::Float {
        return adapt_to_column(l, r);
    }
    if rounds_fraction(r) && l.ty.tp != TypeCode::Float {
        return adapt_to_column(r, l);
    }
    let both = types::fixed_digits(&l.ty).zip(types::fixed_digits(&r.ty));
    let finer = both.map(|(l, r)| l.max(r));
    if let Some(scale) = finer {
        convert_both(l, r, |side| {
            let is_rounded = is_column(&side) && side.ty.flags.has(FieldFlags::ROUNDS_SCALED);
            match side.ty.tp == TypeCode::Double && !is_rounded {
                true => cast::to_rounded(side, scale),
                false => side,
            }
        });
    }
    let (float, other) = match (l.ty.tp, r.ty.tp) {
        (TypeCode::Float, TypeCode::Float) => return,
        (TypeCode::Float, _) => (l, r),
        (_, TypeCode::Float) => (r, l),
        _ => return,
    };
    // A constant that is compared with a `FLOAT(M,D)` uses the scale D and not its own scale, because the
    // constant may have been given as a string or a double, or with extra trailing zeros.
    let scale = match other.is_constant() && (is_column(float) || finer.is_some()) {
        true => types::fixed_digits(&float.ty),
        false => finer,
    };
    if let Some(scale) = scale.filter(|_| !other.ty.is_integer()) {
        convert(other, |other| cast::to_shown_float(other, scale));
    }
}

/// Returns whether `side` is a `DOUBLE(M,D)` column whose values may differ in the last bits from the numbers
/// that they display.
fn rounds_fraction(side: &Expr) -> bool {
    is_column(side) && side.ty.tp == TypeCode::Double && side.ty.flags.has(FieldFlags::ROUNDS_FRACTION)
}

/// Converts `other` so that it has the bits of the equal value in `column`, for which `rounds_fraction` holds.
fn adapt_to_column(column: &Expr, other: &mut Expr) {
    let digits = types::fixed_digits(&other.ty);
    if rounds_fraction(other) || other.ty.is_integer() || (digits.is_none() && !other.is_constant()) {
        return;
    }
    if let Some(digits) = digits.filter(|_| other.ty.tp == TypeCode::Double) {
        convert(other, |other| {
            cast::to_rounded(other, digits.max(column.ty.decimal))
        });
    }
    convert(other, |other| cast::to_shown_double(other, column.ty.decimal));
}

/// Converts an item of IN, BETWEEN or CASE if it or `x` is a `DOUBLE(M,D)` column. `x` cannot be converted,
/// because it is compared with the other items too.
pub(super) fn adapt_item(x: &Expr, item: &mut Expr) {
    if rounds_fraction(x) {
        adapt_to_column(x, item);
    } else if rounds_fraction(item) && (x.is_constant() || x.ty.tp == TypeCode::NewDecimal) {
        let scale = item.ty.decimal;
        convert(item, |item| cast::to_rounded(item, scale));
    }
}
