//! Ends the leader or the standby at each step of a switchover.

use ilmenite_testkit::data_directory;
use mysql_async::prelude::Queryable;

use super::{archive_uri, start_pair};
use crate::support::shipping::{is_ready, wait_for_standby};
use crate::support::writers::{Writers, wait_for_commits};
use crate::support::{Server, wait_until, within};

const STEPS_OF_LEADER: [&str; 5] = [
    "switchover::prepared",
    "switchover::closed",
    "switchover::demoted",
    "switchover::recorded",
    "switchover::released",
];
const STEPS_OF_STANDBY: [&str; 4] = [
    "standby::announced",
    "standby::released",
    "standby::claimed",
    "standby::closed",
];

async fn ready_servers(pair: &[Server; 2]) -> Vec<usize> {
    let ready = futures::future::join_all(pair.iter().map(|server| is_ready(server.status_address()))).await;
    assert_ne!(ready, [true, true], "two leaders");
    (0..2).filter(|at| ready[*at]).collect()
}

/// Ends the server `victim` at `step`. With a lease, it stays down until the other server takes writes.
async fn crash_at(victim: usize, step: &str, has_lease: bool) {
    let archive = data_directory();
    let uri = archive_uri(&archive);
    // A failover after a crash may lose commits that were shipped asynchronously, but a restart may not.
    let failover: &[&str] = if has_lease {
        &["--ship=sync", "--ship-lease=10s"]
    } else {
        &[]
    };
    let args = [&["--ship-to", &uri], failover].concat();
    let (crash, mut failpoints) = ([format!("{step}=panic")], [&[][..]; 2]);
    failpoints[victim] = &crash;
    let mut pair = start_pair(&args, failpoints).await;
    let mut conn = pair[0].connect().await;
    let writers = Writers::start(&mut conn, &pair.each_ref().map(Server::address)).await;
    wait_for_commits(&mut conn).await;

    let switching = tokio::spawn(async move { conn.query_drop("ADMIN SWITCHOVER").await });
    assert_eq!(pair[victim].exit(120).await.code(), Some(101), "{step}");
    pair[victim].set_failpoints(&[]);
    pair[victim].set_args(&[&args[..], &["--standby"]].concat());
    if !has_lease {
        pair[victim].spawn();
    }
    // The statement fails or succeeds, depending on the step and on which server is faster.
    drop(within(120, step, switching).await.unwrap());
    wait_until(180, step, || async { ready_servers(&pair).await.len() == 1 }).await;
    let leader = ready_servers(&pair).await[0];
    wait_for_commits(&mut pair[leader].connect().await).await;

    // A leader that was replaced before its demotion may have commits that the archive lacks.
    let can_follow = !has_lease || !STEPS_OF_LEADER[..2].contains(&step);
    if has_lease {
        pair[victim].spawn();
    }
    match can_follow {
        true => wait_for_standby(&pair[leader], "following").await,
        false => assert_eq!(pair[victim].exit(120).await.code(), Some(1), "{step}"),
    }
    assert_eq!(ready_servers(&pair).await, [leader], "{step}");
    writers.verify(&mut pair[leader].connect().await).await;
    assert!(!pair[0].log().contains("loading a base backup"), "{step}");
}

async fn crash_at_each(victim: usize, steps: &[&str], has_lease: bool) {
    futures::future::join_all(steps.iter().map(|step| crash_at(victim, step, has_lease))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_server_takes_writes_after_a_restart_of_the_leader() {
    crash_at_each(0, &STEPS_OF_LEADER, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_server_takes_writes_after_a_restart_of_the_standby() {
    crash_at_each(1, &STEPS_OF_STANDBY, false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: waits for a lease at each step"]
async fn long_tier_one_server_takes_writes_while_the_other_stays_down() {
    crash_at_each(0, &STEPS_OF_LEADER, true).await;
    crash_at_each(1, &STEPS_OF_STANDBY, true).await;
}
