use parking_lot::Mutex;
use std::time::Instant;

use tokio_util::sync::CancellationToken;

use ilmenite_testkit::assert_time_limit;

use super::*;

#[tokio::test]
async fn an_unblocked_wait_on_a_single_node_is_immediate_and_writes_nothing() {
    let t = TestStore::new();
    let node = t.node("immediate").await;
    let (id, _) = create_table(&node, "t").await;
    let version = change_table(&node, id, "new").await;
    let from = now(&t.store).await;
    let began = Instant::now();
    node.wait_synced(1, version, &[id], &CancellationToken::new(), |b| panic!("{b:?}"))
        .await
        .unwrap();
    println!("wait alone: {:?}", began.elapsed());
    assert_eq!(node.view().table_by_id(id).unwrap().comment, "new");
    for range in [keys::waits(), keys::all_reports()] {
        let mut scan = t.store.scan(range, Timestamp::MAX, Default::default()).unwrap();
        assert!(!scan.next_batch(&mut Default::default()).await.unwrap());
    }
    assert!(t.store.versions(&keys::wait(0), from).await.unwrap().is_empty());
}

/// An in-process wakeup transport that finds nodes by their status addresses.
#[derive(Default)]
struct InProcessTransport {
    nodes: Mutex<Vec<Arc<Catalog>>>,
}

#[ilmenite_boxed_async::boxed_async]
impl WakeTransport for InProcessTransport {
    async fn wake(&self, status_address: &str, topics: u8) -> std::result::Result<(), String> {
        let nodes = self.nodes.lock().clone();
        let called = nodes
            .iter()
            .find(|n| n.node_info().status_address == status_address);
        called.ok_or("nobody there")?.woken(topics);
        Ok(())
    }
}

#[tokio::test]
async fn nodes_are_woken_and_need_not_poll() {
    let t = TestStore::new();
    let calls = Arc::new(InProcessTransport::default());
    for name in ["woken-a", "woken-b", "woken-c"] {
        let node = Catalog::open(CatalogConfig {
            poll: Some(Duration::from_secs(3600)),
            status_address: format!("{name}:1"),
            ..CatalogConfig::new(t.store.clone())
        })
        .await
        .unwrap();
        calls.nodes.lock().push(node.clone());
        node.set_wake_transport(calls.clone());
        // Announce the node's addresses, as a server does after binding its ports.
        node.set_addresses(name, &format!("{name}:2"));
    }
    let nodes = calls.nodes.lock().clone();
    let everyone = |n: &Arc<Catalog>| n.peer_addresses().iter().filter(|a| a.ends_with(":2")).count() == 2;
    eventually("all know all", async || nodes.iter().all(everyone)).await;
    let owner = nodes.iter().find(|n| n.owner_term().is_some()).unwrap();
    let follower = nodes.iter().find(|n| n.owner_term().is_none()).unwrap();
    let (id, _) = create_table(owner, "t").await;
    let mut txn = follower.pins(1, "app");
    eventually("the table is known", async || {
        follower.refresh().await.unwrap();
        follower.view().table_by_id(id).is_some()
    })
    .await;
    txn.pin(&follower.view(), id, true);
    let version = change_table(owner, id, "new").await;
    let began = Instant::now();
    let waiting = tokio::spawn({
        let owner = owner.clone();
        async move {
            owner
                .wait_synced(9, version, &[id], &CancellationToken::new(), |_| {})
                .await
        }
    });
    eventually("the follower's transaction is named", async || {
        owner.blockers().iter().any(|(_, b)| b.connection_id == 1)
    })
    .await;
    drop(txn);
    waiting.await.unwrap().unwrap();
    // The wait must end through wakeups between the nodes, because polling would have taken an hour.
    assert_time_limit(began.elapsed(), Duration::from_secs(20), "the wait");
    assert!(nodes.iter().all(|n| n.view().version() >= version));
}

