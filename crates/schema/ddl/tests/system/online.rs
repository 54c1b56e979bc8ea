//! Tests for index builds under concurrent DML. Afterwards the index must match the table, and every
//! acknowledged write must be present.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ilmenite_alter::{AlterAction, IndexSpec, JobSettings};
use ilmenite_base::ErrorClass;
use ilmenite_codec::Handle;
use ilmenite_store::{Transaction, TxnMode};
use ilmenite_table::RowOutcome;
use ilmenite_testkit::by_tier;
use ilmenite_types::Datum;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::TURN;
use crate::common::*;

/// The last committed state of each row that one writer changed, by handle. `None` means that the row was
/// deleted.
type AcknowledgedRows = HashMap<i64, Option<Vec<Datum>>>;

/// Runs random multi-statement transactions of inserts, updates and deletes until stopped, and rolls some of
/// them back. Each writer uses only handles with `handle % writers == writer`. Values are drawn from
/// `0..values`, so a small range makes unique keys collide frequently.
async fn write_until(
    node: Arc<Node>,
    stop: Arc<AtomicBool>,
    commits: Arc<AtomicU64>,
    (writer, writers): (i64, i64),
    seed: u64,
    values: i64,
) -> AcknowledgedRows {
    let mut rng = StdRng::seed_from_u64(seed + writer as u64);
    let mut acknowledged = AcknowledgedRows::new();
    while !stop.load(Ordering::Relaxed) {
        let mut pins = node.catalog.pins(writer as u64, "root");
        let mut txn = Transaction::begin(&node.store, TxnMode::Pessimistic)
            .await
            .unwrap();
        let mut mine = AcknowledgedRows::new();
        let mut failed = false;
        for _ in 0..rng.random_range(1..4) {
            let handle = rng.random_range(0..60) * writers + writer;
            let value = (rng.random_range(0..10) > 0).then(|| rng.random_range(0..values));
            let new = row(handle, value, ["x", "y"][rng.random_range(0..2)]);
            let op = match rng.random_range(0..4) {
                0 => Op::Delete(Handle::Int(handle)),
                1 => Op::Update(Handle::Int(handle), new.clone()),
                _ => Op::Insert(new.clone()),
            };
            let deletes = matches!(op, Op::Delete(_));
            match node.write_in(&mut txn, &mut pins, "t", vec![op]).await {
                Ok(outcomes) => {
                    if outcomes[0] == RowOutcome::Written {
                        mine.insert(handle, (!deletes).then_some(new));
                    }
                }
                Err(error) => {
                    assert_eq!(error.class(), ErrorClass::Transient, "{error}");
                    failed = true;
                    break;
                }
            }
        }
        if failed || rng.random_range(0..8) == 0 {
            txn.rollback().await.unwrap();
        } else {
            txn.commit(node.catalog.commit_options().unwrap()).await.unwrap();
            acknowledged.extend(mine);
            commits.fetch_add(1, Ordering::Relaxed);
        }
        drop(pins);
        tokio::task::yield_now().await;
    }
    acknowledged
}

async fn check_acknowledged(node: &Node, acknowledged: Vec<AcknowledgedRows>) {
    let rows: HashMap<Handle, Vec<Datum>> = node.rows("t").await.into_iter().collect();
    for (handle, expected) in acknowledged.into_iter().flatten() {
        assert_eq!(rows.get(&Handle::Int(handle)), expected.as_ref(), "row {handle}");
    }
}

async fn build_under_fire(seed: u64, cloud: bool, actions: Vec<AlterAction>, values: i64) -> bool {
    let dir = data_directory();
    let node = Arc::new(Node::open(dir.path()).await);
    node.create(plain("t")).await;
    // These rows make the build take a while. Their ids and values are far from those that the writers use.
    let rows: Vec<_> = (0..6000)
        .map(|i| row(1_000_000 + i, Some(1_000_000 + i), "base"))
        .collect();
    node.insert("t", &rows).await;
    let (stop, commits) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let writers: Vec<_> = (0..4)
        .map(|writer| {
            let (node, stop, commits) = (node.clone(), stop.clone(), commits.clone());
            tokio::spawn(write_until(node, stop, commits, (writer, 4), seed, values))
        })
        .collect();
    while commits.load(Ordering::Relaxed) < 50 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let bucket = dir.path().join("bucket");
    std::fs::create_dir_all(&bucket).unwrap();
    let uri = if cloud {
        format!("file://{}", bucket.display())
    } else {
        String::new()
    };
    let settings = JobSettings {
        cloud_storage_uri: uri,
        ..Default::default()
    };
    let result = node.run_with(alter("t", actions), settings).await;
    let during = commits.load(Ordering::Relaxed);
    while commits.load(Ordering::Relaxed) < during + 20 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    stop.store(true, Ordering::Relaxed);
    let mut acknowledged = Vec::new();
    for writer in writers {
        acknowledged.push(writer.await.unwrap());
    }
    check_acknowledged(&node, acknowledged).await;
    node.check("t").await;
    let built = match result {
        Ok(_) => {
            assert!(!node.table("t").indexes.is_empty());
            true
        }
        Err(error) => {
            assert_eq!(error.code(), 1062, "seed {seed}: {error}");
            assert!(node.table("t").indexes.is_empty());
            false
        }
    };
    node.assert_nothing_left(dir.path()).await;
    Arc::try_unwrap(node)
        .ok()
        .expect("all writers are gone")
        .stop()
        .await;
    built
}

