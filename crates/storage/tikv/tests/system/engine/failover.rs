//! Tests failover from a store that stops responding without closing its connections, and after a restart of PD.

use std::time::{Duration, Instant};

use ilmenite_fake_tikv::{FakeCluster, FakeFault, options};
use ilmenite_storage_testing::conformance::{b, write};
use ilmenite_store::{KeyRange, Store};
use ilmenite_testkit::assert_time_limit;
use tokio_util::sync::CancellationToken;

use crate::engine::ingest::until_called;

#[tokio::test(flavor = "multi_thread")]
async fn request_to_a_frozen_leader_fails_over_after_an_election() {
    let fake = FakeCluster::start(3).await;
    let mut patient = options();
    (patient.call_timeout, patient.retry_time) = (Duration::from_secs(3600), Duration::from_secs(3600));
    let s = fake.connect_with(patient).await;
    let ts = write(&*s, &[("a", Some("1"))]).await;
    fake.plan("KvGet", 1, FakeFault::Delay(Duration::from_secs(3600)));
    let began = Instant::now();
    let elect = async {
        while fake.planned() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        fake.world.lock().lead(b"a", 2);
    };
    let (read, ()) = tokio::join!(s.get(b"a", ts), elect);
    assert_eq!(read.unwrap(), Some(b("1")));
    assert_time_limit(began.elapsed(), Duration::from_secs(30), "the read");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_to_a_slow_leader_is_not_repeated() {
    let fake = FakeCluster::start(3).await;
    let s = fake.connect().await;
    let release = CancellationToken::new();
    fake.plan("KvPrewrite", 1, FakeFault::Hold(release.clone()));
    let followers_are_asked = async {
        until_called(&fake, "KvGet", 1).await;
        // Give the client a chance to repeat the request after the followers' answers.
        tokio::time::sleep(Duration::from_secs(1)).await;
        release.cancel();
    };
    tokio::join!(write(&*s, &[("a", Some("1"))]), followers_are_asked);
    assert_eq!(fake.calls("KvPrewrite"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_is_found_after_a_restart_of_pd_while_a_store_is_down() {
    let fake = FakeCluster::start(3).await;
    fake.world.lock().lead(b"a", 3);
    fake.world.lock().hides_leaders = true;
    fake.kill_store(1);
    let s = fake.connect().await;
    let ts = write(&*s, &[("a", Some("1"))]).await;
    assert_eq!(s.get(b"a", ts).await.unwrap(), Some(b("1")));
}

#[tokio::test(flavor = "multi_thread")]
async fn request_that_is_not_polled_does_not_block_the_discovery_of_pd() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect().await;
    let (all, release, discoveries) = (
        KeyRange::default(),
        CancellationToken::new(),
        fake.calls("GetMembers"),
    );
    fake.plan("ScanRegions", 2, FakeFault::Fail);
    fake.plan("GetMembers", 1, FakeFault::Hold(release.clone()));
    let mut suspended = s.regions(&all);
    tokio::select! {
            biased;
            () = until_called(&fake, "GetMembers", discoveries) => release.cancel(),
            _ = &mut suspended => panic!("the request did not wait for the discovery"),
    }
    let regions = tokio::time::timeout(Duration::from_secs(60), s.regions(&all)).await;
    assert_eq!(regions.expect("no deadlock").unwrap().len(), 1);
}
