//! Builds the nodes for CAST, CONVERT, COLLATE and implicit casts.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::cast::{CastTarget, checked_fsp};
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_parser::sql::CastType;
use ilmenite_types::{Charset, Collation, Datum, Decimal, FieldType, TimeKind, TypeCode};

use crate::node::{Coercibility, Expr, Op};
use crate::text_form::TextForm;

pub(super) fn node(x: Expr, target: CastTarget, ty: FieldType, implicit: bool) -> Expr {
    let coercibility = x.coercibility;
    let text = types::eval_type(&ty) == EvalType::String;
    let is_json = ty.tp == TypeCode::Json;
    let cast = Expr::new(
        Op::Cast {
            target: Arc::new(target),
            implicit,
        },
        vec![x],
        ty,
    );
    match (implicit, text) {
        // An implicit cast keeps the collation coercibility of its operand.
        (true, true) => cast.with_coercibility(coercibility),
        (false, _) if text || is_json => cast.with_coercibility(Coercibility::Implicit),
        _ => cast,
    }
}

/// Wraps `x` in an implicit cast to `ty`. The builder later folds casts of constants.
pub(crate) fn implicit(x: Expr, ty: FieldType) -> Expr {
    let target = CastTarget::for_type(&ty);
    node(x, target, ty, true)
}

/// Wraps `x` in an implicit cast to `ty`, unless its values already have the required representation.
pub fn coerced(x: Expr, ty: &FieldType) -> Expr {
    let same_kind = types::eval_type(&x.ty) == types::eval_type(ty)
        && ty
            .fixed_binary()
            .is_none_or(|kind| x.ty.fixed_binary() == Some(kind))
        && (x.ty.tp == TypeCode::Float) == (ty.tp == TypeCode::Float);
    let members =
        matches!(x.ty.tp, TypeCode::Enum | TypeCode::Set) && !matches!(ty.tp, TypeCode::Enum | TypeCode::Set);
    let bits = x.ty.tp == TypeCode::Bit && ty.tp != TypeCode::Bit;
    let same_sign = types::eval_type(ty) != EvalType::Int || x.ty.is_unsigned() == ty.is_unsigned();
    let same_time =
        types::eval_type(ty) != EvalType::Time || (x.ty.tp == TypeCode::Date) == (ty.tp == TypeCode::Date);
    let same_scale = !matches!(
        types::eval_type(ty),
        EvalType::Decimal | EvalType::Time | EvalType::Duration
    ) || x.ty.decimal == ty.decimal;
    if types::is_null_type(&x.ty)
        || types::is_null_type(ty)
        || (same_kind && !members && !bits && same_sign && same_time && same_scale)
    {
        return x;
    }
    implicit(x, ty.clone())
}

/// Returns whether a decimal literal has nonzero fractional digits that a DECIMAL cannot hold.
pub(crate) fn is_rounded_literal(text: &[u8]) -> bool {
    let Some(point) = text.iter().position(|byte| *byte == b'.') else {
        return false;
    };
    let kept = usize::from(Decimal::parse_prefix(text).value.scale());
    text.iter().skip(point + 1 + kept).any(|digit| *digit != b'0')
}

/// Builds a numeric literal that has more digits than a DECIMAL holds, as a cast of its digits to `ty`.
pub(crate) fn long_literal(digits: Vec<u8>, ty: FieldType) -> Expr {
    let text_type = types::ascii(digits.len().min(i32::MAX as usize) as i32);
    implicit(Expr::constant(Datum::Bytes(digits.into()), text_type), ty)
}

/// Casts an ENUM or SET expression to a string of member names. Other expressions are unchanged.
pub(crate) fn members_to_text(x: Expr) -> Expr {
    if !matches!(x.ty.tp, TypeCode::Enum | TypeCode::Set) {
        return x;
    }
    let ty = types::string(types::text_length(&x.ty), x.ty.collation);
    implicit(x, ty)
}

