//! The functions that measure geometries, take them apart or compute new ones.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::types;
use ilmenite_spatial::{Geometry, SetOperation, geohash};
use ilmenite_types::Datum;

use super::{Eval, Name, geometry, optional, srid_at, t_geometry, with_reserve};
use crate::func::args::{arg, text};
use crate::func::define::{ResultType, pure, t_ascii, t_bool, t_double};
use crate::node::{Args, Coercibility, Expr, FuncDef};
use crate::options::BuildOptions;

type Elements = fn(Geometry) -> Option<Vec<Geometry>>;

pub(in crate::func) static FUNCTIONS: &[FuncDef] = &[
    pure("ST_AREA", 1, 1, t_double, |a| {
        arg!(geometry(a, 0)).area(&Name(a)).map(Datum::Double)
    }),
    pure("ST_LENGTH", 1, 2, t_double, length),
    pure("ST_ISEMPTY", 1, 1, t_bool, |a| {
        Ok(Datum::Int(arg!(geometry(a, 0)).is_empty().into()))
    }),
    pure("ST_ISCLOSED", 1, 1, t_bool, |a| {
        number(arg!(geometry(a, 0)).is_closed(&Name(a))?.map(usize::from))
    }),
    pure("ST_ISVALID", 1, 1, t_bool, is_valid),
    counter("ST_DIMENSION", |a| number(arg!(geometry(a, 0)).dimension())),
    counter("ST_NUMPOINTS", |a| count(a, Geometry::points)),
    counter("ST_NUMGEOMETRIES", |a| count(a, Geometry::members)),
    counter("ST_NUMINTERIORRING", |a| count(a, Geometry::interior_rings)),
    counter("ST_NUMINTERIORRINGS", |a| count(a, Geometry::interior_rings)),
    derived("ST_POINTN", 2, |a| element(a, Geometry::points)),
    derived("ST_GEOMETRYN", 2, |a| element(a, Geometry::members)),
    derived("ST_INTERIORRINGN", 2, |a| element(a, Geometry::interior_rings)),
    derived("ST_STARTPOINT", 1, |a| element(a, Geometry::points)),
    derived("ST_ENDPOINT", 1, |a| {
        result(arg!(geometry(a, 0)).points().and_then(|mut all| all.pop()))
    }),
    derived("ST_EXTERIORRING", 1, |a| {
        result(arg!(geometry(a, 0)).exterior_ring())
    }),
    derived("ST_CENTROID", 1, |a| {
        result(arg!(geometry(a, 0)).centroid(&Name(a))?)
    }),
    derived("ST_ENVELOPE", 1, |a| {
        text(arg!(geometry(a, 0)).envelope(&Name(a))?.encode())
    }),
    derived("ST_CONVEXHULL", 1, |a| {
        result(arg!(geometry(a, 0)).convex_hull(&Name(a))?)
    }),
    derived("ST_SIMPLIFY", 2, |a| {
        result(arg!(geometry(a, 0)).simplify(arg!(a.real(1)), &Name(a))?)
    }),
    pure("ST_BUFFER", 2, 5, t_geometry, buffer),
    derived("ST_MAKEENVELOPE", 2, |a| {
        text(
            arg!(geometry(a, 0))
                .envelope_with(arg!(geometry(a, 1)), &Name(a))?
                .encode(),
        )
    }),
    derived("ST_SWAPXY", 1, |a| text(arg!(geometry(a, 0)).swapped().encode())),
    derived("ST_TRANSFORM", 2, |a| {
        result(arg!(geometry(a, 0)).transform(arg!(srid_at(a, 1)), &Name(a))?)
    }),
    pure("ST_GEOHASH", 2, 3, t_ascii::<100>, geohash_of),
    pure("ST_LONGFROMGEOHASH", 1, 1, t_double, |a| {
        Ok(Datum::Double(arg!(geohash_cell(a))[0]))
    }),
    pure("ST_LATFROMGEOHASH", 1, 1, t_double, |a| {
        Ok(Datum::Double(arg!(geohash_cell(a))[1]))
    }),
    derived("ST_POINTFROMGEOHASH", 2, |a| {
        let [x, y] = arg!(geohash_cell(a));
        text(
            Geometry::point(x, y)
                .with_srid(arg!(srid_at(a, 1)), &Name(a))?
                .encode(),
        )
    }),
    derived("ST_UNION", 2, |a| combine(a, SetOperation::Union)),
    derived("ST_INTERSECTION", 2, |a| combine(a, SetOperation::Intersection)),
    derived("ST_DIFFERENCE", 2, |a| combine(a, SetOperation::Difference)),
    derived("ST_SYMDIFFERENCE", 2, |a| {
        combine(a, SetOperation::SymmetricDifference)
    }),
];

