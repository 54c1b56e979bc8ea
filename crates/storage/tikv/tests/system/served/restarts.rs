//! Tests the client across restarts of the server.

use std::time::Duration;

use ilmenite_storage_testing::conformance::{b, mutation, write};
use ilmenite_store::{Check, CommitRequest, Error, KeyRange, KvBatch, LockRequest, Scan, ScanOptions, Store};
use tokio_util::sync::CancellationToken;

use crate::served::support::{RestartableStoreServer, options};

/// Across server restarts, no acknowledged increment is lost or applied twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn increments_survive_restarts() {
    let mut served = RestartableStoreServer::start().await;
    let stop = CancellationToken::new();
    let mut workers = Vec::new();
    for w in 0..4 {
        let store = served.connect().await;
        let stop = stop.clone();
        workers.push(tokio::spawn(async move {
            let key = format!("a{w}");
            let mut expected = 0u64;
            while !stop.is_cancelled() || expected <= 10 {
                let start_ts = store.begin_timestamp().await.unwrap();
                let now = store.get(key.as_bytes(), start_ts).await.unwrap();
                let now: u64 = now.map_or(0, |v| String::from_utf8_lossy(&v).parse().unwrap());
                assert_eq!(now, expected, "worker {w}");
                let committed = store
                    .commit(CommitRequest {
                        start_ts,
                        mutations: vec![
                            mutation(&key, Some(&(now + 1).to_string()), Check::Unchanged),
                            mutation(&format!("pA{w}"), Some("beside"), Check::None),
                        ],
                        ..CommitRequest::default()
                    })
                    .await;
                match committed {
                    Ok(_) => expected += 1,
                    // These errors guarantee that the increment was not committed, which the next read
                    // verifies.
                    Err(Error::Unavailable(_) | Error::LocksLost(_) | Error::WriteConflict { .. }) => {}
                    Err(e) => panic!("worker {w}: {e}"),
                }
            }
        }));
    }
    for pause_ms in [0, 300, 1500] {
        tokio::time::sleep(Duration::from_millis(400)).await;
        served.restart(Duration::from_millis(pause_ms)).await;
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    stop.cancel();
    for worker in workers {
        tokio::time::timeout(Duration::from_secs(120), worker)
            .await
            .expect("the worker commits")
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn scans_ingests_and_locks_handle_a_server_restart() {
    let mut served = RestartableStoreServer::start().await;
    let mut small = options();
    small.ingest_job_bytes = 20 << 10;
    let s = served.connect_with(small).await;
    let ts = s.timestamp().await.unwrap();
    let rows: Vec<String> = (0..5000).map(|i| format!("pA{i:06}")).collect();
    let mut ingest = s.ingest(KeyRange::prefix(b"pA"), ts).await.unwrap();
    for (i, chunk) in rows.chunks(500).enumerate() {
        let mut batch = KvBatch::new();
        for key in chunk {
            batch.push(key.as_bytes(), b"v");
        }
        ingest.write(&batch).await.unwrap();
        if i == 4 {
            served.restart(Duration::from_millis(100)).await;
        }
    }
    ingest.finish().await.unwrap();

    let txn = s.begin_timestamp().await.unwrap();
    write(&*s, &[("l", Some("1"))]).await;
    let for_update_ts = s.timestamp().await.unwrap();
    let lock = |keys: &[&str]| LockRequest {
        start_ts: txn,
        keys: keys.iter().map(b).collect(),
        for_update_ts,
        wait: Duration::from_secs(2),
        ..LockRequest::default()
    };
    let locked = s.lock(lock(&["l"])).await.unwrap();
    assert_eq!(locked.values, vec![Some(b("1"))]);

    let options = ScanOptions {
        batch_bytes: 4 << 10,
        ..ScanOptions::default()
    };
    let mut scan: Box<dyn Scan> = s.scan(KeyRange::prefix(b"pA"), ts, options).unwrap();
    let mut batch = KvBatch::new();
    let mut read = 0;
    while scan.next_batch(&mut batch).await.unwrap() {
        for (key, _) in batch.iter() {
            assert_eq!(key, rows[read].as_bytes());
            read += 1;
        }
        if (1000..1400).contains(&read) {
            served.restart(Duration::from_millis(100)).await;
        }
    }
    assert_eq!(read, rows.len());

    // Either the lock survived the restart or the commit reports its loss. A write must never commit under a
    // lost lock.
    let committed = s
        .commit(CommitRequest {
            start_ts: txn,
            mutations: vec![mutation("l", Some("2"), Check::None)],
            ..CommitRequest::default()
        })
        .await;
    match committed {
        Ok(_) | Err(Error::LocksLost(_)) => {}
        Err(e) => panic!("{e}"),
    }
    s.unlock(txn, None).await.unwrap();
}
