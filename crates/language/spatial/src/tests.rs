//! Tests the limits and the malformed input that SQL scripts cannot cover. The results of the functions are
//! tested in the `spatial_*.slt` scripts of `sql-tests`.

use geo::{Relate, Validation};
use ilmenite_error::{Error, Result, code};
use ilmenite_types::GeometryType;

use crate::geometry::MAX_DEPTH;
use crate::{
    AxisOrder, GeoJsonInput, GeoJsonOutput, Geometry, MbrPredicate, Predicate, inspect, is_known_srid,
};

const EVERY_TYPE: &str = "GEOMETRYCOLLECTION(POINT(1 2),LINESTRING(0 0,1.5 1),\
    POLYGON((0 0,9 0,9 9,0 0),(5 1,8 1,8 4,5 1)),MULTIPOINT((1 1),(2 2)),MULTILINESTRING((0 0,1 1)),\
    MULTIPOLYGON(((0 0,1 0,1 1,0 0))),GEOMETRYCOLLECTION EMPTY)";

fn parse(text: &str, srid: u32) -> Result<Geometry> {
    Geometry::from_wkt(text.as_bytes(), srid, AxisOrder::LongLat, &"test")
}

fn holds(predicate: Predicate, a: &str, b: &str) -> Result<Option<bool>> {
    predicate.holds(parse(a, 4326)?, parse(b, 4326)?, &"test", &mut |_| Ok(()))
}

#[test]
fn every_type_round_trips_through_every_format() {
    let geometry = parse(EVERY_TYPE, 4326).unwrap();
    assert_eq!(
        geometry.clone().into_wkt(AxisOrder::LongLat, &"test").unwrap(),
        EVERY_TYPE
    );
    assert_eq!(Geometry::decode(&geometry.encode(), &"test").unwrap(), geometry);
    let wkb = geometry
        .clone()
        .into_wkb(AxisOrder::SridDefined, &"test")
        .unwrap();
    assert_eq!(
        Geometry::from_wkb(&wkb, 4326, AxisOrder::LatLong, &"test").unwrap(),
        geometry
    );
    let json = geometry.to_geojson(GeoJsonOutput::default()).unwrap();
    assert_eq!(
        Geometry::from_geojson(&json, GeoJsonInput::default(), &"test").unwrap(),
        Some(geometry)
    );
}

#[test]
fn truncated_and_damaged_values_are_rejected_or_usable() {
    let geometry = parse(EVERY_TYPE, 0).unwrap();
    let stored = geometry.encode();
    for at in 0..stored.len() {
        assert_eq!(inspect(&stored[..at]), None);
        for byte in [0, 7, 0x7f, 0xff] {
            let mut damaged = stored.clone();
            damaged[at] = byte;
            if let Ok(decoded) = Geometry::decode(&damaged, &"test") {
                assert_eq!(decoded.encode(), damaged);
                // Changing the last byte of a coordinate gives the most extreme shapes.
                if byte == 0x7f && stored[at] & 0xc0 == 0x40 {
                    let _ =
                        Predicate::Equals.holds(decoded.clone(), geometry.clone(), &"test", &mut |_| Ok(()));
                }
                let _ = MbrPredicate::Touches.holds(decoded, geometry.clone(), &"test");
            }
        }
    }
    for at in 0..EVERY_TYPE.len() {
        assert_eq!(
            parse(&EVERY_TYPE[..at], 0).unwrap_err().code,
            code::invalid_gis_data
        );
    }
}

#[test]
fn nesting_has_the_same_limit_in_text_storage_and_constructors() {
    let nested = |depth: usize| {
        format!(
            "{}POINT(1 1){}",
            "GEOMETRYCOLLECTION(".repeat(depth),
            ")".repeat(depth)
        )
    };
    let deepest = parse(&nested(MAX_DEPTH), 0).unwrap();
    let mut stored = deepest.encode();
    assert!(inspect(&stored).is_some());
    assert!(parse(&nested(MAX_DEPTH + 1), 0).is_err());
    assert!(parse(&nested(100_000), 0).is_err());
    assert!(Geometry::from_members(GeometryType::GeomCollection, vec![deepest], &"test").is_err());
    stored.splice(4..4, [1, 7, 0, 0, 0, 1, 0, 0, 0]);
    assert_eq!(inspect(&stored), None);
}

#[test]
fn all_srids_of_mysql_are_known() {
    assert_eq!((0..100_000).filter(|srid| is_known_srid(*srid)).count(), 5238);
}

