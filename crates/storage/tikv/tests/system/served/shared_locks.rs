//! Tests shared locks and early releases across nodes, with dead nodes and with spills. These tests also run
//! on a real TiKV.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::memory::MemoryTracker;
use ilmenite_proto::kvrpcpb::{self, Context, Op};
use ilmenite_proto::pdpb::{self, pd_client::PdClient};
use ilmenite_proto::tikvpb::tikv_client::TikvClient;
use ilmenite_storage_testing::conformance::locker::{TestLocker, assert_free, increment_concurrently};
use ilmenite_storage_testing::conformance::{b, ingest, write};
use ilmenite_store::LockKind::{BlindWrite, Exclusive, Shared};
use ilmenite_store::{
    Check, CommitOptions, Error, KeyRange, SpillDir, StoreRef, Timestamp, Transaction, TxnMode,
};
use ilmenite_tikv::{TikvOptions, TikvStore};
use tonic::transport::Channel;

use crate::served::support::{RestartableStoreServer, encode, for_rules, options};

struct TestCluster {
    url: String,
    _server: Option<RestartableStoreServer>,
}

impl TestCluster {
    async fn start() -> (Self, StoreRef) {
        let (_server, store) = for_rules().await;
        assert!(store.has_shared_locks());
        let url = match &_server {
            Some(server) => format!("tikv://{}", server.address()),
            None => std::env::var("ILMENITE_TEST_STORE").unwrap(),
        };
        (TestCluster { url, _server }, store)
    }

    async fn node(&self, options: TikvOptions) -> StoreRef {
        Arc::new(TikvStore::connect(&self.url, options).await.unwrap())
    }

    /// Returns a client and a context for raw requests to the region of `key`.
    async fn region_of(&self, key: &str) -> (TikvClient<Channel>, Option<Context>) {
        let mut pd = PdClient::connect(self.url.replace("tikv:", "http:"))
            .await
            .unwrap();
        let members = pd.get_members(pdpb::GetMembersRequest::default()).await.unwrap();
        let cluster_id = members.into_inner().header.unwrap().cluster_id;
        let header = || {
            Some(pdpb::RequestHeader {
                cluster_id,
                ..Default::default()
            })
        };
        let request = pdpb::GetRegionRequest {
            header: header(),
            region_key: encode(key.as_bytes()),
        };
        let found = pd.get_region(request).await.unwrap().into_inner();
        let (region, leader) = (found.region.unwrap(), found.leader.unwrap());
        let request = pdpb::GetStoreRequest {
            header: header(),
            store_id: leader.store_id,
        };
        let store = pd.get_store(request).await.unwrap().into_inner().store.unwrap();
        let context = Context {
            region_id: region.id,
            region_epoch: region.region_epoch,
            peer: Some(leader),
            ..Context::default()
        };
        let client = TikvClient::connect(format!("http://{}", store.address)).await;
        (client.unwrap(), Some(context))
    }

