use geo::{Coord, Geodesic, InterpolatePoint, LineString, Point, Polygon};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::geometry::Shape;
use crate::{Geometry, MbrPredicate, Predicate, Reach, geodesic};

fn place(rng: &mut StdRng, centre: (f64, f64), size: f64) -> Coord {
    let mut offset = || f64::from(rng.random_range(-8..=8)) / 8.0 * size;
    let x = centre.0 + offset();
    Coord {
        x: if x.abs() > 180.0 {
            x - 360.0 * x.signum()
        } else {
            x
        },
        y: (centre.1 + offset()).clamp(-90.0, 90.0),
    }
}

/// Returns two geometries near each other, mostly at a pole, the antimeridian or an axis.
fn pair(rng: &mut StdRng, srid: u32, sizes: &[f64]) -> [Geometry; 2] {
    let centre = (
        *[0.0, 180.0, -180.0, 13.4].choose(rng).unwrap(),
        *[0.0, 90.0, -89.0, 52.5].choose(rng).unwrap(),
    );
    let size = *sizes.choose(rng).unwrap();
    [size, size / f64::from(rng.random_range(1..4))].map(|size| {
        let corners = Vec::from_iter((0..rng.random_range(1..4)).map(|_| place(rng, centre, size)));
        let shape = match corners[..] {
            [only] => Point(only).into(),
            [_, _] => LineString(corners).into(),
            _ => Polygon::new(LineString(corners), Vec::new()).into(),
        };
        Geometry { srid, shape }
    })
}

fn finds(bounds: Option<Bounds>, row: &Geometry) -> bool {
    let mut cells = Vec::new();
    covering(&row.encode(), &mut cells);
    bounds.is_none_or(|bounds| {
        let ranges = search_ranges(&bounds, matches!(row.shape, Shape::Point(_)));
        assert!(ranges.is_sorted_by(|a, b| a.end() < b.start()));
        cells
            .iter()
            .any(|cell| ranges.iter().any(|range| range.contains(cell)))
    })
}

#[test]
fn searches_find_all_that_meets_or_is_within_reach() {
    let (rng, mut skipped) = (&mut StdRng::seed_from_u64(1), 0);
    for round in 0..6000 {
        let [query, row] = pair(rng, [0, WGS84][round % 2], &[1e-7, 0.01, 2.0, 50.0, 170.0]);
        let bounds = Bounds::of(&query.encode());
        match bounds
            .zip(Bounds::of(&row.encode()))
            .is_some_and(|(a, b)| a.is_disjoint(&b))
        {
            true => assert_ne!(
                MbrPredicate::Intersects.holds(query.clone(), row.clone(), &""),
                Ok(Some(true)),
                "{query:?} {row:?}"
            ),
            false => assert!(finds(bounds, &row), "{query:?} {row:?}"),
        }
        skipped += usize::from(!finds(bounds, &row));
        let distance = query.clone().distance(row.clone(), None, &"", &|| Ok(()));
        let on_sphere = query
            .clone()
            .distance_on_sphere(row.clone(), None, &"", &|| Ok(()));
        let reaches = [
            distance.map(|it| Reach::Distance(it.unwrap(), None)),
            on_sphere.map(|it| Reach::OnSphere(it.unwrap(), None)),
        ];
        for reach in reaches.into_iter().flatten() {
            assert!(
                finds(bounds.and_then(|bounds| bounds.within(reach)), &row),
                "{query:?} {row:?}"
            );
        }
    }
    assert!(skipped > 1000, "{skipped}");
}

#[test]
fn bounds_contain_the_whole_geodesic() {
    let rng = &mut StdRng::seed_from_u64(2);
    let bounds = |shape: Shape| Bounds::of(&Geometry { srid: WGS84, shape }.encode()).unwrap();
    for _ in 0..5000 {
        let start = Point::new(rng.random_range(-180.0..0.0), rng.random_range(-89.9..89.9));
        let end = start + Point::new(179.0 * rng.random_range(0.01_f64..1.0).powi(2), 0.0);
        let middle = Geodesic.point_at_ratio_between(start, end, 0.5);
        assert!(
            !bounds(LineString::from(vec![start, end]).into()).is_disjoint(&bounds(middle.into())),
            "{start:?} {end:?}"
        );
    }
}

#[test]
fn splitting_only_near_edges_changes_no_predicate() {
    let rng = &mut StdRng::seed_from_u64(3);
    for _ in 0..600 {
        let [a, b] = pair(rng, WGS84, &[0.02, 0.3]);
        let [mut flat_a, mut flat_b] = [&a, &b].map(|it| Geometry {
            srid: 0,
            ..it.clone()
        });
        if geodesic::flatten(&mut flat_a.shape, &mut flat_b.shape).is_some() {
            geodesic::flatten_rest(&mut flat_a.shape, &mut flat_b.shape).unwrap();
            for predicate in [Predicate::Intersects, Predicate::Contains, Predicate::Within] {
                let holds =
                    |a: &Geometry, b: &Geometry| predicate.holds(a.clone(), b.clone(), &"", &mut |_| Ok(()));
                assert_eq!(
                    holds(&a, &b),
                    holds(&flat_a, &flat_b),
                    "{predicate:?} {a:?} {b:?}"
                );
            }
        }
    }
}

#[test]
fn cells_keep_their_numbers() {
    let mut cells = Vec::new();
    covering(&Geometry::point(1.0, 2.0).encode(), &mut cells);
    assert_eq!(cells, [(3 << 110 | 1 << 42 | 1 << 41) << 8 | 56]);
    let line = LineString::from(vec![(64.5, 0.0), (64.5, 15.0)]);
    covering(
        &Geometry {
            srid: WGS84,
            shape: line.into(),
        }
        .encode(),
        &mut cells,
    );
    assert_eq!(
        cells,
        [0, 1 << 100].map(|north| (3 << 110 | 1 << 107 | north) << 8 | 6)
    );
}
