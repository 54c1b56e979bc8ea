use ilmenite_store::Check;
use ilmenite_store::cluster_version::{OLDEST, StandbyReports, VERSIONS, newest};
use ilmenite_store::format::Format;

use super::*;

/// Returns a store at the oldest cluster version, and a node of this program on it.
async fn pending_upgrade() -> (TestStore, Arc<Catalog>) {
    let t = TestStore::new();
    let node = t.node("new").await;
    let mut txn = begin(&t.store).await;
    let format = Format::of_this_program(OLDEST.number).encode();
    txn.put(keys::BOOTSTRAP, format, Check::None).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    (t, node)
}

async fn older_node(t: &TestStore, name: &str, role: NodeRole) -> Result<Arc<Catalog>> {
    let config = CatalogConfig {
        role,
        address: name.into(),
        newest_version: OLDEST.number,
        ..CatalogConfig::new(t.store.clone())
    };
    Catalog::open(config).await
}

async fn version(node: &Catalog) -> u32 {
    node.upgrade_status(StandbyReports::Cached).await.unwrap().version
}

#[tokio::test]
async fn upgrade_is_finalized_only_after_the_older_nodes_have_left() {
    let (t, new) = pending_upgrade().await;
    let old = older_node(&t, "old", NodeRole::Sql).await.unwrap();
    let worker = older_node(&t, "idle", NodeRole::Worker).await.unwrap();
    let latest = VERSIONS[VERSIONS.len() - 1];
    for node in [&new, &old] {
        let refusal = node.finalize_upgrade().await.unwrap_err().to_string();
        assert!(
            refusal.ends_with("first upgrade node old, worker idle"),
            "{refusal}"
        );
        let refusal = node.require_version(latest, "X").await.unwrap_err().to_string();
        assert!(refusal.ends_with("run ADMIN FINALIZE UPGRADE"), "{refusal}");
    }
    old.shutdown().await;
    worker.shutdown().await;
    let other = t.node("other").await;
    assert_eq!(version(&other).await, OLDEST.number);

    let (first, second) = futures::join!(new.finalize_upgrade(), other.finalize_upgrade());
    for status in [first.unwrap(), second.unwrap()] {
        assert_eq!((status.version, status.is_pending()), (newest(), false));
    }
    other.require_version(latest, "X").await.unwrap();
    assert!(older_node(&t, "late", NodeRole::Sql).await.is_err());
}

#[tokio::test]
async fn older_node_that_joins_after_the_check_prevents_the_upgrade() {
    let (t, new) = pending_upgrade().await;
    let announcement = new.announce_version(newest()).await.unwrap();
    let _old = older_node(&t, "old", NodeRole::Worker).await.unwrap();
    new.raise_version(newest(), announcement).await.unwrap();
    assert_eq!(version(&new).await, OLDEST.number);
}

#[tokio::test]
async fn new_node_that_joins_after_the_check_does_not_prevent_the_upgrade() {
    let (t, new) = pending_upgrade().await;
    let announcement = new.announce_version(newest()).await.unwrap();
    let _other = t.node("other").await;
    new.raise_version(newest(), announcement).await.unwrap();
    assert_eq!(version(&new).await, newest());
}

#[tokio::test]
async fn message_names_a_limited_number_of_older_members() {
    let (t, new) = pending_upgrade().await;
    let mut workers = Vec::new();
    for number in 10..22 {
        workers.push(
            older_node(&t, &number.to_string(), NodeRole::Worker)
                .await
                .unwrap(),
        );
    }
    let refusal = new.finalize_upgrade().await.unwrap_err().to_string();
    assert!(refusal.ends_with("worker 18, worker 19 and 2 more"), "{refusal}");
}