const fn counter(name: &'static str, eval: Eval) -> FuncDef {
    pure(name, 1, 1, t_count, eval)
}

const fn derived(name: &'static str, args: usize, eval: Eval) -> FuncDef {
    pure(name, args, args, t_geometry, eval)
}

fn t_count(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((types::int(10), Coercibility::Numeric))
}

fn number(value: Option<usize>) -> Result<Datum> {
    Ok(value.map_or(Datum::Null, |value| Datum::Int(value as i64)))
}

fn result(value: Option<Geometry>) -> Result<Datum> {
    value.map_or(Ok(Datum::Null), |value| text(value.encode()))
}

fn count(a: &Args<'_>, elements: Elements) -> Result<Datum> {
    number(elements(arg!(geometry(a, 0))).map(|all| all.len()))
}

/// Returns the element whose number is the second argument, or the first element if there is none.
fn element(a: &Args<'_>, elements: Elements) -> Result<Datum> {
    let all = elements(arg!(geometry(a, 0)));
    let at = usize::try_from(arg!(optional(a, 1, || a.int(1))).unwrap_or(1).saturating_sub(1));
    result(all.and_then(|all| all.into_iter().nth(at.ok()?)))
}

fn length(a: &Args<'_>) -> Result<Datum> {
    let (line, unit) = (arg!(geometry(a, 0)), arg!(optional(a, 1, || a.string(1))));
    Ok(Datum::Double(arg!(line.length(unit.as_deref(), &Name(a)))))
}

fn is_valid(a: &Args<'_>) -> Result<Datum> {
    let value = arg!(geometry(a, 0));
    Ok(Datum::Int(
        with_reserve(a, |reserve| value.is_valid(&Name(a), reserve))?.into(),
    ))
}

fn buffer(a: &Args<'_>) -> Result<Datum> {
    if a.len() > 2 {
        return Err(Error::not_supported_yet("st_buffer with a strategy"));
    }
    let (value, distance) = (arg!(geometry(a, 0)), arg!(a.real(1)));
    text(with_reserve(a, |reserve| value.buffer(distance, &Name(a), reserve))?.encode())
}

fn combine(a: &Args<'_>, operation: SetOperation) -> Result<Datum> {
    let (first, second) = (arg!(geometry(a, 0)), arg!(geometry(a, 1)));
    text(with_reserve(a, |reserve| operation.apply(first, second, &Name(a), reserve))?.encode())
}

fn geohash_of(a: &Args<'_>) -> Result<Datum> {
    let place = match a.len() {
        2 => geohash::place_of(&arg!(geometry(a, 0)), &Name(a))?,
        _ => [arg!(a.real(0)), arg!(a.real(1))],
    };
    text(geohash::encode(place, arg!(a.int(a.len() - 1)), &Name(a))?)
}

fn geohash_cell(a: &Args<'_>) -> Result<Option<[f64; 2]>> {
    let invalid = |hash| Error::wrong_value_for_function("geohash", hash, a.name());
    let decode = |hash: &str| geohash::decode(hash).ok_or_else(|| invalid(hash.to_owned()));
    a.string(0)?.as_deref().map(decode).transpose()
}
