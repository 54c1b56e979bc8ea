//! Tests the errors that a store can return after it has executed a write.

use ilmenite_fake_tikv::{FakeCluster, FakeFault, SHORT_RETRY_TIME, options};
use ilmenite_proto::errorpb;
use ilmenite_storage_testing::conformance::{b, mutation};
use ilmenite_store::{Check, CommitRequest, Result, Store, Timestamp};
use ilmenite_tikv::TikvOptions;
use tokio_util::sync::CancellationToken;

use crate::engine::ingest::until_called;

/// The requests that decide a one-phase and a two-phase commit.
const DECIDING: [&str; 2] = ["KvPrewrite", "KvCommit"];

/// Commits two keys so that `method` decides the outcome, and checks that both are written.
async fn commit(fake: &FakeCluster, method: &str) -> Result<Timestamp> {
    if method == "KvCommit" {
        fake.world.lock().split(b"m");
    }
    let s = fake
        .connect_with(TikvOptions {
            retry_time: SHORT_RETRY_TIME,
            ..options()
        })
        .await;
    let result = s
        .commit(CommitRequest {
            start_ts: s.begin_timestamp().await?,
            mutations: ["a", "z"]
                .map(|key| mutation(key, Some("new"), Check::Unchanged))
                .into(),
            ..CommitRequest::default()
        })
        .await;
    fake.calm();
    // Closing the client waits for a rollback in the background.
    s.close().await.unwrap();
    let s = fake.connect().await;
    let values = s.batch_get(&[b("a"), b("z")], s.timestamp().await.unwrap()).await;
    assert_eq!(values.unwrap(), vec![Some(b("new")); 2], "{result:?}");
    result
}

async fn commit_despite(method: &'static str, fill: fn(&mut errorpb::Error)) -> Result<Timestamp> {
    let fake = FakeCluster::start(1).await;
    let mut error = Box::default();
    fill(&mut error);
    fake.plan(method, 1, FakeFault::RefuseAfterExecution(error));
    fake.refuse(method, usize::MAX, |e| e.not_leader = Some(Default::default()));
    commit(&fake, method).await
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_that_took_effect_despite_a_region_error_is_reported_as_committed() {
    for method in DECIDING {
        tokio::try_join!(
            commit_despite(method, |e| e.region_not_found = Some(Default::default())),
            commit_despite(method, |e| e.stale_command = Some(Default::default())),
            commit_despite(method, |e| e.undetermined_result = Some(Default::default())),
            commit_despite(method, |e| e.message = "TiKV is Closing".into()),
        )
        .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_that_took_effect_despite_an_engine_error_is_reported_as_committed() {
    for method in DECIDING {
        let (fake, release) = (FakeCluster::start(1).await, CancellationToken::new());
        fake.plan(method, 1, FakeFault::Hold(release.clone()));
        let fail = async {
            until_called(&fake, method, 0).await;
            fake.world.lock().engine_failures = 1;
            release.cancel();
        };
        tokio::join!(commit(&fake, method), fail).0.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_stays_atomic_if_a_rejected_commit_was_executed() {
    let reported = commit_despite("KvCommit", |e| e.disk_full = Some(Default::default())).await;
    assert!(reported.is_err());
}
