//! Computes the area, the length and the validity of a geometry.

use std::fmt::Display;

use geo::{Area, GeodesicArea, Line, LineString, Point, Polygon, Validation};
use ilmenite_error::{Error, Result};

use crate::distance::{andoyer, in_unit};
use crate::edge_index::paths;
use crate::geometry::{Geometry, Shape, type_name};
use crate::overlay::{Reserve, reserve_crossings};
use crate::relate::guarded;
use crate::{Bounds, geodesic};

impl Geometry {
    /// Returns the area of a polygon or multipolygon, in square metres if it is geographic.
    pub fn area(mut self, function: &dyn Display) -> Result<f64> {
        let is_geographic = self.check_operand(function)?;
        let polygons = match &self.shape {
            Shape::Polygon(polygon) => std::slice::from_ref(polygon),
            Shape::MultiPolygon(all) => &all.0,
            _ => {
                return Err(Error::unexpected_geometry_type(
                    "POLYGON/MULTIPOLYGON",
                    type_name(self.kind()),
                    function,
                ));
            }
        };
        let is_too_wide =
            |polygon: &Polygon| Bounds::of(&self.with_shape(polygon.clone()).encode()).is_none();
        if is_geographic && polygons.iter().any(is_too_wide) {
            return Err(Error::not_implemented_for_geographic(
                function,
                type_name(self.kind()),
            ));
        }
        // A ring encloses the smaller part of the globe, regardless of its direction.
        let enclosed = |ring: &LineString| {
            Polygon::new(ring.clone(), Vec::new())
                .geodesic_area_signed()
                .abs()
        };
        let area = |polygon: &Polygon| match is_geographic {
            true => enclosed(polygon.exterior()) - polygon.interiors().iter().map(enclosed).sum::<f64>(),
            false => polygon.unsigned_area(),
        };
        let total: f64 = polygons.iter().map(area).sum();
        total
            .is_finite()
            .then_some(total)
            .ok_or_else(|| Error::value_out_of_range("Result", function))
    }

    /// Returns the length of a line string or of several, and `None` for any other geometry.
    pub fn length(mut self, unit: Option<&str>, function: &dyn Display) -> Result<Option<f64>> {
        let is_geographic = self.check_operand(function)?;
        if !matches!(self.shape, Shape::LineString(_) | Shape::MultiLineString(_)) {
            return Ok(None);
        }
        let length = |edge: Line| match is_geographic {
            true => andoyer(edge.start, edge.end),
            false => (edge.dx().powi(2) + edge.dy().powi(2)).sqrt(),
        };
        let lengths = paths(&self.shape)
            .into_iter()
            .map(|line| line.lines().map(length).sum::<f64>());
        in_unit(lengths.sum(), unit, self.srid, function).map(Some)
    }

    pub fn is_valid(mut self, function: &dyn Display, reserve: Reserve<'_>) -> Result<bool> {
        if self.check_operand(function)? {
            let (kind, mut anywhere) = (self.kind(), Shape::Point(Point::new(0.0, 90.0)));
            geodesic::flatten(&mut self.shape, &mut anywhere)
                .and_then(|_| geodesic::flatten_rest(&mut self.shape, &mut anywhere))
                .ok_or_else(|| Error::not_implemented_for_geographic(function, type_name(kind)))?;
        }
        reserve_crossings(&[&self.shape], function, reserve)?;
        guarded(function, || self.shape.is_valid())
    }
}
