//! Computes distances in the plane, on a sphere and on the WGS 84 ellipsoid.

use std::f64::consts::PI;
use std::fmt::Display;

use geo::{Coord, CoordsIter, Distance, Euclidean, Geodesic, InterpolatePoint, Line, Point};
use ilmenite_error::{Error, Result};
use ilmenite_types::GeometryType;

use crate::edge_index::paths;
use crate::geodesic::{FLATTENING, SEMI_MAJOR_AXIS};
use crate::geometry::{Geometry, Shape, check_input_range, check_operands, into_parts, operand_types};
use crate::relate::{Predicate, guarded};
use crate::srs::{RADIANS_PER_DEGREE, WGS84};

const SEMI_MINOR_AXIS: f64 = SEMI_MAJOR_AXIS * (1.0 - FLATTENING);
/// The radius in metres that `ST_Distance_Sphere` uses in SRID 0.
pub(crate) const DEFAULT_RADIUS: f64 = 6_370_986.0;

/// The units of length, with their sizes in metres.
const UNITS: [(&str, f64); 12] = [
    ("metre", 1.0),
    ("millimetre", 0.001),
    ("centimetre", 0.01),
    ("kilometre", 1000.0),
    ("foot", 0.3048),
    ("yard", 0.9144),
    ("fathom", 1.8288),
    ("chain", 20.1168),
    ("Statute mile", 1609.344),
    ("nautical mile", 1852.0),
    ("US survey foot", 0.304_800_609_601_219_24),
    ("US survey mile", 1_609.347_218_694_437_5),
];

pub(crate) fn metres_per(unit: &str) -> Option<f64> {
    UNITS
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(unit))
        .map(|(_, metres)| *metres)
}

/// Converts a length that was computed in the system `srid` to `unit`.
pub(crate) fn in_unit(length: f64, unit: Option<&str>, srid: u32, function: &dyn Display) -> Result<f64> {
    match (unit, srid) {
        _ if !length.is_finite() => Err(Error::invalid_gis_data(function)),
        (None, _) => Ok(length),
        (Some(unit), 0) => Err(Error::geometry_without_unit(function, unit)),
        (Some(unit), WGS84) => Ok(length / metres_per(unit).ok_or_else(|| Error::unit_not_found(unit))?),
        _ => Err(Error::not_supported_yet(format!(
            "{function} with a unit in the projected SRID {srid}"
        ))),
    }
}

impl Geometry {
    /// Returns the shortest distance to `other`, or `None` if a geometry is empty. In SRID 4326, the distance
    /// is in `unit`, or by default in metres.
    pub fn distance(
        mut self,
        mut other: Geometry,
        unit: Option<&str>,
        function: &dyn Display,
        check_cancelled: &dyn Fn() -> Result<()>,
    ) -> Result<Option<f64>> {
        let is_geographic = check_operands(&mut self, &mut other, function)?;
        let srid = self.srid;
        let shortest = shortest(self, other, check_cancelled, &|a, b| match (a, b) {
            (Shape::Point(a), Shape::Point(b)) if is_geographic => Ok(andoyer(a.0, b.0)),
            _ if is_geographic => between_parts(a, b, function, check_cancelled),
            (Shape::Point(a), Shape::Point(b)) => {
                Ok(((a.x() - b.x()).powi(2) + (a.y() - b.y()).powi(2)).sqrt())
            }
            _ => guarded(function, || Euclidean.distance(a, b)),
        })?;
        shortest
            .map(|distance| in_unit(distance, unit, srid, function))
            .transpose()
    }

    /// Returns the shortest distance between two points or multipoints on a sphere. In SRID 0, `x` is the
    /// longitude.
    pub fn distance_on_sphere(
        mut self,
        mut other: Geometry,
        radius: Option<f64>,
        function: &dyn Display,
        check_cancelled: &dyn Fn() -> Result<()>,
    ) -> Result<Option<f64>> {
        let is_geographic = check_operands(&mut self, &mut other, function)?;
        let radius = match radius {
            Some(radius) if radius <= 0.0 => return Err(Error::nonpositive_radius(function)),
            Some(radius) => radius,
            None if is_geographic => (2.0 * SEMI_MAJOR_AXIS + SEMI_MINOR_AXIS) / 3.0,
            None => DEFAULT_RADIUS,
        };
        let has_points = |of: &Geometry| matches!(of.kind(), GeometryType::Point | GeometryType::MultiPoint);
        let is_projected = !is_geographic && self.srid != 0;
        if is_projected || !has_points(&self) || !has_points(&other) {
            let types = operand_types(self.kind(), other.kind());
            return Err(match (is_geographic, is_projected) {
                (true, _) => Error::not_implemented_for_geographic(function, types),
                (_, true) => Error::not_implemented_for_projected(function, types),
                _ => Error::not_implemented_for_cartesian(function, types),
            });
        }
        check_input_range(&mut self.shape, function)?;
        check_input_range(&mut other.shape, function)?;
        // The two conversions round differently, and each gives MySQL's last digit.
        let radians = |degrees: Coord| match is_geographic {
            true => degrees * RADIANS_PER_DEGREE,
            false => degrees * PI / 180.0,
        };
        let angle = shortest(self, other, check_cancelled, &|a, b| match (a, b) {
            (Shape::Point(a), Shape::Point(b)) => Ok(haversine(radians(a.0), radians(b.0))),
            _ => Err(Error::invalid_gis_data(function)),
        })?;
        match angle.map(|angle| angle * radius) {
            Some(distance) if !distance.is_finite() => Err(Error::value_out_of_range("DOUBLE", function)),
            distance => Ok(distance),
        }
    }
}

