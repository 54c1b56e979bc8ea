//! Type inference for comparisons: chooses the comparison method for two operands at compile time.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::arith::{ArithOp, NumberKind};
use ilmenite_kernel::compare::{CmpOp, Comparer};
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_kernel::value::{self, TimeConstant};
use ilmenite_types::{Collation, Datum, TimeKind, TypeCode};

use super::temporal_operands::{allow_any_day, flag_invalid_time, to_duration, to_moment};
use super::{cast, collation, fixed_scale, parameter};
use crate::node::{Expr, Op};

/// Decides how `l` and `r` are compared. Operators, IN, BETWEEN, CASE, joins and index ranges all use this
/// logic. Operands are converted in place where that avoids a conversion for every row. MySQL's rules apply
/// in this order:
///
/// 1. If either operand is JSON, both are compared as JSON. The same holds for UUID, INET4 and INET6.
/// 2. A constant that is compared with a numeric, YEAR or temporal column is converted to the column's type.
///    For example, `2` becomes the year 2002, and an ID sent as a string keeps all its digits.
/// 3. A date is compared with dates, TIMEs and strings as a datetime. A string is compared with strings and
///    TIMEs under a collation.
/// 4. All other operands are compared as numbers: exactly for integers and decimals, and as doubles if either
///    operand is a string or a double.
/// 5. Doubles with a fixed scale are compared at that scale, except in IN lists, BETWEEN and CASE.
pub(crate) fn settle(l: &mut Expr, r: &mut Expr, operation: &str) -> Result<Comparer> {
    settle_among(l, r, None, ColumnCoercionSide::Either, operation)
}

/// Specifies on which side of a comparison a YEAR or temporal column causes a constant on the other side to
/// be converted to the column's type (rule 2 of `settle`). In IN, BETWEEN and CASE, the operand that is
/// compared with several others is never converted to their types, and only some of these constructs convert
/// the others to its type.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ColumnCoercionSide {
    Either,
    Left,
    Neither,
}

/// Derives the single collation that IN, BETWEEN and CASE use for all their string operands. JSON and BIT
/// operands take part in the derivation.
///
/// Returns `None` if the first operand, with which the others are compared, is a number. Also returns `None`
/// if there are at most two string operands, because their collation is then derived when that pair is
/// compared.
pub(crate) fn collation_among<'e>(
    sides: impl IntoIterator<Item = &'e Expr>,
    operation: &str,
) -> Result<Option<Collation>> {
    let sides: Vec<&Expr> = sides.into_iter().collect();
    if sides.first().copied().is_some_and(is_number) {
        return Ok(None);
    }
    let mut texts = sides.clone();
    texts.retain(|side| {
        let is_text = matches!(types::eval_type(&side.ty), EvalType::String | EvalType::Json);
        side.ty.tp == TypeCode::Bit || is_text && !types::is_null_type(&side.ty)
    });
    match texts.len() {
        0..3 => Ok(None),
        _ => collation::of_operands(&texts, operation)
            .map(Some)
            .map_err(|_| collation::illegal_mix(&sides, operation)),
    }
}

