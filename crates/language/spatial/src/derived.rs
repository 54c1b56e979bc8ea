//! Computes new geometries from one geometry: its centroid, envelope, convex hull, simplification and buffer.

use std::f64::consts::TAU;
use std::fmt::Display;

use geo::buffer::{BufferStyle, LineCap, LineJoin};
use geo::convex_hull::graham_hull;
use geo::{
    BoundingRect, Buffer, Centroid, Coord, CoordsIter, Destination, Geodesic, LineString, Point, Polygon,
    Simplify, Validation,
};
use ilmenite_error::{Error, Result};

use crate::geometry::{Geometry, Shape, collect, from_parts, into_parts, kind_of};
use crate::overlay::{Reserve, check_precision, check_size, reserve_crossings};
use crate::relate::guarded;

/// The number of edges that stand for a circle, as in MySQL.
const CIRCLE_EDGES: u8 = 32;
/// An upper bound on a stack frame of `geo`'s simplification, which can recurse once for each vertex.
const FRAME_BYTES: usize = 1 << 10;

/// Returns the point, line or polygon with these corners, which must be in counter-clockwise order.
fn convex_shape(mut corners: Vec<Coord>) -> Shape {
    corners.dedup();
    if corners.len() > 1 && corners.first() == corners.last() {
        corners.pop();
    }
    match corners[..] {
        [] => from_parts(Vec::new()),
        [only] => Point(only).into(),
        [_, _] => LineString(corners).into(),
        _ => Polygon::new(LineString(corners), Vec::new()).into(),
    }
}

/// Simplifies a shape by the Douglas-Peucker algorithm, without the lines and rings that collapse.
fn simplified(shape: Shape, tolerance: f64) -> Option<Shape> {
    let ring = |ring: &LineString| Some(ring.simplify(tolerance)).filter(|ring| ring.0.len() >= 4);
    let kind = kind_of(&shape);
    let members = match shape {
        Shape::Point(_) => return Some(shape),
        Shape::LineString(line) => {
            return Some(line.simplify(tolerance))
                .filter(|line| line.0.len() > 2 || !line.is_closed())
                .map(Shape::from);
        }
        Shape::Polygon(polygon) => {
            let holes = polygon.interiors().iter().filter_map(ring).collect();
            return Some(Polygon::new(ring(polygon.exterior())?, holes).into());
        }
        Shape::GeometryCollection(all) => all.0,
        several => into_parts(several),
    };
    let members = Vec::from_iter(
        members
            .into_iter()
            .filter_map(|member| simplified(member, tolerance)),
    );
    collect(kind, Some(members).filter(|members| !members.is_empty())?)
}

impl Geometry {
    /// Returns a computed shape as a geometry, unless its coordinates have overflowed.
    pub(crate) fn with_computed(&self, shape: Shape, function: &dyn Display) -> Result<Geometry> {
        let is_finite = shape
            .coords_iter()
            .all(|coord| coord.x.is_finite() && coord.y.is_finite());
        is_finite
            .then(|| self.with_shape(shape))
            .ok_or_else(|| Error::invalid_gis_data(function))
    }

    pub fn centroid(mut self, function: &dyn Display) -> Result<Option<Geometry>> {
        self.check_planar(function)?;
        let centroid = guarded(function, || self.shape.centroid())?;
        centroid
            .map(|point| self.with_computed(point.into(), function))
            .transpose()
    }

    pub fn envelope(mut self, function: &dyn Display) -> Result<Geometry> {
        self.check_planar(function)?;
        let corners = LineString::from_iter(self.shape.coords_iter())
            .bounding_rect()
            .map_or(Vec::new(), |rect| {
                let (min, max) = (rect.min(), rect.max());
                vec![min, Coord { x: max.x, ..min }, max, Coord { x: min.x, ..max }]
            });
        Ok(self.with_shape(convex_shape(corners)))
    }

    pub fn convex_hull(mut self, function: &dyn Display) -> Result<Option<Geometry>> {
        self.check_planar(function)?;
        let mut vertices = Vec::from_iter(self.shape.exterior_coords_iter());
        vertices.sort_unstable_by(|a, b| a.x.total_cmp(&b.x).then(a.y.total_cmp(&b.y)));
        vertices.dedup();
        let hull = guarded(function, || graham_hull(&mut vertices, false))?;
        Ok((!self.is_empty()).then(|| self.with_shape(convex_shape(hull.0))))
    }