/// Converts a string operand for comparison under `collation`. A character string that is compared as binary
/// must use the bytes of its own character set, which may differ from the internal encoding.
///
/// A binary string that is compared as characters must be valid text, because a collation gives every invalid
/// byte the weight of U+FFFD. A `_bin` collation of UTF-8 compares the bytes themselves, and needs no check.
/// As in MySQL, an invalid parameter or string literal is not an error.
pub(crate) fn to_meet(x: Expr, collation: Collation) -> Expr {
    let x = members_to_text(x);
    let (own, other) = (x.ty.collation, collation);
    let has_same_bytes = own.charset().is_kept() && other.charset().is_kept();
    if own.is_binary() == other.is_binary() || (has_same_bytes && other.is_bin()) {
        return x;
    }
    let (ty, charset) = (types::string(types::text_length(&x.ty), other), other.charset());
    match x.may_be_bytes() {
        true if may_be_invalid_text(&x, charset) => node(x, CastTarget::Escaped, ty, true),
        true => node(x, CastTarget::Text { charset }, ty, true),
        false if has_same_bytes => x,
        false => implicit(x, ty),
    }
}

/// Keeps the invalid bytes of a binary operand from matching any character in a search under `collation`.
pub(crate) fn escape_invalid(x: &mut Expr, collation: Collation) {
    if x.may_be_bytes() && !collation.is_binary() && may_be_invalid_text(x, collation.charset()) {
        *x = node(x.clone(), CastTarget::Escaped, x.ty.clone(), true);
    }
}

/// Casts a non-string expression to a string.
pub(crate) fn to_text(x: Expr) -> Expr {
    let x = members_to_text(x);
    match types::eval_type(&x.ty) {
        EvalType::String => x,
        _ if x.ty.tp == TypeCode::Bit => {
            let ty = types::binary(types::text_length(&x.ty));
            implicit(x, ty)
        }
        _ => {
            let ty = types::ascii(types::text_length(&x.ty));
            implicit(x, ty)
        }
    }
}

/// Casts a constant to a four-digit year, for comparison with a YEAR column.
pub(crate) fn to_full_year(x: Expr) -> Expr {
    node(x.hex_as_number(), CastTarget::FullYear, types::int(4), true)
}

/// Rounds a double to `scale` fractional digits, which removes accumulated floating-point error.
pub(crate) fn to_rounded(x: Expr, scale: i32) -> Expr {
    node(
        x,
        CastTarget::Rounded { scale: scale as u8 },
        types::double_with(scale),
        true,
    )
}

/// Casts a number to the FLOAT that displays as that number with `scale` fractional digits, for comparison
/// with `FLOAT(M,D)` values.
pub(crate) fn to_shown_float(x: Expr, scale: i32) -> Expr {
    node(
        x,
        CastTarget::ShownFloat { scale: scale as u8 },
        types::double(),
        true,
    )
}

/// Casts a number to the value that a `DOUBLE(M,D)` column with this scale displays as that number.
pub(crate) fn to_shown_double(x: Expr, scale: i32) -> Expr {
    node(
        x,
        CastTarget::ShownDouble { scale: scale as u8 },
        types::double(),
        true,
    )
}

/// Casts a non-JSON expression to a JSON value. Strings become JSON strings and are not parsed.
pub(crate) fn to_json_value(x: Expr) -> Expr {
    let x = members_to_text(x);
    let target = if x.is_condition() {
        CastTarget::JsonTruth
    } else {
        CastTarget::JsonValue
    };
    node(x, target, types::json(), true)
}

/// Casts a string to JSON by parsing it. Other expressions are unchanged.
pub(crate) fn to_json_document(x: Expr) -> Expr {
    match types::eval_type(&x.ty) {
        EvalType::String => node(x, CastTarget::Json, types::json(), true),
        _ => x,
    }
}

/// Prepares the operand of a cast for the context that `target` implies. For example, a hexadecimal literal
/// becomes a number for a numeric target.
fn source(x: Expr, target: &CastTarget) -> Expr {
    use CastTarget::{Decimal, Double, Float, Signed, Unsigned, Year};
    match target {
        Signed | Unsigned | Year => x.hex_as_number(),
        Double | Float | Decimal { .. } => x.into_number(),
        CastTarget::Duration { .. } => x.into_moment(),
        _ => x,
    }
}

