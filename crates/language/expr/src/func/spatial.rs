//! Spatial functions. They evaluate their arguments here, and compute in the `spatial` crate.

pub(super) mod analysis;
pub(super) mod search;

use std::fmt;

use bytes::Bytes;
use ilmenite_base::memory::LARGE_VALUE_BYTES;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::types;
use ilmenite_spatial::{
    Axis, AxisOrder, Bounds, GeoJsonInput, GeoJsonOutput, Geometry, MatrixPredicate, MbrPredicate, Predicate,
    Reserve, is_known_srid, type_name,
};
use ilmenite_types::GeometryType::{
    self, GeomCollection, LineString, MultiLineString, MultiPoint, MultiPolygon, Point, Polygon,
};
use ilmenite_types::{Datum, FieldType, TypeCode};

use super::args::{arg, check_quota, text};
use super::define::{MANY, ResultType, of_bytes, of_connection, pure, t_ascii, t_bool, t_double, t_json};
use super::json::document;
use crate::node::{Args, Coercibility, Expr, FuncDef, Op};
use crate::options::BuildOptions;

type Eval = fn(&Args<'_>) -> Result<Datum>;

const ANY: GeometryType = GeometryType::Geometry;

pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("POINT", 2, 2, t_point, point),
    constructor("LINESTRING", 1, |a| construct(a, LineString)),
    constructor("POLYGON", 1, |a| construct(a, Polygon)),
    constructor("MULTIPOINT", 1, |a| construct(a, MultiPoint)),
    constructor("MULTILINESTRING", 1, |a| construct(a, MultiLineString)),
    constructor("MULTIPOLYGON", 1, |a| construct(a, MultiPolygon)),
    constructor("GEOMCOLLECTION", 0, |a| construct(a, GeomCollection)),
    constructor("GEOMETRYCOLLECTION", 0, |a| construct(a, GeomCollection)),
    parser("ST_GEOMFROMTEXT", |a| from_text(a, ANY)),
    parser("ST_GEOMETRYFROMTEXT", |a| from_text(a, ANY)),
    parser("ST_POINTFROMTEXT", |a| from_text(a, Point)),
    parser("ST_LINEFROMTEXT", |a| from_text(a, LineString)),
    parser("ST_LINESTRINGFROMTEXT", |a| from_text(a, LineString)),
    parser("ST_POLYFROMTEXT", |a| from_text(a, Polygon)),
    parser("ST_POLYGONFROMTEXT", |a| from_text(a, Polygon)),
    parser("ST_MPOINTFROMTEXT", |a| from_text(a, MultiPoint)),
    parser("ST_MULTIPOINTFROMTEXT", |a| from_text(a, MultiPoint)),
    parser("ST_MLINEFROMTEXT", |a| from_text(a, MultiLineString)),
    parser("ST_MULTILINESTRINGFROMTEXT", |a| from_text(a, MultiLineString)),
    parser("ST_MPOLYFROMTEXT", |a| from_text(a, MultiPolygon)),
    parser("ST_MULTIPOLYGONFROMTEXT", |a| from_text(a, MultiPolygon)),
    parser("ST_GEOMCOLLFROMTEXT", |a| from_text(a, GeomCollection)),
    parser("ST_GEOMCOLLFROMTXT", |a| from_text(a, GeomCollection)),
    parser("ST_GEOMETRYCOLLECTIONFROMTEXT", |a| from_text(a, GeomCollection)),
    parser("ST_GEOMFROMWKB", |a| from_wkb(a, ANY)),
    parser("ST_GEOMETRYFROMWKB", |a| from_wkb(a, ANY)),
    parser("ST_POINTFROMWKB", |a| from_wkb(a, Point)),
    parser("ST_LINEFROMWKB", |a| from_wkb(a, LineString)),
    parser("ST_LINESTRINGFROMWKB", |a| from_wkb(a, LineString)),
    parser("ST_POLYFROMWKB", |a| from_wkb(a, Polygon)),
    parser("ST_POLYGONFROMWKB", |a| from_wkb(a, Polygon)),
    parser("ST_MPOINTFROMWKB", |a| from_wkb(a, MultiPoint)),
    parser("ST_MULTIPOINTFROMWKB", |a| from_wkb(a, MultiPoint)),
    parser("ST_MLINEFROMWKB", |a| from_wkb(a, MultiLineString)),
    parser("ST_MULTILINESTRINGFROMWKB", |a| from_wkb(a, MultiLineString)),
    parser("ST_MPOLYFROMWKB", |a| from_wkb(a, MultiPolygon)),
    parser("ST_MULTIPOLYGONFROMWKB", |a| from_wkb(a, MultiPolygon)),
    parser("ST_GEOMCOLLFROMWKB", |a| from_wkb(a, GeomCollection)),
    parser("ST_GEOMETRYCOLLECTIONFROMWKB", |a| from_wkb(a, GeomCollection)),
    parser("ST_GEOMFROMGEOJSON", from_geojson),
    pure("ST_ASTEXT", 1, 2, t_wkt, as_text),
    pure("ST_ASWKT", 1, 2, t_wkt, as_text),
    pure("ST_ASBINARY", 1, 2, t_wkb, as_binary),
    pure("ST_ASWKB", 1, 2, t_wkb, as_binary),
    pure("ST_ASGEOJSON", 1, 3, t_json, as_geojson),
    pure("ST_GEOMETRYTYPE", 1, 1, t_ascii::<15>, geometry_type),
    pure("ST_SRID", 1, 2, t_srid, srid),
    pure("ST_X", 1, 2, t_coordinate, |a| coordinate(a, Axis::X)),
    pure("ST_Y", 1, 2, t_coordinate, |a| coordinate(a, Axis::Y)),
    pure("ST_LONGITUDE", 1, 2, t_coordinate, |a| {
        coordinate(a, Axis::Longitude)
    }),
    pure("ST_LATITUDE", 1, 2, t_coordinate, |a| {
        coordinate(a, Axis::Latitude)
    }),
    pure("ST_DISTANCE", 2, 3, t_double, distance),
    pure("ST_DISTANCE_SPHERE", 2, 3, t_double, distance_sphere),
    predicate("ST_CONTAINS", |a| exact(a, Predicate::Contains)),
    predicate("ST_WITHIN", |a| exact(a, Predicate::Within)),
    predicate("ST_INTERSECTS", |a| exact(a, Predicate::Intersects)),
    predicate("ST_DISJOINT", |a| exact(a, Predicate::Disjoint)),
    predicate("ST_EQUALS", |a| exact(a, Predicate::Equals)),
    predicate("ST_TOUCHES", |a| by_matrix(a, MatrixPredicate::Touches)),
    predicate("ST_CROSSES", |a| by_matrix(a, MatrixPredicate::Crosses)),
    predicate("ST_OVERLAPS", |a| by_matrix(a, MatrixPredicate::Overlaps)),
    predicate("MBRCONTAINS", |a| mbr(a, MbrPredicate::Contains)),
    predicate("MBRWITHIN", |a| mbr(a, MbrPredicate::Within)),
    predicate("MBRCOVERS", |a| mbr(a, MbrPredicate::Covers)),
    predicate("MBRCOVEREDBY", |a| mbr(a, MbrPredicate::CoveredBy)),
    predicate("MBRINTERSECTS", |a| mbr(a, MbrPredicate::Intersects)),
    predicate("MBRDISJOINT", |a| mbr(a, MbrPredicate::Disjoint)),
    predicate("MBREQUALS", |a| mbr(a, MbrPredicate::Equals)),
    predicate("MBROVERLAPS", |a| mbr(a, MbrPredicate::Overlaps)),
    predicate("MBRTOUCHES", |a| mbr(a, MbrPredicate::Touches)),
];

