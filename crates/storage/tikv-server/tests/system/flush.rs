//! Tests the protocol of pipelined transactions, which flush their writes before they commit.

use crate::support::*;
use ilmenite_proto::kvrpcpb::*;

impl Client {
    async fn flush(&self, start_ts: u64, generation: u64, mutations: Vec<Mutation>) -> Vec<KeyError> {
        let request = FlushRequest {
            context: self.context(&mutations[0].key).await,
            mutations,
            primary_key: b("a"),
            start_ts,
            min_commit_ts: start_ts + 1,
            generation,
            lock_ttl: 3000,
            assertion_level: AssertionLevel::Fast.into(),
        };
        let answer = self
            .kv
            .clone()
            .kv_flush(request)
            .await
            .expect("flush")
            .into_inner();
        assert_eq!(answer.region_error, None);
        answer.errors
    }

    async fn buffered(&self, start_ts: u64, keys: &[&str]) -> Vec<(String, String)> {
        let request = BufferBatchGetRequest {
            context: self.context(keys[0].as_bytes()).await,
            keys: keys.iter().map(b).collect(),
            version: start_ts,
        };
        let answer = self.kv.clone().kv_buffer_batch_get(request).await;
        let answer = answer.expect("buffer batch get").into_inner();
        assert_eq!((answer.region_error, answer.error), (None, None));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        answer
            .pairs
            .iter()
            .map(|p| (text(&p.key), text(&p.value)))
            .collect()
    }
}

fn pair(key: &str, value: &str) -> (String, String) {
    (key.into(), value.into())
}

#[tokio::test(flavor = "multi_thread")]
async fn later_flush_overwrites_an_earlier_flush() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    c.write(&[("c", Some("old"))]).await;
    let start_ts = c.ts().await;
    let refused = c.flush(start_ts, 0, vec![mutation(Op::Put, "a", "1")]).await;
    assert!(
        refused[0].abort.contains("generation should be greater than 0"),
        "{refused:?}"
    );

    let first = vec![
        mutation(Op::Put, "a", "1"),
        mutation(Op::Put, "b", "1"),
        mutation(Op::Del, "c", ""),
    ];
    assert_eq!(c.flush(start_ts, 2, first).await, []);
    // A stale or repeated flush changes nothing.
    let late = vec![mutation(Op::Put, "a", "late"), mutation(Op::Put, "c", "late")];
    assert_eq!(c.flush(start_ts, 1, late.clone()).await, []);
    assert_eq!(c.flush(start_ts, 2, late).await, []);
    let all = ["a", "b", "c", "d"];
    let flushed = [pair("a", "1"), pair("b", "1"), pair("c", "")];
    assert_eq!(c.buffered(start_ts, &all).await, flushed);
    assert_eq!(c.buffered(c.ts().await, &all).await, []);

    // A lock's flush generation survives a restart.
    let served = served.reopen().await;
    let c = served.client().await;
    assert_eq!(
        c.flush(start_ts, 2, vec![mutation(Op::Put, "a", "late")]).await,
        []
    );
    assert_eq!(c.buffered(start_ts, &["a"]).await, [pair("a", "1")]);
    assert_eq!(
        c.flush(
            start_ts,
            3,
            vec![mutation(Op::Put, "a", "2"), mutation(Op::Del, "b", "")]
        )
        .await,
        []
    );
    assert_eq!(
        c.buffered(start_ts, &["a", "b"]).await,
        [pair("a", "2"), pair("b", "")]
    );

    let info = c
        .get("a", c.ts().await)
        .await
        .error
        .expect("a lock")
        .locked
        .expect("a lock");
    assert_eq!((info.lock_version, info.txn_size), (start_ts, u64::MAX));
    let commit_ts = c.ts().await;
    assert_eq!(c.commit(&["a", "b", "c"], start_ts, commit_ts).await.error, None);
    assert_eq!(c.value("a", commit_ts).await.as_deref(), Some("2"));
    assert_eq!(c.value("b", commit_ts).await, None);
    assert_eq!(c.value("c", commit_ts).await, None);
    assert_eq!(c.value("c", commit_ts - 1).await.as_deref(), Some("old"));
}

