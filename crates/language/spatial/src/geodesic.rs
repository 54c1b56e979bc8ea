//! Maps geometries in SRID 4326 onto the plane of longitudes and latitudes, so that planar algorithms give
//! the answers for the ellipsoid.
//!
//! An edge is a geodesic, which is a curve in that plane unless it follows a meridian or the equator.
//! `flatten` replaces each curved edge with chords that stay within about a centimetre of it. The plane is cut
//! at the antimeridian, or at the prime meridian if a geometry crosses the antimeridian. Geometries that fit
//! neither cut, such as a polygon around a pole, cannot be mapped.

use geo::{BoundingRect, Coord, Geodesic, InterpolatePoint, Line, LineString, Point, Rect};

use crate::bounds::expanded;
use crate::edge_index::EdgeIndex;
use crate::geometry::{Path, Shape, for_each_coord, for_each_path};

pub(crate) const SEMI_MAJOR_AXIS: f64 = 6_378_137.0;
pub(crate) const FLATTENING: f64 = 1.0 / 298.257_223_563;

/// The maximum distance between the middle of a chord and the middle of its geodesic, in degrees.
const TOLERANCE: f64 = 1e-7;
/// The maximum extent of a chord in degrees. The tolerance alone would accept a long edge that is centred on
/// the equator, because such an edge is S-shaped and crosses its chord in the middle.
const MAX_CHORD: f64 = 0.1;
/// The maximum number of vertices that `flatten` adds to two geometries.
const MAX_ADDED_VERTICES: usize = 1 << 19;

/// Gives each place a single pair of coordinates. Returns `false` if an edge ends at a pole, where its
/// direction in the plane is undefined.
pub(crate) fn normalize(shape: &mut Shape) -> bool {
    let mut is_mappable = true;
    for_each_path(shape, &mut |mut path| {
        let is_point = matches!(path, Path::Point(_));
        for coord in path.coords() {
            if coord.y.abs() == 90.0 {
                is_mappable &= is_point;
                coord.x = 0.0;
            } else if coord.x == -180.0 {
                coord.x = 180.0;
            }
        }
    });
    is_mappable
}

/// Chooses the cut of the plane so that no edge of either shape crosses it. Returns `None` if there is no such cut.
fn choose_cut(a: &mut Shape, b: &mut Shape) -> Option<()> {
    if !normalize(a) || !normalize(b) {
        return None;
    }
    if has_whole_edges(a) && has_whole_edges(b) {
        return Some(());
    }
    let mut shift = |coord: &mut Coord| {
        if coord.x < 0.0 {
            coord.x += 360.0;
        }
    };
    for_each_coord(a, &mut shift);
    for_each_coord(b, &mut shift);
    (has_whole_edges(a) && has_whole_edges(b)).then_some(())
}

/// Returns whether no edge crosses the cut.
fn has_whole_edges(shape: &mut Shape) -> bool {
    let mut fits = true;
    for_each_path(shape, &mut |path| {
        fits &= match path {
            Path::Point(_) => true,
            Path::Line(line) | Path::Ring(line) => line.lines().all(|edge| edge.dx().abs() < 180.0),
        };
    });
    fits
}

/// Returns an upper bound on the degrees by which a geodesic leaves the latitudes of its ends. On a sphere, it
/// is less than 1/14 of the squared difference of the longitudes, in radians, up to a right angle.
pub(crate) fn bulge(edge: Line) -> f64 {
    match edge.dx().abs() {
        degrees @ ..=90.0 => degrees * degrees * 0.001_75,
        _ => 180.0,
    }
}

/// Returns a box that contains both an edge's geodesic and its chord.
fn edge_box(edge: Line) -> Rect {
    expanded(edge.bounding_rect(), TOLERANCE, TOLERANCE + bulge(edge))
}

