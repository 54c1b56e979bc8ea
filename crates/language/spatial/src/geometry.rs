//! Defines the decoded geometry, with its constructors, accessors and coordinate checks.

use std::fmt::Display;

use geo::{Coord, GeometryCollection, LineString, MultiLineString, MultiPoint, MultiPolygon, Point, Polygon};
use ilmenite_error::{Error, Result};
use ilmenite_types::GeometryType;

use crate::srs::{self, AxisOrder, Srs};

/// The coordinates of a geometry. This crate never creates the variants `Line`, `Rect` and `Triangle`.
pub(crate) type Shape = geo::Geometry<f64>;

/// The maximum nesting of collections. It bounds every recursion over a geometry.
pub(crate) const MAX_DEPTH: usize = 100;

/// A geometry with finite coordinates and closed rings. In a geographic system, `x` is the longitude.
#[derive(Debug, Clone, PartialEq)]
pub struct Geometry {
    pub(crate) srid: u32,
    pub(crate) shape: Shape,
}

/// A coordinate of a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Axis {
    /// The first axis of the point's reference system, which in SRID 4326 is the latitude.
    X,
    Y,
    Longitude,
    Latitude,
}

/// Returns a type's name as `ST_GeometryType` and error messages show it.
pub fn type_name(kind: GeometryType) -> String {
    kind.name().to_ascii_uppercase()
}

pub(crate) fn kind_of(shape: &Shape) -> GeometryType {
    match shape {
        Shape::Point(_) => GeometryType::Point,
        Shape::LineString(_) => GeometryType::LineString,
        Shape::Polygon(_) => GeometryType::Polygon,
        Shape::MultiPoint(_) => GeometryType::MultiPoint,
        Shape::MultiLineString(_) => GeometryType::MultiLineString,
        Shape::MultiPolygon(_) => GeometryType::MultiPolygon,
        _ => GeometryType::GeomCollection,
    }
}

/// Returns the type of the elements that a geometry of type `kind` is built from.
pub(crate) fn member_type(kind: GeometryType) -> GeometryType {
    match kind {
        GeometryType::LineString | GeometryType::MultiPoint => GeometryType::Point,
        GeometryType::Polygon | GeometryType::MultiLineString => GeometryType::LineString,
        GeometryType::MultiPolygon => GeometryType::Polygon,
        _ => GeometryType::Geometry,
    }
}

/// Builds a line string. Returns `None` if there are fewer than two points.
pub(crate) fn line_string(coords: Vec<Coord>) -> Option<LineString> {
    (coords.len() >= 2).then(|| LineString::new(coords))
}

/// Builds a polygon. Returns `None` unless there is a ring, and every ring is closed and has four points.
pub(crate) fn polygon(mut rings: Vec<LineString>) -> Option<Polygon> {
    let is_valid = !rings.is_empty() && rings.iter().all(|ring| ring.0.len() >= 4 && ring.is_closed());
    is_valid.then(|| Polygon::new(rings.remove(0), rings))
}

pub(crate) fn rings(polygon: &Polygon) -> impl Iterator<Item = &LineString> {
    std::iter::once(polygon.exterior()).chain(polygon.interiors())
}

/// Builds a shape of type `kind` from its elements. Returns `None` if they do not form such a shape.
pub(crate) fn collect(kind: GeometryType, members: Vec<Shape>) -> Option<Shape> {
    fn all<T: TryFrom<Shape>>(members: Vec<Shape>) -> Option<Vec<T>> {
        let typed: Option<Vec<T>> = members
            .into_iter()
            .map(|member| T::try_from(member).ok())
            .collect();
        typed.filter(|members| !members.is_empty())
    }
    Some(match kind {
        GeometryType::LineString => {
            let coords = all::<Point>(members)?.into_iter().map(|point| point.0);
            Shape::LineString(line_string(coords.collect())?)
        }
        GeometryType::Polygon => Shape::Polygon(polygon(all(members)?)?),
        GeometryType::MultiPoint => Shape::MultiPoint(MultiPoint(all(members)?)),
        GeometryType::MultiLineString => Shape::MultiLineString(MultiLineString(all(members)?)),
        GeometryType::MultiPolygon => Shape::MultiPolygon(MultiPolygon(all(members)?)),
        _ => Shape::GeometryCollection(GeometryCollection(members)),
    })
}

