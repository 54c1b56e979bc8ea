//! Tests how a worker differs from a SQL node.

use futures::FutureExt;
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::Check;
use ilmenite_store::format::Format;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

/// Opens a node whose lease outlasts the test, and which does not poll for schema versions.
async fn open(t: &TestStore, role: NodeRole, name: &str) -> Result<Arc<Catalog>> {
    let config = CatalogConfig {
        role,
        lease: HOUR,
        poll: Some(HOUR),
        status_address: name.into(),
        ..CatalogConfig::new(t.store.clone())
    };
    Catalog::open(config).await
}

#[tokio::test]
async fn a_worker_neither_bootstraps_nor_upgrades_a_store() {
    let t = TestStore::new();
    let refused = open(&t, NodeRole::Worker, "w").await.err();
    assert!(matches!(refused, Some(Error::NotBootstrapped)), "{refused:?}");
    assert_eq!(t.store.newest(keys::BOOTSTRAP).await.unwrap(), None);

    let old = Format::of_this_program(3).encode();
    let mut txn = begin(&t.store).await;
    txn.put(keys::BOOTSTRAP, old.clone(), Check::None).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    let refused = open(&t, NodeRole::Worker, "w").await.err();
    assert!(
        matches!(refused, Some(Error::NotUpgraded { found: 3, .. })),
        "{refused:?}"
    );
    assert_eq!(t.store.newest(keys::BOOTSTRAP).await.unwrap(), Some(old));
}

#[tokio::test]
async fn a_worker_never_becomes_the_ddl_owner() {
    let t = TestStore::new();
    t.node("resigns").await.shutdown().await;
    let worker = open(&t, NodeRole::Worker, "w").await.unwrap();
    worker.campaign().await.unwrap();
    assert_eq!((worker.owner_term(), worker.owner().await.unwrap()), (None, None));
    let nodes = worker.live_nodes().await.unwrap();
    let shown: Vec<_> = nodes.iter().map(|node| (node.role, node.shuffles)).collect();
    assert_eq!(shown, [(NodeRole::Worker, false)]);
}

#[tokio::test]
async fn a_dead_worker_does_not_delay_a_schema_version() {
    let t = TestStore::new();
    let owner = t.node("outlives-a-worker").await;
    let (table, _) = create_table(&owner, "t").await;
    drop(open(&t, NodeRole::Worker, "w").await.unwrap());
    let version = change_table(&owner, table, "changed").await;
    let cancel = CancellationToken::new();
    let is_blocked = |blockers| panic!("blocked by {blockers:?}");
    let synced = owner.wait_synced(1, version, &[table], &cancel, is_blocked).await;
    synced.unwrap();
    assert_eq!(
        owner.live_nodes().await.unwrap().len(),
        2,
        "its lease is still valid"
    );
}

#[tokio::test]
async fn a_worker_finishes_starting_and_loads_the_schema_before_a_subtask() {
    let t = TestStore::new();
    let owner = t.node("ahead-of-a-worker").await;
    let worker = open(&t, NodeRole::Worker, "w").await.unwrap();
    // Stop the background tasks, so that only `catch_up` can load the new version.
    worker.shutdown().await;
    let (_, version) = create_table(&owner, "t").await;
    worker.set_starting(true);
    let mut caught_up = worker.catch_up().boxed();
    let early = tokio::time::timeout(Duration::from_millis(100), &mut caught_up).await;
    assert!(early.is_err() && worker.view().version() < version);
    worker.set_starting(false);
    caught_up.await.unwrap();
    assert_eq!(worker.view().version(), version);
}

/// A transport that records the topics that were sent to each address.
#[derive(Default)]
struct RecordedWakeups(Mutex<Vec<(String, u8)>>);

#[boxed_async]
impl WakeTransport for RecordedWakeups {
    async fn wake(&self, status_address: &str, topics: u8) -> Result<(), String> {
        self.0.lock().push((status_address.to_owned(), topics));
        Ok(())
    }
}

impl RecordedWakeups {
    async fn of(node: &Catalog) -> Arc<RecordedWakeups> {
        let wakeups = Arc::new(RecordedWakeups::default());
        node.set_wake_transport(wakeups.clone());
        eventually("the owner is known", async || node.waking.owner.lock().is_some()).await;
        wakeups
    }

    /// Returns the sorted addresses that received `topic`, once the pending wakeups have been sent.
    async fn addressees(&self, topic: Topic) -> Vec<String> {
        tokio::time::sleep(Duration::from_millis(10)).await;
        let calls = self.0.lock();
        let of_topic = calls.iter().filter(|(_, topics)| topics & topic as u8 != 0);
        let mut addresses: Vec<String> = of_topic.map(|(address, _)| address.clone()).collect();
        addresses.sort();
        addresses
    }
}

#[tokio::test]
async fn wakeups_reach_only_the_nodes_that_they_concern() {
    let t = TestStore::new();
    let owner = open(&t, NodeRole::Sql, "owner").await.unwrap();
    let other = open(&t, NodeRole::Sql, "other").await.unwrap();
    let worker = open(&t, NodeRole::Worker, "w1").await.unwrap();
    let _second = open(&t, NodeRole::Worker, "w2").await.unwrap();
    let (of_owner, of_worker) = (
        RecordedWakeups::of(&owner).await,
        RecordedWakeups::of(&worker).await,
    );
    owner.wake_others(Topic::Tasks);
    owner.wake_others(Topic::Jobs);
    owner.wake_owner(Topic::Calls);
    assert_eq!(of_owner.addressees(Topic::Tasks).await, ["other", "w1", "w2"]);
    assert_eq!(of_owner.addressees(Topic::Jobs).await, ["other"]);
    assert!(of_owner.addressees(Topic::Calls).await.is_empty());
    worker.wake_others(Topic::Tasks);
    assert_eq!(of_worker.addressees(Topic::Tasks).await, ["owner"]);
    let of_other = RecordedWakeups::of(&other).await;
    other.wake_owner(Topic::Tasks);
    assert_eq!(of_other.addressees(Topic::Tasks).await, ["owner"]);
}