/// Decides how `l` and `r` are compared, as `settle` does. If `of_all` is given, strings are compared in that
/// collation, which was derived for all operands of an IN, BETWEEN or CASE.
fn settle_among(
    l: &mut Expr,
    r: &mut Expr,
    of_all: Option<Collation>,
    holder: ColumnCoercionSide,
    operation: &str,
) -> Result<Comparer> {
    if matches!(l.op, Op::Row) || matches!(r.op, Op::Row) {
        let width = |e: &Expr| if matches!(e.op, Op::Row) { e.args.len() } else { 1 };
        return Err(Error::operand_columns(width(l)));
    }
    if types::is_null_type(&l.ty) || types::is_null_type(&r.ty) {
        let known = if types::is_null_type(&l.ty) { &r.ty } else { &l.ty };
        return Ok(Comparer::for_type(known));
    }
    let is_json = |side: &Expr| types::eval_type(&side.ty) == EvalType::Json;
    if is_json(l) || is_json(r) {
        convert_both(l, r, |side| match side.ty.tp {
            TypeCode::Json => side,
            _ => cast::to_json_value(side),
        });
        return Ok(Comparer::Json);
    }
    let kinds = [&l.ty, &r.ty].into_iter().filter_map(|ty| ty.fixed_binary());
    // The larger type wins, so that an INET4 is compared with an INET6 as a mapped address.
    if let Some(kind) = kinds.max_by_key(|kind| kind.size()) {
        convert_both(l, r, |side| cast::to_fixed_binary(side, kind));
        return Ok(Comparer::Bytes(kind.field_type().collation));
    }
    // A hexadecimal literal is a string, but acts as a number when it is compared with a number.
    if is_number(l) || is_number(r) {
        derive_parameter(l, r);
        derive_parameter(r, l);
        convert_both(l, r, |side| side.into_number().into_chosen_number());
    }
    if holder == ColumnCoercionSide::Either {
        allow_any_day(l, r);
        allow_any_day(r, l);
    }
    if (holder != ColumnCoercionSide::Neither || always_holds(l, r))
        && let Some(comparer) = as_column(l, r)
    {
        return Ok(comparer);
    }
    if (holder == ColumnCoercionSide::Either || always_holds(r, l))
        && let Some(comparer) = as_column(r, l)
    {
        return Ok(comparer);
    }
    Ok(match (types::eval_type(&l.ty), types::eval_type(&r.ty)) {
        (EvalType::String, EvalType::String | EvalType::Duration)
        | (EvalType::Duration, EvalType::String) => {
            let collation = match of_all {
                Some(collation) => collation,
                None => collation::of_operands(&[l, r], operation)?,
            };
            convert_both(l, r, |side| cast::to_meet(side, collation));
            Comparer::Bytes(collation)
        }
        (EvalType::Time, EvalType::Time | EvalType::Duration | EvalType::String)
        | (EvalType::Duration | EvalType::String, EvalType::Time) => settle_moments(l, r),
        (EvalType::Duration, EvalType::Duration) => Comparer::Duration,
        (EvalType::Time, EvalType::Int) if r.ty.tp == TypeCode::Year => year_as_moment(r, l),
        (EvalType::Int, EvalType::Time) if l.ty.tp == TypeCode::Year => year_as_moment(l, r),
        (EvalType::Int, EvalType::Int) => Comparer::Int,
        (EvalType::Int | EvalType::Decimal, EvalType::Int | EvalType::Decimal) => Comparer::Decimal,
        (EvalType::Decimal, EvalType::String) if r.is_constant() && !l.is_constant() => Comparer::Decimal,
        (EvalType::String, EvalType::Decimal) if l.is_constant() && !r.is_constant() => Comparer::Decimal,
        _ => {
            if holder == ColumnCoercionSide::Either {
                fixed_scale::by_fixed_digits(l, r);
            } else {
                fixed_scale::adapt_item(l, r);
            }
            Comparer::Real
        }
    })
}

/// Gives the parameters in `side` the type of the number `other`. A lone parameter that is compared with a column
/// needs no cast, because that comparison is already exact.
fn derive_parameter(side: &mut Expr, other: &Expr) {
    if is_number(other) && !(is_column(other) && side.args.is_empty()) {
        parameter::derive_exact(side, other);
    }
}

