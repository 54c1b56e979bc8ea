//! Tests that inject errors at the store's failpoints. They check the errors that callers receive and that
//! the store keeps working.

use std::sync::Arc;

use fail::FailScenario;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore, LogOptions, Replica};
use ilmenite_store::{
    Check, CommitOptions, Error, KeyRange, KvBatch, StoreRef, Timestamp, Transaction, TxnMode,
};

fn partition(key: &[u8]) -> Option<usize> {
    (key.first() == Some(&b'p')).then_some(2)
}

fn open(dir: &tempfile::TempDir) -> StoreRef {
    let options = EmbeddedOptions {
        partition,
        ..EmbeddedOptions::default()
    };
    Arc::new(EmbeddedStore::open(dir.path().join("db"), options).unwrap())
}

async fn put(store: &StoreRef, key: &'static str, value: &'static str) -> Result<(), Error> {
    let mut txn = Transaction::begin(store, TxnMode::Optimistic).await?;
    txn.put(key, value, Check::Unchanged)?;
    txn.commit(CommitOptions::default()).await.map(drop)
}

async fn get(store: &StoreRef, key: &str) -> Option<String> {
    let now = store.timestamp().await.unwrap();
    let value = store.get(key.as_bytes(), now).await.unwrap();
    value.map(|v| String::from_utf8_lossy(&v).into_owned())
}

#[tokio::test]
async fn failed_commit_writes_nothing_or_reports_an_undetermined_outcome() {
    let scenario = FailScenario::setup();
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    put(&store, "a", "1").await.unwrap();

    fail::cfg("embedded::commit::before", "1*return").unwrap();
    assert!(matches!(put(&store, "a", "2").await, Err(Error::Io(_))));
    assert_eq!(get(&store, "a").await.unwrap(), "1");

    fail::cfg("embedded::commit::after", "1*return").unwrap();
    assert!(matches!(put(&store, "a", "3").await, Err(Error::Undetermined(_))));

    // A panic in the committer fails only the current batch, and the store remains usable.
    fail::cfg("embedded::commit::before", "1*panic").unwrap();
    assert!(matches!(put(&store, "b", "1").await, Err(Error::Undetermined(_))));
    put(&store, "a", "4").await.unwrap();
    assert_eq!(get(&store, "a").await.unwrap(), "4");

    store.close().await.unwrap();
    drop(store);
    let store = open(&dir);
    assert_eq!(get(&store, "a").await.unwrap(), "4");
    scenario.teardown();
}

#[tokio::test]
async fn failed_ingest_can_be_retried() {
    let scenario = FailScenario::setup();
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let at = store.timestamp().await.unwrap();
    let mut batch = KvBatch::new();
    for i in 0..100 {
        batch.push(format!("pA{i:03}").as_bytes(), b"v");
    }
    let attempt = async || {
        let mut ingest = store.ingest(KeyRange::prefix(b"pA"), at).await?;
        ingest.write(&batch).await?;
        ingest.finish().await
    };
    fail::cfg("embedded::ingest::before", "1*return").unwrap();
    attempt().await.unwrap_err();
    assert_eq!(get(&store, "pA007").await, None);
    // The ingest succeeds but reports an error. Repeating it must change nothing.
    fail::cfg("embedded::ingest::after", "1*return").unwrap();
    attempt().await.unwrap_err();
    put(&store, "pA007", "newer").await.unwrap();
    attempt().await.unwrap();
    assert_eq!(get(&store, "pA007").await.unwrap(), "newer");
    assert_eq!(get(&store, "pA008").await.unwrap(), "v");

    // A panic in the writer thread is reported as an error, and the next attempt succeeds.
    fail::cfg("embedded::ingest::before", "1*panic").unwrap();
    assert!(matches!(attempt().await, Err(Error::Bug(_))));
    attempt().await.unwrap();
    scenario.teardown();
}

