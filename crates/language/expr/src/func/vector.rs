//! Functions on VECTOR values, under the names of MySQL, MariaDB and TiDB.

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::{types, value};
use ilmenite_spatial::vector::{self, Metric, Vector};
use ilmenite_types::{Datum, FieldType};

use super::args::{arg, text};
use super::define::{ResultType, pure, t_ascii, t_double};
use crate::node::{Args, Coercibility, Expr, FuncDef};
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
    metric("VEC_DISTANCE_COSINE", |a| distance(a, Metric::Cosine)),
    metric("VEC_COSINE_DISTANCE", |a| distance(a, Metric::Cosine)),
    metric("VEC_DISTANCE_EUCLIDEAN", |a| distance(a, Metric::Euclidean)),
    metric("VEC_L2_DISTANCE", |a| distance(a, Metric::Euclidean)),
    metric("VEC_L1_DISTANCE", |a| distance(a, Metric::Manhattan)),
    metric("VEC_NEGATIVE_INNER_PRODUCT", |a| {
        distance(a, Metric::NegativeDotProduct)
    }),
];

const fn metric(name: &'static str, eval: fn(&Args<'_>) -> Result<Datum>) -> FuncDef {
    pure(name, 2, 2, t_double, eval)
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
        Some(given) if !a.is_binary(at) && vector::is_readable(&given) => {
            Ok(Some(vector::parse(&given).ok_or_else(|| invalid(&given))?.into()))
        }
        given => Ok(given.map(|given| value::in_own_bytes(given, a.ty(at)))),
    }
}

fn checked(stored: &[u8]) -> Result<Vector<'_>> {
    Vector::new(stored).ok_or_else(|| invalid(stored))
}

fn from_text(a: &Args<'_>) -> Result<Datum> {
    let given = arg!(string(a, 0));
    text(vector::parse(&given).ok_or_else(|| invalid(&given))?)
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
    let metrics = [
        ("COSINE", Metric::Cosine),
        ("DOT", Metric::DotProduct),
        ("EUCLIDEAN", Metric::Euclidean),
    ];
    match metrics
        .iter()
        .find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()))
    {
        Some((_, metric)) => distance(a, *metric),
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