/// Decides how `x` is compared with one item of an IN list. The items are converted to the type of `x` if
/// they are all constants. If `x` is a TIME, string items are converted to TIME even in a non-constant list.
pub(crate) fn settle_listed(
    x: &mut Expr,
    item: &mut Expr,
    of_all: Option<Collation>,
    all_constant: bool,
) -> Result<Comparer> {
    let is_time_and_text = x.ty.tp == TypeCode::Duration && is_text(item) && !types::is_null_type(&item.ty);
    if is_time_and_text && !all_constant {
        convert(item, |item| to_duration(cast::members_to_text(item)));
        return Ok(Comparer::Duration);
    }
    let holder = if all_constant {
        ColumnCoercionSide::Left
    } else {
        ColumnCoercionSide::Neither
    };
    settle_among(x, item, of_all, holder, "IN")
}

/// Returns whether an IN list compares all operands as datetimes. It does if at least one operand is a date
/// and the rest are strings or TIMEs. Invalid date strings then all compare as the same value.
pub(crate) fn are_moments(x: &Expr, list: &[Expr]) -> bool {
    let mut kinds = std::iter::once(x)
        .chain(list)
        .filter(|side| !types::is_null_type(&side.ty))
        .map(|side| types::eval_type(&side.ty));
    let mut has_date = false;
    let all = kinds.all(|kind| {
        has_date |= kind == EvalType::Time;
        matches!(kind, EvalType::String | EvalType::Time | EvalType::Duration)
    });
    all && has_date
}

pub(crate) fn settle_moments(l: &mut Expr, r: &mut Expr) -> Comparer {
    convert_both(l, r, to_moment);
    Comparer::Time
}

/// Decides how BETWEEN compares `x` with each bound.
///
/// If there is a date and no number among the three operands, all are compared as datetimes. Otherwise a
/// column may be compared with each bound separately (see `meets_bounds_singly`). Failing that, all are
/// compared as numbers if any is a number, and as strings if any is a string.
pub(crate) fn settle_between(x: &mut Expr, low: &mut Expr, high: &mut Expr) -> Result<(Comparer, Comparer)> {
    if !is_column(x) || !low.is_constant() || !high.is_constant() {
        parameter::derive_among([&mut *x, &mut *low, &mut *high]);
    }
    let has_number = is_number(x) || is_number(low) || is_number(high);
    let has_date = x.ty.is_time() || low.ty.is_time() || high.ty.is_time();
    if has_number || !has_date {
        [&mut *x, &mut *low, &mut *high]
            .into_iter()
            .for_each(|side| convert(side, |side| without_json(side, has_number)));
    }
    if is_column(x) && x.ty.tp == TypeCode::Year {
        [&mut *low, &mut *high]
            .into_iter()
            .filter(|bound| bound.is_constant())
            .for_each(|bound| convert(bound, cast::to_full_year));
    }
    let kinds: Vec<EvalType> = [&*x, &*low, &*high]
        .iter()
        .filter(|side| !types::is_null_type(&side.ty))
        .map(|side| types::eval_type(&side.ty))
        .collect();
    let by_itself = meets_bounds_singly(x, [&*low, &*high]);
    flag_invalid_time(x, low);
    flag_invalid_time(x, high);
    let numbers = kinds.iter().filter(|kind| kind.is_number()).count();
    if numbers == 0 && has_date {
        [x, low, high]
            .into_iter()
            .for_each(|side| convert(side, to_moment));
        return Ok((Comparer::Time, Comparer::Time));
    }
    if !by_itself && numbers > 0 && numbers < kinds.len() {
        [x, low, high]
            .into_iter()
            .for_each(|side| convert(side, |side| side.into_number().into_chosen_number()));
        return Ok((Comparer::Real, Comparer::Real));
    }
    if !by_itself && x.ty.tp == TypeCode::Duration && kinds.contains(&EvalType::String) {
        [&mut *low, &mut *high]
            .into_iter()
            .filter(|bound| bound.ty.tp == TypeCode::Duration)
            .for_each(|bound| convert(bound, cast::to_text));
    }
    // MySQL evaluates a range with equal bounds as an equality, which respects the scale of a `FLOAT(M,D)`.
    if by_itself && x.ty.tp == TypeCode::Float && low == high {
        return Ok((settle(x, low, "BETWEEN")?, settle(x, high, "BETWEEN")?));
    }
    let of_all = collation_among([&*x, &*low, &*high], "BETWEEN")?;
    let holder = if by_itself {
        ColumnCoercionSide::Left
    } else {
        ColumnCoercionSide::Neither
    };
    Ok((
        settle_among(x, low, of_all, holder, "BETWEEN")?,
        settle_among(x, high, of_all, holder, "BETWEEN")?,
    ))
}

