//! Implements the predicates on the exact shapes of two geometries.
//!
//! `geo` relates two shapes that are not collections. A predicate therefore splits one operand into its
//! connected *parts* and the other into the *members* of its collections, and relates each part to each member.
//!
//! `geo` builds a graph with a node for every crossing of two edges, so its memory can be quadratic in their
//! number. `contact` decides most cases without that graph, and `reserve_graph` accounts for it in the others.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

use geo::coordinate_position::CoordPos;
use geo::line_intersection::line_intersection;
use geo::{BoundingRect, Coord, CoordinatePosition, CoordsIter, HasDimensions, Intersects, Line, Relate};
use ilmenite_error::{Error, Result};

use crate::edge_index::{Edge, EdgeIndex, paths};
use crate::geodesic;
use crate::geometry::{Geometry, Shape, check_operands, into_parts, operand_types};

/// The approximate memory that `geo`'s graph takes for a vertex, and for a node at which two edges meet.
pub(crate) const VERTEX_BYTES: u64 = 200;
pub(crate) const NODE_BYTES: u64 = 3 << 10;
/// The number of vertices that are located to refute containment early.
const PROBED_VERTICES: usize = 16;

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
    /// Maps geographic operands onto the plane, as accurately as the predicate needs.
    fn flatten(self, a: &mut Shape, b: &mut Shape) -> Option<()> {
        let is_near = geodesic::flatten(a, b)?;
        let needs_graph = is_near
            && !matches!(self, Predicate::Intersects | Predicate::Disjoint)
            && !paths(a).is_empty()
            && !paths(b).is_empty();
        let (outer, inner) = if self == Predicate::Within {
            (&*b, &*a)
        } else {
            (&*a, &*b)
        };
        if needs_graph && !protrudes(outer, inner) {
            geodesic::flatten_rest(a, b)?;
        }
        Some(())
    }

    /// Evaluates the predicate. Returns `None` for an empty geometry, except in a test for equality.
    ///
    /// `reserve` is called regularly with the number of bytes that the evaluation needs, and stops it by failing.
    pub fn holds(
        self,
        mut a: Geometry,
        mut b: Geometry,
        function: &dyn Display,
        reserve: &mut dyn FnMut(u64) -> Result<()>,
    ) -> Result<Option<bool>> {
        if check_operands(&mut a, &mut b, function)? && self.flatten(&mut a.shape, &mut b.shape).is_none() {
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
        let mut relater = Relater { function, reserve };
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

/// A predicate that needs the whole intersection matrix of two geometries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MatrixPredicate {
    Touches,
    Crosses,
    Overlaps,
}

impl MatrixPredicate {
    /// Works like `Predicate::holds`. Returns `None` also if the predicate is undefined for the operands' dimensions.
    pub fn holds(
        self,
        mut a: Geometry,
        mut b: Geometry,
        function: &dyn Display,
        reserve: &mut dyn FnMut(u64) -> Result<()>,
    ) -> Result<Option<bool>> {
        let is_geographic = check_operands(&mut a, &mut b, function)?;
        let is_defined = match (self, a.clone().dimension().zip(b.clone().dimension())) {
            (_, None) => false,
            (MatrixPredicate::Touches, Some(dimensions)) => dimensions != (0, 0),
            (MatrixPredicate::Crosses, Some((first, second))) => first < 2 && second > 0,
            (MatrixPredicate::Overlaps, Some((first, second))) => first == second,
        };
        if !is_defined {
            return Ok(None);
        }
        let flatten = |a: &mut Shape, b: &mut Shape| match geodesic::flatten(a, b)? {
            true => geodesic::flatten_rest(a, b),
            false => Some(()),
        };
        if is_geographic && flatten(&mut a.shape, &mut b.shape).is_none() {
            return Err(Error::not_implemented_for_geographic(
                function,
                operand_types(a.kind(), b.kind()),
            ));
        }
        let (a, b, mut relater) = (
            into_members(a.shape),
            into_members(b.shape),
            Relater { function, reserve },
        );
        if !relater.intersects(&a, b.clone())? {
            return Ok(Some(false));
        }
        let ([a], [b]) = (&a[..], &b[..]) else {
            return Err(Error::not_supported_yet(format!(
                "{function} where a geometry meets a collection of several members"
            )));
        };
        relater.reserve_graph(a, b)?;
        let matrix = guarded(function, || a.relate(b))?;
        Ok(Some(match self {
            MatrixPredicate::Touches => matrix.is_touches(),
            MatrixPredicate::Crosses => matrix.is_crosses(),
            MatrixPredicate::Overlaps => matrix.is_overlaps(),
        }))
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

/// Returns whether a sample of the vertices of `inner` shows that the area `outer` does not cover it.
fn protrudes(outer: &Shape, inner: &Shape) -> bool {
    let mut probed = inner
        .coords_iter()
        .step_by(inner.coords_count() / PROBED_VERTICES + 1);
    is_area(outer)
        && matches!(inner, Shape::LineString(_) | Shape::Polygon(_))
        && probed.any(|vertex| locate(outer, &vertex) == Position::Outside)
}

/// The way in which a member and a part share points.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contact {
    None,
    /// No edges meet, and the part's first vertex is in the member.
    PartInMember,
    /// Two edges cross in their interiors. Only the first edges that are found to meet are examined.
    Crossing,
    Other,
}

fn is_area(shape: &Shape) -> bool {
    matches!(shape, Shape::Polygon(_) | Shape::MultiPolygon(_))
}

fn share_vertex(a: Line, b: Line) -> bool {
    [a.start, a.end]
        .iter()
        .any(|vertex| [b.start, b.end].contains(vertex))
}

struct Relater<'a> {
    function: &'a dyn Display,
    reserve: &'a mut dyn FnMut(u64) -> Result<()>,
}

impl Relater<'_> {
    fn contact(&mut self, member: &Shape, part: &Shape) -> Result<Contact> {
        (self.reserve)(0)?;
        if let Shape::Point(point) = part {
            let is_outside = locate(member, &point.0) == Position::Outside;
            return Ok(if is_outside {
                Contact::None
            } else {
                Contact::PartInMember
            });
        }
        let bounds = member.bounding_rect().zip(part.bounding_rect());
        if !bounds.is_some_and(|(member, part)| member.intersects(&part)) {
            return Ok(Contact::None);
        }
        (self.reserve)((part.coords_count() * size_of::<Edge>()) as u64)?;
        let (index, of_member) = (EdgeIndex::new(&paths(part)), paths(member));
        for line in of_member.iter().flat_map(|path| path.lines()) {
            (self.reserve)(0)?;
            let mut contact = Contact::None;
            index.any_meeting(line, &mut |edge| {
                let crosses = line_intersection(line, edge.line).is_some_and(|meeting| meeting.is_proper());
                contact = if crosses {
                    Contact::Crossing
                } else {
                    Contact::Other
                };
                crosses
            });
            if contact != Contact::None {
                return Ok(contact);
            }
        }
        // No edges meet, so one vertex decides for its whole line or ring.
        if part
            .coords_iter()
            .take(1)
            .any(|first| locate(member, &first) != Position::Outside)
        {
            return Ok(Contact::PartInMember);
        }
        let points = member.coords_iter().take_while(|_| of_member.is_empty());
        for vertex in of_member
            .iter()
            .filter_map(|path| path.0.first().copied())
            .chain(points)
        {
            (self.reserve)(0)?;
            if locate(part, &vertex) != Position::Outside {
                return Ok(Contact::Other);
            }
        }
        Ok(Contact::None)
    }

    /// Reserves the memory for relating two shapes, by counting the nodes of their graph.
    fn reserve_graph(&mut self, member: &Shape, part: &Shape) -> Result<()> {
        let vertices = (member.coords_count() + part.coords_count()) as u64;
        (self.reserve)(vertices * VERTEX_BYTES)?;
        let shapes = [paths(member), paths(part)];
        // `geo` assumes that rings do not cross themselves.
        let are_rings = shapes
            .each_ref()
            .map(|paths| paths.iter().all(|path| path.is_closed()));
        let index = EdgeIndex::new(&shapes.concat());
        let mut nodes = 0;
        for edge in index.edges() {
            let is_ring = are_rings[usize::from(edge.path >= shapes[0].len())];
            let mut shares_vertex = false;
            index.any_meeting(edge.line, &mut |other| {
                match share_vertex(edge.line, other.line) {
                    true => shares_vertex |= edge.path != other.path,
                    false => nodes += u64::from(edge.path != other.path || !is_ring),
                }
                false
            });
            nodes += u64::from(shares_vertex);
            // Each node is counted from both of its edges.
            (self.reserve)(vertices * VERTEX_BYTES + nodes / 2 * NODE_BYTES)?;
        }
        Ok(())
    }

    fn position(&mut self, member: &Shape, part: &Shape) -> Result<Position> {
        if let Shape::Point(point) = part {
            (self.reserve)(0)?;
            return Ok(locate(member, &point.0));
        }
        let exceeds_bounds = || {
            let bounds = member.bounding_rect();
            bounds.is_some_and(|bounds| part.coords_iter().any(|vertex| !bounds.intersects(&vertex)))
        };
        Ok(match self.contact(member, part)? {
            Contact::None => Position::Outside,
            Contact::PartInMember if is_area(member) && !is_area(part) => Position::Inside,
            Contact::Crossing if matches!(member, Shape::Polygon(_)) && !is_area(part) => {
                Position::PartlyCovered
            }
            _ if member == part => Position::Inside,
            _ if exceeds_bounds() || protrudes(member, part) => Position::PartlyCovered,
            _ => {
                self.reserve_graph(member, part)?;
                match member.relate(part) {
                    matrix if matrix.is_contains() => Position::Inside,
                    matrix if matrix.is_covers() => Position::OnBoundary,
                    _ => Position::PartlyCovered,
                }
            }
        })
    }

    fn intersects(&mut self, members: &[Shape], other: Vec<Shape>) -> Result<bool> {
        for part in other.into_iter().flat_map(into_parts) {
            for member in members {
                if guarded(self.function, || self.contact(member, &part))?? != Contact::None {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the least and the greatest position that a part can have in the union of `members`. They differ
    /// if the part meets several members, because the union is not computed.
    fn position_in_union(&mut self, members: &[Shape], part: &Shape) -> Result<(Position, Position)> {
        let (mut met, mut least, mut greatest) = (0, Position::Inside, Position::Outside);
        for member in members {
            match guarded(self.function, || self.position(member, part))?? {
                Position::Outside => {}
                // Points do not help to cover a line, and neither do lines to cover a polygon.
                Position::PartlyCovered if member.dimensions() < part.dimensions() => {}
                Position::Inside if is_area(member) => {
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
    fn covers(&mut self, members: &[Shape], other: Vec<Shape>, needs_interior: bool) -> Result<Option<bool>> {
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