const fn constructor(name: &'static str, min_args: usize, eval: Eval) -> FuncDef {
    pure(name, min_args, MANY, t_constructed, eval)
}

const fn parser(name: &'static str, eval: Eval) -> FuncDef {
    pure(name, 1, 3, t_geometry, eval)
}

const fn predicate(name: &'static str, eval: Eval) -> FuncDef {
    pure(name, 2, 2, t_bool, eval)
}

fn t_geometry(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((FieldType::geometry(ANY, None), Coercibility::Coercible))
}

fn t_point(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((FieldType::geometry(Point, None), Coercibility::Coercible))
}

fn t_constructed(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    let may_be_geometry = |arg: &Expr| {
        arg.ty.is_binary_string() || types::is_null_type(&arg.ty) || matches!(arg.op, Op::Param(_))
    };
    if let Some(arg) = args.iter().find(|arg| !may_be_geometry(arg)) {
        return Err(Error::illegal_value_for_type("non geometric", arg));
    }
    t_geometry(args, options)
}

fn t_wkt(_: &mut [Expr], options: &BuildOptions) -> ResultType {
    of_connection(types::MAX_TEXT, options)
}

fn t_wkb(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    of_bytes(types::MAX_TEXT)
}

fn t_srid(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    match args.len() {
        1 => Ok((types::int(10), Coercibility::Numeric)),
        _ => t_geometry(args, options),
    }
}