/// Returns whether `x BETWEEN …` is typed like separate `>=` and `<=` comparisons. This requires that `x` is
/// a numeric or temporal column, and that a bound is a constant that the column could store.
fn meets_bounds_singly(x: &Expr, bounds: [&Expr; 2]) -> bool {
    let has_constant = |fits: fn(&Datum) -> bool| {
        bounds
            .iter()
            .any(|bound| bound.is_constant() && bound.const_value().is_none_or(fits))
    };
    let are_plain = bounds.iter().all(|bound| bound.is_constant() || is_number(bound));
    match types::eval_type(&x.ty) {
        // For a YEAR column, the constant bounds have already been converted to years.
        _ if !is_column(x) || x.ty.tp == TypeCode::Year => false,
        EvalType::String | EvalType::Json => false,
        EvalType::Time => has_constant(|known: &Datum| {
            matches!(known, Datum::Duration(_))
                || !matches!(value::time_of_constant(known), TimeConstant::Invalid)
        }),
        EvalType::Duration => {
            has_constant(|known: &Datum| value::duration_of_constant(known).is_some())
                && (are_plain || !bounds.into_iter().any(is_number))
        }
        EvalType::Int | EvalType::Decimal | EvalType::Real => are_plain && has_constant(|_: &Datum| true),
    }
}

pub(super) fn convert(side: &mut Expr, to: impl Fn(Expr) -> Expr) {
    *side = to(std::mem::replace(side, Expr::null()));
}

pub(super) fn convert_both(l: &mut Expr, r: &mut Expr, to: impl Fn(Expr) -> Expr) {
    convert(l, &to);
    convert(r, &to);
}

fn is_number(side: &Expr) -> bool {
    types::eval_type(&side.ty).is_number()
}

fn is_text(side: &Expr) -> bool {
    types::eval_type(&side.ty) == EvalType::String
}

/// Returns whether `constant` is converted to the type of `column` (rule 2 of `settle`) in every kind of
/// comparison, including IN, BETWEEN and CASE. This is true for a numeric column other than YEAR. It is also
/// true for a `?` parameter compared with a temporal column, because the parameter takes the column's type.
fn always_holds(column: &Expr, constant: &Expr) -> bool {
    match types::eval_type(&column.ty) {
        EvalType::Time | EvalType::Duration => matches!(constant.op, Op::Param(_)),
        _ => column.ty.tp != TypeCode::Year,
    }
}

pub(super) fn is_column(side: &Expr) -> bool {
    matches!(side.op, Op::Column { .. } | Op::Outer { .. })
}

/// Prepares a comparison of a YEAR with a date. The year is converted so that it sorts before every date in
/// that year: 2020 becomes 2020-00-00 00:00:00. Both operands are then compared as numbers.
fn year_as_moment(year: &mut Expr, moment: &Expr) -> Comparer {
    let factor = match moment.ty.tp {
        TypeCode::Date => 10_000,
        _ => 10_000_000_000,
    };
    convert(year, |year| {
        let factor = Expr::constant(Datum::Int(factor), types::int(11));
        let op = Op::Arith(ArithOp::Mul, NumberKind::Int);
        Expr::new(op, vec![year, factor], types::int(20))
    });
    Comparer::Decimal
}

