//! Tests that a build still advances and reports its progress while it is throttled to protect statement
//! latency.

use std::time::{Duration, Instant};

use ilmenite_alter::JobSettings;
use ilmenite_base::background;
use ilmenite_base::pacing::FULL_SHARE;

use crate::TURN;
use crate::common::*;

/// Returns the distinct percentages that were shown while the build read rows.
fn reading(shown: &[(&str, f64)]) -> Vec<f64> {
    let of_phase = shown.iter().filter(|(phase, _)| *phase == "read-index");
    let mut percentages: Vec<f64> = of_phase.map(|(_, percent)| *percent).collect();
    percentages.dedup();
    percentages
}

#[tokio::test(flavor = "multi_thread")]
async fn throttled_build_reports_monotonic_progress() {
    let _turn = TURN.lock().await;
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    node.create(plain("t")).await;
    let rows: Vec<_> = (0..20_000)
        .map(|i| row(i, Some(i), "some text to be read"))
        .collect();
    node.insert("t", &rows).await;
    background::throttle_to(FULL_SHARE / 100);
    let statement = alter("t", vec![add(unique("u", &["a"])), add(key("k", &["b", "a"]))]);
    let id = node.submit(statement, JobSettings::default()).await;
    let mut shown: Vec<(&str, f64)> = Vec::new();
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let row = node.ddl.job(id).await.unwrap().unwrap();
        if let Some(progress) = &row.progress {
            let last = shown.last().map_or(0.0, |(_, percent)| *percent);
            assert!(progress.percent >= last, "{last} was shown, then {progress:?}");
            shown.push((progress.phase, progress.percent));
            // Stop throttling as soon as possible, because it also multiplies the delays of a busy machine.
            if reading(&shown).len() > 2 || (shown.len() > 1 && progress.phase != "read-index") {
                background::throttle_to(FULL_SHARE);
            }
        }
        if row.end_time.is_some() {
            break;
        }
        assert!(Instant::now() < deadline, "it does not get on: {row:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    background::throttle_to(FULL_SHARE);
    node.wait(id).await.unwrap();
    let reading = reading(&shown);
    assert!(
        reading.len() > 2,
        "it stood still while rows were read: {reading:?}"
    );
    node.check("t").await;
    node.stop().await;
}
