//! Tests the change feed under region changes, restarts, abandoned locks and large transactions. The tests
//! that use `for_rules` also run on a real TiKV.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_base::memory::MemoryTracker;
use ilmenite_codec::memcomparable::encode_bytes;
use ilmenite_proto::cdcpb::change_data_client::ChangeDataClient;
use ilmenite_proto::cdcpb::change_data_request::{Register, Request};
use ilmenite_proto::cdcpb::event::{Event, LogType};
use ilmenite_proto::cdcpb::{ChangeDataEvent, ChangeDataRequest, ExtraOp, Header};
use ilmenite_proto::kvrpcpb::{CommitRequest, Context, Mutation, PrewriteRequest, SplitRegionRequest};
use ilmenite_proto::pdpb::pd_client::PdClient;
use ilmenite_proto::pdpb::{GetMembersRequest, GetRegionRequest, GetStoreRequest, RequestHeader};
use ilmenite_proto::tikvpb::tikv_client::TikvClient;
use ilmenite_storage_testing::conformance::changes::{CheckedFeed, change, feed_request};
use ilmenite_storage_testing::conformance::{b, ingest, write};
use ilmenite_store::{
    Check, CommitOptions, Error, KeyChange, KeyRange, SpillDir, Store, StoreRef, Timestamp, Transaction,
    TxnMode,
};
use ilmenite_testkit::by_tier;
use ilmenite_tikv::TikvOptions;
use tokio_stream::StreamExt;
use tonic::Streaming;
use tonic::transport::Channel;

use crate::served::support::{RestartableStoreServer, for_rules, options};

const LONG_TTL_MS: u64 = 600_000;

fn encoded(raw: &str) -> Bytes {
    let mut out = Vec::new();
    encode_bytes(raw.as_bytes(), &mut out);
    out.into()
}

async fn connect(address: &str) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{address}")).unwrap();
    endpoint.connect().await.unwrap()
}

/// A client that sends protocol requests to the leader of one region.
struct RegionClient {
    cluster_id: u64,
    context: Context,
    channel: Channel,
}

impl RegionClient {
    async fn of(served: Option<&RestartableStoreServer>, key: &str) -> RegionClient {
        let url = std::env::var("ILMENITE_TEST_STORE").unwrap_or_default();
        let listed = url.trim_start_matches("tikv://").split(',').next().unwrap();
        let mut pd = PdClient::new(connect(served.map_or(listed, |served| served.address())).await);
        let members = pd
            .get_members(GetMembersRequest::default())
            .await
            .unwrap()
            .into_inner();
        let cluster_id = members.header.unwrap().cluster_id;
        let mut pd = match served {
            Some(_) => pd,
            None => PdClient::connect(members.leader.unwrap().client_urls.remove(0))
                .await
                .unwrap(),
        };
        let header = Some(RequestHeader {
            cluster_id,
            ..Default::default()
        });
        let request = GetRegionRequest {
            header: header.clone(),
            region_key: encoded(key),
        };
        let found = pd.get_region(request).await.unwrap().into_inner();
        let (region, store_id) = (found.region.unwrap(), found.leader.unwrap().store_id);
        let store = pd.get_store(GetStoreRequest { header, store_id }).await.unwrap();
        RegionClient {
            cluster_id,
            context: Context {
                region_id: region.id,
                region_epoch: region.region_epoch,
                peer: found.leader,
                ..Default::default()
            },
            channel: connect(&store.into_inner().store.unwrap().address).await,
        }
    }

    /// Locks the keys for a transaction that sends no heartbeats. The first key is the primary.
    async fn prewrite(&self, start_ts: Timestamp, keys: &[&str], lock_ttl: u64) {
        let put = |key: &&str| Mutation {
            key: b(key),
            value: b("raw"),
            ..Default::default()
        };
        let request = PrewriteRequest {
            context: Some(self.context.clone()),
            mutations: keys.iter().map(put).collect(),
            primary_lock: b(keys[0]),
            start_version: start_ts.0,
            lock_ttl,
            ..Default::default()
        };
        let answer = TikvClient::new(self.channel.clone()).kv_prewrite(request).await;
        let answer = answer.unwrap().into_inner();
        assert!(
            answer.region_error.is_none() && answer.errors.is_empty(),
            "{answer:?}"
        );
    }

    async fn commit(&self, start_ts: Timestamp, commit_ts: Timestamp, key: &str) {
        let request = CommitRequest {
            context: Some(self.context.clone()),
            start_version: start_ts.0,
            commit_version: commit_ts.0,
            keys: vec![b(key)],
            ..Default::default()
        };
        let answer = TikvClient::new(self.channel.clone()).kv_commit(request).await;
        let answer = answer.unwrap().into_inner();
        assert!(
            answer.region_error.is_none() && answer.error.is_none(),
            "{answer:?}"
        );
    }