#[tokio::test]
async fn the_wait_blocks_on_an_old_transaction_and_reports_it() {
    let t = TestStore::new();
    let node = t.node("old-transaction").await;
    let (id, _) = create_table(&node, "Orders").await;
    let (other, _) = create_table(&node, "other").await;
    let mut txn = node.pins(42, "app");
    txn.set_statement("UPDATE orders SET c2 = 1".into());
    txn.pin(&node.view(), id, true);
    let mut bystander = node.pins(43, "app");
    bystander.set_statement("SELECT 1 FROM other".into());
    bystander.pin(&node.view(), other, true);

    let version = change_table(&node, id, "new").await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    let waiting = tokio::spawn({
        let (node, seen) = (node.clone(), seen.clone());
        async move {
            let on_blocked = |b| seen.lock().push(b);
            node.wait_synced(9, version, &[id], &CancellationToken::new(), on_blocked)
                .await
        }
    });
    eventually("blockers are told", async || !seen.lock().is_empty()).await;
    assert!(!waiting.is_finished());
    let blockers = seen.lock()[0].clone();
    assert_eq!(blockers.len(), 1);
    let b = &blockers[0];
    assert_eq!((b.connection_id, &*b.user), (42, "app"));
    assert_eq!(
        (&*b.statement, &*b.table),
        ("UPDATE orders SET c2 = 1", "test.Orders")
    );
    assert_eq!((&*b.node, b.table_id), (node.node_id(), id));
    assert_eq!(node.blockers(), [(9, b.clone())]);

    // New transactions proceed immediately with the new version, and do not block the wait.
    let mut newer = node.pins(44, "app");
    newer.set_statement("SELECT".into());
    assert!(matches!(newer.pin(&node.view(), id, true), PinOutcome::As(t) if t.comment == "new"));
    let wakeup = node.local.pins.gone();
    let dropped = Instant::now();
    drop(txn);
    assert!(futures::FutureExt::now_or_never(wakeup).is_some());
    waiting.await.unwrap().unwrap();
    // The wait for the schema version finished before its next poll was due, which shows that the end of the
    // transaction woke it.
    assert_time_limit(dropped.elapsed(), Duration::from_millis(900), "the wait");
    assert!(node.blockers().is_empty());
    // The `on_blocked` callback ran once with the blocking transaction, and once with an empty list when the
    // wait completed.
    assert_eq!(seen.lock().iter().map(Vec::len).collect::<Vec<_>>(), [1, 0]);
}

#[tokio::test]
async fn the_wait_can_be_interrupted() {
    let t = TestStore::new();
    let node = t.node("interrupted").await;
    let (id, _) = create_table(&node, "t").await;
    let mut txn = node.pins(1, "app");
    txn.set_statement("x".into());
    txn.pin(&node.view(), id, true);
    let version = change_table(&node, id, "new").await;
    let cancel = CancellationToken::new();
    let tables = [id];
    let waiting = node.wait_synced(1, version, &tables, &cancel, |_| cancel.cancel());
    let outcome = tokio::time::timeout(Duration::from_secs(60), waiting)
        .await
        .unwrap();
    assert!(matches!(outcome, Err(Error::Cancelled)));
    assert!(node.blockers().is_empty());
}