fn t_coordinate(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    match args.len() {
        1 => t_double(args, options),
        _ => t_geometry(args, options),
    }
}

/// The name of the called function. It is formatted only if there is an error.
struct Name<'a, 'b>(&'a Args<'b>);

impl fmt::Display for Name<'_, '_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.name())
    }
}

fn stored(a: &Args<'_>, at: usize) -> Result<Option<Bytes>> {
    match a.bytes(at)? {
        // An empty value that an earlier release stored must not fail every search of its table.
        Some(stored) if stored.is_empty() && a.ty(at).is_geometry() => {
            a.ctx.warn(Error::invalid_gis_data(a.name()));
            Ok(None)
        }
        stored => Ok(stored),
    }
}

fn geometry(a: &Args<'_>, at: usize) -> Result<Option<Geometry>> {
    stored(a, at)?
        .map(|stored| Geometry::decode(&stored, &Name(a)))
        .transpose()
}

/// Evaluates the optional argument `at` with `read`. Returns `None` for NULL, and `Some(None)` if the call has
/// no such argument.
fn optional<T>(
    a: &Args<'_>,
    at: usize,
    read: impl FnOnce() -> Result<Option<T>>,
) -> Result<Option<Option<T>>> {
    Ok(if at < a.len() {
        read()?.map(Some)
    } else {
        Some(None)
    })
}

fn srid_at(a: &Args<'_>, at: usize) -> Result<Option<u32>> {
    let check = |srid: i64| u32::try_from(srid).map_err(|_| Error::value_out_of_range("SRID", a.name()));
    a.int(at)?.map(check).transpose()
}

fn axis_order(a: &Args<'_>, at: usize) -> Result<Option<AxisOrder>> {
    let options = optional(a, at, || a.string(at))?;
    options
        .map(|options| AxisOrder::parse(&options.unwrap_or_default(), &Name(a)))
        .transpose()
}

fn point(a: &Args<'_>) -> Result<Datum> {
    if a.ty(0).is_geometry() || a.ty(1).is_geometry() {
        return Err(Error::wrong_arguments(a.name()));
    }
    text(Geometry::point(arg!(a.real(0)), arg!(a.real(1))).encode())
}

fn construct(a: &Args<'_>, kind: GeometryType) -> Result<Datum> {
    let (mut members, mut bytes) = (Vec::with_capacity(a.len()), 0);
    for at in 0..a.len() {
        let stored = arg!(a.bytes(at));
        bytes += stored.len() as u64;
        // A point takes 25 bytes as an argument, and only 16 in a line string.
        if bytes / 2 > a.ctx.max_allowed_packet {
            return a.too_long();
        }
        members.push(Geometry::decode(&stored, &Name(a))?);
    }
    text(Geometry::from_members(kind, members, &Name(a))?.encode())
}

