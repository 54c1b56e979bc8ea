//! Tests the ordering of changes with a scripted source.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::*;

/// Returns the change that the commit at `ts` makes to a key. Every fifth key keeps its value.
fn change_of(ts: Timestamp, key: u8) -> KeyChange {
    let value =
        |ts: u64| (!(ts + u64::from(key)).is_multiple_of(3)).then(|| vec![key; ts as usize % 4].into());
    KeyChange {
        key: vec![key].into(),
        old: value(ts.0 - u64::from(!key.is_multiple_of(5))),
        new: value(ts.0),
    }
}

/// The keys to add in one poll, each with its commit timestamp and whether its values are known.
type Additions = Vec<(Timestamp, u8, bool)>;

struct ScriptedSource {
    polls: VecDeque<(Additions, Timestamp)>,
}

#[boxed_async]
impl ChangeSource for ScriptedSource {
    async fn poll(&mut self, sorter: &mut ChangeSorter, _: Instant) -> Result<Timestamp> {
        let (additions, resolved) = self.polls.pop_front().unwrap_or_default();
        for (ts, key, is_known) in additions {
            let KeyChange { key, old, new } = change_of(ts, key);
            match is_known {
                true => sorter.add(ts, &key, old.as_deref(), new.as_deref()),
                false => sorter.add_key(ts, &key),
            }
            sorter.spill_if_full().await?;
        }
        Ok(resolved)
    }

    async fn read(&mut self, commit_ts: Timestamp, keys: &[Bytes]) -> Result<Vec<KeyChange>> {
        let first = keys.iter().take(2);
        Ok(first.map(|key| change_of(commit_ts, key[0])).collect())
    }
}

#[tokio::test]
async fn unordered_and_repeated_changes_are_reported_once_in_commit_order() {
    let mut rng = StdRng::seed_from_u64(1);
    let (mut polls, mut expected, mut resolved) = (VecDeque::new(), BTreeMap::new(), 10);
    for round in (0..12).rev() {
        let mut additions = Additions::new();
        for _ in 0..100 {
            let (ts, key) = (
                rng.random_range(resolved - 3..resolved + 12),
                rng.random_range(0..20),
            );
            let change = change_of(Timestamp(ts), key);
            if ts > resolved && change.old != change.new {
                expected.insert((Timestamp(ts), key), change);
            }
            additions.push((Timestamp(ts), key, rng.random()));
        }
        resolved += if round == 0 { 20 } else { rng.random_range(0..6) };
        polls.push_back((additions, Timestamp(resolved)));
    }
    let dir = tempfile::tempdir().unwrap();
    let request = ChangeFeedRequest {
        ranges: vec![KeyRange::default()],
        after: Timestamp(10),
        excludes: |_| false,
        spill_dir: SpillDir::new(dir.path().into(), None, None),
    };
    let mut feed = OrderedFeed::new(&request, ScriptedSource { polls });
    feed.sorter.memory_limit_bytes = 4 << 10;

    let (mut found, mut position, mut unfinished) = (Vec::new(), request.after, None);
    while position < Timestamp(resolved) {
        match feed.next(Duration::ZERO).await.unwrap() {
            FeedEvent::Resolved(ts) => {
                assert!(ts >= position && unfinished.is_none());
                position = ts;
            }
            FeedEvent::Changes(batch) => {
                assert!(batch.commit_ts > position);
                assert!(unfinished.is_none_or(|ts| ts == batch.commit_ts));
                assert!(!batch.changes.is_empty() || (batch.is_last && unfinished.is_some()));
                unfinished = (!batch.is_last).then_some(batch.commit_ts);
                if batch.is_last {
                    position = batch.commit_ts;
                }
                found.extend(batch.changes.into_iter().map(|change| (batch.commit_ts, change)));
            }
        }
    }
    let expected: Vec<_> = expected
        .into_iter()
        .map(|((ts, _), change)| (ts, change))
        .collect();
    assert_eq!(found, expected);
    assert!(request.spill_dir.created_files() > 12);
    assert_eq!(request.spill_dir.used_bytes(), 0);
}
