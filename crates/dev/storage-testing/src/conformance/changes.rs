//! Conformance tests for `Store::changes`, and helpers for the engines' own tests of it.

use std::collections::BTreeMap;

use super::*;
use ilmenite_store::{CHANGE_BATCH_BYTES, ChangeFeed, ChangeFeedRequest, FeedEvent, KeyChange, SpillDir};

const PATIENCE: Duration = Duration::from_secs(120);
const WAIT: Duration = Duration::from_millis(20);

/// A commit timestamp with all changes of the commit.
pub type ReportedCommit = (Timestamp, Vec<KeyChange>);

/// Returns a request for the keys that start with `a` or `p`, except those that start with `pX`.
pub fn feed_request(after: Timestamp) -> ChangeFeedRequest {
    ChangeFeedRequest {
        ranges: vec![KeyRange::prefix(b"a"), KeyRange::prefix(b"p")],
        after,
        excludes: |key| key.starts_with(b"pX"),
        spill_dir: SpillDir::new(std::env::temp_dir(), None, None),
    }
}

pub fn change(key: &str, old: Option<&str>, new: Option<&str>) -> KeyChange {
    KeyChange {
        key: b(key),
        old: old.map(b),
        new: new.map(b),
    }
}

/// A change feed that checks the order and size of its events.
pub struct CheckedFeed {
    pub feed: Box<dyn ChangeFeed>,
    /// The timestamp up to which all commits have been reported.
    pub position: Timestamp,
}

impl CheckedFeed {
    pub async fn open(store: &dyn Store, after: Timestamp) -> CheckedFeed {
        CheckedFeed {
            feed: store.changes(feed_request(after)).await.unwrap(),
            position: after,
        }
    }

    /// Returns the next commit, or `None` if the feed reports a resolved timestamp first.
    pub async fn next_commit(&mut self) -> Option<ReportedCommit> {
        let mut commit: Option<ReportedCommit> = None;
        loop {
            let batch = match self.feed.next(WAIT).await.unwrap() {
                FeedEvent::Changes(batch) => batch,
                FeedEvent::Resolved(ts) => {
                    assert!(commit.is_none() && ts >= self.position, "resolved {ts}");
                    self.position = ts;
                    return None;
                }
            };
            let values = batch.changes.iter().flat_map(|change| [&change.old, &change.new]);
            assert!(values.flatten().map(Bytes::len).sum::<usize>() <= 2 * CHANGE_BATCH_BYTES);
            let (commit_ts, changes) = commit.get_or_insert((batch.commit_ts, Vec::new()));
            assert!(*commit_ts == batch.commit_ts && *commit_ts > self.position);
            changes.extend(batch.changes);
            if batch.is_last {
                assert!(!changes.is_empty() && changes.is_sorted_by(|a, b| a.key < b.key));
                self.position = batch.commit_ts;
                return commit;
            }
        }
    }

    /// Returns the commits that the feed reports until it has reached `ts`.
    pub async fn read_to(&mut self, ts: Timestamp) -> Vec<ReportedCommit> {
        let mut commits = Vec::new();
        let read = async {
            while self.position < ts {
                commits.extend(self.next_commit().await);
            }
        };
        let outcome = tokio::time::timeout(PATIENCE, read).await;
        assert!(
            outcome.is_ok(),
            "the feed stopped at {} before {ts}",
            self.position
        );
        commits
    }
}

pub async fn feed_reports_commits_in_order_with_old_values(s: &StoreRef) {
    write(&**s, &[("a0001", Some("0")), ("pA1", Some("0"))]).await;
    let start = s.timestamp().await.unwrap();
    let mut live = CheckedFeed::open(&**s, start).await;
    live.read_to(s.timestamp().await.unwrap()).await;

    let one = Some("1");
    let writes = [
        ("pB1", one),
        ("a0001", one),
        ("pA1", None),
        ("m", one),
        ("pX1", one),
    ];
    let first = write(&**s, &writes).await;
    write(&**s, &[("m", None), ("pX1", None)]).await;
    write(&**s, &[("a0001", one), ("pA1", None)]).await;
    let at = s.ingest_timestamp().await.unwrap();
    ingest(&**s, KeyRange::prefix(b"pC"), at, &[("pC1", "ingested")]).await;
    let mut rolled_back = Transaction::begin(s, TxnMode::Optimistic).await.unwrap();
    rolled_back
        .put(b("pA3"), "never".to_owned(), Check::Unchanged)
        .unwrap();
    rolled_back.rollback().await.unwrap();
    let mut locking = Transaction::begin(s, TxnMode::Pessimistic).await.unwrap();
    let (keys, now) = (vec![b("a0001"), b("pA2")], s.timestamp().await.unwrap());
    locking.lock(keys, now, PATIENCE).await.unwrap();
    locking.put(b("pA2"), "2".to_owned(), Check::None).unwrap();
    let second = locking.commit(CommitOptions::default()).await.unwrap();
    let third = write(&**s, &[("pC1", Some("3")), ("pB1", one)]).await;
    let fourth = write(&**s, &[("pA2", Some(""))]).await;
    let fifth = write(&**s, &[("pA2", None)]).await;

    let of_first = vec![
        change("a0001", Some("0"), one),
        change("pA1", Some("0"), None),
        change("pB1", None, one),
    ];
    let expected = [
        (first, of_first),
        (second, vec![change("pA2", None, Some("2"))]),
        (third, vec![change("pC1", Some("ingested"), Some("3"))]),
        (fourth, vec![change("pA2", Some("2"), Some(""))]),
        (fifth, vec![change("pA2", Some(""), None)]),
    ];
    // No commit follows this timestamp, so a feed reaches it only if it also advances while idle.
    let end = s.timestamp().await.unwrap();
    assert_eq!(live.read_to(end).await, expected);
    drop(live);
    for (after, skipped) in [(start, 0), (second.prev(), 1), (second, 2)] {
        let mut reopened = CheckedFeed::open(&**s, after).await;
        assert_eq!(reopened.read_to(end).await, expected[skipped..]);
    }
}