#[tokio::test(flavor = "multi_thread")]
async fn flushes_get_the_same_checks_as_prewrites() {
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    c.write(&[("b", Some("there"))]).await;
    let start_ts = c.ts().await;
    let exists = |errors: &[KeyError]| errors[0].already_exist.as_ref().map(|e| e.key.clone());
    let insert = |key| vec![mutation(Op::Insert, key, "x")];
    assert_eq!(exists(&c.flush(start_ts, 1, insert("b")).await), Some(b("b")));
    // An insert also fails as a duplicate if the transaction itself has already flushed the key.
    assert_eq!(c.flush(start_ts, 1, insert("a")).await, []);
    assert_eq!(exists(&c.flush(start_ts, 2, insert("a")).await), Some(b("a")));
    // Like TiKV, the insert check uses the committed version even though the transaction has deleted the key.
    assert_eq!(c.flush(start_ts, 3, vec![mutation(Op::Del, "b", "")]).await, []);
    assert_eq!(exists(&c.flush(start_ts, 4, insert("b")).await), Some(b("b")));
    assert_eq!(c.flush(start_ts, 4, vec![mutation(Op::Put, "b", "x")]).await, []);
    // A mutation's assertion that a key exists or does not exist applies to the key's state before the
    // transaction first wrote it.
    let mut again = mutation(Op::Put, "a", "y");
    again.set_assertion(Assertion::Exist);
    assert_eq!(c.flush(start_ts, 5, vec![again.clone()]).await, []);
    again.key = b("c");
    assert!(
        c.flush(start_ts, 5, vec![again]).await[0]
            .assertion_failed
            .is_some()
    );

    // Conflicts with other transactions are detected in both directions.
    let other = c.ts().await;
    let errors = c.flush(other, 1, vec![mutation(Op::Put, "a", "x")]).await;
    assert_eq!(
        errors[0].locked.as_ref().map(|lock| lock.lock_version),
        Some(start_ts)
    );
    c.write(&[("c", Some("newer"))]).await;
    let errors = c.flush(start_ts, 6, vec![mutation(Op::Put, "c", "x")]).await;
    let conflict = errors[0].conflict.as_ref().expect("a conflict");
    assert_eq!(conflict.reason(), write_conflict::Reason::Optimistic);

    // After a rollback, further flushes fail.
    assert_eq!(c.rollback(&["a"], start_ts).await.error, None);
    let errors = c.flush(start_ts, 7, vec![mutation(Op::Put, "d", "x")]).await;
    let conflict = errors[0].conflict.as_ref().expect("a conflict");
    assert_eq!(conflict.reason(), write_conflict::Reason::SelfRolledBack);
    let locked = c.lock(lock(other, other, &["d"])).await;
    assert_eq!(locked.errors, vec![]);
    // Reading the flushed value of a key that has only a pessimistic lock is an error.
    let request = BufferBatchGetRequest {
        context: c.context(b"d").await,
        keys: vec![b("d")],
        version: other,
    };
    let answer =
        c.kv.clone()
            .kv_buffer_batch_get(request)
            .await
            .expect("an answer")
            .into_inner();
    assert!(answer.error.expect("refused").abort.contains("LockTypeNotMatch"));
}

/// A scan takes every flushed lock in its range into account, however many locks there are.
#[tokio::test(flavor = "multi_thread")]
async fn scans_handle_many_flushed_locks() {
    const KEYS: usize = 3000;
    let served = TestStoreServer::new().await;
    let c = served.client().await;
    let keys: Vec<String> = (0..KEYS).map(|i| format!("k{i:04}")).collect();
    let old: Vec<_> = keys.iter().map(|k| (k.as_str(), Some("old"))).collect();
    c.write(&old).await;
    let start_ts = c.ts().await;
    // Delete all keys except the last.
    let mut changes: Vec<_> = keys.iter().map(|k| mutation(Op::Del, k, "")).collect();
    changes.pop();
    changes.insert(0, mutation(Op::Lock, "a", ""));
    assert_eq!(c.flush(start_ts, 1, changes).await, []);

    let scan = async |view: Context, version: u64, reverse: bool| {
        let (from, to) = if reverse { ("l", "k") } else { ("k", "l") };
        let context = c.context(b"k").await.expect("a context");
        let request = ScanRequest {
            context: Some(Context {
                resolved_locks: view.resolved_locks,
                committed_locks: view.committed_locks,
                ..context
            }),
            start_key: b(from),
            end_key: b(to),
            limit: 2,
            version,
            reverse,
            ..Default::default()
        };
        let answer = c.kv.clone().kv_scan(request).await.expect("scan").into_inner();
        assert_eq!((answer.region_error, answer.error), (None, None));
        answer
            .pairs
            .to_vec()
            .into_iter()
            .map(|p| p.key)
            .collect::<Vec<_>>()
    };
    let past = Context {
        resolved_locks: vec![start_ts],
        ..Default::default()
    };
    let through = Context {
        committed_locks: vec![start_ts],
        ..Default::default()
    };
    let now = c.ts().await;
    assert_eq!(scan(past.clone(), now, false).await, [b("k0000"), b("k0001")]);
    assert_eq!(scan(past, now, true).await, [b("k2999"), b("k2998")]);
    let commit_ts = c.ts().await;
    assert_eq!(c.commit(&["a"], start_ts, commit_ts).await.error, None);
    for reverse in [false, true] {
        assert_eq!(scan(through.clone(), commit_ts, reverse).await, [b("k2999")]);
    }
}
