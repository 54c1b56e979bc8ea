//! Numeric functions.

use std::cmp::Ordering;

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::arith::{self, NumberKind, is_unsigned, number_kind};
use ilmenite_kernel::compare::{Comparer, is_number};
use ilmenite_kernel::types::EvalType;
use ilmenite_kernel::{types, value};
use ilmenite_types::{Datum, Decimal, FieldType, Time, TimeKind, TypeCode};

use super::args::{arg, int};
use super::define::{MANY, ResultType, pure, t_double, t_int, volatile};
use super::fsp::fsp_of_arg;
use crate::node::{Args, Coercibility, Expr, FuncDef, Op};
use crate::options::BuildOptions;
use crate::typing::arith::is_of_variable;
use crate::typing::arith::numeric_operand;
use crate::typing::{cast, collation, compare, parameter};

pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("ABS", 1, 1, t_same_number, abs),
    pure("CEIL", 1, 1, t_whole, ceil),
    pure("CEILING", 1, 1, t_whole, ceil),
    pure("FLOOR", 1, 1, t_whole, floor),
    pure("ROUND", 1, 2, t_round, round),
    pure("TRUNCATE", 2, 2, t_round, truncate),
    pure("POW", 2, 2, t_double, pow),
    pure("POWER", 2, 2, t_double, pow),
    pure("SQRT", 1, 1, t_double, sqrt),
    pure("EXP", 1, 1, t_double, exp),
    pure("LN", 1, 1, t_double, ln),
    pure("LOG", 1, 2, t_double, log),
    pure("LOG2", 1, 1, t_double, log2),
    pure("LOG10", 1, 1, t_double, log10),
    pure("SIGN", 1, 1, t_int, sign),
    pure("PI", 0, 0, t_pi, pi),
    pure("SIN", 1, 1, t_double, sin),
    pure("COS", 1, 1, t_double, cos),
    pure("TAN", 1, 1, t_double, tan),
    pure("COT", 1, 1, t_double, cot),
    pure("ASIN", 1, 1, t_double, asin),
    pure("ACOS", 1, 1, t_double, acos),
    pure("ATAN", 1, 2, t_double, atan),
    pure("ATAN2", 2, 2, t_double, atan),
    pure("DEGREES", 1, 1, t_double, degrees),
    pure("RADIANS", 1, 1, t_double, radians),
    pure("GREATEST", 2, MANY, t_extreme, greatest),
    pure("LEAST", 2, MANY, t_extreme, least),
    pure("BIT_COUNT", 1, 1, t_int, bit_count),
    volatile("RAND", 0, 1, t_double, rand),
];

fn numeric(args: &mut [Expr], at: usize) -> Result<NumberKind> {
    args[at] = numeric_operand(args[at].clone())?.into_chosen_number();
    Ok(number_kind(&args[at].ty))
}

fn t_same_number(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    let kind = numeric(args, 0)?;
    let (whole, scale) = types::digits(&args[0].ty);
    let ty = match kind {
        NumberKind::Int => types::int_signed_or_not(whole + 1, is_unsigned(&args[0].ty)),
        NumberKind::Decimal => types::decimal(whole + scale, scale),
        NumberKind::Real => types::double_of(&[&args[0].ty], 0),
    };
    Ok((ty, Coercibility::Numeric))
}

/// Returns the result type of CEIL and FLOOR. A decimal argument gives an integer if the result is certain to
/// fit.
fn t_whole(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    let kind = numeric(args, 0)?;
    let (whole, _) = types::digits(&args[0].ty);
    let ty = match kind {
        NumberKind::Int => types::int_signed_or_not(whole + 1, is_unsigned(&args[0].ty)),
        NumberKind::Decimal if whole < 18 => types::int(whole + 2),
        NumberKind::Decimal => types::decimal(whole + 1, 0),
        NumberKind::Real => types::double(),
    };
    Ok((ty, Coercibility::Numeric))
}

fn t_round(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    let kind = numeric(args, 0)?;
    let (whole, scale) = types::digits(&args[0].ty);
    let wanted = match args.get(1).map(|d| &d.op) {
        None => Some(0),
        Some(Op::Const {
            value: Datum::Int(n), ..
        }) => Some(*n),
        Some(_) => None,
    };
    let ty = match kind {
        NumberKind::Int => types::int_signed_or_not((whole + 1).min(21), is_unsigned(&args[0].ty)),
        NumberKind::Decimal => {
            let most = match is_of_variable(&args[0]) {
                true => types::MAX_DECIMAL_SCALE,
                false => scale,
            };
            let scale = wanted.map_or(scale, |n| n.clamp(0, i64::from(most)) as i32);
            types::decimal(whole + 1 + scale, scale)
        }
        NumberKind::Real => types::double(),
    };
    Ok((ty, Coercibility::Numeric))
}

