//! Tests ingest: rejections at each step, concurrent region changes, unreachable stores, and the requests
//! that the stores receive.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ilmenite_fake_tikv::{FakeCluster, FakeFault, SHORT_RETRY_TIME, options};
use ilmenite_proto::errorpb;
use ilmenite_storage_testing::conformance::{b, scan_all, write};
use ilmenite_store::{
    Check, CommitOptions, Error, KeyRange, KvBatch, Result, ScanOptions, Store, StoreRef, Timestamp,
    Transaction, TxnMode,
};
use ilmenite_tikv::{TikvOptions, TikvStore};
use parking_lot::Mutex;

fn small() -> TikvOptions {
    let mut small = options();
    small.ingest_job_bytes = 4 << 10;
    small.ingest_region_bytes = 1 << 30;
    small
}

pub(crate) fn rows(n: usize) -> Vec<(String, String)> {
    // Some values are too long to be inlined in a write record.
    (0..n)
        .map(|i| (format!("i{i:05}"), "v".repeat(1 + i % 7 * 50)))
        .collect()
}

pub(crate) async fn ingest(s: &TikvStore, ts: Timestamp, rows: &[(String, String)]) -> Result<()> {
    ingest_telling(s, ts, rows).await.map(drop)
}

/// Ingests `rows` and returns the delay reasons that the ingest reported. An empty string means that the
/// ingest was progressing again.
async fn ingest_telling(s: &TikvStore, ts: Timestamp, rows: &[(String, String)]) -> Result<Vec<String>> {
    let mut ingest = s.ingest(KeyRange::prefix(b"i"), ts).await?;
    let told = Arc::new(Mutex::new(Vec::new()));
    let telling = told.clone();
    ingest.on_stall(Arc::new(move |hindrance| {
        let text = hindrance.map(ToString::to_string).unwrap_or_default();
        telling.lock().push(text);
    }));
    for chunk in rows.chunks(33) {
        let mut batch = KvBatch::new();
        for (k, v) in chunk {
            batch.push(k.as_bytes(), v.as_bytes());
        }
        ingest.write(&batch).await?;
    }
    let summary = ingest.finish().await?;
    assert_eq!(summary.entries, rows.len() as u64);
    let told = told.lock().clone();
    Ok(told)
}

pub(crate) async fn check(s: &TikvStore, ts: Timestamp, rows: &[(String, String)]) {
    let read = scan_all(s, KeyRange::prefix(b"i"), ts, ScanOptions::default()).await;
    assert_eq!(read, rows);
    let before = scan_all(s, KeyRange::prefix(b"i"), ts.prev(), ScanOptions::default()).await;
    assert!(before.is_empty());
}