/// Splits a shape into its points, line strings and polygons.
pub(crate) fn into_parts(shape: Shape) -> Vec<Shape> {
    match shape {
        Shape::MultiPoint(all) => all.0.into_iter().map(Shape::Point).collect(),
        Shape::MultiLineString(all) => all.0.into_iter().map(Shape::LineString).collect(),
        Shape::MultiPolygon(all) => all.0.into_iter().map(Shape::Polygon).collect(),
        Shape::GeometryCollection(all) => all.0.into_iter().flat_map(into_parts).collect(),
        part => vec![part],
    }
}

/// Combines points, line strings and polygons into the simplest shape that can hold them.
pub(crate) fn from_parts(mut parts: Vec<Shape>) -> Shape {
    if parts.len() == 1 {
        return parts.remove(0);
    }
    let kinds = [
        GeometryType::MultiPoint,
        GeometryType::MultiLineString,
        GeometryType::MultiPolygon,
    ];
    let kind = kinds
        .into_iter()
        .find(|kind| parts.iter().all(|part| kind_of(part) == member_type(*kind)));
    collect(kind.unwrap_or(GeometryType::GeomCollection), parts)
        .unwrap_or(Shape::GeometryCollection(GeometryCollection(Vec::new())))
}

/// An element of a shape that is a plain sequence of coordinates.
pub(crate) enum Path<'a> {
    Point(&'a mut Coord),
    Line(&'a mut LineString),
    Ring(&'a mut LineString),
}

impl Path<'_> {
    pub(crate) fn coords(&mut self) -> &mut [Coord] {
        match self {
            Path::Point(coord) => std::slice::from_mut(&mut **coord),
            Path::Line(line) | Path::Ring(line) => &mut line.0,
        }
    }
}

/// Calls `visit` for every point, line string and ring of a shape. Rings must stay closed.
pub(crate) fn for_each_path(shape: &mut Shape, visit: &mut dyn FnMut(Path<'_>)) {
    fn each_ring(polygon: &mut Polygon, visit: &mut dyn FnMut(Path<'_>)) {
        polygon.exterior_mut(|ring| visit(Path::Ring(ring)));
        polygon.interiors_mut(|holes| holes.iter_mut().for_each(|ring| visit(Path::Ring(ring))));
    }
    match shape {
        Shape::Point(point) => visit(Path::Point(&mut point.0)),
        Shape::LineString(line) => visit(Path::Line(line)),
        Shape::Polygon(polygon) => each_ring(polygon, visit),
        Shape::MultiPoint(all) => all
            .0
            .iter_mut()
            .for_each(|point| visit(Path::Point(&mut point.0))),
        Shape::MultiLineString(all) => all.0.iter_mut().for_each(|line| visit(Path::Line(line))),
        Shape::MultiPolygon(all) => all.0.iter_mut().for_each(|polygon| each_ring(polygon, visit)),
        Shape::GeometryCollection(all) => all.0.iter_mut().for_each(|member| for_each_path(member, visit)),
        Shape::Line(_) | Shape::Rect(_) | Shape::Triangle(_) => {}
    }
}

pub(crate) fn for_each_coord(shape: &mut Shape, visit: &mut dyn FnMut(&mut Coord)) {
    for_each_path(shape, &mut |mut path| {
        path.coords().iter_mut().for_each(&mut *visit)
    });
}

fn swap_axes(shape: &mut Shape) {
    for_each_coord(shape, &mut |coord| std::mem::swap(&mut coord.x, &mut coord.y));
}

fn depth(shape: &Shape) -> usize {
    match shape {
        Shape::GeometryCollection(all) => all.0.iter().map(|member| 1 + depth(member)).max().unwrap_or(0),
        Shape::Point(_) | Shape::LineString(_) | Shape::Polygon(_) => 0,
        _ => 1,
    }
}

/// Returns the first coordinate pair that is not a valid longitude and latitude.
fn first_out_of_range(shape: &mut Shape) -> Option<Coord> {
    let mut found = None;
    for_each_coord(shape, &mut |coord| {
        if coord.x.abs() > 180.0 || coord.y.abs() > 90.0 {
            found.get_or_insert(*coord);
        }
    });
    found
}

/// Checks longitudes and latitudes that the caller of a function gave as numbers, text or WKB.
pub(crate) fn check_input_range(shape: &mut Shape, function: &dyn Display) -> Result<()> {
    match first_out_of_range(shape) {
        Some(Coord { x, .. }) if x.abs() > 180.0 => {
            Err(Error::longitude_out_of_range(format!("{x:.6}"), function))
        }
        Some(Coord { y, .. }) => Err(Error::latitude_out_of_range(format!("{y:.6}"), function)),
        None => Ok(()),
    }
}

/// Checks the two operands of a predicate or distance, and returns whether they are geographic.
pub(crate) fn check_operands(a: &mut Geometry, b: &mut Geometry, function: &dyn Display) -> Result<bool> {
    a.check(function)?;
    if a.srid == b.srid {
        return b.check_operand(function);
    }
    b.check(function)?;
    Err(Error::different_srids(function, a.srid, b.srid))
}

/// Returns the operand types for an error message, such as `POINT, POLYGON`.
pub(crate) fn operand_types(a: GeometryType, b: GeometryType) -> String {
    format!("{}, {}", type_name(a), type_name(b))
}

impl Geometry {
    /// Creates a point in SRID 0. The coordinates must be finite.
    pub fn point(x: f64, y: f64) -> Geometry {
        Geometry {
            srid: 0,
            shape: Shape::Point(Point::new(x, y)),
        }
    }

    /// Builds a geometry of type `kind` from its elements, as `LineString()` and the other constructors do.
    /// As in MySQL, the result has SRID 0 whatever the SRIDs of the elements.
    pub fn from_members(
        kind: GeometryType,
        members: Vec<Geometry>,
        function: &dyn Display,
    ) -> Result<Geometry> {
        if !members
            .iter()
            .all(|member| member_type(kind).accepts(member.kind()))
        {
            return Err(Error::wrong_arguments(function));
        }
        let shape = collect(kind, members.into_iter().map(|member| member.shape).collect());
        match shape.filter(|shape| depth(shape) <= MAX_DEPTH) {
            Some(shape) => Ok(Geometry { srid: 0, shape }),
            None => Err(Error::invalid_gis_data(function)),
        }
    }

    /// Creates a geometry from a shape that was parsed with the axes in `order`, or from `None` if the input
    /// was malformed.
    pub(crate) fn import(
        shape: Option<Shape>,
        srid: u32,
        order: AxisOrder,
        function: &dyn Display,
    ) -> Result<Geometry> {
        let system = Srs::of(srid, function)?;
        let mut shape = shape.ok_or_else(|| Error::invalid_gis_data(function))?;
        if system.swaps(order) {
            swap_axes(&mut shape);
        }
        if system != Srs::Cartesian {
            check_input_range(&mut shape, function)?;
        }
        Ok(Geometry { srid, shape })
    }

    /// Returns the shape with its axes in `order`. With an unknown SRID, the stored order is used.
    pub(crate) fn export(mut self, order: AxisOrder, function: &dyn Display) -> Result<Shape> {
        if srs::is_known_srid(self.srid) && Srs::of(self.srid, function)?.swaps(order) {
            swap_axes(&mut self.shape);
        }
        Ok(self.shape)
    }

    /// Checks that the SRID exists and that geographic coordinates are in range, and returns the system.
    pub(crate) fn check(&mut self, function: &dyn Display) -> Result<Srs> {
        let system = Srs::of(self.srid, function)?;
        if system == Srs::Cartesian {
            return Ok(system);
        }
        match first_out_of_range(&mut self.shape) {
            Some(Coord { x, .. }) if x.abs() > 180.0 => Err(Error::geometry_longitude_out_of_range(
                function,
                format!("{x:.6}"),
            )),
            Some(Coord { y, .. }) => Err(Error::geometry_latitude_out_of_range(function, format!("{y:.6}"))),
            None => Ok(system),
        }
    }

    /// Checks the operand of a computation, and returns whether it is geographic.
    pub(crate) fn check_operand(&mut self, function: &dyn Display) -> Result<bool> {
        match self.check(function)? {
            Srs::Cartesian => Ok(false),
            Srs::Geographic { .. } if self.srid == srs::WGS84 => Ok(true),
            Srs::Geographic { .. } => Err(srs::unsupported(self.srid, function)),
        }
    }

    /// Checks the operand of a function that is defined only in the plane.
    pub(crate) fn check_planar(&mut self, function: &dyn Display) -> Result<()> {
        match self.check(function)? {
            Srs::Cartesian => Ok(()),
            Srs::Geographic { .. } => Err(Error::not_implemented_for_geographic(
                function,
                type_name(self.kind()),
            )),
        }
    }

    /// Returns another geometry in the same system.
    pub(crate) fn with_shape(&self, shape: impl Into<Shape>) -> Geometry {
        Geometry {
            srid: self.srid,
            shape: shape.into(),
        }
    }

    pub fn srid(&self) -> u32 {
        self.srid
    }

    pub fn kind(&self) -> GeometryType {
        kind_of(&self.shape)
    }

    /// Changes the SRID without converting the coordinates.
    pub fn with_srid(mut self, srid: u32, function: &dyn Display) -> Result<Geometry> {
        self.srid = srid;
        self.check(function)?;
        Ok(self)
    }

    fn coordinate_mut(&mut self, axis: Axis, function: &dyn Display) -> Result<&mut f64> {
        let (system, srid, kind) = (self.check(function)?, self.srid, self.kind());
        let Shape::Point(Point(coord)) = &mut self.shape else {
            return Err(Error::unexpected_geometry_type(
                "POINT",
                type_name(kind),
                function,
            ));
        };
        let is_stored_first = match axis {
            Axis::X | Axis::Y => (axis == Axis::X) != system.swaps(AxisOrder::SridDefined),
            _ if system == Srs::Cartesian => return Err(Error::srs_not_geographic(function, srid)),
            _ => axis == Axis::Longitude,
        };
        Ok(if is_stored_first {
            &mut coord.x
        } else {
            &mut coord.y
        })
    }

    /// Returns a coordinate of a point.
    pub fn coordinate(mut self, axis: Axis, function: &dyn Display) -> Result<f64> {
        let value = *self.coordinate_mut(axis, function)?;
        // MySQL converts degrees to radians and back, which can change the last digit. A generated column must
        // have the same value here as on a MySQL source.
        Ok(match Srs::of(self.srid, function)? {
            Srs::Cartesian => value,
            Srs::Geographic { .. } => value * srs::RADIANS_PER_DEGREE / srs::RADIANS_PER_DEGREE,
        })
    }

    /// Replaces a coordinate of a point.
    pub fn with_coordinate(mut self, axis: Axis, value: f64, function: &dyn Display) -> Result<Geometry> {
        *self.coordinate_mut(axis, function)? = value;
        Geometry::import(Some(self.shape), self.srid, AxisOrder::LongLat, function)
    }
}
