//! A bounding volume hierarchy of edges, which finds the edges that meet a given one.

use geo::{BoundingRect, Intersects, Line, LineString, Rect};

use crate::geometry::{Shape, rings};

/// Returns the lines and rings of a shape.
pub(crate) fn paths(shape: &Shape) -> Vec<&LineString> {
    match shape {
        Shape::LineString(line) => vec![line],
        Shape::MultiLineString(all) => all.iter().collect(),
        Shape::Polygon(polygon) => rings(polygon).collect(),
        Shape::MultiPolygon(all) => all.iter().flat_map(rings).collect(),
        Shape::GeometryCollection(all) => all.iter().flat_map(paths).collect(),
        _ => Vec::new(),
    }
}

pub(crate) struct Edge {
    pub line: Line,
    /// The position of the edge's line or ring among the indexed ones.
    pub path: usize,
    /// The bounds of the subtree whose root is this edge.
    bounds: Rect,
}

/// An implicit binary tree: the root of a slice is its middle element.
pub(crate) struct EdgeIndex(Vec<Edge>);

impl EdgeIndex {
    pub(crate) fn new(paths: &[&LineString]) -> EdgeIndex {
        let mut edges = Vec::with_capacity(paths.iter().map(|path| path.0.len()).sum());
        for (path, vertices) in paths.iter().enumerate() {
            edges.extend(vertices.lines().map(|line| Edge {
                line,
                path,
                bounds: line.bounding_rect(),
            }));
        }
        build(&mut edges);
        EdgeIndex(edges)
    }

    /// Indexes boxes by their diagonals, for `any_box_meets`.
    pub(crate) fn of_boxes(boxes: Vec<Rect>) -> EdgeIndex {
        let diagonal = |bounds: Rect| Edge {
            line: Line::new(bounds.min(), bounds.max()),
            path: 0,
            bounds,
        };
        let mut edges = Vec::from_iter(boxes.into_iter().map(diagonal));
        build(&mut edges);
        EdgeIndex(edges)
    }

    pub(crate) fn any_box_meets(&self, area: &Rect) -> bool {
        self.any_near(area, &mut |_| true)
    }

    /// Works like `any_meeting` for the edges whose bounding boxes meet `area`.
    pub(crate) fn any_near(&self, area: &Rect, accept: &mut dyn FnMut(&Edge) -> bool) -> bool {
        search(&self.0, area, &mut |edge| {
            edge.line.bounding_rect().intersects(area) && accept(edge)
        })
    }

    pub(crate) fn edges(&self) -> &[Edge] {
        &self.0
    }

    /// Calls `accept` for the edges that meet `line` until it returns `true`, and returns whether it did.
    pub(crate) fn any_meeting(&self, line: Line, accept: &mut dyn FnMut(&Edge) -> bool) -> bool {
        search(&self.0, &line.bounding_rect(), &mut |edge| {
            edge.line.intersects(&line) && accept(edge)
        })
    }
}

fn build(edges: &mut [Edge]) {
    let union = |a: Rect, b: Rect| {
        Rect::new(
            (a.min().x.min(b.min().x), a.min().y.min(b.min().y)),
            (a.max().x.max(b.max().x), a.max().y.max(b.max().y)),
        )
    };
    let Some(bounds) = edges.iter().map(|edge| edge.bounds).reduce(union) else {
        return;
    };
    let position = |edge: &Edge| match bounds.width() > bounds.height() {
        true => edge.bounds.center().x,
        false => edge.bounds.center().y,
    };
    let (before, root, after) =
        edges.select_nth_unstable_by(edges.len() / 2, |a, b| position(a).total_cmp(&position(b)));
    root.bounds = bounds;
    build(before);
    build(after);
}

fn search(edges: &[Edge], area: &Rect, accept: &mut dyn FnMut(&Edge) -> bool) -> bool {
    let (before, [root, after @ ..]) = edges.split_at(edges.len() / 2) else {
        return false;
    };
    root.bounds.intersects(area)
        && (accept(root) || search(before, area, accept) || search(after, area, accept))
}
