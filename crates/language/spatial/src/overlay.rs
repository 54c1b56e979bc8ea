//! Implements the union, intersection and differences of planar geometries.
//!
//! `geo` combines the polygons. Lines are cut at every place where they meet an edge, so that each piece is either
//! inside an operand or outside it. A piece or a point is in the result if the operation selects it, and no
//! part of a higher dimension covers it.

use std::collections::HashSet;
use std::fmt::Display;

use geo::line_intersection::{LineIntersection, line_intersection};
use geo::orient::Direction;
use geo::{
    BooleanOps, BoundingRect, Coord, CoordsIter, Distance, Euclidean, Intersects, Line, LineString,
    MapCoordsInPlace, MultiPolygon, OpType, Orient, Point, Rect, unary_union,
};
use ilmenite_error::{Error, Result};

use crate::bounds::expanded;
use crate::edge_index::{EdgeIndex, paths};
use crate::geometry::{Geometry, Shape, check_operands, from_parts, into_parts, operand_types, rings};
use crate::relate::{NODE_BYTES, VERTEX_BYTES, guarded};

/// The maximum size of the input to an algorithm that cannot be interrupted.
const MAX_VERTICES: usize = 100_000;
/// The distance within which two places are the same, relative to the extent of the operands. `geo` rounds
/// coordinates to about 30 bits of that extent.
const PRECISION: f64 = 1e-8;

/// Receives the number of bytes that a computation needs, and stops it by failing.
pub type Reserve<'a> = &'a mut dyn FnMut(u64) -> Result<()>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetOperation {
    Union,
    Intersection,
    Difference,
    SymmetricDifference,
}

/// Returns the number of vertices, unless there are too many.
pub(crate) fn check_size(shapes: &[&Shape], function: &dyn Display) -> Result<usize> {
    match shapes.iter().map(|shape| shape.coords_count()).sum() {
        vertices @ ..=MAX_VERTICES => Ok(vertices),
        _ => Err(Error::not_supported_yet(format!(
            "{function} with more than {MAX_VERTICES} vertices"
        ))),
    }
}

fn extent<'a>(paths: impl IntoIterator<Item = &'a LineString>) -> f64 {
    let vertices = LineString::from_iter(paths.into_iter().flatten().copied());
    vertices
        .bounding_rect()
        .map_or(0.0, |rect| rect.width().max(rect.height()))
}

/// Fails if a line, a ring or a buffer's distance is so small that rounding could remove it from the result.
pub(crate) fn check_precision(
    shapes: &[&Shape],
    distance: Option<f64>,
    function: &dyn Display,
) -> Result<()> {
    let vertices = LineString::from_iter(shapes.iter().flat_map(|shape| shape.coords_iter()));
    let least = (extent([&vertices]) + distance.unwrap_or(0.0)) * PRECISION * 10.0;
    let sizes = shapes
        .iter()
        .flat_map(|shape| paths(shape))
        .map(|path| extent([path]));
    match sizes.chain(distance).any(|size| size < least) {
        true => Err(Error::not_supported_yet(format!(
            "{function} with sizes that differ by a factor of more than ten million"
        ))),
        false => Ok(()),
    }
}

/// Reserves the memory for the vertices of the shapes and for the places where their edges meet.
pub(crate) fn reserve_crossings(
    shapes: &[&Shape],
    function: &dyn Display,
    reserve: Reserve<'_>,
) -> Result<EdgeIndex> {
    let mut bytes = check_size(shapes, function)? as u64 * VERTEX_BYTES;
    let index = EdgeIndex::new(&Vec::from_iter(shapes.iter().flat_map(|shape| paths(shape))));
    for edge in index.edges() {
        bytes += cuts(edge.line, &index, 0.0).len().saturating_sub(2) as u64 * NODE_BYTES / 2;
        reserve(bytes)?;
    }
    Ok(index)
}