    async fn split(&self, key: &str) {
        let request = SplitRegionRequest {
            context: Some(self.context.clone()),
            split_keys: vec![b(key)],
            ..Default::default()
        };
        let answer = TikvClient::new(self.channel.clone()).split_region(request).await;
        assert_eq!(answer.unwrap().into_inner().region_error, None);
    }

    async fn register(&self, range: [&str; 2], after: Timestamp) -> Streaming<ChangeDataEvent> {
        let request = ChangeDataRequest {
            header: Some(Header {
                cluster_id: self.cluster_id,
                ticdc_version: "8.5.0".into(),
            }),
            region_id: self.context.region_id,
            region_epoch: self.context.region_epoch,
            checkpoint_ts: after.0,
            start_key: encoded(range[0]),
            end_key: encoded(range[1]),
            request_id: 1,
            extra_op: ExtraOp::ReadOldValue.into(),
            request: Some(Request::Register(Register {})),
        };
        let requests = tokio_stream::once(request).chain(tokio_stream::pending());
        let events = ChangeDataClient::new(self.channel.clone())
            .event_feed(requests)
            .await;
        events.unwrap().into_inner()
    }
}

/// Returns the descriptions of a stream's rows and errors, up to the first one that starts with `last`.
async fn events_until(events: &mut Streaming<ChangeDataEvent>, last: &str) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    while !found.iter().any(|event| event.starts_with(last)) {
        let message = tokio::time::timeout(Duration::from_secs(120), events.message()).await;
        for event in message.unwrap().unwrap().unwrap().events {
            match event.event.unwrap() {
                Event::Error(error) if error.epoch_not_match.is_some() => found.push("epoch".into()),
                Event::Error(error) if error.cluster_id_mismatch.is_some() => found.push("cluster".into()),
                Event::Error(error) => panic!("{error:?}"),
                Event::Entries(rows) => found.extend(rows.entries.iter().map(|row| {
                    let [key, old, new] = [&row.key, &row.old_value, &row.value].map(|of| of.escape_ascii());
                    match row.r#type() {
                        kind @ (LogType::Initialized | LogType::Commit) => format!("{kind:?} {key}."),
                        _ if row.start_ts == row.commit_ts => format!("Ingested {key}"),
                        kind => format!("{kind:?} {key} {old}>{new}"),
                    }
                })),
            }
        }
    }
    found
}

/// Returns a key prefix at which no earlier run on the same cluster has split a region.
fn fresh_prefix(ts: Timestamp) -> String {
    format!("a{ts}")
}