/// Returns the least result of `measure` for a part of `a` and a part of `b`.
fn shortest(
    a: Geometry,
    b: Geometry,
    check_cancelled: &dyn Fn() -> Result<()>,
    measure: &dyn Fn(&Shape, &Shape) -> Result<f64>,
) -> Result<Option<f64>> {
    if let (Shape::Point(_), Shape::Point(_)) = (&a.shape, &b.shape) {
        return measure(&a.shape, &b.shape).map(Some);
    }
    let others = into_parts(b.shape);
    let mut least: Option<f64> = None;
    for part in into_parts(a.shape) {
        for other in &others {
            check_cancelled()?;
            let distance = measure(&part, other)?;
            least = Some(least.map_or(distance, |least| least.min(distance)));
        }
    }
    Ok(least)
}

/// Returns the distance between two geographic parts. Unless they intersect, it is that from a vertex to an edge.
fn between_parts(
    a: &Shape,
    b: &Shape,
    function: &dyn Display,
    check_cancelled: &dyn Fn() -> Result<()>,
) -> Result<f64> {
    let [first, second] = [a, b].map(|shape| Geometry {
        srid: WGS84,
        shape: shape.clone(),
    });
    if Predicate::Intersects.holds(first, second, function, &mut |_| check_cancelled())? == Some(true) {
        return Ok(0.0);
    }
    let mut least = f64::INFINITY;
    for (vertices, edges) in [(a, b), (b, a)] {
        for vertex in vertices.coords_iter() {
            check_cancelled()?;
            least = edges
                .coords_iter()
                .fold(least, |least, other| least.min(andoyer(vertex, other)));
            for edge in paths(edges).iter().flat_map(|path| path.lines()) {
                // The triangle inequality excludes most edges.
                let detour =
                    andoyer(vertex, edge.start) + andoyer(vertex, edge.end) - andoyer(edge.start, edge.end);
                if detour / 2.0 < least {
                    least = least.min(to_edge(vertex, edge));
                }
            }
        }
    }
    Ok(least)
}

/// Returns the distance to the nearest place inside a geodesic, by ternary search.
fn to_edge(vertex: Coord, edge: Line) -> f64 {
    /// The number of steps that narrow half of the equator to less than a millimetre.
    const STEPS: usize = 60;
    let at = |ratio| {
        andoyer(
            vertex,
            Geodesic
                .point_at_ratio_between(edge.start.into(), Point(edge.end), ratio)
                .0,
        )
    };
    let (mut low, mut high) = (0.0, 1.0);
    for _ in 0..STEPS {
        let third = (high - low) / 3.0;
        (low, high) = if at(low + third) < at(high - third) {
            (low, high - third)
        } else {
            (low + third, high)
        };
    }
    at(low)
}

/// Returns the central angle between two points. All values are in radians.
fn haversine(a: Coord, b: Coord) -> f64 {
    let haversine = |angle: f64| (angle * 0.5).sin().powi(2);
    let sum = haversine(b.y - a.y) + a.y.cos() * b.y.cos() * haversine(b.x - a.x);
    2.0 * sum.sqrt().min(1.0).asin()
}

/// Returns the distance in metres by the Andoyer-Lambert formula, which is of first order in the flattening.
/// `geo` has exact geodesics, but they differ from MySQL's results by metres over long distances.
pub(crate) fn andoyer(a: Coord, b: Coord) -> f64 {
    let flattening = (SEMI_MAJOR_AXIS - SEMI_MINOR_AXIS) / SEMI_MAJOR_AXIS;
    let (a, b) = (a * RADIANS_PER_DEGREE, b * RADIANS_PER_DEGREE);
    if a.x == b.x {
        // Along a meridian, the formula reduces to a difference of two arcs from the equator.
        let n = flattening / (2.0 - flattening);
        let arc = |latitude: f64| SEMI_MAJOR_AXIS / (1.0 + n) * (latitude - 1.5 * n * (2.0 * latitude).sin());
        return (arc(b.y) - arc(a.y)).abs();
    }
    let cos = (a.y.sin() * b.y.sin() + a.y.cos() * b.y.cos() * (b.x - a.x).cos()).clamp(-1.0, 1.0);
    let angle = cos.acos();
    let ratio = |above: f64, below: f64| if below <= f64::EPSILON { 0.0 } else { above / below };
    let correction = ratio(angle + 3.0 * angle.sin(), 1.0 - cos) * (a.y.sin() - b.y.sin()).powi(2)
        + ratio(angle - 3.0 * angle.sin(), 1.0 + cos) * (a.y.sin() + b.y.sin()).powi(2);
    SEMI_MAJOR_AXIS * (angle - flattening / 4.0 * correction)
}