/// Returns the ends of an edge and the places where it meets other edges, in order from its start.
fn cuts(edge: Line, others: &EdgeIndex, tolerance: f64) -> Vec<Coord> {
    let mut cuts = vec![edge.start, edge.end];
    let ends_on = |of: Line, on: Line| {
        [of.start, of.end]
            .into_iter()
            .filter(move |end| Euclidean.distance(&Point(*end), &on) <= tolerance)
    };
    others.any_near(
        &expanded(edge.bounding_rect(), tolerance, tolerance),
        &mut |other| {
            // Rounding keeps edges that overlap from being exactly collinear.
            let before = cuts.len();
            cuts.extend(ends_on(other.line, edge));
            if cuts.len() > before || ends_on(edge, other.line).next().is_some() {
                return false;
            }
            match line_intersection(edge, other.line) {
                Some(LineIntersection::SinglePoint { intersection, .. }) => cuts.push(intersection),
                Some(LineIntersection::Collinear { intersection }) => {
                    cuts.extend([intersection.start, intersection.end])
                }
                None => {}
            }
            false
        },
    );
    let progress = |cut: &Coord| Point(*cut - edge.start).dot(Point(edge.delta()));
    cuts.sort_unstable_by(|a, b| progress(a).total_cmp(&progress(b)));
    cuts.dedup();
    cuts
}

fn around(place: Coord, tolerance: f64) -> Rect {
    expanded(Rect::new(place, place), tolerance, tolerance)
}

/// The points of a geometry, with the union of its polygons.
struct PointSet {
    area: MultiPolygon,
    lines: Vec<LineString>,
    points: Vec<Coord>,
    edges: EdgeIndex,
    tolerance: f64,
}

impl PointSet {
    fn new(area: MultiPolygon, lines: Vec<LineString>, points: Vec<Coord>, tolerance: f64) -> PointSet {
        let edges = EdgeIndex::new(&Vec::from_iter(area.iter().flat_map(rings).chain(&lines)));
        PointSet {
            area,
            lines,
            points,
            edges,
            tolerance,
        }
    }

    fn of(shape: &Shape, tolerance: f64) -> PointSet {
        let (mut area, mut lines, mut points) = (MultiPolygon(Vec::new()), Vec::new(), Vec::new());
        for part in into_parts(shape.clone()) {
            match part {
                Shape::Polygon(polygon) => area.0.push(polygon.orient(Direction::Default)),
                Shape::LineString(line) => lines.push(line),
                point => points.extend(point.coords_iter()),
            }
        }
        if matches!(shape, Shape::GeometryCollection(_)) && area.0.len() > 1 {
            area = unary_union(&area);
        }
        PointSet::new(area, lines, points, tolerance)
    }

    fn is_on_edge(&self, place: Coord) -> bool {
        self.edges.any_near(&around(place, self.tolerance), &mut |edge| {
            Euclidean.distance(&Point(place), &edge.line) <= self.tolerance
        })
    }

    /// Returns whether a line or a polygon covers the place.
    fn covers(&self, place: Coord) -> bool {
        self.is_on_edge(place) || self.area.intersects(&place)
    }

    fn contains(&self, place: Coord) -> bool {
        self.points.contains(&place) || self.covers(place)
    }
}

impl SetOperation {
    pub fn apply(
        self,
        mut a: Geometry,
        mut b: Geometry,
        function: &dyn Display,
        reserve: Reserve<'_>,
    ) -> Result<Geometry> {
        if check_operands(&mut a, &mut b, function)? {
            return Err(Error::not_implemented_for_geographic(
                function,
                operand_types(a.kind(), b.kind()),
            ));
        }
        let shapes = [&a.shape, &b.shape];
        check_precision(&shapes, None, function)?;
        let edges = reserve_crossings(&shapes, function, reserve)?;
        let parts = guarded(function, || self.parts(shapes, &edges, reserve))??;
        a.with_computed(from_parts(parts), function)
    }