#[tokio::test]
async fn failed_delete_range_can_be_retried() {
    let scenario = FailScenario::setup();
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    for point in ["embedded::delete_range::before", "embedded::delete_range::after"] {
        for key in ["pA1", "pB1", "q"] {
            put(&store, key, "v").await.unwrap();
        }
        fail::cfg(point, "1*return").unwrap();
        store.delete_range(KeyRange::prefix(b"p")).await.unwrap_err();
        store.delete_range(KeyRange::prefix(b"p")).await.unwrap();
        for (key, left) in [("pA1", None), ("pB1", None), ("q", Some("v".to_owned()))] {
            assert_eq!(get(&store, key).await, left, "{key} after {point}");
        }
    }
    scenario.teardown();
}

#[tokio::test]
async fn interrupted_delete_range_is_replicated() {
    let scenario = FailScenario::setup();
    let plain = EmbeddedOptions {
        partition,
        ..EmbeddedOptions::default()
    };
    let logged = EmbeddedOptions {
        log: Some(LogOptions {
            sync: false,
            spool_bytes: 1 << 20,
            shipped: None,
        }),
        ..plain.clone()
    };
    // A panic leaves the same state as killing the process at that point.
    for (action, left) in [("1*panic", None), ("1*return", Some("v"))] {
        let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let lead = || {
            let store = EmbeddedStore::open(dir.path().join("db"), logged.clone()).unwrap();
            let log = store.log().unwrap();
            let store: StoreRef = Arc::new(store);
            (store, log)
        };
        let (store, _) = lead();
        for key in ["pA1", "pB1", "q"] {
            put(&store, key, "v").await.unwrap();
        }
        fail::cfg("embedded::delete_range::after", action).unwrap();
        store.delete_range(KeyRange::prefix(b"p")).await.unwrap_err();
        drop(store);
        // The deletion is not retried by the caller, and later writes to the range must survive.
        let (store, _) = lead();
        put(&store, "pA2", "later").await.unwrap();
        drop(store);
        let (store, log) = lead();
        assert_eq!(get(&store, "pB1").await.as_deref(), left, "{action}");

        let records = log.read().unwrap();
        let mut replica = Replica::open(&copy.path().join("db"), &plain).unwrap();
        replica.apply(&records.bytes, Timestamp::MAX).unwrap();
        replica.reached(log.end(), records.until).unwrap();
        drop(replica);
        let replica = open(&copy);
        assert_eq!(get(&replica, "pB1").await, None, "{action}");
        for (key, value) in [("pA1", None), ("pA2", Some("later")), ("q", Some("v"))] {
            assert_eq!(get(&store, key).await.as_deref(), value, "{key}, {action}");
            assert_eq!(get(&replica, key).await.as_deref(), value, "{key}, {action}");
        }
    }
    scenario.teardown();
}

#[tokio::test]
async fn interrupted_promotion_leaves_the_partition_in_its_slot() {
    let scenario = FailScenario::setup();
    let options = EmbeddedOptions {
        partition,
        dedicated_keyspaces: 0,
        shared_partition_bytes: 100,
        ..EmbeddedOptions::default()
    };
    // After the first failure the store is reopened, as after a crash. After the second it continues.
    for reopens in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let open = || -> StoreRef { Arc::new(EmbeddedStore::open(dir.path(), options.clone()).unwrap()) };
        let mut store = open();
        put(&store, "pA1", "1").await.unwrap();
        fail::cfg("embedded::promote::before", "1*return").unwrap();
        assert!(matches!(put(&store, "pA2", "2").await, Err(Error::Io(_))));
        if reopens {
            drop(store);
            store = open();
        }
        assert_eq!(get(&store, "pA1").await.unwrap(), "1");
        put(&store, "pA3", "3").await.unwrap();
        drop(store);
        let store = open();
        assert_eq!(get(&store, "pA1").await.unwrap(), "1");
        assert_eq!(get(&store, "pA2").await, None);
        assert_eq!(get(&store, "pA3").await.unwrap(), "3");
    }
    scenario.teardown();
}
