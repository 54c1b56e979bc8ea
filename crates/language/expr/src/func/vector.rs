//! Functions on VECTOR values, under the names of MySQL, MariaDB and TiDB.

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::arith::ArithOp;
use ilmenite_kernel::compare::CmpOp;
use ilmenite_kernel::{types, value};
use ilmenite_types::{Datum, FieldType};
use ilmenite_vector::{self as vector, Metric, Vector};

use super::args::{arg, text};
use super::define::{ResultType, pure, t_ascii, t_double};
use crate::EvalContext;
use crate::node::{Args, Coercibility, Expr, FuncDef, Op};
use crate::options::BuildOptions;

/// An upper bound on the length of a vector's text.
const MAX_TEXT: i32 = 1 << 20;

pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("STRING_TO_VECTOR", 1, 1, t_vector, from_text),
    pure("TO_VECTOR", 1, 1, t_vector, from_text),
    pure("VEC_FROMTEXT", 1, 1, t_vector, from_text),
    pure("VEC_FROM_TEXT", 1, 1, t_vector, from_text),
    pure("VEC_CAST", 1, 2, t_vector, cast),
    pure("VECTOR_TO_STRING", 1, 1, t_ascii::<MAX_TEXT>, scientific_text),
    pure("FROM_VECTOR", 1, 1, t_ascii::<MAX_TEXT>, scientific_text),
    pure("VEC_TOTEXT", 1, 1, t_ascii::<MAX_TEXT>, exact_text),
    pure("VEC_AS_TEXT", 1, 1, t_ascii::<MAX_TEXT>, exact_text),
    pure("VECTOR_DIM", 1, 1, t_dimension, dimension),
    pure("VEC_DIMS", 1, 1, t_dimension, dimension),
    pure("VEC_L2_NORM", 1, 1, t_double, norm),
    pure("DISTANCE", 3, 3, t_double, named_distance),
    pure("VECTOR_DISTANCE", 3, 3, t_double, named_distance),
    pure(
        "VEC_DISTANCE",
        2,
        2,
        |_, _| Err(Error::distance_without_index()),
        |_| Err(Error::distance_without_index()),
    ),
    metric::<0>(),
    metric::<1>(),
    metric::<2>(),
    metric::<3>(),
    metric::<4>(),
    metric::<5>(),
];

const METRIC_FUNCTIONS: [(&str, Metric); 6] = [
    ("VEC_DISTANCE_COSINE", Metric::Cosine),
    ("VEC_COSINE_DISTANCE", Metric::Cosine),
    ("VEC_DISTANCE_EUCLIDEAN", Metric::Euclidean),
    ("VEC_L2_DISTANCE", Metric::Euclidean),
    ("VEC_L1_DISTANCE", Metric::Manhattan),
    ("VEC_NEGATIVE_INNER_PRODUCT", Metric::NegativeDotProduct),
];
/// The values of the third argument of DISTANCE.
const METRIC_NAMES: [(&str, Metric); 3] = [
    ("COSINE", Metric::Cosine),
    ("DOT", Metric::DotProduct),
    ("EUCLIDEAN", Metric::Euclidean),
];

const fn metric<const AT: usize>() -> FuncDef {
    pure(METRIC_FUNCTIONS[AT].0, 2, 2, t_double, |a| {
        distance(a, METRIC_FUNCTIONS[AT].1)
    })
}

fn find_metric(among: &[(&str, Metric)], name: &[u8]) -> Option<Metric> {
    among
        .iter()
        .find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()))
        .map(|(_, metric)| *metric)
}

pub fn metric_of_function(name: &str) -> Option<Metric> {
    find_metric(&METRIC_FUNCTIONS, name.as_bytes())
}

/// Returns the name of a function that computes the distance.
pub(crate) fn function_of_metric(metric: Metric) -> Option<&'static str> {
    METRIC_FUNCTIONS
        .iter()
        .find(|(_, own)| *own == metric)
        .map(|(name, _)| *name)
}