fn t_pi(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((types::double_with(6), Coercibility::Numeric))
}

/// Returns the result type of GREATEST and LEAST, and casts the arguments to the type in which they are
/// compared.
fn t_extreme(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    for arg in args.iter_mut() {
        *arg = compare::without_json(arg.clone(), false);
    }
    if let Some(kind) = args
        .iter()
        .filter_map(|arg| arg.ty.fixed_binary())
        .max_by_key(|kind| kind.size())
    {
        args.iter_mut()
            .for_each(|arg| *arg = cast::to_fixed_binary(arg.clone(), kind));
    }
    parameter::derive_alternatives(args);
    let refs: Vec<&Expr> = args.iter().collect();
    let (ty, coercibility) = collation::common_type(&refs, "greatest")?;
    if moments(args, &ty).is_none() {
        for arg in args.iter_mut() {
            *arg = cast::coerced(arg.clone(), &ty);
        }
    }
    Ok((ty, coercibility))
}

/// Returns the temporal type in which GREATEST and LEAST compare a mix of dates and non-temporal arguments,
/// or `None` if there is no such mix. The function's result is then a string.
fn moments(args: &[Expr], ty: &FieldType) -> Option<TimeKind> {
    let is_asked = types::eval_type(ty) == EvalType::String && args.iter().any(|arg| arg.ty.is_time());
    let has_clock = |arg: &Expr| {
        let codes = [TypeCode::DateTime, TypeCode::Timestamp, TypeCode::Duration];
        codes.contains(&arg.ty.tp)
    };
    is_asked.then(|| match args.iter().any(has_clock) {
        true => TimeKind::DateTime,
        false => TimeKind::Date,
    })
}

fn abs(a: &Args<'_>) -> Result<Datum> {
    let datum = a.datum(0)?;
    Ok(match &*datum {
        Datum::Null => Datum::Null,
        Datum::UInt(n) => Datum::UInt(*n),
        Datum::Int(n) => Datum::Int(n.checked_abs().ok_or_else(|| a.expr.target().out_of_range())?),
        Datum::Decimal(d) => Datum::Decimal(d.abs()),
        other => match number_kind(a.ty(0)) {
            NumberKind::Int => Datum::Int(value::to_i64(other, a.ctx)?.saturating_abs()),
            NumberKind::Decimal => Datum::Decimal(value::to_decimal(other, a.ctx)?.abs()),
            NumberKind::Real => Datum::Double(value::to_f64(other, a.ctx)?.abs()),
        },
    })
}

fn whole(
    a: &Args<'_>,
    real: fn(f64) -> f64,
    exact: fn(&Decimal) -> Result<Decimal, ilmenite_types::Error>,
) -> Result<Datum> {
    let datum = a.datum(0)?;
    if *datum == Datum::Null {
        return Ok(Datum::Null);
    }
    Ok(match number_kind(a.ty(0)) {
        NumberKind::Int => match &*datum {
            Datum::Int(_) | Datum::UInt(_) => datum.into_owned(),
            other => Datum::Int(value::to_i64(other, a.ctx)?),
        },
        NumberKind::Decimal => {
            let d = exact(&value::to_decimal(&datum, a.ctx)?)?;
            if types::eval_type(&a.expr.ty) == types::EvalType::Int {
                Datum::Int(d.to_i64().map_err(|_| a.expr.target().out_of_range())?)
            } else {
                Datum::Decimal(d)
            }
        }
        NumberKind::Real => Datum::Double(real(value::to_f64(&datum, a.ctx)?)),
    })
}

fn ceil(a: &Args<'_>) -> Result<Datum> {
    whole(a, f64::ceil, Decimal::ceil)
}

fn floor(a: &Args<'_>) -> Result<Datum> {
    whole(a, f64::floor, Decimal::floor)
}

fn round(a: &Args<'_>) -> Result<Datum> {
    round_or_cut(a, false)
}

fn truncate(a: &Args<'_>) -> Result<Datum> {
    round_or_cut(a, true)
}

fn round_or_cut(a: &Args<'_>, cut: bool) -> Result<Datum> {
    let datum = a.datum(0)?;
    if *datum == Datum::Null {
        return Ok(Datum::Null);
    }
    let digits = if a.len() > 1 { arg!(a.int(1)) } else { 0 }.clamp(-400, 400) as i32;
    match number_kind(a.ty(0)) {
        NumberKind::Int => {
            let n = value::to_i128(&datum, a.ctx)?;
            let result = if digits >= 0 {
                n
            } else {
                let unit = 10i128.pow((-digits).min(25) as u32);
                let rest = n % unit;
                let base = n - rest;
                if !cut && rest.abs() * 2 >= unit {
                    base + unit * rest.signum()
                } else {
                    base
                }
            };
            if a.expr.ty.is_unsigned() {
                u64::try_from(result)
                    .map(Datum::UInt)
                    .map_err(|_| a.expr.target().out_of_range())
            } else {
                i64::try_from(result)
                    .map(Datum::Int)
                    .map_err(|_| a.expr.target().out_of_range())
            }
        }
        NumberKind::Decimal => {
            let d = value::to_decimal(&datum, a.ctx)?;
            Ok(Datum::Decimal(if cut {
                d.truncate_to(digits)
            } else {
                d.round_to(digits)
            }))
        }
        NumberKind::Real => {
            let x = value::to_f64(&datum, a.ctx)?;
            Ok(Datum::Double(round_real(x, digits, cut)))
        }
    }
}