#[tokio::test]
async fn waiting_for_a_nonexistent_version_is_an_error() {
    let t = TestStore::new();
    let node = t.node("not-there").await;
    let outcome = node
        .wait_synced(1, 999, &[], &CancellationToken::new(), |_| {})
        .await;
    assert!(matches!(outcome, Err(Error::Bug(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_on_another_node_block_the_wait() {
    let t = TestStore::new();
    let owner = t.node("two-owner").await;
    let (id, _) = create_table(&owner, "t").await;
    let other = t.node("two-other").await;
    assert!(owner.owner_term().is_some() && other.owner_term().is_none());
    let mut txn = other.pins(5, "far");
    txn.set_statement("DELETE FROM t".into());
    txn.pin(&other.view(), id, true);

    let version = change_table(&owner, id, "new").await;
    let mut changes = other.changed();
    let seen = Arc::new(Mutex::new(Vec::<Vec<Blocker>>::new()));
    let waiting = tokio::spawn({
        let (owner, seen) = (owner.clone(), seen.clone());
        async move {
            let on_blocked = |b| seen.lock().push(b);
            owner
                .wait_synced(3, version, &[id], &CancellationToken::new(), on_blocked)
                .await
        }
    });
    let far = |seen: &Vec<Vec<Blocker>>| seen.iter().flatten().find(|b| b.connection_id == 5).cloned();
    eventually("the other node's transaction is named", async || {
        far(&seen.lock()).is_some()
    })
    .await;
    changes.wait_for(|v| *v == version).await.unwrap();
    let blocker = far(&seen.lock()).unwrap();
    assert_eq!((&*blocker.node, &*blocker.user), (other.node_id(), "far"));
    assert_eq!(
        (&*blocker.statement, &*blocker.table),
        ("DELETE FROM t", "test.t")
    );
    assert!(!waiting.is_finished());
    drop(txn);
    waiting.await.unwrap().unwrap();
    assert_eq!(other.view().table_by_id(id).unwrap().comment, "new");

    // The sync request and its reports have been deleted from the store.
    let ts = t.store.timestamp().await.unwrap();
    for range in [keys::waits(), keys::all_reports()] {
        let mut scan = t.store.scan(range, ts, Default::default()).unwrap();
        assert!(!scan.next_batch(&mut Default::default()).await.unwrap());
    }
}

/// A cancelled wait for a schema version must not leave its request to the other nodes in the store, and they
/// must still reply to an identical later request.
#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_wait_leaves_no_sync_request_and_can_be_repeated() {
    let t = TestStore::new();
    let owner = t.node("gives-up").await;
    let (id, _) = create_table(&owner, "t").await;
    let other = t.node("gives-up-other").await;
    let mut txn = other.pins(5, "far");
    txn.pin(&other.view(), id, true);
    let version = change_table(&owner, id, "new").await;
    for round in 0..3 {
        let cancel = CancellationToken::new();
        let seen = Arc::new(Mutex::new(false));
        let waiting = tokio::spawn({
            let (owner, seen, cancel) = (owner.clone(), seen.clone(), cancel.clone());
            async move {
                let on_blocked = |b: Vec<Blocker>| *seen.lock() |= b.iter().any(|b| b.connection_id == 5);
                owner.wait_synced(3, version, &[id], &cancel, on_blocked).await
            }
        });
        // Each iteration sends an identical request to confirm the schema version. The other node must reply
        // whether or not the previous request has been deleted yet.
        eventually("the other node has answered", async || *seen.lock()).await;
        if round == 2 {
            txn.clear();
            waiting.await.unwrap().unwrap();
            break;
        }
        cancel.cancel();
        assert!(matches!(waiting.await.unwrap(), Err(Error::Cancelled)));
        if round == 1 {
            break_even(&t).await;
        }
    }
    break_even(&t).await;
}

/// Simulates a stale request to confirm a schema version, whose commit had an unknown outcome and took effect
/// after the job stopped waiting. It must not hide the job's current request.
#[tokio::test(flavor = "multi_thread")]
async fn a_stale_sync_request_in_another_slot_does_not_hide_the_current_one() {
    let t = TestStore::new();
    let owner = t.node("left-over").await;
    let (id, _) = create_table(&owner, "t").await;
    let _other = t.node("left-over-other").await;
    let version = change_table(&owner, id, "new").await;
    let epoch = owner.owner_term().unwrap().epoch;
    let left = serde_json::json!({
        "job_id": 3, "owner": owner.node_id(), "epoch": epoch, "version": version - 1, "table_ids": [id]
    });
    let mut txn = begin(&t.store).await;
    txn.put(keys::wait(1), left.to_string(), ilmenite_store::Check::None)
        .unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    let (tables, cancel) = ([id], CancellationToken::new());
    let waiting = owner.wait_synced(3, version, &tables, &cancel, |_| {});
    let waited = tokio::time::timeout(Duration::from_secs(60), waiting).await;
    waited.unwrap().unwrap();
}

/// Waits until the store contains no requests to confirm a schema version, and no replies to them.
async fn break_even(t: &TestStore) {
    eventually("questions and answers are gone", async || {
        let ts = t.store.timestamp().await.unwrap();
        for range in [keys::waits(), keys::all_reports()] {
            let mut scan = t.store.scan(range, ts, Default::default()).unwrap();
            if scan.next_batch(&mut Default::default()).await.unwrap() {
                return false;
            }
        }
        true
    })
    .await;
}

/// A crashed node blocks a schema change until its lease expires, and no longer.
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_blocks_the_wait_until_its_lease_expires() {
    let t = TestStore::new();
    let lease = EXPIRING_LEASE;
    let owner = t.node_with("outlives", Duration::from_secs(30)).await;
    let (id, _) = create_table(&owner, "t").await;
    let other = t.node_with("dies", lease).await;
    let end = other.lease_end();
    // Drop the node without shutting it down, as in a crash.
    drop(other);
    let version = change_table(&owner, id, "new").await;
    let told = Arc::new(Mutex::new(Vec::new()));
    owner
        .wait_synced(3, version, &[id], &CancellationToken::new(), |b| {
            told.lock().push(b)
        })
        .await
        .unwrap();
    // The wait must outlast the dead node's lease. The node may have renewed the lease after `end` was read,
    // so `end` is only a lower bound on the expiry.
    assert!(now(&t.store).await > end);
    let first = told.lock()[0][0].clone();
    assert!(
        first.connection_id == 0 && first.statement.contains("dies"),
        "{first:?}"
    );
    assert_eq!(owner.live_nodes().await.unwrap().len(), 1);
}
