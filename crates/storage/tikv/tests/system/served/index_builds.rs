//! Runs the storage operations of an index build in isolation, so that many builds fit in one test. Entries
//! are ingested at a past timestamp while writers run, and are then compared with the rows in several
//! snapshots. `ILMENITE_ROUNDS` sets the number of builds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::background::BackgroundRuntime;
use ilmenite_base::rng;
use ilmenite_proto::ilmenitepb::{Fault, FaultKind};
use ilmenite_storage_testing::conformance::{ingest, mutation, scan_all, write};
use ilmenite_store::{Check, CommitRequest, KeyRange, KvBatch, ScanOptions, Store, StoreRef, Timestamp};
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

use crate::served::support::{ChaosClient, RestartableStoreServer};

const WRITERS: usize = 6;
const ROWS: usize = 1200;
const TABLE: &str = "pZ";
const INDEXES: [&str; 3] = ["pA", "pB", "pC"];
const SNAPSHOTS: usize = 4;

/// The index that writers currently maintain. Writers hold the read lock until they commit, like a metadata
/// lock.
type MaintainedIndex = Arc<RwLock<&'static str>>;

fn below(bound: usize) -> usize {
    usize::from_le_bytes(rng::bytes()) % bound
}

fn row_key(id: usize) -> String {
    format!("{TABLE}{id:04}")
}

fn value() -> String {
    format!("{:04}", below(ROWS))
}

fn entry(index: &str, row_key: &str, value: &str) -> String {
    format!("{index}{value}{row_key}")
}

/// Inserts, updates and deletes rows that no other writer touches, and maintains their index entries.
async fn writer(store: StoreRef, number: usize, written: MaintainedIndex, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let index = written.read().await;
        let key = row_key(below(ROWS / WRITERS) * WRITERS + number);
        let start_ts = store.begin_timestamp().await.unwrap();
        let old = store.get(key.as_bytes(), start_ts).await.unwrap();
        let old = old.map(|old| String::from_utf8(old.to_vec()).unwrap());
        let new = Some(value()).filter(|new| below(5) > 0 && Some(new) != old.as_ref());
        let mut mutations = vec![mutation(&key, new.as_deref(), Check::Unchanged)];
        mutations.extend(old.map(|old| mutation(&entry(&index, &key, &old), None, Check::None)));
        mutations.extend(new.map(|new| mutation(&entry(&index, &key, &new), Some("0"), Check::None)));
        let request = CommitRequest {
            start_ts,
            mutations,
            ..CommitRequest::default()
        };
        store.commit(request).await.unwrap();
    }
}

