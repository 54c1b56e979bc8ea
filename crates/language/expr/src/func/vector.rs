//! Functions on VECTOR values, under the names of MySQL, MariaDB and TiDB.

use bytes::Bytes;
use ilmenite_error::{Error, Result};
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
    pure("VECTOR_TO_STRING", 1, 1, t_ascii::<MAX_TEXT>, scientific_text),
    pure("FROM_VECTOR", 1, 1, t_ascii::<MAX_TEXT>, scientific_text),
    pure("VEC_TOTEXT", 1, 1, t_ascii::<MAX_TEXT>, exact_text),
    pure("VEC_AS_TEXT", 1, 1, t_ascii::<MAX_TEXT>, exact_text),
    pure("VECTOR_DIM", 1, 1, t_dimension, dimension),
    pure("VEC_DIMS", 1, 1, t_dimension, dimension),
    pure("VEC_L2_NORM", 1, 1, t_double, norm),
    pure("DISTANCE", 3, 3, t_double, named_distance),
    pure("VECTOR_DISTANCE", 3, 3, t_double, named_distance),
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

impl Expr {
    /// If this sort key puts the nearest vectors first, returns the distance that ascends in that order.
    pub fn vector_order(&self, descending: bool) -> Option<Metric> {
        let Op::Func(def) = &self.op else { return None };
        let metric = match (def.name, self.args.get(2).map(|name| &name.op)) {
            (
                "DISTANCE" | "VECTOR_DISTANCE",
                Some(Op::Const {
                    value: Datum::Bytes(name),
                    ..
                }),
            ) => find_metric(&METRIC_NAMES, name),
            (name, _) => metric_of_function(name),
        };
        match (metric?, descending) {
            (Metric::DotProduct, true) => Some(Metric::NegativeDotProduct),
            (metric, _) => (!descending).then_some(metric),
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
