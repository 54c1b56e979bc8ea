//! Tests PD discovery, PD failover and timestamp allocation.

use std::time::{Duration, Instant};

use ilmenite_fake_tikv::{FakeCluster, FakeFault, SHORT_RETRY_TIME, options};
use ilmenite_storage_testing::conformance::write;
use ilmenite_store::{Error, KeyRange, Store};
use ilmenite_testkit::assert_time_limit;
use ilmenite_tikv::TikvStore;

async fn refused(url: &str) -> Error {
    let mut options = options();
    options.connect_timeout = Duration::from_secs(2);
    match TikvStore::connect(url, options).await {
        Ok(_) => panic!("connected to {url}"),
        Err(e) => e,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connect_fails_within_its_timeout_and_names_each_endpoint() {
    assert!(matches!(refused("tikv://").await, Error::Invalid(_)));
    let began = Instant::now();
    // One endpoint refuses the connection, and the other never responds.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = silent.local_addr().unwrap();
    let error = refused(&format!("tikv://127.0.0.1:1,{silent}")).await;
    let text = error.to_string();
    assert!(matches!(error, Error::Unavailable(_)));
    assert!(
        text.contains("127.0.0.1:1") && text.contains(&silent.to_string()),
        "{text}"
    );
    assert_time_limit(began.elapsed(), Duration::from_secs(4), "connecting");
}

/// A stale address in the PD list must not prevent connecting.
#[tokio::test(flavor = "multi_thread")]
async fn connect_needs_only_one_reachable_endpoint() {
    let fake = FakeCluster::start(1).await;
    let url = fake.url().replace("tikv://", "tikv://127.0.0.1:1,");
    let s = TikvStore::connect(&url, options()).await.unwrap();
    s.timestamp().await.unwrap();
}

/// Calls keep succeeding after the PD leader changes or becomes unreachable.
#[tokio::test(flavor = "multi_thread")]
async fn client_follows_pd_leader_changes() {
    let fake = FakeCluster::start_with(1, 3).await;
    let s = fake.connect().await;
    let before = s.timestamp().await.unwrap();
    fake.world.lock().pd_leader = 2;
    assert!(s.timestamp().await.unwrap() > before);
    // Move the leadership to another member and stop both previous leaders.
    fake.kill_pd(0);
    fake.world.lock().pd_leader = 1;
    fake.kill_pd(2);
    let last = s.timestamp().await.unwrap();
    write(&*s, &[("a", Some("1"))]).await;
    assert!(s.timestamp().await.unwrap() > last);
    s.regions(&KeyRange::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_pd_calls_are_retried() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect().await;
    for method in ["GetRegion", "GetStore", "ScanRegions", "TsoStream"] {
        fake.plan(method, 2, FakeFault::Fail);
    }
    write(&*s, &[("a", Some("1"))]).await;
    s.regions(&KeyRange::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn timestamps_are_unique_and_requested_in_batches() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect().await;
    s.timestamp().await.unwrap();
    let before = fake.calls("Tso");
    let tasks: Vec<_> = (0..2000)
        .map(|_| {
            let s = s.clone();
            tokio::spawn(async move { s.timestamp().await.unwrap() })
        })
        .collect();
    let mut all = Vec::new();
    for task in tasks {
        all.push(task.await.unwrap());
    }
    let after = s.timestamp().await.unwrap();
    assert!(all.iter().all(|ts| *ts < after));
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), 2000);
    let requests = fake.calls("Tso") - before;
    assert!(requests < 1000, "{requests} requests for 2000 timestamps");
}

#[tokio::test(flavor = "multi_thread")]
async fn timestamp_request_times_out_when_pd_is_down() {
    let fake = FakeCluster::start(1).await;
    let mut options = options();
    options.retry_time = SHORT_RETRY_TIME;
    let s = fake.connect_with(options).await;
    s.timestamp().await.unwrap();
    fake.kill_pd(0);
    let began = Instant::now();
    let error = s.timestamp().await.unwrap_err().to_string();
    assert!(error.contains("no timestamp from PD within 2000 ms"), "{error}");
    assert_time_limit(began.elapsed(), Duration::from_secs(6), "the request");
}

/// A gap in PD's region list, which is common for a large busy table, causes a retry instead of a planning
/// failure.
#[tokio::test(flavor = "multi_thread")]
async fn region_scan_is_retried_after_a_gap() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect().await;
    {
        let mut world = fake.world.lock();
        for i in 0..300 {
            world.split(format!("k{i:03}").as_bytes());
        }
        world.holes = 2;
    }
    let regions = s.regions(&KeyRange::default()).await.unwrap();
    assert_eq!(regions.len(), 301);
    assert!(regions.windows(2).all(|w| w[0].range.end == w[1].range.start));
    let some = s.regions(&KeyRange::new("k0005", "k003")).await.unwrap();
    assert_eq!(some.len(), 3);
    assert_eq!(
        (&some[0].range.start[..], &some[2].range.end[..]),
        (&b"k0005"[..], &b"k003"[..])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_on_a_closed_store_fail() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect().await;
    s.close().await.unwrap();
    s.close().await.unwrap();
    let error = s.timestamp().await.unwrap_err().to_string();
    assert!(error.contains("closed"), "{error}");
    assert!(s.get(b"a", ilmenite_store::Timestamp(1)).await.is_err());
}

/// An ingest reserves both its commit timestamp and the preceding one, because another transaction's commit
/// or rollback record at the same timestamp would replace an ingested entry.
#[tokio::test(flavor = "multi_thread")]
async fn ingest_reserves_its_start_and_commit_timestamps() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect().await;
    for _ in 0..100 {
        let (before, ingest, after) = tokio::join!(s.timestamp(), s.ingest_timestamp(), s.timestamp());
        let ingest = ingest.unwrap();
        for other in [before.unwrap(), after.unwrap()] {
            assert!(other != ingest && other != ingest.prev());
        }
    }
}