impl Expr {
    /// If this sort key puts the nearest vectors first, returns its call of a distance function, and the distance that
    /// ascends in that order. The key may be a score, such as `1 - distance`.
    pub fn vector_order(&self, descending: bool) -> Option<(&Expr, Metric)> {
        let (call, metric, falls) = self.monotonic_in_distance()?;
        match (metric, descending != falls) {
            (Metric::DotProduct, true) => Some((call, Metric::NegativeDotProduct)),
            (metric, descends) => (!descends).then_some((call, metric)),
        }
    }

    /// If the expression only rises or only falls with a distance, returns that call, its metric, and whether it falls.
    fn monotonic_in_distance(&self) -> Option<(&Expr, Metric, bool)> {
        let flipped = |operand: &'_ Expr| operand.constant_sign().map(|sign| sign < 0.0);
        let (operand, flips) = match (&self.op, &self.args[..]) {
            (Op::Func(def), args) => {
                let metric = match (def.name, args.get(2).and_then(Expr::const_value)) {
                    ("DISTANCE" | "VECTOR_DISTANCE", Some(Datum::Bytes(name))) => {
                        find_metric(&METRIC_NAMES, name)
                    }
                    (name, _) => metric_of_function(name),
                };
                return Some((self, metric?, false));
            }
            (Op::Negate(_), [operand]) => (operand, true),
            (Op::Arith(ArithOp::Add | ArithOp::Sub, _), [operand, other]) if other.is_constant() => {
                (operand, false)
            }
            (Op::Arith(op @ (ArithOp::Add | ArithOp::Sub), _), [other, operand]) if other.is_constant() => {
                (operand, *op == ArithOp::Sub)
            }
            (Op::Arith(ArithOp::Mul | ArithOp::Div, _), [operand, other]) if other.is_constant() => {
                (operand, flipped(other)?)
            }
            (Op::Arith(ArithOp::Mul, _), [other, operand]) => (operand, flipped(other)?),
            (Op::Arith(ArithOp::Div, _), [other, operand]) if operand.is_positive_sum() => {
                (operand, !flipped(other)?)
            }
            _ => return None,
        };
        let (call, metric, falls) = operand.monotonic_in_distance()?;
        Some((call, metric, falls != flips))
    }

    /// Returns the sign of a constant number other than zero.
    fn constant_sign(&self) -> Option<f64> {
        let number = match self.const_value()? {
            Datum::Int(number) => *number as f64,
            Datum::Double(number) => *number,
            Datum::Decimal(number) => number.to_f64(),
            _ => return None,
        };
        (number != 0.0).then(|| number.signum())
    }

    /// Returns whether this is the sum of a positive constant and a distance that is never negative.
    fn is_positive_sum(&self) -> bool {
        let is_length = |term: &Expr| {
            matches!(
                (&term.op, term.monotonic_in_distance()),
                (Op::Func(_), Some((_, Metric::Cosine | Metric::Euclidean, _)))
            )
        };
        matches!(self.op, Op::Arith(ArithOp::Add, _))
            && self.args.iter().any(is_length)
            && self.args.iter().any(|term| term.constant_sign() == Some(1.0))
    }

    /// If this predicate can only turn from true to false as a distance grows, returns that call and its metric.
    pub fn distance_threshold(&self) -> Option<(&Expr, Metric)> {
        let (descending, [left, right]) = (
            match self.op {
                Op::Compare(CmpOp::Lt | CmpOp::Le, _) => false,
                Op::Compare(CmpOp::Gt | CmpOp::Ge, _) => true,
                _ => return None,
            },
            &self.args[..],
        ) else {
            return None;
        };
        match right.is_constant() {
            true => left.vector_order(descending),
            false => right.vector_order(!descending).filter(|_| left.is_constant()),
        }
    }

    /// Evaluates an argument of a distance function as the bytes of a vector. It must not read the row.
    pub fn vector_argument(&self, at: usize, ctx: &EvalContext) -> Result<Option<Bytes>> {
        stored(
            &Args {
                expr: self,
                row: &[],
                ctx,
            },
            at,
        )
    }
}

