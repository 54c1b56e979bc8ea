//! Implements the predicates on the exact shapes of two geometries.
//!
//! `geo` relates two shapes that are not collections. A predicate therefore splits one operand into its
//! connected *parts* and the other into the *members* of its collections, and relates each part to each member.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

use geo::coordinate_position::CoordPos;
use geo::{Coord, CoordinatePosition, HasDimensions, Relate};
use ilmenite_error::{Error, Result};

use crate::geodesic;
use crate::geometry::{Geometry, Shape, check_operands, into_parts, operand_types};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Predicate {
    Contains,
    Within,
    Intersects,
    Disjoint,
    Equals,
}

/// The position of a part relative to another shape.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Position {
    Outside,
    PartlyCovered,
    OnBoundary,
    Inside,
}

/// Runs an algorithm of `geo`, which may panic on a polygon that intersects itself or on coordinates whose
/// products overflow.
pub(crate) fn guarded<T>(function: &dyn Display, algorithm: impl FnOnce() -> T) -> Result<T> {
    catch_unwind(AssertUnwindSafe(algorithm)).map_err(|_| Error::invalid_gis_data(function))
}

impl Predicate {
    /// Evaluates the predicate. Returns `None` for an empty geometry, except in a test for equality.
    pub fn holds(
        self,
        mut a: Geometry,
        mut b: Geometry,
        function: &dyn Display,
        check_cancelled: &dyn Fn() -> Result<()>,
    ) -> Result<Option<bool>> {
        if check_operands(&mut a, &mut b, function)?
            && geodesic::flatten(&mut a.shape, &mut b.shape).is_none()
        {
            return Err(Error::not_implemented_for_geographic(
                function,
                operand_types(a.kind(), b.kind()),
            ));
        }
        let (mut a, mut b) = (into_members(a.shape), into_members(b.shape));
        if a.is_empty() || b.is_empty() {
            return Ok((self == Predicate::Equals).then_some(a.is_empty() && b.is_empty()));
        }
        let is_symmetric = matches!(self, Predicate::Intersects | Predicate::Disjoint);
        // Locating a point is much cheaper than relating a shape to it.
        if self == Predicate::Within
            || is_symmetric && matches!(a[..], [Shape::Point(_) | Shape::MultiPoint(_)])
        {
            std::mem::swap(&mut a, &mut b);
        }
        let relater = Relater {
            function,
            check_cancelled,
        };
        let holds = match self {
            Predicate::Intersects => Some(relater.intersects(&a, b)?),
            Predicate::Disjoint => Some(!relater.intersects(&a, b)?),
            Predicate::Contains | Predicate::Within => relater.covers(&a, b, true)?,
            Predicate::Equals => match relater.covers(&a, b.clone(), false)? {
                Some(false) => Some(false),
                Some(true) => relater.covers(&b, a, false)?,
                None => relater.covers(&b, a, false)?.filter(|covers| !covers),
            },
        };
        let undecided = || {
            Error::not_supported_yet(format!(
                "{function} where a geometry meets several members of a collection"
            ))
        };
        holds.map(Some).ok_or_else(undecided)
    }
}

/// Returns the members of a collection and of its nested collections. Any other shape is its only member.
fn into_members(shape: Shape) -> Vec<Shape> {
    match shape {
        Shape::GeometryCollection(all) => all.0.into_iter().flat_map(into_members).collect(),
        member => vec![member],
    }
}

fn locate(member: &Shape, coord: &Coord) -> Position {
    let convert = |position: CoordPos| match position {
        CoordPos::Inside => Position::Inside,
        CoordPos::OnBoundary => Position::OnBoundary,
        CoordPos::Outside => Position::Outside,
    };
    match member {
        Shape::MultiPolygon(all) => {
            let positions = all
                .0
                .iter()
                .map(|polygon| convert(polygon.coordinate_position(coord)));
            positions.max().unwrap_or(Position::Outside)
        }
        Shape::MultiLineString(all) => {
            let positions = || all.0.iter().map(|line| convert(line.coordinate_position(coord)));
            // The boundary consists of the points where an odd number of lines end.
            match positions()
                .filter(|position| *position == Position::OnBoundary)
                .count()
            {
                0 => positions().max().unwrap_or(Position::Outside),
                ends if ends.is_multiple_of(2) => Position::Inside,
                _ => Position::OnBoundary,
            }
        }
        _ => convert(member.coordinate_position(coord)),
    }
}

struct Relater<'a> {
    function: &'a dyn Display,
    check_cancelled: &'a dyn Fn() -> Result<()>,
}

impl Relater<'_> {
    fn position(&self, member: &Shape, part: &Shape) -> Result<Position> {
        (self.check_cancelled)()?;
        guarded(self.function, || {
            if let Shape::Point(point) = part {
                return locate(member, &point.0);
            }
            match member.relate(part) {
                matrix if matrix.is_contains() => Position::Inside,
                matrix if matrix.is_covers() => Position::OnBoundary,
                matrix if matrix.is_intersects() => Position::PartlyCovered,
                _ => Position::Outside,
            }
        })
    }

    fn intersects(&self, members: &[Shape], other: Vec<Shape>) -> Result<bool> {
        for part in other.into_iter().flat_map(into_parts) {
            for member in members {
                if self.position(member, &part)? != Position::Outside {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the least and the greatest position that a part can have in the union of `members`. They differ
    /// if the part meets several members, because the union is not computed.
    fn position_in_union(&self, members: &[Shape], part: &Shape) -> Result<(Position, Position)> {
        let (mut met, mut least, mut greatest) = (0, Position::Inside, Position::Outside);
        for member in members {
            match self.position(member, part)? {
                Position::Outside => {}
                // Points do not help to cover a line, and neither do lines to cover a polygon.
                Position::PartlyCovered if member.dimensions() < part.dimensions() => {}
                Position::Inside if matches!(member, Shape::Polygon(_) | Shape::MultiPolygon(_)) => {
                    return Ok((Position::Inside, Position::Inside));
                }
                position => (met, least, greatest) = (met + 1, least.min(position), greatest.max(position)),
            }
        }
        Ok(match met <= 1 || least == Position::Inside {
            true => (greatest, greatest),
            false => (greatest.min(Position::OnBoundary), Position::Inside),
        })
    }

    /// Returns whether the union of `members` covers `other`. With `needs_interior`, `other` must also not lie
    /// entirely on the union's boundary. Returns `None` if only the union itself could tell.
    fn covers(&self, members: &[Shape], other: Vec<Shape>, needs_interior: bool) -> Result<Option<bool>> {
        let mut is_surely_covered = true;
        let (mut is_surely_inside, mut may_be_inside) = (!needs_interior, !needs_interior);
        for part in other.into_iter().flat_map(into_parts) {
            let (least, greatest) = self.position_in_union(members, &part)?;
            if greatest < Position::OnBoundary {
                return Ok(Some(false));
            }
            is_surely_covered &= least >= Position::OnBoundary;
            is_surely_inside |= least == Position::Inside;
            may_be_inside |= greatest == Position::Inside;
        }
        let is_decided = !may_be_inside || is_surely_covered && is_surely_inside;
        Ok(is_decided.then_some(may_be_inside))
    }
}