pub(super) fn round_real(x: f64, digits: i32, cut: bool) -> f64 {
    let power = 10f64.powi(digits.abs());
    if !power.is_finite() {
        return if digits < 0 { 0.0 } else { x };
    }
    let apply = |v: f64| if cut { v.trunc() } else { v.round_ties_even() };
    let result = if digits < 0 {
        apply(x / power) * power
    } else {
        apply(x * power) / power
    };
    if result.is_finite() { result } else { x }
}

fn real_or_null(x: f64, a: &Args<'_>) -> Result<Datum> {
    arith::finite(a.expr, x)
}

/// Handles an argument outside the domain of a logarithm. Like MySQL, returns NULL with warning 3020.
fn undefined(a: &Args<'_>) -> Result<Datum> {
    a.ctx.lossy(Error::invalid_argument_for_logarithm())?;
    Ok(Datum::Null)
}

fn pow(a: &Args<'_>) -> Result<Datum> {
    let (x, y) = (arg!(a.real(0)), arg!(a.real(1)));
    real_or_null(x.powf(y), a)
}

fn sqrt(a: &Args<'_>) -> Result<Datum> {
    let x = arg!(a.real(0));
    Ok(if x < 0.0 {
        Datum::Null
    } else {
        Datum::Double(x.sqrt())
    })
}

fn exp(a: &Args<'_>) -> Result<Datum> {
    let x = arg!(a.real(0));
    real_or_null(x.exp(), a)
}

fn logarithm(a: &Args<'_>, of: fn(f64) -> f64) -> Result<Datum> {
    let x = arg!(a.real(0));
    if x <= 0.0 {
        undefined(a)
    } else {
        Ok(Datum::Double(of(x)))
    }
}

fn ln(a: &Args<'_>) -> Result<Datum> {
    logarithm(a, f64::ln)
}

fn log(a: &Args<'_>) -> Result<Datum> {
    if a.len() == 1 {
        return ln(a);
    }
    let (base, x) = (arg!(a.real(0)), arg!(a.real(1)));
    if x <= 0.0 || base <= 0.0 || base == 1.0 {
        return undefined(a);
    }
    real_or_null(x.ln() / base.ln(), a)
}

fn log2(a: &Args<'_>) -> Result<Datum> {
    logarithm(a, f64::log2)
}

fn log10(a: &Args<'_>) -> Result<Datum> {
    logarithm(a, f64::log10)
}

fn sign(a: &Args<'_>) -> Result<Datum> {
    let x = arg!(a.real(0));
    int(if x > 0.0 {
        1
    } else if x < 0.0 {
        -1
    } else {
        0
    })
}

fn pi(_: &Args<'_>) -> Result<Datum> {
    Ok(Datum::Double(std::f64::consts::PI))
}

fn sin(a: &Args<'_>) -> Result<Datum> {
    Ok(Datum::Double(arg!(a.real(0)).sin()))
}

fn cos(a: &Args<'_>) -> Result<Datum> {
    Ok(Datum::Double(arg!(a.real(0)).cos()))
}

fn tan(a: &Args<'_>) -> Result<Datum> {
    Ok(Datum::Double(arg!(a.real(0)).tan()))
}

fn cot(a: &Args<'_>) -> Result<Datum> {
    let x = arg!(a.real(0));
    real_or_null(1.0 / x.tan(), a)
}

fn within_one(x: f64, f: fn(f64) -> f64) -> Datum {
    if (-1.0..=1.0).contains(&x) {
        Datum::Double(f(x))
    } else {
        Datum::Null
    }
}

fn asin(a: &Args<'_>) -> Result<Datum> {
    Ok(within_one(arg!(a.real(0)), f64::asin))
}

fn acos(a: &Args<'_>) -> Result<Datum> {
    Ok(within_one(arg!(a.real(0)), f64::acos))
}

fn atan(a: &Args<'_>) -> Result<Datum> {
    let y = arg!(a.real(0));
    if a.len() == 1 {
        return Ok(Datum::Double(y.atan()));
    }
    Ok(Datum::Double(y.atan2(arg!(a.real(1)))))
}