/// Rewrites two geographic shapes so that they meet in the plane where they meet on the ellipsoid. Returns `None`
/// if they cannot be mapped, or would need too many vertices.
///
/// An edge is split only near the other shape's edges and points, which takes a logarithmic number of steps for
/// each crossing. The result is whether there is such a place.
pub(crate) fn flatten(a: &mut Shape, b: &mut Shape) -> Option<bool> {
    choose_cut(a, b)?;
    let width = |shape: &Shape| shape.bounding_rect().map_or(0.0, |bounds| bounds.width());
    let (wide, narrow) = if width(a) < width(b) { (b, a) } else { (a, b) };
    let mut splitter = EdgeSplitter::default();
    splitter.split_near(wide, narrow)?;
    let has_only_edges = matches!(
        wide,
        Shape::LineString(_) | Shape::Polygon(_) | Shape::MultiPolygon(_)
    );
    if !matches!(narrow, Shape::Point(_)) && (splitter.is_near || !has_only_edges) {
        splitter.split_near(narrow, wide)?;
    }
    Some(splitter.is_near)
}

/// Splits the edges that `flatten` has left. Without that, a thin polygon may cross itself in the plane.
pub(crate) fn flatten_rest(a: &mut Shape, b: &mut Shape) -> Option<()> {
    let mut splitter = EdgeSplitter::default();
    splitter.shape(a)?;
    splitter.shape(b)
}

pub(crate) fn is_straight(a: Coord, b: Coord) -> bool {
    a.x == b.x || a.y == 0.0 && b.y == 0.0
}

#[derive(Default)]
struct EdgeSplitter {
    /// The boxes in which edges must be accurate, or `None` for everywhere.
    relevant: Option<EdgeIndex>,
    /// Whether an accurate edge has met one of those boxes.
    is_near: bool,
    added: usize,
}

impl EdgeSplitter {
    fn split_near(&mut self, shape: &mut Shape, other: &mut Shape) -> Option<()> {
        let mut boxes = Vec::new();
        for_each_path(other, &mut |path| match path {
            Path::Point(point) => boxes.push(Rect::new(*point, *point)),
            Path::Line(line) | Path::Ring(line) => boxes.extend(line.lines().map(edge_box)),
        });
        self.relevant = Some(EdgeIndex::of_boxes(boxes));
        self.shape(shape)
    }

    fn shape(&mut self, shape: &mut Shape) -> Option<()> {
        for_each_path(shape, &mut |path| {
            if let Path::Line(line) | Path::Ring(line) = path {
                *line = self.line(line);
            }
        });
        (self.added < MAX_ADDED_VERTICES).then_some(())
    }

    fn line(&mut self, line: &LineString) -> LineString {
        let mut coords: Vec<Coord> = line.0.iter().take(1).copied().collect();
        for edge in line.lines() {
            // Always split from west to east, so that an edge that two geometries share gets the same
            // vertices in both.
            if edge.start.x < edge.end.x {
                self.split(edge.start, edge.end, &mut coords);
            } else {
                let first = coords.len();
                self.split(edge.end, edge.start, &mut coords);
                coords[first..].reverse();
            }
            coords.push(edge.end);
        }
        LineString::new(coords)
    }

    /// Appends the vertices between `west` and `east`.
    fn split(&mut self, west: Coord, east: Coord, out: &mut Vec<Coord>) {
        let area = edge_box(Line::new(west, east));
        if self
            .relevant
            .as_ref()
            .is_some_and(|boxes| !boxes.any_box_meets(&area))
            || self.added >= MAX_ADDED_VERTICES
        {
            return;
        }
        if is_straight(west, east) {
            self.is_near = true;
            return;
        }
        let mut middle = Geodesic.point_at_ratio_between(Point(west), Point(east), 0.5).0;
        if middle.x < west.x - 90.0 {
            middle.x += 360.0;
        }
        let (chord, offset) = (east - west, middle - (west + east) / 2.0);
        let is_accurate = chord.x.hypot(chord.y) <= MAX_CHORD && offset.x.hypot(offset.y) <= TOLERANCE;
        // The second condition ends the recursion at the limit of floating-point precision.
        if is_accurate || middle.x <= west.x || middle.x >= east.x {
            self.is_near = true;
            return;
        }
        self.added += 1;
        self.split(west, middle, out);
        out.push(middle);
        self.split(middle, east, out);
    }
}