/// Builds the node for `CAST(x AS data_type)`.
pub(crate) fn cast(x: Expr, data_type: &CastType) -> Result<Expr> {
    let (target, ty) = match data_type {
        CastType::Signed => (CastTarget::Signed, types::int(20)),
        CastType::Unsigned => (CastTarget::Unsigned, types::uint(20)),
        CastType::Char { length, .. } => {
            let length = length.and_then(|n| usize::try_from(n).ok());
            let collation = if x.ty.collation.is_binary() || x.ty.fixed_binary().is_some() {
                types::DEFAULT_COLLATION
            } else {
                x.ty.collation
            };
            let flen = length.map_or_else(|| types::text_length(&x.ty), |n| n.min(i32::MAX as usize) as i32);
            let ty = types::string(flen, collation);
            let charset = collation.charset();
            (CastTarget::Char { length, charset }, ty)
        }
        CastType::Binary(length) => {
            let length = length.and_then(|n| usize::try_from(n).ok());
            let bytes = types::text_length(&x.ty).saturating_mul(x.ty.charset().max_len as i32);
            let flen = length.map_or(bytes, |n| n.min(i32::MAX as usize) as i32);
            (CastTarget::Binary { length }, types::binary(flen))
        }
        CastType::Decimal { precision, scale } => {
            let (precision, scale) = (precision.unwrap_or(0), scale.unwrap_or(0));
            let precision = if precision == 0 { 10 } else { precision };
            if precision > types::MAX_DECIMAL_PRECISION as u64 {
                return Err(Error::too_big_precision(
                    precision,
                    "CAST",
                    types::MAX_DECIMAL_PRECISION,
                ));
            }
            if scale > types::MAX_DECIMAL_SCALE as u64 {
                return Err(Error::too_big_scale(scale, "CAST", types::MAX_DECIMAL_SCALE));
            }
            if scale > precision {
                return Err(Error::m_bigger_than_d(""));
            }
            let target = CastTarget::Decimal {
                precision: precision as u8,
                scale: scale as u8,
            };
            (target, types::decimal(precision as i32, scale as i32))
        }
        CastType::Double => (CastTarget::Double, types::double()),
        CastType::Float => {
            let mut ty = types::double();
            ty.tp = TypeCode::Float;
            ty.flen = 12;
            (CastTarget::Float, ty)
        }
        CastType::Date => {
            let kind = TimeKind::Date;
            (CastTarget::Time { kind, fsp: 0 }, types::date())
        }
        CastType::DateTime(fsp) => {
            let fsp = checked_fsp(fsp.unwrap_or(0), "CAST")?;
            let kind = TimeKind::DateTime;
            (CastTarget::Time { kind, fsp }, types::datetime(fsp.into()))
        }
        CastType::Time(fsp) => {
            let fsp = checked_fsp(fsp.unwrap_or(0), "CAST")?;
            (CastTarget::Duration { fsp }, types::time(fsp.into()))
        }
        CastType::Json if x.is_condition() => (CastTarget::JsonTruth, types::json()),
        CastType::Json => (CastTarget::Json, types::json()),
        CastType::FixedBinary(kind) => (CastTarget::FixedBinary(*kind), kind.field_type()),
        CastType::Vector(_) => return Err(Error::not_supported_yet("VECTOR as the type of JSON_VALUE")),
        CastType::Year => {
            let mut ty = FieldType::new(TypeCode::Year);
            ty.flen = 4;
            ty.decimal = 0;
            (CastTarget::Year, ty)
        }
    };
    Ok(node(source(x, &target), target, ty, false))
}

/// Builds the node for `CONVERT(x USING charset)`. `collation` is the result's collation, which determines
/// the character set.
pub(crate) fn using(x: Expr, collation: Collation) -> Result<Expr> {
    let ty = types::string(types::text_length(&x.ty), collation);
    let target = if collation.is_binary() {
        CastTarget::Binary { length: None }
    } else {
        CastTarget::Char {
            length: None,
            charset: collation.charset(),
        }
    };
    Ok(node(x, target, ty, false))
}

