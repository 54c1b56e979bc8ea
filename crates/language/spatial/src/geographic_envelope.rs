//! Computes the bounding rectangles of geometries in SRID 4326, which may cross the antimeridian or contain a pole.

use geo::{Bearing, Coord, Geodesic, Point, Rect};

use crate::geodesic::{FLATTENING, is_straight};
use crate::geometry::{Path, Shape, for_each_path};

struct Envelope {
    /// The longitudes from which and to which the envelope extends eastwards.
    west: f64,
    east: f64,
    south: f64,
    north: f64,
}

impl Envelope {
    fn of(shape: &mut Shape) -> Envelope {
        let (mut arcs, mut south, mut north) = (Vec::new(), f64::INFINITY, f64::NEG_INFINITY);
        let mut include = |latitude: f64| (south, north) = (south.min(latitude), north.max(latitude));
        for_each_path(shape, &mut |mut path| {
            let (is_ring, mut crossings) = (matches!(path, Path::Ring(_)), 0);
            let coords = path.coords();
            for coord in coords.iter_mut() {
                coord.x = if coord.x == -180.0 { 180.0 } else { coord.x };
                include(coord.y);
            }
            arcs.extend(coords.first().map(|first| (first.x, first.x)));
            for edge in coords.windows(2) {
                let (least, greatest) = (edge[0].x.min(edge[1].x), edge[0].x.max(edge[1].x));
                if greatest - least > 180.0 {
                    arcs.extend([(greatest, 180.0), (-180.0, least)]);
                    crossings += 1;
                } else {
                    arcs.push((least, greatest));
                }
                extreme_latitude(edge[0], edge[1])
                    .into_iter()
                    .for_each(&mut include);
            }
            if is_ring && crossings % 2 == 1 {
                include(90f64.copysign(coords.iter().map(|coord| coord.y).sum()));
            }
        });
        // The envelope leaves out the widest gap between the arcs.
        arcs.sort_by(|a, b| a.0.total_cmp(&b.0));
        let (mut west, mut east) = (arcs[0].0, arcs.iter().fold(-180.0, |east, arc| arc.1.max(east)));
        let (mut widest, mut reached) = (360.0 - (east - west), west);
        for (start, end) in arcs {
            if start - reached > widest {
                (widest, west, east) = (start - reached, start, reached);
            }
            reached = reached.max(end);
        }
        Envelope {
            west,
            east,
            south,
            north,
        }
    }

    /// Returns the rectangle in the plane, moved east by a number of whole turns.
    fn rect(&self, turns: f64) -> Rect {
        let east_turns = turns + f64::from(self.east < self.west);
        Rect::new(
            (self.west + 360.0 * turns, self.south),
            (self.east + 360.0 * east_turns, self.north),
        )
    }
}

/// Returns the bounding rectangles of two non-empty shapes, placed in the plane so that they overlap most.
pub(crate) fn envelopes(a: &mut Shape, b: &mut Shape) -> (Rect, Rect) {
    let (a, b) = (Envelope::of(a), Envelope::of(b));
    let overlap = |(a, b): &(Rect, Rect)| a.max().x.min(b.max().x) - a.min().x.max(b.min().x);
    let mut best = (a.rect(0.0), b.rect(0.0));
    for placed in [(a.rect(1.0), b.rect(0.0)), (a.rect(0.0), b.rect(1.0))] {
        if overlap(&placed) > overlap(&best) {
            best = placed;
        }
    }
    // A rectangle around the whole globe also covers one that crosses the antimeridian.
    let extended = |own: Rect, other: Rect| match own.width() >= 360.0 {
        true => Rect::new(
            (own.min().x.min(other.min().x), own.min().y),
            (own.max().x.max(other.max().x), own.max().y),
        ),
        false => own,
    };
    (extended(best.0, best.1), extended(best.1, best.0))
}

/// Returns the latitude at which an edge is nearest to a pole, if that place is between its ends.
fn extreme_latitude(a: Coord, b: Coord) -> Option<f64> {
    if a.y.abs() == 90.0 || b.y.abs() == 90.0 {
        return None;
    }
    if (a.x - b.x).abs() == 180.0 {
        return Some(90f64.copysign(a.y + b.y));
    }
    if is_straight(a, b) {
        return None;
    }
    let (west, east) = if a.x < b.x {
        (Point(a), Point(b))
    } else {
        (Point(b), Point(a))
    };
    let (sin, cos) = Geodesic.bearing(west, east).to_radians().sin_cos();
    // The edge turns only if it heads for the same pole from both ends.
    if cos * Geodesic.bearing(east, west).to_radians().cos() <= 0.0 {
        return None;
    }
    // By Clairaut's relation, cos(reduced latitude) * sin(azimuth) is constant along a geodesic.
    let reduced = ((1.0 - FLATTENING) * west.y().to_radians().tan()).atan();
    let (height, radius) = (cos.hypot(sin * reduced.sin()), (sin * reduced.cos()).abs());
    Some(
        height
            .atan2((1.0 - FLATTENING) * radius)
            .to_degrees()
            .copysign(cos),
    )
}
