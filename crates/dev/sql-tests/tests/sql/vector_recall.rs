//! Tests the recall of searches that are harder than those with which an index is calibrated, and their pages.

use std::collections::BTreeSet;

use ilmenite_session::SessionContext;
use ilmenite_testkit::by_tier;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{ok, rows};
use crate::testing::Node;

const CLUSTERS: usize = 100;
type Point = [f32; 32];

/// Returns a point whose offsets from `centre` are roughly normal.
fn near(rng: &mut StdRng, centre: &Point, deviation: f32) -> Point {
    centre.map(|at| at + 2.0 * deviation * (rng.random::<[f32; 3]>().iter().sum::<f32>() - 1.5))
}

/// Creates the table `t`, whose column `k` has each point's label.
async fn load(a: &mut SessionContext, points: &[(usize, Point)], index: &str) {
    ok(a, "DROP TABLE IF EXISTS t").await;
    ok(
        a,
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, k INT, v VECTOR(32) NOT NULL)",
    )
    .await;
    for batch in points.chunks(1000) {
        let values = Vec::from_iter(batch.iter().map(|(k, v)| format!("({k}, '{v:?}')")));
        ok(a, &format!("INSERT INTO t (k, v) VALUES {}", values.join(","))).await;
    }
    ok(a, &format!("ALTER TABLE t ADD VECTOR INDEX ({index})")).await;
}

async fn assert_recall(a: &mut SessionContext, name: &str, filter: &str, queries: &[Point]) {
    let mut found = 0;
    for query in queries {
        let search = |hint| {
            format!("SELECT id FROM t {hint} {filter} ORDER BY VEC_L2_DISTANCE(v, '{query:?}') LIMIT 10")
        };
        let exact = rows(a, &search("USE INDEX ()")).await;
        found += rows(a, &search(""))
            .await
            .iter()
            .filter(|id| exact.contains(id))
            .count();
    }
    let recall = found as f64 / (10 * queries.len()) as f64;
    println!("{name}: {recall}");
    assert!(recall >= 0.93, "{name}: {recall}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hard_searches_keep_their_recall_and_pages_do_not_overlap() {
    let node = Node::open().await;
    let (a, rng, (size, searches)) = (
        &mut node.session(),
        &mut StdRng::seed_from_u64(1),
        by_tier((8000, 20), (20_000, 100)),
    );
    let scattered = |rng: &mut StdRng, count| Vec::from_iter((0..count).map(|_| near(rng, &[0.0; 32], 1.0)));
    let centres = scattered(rng, CLUSTERS);
    let mut clustered = Vec::from_iter((0..size).map(|_| {
        let cluster = rng.random_range(0..CLUSTERS);
        (cluster, near(rng, &centres[cluster], 0.6))
    }));
    let queries = Vec::from_iter((0..searches).map(|at| near(rng, &centres[at % CLUSTERS], 0.6)));
    load(a, &clustered, "v").await;
    assert_recall(a, "a tenth of the clusters", "WHERE k >= 90", &queries).await;
    assert_recall(a, "a hundredth of the rows", "WHERE id % 100 = 0", &queries).await;

    let (documents, queries) = (scattered(rng, size / 20), scattered(rng, searches));
    for query in &queries {
        let mut seen = BTreeSet::new();
        for offset in (0..75).step_by(15) {
            ok(a, "SET ilmenite_vector_target_recall = 0.5").await;
            let page = format!(
                "SELECT id FROM t ORDER BY VEC_L2_DISTANCE(v, '{query:?}'), id LIMIT 15 OFFSET {offset}"
            );
            seen.extend(rows(a, &page).await);
        }
        assert_eq!(seen.len(), 75);
    }
    ok(a, "SET ilmenite_vector_target_recall = DEFAULT").await;

    let siblings = Vec::from_iter((0..size).map(|at| (0, near(rng, &documents[at / 20], 0.1))));
    load(a, &siblings, "v").await;
    assert_recall(a, "near-duplicates", "", &queries).await;

    // The first tenant is searched exactly, and the second is too large for that.
    for (at, point) in scattered(rng, 2500).into_iter().enumerate() {
        clustered[at] = (CLUSTERS + usize::from(at >= 1000), point);
    }
    load(a, &clustered, "k, v").await;
    assert_recall(a, "a small tenant", "WHERE k = 100", &queries).await;
    assert_recall(a, "a larger tenant", "WHERE k = 101", &queries).await;
}
