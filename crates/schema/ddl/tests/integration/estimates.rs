//! Tests that compare the estimated cost of an index build with its measured cost.

use ilmenite_alter::{IndexSpec, JobRequest, JobSettings};
use ilmenite_ddl::*;

use crate::common::*;

const ROWS: i64 = 24_000;

/// Builds the indexes and checks the estimates: rows, entries and bytes must be within 10 % of the measured
/// values, and objects and requests within 20 %.
async fn compare(node: &Node, case: &str, indexes: Vec<IndexSpec>, settings: JobSettings) -> BuildCost {
    let actions = indexes.into_iter().map(add).collect();
    let request = JobRequest {
        statement: alter("t", actions),
        query: String::new(),
        settings,
    };
    let preview = node.ddl.simulate().await.unwrap().apply(&request).await.unwrap();
    let foreseen = preview.build.expect("a build").cost;
    let outcome = node.run_with(request.statement, request.settings).await.unwrap();
    let job = node.ddl.job_details(outcome.job_id).await.unwrap().unwrap();
    let (estimated, taken) = (
        job.estimated.expect("an estimate"),
        job.actual_cost.expect("figures"),
    );
    let near = |what: &str, expected: u64, came_to: u64, part: u64| {
        let is_near = expected.abs_diff(came_to) * part <= came_to;
        assert!(is_near, "{case}, {what}: {expected} expected, it was {came_to}");
    };
    for expected in [foreseen, estimated] {
        near("rows", expected.rows, taken.rows, 10);
        near("entries", expected.entries, taken.entries, 10);
        near("bytes", expected.bytes, taken.bytes, 10);
        near("objects", expected.objects, taken.objects, 5);
        near("requests", expected.requests, taken.requests, 5);
    }
    assert!(taken.seconds > 0.0 && taken.step_seconds[0] > 0.0, "{taken:?}");
    estimated
}

#[tokio::test(flavor = "multi_thread")]
async fn estimates_match_measured_cost_and_earlier_builds_predict_duration() {
    let dir = data_directory();
    let options = Options {
        memory_bytes: 12 << 20,
        ..Default::default()
    };
    let node = Node::open_with(dir.path(), options).await;
    node.create(plain("t")).await;
    // Skew the data: the first rows are shorter than the rest, and the row ids have a large gap.
    let rows: Vec<_> = (0..ROWS)
        .map(|i| {
            let text = "x".repeat(if i < 1000 { 2 } else { 20 + i as usize % 20 });
            row(
                if i < ROWS / 2 { i } else { i + 1_000_000_000 },
                Some(i % 1000),
                &text,
            )
        })
        .collect();
    node.insert("t", &rows).await;

    let local = JobSettings::default;
    let first = compare(&node, "the first", vec![key("k1", &["a"])], local()).await;
    assert_eq!(first.seconds, 0.0, "nobody knows");
    let second = compare(
        &node,
        "two at once",
        vec![key("k2", &["b"]), key("k3", &["a", "b"])],
        local(),
    )
    .await;
    assert!(second.seconds > 0.0 && second.objects == 0, "{second:?}");
    let stored = || JobSettings {
        cloud_storage_uri: format!("file://{}/objects", dir.path().display()),
        ..Default::default()
    };
    let first = compare(&node, "through storage", vec![key("k4", &["b"])], stored()).await;
    assert!(first.seconds == 0.0 && first.objects > 1, "{first:?}");
    let second = compare(
        &node,
        "through storage again",
        vec![key("k5", &["a", "b"])],
        stored(),
    )
    .await;
    assert!(second.seconds > 0.0, "{second:?}");
    node.stop().await;
}
