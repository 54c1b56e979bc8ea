//! Takes geometries apart. As in MySQL, an accessor returns `None` for a geometry of another type.

use std::fmt::Display;

use geo::{CoordsIter, Point};
use ilmenite_error::Result;

use crate::geometry::{Geometry, Shape, into_parts};

impl Geometry {
    pub fn is_empty(&self) -> bool {
        self.shape.coords_count() == 0
    }

    /// Returns the highest dimension of the parts, or `None` if there are none.
    pub fn dimension(self) -> Option<usize> {
        let dimension = |part: &Shape| match part {
            Shape::Point(_) => 0,
            Shape::LineString(_) => 1,
            _ => 2,
        };
        into_parts(self.shape).iter().map(dimension).max()
    }

    pub fn is_closed(mut self, function: &dyn Display) -> Result<Option<bool>> {
        self.check_planar(function)?;
        Ok(match &self.shape {
            Shape::LineString(line) => Some(line.is_closed()),
            Shape::MultiLineString(all) => Some(all.is_closed()),
            _ => None,
        })
    }

    /// Returns the vertices of a line string.
    pub fn points(self) -> Option<Vec<Geometry>> {
        let Shape::LineString(line) = &self.shape else {
            return None;
        };
        Some(
            line.coords()
                .map(|coord| self.with_shape(Point(*coord)))
                .collect(),
        )
    }

    pub fn exterior_ring(self) -> Option<Geometry> {
        let Shape::Polygon(polygon) = &self.shape else {
            return None;
        };
        Some(self.with_shape(polygon.exterior().clone()))
    }

    pub fn interior_rings(self) -> Option<Vec<Geometry>> {
        let Shape::Polygon(polygon) = &self.shape else {
            return None;
        };
        Some(
            polygon
                .interiors()
                .iter()
                .map(|ring| self.with_shape(ring.clone()))
                .collect(),
        )
    }

    /// Returns the members of a collection of any type.
    pub fn members(self) -> Option<Vec<Geometry>> {
        let members = match self.shape {
            Shape::Point(_) | Shape::LineString(_) | Shape::Polygon(_) => return None,
            Shape::GeometryCollection(all) => all.0,
            several => into_parts(several),
        };
        Some(
            members
                .into_iter()
                .map(|shape| Geometry {
                    srid: self.srid,
                    shape,
                })
                .collect(),
        )
    }
}
