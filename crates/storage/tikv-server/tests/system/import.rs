//! Tests SST import, the region splits that precede it, and range deletion.

use crate::support::*;
use ilmenite_proto::ilmenitepb::{self, chaos_request::Action as Chaos};
use ilmenite_proto::import_sstpb::SstMeta;
use ilmenite_proto::kvrpcpb::*;
use ilmenite_proto::pdpb;

/// Invalid files are rejected with a gRPC error status, as in TiKV.
#[tokio::test(flavor = "multi_thread")]
async fn invalid_import_files_are_rejected() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    let ts = c.ts().await;
    let region = c.context(b"k").await.expect("a context");
    let meta = SstMeta {
        uuid: vec![1; 16].into(),
        region_id: region.region_id,
        region_epoch: region.region_epoch,
        ..Default::default()
    };
    let nowhere = SstMeta {
        region_id: 999_999,
        ..meta.clone()
    };
    let before = SstMeta {
        region_epoch: Some(Default::default()),
        ..meta.clone()
    };
    let pair = [("k", "1")];
    for (meta, ts, pairs, expected) in [
        (&meta, 0, &pair[..], "commit_ts is 0"),
        (&meta, ts, &[], "without pairs"),
        (&nowhere, ts, &pair, "RequestTooOld"),
        (&before, ts, &pair, "RequestTooOld"),
    ] {
        let refused = send_file(&c, meta.clone(), ts, pairs).await.expect_err(expected);
        assert!(refused.message().contains(expected), "{expected}: {refused}");
    }
    // Clients send an ingest without files to probe whether the call is supported.
    assert_eq!(ingest(&c, Some(region), Vec::new()).await.error, None);
    assert_eq!(c.value("k", c.ts().await).await, None);
}

/// Before an ingest, a client splits regions at raw keys, receives the resulting regions, and asks PD to
/// scatter them.
#[tokio::test(flavor = "multi_thread")]
async fn regions_are_split_and_scattered_on_request() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    let request = SplitRegionRequest {
        context: c.context(b"k").await,
        split_keys: vec![b("h"), b("p")],
        ..Default::default()
    };
    let split =
        c.kv.clone()
            .split_region(request)
            .await
            .expect("splits")
            .into_inner();
    assert_eq!(split.region_error, None);
    let starts: Vec<&[u8]> = split.regions.iter().map(|region| &region.start_key[..]).collect();
    assert_eq!(starts, [&b""[..], &encoded(b"h"), &encoded(b"p")]);
    let mut pd = c.pd.clone();
    let scatter = pdpb::ScatterRegionRequest {
        header: c.header(),
        regions_id: split.regions.iter().map(|region| region.id).collect(),
        ..Default::default()
    };
    let scattered = pd.scatter_region(scatter).await.expect("answers").into_inner();
    assert_eq!(scattered.finished_percentage, 100);
    let operator = pdpb::GetOperatorRequest {
        header: c.header(),
        region_id: split.regions[0].id,
    };
    let operator = pd.get_operator(operator).await.expect("answers").into_inner();
    assert_eq!(operator.status(), pdpb::OperatorStatus::Success);
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_pairs_do_not_hide_newer_versions() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    let s = c.ts().await;
    let keys: Vec<String> = (0..4).map(|i| format!("k{i}")).collect();
    c.write(&[(&keys[1], Some("newer")), (&keys[2], None)]).await;
    let pairs: Vec<(&str, &str)> = keys.iter().map(|k| (k.as_str(), "imported")).collect();
    for round in 0..2 {
        let (context, metas) = write_file(&c, round, s, &pairs).await;
        if round == 0 {
            assert_eq!(
                c.value("k0", c.ts().await).await,
                None,
                "not before it is ingested"
            );
        }
        assert_eq!(ingest(&c, context.clone(), metas.clone()).await.error, None);
        let now = c.ts().await;
        assert_eq!(c.value("k0", s).await.as_deref(), Some("imported"));
        assert_eq!(c.value("k0", s - 1).await, None);
        assert_eq!(c.value("k1", now).await.as_deref(), Some("newer"));
        assert_eq!(c.value("k1", s).await.as_deref(), Some("imported"));
        assert_eq!(c.value("k2", now).await, None);
        let again = ingest(&c, context, metas)
            .await
            .error
            .expect("it is not there any more");
        assert!(again.stale_command.is_some());
    }
    // The ingest is rejected if the region changed after the file was written.
    let (context, metas) = write_file(&c, 9, s, &pairs).await;
    let key = encoded(b"k2");
    let action = Some(Chaos::SplitRegion(ilmenitepb::SplitRegion { key }));
    let split = ilmenitepb::ChaosRequest { action };
    c.chaos.clone().chaos(split).await.expect("splits");
    assert!(
        ingest(&c, context, metas)
            .await
            .error
            .expect("refused")
            .epoch_not_match
            .is_some()
    );

    let request = DeleteRangeRequest {
        context: c.context(b"k0").await,
        start_key: b("k0"),
        end_key: b("k2"),
        notify_only: false,
    };
    let open = c.ts().await;
    c.prewrite(prewrite(open, &[("k1", Some("x"))])).await;
    let deleted =
        c.kv.clone()
            .kv_delete_range(request)
            .await
            .expect("deletes")
            .into_inner();
    assert_eq!((deleted.region_error, deleted.error.as_str()), (None, ""));
    let now = c.ts().await;
    assert_eq!((c.value("k0", now).await, c.value("k1", now).await), (None, None));
    assert_eq!(c.value("k3", now).await.as_deref(), Some("imported"));
    let request = UnsafeDestroyRangeRequest {
        context: None,
        start_key: b("k"),
        end_key: b("l"),
    };
    let destroyed =
        c.kv.clone()
            .unsafe_destroy_range(request)
            .await
            .expect("destroys")
            .into_inner();
    assert_eq!(destroyed.error, "");
    assert_eq!(c.value("k3", now).await, None);
}