/// Builds the node for `x COLLATE name`.
pub(crate) fn collate(x: Expr, name: &str) -> Result<Expr> {
    let x = to_text(x);
    let charset = x.ty.charset();
    let collation = Collation::by_name_in(name, charset).ok_or_else(|| Error::unknown_collation(name))?;
    // COLLATE accepts a collation of any character set if its operand is a number, NULL, or a parameter that
    // is not yet bound.
    let is_to_come = matches!(x.op, Op::Param(_)) && types::is_null_type(&x.ty);
    let takes_any = is_to_come || x.coercibility >= Coercibility::Numeric;
    if charset != collation.charset() && !collation.is_binary() && !takes_any {
        return Err(Error::collation_charset_mismatch(collation, charset.name));
    }
    let mut ty = x.ty.clone();
    ty.collation = collation;
    Ok(Expr::new(Op::Collate, vec![x], ty).with_coercibility(Coercibility::Explicit))
}

impl Expr {
    /// Casts a string-typed IF, CASE or similar to DOUBLE for use as a number. The cast converts the selected
    /// branch directly, not by way of its string form. See `chooses_own_number`.
    pub(crate) fn into_chosen_number(self) -> Expr {
        match self.chooses_own_number() {
            true => implicit(self, types::double()),
            false => self,
        }
    }

    /// Converts the expression to a number if it is a hexadecimal literal, or a date or time that is returned
    /// as a string. Parsing these strings as text would give the wrong number. Other expressions are
    /// unchanged.
    pub(crate) fn into_number(self) -> Expr {
        match self.is_moment_as_text() {
            true => node(self, CastTarget::Moment, types::double(), true),
            false => self.hex_as_number(),
        }
    }

    /// Prepares the expression for TIME context. A string result of date arithmetic is cast to DATETIME, so
    /// that a date-only string is not misread as a time of day.
    pub(crate) fn into_moment(mut self) -> Expr {
        read_date_parameter(&mut self);
        let is_date = match &self.op {
            Op::Const { value, .. } => !ilmenite_kernel::value::to_text(value).contains(&b':'),
            op => matches!(op, Op::DateArith { .. }) || self.is_extreme_of_dates(),
        };
        if is_date && self.is_moment_as_text() {
            implicit(self, types::datetime(6))
        } else {
            self
        }
    }

    /// Returns the digits of a numeric literal that has more of them than a DECIMAL holds. Such a literal is
    /// compiled as an implicit cast of its digit string.
    pub(crate) fn digits_beyond_decimals(&self) -> Option<&[u8]> {
        let is_cast =
            matches!(self.op, Op::Cast { implicit: true, .. }) && self.ty.tp == TypeCode::NewDecimal;
        match self.args.first().filter(|_| is_cast)?.const_value()? {
            Datum::Bytes(text) if Decimal::parse_prefix(text).overflow || is_rounded_literal(text) => {
                Some(text)
            }
            _ => None,
        }
    }
}

/// Returns whether `x` is a `?` parameter with a string value. A stored program's variable is read like a
/// parameter, but it has a declared type and the coercibility of a column.
pub(crate) fn is_text_parameter(x: &Expr) -> bool {
    matches!(x.op, Op::Param(_)) && x.ty.is_string() && x.coercibility != Coercibility::Implicit
}

/// Returns whether the binary string `x` is computed from a client's value that may be invalid in `charset`.
pub(super) fn may_be_invalid_text(x: &Expr, charset: &Charset) -> bool {
    x.text_form == TextForm::Invalid
        || (is_text_parameter(x) && charset.is_kept())
        || x.args.iter().any(|arg| may_be_invalid_text(arg, charset))
}

/// Converts a string parameter to a date or a datetime. See [`CastTarget::ParameterTime`].
pub(super) fn parameter_to_time(parameter: Expr, kind: TimeKind, any_day: bool) -> Expr {
    let ty = match kind {
        TimeKind::Date => types::date(),
        _ => types::datetime(6),
    };
    node(parameter, CastTarget::ParameterTime { kind, any_day }, ty, true)
}

/// Prepares an argument that is read as a TIME. A parameter that holds only a date stands for midnight, and
/// its year must not be read as minutes and seconds.
pub(crate) fn read_date_parameter(x: &mut Expr) {
    if x.text_form == TextForm::Date && is_text_parameter(x) {
        *x = parameter_to_time(x.clone(), TimeKind::DateTime, false);
    }
}

pub(crate) fn to_fixed_binary(x: Expr, kind: ilmenite_types::FixedBinaryType) -> Expr {
    match x.ty.fixed_binary() == Some(kind) {
        true => x,
        false => implicit(x, kind.field_type()),
    }
}
