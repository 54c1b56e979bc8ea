//! Compares generated spatial queries with and without a SPATIAL index.

use ilmenite_testkit::{rounds, seed};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{ok, plan, run};
use crate::testing::Node;

const PREDICATES: [&str; 12] = [
    "ST_Contains",
    "ST_Within",
    "ST_Intersects",
    "ST_Equals",
    "MBRContains",
    "MBRWithin",
    "MBRCovers",
    "MBRCoveredBy",
    "MBRIntersects",
    "MBREquals",
    "MBROverlaps",
    "MBRTouches",
];
const CENTRES: [(f64, f64); 6] = [
    (0.0, 0.0),
    (180.0, 0.0),
    (-180.0, 65.0),
    (30.0, 90.0),
    (180.0, -89.9),
    (13.4, 52.5),
];

struct Generator {
    rng: StdRng,
    srid: u32,
    /// The factor for all coordinates. A large one moves them beyond the grid.
    scale: f64,
    only_points: bool,
}

impl Generator {
    fn geometry(&mut self, is_point: bool) -> String {
        let rng = &mut self.rng;
        let ((x, y), size) = (
            *CENTRES.choose(rng).unwrap(),
            *[1e-6, 0.02, 0.1].choose(rng).unwrap(),
        );
        let [a, b, c] = [(); 3].map(|()| {
            let [x, y] = [x, y].map(|centre| centre + size * f64::from(rng.random_range(-3..=3)));
            // A place beyond a pole is on the opposite meridian.
            let (x, y) = if y.abs() > 90.0 {
                (x + if is_point { 180.0 } else { 20.0 }, 180.0 * y.signum() - y)
            } else {
                (x, y)
            };
            let x = if x.abs() > 180.0 {
                x - 360.0 * x.signum()
            } else {
                x
            };
            format!("{} {}", x * self.scale, y * self.scale)
        });
        let text = match rng.random_range(0..if is_point { 1 } else { 20 }) {
            0..3 => format!("POINT({a})"),
            3..6 => format!("LINESTRING({a}, {b}, {c})"),
            6 => format!("MULTIPOINT({a}, {b})"),
            7 => format!("GEOMETRYCOLLECTION(POINT({a}), LINESTRING({b}, {c}))"),
            8 => "GEOMETRYCOLLECTION EMPTY".into(),
            _ => format!("POLYGON(({a}, {b}, {c}, {a}))"),
        };
        format!("ST_GeomFromText('{text}', {}, 'axis-order=long-lat')", self.srid)
    }

    fn query(&mut self) -> String {
        let has_distances = self.only_points || self.srid == 0;
        let is_distance = has_distances && self.rng.random_bool(0.3);
        let is_join = self.rng.random_bool(0.2);
        let other = if is_join {
            "o.g".into()
        } else {
            self.geometry(is_distance && self.only_points)
        };
        let rng = &mut self.rng;
        let operands = if rng.random() {
            format!("t.g, {other}")
        } else {
            format!("{other}, t.g")
        };
        let radius = [0.0, 0.05, 3e3, 3e4, 1.1e7].choose(rng).unwrap() * self.scale;
        let condition = match is_distance {
            true if self.only_points && rng.random() => format!("{radius} >= ST_Distance_Sphere({operands})"),
            true => format!("ST_Distance({operands}) <= {radius}"),
            false => format!("{}({operands})", PREDICATES.choose(rng).unwrap()),
        };
        // One row that a predicate rejects fails the whole query, so most queries read only a few rows.
        let parts = *[1, 10, 30].choose(rng).unwrap();
        let condition = format!("t.id % {parts} = {} AND {condition}", rng.random_range(0..parts));
        let (id, lock) = (rng.random_range(0..150), ["", "FOR SHARE"].choose(rng).unwrap());
        match is_join {
            true => format!(
                "SELECT o.id, t.id FROM t o LEFT JOIN t FORCE INDEX (s) ON {condition} WHERE o.id IN ({id}, {id} + 1) ORDER BY 1, 2 {lock}"
            ),
            false => format!("SELECT id FROM t FORCE INDEX (s) WHERE {condition} ORDER BY id {lock}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_give_the_same_results_with_and_without_the_index() {
    let node = Node::open().await;
    let a = &mut node.session();
    for (srid, scale, only_points) in [
        (0, 1.0, true),
        (0, 1.0, false),
        (0, 1e9, false),
        (4326, 1.0, true),
        (4326, 1.0, false),
    ] {
        let mut generator = Generator {
            rng: StdRng::seed_from_u64(seed()),
            srid,
            scale,
            only_points,
        };
        let kind = if only_points { "POINT" } else { "GEOMETRY" };
        ok(
            a,
            &format!("CREATE TABLE t (id INT PRIMARY KEY, g {kind} NOT NULL SRID {srid})"),
        )
        .await;
        let values =
            Vec::from_iter((0..150).map(|id| format!("({id}, {})", generator.geometry(only_points))));
        ok(a, &format!("INSERT INTO t VALUES {}", values.join(", "))).await;
        ok(a, "ALTER TABLE t ADD SPATIAL INDEX s (g)").await;
        ok(a, "BEGIN").await;
        let mut found = 0;
        for round in 0..rounds(200, 3000) {
            ok(
                a,
                &format!(
                    "REPLACE INTO t VALUES ({}, {})",
                    round * 7 % 160,
                    generator.geometry(only_points)
                ),
            )
            .await;
            let sql = generator.query();
            assert!(plan(a, &sql).await.unwrap().contains("IndexRangeScan"), "{sql}");
            let [indexed, scanned] = [run(a, &sql).await, run(a, &sql.replace("FORCE", "IGNORE")).await]
                .map(|result| result.map(|rows| rows.text()).ok());
            assert_eq!(indexed, scanned, "{sql}");
            found += indexed.map_or(0, |rows| rows.len());
        }
        assert!(found > 10, "{found} rows of type {kind} in SRID {srid}");
        for sql in ["COMMIT", "ADMIN CHECK TABLE t", "DROP TABLE t"] {
            ok(a, sql).await;
        }
    }
}
