//! Computes boxes that are certain to contain a geometry.
//!
//! Predicates compare these boxes first, and a SPATIAL index stores their cells. Deletion and verification
//! compute the cells again, so `Bounds::of` uses no trigonometry, whose rounding depends on the platform.

use geo::{BoundingRect, Coord, Intersects, Line, Rect};

use crate::distance::{DEFAULT_RADIUS, metres_per};
use crate::geodesic::{bulge, normalize};
use crate::geometry::{Geometry, Shape, for_each_coord, for_each_path};
use crate::srs::{Srs, WGS84};

/// A margin in degrees for the rounding of a longitude that is shifted by 360.
const SHIFT_MARGIN: f64 = 1e-9;
/// A lower bound on the radius of curvature of WGS 84, in metres.
const MIN_RADIUS: f64 = 6_300_000.0;
/// A margin in degrees for distances, because an arc cosine loses half of its digits near zero.
const ANGLE_MARGIN: f64 = 1e-5;

#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    srid: u32,
    rect: Rect,
    /// Whether `x` is a longitude. The box may then extend beyond the antimeridian.
    wraps: bool,
}

/// A maximum distance from a geometry.
#[derive(Debug, Clone, Copy)]
pub enum Reach<'a> {
    /// A value of `ST_Distance`, with its unit.
    Distance(f64, Option<&'a str>),
    /// A value of `ST_Distance_Sphere`, with the sphere's radius.
    OnSphere(f64, Option<f64>),
}

pub(crate) fn expanded(rect: Rect, x: f64, y: f64) -> Rect {
    Rect::new(rect.min() - Coord { x, y }, rect.max() + Coord { x, y })
}

fn geographic_box(shape: &mut Shape) -> Option<Rect> {
    let mut rect = normalize(shape).then(|| shape.bounding_rect())??;
    if rect.width() >= 180.0 {
        for_each_coord(shape, &mut |coord| {
            coord.x += if coord.x < 0.0 { 360.0 } else { 0.0 }
        });
        rect = shape.bounding_rect().filter(|rect| rect.width() < 180.0)?;
    }
    let mut margin: f64 = 0.0;
    for_each_path(shape, &mut |mut path| {
        for edge in path.coords().windows(2) {
            margin = margin.max(bulge(Line::new(edge[0], edge[1])));
        }
    });
    Some(match shape {
        Shape::Point(_) => rect,
        _ => expanded(rect, SHIFT_MARGIN, margin),
    })
}

impl Bounds {
    /// Returns `None` if a box decides nothing for the stored geometry: it is invalid, empty or in an unsupported
    /// system, has an edge that ends at a pole, or spans half of the globe.
    pub fn of(stored: &[u8]) -> Option<Bounds> {
        let mut geometry = Geometry::decode(stored, &"").ok()?;
        let (srid, wraps) = (geometry.srid, geometry.check(&"").ok()? != Srs::Cartesian);
        let rect = match wraps {
            true => geographic_box(&mut geometry.shape).filter(|_| srid == WGS84)?,
            false => geometry.shape.bounding_rect()?,
        };
        Some(Bounds { srid, rect, wraps })
    }

    pub fn srid(&self) -> u32 {
        self.srid
    }

    /// Returns the box, in several parts if it reaches the antimeridian.
    pub(crate) fn rects(self) -> impl Iterator<Item = Rect> + Clone {
        let shifts: &[f64] = if self.wraps { &[0.0, -360.0, 360.0] } else { &[0.0] };
        let (min, max) = (self.rect.min(), self.rect.max());
        shifts.iter().filter_map(move |shift| {
            if !self.wraps {
                return Some(self.rect);
            }
            let (west, east) = ((min.x + shift).max(-180.0), (max.x + shift).min(180.0));
            (west <= east).then(|| Rect::new((west, min.y.max(-90.0)), (east, max.y.min(90.0))))
        })
    }

    /// Returns whether the geometries are in one system, and even their bounding rectangles share no point.
    pub fn is_disjoint(&self, other: &Bounds) -> bool {
        self.srid == other.srid
            && !self
                .rects()
                .any(|own| other.rects().any(|rect| own.intersects(&rect)))
    }

    /// Returns the bounds of all places within `reach`, or `None` if the distance function rejects its arguments.
    pub fn within(self, reach: Reach<'_>) -> Option<Bounds> {
        let (min, max) = (self.rect.min(), self.rect.max());
        let [far_x, far_y] = [max.x.max(-min.x), max.y.max(-min.y)];
        let radians = match reach {
            Reach::Distance(distance, None) if !self.wraps => {
                // The margins cover rounding, and squares that underflow.
                let margin = distance.max(0.0) * (1.0 + 1e-9) + far_x.max(far_y) * 1e-12 + 1e-9;
                return Some(Bounds {
                    rect: expanded(self.rect, margin, margin),
                    ..self
                });
            }
            Reach::Distance(distance, unit) if self.wraps => {
                distance * unit.map_or(Some(1.0), metres_per)? / MIN_RADIUS
            }
            Reach::OnSphere(distance, radius)
                if self.wraps || self.srid == 0 && far_x <= 180.0 && far_y <= 90.0 =>
            {
                distance / Some(radius.unwrap_or(DEFAULT_RADIUS)).filter(|radius| *radius > 0.0)?
            }
            _ => return None,
        };
        let degrees = radians.to_degrees().clamp(0.0, 180.0) + ANGLE_MARGIN;
        let longitudes = degrees / (far_y + degrees).min(90.0).to_radians().cos();
        Some(Bounds {
            rect: expanded(self.rect, longitudes.min(360.0), degrees),
            wraps: true,
            ..self
        })
    }
}
