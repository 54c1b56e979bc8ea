use std::collections::BTreeSet;

use ilmenite_store::{Check, Error as StoreError};
use parking_lot::Mutex;

use super::*;

/// The (failpoint, node) pairs that are currently active, across all running tests.
static CUT_OFF: Mutex<BTreeSet<(&str, &str)>> = Mutex::new(BTreeSet::new());

/// A guard that makes one node fail at a failpoint until the guard is dropped.
struct NodeFailpoint {
    point: &'static str,
    node: &'static str,
}

impl NodeFailpoint {
    /// Prevents `node` from renewing its lease.
    fn new(node: &'static str) -> Self {
        NodeFailpoint::at("catalog::renew::before", node)
    }

    fn at(point: &'static str, node: &'static str) -> Self {
        NodeFailpoint::change(point, |cut_off| cut_off.insert((point, node)));
        NodeFailpoint { point, node }
    }

    fn change(point: &str, change: impl FnOnce(&mut BTreeSet<(&'static str, &'static str)>) -> bool) {
        let mut cut_off = CUT_OFF.lock();
        assert!(change(&mut cut_off), "one test, one name");
        let here = cut_off.iter().filter(|(at, _)| *at == point);
        let nodes: Vec<&str> = here.map(|(_, node)| *node).collect();
        fail::cfg(point, &format!("return({})", nodes.join(" "))).unwrap();
    }
}

impl Drop for NodeFailpoint {
    fn drop(&mut self) {
        NodeFailpoint::change(self.point, |cut_off| cut_off.remove(&(self.point, self.node)));
    }
}

