//! Tests region handling and the PD service.

use std::time::Duration;

use crate::support::*;
use ilmenite_codec::key::{HandleRef, record_key};
use ilmenite_proto::ilmenitepb::{self, chaos_request::Action as Chaos};
use ilmenite_proto::kvrpcpb::*;
use ilmenite_proto::pdpb;
use ilmenite_store::{Check, CommitOptions, StoreRef, Transaction, TxnMode};
use ilmenite_tikv_server::ServerOptions;

fn chaos(action: Chaos) -> ilmenitepb::ChaosRequest {
    ilmenitepb::ChaosRequest { action: Some(action) }
}

fn bounds(regions: &[pdpb::Region]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let bounds = |r: &pdpb::Region| {
        let r = r.region.as_ref().expect("a region");
        (r.start_key.to_vec(), r.end_key.to_vec())
    };
    regions.iter().map(bounds).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_validated_against_their_regions() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    let old = c.context(b"m").await;
    let request = SplitRegionRequest {
        context: old.clone(),
        split_keys: vec![b("h"), b("p")],
        is_raw_kv: false,
    };
    let made =
        c.kv.clone()
            .split_region(request)
            .await
            .expect("splits")
            .into_inner();
    assert_eq!((made.region_error, made.regions.len()), (None, 3));
    // The rightmost region keeps the original ID.
    assert_eq!(made.regions[2].id, old.as_ref().expect("a context").region_id);
    let all = c.all_regions().await;
    let (h, p) = (encoded(b"h").to_vec(), encoded(b"p").to_vec());
    assert_eq!(
        bounds(&all),
        [(vec![], h.clone()), (h.clone(), p.clone()), (p, vec![])]
    );

    let get = |context, key: &str| {
        let request = GetRequest {
            context,
            key: b(key),
            version: u64::MAX,
        };
        let mut kv = c.kv.clone();
        async move { kv.kv_get(request).await.expect("answers").into_inner() }
    };
    let stale = get(old.clone(), "m").await.region_error.expect("an old epoch");
    let current = stale.epoch_not_match.expect("says so").current_regions;
    assert!(
        current.iter().any(|r| r.start_key == h),
        "with the region that has the key now"
    );
    let here = c.context(b"m").await.expect("a context");
    let error = get(Some(here.clone()), "z")
        .await
        .region_error
        .expect("another's key");
    assert_eq!(
        error.key_not_in_region.expect("says so").region_id,
        here.region_id
    );
    let nowhere = Context {
        region_id: 4711,
        ..here.clone()
    };
    assert!(
        get(Some(nowhere), "m")
            .await
            .region_error
            .expect("unknown")
            .region_not_found
            .is_some()
    );
    let elsewhere = Context {
        peer: None,
        ..here.clone()
    };
    assert!(
        get(Some(elsewhere), "m")
            .await
            .region_error
            .expect("elsewhere")
            .store_not_match
            .is_some()
    );

    let moved = c
        .chaos
        .clone()
        .chaos(chaos(Chaos::TransferLeader(ilmenitepb::TransferLeader {
            region_id: here.region_id,
            store_id: 3,
        })))
        .await
        .expect("moves")
        .into_inner();
    assert_eq!(moved.regions.len(), 1);
    let error = get(Some(here.clone()), "m")
        .await
        .region_error
        .expect("no leader");
    let leader = error.not_leader.expect("says so").leader.expect("and who is");
    assert_eq!(leader.store_id, 3);
    let there = Context {
        peer: Some(leader),
        ..here
    };
    assert_eq!(get(Some(there), "m").await.region_error, None);
    assert_eq!(c.region(b"m").await.1, leader);

    // Merge two regions, and check that the regions survive a restart.
    let ids: Vec<u64> = all
        .iter()
        .map(|r| r.region.as_ref().expect("a region").id)
        .collect();
    let merged = c
        .chaos
        .clone()
        .chaos(chaos(Chaos::MergeRegions(ilmenitepb::MergeRegions {
            source_region_id: ids[0],
            target_region_id: ids[1],
        })))
        .await
        .expect("merges")
        .into_inner();
    assert_eq!(
        (merged.regions[0].id, merged.regions[0].start_key.len()),
        (ids[1], 0)
    );
    let before = c.all_regions().await;
    assert_eq!(before.len(), 2);
    let id = c.cluster_id;
    let served = served.reopen().await;
    let c = served.client().await;
    assert_eq!(c.cluster_id, id);
    assert_eq!(bounds(&c.all_regions().await), bounds(&before));
    let denied = TestStoreServer::open(
        &tempfile::tempdir().expect("a directory").path().join("db"),
        ServerOptions {
            testing: false,
            ..server_options()
        },
    )
    .await;
    let mut asks = denied.client().await.chaos;
    let refused = asks.chaos(chaos(Chaos::ClearFaults(Default::default())));
    assert_eq!(
        refused.await.expect_err("refused").code(),
        tonic::Code::PermissionDenied
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pd_serves_stores_timestamps_regions_and_ids() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    let stranger = pdpb::GetStoreRequest {
        header: None,
        store_id: 1,
    };
    let refused =
        c.pd.clone()
            .get_store(stranger)
            .await
            .expect_err("another cluster's");
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
    let header = c.header();
    let mut pd = c.pd.clone();
    let stores = pd.get_all_stores(pdpb::GetAllStoresRequest {
        header: header.clone(),
        ..Default::default()
    });
    let stores = stores.await.expect("stores").into_inner().stores;
    assert_eq!(stores.len(), 3);
    assert_eq!(stores[0].address, served.server.address().to_string());

    // The timestamps of one request share one physical millisecond and do not overlap with other requests.
    let first = c.timestamps(1).await;
    let many = c.timestamps(100_000).await;
    assert!((many - 99_999) > first && (many - 99_999) >> 18 == many >> 18);
    let more = c.timestamps(200_000).await;
    assert!(more - 199_999 > many && (more - 199_999) >> 18 == more >> 18);

    c.chaos
        .clone()
        .chaos(chaos(Chaos::SplitRegion(ilmenitepb::SplitRegion {
            key: encoded(b"m"),
        })))
        .await
        .expect("splits");
    let at = |key: &[u8]| pdpb::GetRegionRequest {
        header: header.clone(),
        region_key: encoded(key),
    };
    let before =
        c.pd.clone()
            .get_prev_region(at(b"m"))
            .await
            .expect("answers")
            .into_inner();
    assert_eq!(before.region.expect("a region").end_key, encoded(b"m"));
    let none =
        c.pd.clone()
            .get_prev_region(at(b"a"))
            .await
            .expect("answers")
            .into_inner();
    assert_eq!(none.region, None);
    let id = |n| pdpb::AllocIdRequest {
        header: header.clone(),
        count: n,
    };
    let one = c.pd.clone().alloc_id(id(1)).await.expect("an id").into_inner().id;
    let ten = c.pd.clone().alloc_id(id(10)).await.expect("ids").into_inner();
    assert_eq!((ten.count, ten.id), (10, one + 10));
}

/// While a fault makes PD unavailable, store calls still succeed. PD works again once the fault is cleared.
#[tokio::test(flavor = "multi_thread")]
async fn injected_fault_makes_only_pd_unavailable() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    let context = c.context(b"a").await;
    let away = |kind: ilmenitepb::FaultKind| ilmenitepb::Fault {
        kind: kind.into(),
        of_pd: true,
        duration_ms: 60_000,
        ..Default::default()
    };
    let mut trouble = c.chaos.clone();
    let late = chaos(Chaos::AddFault(away(ilmenitepb::FaultKind::Delay)));
    trouble.chaos(late).await.expect_err("PD is away or it is not");
    let fault = chaos(Chaos::AddFault(away(ilmenitepb::FaultKind::Unavailable)));
    let fault_id = trouble.chaos(fault).await.expect("a fault").into_inner().fault_id;
    let members = c.pd.clone().get_members(pdpb::GetMembersRequest::default()).await;
    assert_eq!(members.expect_err("away").code(), tonic::Code::Unavailable);
    let request = pdpb::TsoRequest {
        header: c.header(),
        count: 1,
        ..Default::default()
    };
    let answers =
        c.pd.clone()
            .tso(tokio_stream::once(request))
            .await
            .expect("a stream");
    let told = answers.into_inner().message().await;
    assert_eq!(told.expect_err("no timestamps").code(), tonic::Code::Unavailable);
    let request = GetRequest {
        context,
        key: b("a"),
        version: u64::MAX,
    };
    let got =
        c.kv.clone()
            .kv_get(request)
            .await
            .expect("stores are there")
            .into_inner();
    assert!(got.not_found && got.region_error.is_none());
    let clear = chaos(Chaos::ClearFaults(ilmenitepb::ClearFaults { fault_id }));
    assert_eq!(
        trouble.chaos(clear).await.expect("cleared").into_inner().struck,
        2
    );
    assert!(c.ts().await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn service_safe_points_limit_garbage_collection() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    let hold = |id: &'static str, ttl: i64, ts: u64| {
        let request = pdpb::UpdateServiceGcSafePointRequest {
            header: c.header(),
            service_id: b(id),
            ttl,
            safe_point: ts,
        };
        let mut pd = c.pd.clone();
        async move {
            pd.update_service_gc_safe_point(request)
                .await
                .expect("answers")
                .into_inner()
        }
    };
    c.write(&[("a", Some("1"))]).await;
    let old = c.ts().await;
    c.write(&[("a", Some("2"))]).await;
    let answer = hold("ddl/1", i64::MAX, old).await;
    assert!(answer.min_safe_point <= old, "it is set");
    let passing = hold("passing", 1, old).await;
    assert!(passing.min_safe_point <= old);
    let now = c.ts().await;
    let moved = pdpb::UpdateGcSafePointRequest {
        header: c.header(),
        safe_point: now,
    };
    let moved =
        c.pd.clone()
            .update_gc_safe_point(moved)
            .await
            .expect("moves")
            .into_inner();
    assert_eq!(moved.new_safe_point, now);
    // The service safe point survives a restart.
    let served = served.reopen().await;
    let c = served.client().await;
    served.store.run_gc().expect("collects");
    assert_eq!(c.value("a", old).await.as_deref(), Some("1"));
    let hold = |id: &'static str, ttl: i64, ts: u64| {
        let request = pdpb::UpdateServiceGcSafePointRequest {
            header: c.header(),
            service_id: b(id),
            ttl,
            safe_point: ts,
        };
        let mut pd = c.pd.clone();
        async move {
            pd.update_service_gc_safe_point(request)
                .await
                .expect("answers")
                .into_inner()
        }
    };
    let released = hold("ddl/1", 0, 0).await;
    assert!(released.ttl > 0);
    tokio::time::sleep(Duration::from_millis(1100)).await;
    served.store.run_gc().expect("collects");
    let error = c.get("a", old).await.error.expect("too old");
    assert!(error.abort.contains("garbage collection"), "{error:?}");
    let late = hold("late", i64::MAX, old).await;
    assert!(late.min_safe_point > old, "refused, and says so");
    let mut pd = c.pd.clone();
    let point = pd.get_gc_safe_point(pdpb::GetGcSafePointRequest { header: c.header() });
    assert_eq!(point.await.expect("answers").into_inner().safe_point, now);
    assert_eq!(c.value("a", c.ts().await).await.as_deref(), Some("2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn large_regions_are_split() {
    let temp = tempfile::tempdir().expect("a directory");
    let served = TestStoreServer::open(
        &temp.path().join("db"),
        ServerOptions {
            region_bytes: 1 << 20,
            split_interval: Duration::from_millis(50),
            ..server_options()
        },
    )
    .await;
    let c = served.client().await;
    let s = c.ts().await;
    // Generate incompressible values.
    let mut state = 1u64;
    let mut value = || {
        (0..1000)
            .map(|_| {
                state = state
                    .wrapping_mul(6364136223846793005)
                    .wrapping_add(1442695040888963407);
                char::from(b'!' + (state >> 33) as u8 % 90)
            })
            .collect::<String>()
    };
    let rows: Vec<(String, String)> = (0..8000).map(|i| (format!("r{i:06}"), value())).collect();
    let pairs: Vec<(&str, &str)> = rows.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
    let (context, metas) = write_file(&c, 1, s, &pairs).await;
    assert_eq!(ingest(&c, context, metas).await.error, None);
    for _ in 0..1200 {
        if c.all_regions().await.len() >= 4 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let regions = c.all_regions().await;
    assert!(regions.len() >= 4, "{} regions", regions.len());
    let all = bounds(&regions);
    assert!(all.windows(2).all(|w| w[0].1 == w[1].0), "contiguous");
    let mut count = 0;
    for region in &regions {
        let region = region.region.clone().expect("a region");
        let request = ScanRequest {
            context: Some(Context {
                region_id: region.id,
                region_epoch: region.region_epoch,
                peer: Some(region.peers[0]),
                ..Default::default()
            }),
            limit: 100_000,
            version: s,
            key_only: true,
            ..Default::default()
        };
        let answer = c.kv.clone().kv_scan(request).await.expect("scans").into_inner();
        assert_eq!(answer.region_error, None);
        count += answer.pairs.len();
    }
    assert_eq!(count, rows.len());
}

/// Each region's size must include only its own share of the memtable. If each region counted the whole
/// memtable, every region would look too large and splitting would never end.
#[tokio::test(flavor = "multi_thread")]
async fn memtable_rows_do_not_cause_endless_splits() {
    let temp = tempfile::tempdir().expect("a directory");
    let served = TestStoreServer::open(
        &temp.path().join("db"),
        ServerOptions {
            region_bytes: 1 << 20,
            split_interval: Duration::from_millis(20),
            ..server_options()
        },
    )
    .await;
    let c = served.client().await;
    let value = "v".repeat(1000);
    for begin in (0..8000).step_by(50) {
        let keys: Vec<String> = (begin..begin + 50).map(|i| format!("r{i:06}")).collect();
        let pairs: Vec<(&str, Option<&str>)> = keys.iter().map(|k| (k.as_str(), Some(&*value))).collect();
        // Retry if the region has just been split.
        for attempt in 0.. {
            let request = PrewriteRequest {
                try_one_pc: true,
                ..prewrite(c.ts().await, &pairs)
            };
            let answer = c.prewrite(request).await;
            assert_eq!(answer.errors, []);
            if answer.region_error.is_none() && answer.one_pc_commit_ts > 0 {
                break;
            }
            assert!(attempt < 50, "{answer:?}");
        }
    }
    // Wait until the number of regions stays the same for a second.
    let mut previous = 0;
    for seconds in 0.. {
        let regions = c.all_regions().await.len();
        assert!(regions <= 64 && seconds < 60, "{regions} regions of 8 MB");
        if regions >= 4 && regions == previous {
            break;
        }
        previous = regions;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn region_with_many_small_tables_is_split() {
    let temp = tempfile::tempdir().expect("a directory");
    let options = ServerOptions {
        split_interval: Duration::from_millis(20),
        ..server_options()
    };
    let served = TestStoreServer::open(&temp.path().join("db"), options).await;
    let c = served.client().await;
    let before = c.all_regions().await.len();
    let store: StoreRef = served.store.clone();
    let mut txn = Transaction::begin(&store, TxnMode::Optimistic).await.unwrap();
    for table in 1..=1000 {
        let key = record_key(table, HandleRef::Int(1));
        txn.put(key, "v", Check::None).unwrap();
    }
    txn.commit(CommitOptions::default()).await.unwrap();
    let began = std::time::Instant::now();
    while c.all_regions().await.len() < before + 3 {
        assert!(began.elapsed().as_secs() < 60, "the region was not split");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