pub async fn feed_reports_a_large_commit_in_batches(s: &StoreRef) {
    let start = s.timestamp().await.unwrap();
    let mut live = CheckedFeed::open(&**s, start).await;
    let keys: Vec<String> = (0..300).map(|n| format!("pA{}{n:03}", n / 100)).collect();
    let (mut expected, mut old) = (Vec::new(), None);
    let values = ["x", "y"].map(|letter| letter.repeat(8 << 10));
    for value in &values {
        let new = Some(value.as_str());
        let writes: Vec<_> = keys.iter().map(|key| (key.as_str(), new)).collect();
        let changes: Vec<_> = keys.iter().map(|key| change(key, old, new)).collect();
        expected.push((write(&**s, &writes).await, changes));
        old = new;
    }
    let end = s.timestamp().await.unwrap();
    assert!(live.read_to(end).await == expected);
    assert!(CheckedFeed::open(&**s, start).await.read_to(end).await == expected);
}

/// Concurrent transactions each increment two counters. A consumer that reopens the feed every few commits
/// must see every value of every counter exactly once, and both increments of a transaction together.
pub async fn reopened_feed_has_no_gaps_or_repeats_under_concurrent_commits(s: &StoreRef) {
    const ROUNDS: usize = 25;
    const COUNTERS: [[&str; 2]; 3] = [["a0001", "pA1"], ["a0004", "pB1"], ["pA2", "pA3"]];
    let mut feed = CheckedFeed::open(&**s, s.timestamp().await.unwrap()).await;
    let writers = COUNTERS.map(|keys| {
        let s = s.clone();
        tokio::spawn(async move {
            for round in 1..=ROUNDS {
                let value = round.to_string();
                write(&*s, &keys.map(|key| (key, Some(value.as_str())))).await;
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        })
    });
    let mut counts: BTreeMap<Bytes, usize> = BTreeMap::new();
    let mut reported = 0_usize;
    let read = async {
        while counts.values().sum::<usize>() < 2 * COUNTERS.len() * ROUNDS {
            let Some((_, changes)) = feed.next_commit().await else {
                continue;
            };
            for KeyChange { key, old, new } in changes {
                let count = counts.entry(key).or_default();
                assert_eq!(old, (*count > 0).then(|| b(count.to_string())));
                *count += 1;
                assert_eq!(new, Some(b(count.to_string())));
            }
            for [one, other] in COUNTERS {
                assert_eq!(counts.get(one.as_bytes()), counts.get(other.as_bytes()));
            }
            reported += 1;
            if reported.is_multiple_of(17) {
                feed = CheckedFeed::open(&**s, feed.position).await;
            }
        }
    };
    tokio::time::timeout(PATIENCE, read).await.unwrap();
    for writer in writers {
        writer.await.unwrap();
    }
    assert!(feed.read_to(s.timestamp().await.unwrap()).await.is_empty());
}

pub async fn feed_rejects_invalid_requests(s: &StoreRef) {
    let now = s.timestamp().await.unwrap();
    let range = |start: &'static str, end: &'static str| KeyRange::new(start, end);
    let invalid = [
        (vec![], now),
        (vec![range("b", "a")], now),
        (vec![range("a", "c"), range("b", "d")], now),
        (vec![range("a", ""), range("b", "d")], now),
        (vec![range("a", "b")], now.plus(Duration::from_secs(3600))),
    ];
    for (ranges, after) in invalid {
        let request = ChangeFeedRequest {
            ranges,
            ..feed_request(after)
        };
        assert!(matches!(s.changes(request).await, Err(Error::Invalid(_))));
    }
}