    async fn prewrite(&self, start_ts: Timestamp, key: &str, primary: &str) {
        let (mut client, context) = self.region_of(key).await;
        let request = kvrpcpb::PrewriteRequest {
            context,
            mutations: vec![kvrpcpb::Mutation {
                op: Op::Put as i32,
                key: b(key),
                value: b("1"),
                ..Default::default()
            }],
            primary_lock: b(primary),
            start_version: start_ts.0,
            lock_ttl: 60_000,
            ..Default::default()
        };
        let answer = client.kv_prewrite(request).await.unwrap().into_inner();
        assert!(
            answer.region_error.is_none() && answer.errors.is_empty(),
            "{answer:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_is_resolved_although_its_primary_key_has_a_shared_lock() {
    let (cluster, s) = TestCluster::start().await;
    let reader = TestLocker::begin(&s).await;
    let (committed, undecided) = (s.timestamp().await.unwrap(), s.timestamp().await.unwrap());
    cluster.prewrite(committed, "pA1", "pA1").await;
    cluster.prewrite(committed, "pA2", "pA1").await;
    cluster.prewrite(undecided, "pA3", "pA1").await;
    assert_eq!(reader.blocked_keys("pA", "pB").await.unwrap(), ["pA1", "pA3"]);
    let (mut client, context) = cluster.region_of("pA1").await;
    let ts = s.timestamp().await.unwrap();
    let request = kvrpcpb::CommitRequest {
        context,
        start_version: committed.0,
        keys: vec![b("pA1")],
        commit_version: ts.0,
        ..Default::default()
    };
    client.kv_commit(request).await.unwrap();
    reader.try_lock(Shared, &["pA1"]).await.unwrap();
    assert_eq!(s.get(b"pA2", ts).await.unwrap(), Some(b("1")));
    assert_eq!(s.get(b"pA3", ts).await.unwrap(), None);
    assert_eq!(reader.blocked_keys("pA", "pB").await, None);
    reader.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_locks_of_a_frozen_node_expire_and_its_transactions_fail() {
    let (cluster, s) = TestCluster::start().await;
    let frozen = TikvOptions {
        lock_ttl: Duration::from_millis(500),
        heartbeat_interval: Duration::from_secs(3600),
        ..options()
    };
    let frozen = cluster.node(frozen).await;
    let prewritten_over = TestLocker::holding(&frozen, Shared, &["m"]).await;
    let reader = TestLocker::holding(&frozen, Shared, &["a"]).await;
    let upgrader = TestLocker::holding(&frozen, Shared, &["a"]).await;
    let live = TestLocker::holding(&s, Shared, &["a"]).await;
    live.lock(Exclusive, "a").await.unwrap();
    live.commit(&[("a", "1")]).await.unwrap();
    write(&*s, &[("m", Some("1"))]).await;
    for (txn, outcome) in [
        (
            &prewritten_over,
            prewritten_over.commit(&[("z", "1")]).await.map(drop),
        ),
        (&reader, reader.commit(&[]).await.map(drop)),
        (&upgrader, upgrader.lock(Exclusive, "a").await.map(drop)),
    ] {
        assert!(matches!(outcome, Err(Error::LocksLost(_))), "{outcome:?}");
        txn.end().await;
    }
    let last = TestLocker::begin(&s).await;
    assert_eq!(last.lock(Exclusive, "z").await.unwrap(), None);
    last.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_outlive_their_ttl_after_the_first_lock_is_released() {
    let (cluster, s) = TestCluster::start().await;
    let lock_ttl = Duration::from_secs(3);
    let hasty = TikvOptions {
        lock_ttl,
        heartbeat_interval: Duration::from_millis(100),
        ..options()
    };
    let holder = TestLocker::holding(&cluster.node(hasty).await, Exclusive, &["a", "m"]).await;
    holder.try_lock(Shared, &["z"]).await.unwrap();
    holder.unlock("a").await;
    let other = TestLocker::holding(&s, Shared, &["a"]).await;
    tokio::time::sleep(lock_ttl + Duration::from_millis(200)).await;
    other.assert_blocked(Exclusive, "m", &holder).await;
    other.assert_blocked(Exclusive, "z", &holder).await;
    holder.commit(&[("m", "1")]).await.unwrap();
    other.try_lock(Exclusive, &["m", "z"]).await.unwrap();
    other.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn increments_from_several_nodes_lose_no_update() {
    for kind in [Exclusive, Shared] {
        let (cluster, s) = TestCluster::start().await;
        let nodes = [s, cluster.node(options()).await, cluster.node(options()).await];
        increment_concurrently(&nodes, kind).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_finds_its_shared_locks_across_pages_of_holders() {
    let (_cluster, s) = TestCluster::start().await;
    let names = Vec::from_iter((0..400).map(|number| format!("pA{number:04}")));
    let keys = Vec::from_iter(names.iter().map(String::as_str));
    let mut holders = Vec::new();
    for _ in 0..3 {
        holders.push(TestLocker::holding(&s, Shared, &keys).await);
    }
    for holder in holders.iter().rev() {
        holder.commit(&[("z", "1")]).await.unwrap();
    }
    assert_free(&s, &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn spilled_locks_keep_their_kinds() {
    let (_cluster, s) = TestCluster::start().await;
    let snapshot = s.ingest_timestamp().await.unwrap();
    let mut txn = Transaction::begin(&s, TxnMode::Pessimistic).await.unwrap();
    txn.count_memory(&Arc::new(MemoryTracker::default()));
    txn.allow_spilling(&SpillDir::new(std::env::temp_dir(), None, None), 512 << 10);
    let many = |prefix: &str| Vec::from_iter((0..900).map(|number| b(format!("{prefix}{number:03}"))));
    for (kind, keys) in [
        (BlindWrite, many("pA0")),
        (Shared, many("pA1")),
        (Exclusive, vec![b("pA1001")]),
        (Shared, many("pA2")),
        (Exclusive, vec![b("z")]),
    ] {
        txn.lock_as(kind, keys, Timestamp::MAX, Duration::ZERO)
            .await
            .unwrap();
    }
    txn.locker().unlock(&[b("z"), b("pA1001")]).await.unwrap();
    assert_free(&s, &["z"]).await;
    let listed = s.keys_leaving_lock_records(txn.start_ts()).unwrap();
    assert_eq!(Vec::from_iter(listed.map(Result::unwrap)), ["pA1001"]);
    let ingested = [("pA0000", "1"), ("pA0002", "1"), ("pA1000", "1")];
    ingest(&*s, KeyRange::prefix(b"pA"), snapshot, &ingested).await;
    let written = ["pA0001", "pA1001", "pA1002"];
    for key in written {
        txn.put(b(key), b("1"), Check::None).unwrap();
    }
    let ts = txn.commit(CommitOptions::default()).await.unwrap();
    for key in written.into_iter().chain(ingested.map(|(key, _)| key)) {
        assert_eq!(s.get(key.as_bytes(), ts).await.unwrap(), Some(b("1")), "{key}");
        assert_free(&s, &[key, "pA2899"]).await;
    }
}