/// Guards against races between DML and the build on a key of a non-unique index.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn non_unique_indexes_are_always_built() {
    let _turn = TURN.lock().await;
    for seed in 0..by_tier(1, 3) {
        let actions = vec![add(key("k", &["a"])), add(key("kp", &["b(1)", "a"]))];
        assert!(
            build_under_fire(seed, seed % 2 == 0, actions, 30).await,
            "seed {seed}"
        );
    }
}

/// With several unique indexes in one statement, the concurrent changes to each index must be reconciled, and
/// never be applied to another index.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn unique_indexes_without_true_duplicates_are_built() {
    let _turn = TURN.lock().await;
    for seed in 10..by_tier(12, 13) {
        // The handle is part of each unique key, so the writers can never create a duplicate.
        let actions = vec![
            add(unique("u", &["a", "id"])),
            add(key("k", &["b", "a"])),
            add(unique("v", &["b(1)", "a", "id"])),
            add(unique("w", &["id", "b"])),
        ];
        assert!(
            build_under_fire(seed, seed % 2 == 0, actions, 30).await,
            "seed {seed}"
        );
    }
}

/// The backfill and DML in every schema state must produce identical entries for expression indexes and
/// partial indexes.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn indexes_on_expressions_are_built() {
    let _turn = TURN.lock().await;
    for seed in 40..by_tier(41, 43) {
        let actions = vec![
            add(key("k", &["=a * 2 + id", "b"])),
            add(unique("u", &["=concat(b, '-', id)", "a"])),
            add(IndexSpec {
                condition: Some("a > 10".to_owned()),
                ..unique("p", &["id", "b"])
            }),
        ];
        assert!(
            build_under_fire(seed, seed % 2 == 0, actions, 30).await,
            "seed {seed}"
        );
    }
}

/// A multi-valued index has one entry per array element. A value repeated within one row is not a duplicate,
/// but the same value in two rows is.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn multi_valued_indexes_are_consistent_or_fail_with_1062() {
    let _turn = TURN.lock().await;
    let array = "=cast(if(a is null, null, json_array(a * 2, a * 2 + 1, a * 2)) as unsigned array)";
    for seed in 50..by_tier(51, 52) {
        let actions = vec![add(key("k", &["b", array])), add(unique("u", &[array, "id"]))];
        assert!(
            build_under_fire(seed, seed % 2 == 0, actions, 30).await,
            "seed {seed}"
        );
    }
    let mut built = 0;
    for seed in 52..60 {
        // The fast tier stops after the first successful build.
        if by_tier(built > 0, false) {
            break;
        }
        built += build_under_fire(seed, false, vec![add(unique("u", &[array]))], 400_000).await as u32;
    }
    assert!(built > 0, "no build ever succeeded: nothing was tested");
}

/// Guards against a tombstone hiding an existing entry from a uniqueness check during the build.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn unique_index_under_colliding_writes_is_consistent_or_fails_with_1062() {
    let _turn = TURN.lock().await;
    let mut built = 0;
    for seed in 20..32 {
        // The fast tier stops after the first successful build.
        if by_tier(built > 0, false) {
            break;
        }
        // With a wide range of values, there is often no duplicate when the build starts.
        built += build_under_fire(seed, false, vec![add(unique("u", &["a"]))], 400_000).await as u32;
        built += build_under_fire(seed + 100, false, vec![add(unique("u", &["a", "b"]))], 40).await as u32;
    }
    assert!(built > 0, "no build ever succeeded: nothing was tested");
}

/// A build must finish even if one row is updated continuously throughout the build.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn build_finishes_despite_a_hot_row() {
    let _turn = TURN.lock().await;
    let dir = data_directory();
    let node = Arc::new(Node::open(dir.path()).await);
    node.create(plain("t")).await;
    let rows: Vec<_> = (0..6000).map(|i| row(i, Some(1_000_000 + i), "base")).collect();
    node.insert("t", &rows).await;
    let (stop, commits) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let writers: Vec<_> = (0..2)
        .map(|writer| {
            let (node, stop, commits) = (node.clone(), stop.clone(), commits.clone());
            tokio::spawn(async move {
                let mut n = 0;
                while !stop.load(Ordering::Relaxed) {
                    n += 1;
                    // Use few values, so that the same index keys are written repeatedly.
                    let new = row(7, Some(n % 5), ["x", "y"][writer]);
                    match node.write("t", vec![Op::Update(Handle::Int(7), new)]).await {
                        Ok(_) => commits.fetch_add(1, Ordering::Relaxed),
                        Err(error) => {
                            assert_eq!(error.class(), ErrorClass::Transient, "{error}");
                            0
                        }
                    };
                }
            })
        })
        .collect();
    while commits.load(Ordering::Relaxed) < 20 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    // The test helper fails if the job takes more than one minute.
    node.alter("t", vec![add(unique("u", &["a"])), add(key("k", &["b"]))])
        .await
        .unwrap();
    let during = commits.load(Ordering::Relaxed);
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.unwrap();
    }
    assert!(during > 25, "hardly any write got through: {during}");
    node.check("t").await;
    node.assert_nothing_left(dir.path()).await;
    Arc::try_unwrap(node)
        .ok()
        .expect("all writers are gone")
        .stop()
        .await;
}
