//! Runs the real server on a disk that fails, hangs or loses power.
//!
//! `syscalls` intercepts the server's calls, `disk` tracks which of their effects are durable, `machine` runs
//! the processes, and `workload` has the statements and their model. `ILMENITE_ROUNDS` sets the number of
//! crash images or faults.

mod disk;
mod machine;
mod syscalls;
mod workload;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ilmenite_testkit::{assert_time_limit, by_tier, rounds, seed};
use mysql_async::prelude::Queryable;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::minio::Minio;
use crate::support::{Server, http, number, run, wait_until, within};
use disk::Disk;
use machine::{Deployment, Machine};
use syscalls::{Call, Operation, Response};

async fn survive_power_failures(deployment: Deployment, count: u64) {
    let (seed, count) = (seed(), count as usize);
    let mut machine = Machine::new(seed, deployment, by_tier(false, true));
    let images = Arc::new(Mutex::new(Vec::new()));
    let (taken, done, roots) = (images.clone(), machine.done.clone(), machine.roots());
    let (mut rng, mut calls) = (StdRng::seed_from_u64(seed), 0);
    // Reservoir sampling gives each sync and rename the same chance to be interrupted.
    let take_images = move |call: &Call, disk: &mut Disk| {
        calls += usize::from(call.operation != Operation::Write);
        if call.operation != Operation::Write && rng.random_range(0..calls) < count {
            let image = (
                disk.crash(&roots, &mut rng),
                done.load(Ordering::SeqCst),
                call.path.clone(),
            );
            let mut taken = taken.lock().unwrap();
            if taken.len() == count {
                taken.swap_remove(rng.random_range(0..count));
            }
            taken.push(image);
        }
        Response::Proceed
    };
    assert!(machine.start(take_images).await);
    machine.run_workload().await.unwrap();
    machine.crash_and_verify(seed, machine.workload.len()).await;
    let images = std::mem::take(&mut *images.lock().unwrap());
    for (at, (image, done, path)) in images.iter().enumerate() {
        println!("image {at}: after {done} steps, at {}", path.display());
        machine.verify(image, *done, at % 8 == 7).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn power_failure_keeps_every_acknowledged_commit() {
    survive_power_failures(Deployment::Embedded, rounds(8, 500)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn power_failure_keeps_the_store_and_its_shipped_log_equal() {
    survive_power_failures(Deployment::Shipping, rounds(8, 500)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn power_failure_keeps_every_commit_of_a_store_process() {
    survive_power_failures(Deployment::StoreProcess, rounds(1, 30)).await;
}

/// Fails the first call in the data directory that `is_chosen` accepts. The server then restarts with the
/// same page cache and commits again, before the power fails. Returns whether a call has failed.
async fn survive_failed_call(
    seed: u64,
    deployment: Deployment,
    mut is_chosen: impl FnMut(&Call, usize) -> bool + Send + 'static,
) -> bool {
    let mut machine = Machine::new(seed, deployment, false);
    let has_failed = Arc::new(AtomicBool::new(false));
    let (failed, done, data) = (
        has_failed.clone(),
        machine.done.clone(),
        machine.server.data_dir(),
    );
    let fail_once = move |call: &Call, _: &mut Disk| {
        let is_due = !failed.load(Ordering::SeqCst) && call.path.starts_with(&data);
        if !is_due || !is_chosen(call, done.load(Ordering::SeqCst)) {
            return Response::Proceed;
        }
        println!("failing a {:?} of {}", call.operation, call.path.display());
        failed.store(true, Ordering::SeqCst);
        Response::Fail
    };
    if machine.start(fail_once).await {
        // A job waits for the server to restart itself, which the test does sooner.
        let is_read_only = || async { machine.server.log().contains("the store is read-only until") };
        tokio::select! {
            outcome = machine.run_workload() => assert!(outcome.is_ok() || has_failed.load(Ordering::SeqCst), "{outcome:?}"),
            () = wait_until(600, "the workload ends", is_read_only) => {}
        }
    }
    machine.kill();
    let done = machine.done.load(Ordering::SeqCst);
    assert!(
        machine.start(|_, _| Response::Proceed).await,
        "the server does not restart"
    );
    let conn = &mut machine.server.connect().await;
    machine.workload.verify(conn, done).await;
    run(conn, "CREATE DATABASE later").await;
    machine.crash_and_verify(seed, done).await;
    run(&mut machine.server.connect().await, "USE later").await;
    has_failed.load(Ordering::SeqCst)
}

/// Returns a function that accepts the call after `skipped` others among those that `matches` accepts.
fn nth(mut skipped: u64, matches: impl Fn(&Call, usize) -> bool) -> impl FnMut(&Call, usize) -> bool {
    move |call, done| {
        let is_match = matches(call, done);
        let is_due = is_match && skipped == 0;
        skipped = skipped.saturating_sub(is_match.into());
        is_due
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_sync_of_the_keyspace_list_loses_nothing() {
    // The list is compacted after some of its changes, and fjall only logs a failure of that.
    for skipped in 0..rounds(3, 6) {
        let is_list = |call: &Call, done| {
            done > 0 && call.operation == Operation::Sync && call.path.ends_with("keyspaces/0/current")
        };
        assert!(survive_failed_call(skipped, Deployment::Embedded, nth(skipped, is_list)).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_sync_of_the_journal_is_repaired_by_the_restart() {
    // The sixth step inserts many pages.
    let is_journal =
        |call: &Call, done| done == 5 && call.operation == Operation::Sync && call.path.ends_with("0.jnl");
    assert!(survive_failed_call(seed(), Deployment::Shipping, is_journal).await);
}

/// Fails each `stride`th call of one kind in turn. The fast tier fails only one of the first `sampled` calls.
async fn fail_in_turn(operation: Operation, stride: u64, sampled: u64) {
    let seed = seed();
    let first = StdRng::seed_from_u64(seed).random_range(0..by_tier(sampled, stride));
    for round in 0..rounds(1, u64::MAX) {
        let skipped = first + round * stride;
        println!("round {round}: after {skipped} calls");
        let is_chosen = nth(skipped, move |call, _| call.operation == operation);
        let deployment = [Deployment::Embedded, Deployment::Shipping][((seed + round) % 2) as usize];
        if !survive_failed_call(seed, deployment, is_chosen).await {
            return assert!(round > 0, "the workload has too few calls");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_failed_sync_loses_nothing() {
    fail_in_turn(Operation::Sync, 1, 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_failed_rename_loses_nothing() {
    fail_in_turn(Operation::Rename, 1, 20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_failed_write_loses_nothing() {
    fail_in_turn(Operation::Write, 10, 200).await;
}

/// Gives all of the leader's writes and syncs the response `fault`, while a client commits numbered rows.
async fn fail_over(fault: Response) {
    let (minio, lease) = (Minio::start().await, Duration::from_secs(10));
    let lease_ms = lease.as_millis().to_string();
    let args = [
        "--ship-to",
        &minio.uri,
        "--ship",
        "sync",
        "--ship-lease-ms",
        &lease_ms,
        "--standby",
    ];
    let (mut leader, mut standby) = (
        Machine::new(0, Deployment::Embedded, false),
        Server::stopped(None, &args),
    );
    leader.server.set_args(&args[..6]);
    let is_broken = Arc::new(AtomicBool::new(false));
    let broken = is_broken.clone();
    let respond = move |_: &Call, _: &mut Disk| {
        if broken.load(Ordering::SeqCst) {
            fault
        } else {
            Response::Proceed
        }
    };
    assert!(leader.start(respond).await);
    let begin = standby.spawn();
    let mut conn = leader.server.connect().await;
    run(&mut conn, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    for id in 0..20 {
        run(&mut conn, &format!("INSERT INTO t VALUES ({id})")).await;
    }
    is_broken.store(true, Ordering::SeqCst);
    let failed = Instant::now();
    let rejected = async {
        let error = within(120, "the commit", conn.query_drop("INSERT INTO t VALUES (20)"))
            .await
            .unwrap_err();
        assert!(!error.to_string().contains("object store"), "{error}");
    };
    let taken_over = async {
        standby.ready(begin).await;
        run(&mut standby.connect().await, "INSERT INTO t VALUES (100)").await;
        println!("the standby has taken a write after {:.1?}", failed.elapsed());
        assert_time_limit(failed.elapsed(), 3 * lease, "the failover");
    };
    tokio::join!(rejected, taken_over);
    let acknowledged = "SELECT COUNT(*) FROM t WHERE id < 20";
    assert_eq!(number(&mut standby.connect().await, acknowledged).await, 20);
    assert_eq!(standby.log().matches("loading a base backup").count(), 1);
    let readiness = http::request(leader.server.status_address(), "GET /readyz", &[], "").await;
    assert_eq!(readiness.status, 503);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn standby_takes_over_from_a_leader_with_a_dead_disk() {
    fail_over(Response::Fail).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn standby_takes_over_from_a_leader_with_a_hung_disk() {
    fail_over(Response::Hang).await;
}