fn t_vector(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((
        FieldType::vector(FieldType::MAX_VECTOR_DIMENSION),
        Coercibility::Coercible,
    ))
}

fn t_dimension(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((types::int(10), Coercibility::Numeric))
}

fn invalid(given: &[u8]) -> Error {
    Error::invalid_vector(String::from_utf8_lossy(&given[..given.len().min(200)]))
}

/// Evaluates argument `at`, which must be a string.
fn string(a: &Args<'_>, at: usize) -> Result<Option<Bytes>> {
    match a.text(at)? {
        Some(_) if !a.ty(at).is_string() => Err(Error::wrong_arguments(a.name())),
        given => Ok(given),
    }
}

/// Evaluates argument `at` as the bytes of a vector. A character string is parsed as text.
fn stored(a: &Args<'_>, at: usize) -> Result<Option<Bytes>> {
    match string(a, at)? {
        // An empty value that an earlier release stored must not fail every search of its table.
        Some(given) if given.is_empty() && a.ty(at).is_vector() => {
            a.ctx.warn(invalid(&given));
            Ok(None)
        }
        Some(given) if !a.is_binary(at) && vector::is_readable(&given) => parsed(a, &given).map(Some),
        given => Ok(given.map(|given| value::in_own_bytes(given, a.ty(at)))),
    }
}

fn parsed(a: &Args<'_>, text: &Bytes) -> Result<Bytes> {
    a.ctx
        .prepared
        .get(text, |text| vector::parse(text).map(Bytes::from))
        .ok_or_else(|| invalid(text))
}

fn checked(stored: &[u8]) -> Result<Vector<'_>> {
    Vector::new(stored).ok_or_else(|| invalid(stored))
}

fn from_text(a: &Args<'_>) -> Result<Datum> {
    let given = arg!(string(a, 0));
    parsed(a, &given).map(Datum::Bytes)
}

/// Implements `CAST(… AS VECTOR)`. The second argument is the dimension that the vector must have.
fn cast(a: &Args<'_>) -> Result<Datum> {
    let given = arg!(stored(a, 0));
    let dimension = checked(&given)?.dimension();
    if a.len() > 1
        && let Some(needed) = a.int(1)?.filter(|needed| *needed != dimension as i64)
    {
        return Err(Error::wrong_arguments(format!(
            "CAST: a vector of {dimension} dimensions is no VECTOR({needed})"
        )));
    }
    Ok(Datum::Bytes(given))
}

fn scientific_text(a: &Args<'_>) -> Result<Datum> {
    text(checked(arg!(stored(a, 0)).as_ref())?.to_scientific_text())
}

fn exact_text(a: &Args<'_>) -> Result<Datum> {
    text(checked(arg!(stored(a, 0)).as_ref())?.to_exact_text())
}

fn dimension(a: &Args<'_>) -> Result<Datum> {
    Ok(Datum::Int(
        checked(arg!(stored(a, 0)).as_ref())?.dimension() as i64
    ))
}

fn norm(a: &Args<'_>) -> Result<Datum> {
    Ok(Datum::Double(checked(arg!(stored(a, 0)).as_ref())?.norm()))
}

fn named_distance(a: &Args<'_>) -> Result<Datum> {
    let name = arg!(a.text(2));
    match find_metric(&METRIC_NAMES, &name) {
        Some(metric) => distance(a, metric),
        None => Err(Error::wrong_value_for_function(
            "distance metric",
            String::from_utf8_lossy(&name),
            a.name(),
        )),
    }
}

fn distance(a: &Args<'_>, metric: Metric) -> Result<Datum> {
    let (from, to) = (arg!(stored(a, 0)), arg!(stored(a, 1)));
    let (from, to) = (checked(&from)?, checked(&to)?);
    if from.dimension() != to.dimension() {
        let (name, from, to) = (a.name(), from.dimension(), to.dimension());
        return Err(Error::wrong_arguments(format!(
            "{name}: the vectors have {from} and {to} dimensions"
        )));
    }
    Ok(from.distance(to, metric).map_or(Datum::Null, Datum::Double))
}