    fn selects(self, [in_a, in_b]: [bool; 2]) -> bool {
        match self {
            SetOperation::Union => in_a || in_b,
            SetOperation::Intersection => in_a && in_b,
            SetOperation::Difference => in_a && !in_b,
            SetOperation::SymmetricDifference => in_a != in_b,
        }
    }

    fn parts(self, shapes: [&Shape; 2], edges: &EdgeIndex, reserve: Reserve<'_>) -> Result<Vec<Shape>> {
        let tolerance = extent(shapes.into_iter().flat_map(paths)) * PRECISION;
        let nodes = LineString::from_iter(
            edges
                .edges()
                .iter()
                .flat_map(|edge| cuts(edge.line, edges, tolerance)),
        );
        let [a, b] = &shapes.map(|shape| PointSet::of(shape, tolerance));
        let area = PointSet::new(self.area(a, b, &nodes), Vec::new(), Vec::new(), tolerance);
        // Operands that only touch have an intersection in their boundaries.
        let keeps_contacts = self == SetOperation::Intersection;
        let is_contact = |place: Coord| keeps_contacts && a.is_on_edge(place) && b.is_on_edge(place);
        let own_lines = a.lines.iter().chain(&b.lines).map(|line| (line, true));
        let boundary = paths(shapes[0])
            .into_iter()
            .filter(|_| keeps_contacts)
            .map(|ring| (ring, false));
        let (mut lines, mut seen) = (Vec::<LineString>::new(), HashSet::new());
        for (line, is_own) in own_lines.chain(boundary) {
            for edge in line.lines() {
                for piece in cuts(edge, edges, tolerance).windows(2) {
                    reserve(0)?;
                    let middle = (piece[0] + piece[1]) / 2.0;
                    let is_selected = if is_own {
                        self.selects([a, b].map(|set| set.covers(middle)))
                    } else {
                        is_contact(middle)
                    };
                    if is_selected
                        && !area.covers(middle)
                        && seen.insert([middle.x, middle.y].map(f64::to_bits))
                    {
                        match lines.last_mut().filter(|last| last.0.last() == Some(&piece[0])) {
                            Some(last) => last.0.push(piece[1]),
                            None => lines.push(LineString(piece.to_vec())),
                        }
                    }
                }
            }
        }
        let mut result = PointSet::new(area.area, lines, Vec::new(), tolerance);
        for point in a
            .points
            .iter()
            .chain(&b.points)
            .chain(nodes.coords().filter(|node| is_contact(**node)))
        {
            reserve(0)?;
            let is_new = !result.covers(*point)
                && !result
                    .points
                    .iter()
                    .any(|known| around(*known, tolerance).intersects(point));
            if is_new && self.selects([a, b].map(|set| set.contains(*point))) {
                result.points.push(*point);
            }
        }
        let parts = result
            .area
            .into_iter()
            .map(Shape::from)
            .chain(result.lines.into_iter().map(Shape::from));
        Ok(parts
            .chain(result.points.into_iter().map(|point| Point(point).into()))
            .collect())
    }

    /// Combines the polygons, and moves the vertices that `geo` has rounded back to the exact `nodes`.
    fn area(self, a: &PointSet, b: &PointSet, nodes: &LineString) -> MultiPolygon {
        let operation = match self {
            SetOperation::Union => OpType::Union,
            SetOperation::Intersection => OpType::Intersection,
            SetOperation::Difference => OpType::Difference,
            SetOperation::SymmetricDifference => OpType::Xor,
        };
        let nodes = EdgeIndex::of_boxes(nodes.coords().map(|node| Rect::new(*node, *node)).collect());
        let mut area = a.area.boolean_op(&b.area, operation);
        area.map_coords_in_place(|mut vertex| {
            nodes.any_near(&around(vertex, a.tolerance), &mut |node| {
                vertex = node.line.start;
                true
            });
            vertex
        });
        area
    }
}
