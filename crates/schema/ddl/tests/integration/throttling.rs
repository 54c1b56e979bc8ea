//! Tests for builds that are paused outside their maintenance window.

use std::path::Path;
use std::time::{Duration, Instant};

use ilmenite_alter::{JobId, JobSettings};
use ilmenite_base::clock::wall_ms;
use ilmenite_base::{SimulatedEnvironment, simulate};
use ilmenite_ddl::*;
use ilmenite_testkit::by_tier;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::common::*;

async fn fill(node: &Node, table: &str) {
    node.create(plain(table)).await;
    let rows: Vec<_> = (0..by_tier(2_000, 20_000))
        .map(|i| row(i, Some(i), "some text to be read"))
        .collect();
    node.insert(table, &rows).await;
}

/// Returns the store's time of day `after_seconds` from now, as `HH:MM:SS` in UTC.
async fn clock(node: &Node, after_seconds: u64) -> String {
    let second = node.store.timestamp().await.unwrap().millis() / 1000 + after_seconds;
    format!(
        "{:02}:{:02}:{:02}",
        second / 3600 % 24,
        second / 60 % 60,
        second % 60
    )
}

async fn window(node: &Node, opens_after_seconds: u64) -> JobSettings {
    let (opens, closes) = (
        clock(node, opens_after_seconds).await,
        clock(node, opens_after_seconds + 600).await,
    );
    JobSettings {
        window: format!("{opens}-{closes}"),
        ..Default::default()
    }
}

async fn paused(node: &Node, id: JobId) -> JobRow {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let row = node.ddl.job(id).await.unwrap().unwrap();
        if row.state == "paused" {
            return row;
        }
        assert!(Instant::now() < deadline, "{row:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn build_waits_for_its_window_and_resumes_automatically() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    fill(&node, "t").await;
    let add_key = |name: &str| alter("t", vec![add(key(name, &["a"]))]);
    let began = Instant::now();
    let id = node.submit(add_key("k1"), window(&node, 8).await).await;
    let row = paused(&node, id).await;
    assert!(
        row.comments.contains("outside the DDL time window"),
        "{}",
        row.comments
    );
    assert!(row.comments.contains("resumes at"), "{}", row.comments);
    node.wait(id).await.unwrap();
    assert!(began.elapsed() > Duration::from_secs(6), "it did not wait");

    // ADMIN RESUME overrides the window, and a job that builds nothing does not wait for the window at all.
    let id = node.submit(add_key("k2"), window(&node, 3600).await).await;
    paused(&node, id).await;
    assert!(node.ddl.resume(&[id]).await[0].1.is_ok());
    node.wait(id).await.unwrap();
    let drops = alter("t", vec![drop_index("k1")]);
    node.run_with(drops, window(&node, 3600).await).await.unwrap();
    node.check("t").await;
    node.stop().await;
}

/// Opens a node whose wall clock is `hours` behind its store's timestamps. The store is opened with a clock
/// that is ahead, and its timestamps never go backwards.
async fn behind_its_store(directory: &Path, hours: u64) -> Node {
    let ahead_ms = wall_ms() + hours * 3_600_000;
    simulate(Some(SimulatedEnvironment {
        rng: StdRng::seed_from_u64(hours),
        wall_ms: Box::new(move || ahead_ms),
    }));
    let node = Node::open(directory).await;
    simulate(None);
    assert!(node.store.timestamp().await.unwrap().millis() >= ahead_ms);
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_pauses_and_undo_expiry_use_the_store_clock() {
    let dir = data_directory();
    let node = behind_its_store(dir.path(), 12).await;
    node.create(plain("t")).await;
    node.insert("t", &[row(1, Some(1), "x")]).await;
    let add_key = |name: &str| alter("t", vec![add(key(name, &["a"]))]);
    let open_for_the_store = JobSettings {
        undo_seconds: 3600,
        ..window(&node, 0).await
    };
    let first = node.run_with(add_key("k1"), open_for_the_store).await.unwrap();
    node.ddl
        .prepare_undo(first.job_id, &mut JobSettings::default())
        .await
        .unwrap();

    let open_for_the_node = window(&node, 12 * 3600 - 300).await;
    let id = node.submit(add_key("k2"), open_for_the_node).await;
    paused(&node, id).await;
    let before_ms = node.store.timestamp().await.unwrap().millis();
    assert!(node.ddl.resume(&[id]).await[0].1.is_ok());
    node.wait(id).await.unwrap();
    let job = serde_json::to_value(node.ddl.job_details(id).await.unwrap()).unwrap();
    assert!(job["pauses"][0]["end"].as_u64() >= Some(before_ms), "{job}");

    // Advance the store's clock by two hours without changing the node's clock.
    let id = node
        .submit(add_key("k3"), window(&node, 2 * 3600 - 300).await)
        .await;
    paused(&node, id).await;
    node.stop().await;
    let node = behind_its_store(dir.path(), 14).await;
    node.wait(id).await.unwrap();
    let late = node
        .ddl
        .prepare_undo(first.job_id, &mut JobSettings::default())
        .await
        .unwrap_err();
    assert!(
        late.to_string().contains("(ilmenite_ddl_undo_hours) has expired"),
        "{late}"
    );
    node.stop().await;
}