    /// Returns `None` if nothing remains.
    pub fn simplify(mut self, tolerance: f64, function: &dyn Display) -> Result<Option<Geometry>> {
        self.check_planar(function)?;
        if tolerance <= 0.0 {
            return Err(Error::wrong_arguments(function));
        }
        let stack = (check_size(&[&self.shape], function)? + 256) * FRAME_BYTES;
        let shape = stacker::maybe_grow(stack, stack, || {
            guarded(function, || simplified(self.shape.clone(), tolerance))
        })?;
        Ok(shape.map(|shape| self.with_shape(shape)))
    }

    /// Returns the places within `distance`. A negative distance shrinks polygons. A geographic operand must be a
    /// point, and its distance is in metres.
    pub fn buffer(mut self, distance: f64, function: &dyn Display, reserve: Reserve<'_>) -> Result<Geometry> {
        let is_geographic = self.check_operand(function)?;
        if distance == 0.0 || self.is_empty() {
            return Ok(self);
        }
        if !matches!(self.shape, Shape::Point(_)) {
            self.check_planar(function)?;
        }
        if distance < 0.0
            && !into_parts(self.shape.clone())
                .iter()
                .all(|part| matches!(part, Shape::Polygon(_)))
        {
            return Err(Error::wrong_arguments(function));
        }
        let step = TAU / f64::from(CIRCLE_EDGES);
        if let Shape::Point(centre) = self.shape {
            let corner = |angle: f64| match is_geographic {
                true => {
                    Geodesic
                        .destination(centre, 180.0 - angle.to_degrees(), distance)
                        .0
                }
                false => centre.0 + Coord::from((angle.cos(), angle.sin())) * distance,
            };
            let corners = (0..CIRCLE_EDGES).map(|at| corner(f64::from(at) * step));
            return self.with_computed(convex_shape(corners.collect()), function);
        }
        check_precision(&[&self.shape], Some(distance.abs()), function)?;
        reserve_crossings(&[&self.shape], function, reserve)?;
        // `geo` would omit the parts of a polygon that have no area or the wrong direction.
        let is_invalid = |part: &Shape| matches!(part, Shape::Polygon(_)) && !part.is_valid();
        if guarded(function, || into_parts(self.shape.clone()).iter().any(is_invalid))? {
            return Err(Error::invalid_gis_data(function));
        }
        let style = BufferStyle::new(distance)
            .line_join(LineJoin::Round(step))
            .line_cap(LineCap::Round(step));
        let area = guarded(function, || self.shape.buffer_with_style(style))?;
        self.with_computed(from_parts(into_parts(area.into())), function)
    }
}

impl Geometry {
    /// Returns the rectangle that has two points as opposite corners.
    pub fn envelope_with(mut self, mut other: Geometry, function: &dyn Display) -> Result<Geometry> {
        let (Shape::Point(a), Shape::Point(b)) = (self.shape.clone(), other.shape.clone()) else {
            return Err(Error::wrong_arguments(function));
        };
        if crate::geometry::check_operands(&mut self, &mut other, function)? {
            return Err(Error::not_implemented_for_geographic(function, "POINT, POINT"));
        }
        Geometry {
            shape: Shape::MultiPoint(vec![a, b].into()),
            ..self
        }
        .envelope(function)
    }

    /// Collects stored geometries into a multi-geometry if they have one simple type, and otherwise into a
    /// collection. Returns `None` if there are none.
    pub fn collect(stored: &[impl AsRef<[u8]>]) -> Result<Option<Geometry>> {
        use ilmenite_types::GeometryType::*;
        let function = &"st_collect";
        let members = stored
            .iter()
            .map(|stored| crate::Geometry::decode(stored.as_ref(), function));
        let members = members.collect::<Result<Vec<_>>>()?;
        let Some((srid, kind)) = members.first().map(|first| (first.srid, first.kind())) else {
            return Ok(None);
        };
        if let Some(other) = members.iter().find(|member| member.srid != srid) {
            return Err(Error::different_srids_in_aggregate(function, srid, other.srid));
        }
        let kind = match kind {
            _ if members.iter().any(|member| member.kind() != kind) => GeomCollection,
            Point => MultiPoint,
            LineString => MultiLineString,
            Polygon => MultiPolygon,
            _ => GeomCollection,
        };
        let members = members
            .into_iter()
            .map(|member| crate::Geometry { srid: 0, ..member })
            .collect();
        Ok(Some(crate::Geometry {
            srid,
            ..crate::Geometry::from_members(kind, members, function)?
        }))
    }
}