async fn move_regions(store: StoreRef, mut chaos: ChaosClient, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let regions = store.regions(&KeyRange::default()).await.unwrap();
        let within = INDEXES.get(below(INDEXES.len() + 1)).unwrap_or(&TABLE);
        // Ignore a split or merge that is not possible at this moment.
        let _ = match regions.windows(2).nth(below(12)) {
            Some(two) => chaos.merge(two[0].id, two[1].id).await,
            None => chaos
                .split(format!("{within}{}", value()).as_bytes())
                .await
                .map(drop),
        };
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Reads a prefix like an index build: finds the first and last key, then scans the range between them.
async fn read(store: &dyn Store, prefix: &str, ts: Timestamp) -> Vec<(String, String)> {
    let mut ends = Vec::new();
    for reverse in [false, true] {
        let options = ScanOptions {
            reverse,
            limit: 1,
            key_only: true,
            ..ScanOptions::default()
        };
        ends.extend(scan_all(store, KeyRange::prefix(prefix.as_bytes()), ts, options).await);
    }
    let range = KeyRange::new(ends[0].0.clone(), format!("{}\0", ends[1].0));
    let options = ScanOptions {
        bypass_cache: true,
        ..ScanOptions::default()
    };
    scan_all(store, range, ts, options).await
}

async fn entries_due(store: &dyn Store, index: &str, ts: Timestamp) -> BTreeSet<String> {
    let rows = read(store, TABLE, ts).await;
    rows.iter().map(|(key, value)| entry(index, key, value)).collect()
}

/// Returns the missing and the extra index entries. The rows and the index are read through different nodes.
async fn differences(nodes: &[StoreRef], index: &str, ts: Timestamp) -> [Vec<String>; 2] {
    let (due, found) = tokio::join!(entries_due(&*nodes[0], index, ts), read(&*nodes[1], index, ts));
    let found: BTreeSet<String> = found.into_iter().map(|(key, _)| key).collect();
    [&due - &found, &found - &due].map(Vec::from_iter)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn index_ingested_during_writes_matches_the_rows_in_every_snapshot() {
    let rounds = ilmenite_testkit::rounds(3, 20) as usize;
    let served = RestartableStoreServer::start().await;
    let nodes = [
        served.connect().await,
        served.connect().await,
        served.connect().await,
    ];
    let store = &*nodes[2];
    let rows: Vec<_> = (0..ROWS).map(|id| (row_key(id), value())).collect();
    let rows: Vec<_> = rows
        .iter()
        .map(|(key, value)| (&key[..], Some(&value[..])))
        .collect();
    write(store, &rows).await;

    let (written, stop) = (Arc::new(RwLock::new(INDEXES[0])), CancellationToken::new());
    let mut others = tokio::task::JoinSet::new();
    others.spawn(move_regions(
        served.connect().await,
        served.chaos().await,
        stop.clone(),
    ));
    for number in 0..WRITERS {
        others.spawn(writer(
            nodes[number % 3].clone(),
            number,
            written.clone(),
            stop.clone(),
        ));
    }
    for round in 1..=rounds {
        let index = INDEXES[round % INDEXES.len()];
        let dropped = std::mem::replace(&mut *written.write().await, index);
        let snapshot = store.ingest_timestamp().await.unwrap();
        let due = entries_due(store, index, snapshot).await;
        let pairs: Vec<_> = due.iter().map(|key| (&key[..], "0")).collect();
        // Sometimes ingest twice, as happens when a node crashes during an ingest.
        for _ in 0..=below(2) {
            ingest(store, KeyRange::prefix(index.as_bytes()), snapshot, &pairs).await;
        }
        for _ in 0..SNAPSHOTS {
            let ts = store.timestamp().await.unwrap();
            let found = differences(&nodes, index, ts).await;
            if let Some(key) = found.iter().flatten().next() {
                let again = differences(&nodes, index, ts).await;
                let versions = store.versions(key.as_bytes(), Timestamp(1)).await;
                panic!(
                    "round {round}, built at {snapshot}, read at {ts}: {found:?}, then {again:?}; {versions:?}"
                );
            }
        }
        store
            .delete_range(KeyRange::prefix(dropped.as_bytes()))
            .await
            .unwrap();
    }
    stop.cancel();
    others.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn background_scan_fetches_several_batches_per_request() {
    const BATCH_BYTES: usize = 16 << 10;
    let served = RestartableStoreServer::start().await;
    let (store, mut chaos) = (served.connect().await, served.chaos().await);
    let keys: Vec<String> = (0..20_000).map(|id| format!("{TABLE}{id:048}")).collect();
    let pairs: Vec<_> = keys.iter().map(|key| (&key[..], &key[..])).collect();
    let (range, ts) = (
        KeyRange::prefix(TABLE.as_bytes()),
        store.ingest_timestamp().await.unwrap(),
    );
    ingest(&*store, range.clone(), ts, &pairs).await;
    let options = ScanOptions {
        batch_bytes: BATCH_BYTES,
        bypass_cache: true,
        ..ScanOptions::default()
    };
    let background = BackgroundRuntime::new("build", 1).unwrap();
    for (runtime, expected) in [
        (tokio::runtime::Handle::current(), 120..150),
        (background.handle(), 15..30),
    ] {
        let counting = Fault {
            kind: FaultKind::Delay as i32,
            method: "KvScan".into(),
            requests: 1000,
            delay_ms: 1,
            ..Fault::default()
        };
        chaos.fault(counting).await.unwrap();
        let mut scan = store.scan(range.clone(), ts, options).unwrap();
        let read = runtime.spawn(async move {
            let (mut batch, mut read) = (KvBatch::new(), Vec::new());
            while scan.next_batch(&mut batch).await.unwrap() {
                assert!(batch.bytes() < BATCH_BYTES + 100, "{}", batch.bytes());
                read.extend(
                    batch
                        .iter()
                        .map(|(_, value)| String::from_utf8_lossy(value).into_owned()),
                );
            }
            read
        });
        assert!(read.await.unwrap() == keys);
        let requests = chaos.clear().await.unwrap();
        assert!(expected.contains(&requests), "{requests} requests");
    }
}
