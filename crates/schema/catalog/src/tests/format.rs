use futures::FutureExt;
use ilmenite_base::ErrorClass;
use ilmenite_store::format::{Format, PROGRAM};
use ilmenite_store::{Check, run_txn};

use super::*;
use crate::bootstrap::bootstrap;
use crate::format::{UPGRADES, Upgrade, upgrade};

/// The key of a sample row that the test upgrade steps modify.
const ROW: &[u8] = b"i/of_tests";

async fn get(store: &StoreRef, key: &'static [u8]) -> String {
    let ts = store.timestamp().await.unwrap();
    let raw = store.get(key, ts).await.unwrap().unwrap();
    String::from_utf8_lossy(&raw).into_owned()
}

async fn put(store: &StoreRef, key: &'static [u8], value: &'static str) {
    let mut txn = Transaction::begin(store, TxnMode::Optimistic).await.unwrap();
    txn.put(key, value, Check::None).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
}

/// Appends the format number to the sample row, unless the row already contains it.
fn append<'a>(store: &'a StoreRef, format: &'static str) -> futures::future::BoxFuture<'a, Result<()>> {
    async move {
        run_txn(store, CommitOptions::default(), |txn| {
            async move {
                let row = txn.get(ROW).await?.unwrap_or_default();
                let text = String::from_utf8_lossy(&row).into_owned();
                if !text.contains(format) {
                    txn.put(ROW, text + format, Check::Unchanged)?;
                }
                Result::<()>::Ok(())
            }
            .boxed()
        })
        .await
    }
    .boxed()
}

const STEPS: &[Upgrade] = &[|store| append(store, "2"), |store| append(store, "3")];

#[tokio::test]
async fn a_new_store_has_the_newest_format() {
    let t = TestStore::new();
    bootstrap(&t.store).await.unwrap();
    let format = Format::of_this_program(ilmenite_store::cluster_version::newest());
    assert_eq!(
        get(&t.store, keys::BOOTSTRAP).await.as_bytes(),
        &format.encode()[..]
    );
    upgrade(&t.store, UPGRADES, &[]).await.unwrap();
}

#[tokio::test]
async fn an_older_store_is_upgraded_step_by_step_and_once() {
    let t = TestStore::new();
    bootstrap(&t.store).await.unwrap();
    put(&t.store, ROW, "1").await;
    // Write the bootstrap row of format 1, which contains only the format number.
    put(&t.store, keys::BOOTSTRAP, "1").await;
    upgrade(&t.store, &STEPS[..1], &[]).await.unwrap();
    assert_eq!(get(&t.store, ROW).await, "12");
    assert_eq!(get(&t.store, keys::BOOTSTRAP).await, format!("2 {PROGRAM}"));
    // Upgrade from two nodes concurrently, and then once more.
    let both = futures::join!(upgrade(&t.store, STEPS, &[]), upgrade(&t.store, STEPS, &[]));
    both.0.unwrap();
    both.1.unwrap();
    upgrade(&t.store, STEPS, &[]).await.unwrap();
    assert_eq!(get(&t.store, ROW).await, "123");
    assert_eq!(get(&t.store, keys::BOOTSTRAP).await, format!("3 {PROGRAM}"));
}

#[tokio::test]
async fn the_upgrade_is_refused_while_other_nodes_run() {
    let t = TestStore::new();
    bootstrap(&t.store).await.unwrap();
    put(&t.store, ROW, "1").await;
    let running = ["one:4000".to_owned(), "two:4000".to_owned()];
    // Other nodes may be running if no upgrade is needed.
    upgrade(&t.store, UPGRADES, &running).await.unwrap();
    put(&t.store, keys::BOOTSTRAP, "1").await;
    let error = upgrade(&t.store, STEPS, &running).await.unwrap_err();
    assert_eq!(error.class(), ErrorClass::Permanent);
    assert!(error.to_string().contains("(one:4000, two:4000)"), "{error}");
    assert_eq!(get(&t.store, ROW).await, "1");
}

/// A node must refuse to start on a store with a newer format, and must leave the store unchanged.
#[tokio::test]
async fn a_newer_store_is_refused_and_the_error_names_the_required_version() {
    let t = TestStore::new();
    bootstrap(&t.store).await.unwrap();
    put(&t.store, keys::BOOTSTRAP, "77 9.8.7").await;
    let Err(error) = Catalog::open(CatalogConfig::new(t.store.clone())).await else {
        panic!("a newer store was opened");
    };
    assert_eq!(error.class(), ErrorClass::Permanent);
    assert!(
        error.to_string().contains("use ilmenite 9.8.7 or newer"),
        "{error}"
    );
    let ts = t.store.timestamp().await.unwrap();
    assert!(crate::node::nodes_at(&t.store, ts).await.unwrap().is_empty());
    assert_eq!(get(&t.store, keys::BOOTSTRAP).await, "77 9.8.7");
}

#[tokio::test]
async fn a_node_cannot_rejoin_a_store_upgraded_to_a_newer_format() {
    let t = TestStore::new();
    let node = t.node("slept").await;
    put(&t.store, keys::BOOTSTRAP, "77 9.8.7").await;
    let error = node.join().await.unwrap_err();
    assert!(error.to_string().contains("use ilmenite 9.8.7"), "{error}");
}

#[tokio::test]
async fn upgrade_from_format_2_keeps_locks_and_deletes_sync_requests() {
    let t = TestStore::new();
    bootstrap(&t.store).await.unwrap();
    let key = ilmenite_codec::key::meta::hash_key(b"IlmeniteLocks", b"Table:7");
    let lock = r#"{"table_id":7,"mode":"read","holders":[{"job":9}],"writers_gone":true}"#;
    let mut txn = begin(&t.store).await;
    txn.put(key.clone(), lock, Check::None).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    let question = r#"{"owner":"gone","epoch":1,"version":1,"table_ids":[7]}"#;
    put(&t.store, b"i/mdl/9", question).await;
    put(&t.store, b"i/sync/9/gone", r#"{"version":1,"blockers":[]}"#).await;
    let expected = TableLock {
        table_id: 7,
        mode: LockMode::Read,
        holders: vec![LockHolder::Job(9)],
        writers_drained: true,
    };
    // The second iteration simulates a crash after the upgrade step has converted the rows, but before the
    // new format number is written.
    for name in ["upgrades", "upgrades-again"] {
        put(&t.store, keys::BOOTSTRAP, "2 0.1.0").await;
        let node = t.node(name).await;
        assert_eq!(node.view().lock(7), Some(&expected));
        for gone in [&key[..], &b"i/mdl/9"[..], &b"i/sync/9/gone"[..]] {
            assert_eq!(t.store.newest(gone).await.unwrap(), None);
        }
    }
}
