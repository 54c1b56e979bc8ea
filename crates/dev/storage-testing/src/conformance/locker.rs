//! A transaction for tests of locks, which always locks the latest versions.

use tokio::task::JoinHandle;

use super::*;
use ilmenite_store::{LockKind, LockedKeys, RangeLockRequest};

#[derive(Clone)]
pub struct TestLocker {
    store: StoreRef,
    pub start_ts: Timestamp,
}

impl TestLocker {
    pub async fn begin(store: &StoreRef) -> Self {
        TestLocker {
            store: store.clone(),
            start_ts: store.begin_timestamp().await.unwrap(),
        }
    }

    /// Begins a transaction and locks `keys`, which must be free.
    pub async fn holding(store: &StoreRef, kind: LockKind, keys: &[&str]) -> Self {
        let txn = Self::begin(store).await;
        txn.try_lock(kind, keys).await.unwrap();
        txn
    }

    pub async fn lock_within(&self, kind: LockKind, keys: &[&str], wait: Duration) -> Result<LockedKeys> {
        let request = LockRequest {
            start_ts: self.start_ts,
            keys: keys.iter().map(b).collect(),
            for_update_ts: Timestamp::MAX,
            wait,
            kind,
            ..LockRequest::default()
        };
        self.store.lock(request).await
    }

    pub async fn try_lock(&self, kind: LockKind, keys: &[&str]) -> Result<LockedKeys> {
        self.lock_within(kind, keys, Duration::ZERO).await
    }

    /// Waits for a lock and returns the key's value.
    pub async fn lock(&self, kind: LockKind, key: &str) -> Result<Option<Bytes>> {
        let mut locked = self.lock_within(kind, &[key], Duration::from_secs(60)).await?;
        Ok(locked.values.pop().flatten())
    }

    /// Starts a task that waits for an exclusive lock and then ends the transaction.
    pub async fn queue_for(&self, key: &'static str) -> JoinHandle<Result<Option<Bytes>>> {
        let txn = self.clone();
        let task = tokio::spawn(async move {
            let locked = txn.lock(LockKind::Exclusive, key).await;
            txn.end().await;
            locked
        });
        tokio::time::sleep(Duration::from_millis(300)).await;
        task
    }

    pub async fn assert_blocked(&self, kind: LockKind, blocked: &str, by: &TestLocker) {
        match self.try_lock(kind, &[blocked]).await {
            Err(Error::LockNotAvailable { key, holder }) => {
                assert_eq!((b(key), holder), (b(blocked), by.start_ts))
            }
            other => panic!("{blocked}: {other:?}"),
        }
    }

    /// Returns the first blocked key of a forward scan and of a reverse scan.
    pub async fn blocked_keys(&self, start: &str, end: &str) -> Option<[Bytes; 2]> {
        let mut request = RangeLockRequest {
            start_ts: self.start_ts,
            range: &KeyRange::new(b(start), b(end)),
            reverse: false,
            kind: LockKind::Shared,
            acquire: false,
            next_keys: &[],
            gap_wait: ilmenite_store::GapWait::Never,
        };
        let first = self.store.lock_range(&request).await.unwrap();
        request.reverse = true;
        let last = self.store.lock_range(&request).await.unwrap();
        assert_eq!(first.is_some(), last.is_some(), "{first:?} {last:?}");
        Some([first?, last?])
    }

    pub async fn unlock(&self, key: &str) {
        self.store.unlock(self.start_ts, Some(&[b(key)])).await.unwrap();
    }

    pub async fn commit(&self, rows: &[(&str, &str)]) -> Result<Timestamp> {
        let mutations = rows
            .iter()
            .map(|(key, value)| mutation(key, Some(value), Check::None));
        let request = CommitRequest {
            start_ts: self.start_ts,
            mutations: mutations.collect(),
            ..CommitRequest::default()
        };
        self.store.commit(request).await
    }

    pub async fn end(&self) {
        self.store.unlock(self.start_ts, None).await.unwrap();
    }
}

pub async fn assert_free(store: &StoreRef, keys: &[&str]) {
    TestLocker::holding(store, LockKind::Exclusive, keys)
        .await
        .end()
        .await;
}

/// Increments a counter from several tasks, each of which first reads it under a lock of `kind`.
pub async fn increment_concurrently(stores: &[StoreRef], kind: LockKind) {
    const INCREMENTS: usize = 5;
    let increment = move |txn: TestLocker| async move {
        let count = txn.lock(kind, "pA1").await?.map_or(0, |value| value.len());
        txn.lock(LockKind::Exclusive, "pA1").await?;
        txn.commit(&[("pA1", &"+".repeat(count + 1))]).await
    };
    let mut tasks = tokio::task::JoinSet::new();
    for store in stores {
        let store = store.clone();
        tasks.spawn(async move {
            let mut done = 0;
            for _ in 0..1000 {
                let txn = TestLocker::begin(&store).await;
                match increment(txn.clone()).await {
                    Ok(_) if done + 1 == INCREMENTS => return,
                    Ok(_) => done += 1,
                    Err(Error::Deadlock { .. } | Error::LocksLost(_)) if kind.is_shared() => txn.end().await,
                    Err(e) => panic!("{e}"),
                }
            }
            panic!("only {done} increments succeeded");
        });
    }
    tasks.join_all().await;
    let now = stores[0].timestamp().await.unwrap();
    let total = stores[0].get(b"pA1", now).await.unwrap().unwrap();
    assert_eq!(total.len(), INCREMENTS * stores.len());
}