#[tokio::test(flavor = "multi_thread")]
async fn service_sends_rows_and_errors_as_tikv_does() {
    let (served, s) = for_rules().await;
    let start = s.timestamp().await.unwrap();
    let [one, two, three, end] = ["1", "2", "3", "4"].map(|n| fresh_prefix(start) + n);
    write(&*s, &[(&one, Some("x"))]).await;
    write(&*s, &[(&one, Some("y"))]).await;
    let at = s.ingest_timestamp().await.unwrap();
    ingest(&*s, KeyRange::point(two.as_str()), at, &[(&two, "z")]).await;

    let mut region = RegionClient::of(served.as_ref(), &one).await;
    let mut events = region.register([&one, &end], start).await;
    let expected = [
        format!("Committed {one} x>y"),
        format!("Committed {one} >x"),
        format!("Ingested {two}"),
        "Initialized .".into(),
    ];
    assert_eq!(events_until(&mut events, "Initialized").await, expected);
    write(&*s, &[(&one, None)]).await;
    let start_ts = s.timestamp().await.unwrap();
    region.prewrite(start_ts, &[&two], LONG_TTL_MS).await;
    region.commit(start_ts, s.timestamp().await.unwrap(), &two).await;
    let expected = [
        format!("Committed {one} y>"),
        format!("Prewrite {two} z>raw"),
        format!("Commit {two}."),
    ];
    assert_eq!(events_until(&mut events, "Commit ").await, expected);

    region.split(&three).await;
    assert_eq!(events_until(&mut events, "").await, ["epoch"]);
    region.cluster_id += 1;
    let mut events = region.register([&one, &end], start).await;
    assert_eq!(events_until(&mut events, "").await, ["cluster"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn feed_resolves_abandoned_locks_and_omits_backfill_transactions() {
    let (served, s) = for_rules().await;
    let start = s.timestamp().await.unwrap();
    let mut live = CheckedFeed::open(&*s, start).await;
    live.read_to(s.timestamp().await.unwrap()).await;
    let mut region = RegionClient::of(served.as_ref(), "a0").await;
    region.context.txn_source = 1 << 8;
    let at = s.ingest_timestamp().await.unwrap();
    region.prewrite(at.prev(), &["a0"], LONG_TTL_MS).await;
    region.commit(at.prev(), at, "a0").await;

    region.context.txn_source = 0;
    let committed = s.timestamp().await.unwrap();
    region.prewrite(committed, &["a01", "a02"], LONG_TTL_MS).await;
    let commit_ts = s.timestamp().await.unwrap();
    region.commit(committed, commit_ts, "a01").await;
    region.prewrite(s.timestamp().await.unwrap(), &["a03"], 1).await;

    let expected = [(
        commit_ts,
        ["a01", "a02"].map(|key| change(key, None, Some("raw"))).to_vec(),
    )];
    let end = s.timestamp().await.unwrap();
    let mut late = CheckedFeed::open(&*s, start).await;
    assert_eq!(live.read_to(end).await, expected);
    assert_eq!(late.read_to(end).await, expected);
}

/// Sets both keys to `round` and returns the commit as a feed must report it.
async fn advance(s: &StoreRef, keys: [&str; 2], round: usize) -> (Timestamp, Vec<KeyChange>) {
    let (old, new) = (round.checked_sub(1).map(|old| old.to_string()), round.to_string());
    let commit_ts = write(&**s, &keys.map(|key| (key, Some(new.as_str())))).await;
    (
        commit_ts,
        keys.map(|key| change(key, old.as_deref(), Some(&new))).to_vec(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn feed_follows_splits() {
    let (served, s) = for_rules().await;
    let start = s.timestamp().await.unwrap();
    let key = |n: usize| format!("{}{n}", fresh_prefix(start));
    let mut feed = CheckedFeed::open(&*s, start).await;
    let mut expected = Vec::new();
    for round in 0..4 {
        expected.push(advance(&s, [&key(0), &key(9)], round).await);
        // PD learns of the previous split only after a moment.
        let at = key(8 - round);
        let region = loop {
            let region = RegionClient::of(served.as_ref(), &at).await;
            let regions = s.regions(&KeyRange::new(key(0), key(9))).await.unwrap();
            if regions.len() > round && regions[0].id == region.context.region_id {
                break region;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        region.split(&at).await;
    }
    assert_eq!(feed.read_to(s.timestamp().await.unwrap()).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn feed_follows_merges_leader_changes_and_restarts() {
    let mut served = RestartableStoreServer::start().await;
    let s = served.connect().await;
    let mut feed = CheckedFeed::open(&*s, s.timestamp().await.unwrap()).await;
    let (mut expected, mut found, mut halves) = (Vec::new(), Vec::new(), (0, 0));
    for round in 0..12 {
        expected.push(advance(&s, ["pA1", "pB1"], round).await);
        match round % 4 {
            0 => {
                let right = served.split("pB").await;
                halves = (
                    RegionClient::of(Some(&served), "pA1").await.context.region_id,
                    right,
                );
            }
            1 => served.lead(halves.1, 2 + round as u64 / 4 % 2).await,
            2 if round == 6 => served.restart(Duration::ZERO).await,
            2 => found.extend(feed.read_to(s.timestamp().await.unwrap()).await),
            _ => served.chaos().await.merge(halves.0, halves.1).await.unwrap(),
        }
    }
    found.extend(feed.read_to(s.timestamp().await.unwrap()).await);
    assert_eq!(found, expected);
}

/// In the long tier, the transaction exceeds the memory for both prewrites and sorting.
#[tokio::test(flavor = "multi_thread")]
async fn feed_reports_a_spilled_transaction() {
    let (_served, s) = for_rules().await;
    let mut feed = CheckedFeed::open(&*s, s.timestamp().await.unwrap()).await;
    feed.read_to(s.timestamp().await.unwrap()).await;
    let mut txn = Transaction::begin(&s, TxnMode::Optimistic).await.unwrap();
    txn.count_memory(&Arc::new(MemoryTracker::default()));
    txn.allow_spilling(&SpillDir::new(std::env::temp_dir(), None, None), 512 << 10);
    let (value, mut expected) = ("v".repeat(8 << 10), Vec::new());
    for number in 0..by_tier(100, 5000) {
        let key = format!("pA{number:04}");
        txn.put(b(&key), b(&value), Check::Unchanged).unwrap();
        txn.spill_large().await.unwrap();
        expected.push(change(&key, None, Some(&value)));
    }
    let commit = txn.commit(CommitOptions::default());
    let read = async {
        loop {
            if let Some(commit) = feed.next_commit().await {
                return commit;
            }
        }
    };
    let (commit_ts, found) = tokio::join!(commit, tokio::time::timeout(Duration::from_secs(300), read));
    assert!(found.unwrap() == (commit_ts.unwrap(), expected));
}

#[tokio::test(flavor = "multi_thread")]
async fn feed_below_the_safe_point_is_refused() {
    let served = RestartableStoreServer::start().await;
    let options = TikvOptions {
        gc_life_time: Duration::ZERO,
        ..options()
    };
    let s = served.connect_with(options).await;
    let old = Timestamp::from_millis(s.timestamp().await.unwrap().millis() - 3_600_000);
    assert!(
        s.run_gc()
            .await
            .unwrap()
            .is_some_and(|safe_point| safe_point > old)
    );
    assert!(matches!(
        s.changes(feed_request(old)).await,
        Err(Error::SnapshotTooOld { .. })
    ));
}
