//! Estimates the number of obsolete versions in a keyspace, to decide when garbage collection should sweep
//! it.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::keyspaces::DataSize;
use ilmenite_store::Timestamp;

/// Garbage collection sweeps a keyspace when at least `1 / GARBAGE_RATIO` of its entries can be
/// removed, and its obsolete versions reach `GARBAGE_ENTRIES` or `GARBAGE_BYTES`.
const GARBAGE_RATIO: u64 = 16;
const GARBAGE_ENTRIES: u64 = 10_000;
/// A commit does not know the size of the versions that it supersedes, so they are assumed to be average.
const GARBAGE_BYTES: u64 = 4 << 20;
/// The number of garbage collection rounds after which a keyspace with less garbage is swept.
const STALE_ROUNDS: u64 = 60;

/// An estimate of how many versions in a keyspace are superseded by newer versions or are delete markers.
pub(crate) struct GarbageCounter {
    entries: AtomicU64,
    /// The timestamp of the oldest commit that made a version obsolete. Garbage collection would find nothing
    /// to remove while the safe point is below this timestamp.
    since: AtomicU64,
    /// The timestamp of the newest such commit.
    until: AtomicU64,
    rounds: AtomicU64,
}

impl GarbageCounter {
    pub(crate) fn none() -> Self {
        GarbageCounter {
            entries: AtomicU64::new(0),
            since: AtomicU64::new(u64::MAX),
            until: AtomicU64::new(0),
            rounds: AtomicU64::new(0),
        }
    }

    /// Creates the counter for a keyspace after a restart, when the amount of garbage is unknown.
    pub(crate) fn unknown() -> Self {
        GarbageCounter {
            entries: AtomicU64::new(1),
            since: AtomicU64::new(0),
            until: AtomicU64::new(0),
            rounds: AtomicU64::new(0),
        }
    }

    /// Creates the counter for a copy of this counter's keyspace.
    pub(crate) fn inherited(&self) -> Self {
        let copy = GarbageCounter::unknown();
        copy.add(self.entries.load(Ordering::Relaxed), Timestamp::ZERO);
        copy
    }

    /// Records `entries` obsolete versions that were created by commits at or after `since`.
    pub(crate) fn add(&self, entries: u64, since: Timestamp) {
        if entries > 0 {
            self.entries.fetch_add(entries, Ordering::Relaxed);
            self.since.fetch_min(since.0, Ordering::Relaxed);
            self.until.fetch_max(since.0, Ordering::Relaxed);
        }
    }

    /// Estimates the size of the garbage in a keyspace of size `all`.
    pub(crate) fn size(&self, all: DataSize) -> DataSize {
        let entries = self.entries.load(Ordering::Relaxed);
        DataSize {
            entries,
            bytes: entries.saturating_mul(all.bytes / all.entries.max(1)),
        }
    }

    /// Estimates how many of `entries` obsolete versions a sweep at `safe_point` would remove, assuming that they
    /// arose at a constant rate. The others must not count, or a busy table would be read in every round.
    fn removable(&self, entries: u64, safe_point: Timestamp) -> u64 {
        let since = self.since.load(Ordering::Relaxed);
        let elapsed = safe_point.0.saturating_sub(since);
        let period = self.until.load(Ordering::Relaxed).saturating_sub(since);
        if elapsed >= period {
            return entries;
        }
        (u128::from(entries) * u128::from(elapsed) / u128::from(period)) as u64
    }

    /// Returns whether a keyspace of size `all` is worth sweeping at `safe_point`. If `any` is set, any amount
    /// of garbage is enough.
    pub(crate) fn due(&self, safe_point: Timestamp, all: DataSize, any: bool) -> bool {
        let DataSize { entries, bytes } = self.size(all);
        if entries == 0 || self.since.load(Ordering::Relaxed) > safe_point.0 {
            return false;
        }
        let rounds = self.rounds.fetch_add(1, Ordering::Relaxed);
        // A slot that has not been measured since a restart seems to have fewer entries than garbage.
        let is_much = entries >= GARBAGE_ENTRIES || bytes >= GARBAGE_BYTES || entries > 2 * all.entries + 1;
        let is_large_share = self.removable(entries, safe_point) >= all.entries / GARBAGE_RATIO;
        any || rounds >= STALE_ROUNDS || (is_much && is_large_share)
    }

    /// Starts a sweep, and returns the count to pass to `end_sweep`. Garbage from later commits stays counted,
    /// even though the running sweep may also remove it.
    pub(crate) fn begin_sweep(&self) -> u64 {
        let entries = self.entries.load(Ordering::Relaxed);
        self.since.store(u64::MAX, Ordering::Relaxed);
        self.rounds.store(0, Ordering::Relaxed);
        entries
    }

    /// Subtracts the garbage that a sweep has processed. After an interruption, that garbage stays due.
    pub(crate) fn end_sweep(&self, entries: u64, is_interrupted: bool) {
        if is_interrupted {
            self.since.store(0, Ordering::Relaxed);
        } else {
            self.entries.fetch_sub(entries, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sweep_waits_until_enough_garbage_is_below_the_safe_point() {
        let minute = |number: u64| Timestamp::from_millis((1000 + number) * 60_000);
        let counter = GarbageCounter::none();
        for number in 0..=10 {
            counter.add(10_000, minute(number));
        }
        let first_due = |entries| {
            let all = DataSize { entries, bytes: 0 };
            (0..=12).find(|number| counter.due(minute(*number), all, false))
        };
        assert_eq!(first_due(110_000), Some(1), "a queue");
        assert_eq!(first_due(1_000_000), Some(6));
        assert_eq!(first_due(110_000 * GARBAGE_RATIO), Some(10));
        assert_eq!(first_due(2_000_000), None);
    }
}