fn from_text(a: &Args<'_>, kind: GeometryType) -> Result<Datum> {
    parse(a, kind, "WKT", Geometry::from_wkt, arg!(a.text(0)).as_ref())
}

fn from_wkb(a: &Args<'_>, kind: GeometryType) -> Result<Datum> {
    parse(a, kind, "WKB", Geometry::from_wkb, arg!(a.bytes(0)).as_ref())
}

type Parser = fn(&[u8], u32, AxisOrder, &dyn fmt::Display) -> Result<Geometry>;

fn parse(a: &Args<'_>, kind: GeometryType, format: &str, read: Parser, input: &[u8]) -> Result<Datum> {
    let srid = arg!(optional(a, 1, || srid_at(a, 1))).unwrap_or(0);
    let parsed = read(input, srid, arg!(axis_order(a, 2)), &Name(a))?;
    if !kind.accepts(parsed.kind()) {
        return Err(Error::unexpected_geometry_type(
            format,
            type_name(parsed.kind()),
            a.name(),
        ));
    }
    text(parsed.encode())
}

fn from_geojson(a: &Args<'_>) -> Result<Datum> {
    let ty = a.ty(0);
    if !(ty.is_string() || matches!(ty.tp, TypeCode::Json | TypeCode::Null)) {
        return Err(Error::incorrect_type_for_argument("geojson", a.name()));
    }
    let mode = arg!(optional(a, 1, || a.int(1))).unwrap_or(1);
    if !(1..=4).contains(&mode) {
        return Err(Error::wrong_value_for_function("option", mode, a.name()));
    }
    let options = GeoJsonInput {
        strips_dimensions: mode > 1,
        srid: arg!(optional(a, 2, || srid_at(a, 2))),
    };
    let json = arg!(document(a, 0));
    text(arg!(Geometry::from_geojson(&json, options, &Name(a))).encode())
}

/// Evaluates the geometry that a function converts to text or WKB, and warns if its axis order is unknown.
fn exported(a: &Args<'_>) -> Result<Option<Geometry>> {
    let value = geometry(a, 0)?;
    if let Some(srid) = value
        .as_ref()
        .map(Geometry::srid)
        .filter(|srid| !is_known_srid(*srid))
    {
        a.ctx.warn(Error::unknown_axis_order(srid));
    }
    Ok(value)
}

fn as_text(a: &Args<'_>) -> Result<Datum> {
    text(arg!(exported(a)).into_wkt(arg!(axis_order(a, 1)), &Name(a))?)
}

fn as_binary(a: &Args<'_>) -> Result<Datum> {
    text(arg!(exported(a)).into_wkb(arg!(axis_order(a, 1)), &Name(a))?)
}

fn as_geojson(a: &Args<'_>) -> Result<Datum> {
    let value = arg!(geometry(a, 0));
    let digits = arg!(optional(a, 1, || a.int(1)));
    if let Some(digits) = digits.filter(|digits| !(0..=i64::from(i32::MAX)).contains(digits)) {
        return Err(Error::wrong_value_for_function(
            "max decimal digits",
            digits,
            a.name(),
        ));
    }
    let flags = arg!(optional(a, 2, || a.int(2))).unwrap_or(0);
    if !(0..=7).contains(&flags) {
        return Err(Error::wrong_value_for_function("options", flags, a.name()));
    }
    let options = GeoJsonOutput {
        max_digits: digits.map(|digits| digits as i32),
        flags: flags as u8,
    };
    check_quota(value.geojson_memory_bytes(), a.ctx)?;
    Ok(Datum::Json(value.to_geojson(options)?))
}

fn geometry_type(a: &Args<'_>) -> Result<Datum> {
    text(type_name(arg!(geometry(a, 0)).kind()))
}

