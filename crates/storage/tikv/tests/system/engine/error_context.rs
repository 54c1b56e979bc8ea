//! Checks that the error after exhausted retries names the store and the region that failed.

use std::time::{Duration, Instant};

use futures::future::join_all;
use ilmenite_fake_tikv::{FakeCluster, FakeFault, options};
use ilmenite_proto::errorpb::{DiskFull, Error as RegionError, NotLeader, ServerIsBusy};
use ilmenite_storage_testing::conformance::{b, mutation, write};
use ilmenite_store::{Check, CommitRequest, KeyRange, KvBatch, LockRequest, Result, ScanOptions, Store};
use ilmenite_testkit::assert_time_limit;
use ilmenite_tikv::TikvStore;

/// Each client operation and the gRPC method that it uses.
const WANTED: [(&str, &str); 5] = [
    ("get", "KvGet"),
    ("batch_get", "KvBatchGet"),
    ("scan", "KvScan"),
    ("lock", "KvPessimisticLock"),
    ("commit", "KvPrewrite"),
];

/// The kinds of permanent fault to inject into the store.
const TROUBLES: [&str; 6] = ["busy", "leaderless", "full", "failing", "silent", "dead"];

async fn want(s: &TikvStore, what: &str) -> Result<()> {
    let ts = s.begin_timestamp().await?;
    match what {
        "get" => s.get(b"n1", ts).await.map(drop),
        "batch_get" => s.batch_get(&[b("n1"), b("n2")], ts).await.map(drop),
        "scan" => {
            let mut scan = s.scan(KeyRange::new("n", "o"), ts, ScanOptions::default())?;
            scan.next_batch(&mut KvBatch::new()).await.map(drop)
        }
        "lock" => {
            let request = LockRequest {
                start_ts: ts,
                for_update_ts: ts,
                keys: vec![b("n1")],
                wait: Duration::from_millis(100),
                ..LockRequest::default()
            };
            s.lock(request).await.map(drop)
        }
        _ => {
            let request = CommitRequest {
                start_ts: ts,
                mutations: vec![mutation("n1", Some("2"), Check::Unchanged)],
                ..CommitRequest::default()
            };
            s.commit(request).await.map(drop)
        }
    }
}

fn refusal(trouble: &str) -> RegionError {
    let mut error = RegionError::default();
    match trouble {
        "busy" => {
            error.server_is_busy = Some(ServerIsBusy {
                reason: "compaction".into(),
                ..ServerIsBusy::default()
            });
        }
        "leaderless" => error.not_leader = Some(NotLeader::default()),
        _ => {
            error.disk_full = Some(DiskFull {
                store_id: vec![2],
                reason: "no room".into(),
            });
        }
    }
    error
}

/// Runs one operation against one fault. Returns `None` if it fails in time with an error that names the
/// store and the region, and otherwise a description of the problem.
async fn untold((what, method): (&str, &'static str), trouble: &str) -> Option<String> {
    let fake = FakeCluster::start(2).await;
    let mut options = options();
    (options.call_timeout, options.retry_time) = (Duration::from_secs(1), Duration::from_secs(3));
    let s = fake.connect_with(options).await;
    {
        let mut world = fake.world.lock();
        world.split(b"m");
        world.lead(b"n", 2);
    }
    write(&*s, &[("n1", Some("1"))]).await;
    match trouble {
        "failing" => fake.plan(method, usize::MAX, FakeFault::Fail),
        "silent" => fake.plan(method, usize::MAX, FakeFault::Delay(Duration::from_secs(3600))),
        "dead" => fake.kill_store(2),
        refused => fake.plan(method, usize::MAX, FakeFault::Refuse(Box::new(refusal(refused)))),
    }
    let region = fake.world.lock().region_of(b"n").id;
    let began = Instant::now();
    let text = match want(&s, what).await {
        Ok(()) => "went through".to_owned(),
        Err(error) => error.to_string(),
    };
    let took = began.elapsed();
    let says_all = text.contains("store 2") && text.contains(&format!("region {region}"));
    assert_time_limit(took, Duration::from_secs(16), &format!("{what}, {trouble}"));
    (!says_all).then(|| format!("{what}, {trouble}, after {took:.1?}: {text}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_name_the_store_and_the_region() {
    let mut cases = Vec::new();
    for wanted in WANTED {
        cases.extend(TROUBLES.iter().map(|trouble| untold(wanted, trouble)));
    }
    let untold: Vec<String> = join_all(cases).await.into_iter().flatten().collect();
    assert!(untold.is_empty(), "{}", untold.join("\n"));
}
