//! Tests locking many keys while other transactions write some of them.

use std::time::Duration;

use ilmenite_fake_tikv::FakeCluster;
use ilmenite_storage_testing::conformance::{b, write};
use ilmenite_store::{Error, LockRequest, LockedKeys, Result, Store, Timestamp};
use ilmenite_tikv::TikvStore;

async fn lock(s: &TikvStore, start_ts: Timestamp, request: LockRequest) -> Result<LockedKeys> {
    s.lock(LockRequest { start_ts, ..request }).await
}

/// With `keep_on_conflict`, a multi-row statement keeps its locks after a write conflict, so that single-row
/// writers cannot starve it.
#[tokio::test(flavor = "multi_thread")]
async fn keep_on_conflict_retains_locks_after_a_write_conflict() {
    for keep_on_conflict in [true, false] {
        let fake = FakeCluster::start(2).await;
        {
            let mut world = fake.world.lock();
            world.split(b"k15");
            world.lead(b"k15", 2);
        }
        let s = fake.connect().await;
        let names: Vec<String> = (0..30).map(|n| format!("k{n:02}")).collect();
        let rows: Vec<(&str, Option<&str>)> = names.iter().map(|name| (&**name, Some("old"))).collect();
        write(&*s, &rows).await;
        let many = s.begin_timestamp().await.unwrap();
        let request = LockRequest {
            start_ts: many,
            keys: names.iter().map(b).collect(),
            for_update_ts: s.timestamp().await.unwrap(),
            wait: Duration::ZERO,
            keep_on_conflict,
            ..LockRequest::default()
        };
        write(&*s, &[("k07", Some("new"))]).await;
        write(&*s, &[("k29", None)]).await;
        let overtaken = lock(&s, many, request.clone()).await;
        assert!(
            matches!(overtaken, Err(Error::WriteConflict { .. })),
            "{overtaken:?}"
        );

        let now = s.timestamp().await.unwrap();
        for name in &names {
            let other = s.begin_timestamp().await.unwrap();
            let one = LockRequest {
                keys: vec![b(name)],
                for_update_ts: now,
                ..request.clone()
            };
            let locked = lock(&s, other, one).await;
            match keep_on_conflict {
                true => assert!(
                    matches!(locked, Err(Error::LockNotAvailable { .. })),
                    "{name}: {locked:?}"
                ),
                false => assert_eq!(locked.unwrap().values.len(), 1),
            }
            s.unlock(other, None).await.unwrap();
        }
        // The retried lock request finds that the transaction already holds the locks, and returns the
        // current values.
        let again = LockRequest {
            for_update_ts: now,
            ..request
        };
        let values = lock(&s, many, again).await.unwrap().values;
        assert_eq!(values[7], Some(b("new")));
        assert_eq!(values[8], Some(b("old")));
        assert_eq!(values[29], None);
        s.unlock(many, None).await.unwrap();
        assert_eq!(fake.world.lock().mvcc.locks(), 0);
    }
}