/// Applies rule 2 of `settle`: converts `constant` to the type of `column`. Returns `None` unless `column` is
/// a column and `constant` is a constant that the column could store.
fn as_column(column: &Expr, constant: &mut Expr) -> Option<Comparer> {
    if !is_column(column) || !constant.is_constant() || flag_invalid_time(column, constant) {
        return None;
    }
    let is_text = is_text(constant);
    let known = constant.const_value().cloned();
    match types::eval_type(&column.ty) {
        _ if column.ty.tp == TypeCode::Year => {
            *constant = cast::to_full_year(constant.clone());
            Some(Comparer::Int)
        }
        EvalType::Int if is_text && known.is_none() => Some(Comparer::IntAndText),
        kind @ (EvalType::Int | EvalType::Decimal) if is_text => {
            let Some(Datum::Bytes(text)) = known else {
                return None;
            };
            let exact = value::exact_number(&text)?;
            let ty = match &exact {
                Datum::Int(_) => types::int(20),
                Datum::UInt(_) => types::uint(20),
                _ => types::decimal(types::MAX_DECIMAL_PRECISION, types::MAX_DECIMAL_SCALE),
            };
            let both_int = kind == EvalType::Int && types::eval_type(&ty) == EvalType::Int;
            *constant = Expr::constant(exact, ty);
            Some(if both_int {
                Comparer::Int
            } else {
                Comparer::Decimal
            })
        }
        // Above 2^53, adjacent integers are equal as doubles. An integer column is therefore compared with
        // such a large double constant as an integer.
        EvalType::Int => {
            let Some(Datum::Double(number)) = known else {
                return None;
            };
            let size = number.abs();
            if !(2f64.powi(53)..2f64.powi(63)).contains(&size) {
                return None;
            }
            *constant = Expr::constant(Datum::Int(number as i64), types::int(20));
            Some(Comparer::Int)
        }
        EvalType::Time if !is_text && !constant.ty.is_time() => {
            if let Some(known) = known {
                let TimeConstant::Time(time) = value::time_of_constant(&known) else {
                    return None;
                };
                let time = match column.ty.tp {
                    TypeCode::Date => time.with_kind(TimeKind::Date),
                    _ => time,
                };
                *constant = Expr::constant(Datum::Time(time), types::datetime(6));
            }
            Some(Comparer::Time)
        }
        EvalType::Duration => {
            *constant = to_duration(constant.clone());
            Some(Comparer::Duration)
        }
        _ => None,
    }
}

/// Builds the node for `l op r`. The operands may be rows.
pub fn comparison(op: CmpOp, l: Expr, r: Expr) -> Result<Expr> {
    compared_among(op, l, r, None, ColumnCoercionSide::Either)
}

/// Converts a JSON operand for CASE, BETWEEN, GREATEST and LEAST, which do not use JSON comparison. The
/// operand becomes a double if it is compared with a number, and a string otherwise.
pub(crate) fn without_json(side: Expr, beside_number: bool) -> Expr {
    let ty = match side.ty.tp {
        TypeCode::Json if beside_number => types::double(),
        TypeCode::Json => types::string(types::text_length(&side.ty), Collation::UTF8MB4_BIN),
        _ => return side,
    };
    cast::implicit(side, ty)
}

/// Builds the equality test for `CASE x WHEN y`, which has its own conversion rules:
/// - JSON is compared as a string, or as a number if the other operand is a number.
/// - If `x` is a string, a temporal `y` becomes a string. If `x` is a TIME, a string `y` becomes a TIME.
/// - Constants are not converted to a YEAR or temporal column's type, so 1 does not match the year 2001.
pub(crate) fn case_equality(x: Expr, y: Expr, of_all: Option<Collation>) -> Result<Expr> {
    let (x_is_number, y_is_number) = (is_number(&x), is_number(&y));
    let (x, y) = (without_json(x, y_is_number), without_json(y, x_is_number));
    let kinds = (types::eval_type(&x.ty), types::eval_type(&y.ty));
    let y = match kinds {
        (EvalType::String, EvalType::Time | EvalType::Duration) if !cast::is_text_parameter(&x) => {
            cast::to_text(y)
        }
        (EvalType::Duration, EvalType::String) => cast::implicit(y, types::time(6)),
        _ => y,
    };
    compared_among(CmpOp::Eq, x, y, of_all, ColumnCoercionSide::Neither)
}