async fn becomes_owner(node: &Catalog) -> OwnerTerm {
    let mut changed = node.owner_changed();
    loop {
        if let Some(term) = node.owner_term() {
            return term;
        }
        changed.notified().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_renews_its_lease() {
    let t = TestStore::new();
    let node = t.node_with("renews", EXPIRING_LEASE).await;
    let first = node.lease_end();
    eventually("the lease is renewed", async || node.lease_end() > first).await;
    assert!(node.is_live());
    let nodes = node.live_nodes().await.unwrap();
    assert_eq!(nodes.len(), 1);
    assert_eq!(
        (&*nodes[0].id, &*nodes[0].address, nodes[0].slots),
        (node.node_id(), "renews", 2)
    );
    node.set_service_scope("background");
    eventually("the scope shows", async || {
        node.live_nodes().await.unwrap()[0].service_scope == "background"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_its_lease_a_node_commits_nothing() {
    let t = TestStore::new();
    let keeper = t.node_with("lost-keeper", Duration::from_secs(30)).await;
    let node = t.node_with("lost", EXPIRING_LEASE).await;
    let (id, _) = create_table(&keeper, "t").await;
    node.refresh().await.unwrap();
    let mut pins = node.pins(1, "app");
    pins.pin(&node.view(), id, true);
    let options = pins.commit_options().unwrap();
    let end = node.lease_end();
    assert!(pins.lasted_until(end) && pins.lasted_until(Timestamp::MAX));
    assert!(!pins.lasted_until(end.plus(Duration::from_secs(60))));
    let mut late = begin(&t.store).await;
    late.put("i/test/late", "1", Check::Unchanged).unwrap();

    let cut = NodeFailpoint::new("lost");
    let ended = node.lease_end();
    eventually("store time passes the lease", async || {
        t.store.timestamp().await.unwrap() > ended.plus(EXPIRING_LEASE + Duration::from_millis(100))
    })
    .await;
    // The store refuses a commit under the expired lease, regardless of the node's own view of the lease.
    let refused = late.commit(options).await.unwrap_err();
    assert!(matches!(refused, StoreError::CommitTooLate { .. }), "{refused}");
    drop(cut);

    eventually("the node joins again", async || node.is_live()).await;
    assert!(node.commit_options().is_ok());
    // The old transaction cannot continue under the new lease, because other nodes stopped waiting for it.
    assert!(matches!(pins.commit_options(), Err(Error::LeaseLost)));
    assert!(pins.lease_was_lost());
    // Taking the metadata lock again does not allow a transaction from the expired lease to commit.
    pins.pin(&node.view(), id, true);
    assert!(pins.lease_was_lost());
    pins.clear();
    pins.pin(&node.view(), id, true);
    assert!(pins.commit_options().is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_that_stayed_owner_keeps_its_transactions() {
    let t = TestStore::new();
    let node = t.node_with("pause", EXPIRING_LEASE).await;
    let (id, _) = create_table(&node, "t").await;
    let term = node.owner_term().unwrap();
    let mut pins = node.pins(1, "app");
    pins.pin(&node.view(), id, true);
    let mut changed = node.owner_changed();
    let cut = NodeFailpoint::new("pause");
    // The node stops acting as owner while its lease is expired.
    while node.owner_term().is_some() {
        changed.notified().await;
    }
    drop(cut);
    // The node resumes its term as DDL owner, because no other node became the owner while its lease was
    // expired.
    let again = becomes_owner(&node).await;
    assert_eq!(again, term);
    assert!(pins.commit_options().is_ok());

    // A transaction on the DDL owner can no longer commit if other software, such as TiDB, changes the schema
    // while the node's lease is expired.
    let cut = NodeFailpoint::new("pause");
    eventually("its lease has ended", async || {
        node.owner_term().is_none() && t.store.timestamp().await.unwrap() > node.lease_end()
    })
    .await;
    change_table(&node, id, "by another").await;
    node.refresh().await.unwrap();
    drop(cut);
    assert_eq!(becomes_owner(&node).await, term);
    assert!(pins.lease_was_lost());
}

/// Checks fencing: after a failover, the former owner cannot commit a schema change from its old term.
#[tokio::test(flavor = "multi_thread")]
async fn a_former_owners_commit_is_refused() {
    let t = TestStore::new();
    let old = t.node_with("old-owner", EXPIRING_LEASE).await;
    let term = old.owner_term().unwrap();
    assert_eq!(term.epoch, 1);
    let new = t.node_with("new-owner", Duration::from_secs(30)).await;
    assert!(new.owner_term().is_none());
    assert_eq!(new.owner().await.unwrap().unwrap().node_id, old.node_id());

    let cut = NodeFailpoint::new("old-owner");
    let follower = becomes_owner(&new).await;
    assert_eq!(follower.epoch, 2);
    assert_ne!(follower.guard(), term.guard());
    drop(cut);
    eventually("the old owner is back", async || old.is_live()).await;
    assert!(old.owner_term().is_none());

    // The former DDL owner's lease is valid again, so only the commit precondition on its ended term can
    // reject this schema change.
    let mut txn = begin(&t.store).await;
    let mut meta = Meta::new(&mut txn);
    meta.bump_schema_version(of_schema(1, 1)).await.unwrap();
    let guard = term.guard();
    txn.require(guard.key, guard.value);
    let refused = txn.commit(old.commit_options().unwrap()).await;
    assert!(matches!(refused, Err(StoreError::PreconditionFailed { .. })));
    let mut txn = begin(&t.store).await;
    let mut meta = Meta::new(&mut txn);
    let version = meta.bump_schema_version(of_schema(1, 1)).await.unwrap();
    let guard = follower.guard();
    txn.require(guard.key, guard.value);
    txn.commit(new.commit_options().unwrap()).await.unwrap();
    assert_eq!(old.refreshed().await.unwrap().version(), version);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clean_shutdown_hands_over_ownership_immediately() {
    let t = TestStore::new();
    let first = t.node_with("closes", Duration::from_secs(600)).await;
    let second = t.node_with("follows", Duration::from_secs(600)).await;
    first.shutdown().await;
    assert!(!first.is_live() && first.commit_options().is_err());
    let term = tokio::time::timeout(Duration::from_secs(60), becomes_owner(&second))
        .await
        .unwrap();
    assert_eq!(term.epoch, 2);
    assert_eq!(second.live_nodes().await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_owner_election_is_retried() {
    let t = TestStore::new();
    let cut = NodeFailpoint::at("catalog::campaign::before", "campaigns");
    let node = t.node_with("campaigns", Duration::from_secs(3)).await;
    assert!(node.owner_term().is_none());
    drop(cut);
    becomes_owner(&node).await;
}

#[tokio::test]
async fn nodes_of_an_earlier_process_are_dead() {
    let t = TestStore::new();
    let node = t.node_with("earlier", Duration::from_secs(600)).await;
    // Rewrite the node's row as if another process had left it behind with a long lease.
    let ts = t.store.timestamp().await.unwrap();
    let row = t
        .store
        .get(&keys::node(node.node_id()), ts)
        .await
        .unwrap()
        .unwrap();
    let mut row: serde_json::Value = serde_json::from_slice(&row).unwrap();
    row["process"] = "another".into();
    drop(node);
    let mut txn = begin(&t.store).await;
    let id = row["id"].as_str().unwrap().to_owned();
    txn.put(keys::node(&id), row.to_string(), Check::None).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();

    // Only one process can open this store, so the node registered by another process must be dead, and can
    // no longer be the DDL owner.
    let next = t.node("next-process").await;
    let live = next.live_nodes().await.unwrap();
    assert_eq!(live.iter().map(|n| &*n.id).collect::<Vec<_>>(), [next.node_id()]);
    assert_eq!(next.owner_term().unwrap().epoch, 2);
}

/// A node that cannot load a schema version must neither block the owner forever nor keep writing with the
/// previous version.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_load_a_version_loses_its_lease_before_ddl_proceeds() {
    let t = TestStore::new();
    let lease = EXPIRING_LEASE;
    let owner = t.node_with("behind-a", lease).await;
    let behind = t.node_with("behind-b", lease).await;
    let (id, _) = create_table(&owner, "t").await;
    behind.refresh().await.unwrap();

    let cut_off = NodeFailpoint::at("catalog::load::before", "behind-b");
    let version = change_table(&owner, id, "changed").await;
    let end = behind.lease_end();
    let (tables, cancel) = ([id], tokio_util::sync::CancellationToken::new());
    let synced = owner.wait_synced(7, version, &tables, &cancel, |_| {});
    let synced = tokio::time::timeout(Duration::from_secs(60), synced).await;
    synced.unwrap().unwrap();
    // The owner waited until the lagging node's lease expired, and that lease was not renewed.
    assert!(now(&t.store).await > end);
    assert!(behind.lease_end() < now(&t.store).await);
    assert!(behind.view().version() < version);
    assert!(matches!(behind.commit_options(), Err(Error::LeaseLost)));

    drop(cut_off);
    eventually("the node is back", async || {
        behind.is_live() && behind.view().version() == version
    })
    .await;
}

#[tokio::test]
async fn a_request_to_an_unresponsive_node_times_out() {
    let t = TestStore::new();
    let (asking, silent) = (t.node("asking").await, t.node("silent").await);
    let nodes = [silent.node_info()];
    let call = asking.call(&nodes, "anybody?", Duration::from_millis(20), Duration::MAX);
    let answers = tokio::time::timeout(Duration::from_secs(60), call).await;
    assert!(answers.unwrap().unwrap().is_empty());
}

#[tokio::test]
async fn a_request_waits_for_a_slow_node_but_not_for_a_dead_one() {
    let t = TestStore::new();
    let (asking, slow) = (t.node("asks-two").await, t.node("slow").await);
    let dead = t.node_with("dead", EXPIRING_LEASE).await;
    let nodes = [slow.node_info(), dead.node_info()];
    drop(dead);
    slow.answer_calls(Arc::new(|question: String| -> CallResponse {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(200)).await;
            question
        })
    }));
    let call = asking.call(&nodes, "anybody?", Duration::MAX, Duration::ZERO);
    let answers = tokio::time::timeout(Duration::from_secs(60), call).await;
    let answered: Vec<String> = answers.unwrap().unwrap().into_keys().collect();
    assert_eq!(answered, [slow.node_id()]);
}
