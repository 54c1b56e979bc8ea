//! Implements the predicates on minimum bounding rectangles (MBRs).

use std::fmt::Display;

use geo::{BoundingRect, Rect};
use ilmenite_error::Result;

use crate::geographic_envelope::envelopes;
use crate::geometry::{Geometry, check_operands};

/// A relation between the bounding rectangles of two geometries. A rectangle without width or height counts
/// as a line or a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MbrPredicate {
    Contains,
    Within,
    Covers,
    CoveredBy,
    Intersects,
    Disjoint,
    Equals,
    Overlaps,
    Touches,
}

/// The extent of a rectangle along one axis.
#[derive(Clone, Copy)]
struct Interval {
    min: f64,
    max: f64,
}

impl Interval {
    fn of(rect: Rect) -> [Interval; 2] {
        let (min, max) = (rect.min(), rect.max());
        [(min.x, max.x), (min.y, max.y)].map(|(min, max)| Interval { min, max })
    }

    fn is_point(self) -> bool {
        self.min == self.max
    }

    fn covers(self, other: Interval) -> bool {
        self.min <= other.min && other.max <= self.max
    }

    fn intersects(self, other: Interval) -> bool {
        self.min <= other.max && other.min <= self.max
    }

    /// Returns whether the interiors intersect. The interior of a point is the point.
    fn shares_interior(self, other: Interval) -> bool {
        match self.is_point() && other.is_point() {
            true => self.min == other.min,
            false => self.min < other.max && other.min < self.max,
        }
    }
}

impl MbrPredicate {
    /// Evaluates the predicate. Returns `None` for an empty geometry, except in a test for equality.
    pub fn holds(self, mut a: Geometry, mut b: Geometry, function: &dyn Display) -> Result<Option<bool>> {
        let is_geographic = check_operands(&mut a, &mut b, function)?;
        let (first, second) = match (a.shape.bounding_rect(), b.shape.bounding_rect()) {
            (Some(_), Some(_)) if is_geographic => envelopes(&mut a.shape, &mut b.shape),
            (Some(first), Some(second)) => (first, second),
            (first, second) => return Ok((self == MbrPredicate::Equals).then_some(first == second)),
        };
        let (first, second) = (Interval::of(first), Interval::of(second));
        let on_both_axes =
            |test: fn(Interval, Interval) -> bool| test(first[0], second[0]) && test(first[1], second[1]);
        let (covers, is_covered) = (on_both_axes(Interval::covers), on_both_axes(|a, b| b.covers(a)));
        let intersects = on_both_axes(Interval::intersects);
        let shares_interior = on_both_axes(Interval::shares_interior);
        Ok(Some(match self {
            MbrPredicate::Contains => covers && shares_interior,
            MbrPredicate::Within => is_covered && shares_interior,
            MbrPredicate::Covers => covers,
            MbrPredicate::CoveredBy => is_covered,
            MbrPredicate::Intersects => intersects,
            MbrPredicate::Disjoint => !intersects,
            MbrPredicate::Equals => covers && is_covered,
            MbrPredicate::Overlaps => {
                shares_interior && !covers && !is_covered && on_both_axes(|a, b| a.is_point() == b.is_point())
            }
            MbrPredicate::Touches => intersects && !shares_interior,
        }))
    }
}