/// Each ingest step is retried after a region error, and the entries still get the ingest's commit timestamp
/// instead of 0.
#[tokio::test(flavor = "multi_thread")]
async fn each_ingest_step_is_retried_after_a_region_error() {
    type Fill = fn(&mut errorpb::Error);
    let refusals: Vec<(&str, Fill)> = vec![
        ("MultiIngest", |e| e.server_is_busy = Some(Default::default())),
        ("MultiIngest", |e| {
            e.read_index_not_ready = Some(Default::default())
        }),
        ("MultiIngest", |e| e.stale_command = Some(Default::default())),
        ("MultiIngest", |e| e.not_leader = Some(Default::default())),
        ("MultiIngest", |e| e.epoch_not_match = Some(Default::default())),
        ("MultiIngest", |e| e.region_not_found = Some(Default::default())),
        ("Write", |e| e.server_is_busy = Some(Default::default())),
        ("Write", |e| e.message = "RequestTooNew".into()),
    ];
    let rows = rows(300);
    for (method, fill) in refusals {
        let fake = FakeCluster::start(2).await;
        let s = fake.connect_with(small()).await;
        let ts = s.ingest_timestamp().await.unwrap();
        fake.refuse(method, 2, fill);
        ingest(&s, ts, &rows).await.unwrap();
        check(&s, ts, &rows).await;
        // Ingesting the same rows again changes nothing.
        ingest(&s, ts, &rows).await.unwrap();
        check(&s, ts, &rows).await;
        assert_eq!(s.versions(b"i00007", Timestamp(1)).await.unwrap().len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ingest_survives_failed_calls_and_lost_responses() {
    let rows = rows(300);
    for (method, trouble) in [
        ("Write", FakeFault::Fail),
        ("MultiIngest", FakeFault::Fail),
        ("MultiIngest", FakeFault::LoseReply),
    ] {
        let fake = FakeCluster::start(2).await;
        let s = fake.connect_with(small()).await;
        let ts = s.ingest_timestamp().await.unwrap();
        fake.plan(method, 3, trouble);
        ingest(&s, ts, &rows).await.unwrap();
        check(&s, ts, &rows).await;
    }
}

/// A region must not ingest an SST file that one of its peers did not receive.
#[tokio::test(flavor = "multi_thread")]
async fn ingest_uses_the_raft_log_while_a_store_is_down() {
    // With 1 ms, the backoff between attempts is longer than `store_timeout`, the time after which an
    // unresponsive store counts as down.
    for patience_ms in [300, 1] {
        past_a_store_that_is_away(Duration::from_millis(patience_ms)).await;
    }
}

async fn past_a_store_that_is_away(patience: Duration) {
    let mut fake = FakeCluster::start(3).await;
    fake.world.lock().split(b"i00100");
    let s = fake
        .connect_with(TikvOptions {
            store_timeout: patience,
            ..small()
        })
        .await;
    let rows = rows(300);
    let ts = s.ingest_timestamp().await.unwrap();
    // Newer puts and deletes take precedence over the ingested versions.
    write(&*s, &[("i00005", None), ("i00006", Some("new"))]).await;
    fake.kill_store(3);
    let began = std::time::Instant::now();
    let told = ingest_telling(&s, ts, &rows).await.unwrap();
    println!("without a store: {:?}", began.elapsed());
    assert!(told[0].contains("store 3"), "{told:?}");
    assert!(
        told.last().unwrap().contains("store 3 is unreachable; ingesting"),
        "{told:?}"
    );
    assert_eq!(fake.calls("MultiIngest"), 0);
    let seen =
        async |s: &TikvStore, ts| scan_all(s, KeyRange::prefix(b"i"), ts, ScanOptions::default()).await;
    // The rows are committed exactly at `ts`, because the next timestamp may belong to another transaction's
    // commit.
    assert_eq!(seen(&s, ts).await, rows);
    let mut now = rows.clone();
    now[6].1 = "new".into();
    now.remove(5);
    assert_eq!(seen(&s, s.timestamp().await.unwrap()).await, now);

    // After the store recovers, it is probed again. Ingesting the same rows through SST files changes
    // nothing.
    fake.revive_store(3);
    tokio::time::sleep(patience).await;
    let told = ingest_telling(&s, ts, &rows).await.unwrap();
    assert_eq!(told.last().unwrap(), "");
    assert!(fake.calls("MultiIngest") > 0);
    assert_eq!(seen(&s, s.timestamp().await.unwrap()).await, now);
}

/// Starts three stores and kills one, with a `store_timeout` so short that it is treated as down almost
/// immediately.
pub(crate) async fn without_a_store() -> (FakeCluster, Arc<TikvStore>) {
    let fake = FakeCluster::start(3).await;
    let options = TikvOptions {
        store_timeout: Duration::from_millis(1),
        ..options()
    };
    let s = fake.connect_with(options).await;
    fake.kill_store(3);
    (fake, s)
}

/// Waits until more than `before` calls of `method` have arrived. A delayed call is counted when it arrives.
pub(crate) async fn until_called(fake: &FakeCluster, method: &'static str, before: usize) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while fake.calls(method) <= before {
        assert!(Instant::now() < deadline, "{method} is not called");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_log_ingest_commits_each_batch_separately() {
    let (fake, s) = without_a_store().await;
    let (rows, ts) = (rows(20_000), s.ingest_timestamp().await.unwrap());
    fake.plan("KvPrewrite", 1, FakeFault::Delay(Duration::from_millis(1500)));
    let first_commit = async {
        until_called(&fake, "KvCommit", 0).await;
        let world = fake.world.lock();
        world.mvcc.keys.values().filter(|key| key.lock.is_some()).count()
    };
    let (ingested, locked) = tokio::join!(ingest(&s, ts, &rows), first_commit);
    ingested.unwrap();
    assert!(locked < 10_000, "{locked} keys were locked at once");
    let now = s.timestamp().await.unwrap();
    let read = scan_all(&*s, KeyRange::prefix(b"i"), now, ScanOptions::default()).await;
    assert_eq!(read, rows);
}

/// A pessimistic transaction locks its row but not the row's index entries. Its commit must not abort
/// when an older ingest transaction holds a lock on one of those entries.
#[tokio::test(flavor = "multi_thread")]
async fn pessimistic_commit_succeeds_during_a_raft_log_ingest() {
    let (fake, s) = without_a_store().await;
    fake.world.lock().split(b"r");
    let (rows, ts) = (rows(10), s.ingest_timestamp().await.unwrap());
    fake.plan("KvCommit", 1, FakeFault::Delay(Duration::from_millis(1200)));
    let statement = async {
        until_called(&fake, "KvCommit", 0).await;
        let store: StoreRef = s.clone();
        let mut txn = Transaction::begin(&store, TxnMode::Pessimistic).await?;
        txn.lock(vec![b("row")], s.timestamp().await?, Duration::ZERO)
            .await?;
        txn.delete(b("row"), Check::None)?;
        txn.delete(b("i00005"), Check::None)?;
        txn.commit(CommitOptions::default()).await
    };
    let (ingested, committed) = tokio::join!(ingest(&s, ts, &rows), statement);
    ingested.unwrap();
    let read = scan_all(
        &*s,
        KeyRange::prefix(b"i"),
        committed.unwrap(),
        ScanOptions::default(),
    )
    .await;
    assert_eq!(read.len(), 9);
}

/// Index build requests carry the build's request source and resource group, which stores use to throttle
/// them in favour of statements.
#[tokio::test(flavor = "multi_thread")]
async fn build_requests_carry_their_source_and_resource_group() {
    let fake = FakeCluster::start(1).await;
    let mut options = ilmenite_fake_tikv::options();
    options.build_resource_group = "night".into();
    let s = fake.connect_with(options).await;
    let ts = s.ingest_timestamp().await.unwrap();
    write(&*s, &[("a", Some("1"))]).await;
    ingest(&s, ts, &rows(10)).await.unwrap();
    let now = s.timestamp().await.unwrap();
    for bypass_cache in [false, true] {
        let options = ScanOptions {
            bypass_cache,
            ..ScanOptions::default()
        };
        scan_all(&*s, KeyRange::prefix(b"i"), now, options).await;
    }
    let sources = fake.world.lock().sources.clone();
    let of = |method| {
        let sources = sources[method].iter();
        let texts = sources.map(|(source, group)| (source.as_str(), group.as_str()));
        texts.collect::<Vec<_>>()
    };
    let (statement, build) = (("ilmenite", ""), ("internal_ilmenite_ddl", "night"));
    assert_eq!(of("KvPrewrite"), [statement]);
    assert_eq!(of("Write"), [build]);
    assert_eq!(of("MultiIngest"), [build]);
    assert_eq!(of("KvScan"), [statement, build]);
}

/// When the leader is busy, the ingest call is retried without writing the SST files again and without
/// failing the job.
#[tokio::test(flavor = "multi_thread")]
async fn busy_leader_is_retried_without_rewriting_files() {
    let fake = FakeCluster::start(2).await;
    let s = fake.connect().await;
    let ts = s.ingest_timestamp().await.unwrap();
    fake.refuse("MultiIngest", 2, |e| e.server_is_busy = Some(Default::default()));
    let told = ingest_telling(&s, ts, &rows(10)).await.unwrap();
    assert_eq!((fake.calls("Write"), fake.calls("MultiIngest")), (2, 3));
    // The ingest reports the reason for the delay, so that users can see why the job is slow.
    let (last, busy) = told.split_last().unwrap();
    assert!(last.is_empty() && busy.len() == 2, "{told:?}");
    assert!(busy.iter().all(|why| why.contains("server_is_busy")), "{told:?}");
}

/// A full disk ends the ingest with `DiskFull`, so that the caller can distinguish it from other failures.
#[tokio::test(flavor = "multi_thread")]
async fn full_disk_fails_the_ingest() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect().await;
    let ts = s.ingest_timestamp().await.unwrap();
    fake.refuse("MultiIngest", 1, |e| e.disk_full = Some(Default::default()));
    assert!(matches!(ingest(&s, ts, &rows(10)).await, Err(Error::DiskFull(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn ingest_survives_concurrent_region_changes() {
    let fake = FakeCluster::start(3).await;
    let s = fake.connect_with(small()).await;
    let ts = s.ingest_timestamp().await.unwrap();
    let world = fake.world.clone();
    let moving = tokio::spawn(async move {
        for i in 0..60usize {
            {
                let mut world = world.lock();
                match i % 3 {
                    0 => world.split(format!("i{:05}", i * 31 % 1000).as_bytes()),
                    1 => world.lead(format!("i{:05}", i * 17 % 1000).as_bytes(), i as u64 % 3 + 1),
                    _ if world.regions.len() > 2 => {
                        let at = world.regions[1].start.clone();
                        world.merge(&at);
                    }
                    _ => {}
                }
            }
            tokio::time::sleep(Duration::from_millis(15)).await;
        }
    });
    let rows = rows(1000);
    ingest(&s, ts, &rows).await.unwrap();
    moving.await.unwrap();
    check(&s, ts, &rows).await;
}

/// Region boundaries can fall anywhere within a job's write messages, both with SST files and through the
/// Raft log. Each message holds three pairs, and one pair exceeds the message size.
#[tokio::test(flavor = "multi_thread")]
async fn region_boundaries_can_fall_inside_a_write_message() {
    let mut rows = rows(13);
    for (at, (_, value)) in rows.iter_mut().enumerate() {
        value.push_str(&"w".repeat(if at == 6 { 200_000 } else { 40_000 }));
    }
    for (of_region, is_away) in [(1, false), (2, false), (3, false), (8, false), (4, true)] {
        let (fake, s) = if is_away {
            without_a_store().await
        } else {
            let fake = FakeCluster::start(3).await;
            let s = fake.connect_with(options()).await;
            (fake, s)
        };
        for (key, _) in rows.iter().step_by(of_region) {
            fake.world.lock().split(key.as_bytes());
        }
        let ts = s.ingest_timestamp().await.unwrap();
        ingest(&s, ts, &rows).await.unwrap();
        check(&s, ts, &rows).await;
    }
}

/// An ingest splits regions so that its data does not accumulate in one region.
#[tokio::test(flavor = "multi_thread")]
async fn ingest_splits_a_region_that_received_too_much_data() {
    let fake = FakeCluster::start(1).await;
    let mut options = small();
    options.ingest_region_bytes = 16 << 10;
    let s = fake.connect_with(options).await;
    let ts = s.ingest_timestamp().await.unwrap();
    // One split is rejected, which must not fail the ingest.
    fake.refuse("SplitRegion", 1, |e| e.stale_command = Some(Default::default()));
    let rows = rows(1000);
    ingest(&s, ts, &rows).await.unwrap();
    check(&s, ts, &rows).await;
    let regions = fake.world.lock().regions.len();
    assert!((5..40).contains(&regions), "{regions}");
    assert!(fake.calls("ScatterRegion") > 3);
}

/// Ingests `bytes` under each of `count` prefixes concurrently, like the subtasks of a build.
async fn ingest_ranges(s: &TikvStore, count: u8, bytes: usize) {
    let (ts, value) = (s.ingest_timestamp().await.unwrap(), vec![b'v'; bytes / 64]);
    let ingests = (0..count).map(async |range| {
        let mut ingest = s.ingest(KeyRange::prefix(&[b'i', range]), ts).await.unwrap();
        let mut batch = KvBatch::new();
        (0..64).for_each(|row| batch.push(&[b'i', range, row], &value));
        ingest.write(&batch).await.unwrap();
        ingest.finish().await.unwrap();
    });
    futures::future::join_all(ingests).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_ingests_reach_all_stores_from_the_start() {
    let fake = FakeCluster::start(3).await;
    fake.world.lock().scatters = Some(Vec::new());
    let s = fake.connect().await;
    ingest_ranges(&s, 6, 1 << 20).await;
    assert_eq!(fake.calls("SplitRegion"), 0);
    s.delete_range(KeyRange::prefix(b"i")).await.unwrap();
    fake.world.lock().ingest_leaders.clear();

    ingest_ranges(&s, 6, 5 << 20).await;
    let mut leaders = fake.world.lock().ingest_leaders.clone();
    leaders.sort_unstable();
    assert_eq!(leaders, [1, 1, 2, 2, 3, 3]);

    // Rewriting the same keys does not move their regions.
    ingest_ranges(&s, 6, 5 << 20).await;
    assert_eq!(fake.calls("ScatterRegion"), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_ingests_into_one_store_are_limited() {
    let fake = FakeCluster::start(1).await;
    let (s, release) = (fake.connect().await, tokio_util::sync::CancellationToken::new());
    fake.plan("MultiIngest", usize::MAX, FakeFault::Hold(release.clone()));
    let watching = async {
        while fake.calls("Write") < 10 || fake.calls("MultiIngest") < 4 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert_eq!(fake.calls("MultiIngest"), 4);
        release.cancel();
    };
    tokio::join!(ingest_ranges(&s, 10, 1 << 10), watching);
    assert_eq!(fake.calls("MultiIngest"), 10);
}

/// While a job is being retried, writes block once the next job's buffer is full. This bounds memory use when
/// a store is unavailable.
#[tokio::test(flavor = "multi_thread")]
async fn writes_block_while_an_ingest_job_is_retried() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect_with(small()).await;
    let ts = s.ingest_timestamp().await.unwrap();
    let mut ingest = s.ingest(KeyRange::prefix(b"i"), ts).await.unwrap();
    fake.refuse("MultiIngest", usize::MAX, |e| {
        e.server_is_busy = Some(Default::default())
    });
    for (key, is_taken) in [(b"i1", true), (b"i2", false)] {
        let mut job = KvBatch::new();
        job.push(key, &vec![0; small().ingest_job_bytes]);
        let wait = Duration::from_millis(if is_taken { 60_000 } else { 500 });
        let written = tokio::time::timeout(wait, ingest.write(&job)).await;
        assert_eq!(written.is_ok(), is_taken);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_ingest_stops_retrying() {
    let fake = FakeCluster::start(1).await;
    let s = fake.connect_with(small()).await;
    let ts = s.ingest_timestamp().await.unwrap();
    let mut ingest = s.ingest(KeyRange::prefix(b"i"), ts).await.unwrap();
    fake.refuse("MultiIngest", usize::MAX, |e| {
        e.server_is_busy = Some(Default::default())
    });
    let mut batch = KvBatch::new();
    // Write enough rows for one and a half jobs.
    for (k, v) in rows(40) {
        batch.push(k.as_bytes(), v.as_bytes());
    }
    ingest.write(&batch).await.unwrap();
    drop(ingest);
    tokio::time::sleep(Duration::from_millis(200)).await;
    let calls = fake.calls("MultiIngest");
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(fake.calls("MultiIngest") <= calls + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_are_deleted_on_every_store() {
    let mut fake = FakeCluster::start(2).await;
    let s = fake.connect().await;
    write(&*s, &[("a", Some("1")), ("b", Some("2"))]).await;
    fake.plan("UnsafeDestroyRange", 1, FakeFault::Fail);
    fake.kill_store(2);
    let deleting = {
        let s = s.clone();
        tokio::spawn(async move { s.delete_range(KeyRange::new("a", "b")).await })
    };
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(
        !deleting.is_finished(),
        "a store that is away still has the range"
    );
    fake.revive_store(2);
    deleting.await.unwrap().unwrap();
    // The three calls are the failed call, its retry, and the call to the other store.
    assert_eq!(fake.calls("UnsafeDestroyRange"), 3);
}

/// TiKV reports these import errors as the gRPC status UNKNOWN instead of in the response.
#[tokio::test(flavor = "multi_thread")]
async fn import_errors_in_the_grpc_status_are_classified() {
    let fake = FakeCluster::start(3).await;
    let mut impatient = small();
    impatient.store_timeout = Duration::ZERO;
    let s = fake.connect_with(impatient.clone()).await;
    let ts = s.ingest_timestamp().await.unwrap();
    for passing in ["RequestTooNew(\"epoch\")", "ResourceNotEnough(\"memory\")"] {
        fake.plan("Write", 6, FakeFault::Status(passing));
        ingest(&s, ts, &rows(10)).await.unwrap();
    }
    assert_eq!(fake.calls("KvPrewrite"), 0, "a store that answers is not absent");
    let s = fake
        .connect_with(TikvOptions {
            retry_time: SHORT_RETRY_TIME,
            ..impatient
        })
        .await;
    fake.plan("Write", usize::MAX, FakeFault::Status("DiskSpaceNotEnough"));
    let full = ingest(&s, ts, &rows(10)).await.unwrap_err();
    assert!(matches!(full, Error::DiskFull(_)), "{full}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ingest_is_refused_until_an_unsafe_store_is_upgraded() {
    let fake = FakeCluster::start(1).await;
    fake.world.lock().version = Some("8.5.7");
    let store = fake.connect().await;
    let ts = store.ingest_timestamp().await.unwrap();
    let refused = store.ingest(KeyRange::prefix(b"i"), ts).await.err();
    assert!(
        matches!(&refused, Some(Error::Invalid(text)) if text.contains("8.5.7")),
        "{refused:?}"
    );
    fake.world.lock().version = None;
    store.ingest(KeyRange::prefix(b"i"), ts).await.unwrap();
}
