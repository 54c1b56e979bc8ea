//! Tests with failing object storage and nodes that stop in the middle of a job. Every job must end with
//! either a consistent index or a complete cleanup.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{AlterAction, JobId, JobSettings};
use ilmenite_ddl::*;
use ilmenite_objstore::{Op as StorageOp, StorageErrorKind};
use ilmenite_storage_testing::object_faults::{Fault, Faults, Rule};
use ilmenite_testkit::by_tier;
use tempfile::TempDir;

use crate::common::*;

fn cloud(dir: &TempDir) -> JobSettings {
    let bucket = dir.path().join("bucket");
    std::fs::create_dir_all(&bucket).unwrap();
    JobSettings {
        cloud_storage_uri: format!("file://{}", bucket.display()),
        ..Default::default()
    }
}

/// Returns options with fault injection and a memory budget small enough that a build writes several sorted
/// runs.
fn small(faults: &Faults) -> Options {
    let faults = faults.clone();
    Options {
        memory_bytes: 12 << 20,
        open_storage: Some(Arc::new(move |at: StorageLocation<'_>| {
            Ok(faults.wrap(&at.open()?))
        })),
        ..Default::default()
    }
}

/// Creates a table with enough rows that an index does not fit in one slot's memory.
async fn fill(node: &Node) {
    node.create(plain("t")).await;
    for base in (0..60_000).step_by(5_000) {
        let rows: Vec<_> = (base..base + 5_000)
            .map(|i| row(i, Some(i), &format!("{:05}", (i * 7919) % 60_000)))
            .collect();
        node.insert("t", &rows).await;
    }
}

/// Waits until the job has paused itself, and returns the reason.
async fn pauses(node: &Node, id: JobId) -> String {
    loop {
        let job = node.ddl.job_details(id).await.unwrap().unwrap();
        assert!(!job.state.is_finished(), "{:?}", job.error);
        if job.state == JobState::Paused {
            return job.record.pause_reason;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A storage failure must not hang a build or let it continue without entries, and a full disk must pause the
/// job rather than fail it.
#[tokio::test(flavor = "multi_thread")]
async fn object_storage_errors_retry_fail_or_pause_the_job() {
    let dir = data_directory();
    let faults = Faults::new();
    let node = Node::open_with(dir.path(), small(&faults)).await;
    fill(&node).await;
    let actions = || vec![add(key("k", &["b", "a"])), add(unique("u", &["b"]))];

    // A short outage only causes retries.
    faults.add(Rule::outage(3));
    node.run_with(alter("t", actions()), cloud(&dir)).await.unwrap();
    let requests = faults.requests();
    assert!(
        requests.iter().any(|(op, _)| *op != StorageOp::Delete),
        "object storage was not used: {requests:?}"
    );
    node.check("t").await;
    node.assert_nothing_left(dir.path()).await;
    node.alter("t", vec![drop_index("k"), drop_index("u")])
        .await
        .unwrap();

    // If the storage permanently rejects writes, the job fails with a clear error and cleans up.
    faults.clear();
    faults.add(Rule::always(
        StorageOp::Put,
        Fault::Fail(StorageErrorKind::Permission),
    ));
    let id = node.submit(alter("t", actions()), cloud(&dir)).await;
    let error = node.wait(id).await.unwrap_err();
    assert!(error.to_string().contains("object storage"), "{error}");
    assert_eq!(node.ddl.job(id).await.unwrap().unwrap().state, "rollback done");
    faults.clear();
    assert!(node.table("t").indexes.is_empty());
    node.assert_nothing_left(dir.path()).await;

    // If the storage is full, the job pauses with that reason and continues when it is resumed.
    faults.add(Rule::disk_full_after(StorageOp::Put, 0));
    let id = node.submit(alter("t", actions()), cloud(&dir)).await;
    let reason = pauses(&node, id).await;
    assert!(reason.contains("object storage"), "{reason}");
    faults.clear();
    assert!(node.ddl.resume(&[id]).await[0].1.is_ok());
    node.wait(id).await.unwrap();
    node.check("t").await;
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// Lease renewal must keep working when the disk is full. Otherwise no DDL owner would be left to report why
/// the build has stalled.
#[tokio::test(flavor = "multi_thread")]
async fn full_disk_pauses_a_build_and_is_reported_as_the_reason() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    node.create(plain("t")).await;
    let rows: Vec<_> = (0..500).map(|i| row(i, Some(i), &format!("{i}"))).collect();
    node.insert("t", &rows).await;
    node.stop().await;

    let fs = rustix::fs::statvfs(dir.path()).unwrap();
    let full = Options {
        reserve_disk_bytes: fs.f_bavail * fs.f_frsize * 2,
        ..Default::default()
    };
    let node = Node::open_with(dir.path(), full).await;
    let id = node
        .submit(alter("t", vec![add(key("k", &["a"]))]), JobSettings::default())
        .await;
    let reason = pauses(&node, id).await;
    assert!(reason.contains("out of space"), "{reason}");
    node.stop().await;

    let node = Node::open(dir.path()).await;
    assert!(node.ddl.resume(&[id]).await[0].1.is_ok());
    node.wait(id).await.unwrap();
    node.check("t").await;
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// A restarted node must resume the job from the correct checkpoint and find its storage URI in the store.
#[tokio::test(flavor = "multi_thread")]
async fn job_resumes_after_a_node_restart_at_any_moment() {
    let dir = data_directory();
    {
        let node = Node::open(dir.path()).await;
        node.create(plain("t")).await;
        node.insert(
            "t",
            &(0..8000)
                .map(|i| row(i, Some(i / 2), &format!("{i}")))
                .collect::<Vec<_>>(),
        )
        .await;
        node.stop().await;
    }
    // Both tiers spread the restarts over the first 70 ms of a job.
    let (rounds, step_ms): (u64, u64) = by_tier((8, 9), (24, 3));
    for round in 0..rounds {
        let actions = match round % 4 {
            0 => vec![add(key("k", &["a"])), add(unique("u", &["b"]))],
            // This job fails with error 1062, because every value of `a` occurs twice.
            1 => vec![add(unique("dup", &["a"])), add(key("k2", &["b"]))],
            2 => vec![
                drop_index("k"),
                AlterAction::AddColumn {
                    column: Box::new(int(&format!("c{round}"))),
                    position: None,
                    if_not_exists: false,
                },
            ],
            _ => vec![drop_index("u")],
        };
        let fails = round % 4 == 1;
        let node = Node::open(dir.path()).await;
        let id = node.submit(alter("t", actions), cloud(&dir)).await;
        tokio::time::sleep(Duration::from_millis(round * step_ms)).await;
        node.stop().await;
        let node = Node::open(dir.path()).await;
        match node.wait(id).await {
            Ok(_) => assert!(!fails, "round {round}"),
            Err(error) => assert!(fails && error.code() == 1062, "round {round}: {error}"),
        }
        // The job's choice of storage is persisted, so it survives the restart.
        let job = node.ddl.job_details(id).await.unwrap().unwrap();
        assert!(job.reorg.use_cloud_storage, "round {round}");
        node.check("t").await;
        node.assert_nothing_left(dir.path()).await;
        node.stop().await;
    }
}