#[test]
fn geographic_edges_are_geodesics() {
    // The edges at latitudes 40 and 50 bulge northwards by about 4 degrees.
    let area = "POLYGON((0 40,60 40,60 50,0 50,0 40))";
    for (inner, expected) in [
        ("POINT(30 41)", false),
        ("POINT(30 52)", true),
        ("LINESTRING(29 52,31 52)", true),
    ] {
        assert_eq!(
            holds(Predicate::Contains, area, inner).unwrap(),
            Some(expected),
            "{inner}"
        );
    }
    let (line, reversed) = ("LINESTRING(0 40,2 41,3 40)", "LINESTRING(3 40,2 41,0 40)");
    assert_eq!(holds(Predicate::Equals, line, reversed).unwrap(), Some(true));
    let across = "POLYGON((170 0,-170 0,-170 10,170 10,170 0))";
    assert_eq!(
        holds(Predicate::Within, "POINT(-180 5)", across).unwrap(),
        Some(true)
    );
    assert_eq!(
        holds(Predicate::Within, "POINT(0 5)", across).unwrap(),
        Some(false)
    );
    let cap = "POLYGON((0 80,120 80,-120 80,0 80))";
    let refused = holds(Predicate::Contains, cap, "POINT(0 89)").unwrap_err();
    assert_eq!(refused.code, code::not_implemented_for_geographic);
}

#[test]
fn predicates_and_distances_can_be_cancelled() {
    let geometry = || parse(EVERY_TYPE, 0).unwrap();
    let cancelled = || Err(Error::wrong_arguments("cancelled"));
    let predicate = Predicate::Intersects.holds(geometry(), geometry(), &"test", &mut |_| cancelled());
    assert_eq!(predicate.unwrap_err().code, code::wrong_arguments);
    let distance = geometry().distance(geometry(), None, &"test", &cancelled);
    assert_eq!(distance.unwrap_err().code, code::wrong_arguments);
}

/// Returns `count` pseudo-random vertices with coordinates below `extent`.
fn vertices(state: &mut u64, count: usize, extent: u64) -> Vec<String> {
    let mut next = || {
        *state = *state * 48_271 % 0x7fff_ffff;
        *state % extent
    };
    (0..count).map(|_| format!("{} {}", next(), next())).collect()
}

#[test]
fn predicates_agree_with_the_intersection_matrix() {
    let (mut state, mut shapes) = (1, Vec::new());
    for _ in 0..20 {
        let v = vertices(&mut state, 6, 7);
        let ring = |first: usize| format!("({},{})", v[first..first + 3].join(","), v[first]);
        let texts = [
            format!("MULTIPOINT({},{})", v[0], v[5]),
            format!("LINESTRING({})", v[1..4].join(",")),
            format!("POLYGON({})", ring(0)),
            format!("POLYGON((-1 -1,7 -1,7 7,-1 7,-1 -1),{})", ring(3)),
            format!("MULTIPOLYGON(({}),({}))", ring(0), ring(3)),
        ];
        shapes.extend(texts.map(|text| parse(&text, 0).unwrap()));
    }
    shapes.retain(|geometry| geometry.shape.is_valid());
    assert!(shapes.len() > 60);
    for (a, b) in shapes.iter().flat_map(|a| shapes.iter().map(move |b| (a, b))) {
        let matrix = a.shape.relate(&b.shape);
        for (predicate, expected) in [
            (Predicate::Intersects, matrix.is_intersects()),
            (Predicate::Contains, matrix.is_contains()),
        ] {
            let holds = predicate.holds(a.clone(), b.clone(), &"test", &mut |_| Ok(()));
            assert_eq!(holds.unwrap(), Some(expected), "{predicate:?} {a:?} {b:?}");
        }
    }
}

#[test]
fn a_line_that_often_crosses_itself_needs_little_memory_or_is_refused() {
    let vertices = vertices(&mut 1, 1_000, 1_000);
    let tangle = format!("LINESTRING({})", vertices.join(","));
    let holds = |predicate: Predicate, other: &str| {
        let mut reserve = |bytes: u64| match bytes < 1 << 20 {
            true => Ok(()),
            false => Err(Error::query_memory_exceeded(0)),
        };
        predicate.holds(parse(&tangle, 0)?, parse(other, 0)?, &"test", &mut reserve)
    };
    for (predicate, other, expected) in [
        (Predicate::Intersects, "LINESTRING(0 0,999 999)", true),
        (Predicate::Disjoint, "LINESTRING(-9 8,8 -9)", true),
        (Predicate::Within, "POLYGON((-1 -1,3000 -1,-1 3000,-1 -1))", true),
        (Predicate::Within, "POLYGON((-1 -1,1000 -1,-1 1000,-1 -1))", false),
        (Predicate::Equals, &tangle, true),
    ] {
        assert_eq!(holds(predicate, other).unwrap(), Some(expected), "{predicate:?}");
    }
    let refused = holds(
        Predicate::Contains,
        &format!("LINESTRING({})", vertices[..2].join(",")),
    );
    assert_eq!(refused.unwrap_err().code, code::query_memory_exceeded);
}