/// Converts an angle by multiplying it by `factor`. Adding 0.0 turns -0.0 into 0.0.
fn angle(a: &Args<'_>, factor: f64) -> Result<Datum> {
    Ok(Datum::Double(arg!(a.real(0)) * factor + 0.0))
}

fn degrees(a: &Args<'_>) -> Result<Datum> {
    angle(a, 180.0 / std::f64::consts::PI)
}

fn radians(a: &Args<'_>) -> Result<Datum> {
    angle(a, std::f64::consts::PI / 180.0)
}

/// Computes GREATEST or LEAST with temporal comparison. An invalid date counts as the zero date. If the zero
/// date wins, all arguments are compared as strings instead.
fn extreme_moment(a: &Args<'_>, wanted: Ordering, kind: TimeKind) -> Result<Datum> {
    // For GREATEST, a constant string that is not a valid datetime counts as having six fractional digits,
    // unless it is a hexadecimal literal.
    let digits = |arg: &Expr| match arg.const_value() {
        Some(text @ Datum::Bytes(_))
            if wanted.is_gt()
                && arg.hex_number().is_none()
                && matches!(value::time_of_constant(text), value::TimeConstant::Invalid) =>
        {
            6
        }
        _ => fsp_of_arg(arg),
    };
    let fsp = match kind {
        TimeKind::Date => 0,
        _ => a.expr.args.iter().map(digits).max().unwrap_or(0).clamp(0, 6) as u8,
    };
    let flags = value::reading_flags(a.ctx.sql_mode);
    let (mut best, mut all) = (None::<Time>, Vec::with_capacity(a.len()));
    for at in 0..a.len() {
        let given = match arg!(a.by_name(at)) {
            // Convert a number to a string before parsing it as a date, because the rules for numbers would
            // accept even 101 as a valid date.
            number if is_number(&number) => Datum::Bytes(value::text_of(&number, a.ty(at))),
            other => other,
        };
        let time = value::to_time_of(&given, kind, fsp, flags, a.ctx)?.unwrap_or(Time::zero(kind, fsp));
        if best.is_none_or(|best| time.cmp(&best) == wanted) {
            best = Some(time);
        }
        all.push(given);
    }
    if let Some(moment) = best.filter(|moment| !moment.is_zero()) {
        return Ok(Datum::Bytes(moment.to_string().into()));
    }
    let texts = (0..).zip(&all).map(|(at, given)| value::text_of(given, a.ty(at)));
    let by_text = |one: &Bytes, other: &Bytes| a.expr.ty.collation.compare(one, other);
    let text = match wanted {
        Ordering::Less => texts.min_by(by_text),
        _ => texts.max_by(by_text),
    };
    Ok(text.map_or(Datum::Null, Datum::Bytes))
}

fn extreme(a: &Args<'_>, wanted: Ordering) -> Result<Datum> {
    if let Some(kind) = moments(&a.expr.args, &a.expr.ty) {
        return extreme_moment(a, wanted, kind);
    }
    let comparer = Comparer::for_type(&a.expr.ty);
    let mut best: Option<Datum> = None;
    for at in 0..a.len() {
        let datum = a.datum(at)?;
        if *datum == Datum::Null {
            return Ok(Datum::Null);
        }
        let is_better = match &best {
            Some(best) => {
                let order = comparer.order(&datum, best, a.ctx)?;
                // Among strings that compare equal, GREATEST returns the last and LEAST returns the first.
                order == wanted || order.is_eq() && wanted.is_gt()
            }
            None => true,
        };
        if is_better {
            best = Some(datum.into_owned());
        }
    }
    Ok(best.unwrap_or(Datum::Null))
}

fn greatest(a: &Args<'_>) -> Result<Datum> {
    extreme(a, Ordering::Greater)
}

fn least(a: &Args<'_>) -> Result<Datum> {
    extreme(a, Ordering::Less)
}

fn bit_count(a: &Args<'_>) -> Result<Datum> {
    if a.is_binary(0) && a.ty(0).tp != TypeCode::Bit {
        return int(arg!(a.text(0)).iter().map(|b| i64::from(b.count_ones())).sum());
    }
    int(i64::from(arg!(a.bits(0)).count_ones()))
}

fn rand(a: &Args<'_>) -> Result<Datum> {
    if a.len() == 0 {
        return Ok(Datum::Double(a.ctx.random()));
    }
    let seed = a.int(0)?.unwrap_or(0) as u32;
    let constant = matches!(a.expr.args[0].op, Op::Const { .. } | Op::Param(_));
    // Each `RAND(seed)` in a statement has its own generator. The address of the expression node identifies
    // the generator for the duration of the statement.
    let call = std::ptr::from_ref(a.expr) as usize;
    Ok(Datum::Double(a.ctx.seeded_random(call, seed, constant)))
}