fn srid(a: &Args<'_>) -> Result<Datum> {
    let value = arg!(geometry(a, 0));
    if a.len() > 1 {
        return text(value.with_srid(arg!(srid_at(a, 1)), &Name(a))?.encode());
    }
    if !is_known_srid(value.srid()) {
        a.ctx.warn(Error::srs_not_found_warning(value.srid()));
    }
    Ok(Datum::Int(value.srid().into()))
}

fn coordinate(a: &Args<'_>, axis: Axis) -> Result<Datum> {
    let value = arg!(geometry(a, 0));
    match arg!(optional(a, 1, || a.real(1))) {
        Some(new) => text(value.with_coordinate(axis, new, &Name(a))?.encode()),
        None => value.coordinate(axis, &Name(a)).map(Datum::Double),
    }
}

fn distance(a: &Args<'_>) -> Result<Datum> {
    let (from, to) = (arg!(geometry(a, 0)), arg!(geometry(a, 1)));
    let unit = arg!(optional(a, 2, || a.string(2)));
    let length = from.distance(to, unit.as_deref(), &Name(a), &|| a.ctx.check_cancelled())?;
    Ok(length.map_or(Datum::Null, Datum::Double))
}

fn distance_sphere(a: &Args<'_>) -> Result<Datum> {
    let (from, to) = (arg!(geometry(a, 0)), arg!(geometry(a, 1)));
    let radius = arg!(optional(a, 2, || a.real(2)));
    let length = from.distance_on_sphere(to, radius, &Name(a), &|| a.ctx.check_cancelled())?;
    Ok(length.map_or(Datum::Null, Datum::Double))
}

/// Runs a computation within the statement's memory quota, until the statement is cancelled.
fn with_reserve<T>(a: &Args<'_>, compute: impl FnOnce(Reserve<'_>) -> Result<T>) -> Result<T> {
    let mut memory = a.ctx.memory.empty_reservation();
    compute(&mut |bytes: u64| {
        a.ctx.check_cancelled()?;
        if bytes > memory.bytes() + LARGE_VALUE_BYTES as u64 {
            memory.grow(bytes - memory.bytes())?;
        }
        Ok(())
    })
}

/// Evaluates a predicate, whose result is `if_disjoint` for operands whose bounds do not meet.
fn relate(
    a: &Args<'_>,
    if_disjoint: bool,
    holds: &dyn Fn(Geometry, Geometry) -> Result<Option<bool>>,
) -> Result<Datum> {
    let operands = [arg!(stored(a, 0)), arg!(stored(a, 1))];
    let bounds = |at: usize| match a.expr.args[at].op {
        Op::Column { .. } => Bounds::of(&operands[at]),
        _ => a.ctx.prepared.get(&operands[at], Bounds::of),
    };
    if bounds(0)
        .zip(bounds(1))
        .is_some_and(|(first, second)| first.is_disjoint(&second))
    {
        return Ok(Datum::Int(if_disjoint.into()));
    }
    let [first, second] = operands.map(|stored| Geometry::decode(&stored, &Name(a)));
    Ok(Datum::Int(arg!(holds(first?, second?)).into()))
}

fn exact(a: &Args<'_>, predicate: Predicate) -> Result<Datum> {
    relate(a, predicate == Predicate::Disjoint, &|first, second| {
        with_reserve(a, |reserve| predicate.holds(first, second, &Name(a), reserve))
    })
}

fn by_matrix(a: &Args<'_>, predicate: MatrixPredicate) -> Result<Datum> {
    let (first, second) = (arg!(geometry(a, 0)), arg!(geometry(a, 1)));
    let holds = with_reserve(a, |reserve| predicate.holds(first, second, &Name(a), reserve));
    Ok(Datum::Int(arg!(holds).into()))
}

fn mbr(a: &Args<'_>, predicate: MbrPredicate) -> Result<Datum> {
    relate(a, predicate == MbrPredicate::Disjoint, &|first, second| {
        predicate.holds(first, second, &Name(a))
    })
}
