//! Tests that use failpoints to inject an error or an ADMIN command at a specific moment of a job. The
//! `matrix` tests inject errors at every failpoint.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ilmenite_alter::{DdlError, JobChange, JobSettings};
use ilmenite_ddl::*;

use crate::TURN;
use crate::common::*;

/// A step that keeps failing is reported in the job's status while it is retried. The job stops retrying
/// after a bounded time and rolls back as soon as it can.
#[tokio::test(flavor = "multi_thread")]
async fn persistently_failing_step_is_reported_and_fails_the_job() {
    let _turn = TURN.lock().await;
    let dir = data_directory();
    // The retries must last long enough for the test to see one.
    let mut options = Options::default();
    (options.retry.base_delay, options.retry.max_delay) = (Duration::from_secs(1), Duration::from_secs(1));
    let node = Node::open_with(dir.path(), options).await;
    node.create(plain("t")).await;
    node.insert("t", &[row(1, Some(1), "x"), row(2, Some(2), "y")])
        .await;
    fail::cfg("ddl::wait::before", "2*off->return").unwrap();
    let id = node
        .submit(alter("t", vec![add(key("k", &["a"]))]), JobSettings::default())
        .await;
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    let retry = loop {
        if let Some(retry) = node.ddl.job(id).await.unwrap().unwrap().retry {
            break retry;
        }
        assert!(tokio::time::Instant::now() < deadline, "no retry is shown");
        tokio::time::sleep(Duration::from_millis(1)).await;
    };
    assert!(retry.error.message.contains("ddl::wait::before"), "{retry:?}");
    while node.ddl.job_details(id).await.unwrap().unwrap().error.is_none() {
        assert!(
            tokio::time::Instant::now() < deadline,
            "the job is never given up"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    fail::remove("ddl::wait::before");
    let error = node.wait(id).await.unwrap_err();
    assert!(error.to_string().contains("ddl::wait::before"), "{error}");
    assert!(node.table("t").indexes.is_empty());
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// A job has been paused for so long that it must release its snapshot. An ADMIN RESUME that arrives during
/// that step takes precedence, and the build is not restarted.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn resume_during_snapshot_release_continues_without_a_restart() {
    let _turn = TURN.lock().await;
    let dir = data_directory();
    let options = Options {
        pause_hold: Duration::from_secs(5),
        ..Default::default()
    };
    let node = Node::open_with(dir.path(), options).await;
    node.create(plain("t")).await;
    // The build needs several batches to stall, because the speed limit admits the first one.
    let rows: Vec<_> = (0..20_000).map(|i| row(i, Some(i), "x")).collect();
    node.insert("t", &rows).await;
    let slow = JobSettings {
        max_write_speed_bytes: 1024,
        ..Default::default()
    };
    let id = node.submit(alter("t", vec![add(key("k", &["a"]))]), slow).await;
    while node.ddl.subtasks().await.unwrap().is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(node.ddl.pause(&[id]).await[0].1.is_ok());
    while node.ddl.job_details(id).await.unwrap().unwrap().state != JobState::Paused {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let change = JobChange {
        max_write_speed_bytes: Some(0),
        ..Default::default()
    };
    node.ddl.alter(id, change).await.unwrap();
    // The paused job releases its snapshot in its next step, so the ADMIN RESUME below arrives during that
    // step.
    let (ddl, runtime) = (node.ddl.clone(), tokio::runtime::Handle::current());
    let first = AtomicBool::new(true);
    let resume = move || {
        if first.swap(false, Ordering::SeqCst) {
            let resumed = tokio::task::block_in_place(|| runtime.block_on(ddl.resume(&[id])));
            assert!(resumed[0].1.is_ok(), "{resumed:?}");
        }
    };
    fail::cfg_callback("ddl::step::before", resume).unwrap();
    node.wait(id).await.unwrap();
    fail::remove("ddl::step::before");
    let job = node.ddl.job_details(id).await.unwrap().unwrap();
    assert_eq!(job.reorg.round, 0, "nothing was built anew");
    node.check("t").await;
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// An ADMIN command whose commit is applied but reported as unknown must take effect and report success.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn admin_command_succeeds_if_its_commit_of_unknown_outcome_was_applied() {
    let _turn = TURN.lock().await;
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    node.create(plain("t")).await;
    // The build needs several batches to stall, because the speed limit admits the first one.
    let rows: Vec<_> = (0..20_000).map(|i| row(i, Some(i), "x")).collect();
    node.insert("t", &rows).await;
    let slow = JobSettings {
        max_write_speed_bytes: 1,
        ..Default::default()
    };
    let id = node.submit(alter("t", vec![add(key("k", &["a"]))]), slow).await;
    while node.ddl.subtasks().await.unwrap().is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let state = async || node.ddl.job_details(id).await.unwrap().unwrap().state;
    // While the command runs, every commit is applied but returns an unknown outcome.
    fail::cfg("embedded::commit::after", "return").unwrap();
    let paused = node.ddl.pause(&[id]).await.remove(0).1;
    fail::remove("embedded::commit::after");
    paused.unwrap();
    while state().await != JobState::Paused {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    fail::cfg("embedded::commit::after", "return").unwrap();
    let resumed = node.ddl.resume(&[id]).await.remove(0).1;
    fail::remove("embedded::commit::after");
    resumed.unwrap();
    while state().await != JobState::Running {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    fail::cfg("embedded::commit::after", "return").unwrap();
    let cancelled = node.ddl.cancel(&[id]).await.remove(0).1;
    fail::remove("embedded::commit::after");
    cancelled.unwrap();
    assert!(matches!(node.wait(id).await, Err(DdlError::JobCancelled)));
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}