fn compared_among(
    op: CmpOp,
    mut l: Expr,
    mut r: Expr,
    of_all: Option<Collation>,
    holder: ColumnCoercionSide,
) -> Result<Expr> {
    if let (Op::Row, Op::Row) = (&l.op, &r.op) {
        return build_rows(op, l, r);
    }
    let converts =
        |text: &Expr, time: &Expr| cast::is_text_parameter(text) && parameter::is_temporal(&time.ty);
    if op == CmpOp::NullSafeEq && (converts(&l, &r) || converts(&r, &l)) {
        // An invalid parameter is converted to NULL, but must not match NULL. The plain equality can use an
        // index.
        let has_column = is_column(&l) || is_column(&r);
        let equal = compared_among(CmpOp::Eq, l, r, of_all, holder)?;
        let mut parts = Vec::from_iter(has_column.then(|| equal.clone()));
        let is_true = Op::IsTruth {
            truth: true,
            negated: false,
        };
        parts.push(Expr::new(is_true, vec![equal], types::boolean()));
        return Ok(and(parts));
    }
    let comparer = settle_among(&mut l, &mut r, of_all, holder, op.symbol())?;
    let signed = |e: &Expr| e.ty.is_integer() && !e.ty.is_unsigned();
    let fast = comparer == Comparer::Int && op != CmpOp::NullSafeEq && signed(&l) && signed(&r);
    let op = if fast {
        Op::CompareInt(op)
    } else {
        Op::Compare(op, comparer)
    };
    Ok(Expr::new(op, vec![l, r], types::boolean()))
}

/// Expands a row comparison column by column. For example, `(a,b) < (c,d)` becomes
/// `a < c OR (a = c AND b < d)`.
fn build_rows(op: CmpOp, l: Expr, r: Expr) -> Result<Expr> {
    if l.args.len() != r.args.len() {
        return Err(Error::operand_columns(l.args.len()));
    }
    let mut pairs: Vec<(Expr, Expr)> = l.args.into_iter().zip(r.args).collect();
    match op {
        CmpOp::Eq | CmpOp::NullSafeEq => {
            let equal = pairs
                .into_iter()
                .map(|(l, r)| comparison(op, l, r))
                .collect::<Result<Vec<_>>>()?;
            Ok(and(equal))
        }
        CmpOp::Ne => {
            let differ = pairs
                .into_iter()
                .map(|(l, r)| comparison(op, l, r))
                .collect::<Result<Vec<_>>>()?;
            Ok(or(differ))
        }
        CmpOp::Lt | CmpOp::Le | CmpOp::Gt | CmpOp::Ge => {
            let strict = match op {
                CmpOp::Le => CmpOp::Lt,
                CmpOp::Ge => CmpOp::Gt,
                other => other,
            };
            let Some((l, r)) = pairs.pop() else {
                return Err(Error::operand_columns(1));
            };
            let mut result = comparison(op, l, r)?;
            while let Some((l, r)) = pairs.pop() {
                let less = comparison(strict, l.clone(), r.clone())?;
                let equal = comparison(CmpOp::Eq, l, r)?;
                result = or(vec![less, and(vec![equal, result])]);
            }
            Ok(result)
        }
    }
}

pub(crate) fn and(mut parts: Vec<Expr>) -> Expr {
    if parts.len() == 1 {
        return parts.remove(0);
    }
    Expr::new(Op::And, parts, types::boolean())
}

pub(crate) fn or(mut parts: Vec<Expr>) -> Expr {
    if parts.len() == 1 {
        return parts.remove(0);
    }
    Expr::new(Op::Or, parts, types::boolean())
}
