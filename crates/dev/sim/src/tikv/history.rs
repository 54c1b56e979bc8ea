//! Records the results that TiKV clients saw, and checks them against the stored versions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ilmenite_store::Timestamp;

/// The versions of one key, newest first.
type Versions = Vec<(Timestamp, Option<Bytes>)>;

/// Returns the value that identifies a transaction or ingest. Some are too long for a commit record.
pub(super) fn value_of(ts: Timestamp) -> Bytes {
    ts.0.to_string()
        .repeat(if ts.millis().is_multiple_of(8) { 20 } else { 1 })
        .into()
}

#[derive(Debug, Clone, Copy)]
pub(super) enum WriteOutcome {
    Committed(Timestamp),
    Failed,
    Unknown,
}

#[derive(Debug)]
pub(super) struct Write {
    pub keys: BTreeSet<u64>,
    /// The keys that were written without a lock or a conflict check.
    pub unchecked: BTreeSet<u64>,
    pub outcome: WriteOutcome,
}

/// A snapshot read of all keys.
pub(super) struct Read {
    pub ts: Timestamp,
    /// The ingests that had finished before the read. The pairs of the others may be missing.
    pub ingested: BTreeSet<Timestamp>,
    pub values: Vec<Option<Bytes>>,
}

#[derive(Default)]
pub(super) struct History {
    /// The transactions that requested a commit, by start timestamp.
    pub writes: BTreeMap<Timestamp, Write>,
    /// The timestamps of the ingests of which at least one attempt has finished.
    pub ingests: BTreeSet<Timestamp>,
    pub reads: Vec<Read>,
}

impl History {
    pub(super) fn violations(&self, keys: &[Versions]) -> Vec<String> {
        let mut found = Vec::new();
        let commits = |versions: &Versions, writer| -> Vec<Timestamp> {
            let value = Some(value_of(writer));
            versions.iter().filter(|v| v.1 == value).map(|v| v.0).collect()
        };
        for (start_ts, write) in &self.writes {
            let stored: Vec<_> = write
                .keys
                .iter()
                .map(|key| commits(&keys[*key as usize], *start_ts))
                .collect();
            let expected = match write.outcome {
                WriteOutcome::Committed(ts) => Some(ts),
                WriteOutcome::Failed => None,
                WriteOutcome::Unknown => stored.iter().flatten().next().copied(),
            };
            let is_right = |(key, commits): (&u64, &Vec<Timestamp>)| match expected {
                Some(ts) if commits.is_empty() => self.is_replaced(*key, &keys[*key as usize], ts),
                _ => commits == expected.as_slice(),
            };
            if !write.keys.iter().zip(&stored).all(is_right) {
                found.push(format!(
                    "transaction {start_ts} is {write:?}, but is stored at {stored:?}"
                ));
            }
        }
        for (key, versions) in keys.iter().enumerate() {
            for ts in self.ingests.iter().filter(|ts| commits(versions, **ts) != [**ts]) {
                found.push(format!("key {key} lacks the version of the ingest at {ts}"));
            }
            for read in self
                .reads
                .iter()
                .filter(|read| !self.may_read(read, versions, &read.values[key]))
            {
                found.push(format!(
                    "a read of key {key} at {} returned {:?}",
                    read.ts, read.values[key]
                ));
            }
        }
        found
    }

    /// Returns whether the key's version at `ts` is an unchecked write. Concurrent one-phase commits get the same
    /// timestamp if no read separates them, and such a write then replaces the earlier commit's version.
    fn is_replaced(&self, key: u64, versions: &Versions, ts: Timestamp) -> bool {
        self.writes.iter().any(|(start_ts, write)| {
            write.unchecked.contains(&key) && versions.contains(&(ts, Some(value_of(*start_ts))))
        })
    }

    fn may_read(&self, read: &Read, versions: &Versions, seen: &Option<Bytes>) -> bool {
        let may_miss = |ts| self.ingests.contains(ts) && !read.ingested.contains(ts);
        let visible = versions
            .iter()
            .find(|(ts, value)| *ts <= read.ts && (value == seen || !may_miss(ts)));
        visible.and_then(|version| version.1.as_ref()) == seen.as_ref()
    }
}
