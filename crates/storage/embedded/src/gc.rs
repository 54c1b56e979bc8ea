//! MVCC garbage collection: advances the safe point and decides when to remove obsolete versions.
//!
//! The safe point is the oldest timestamp that can be read. It trails the clock by the GC life time. It never
//! passes a GC hold, a running ingest, or an active transaction that is within the maximum transaction age.
//! The safe point is stored before it takes effect, so that a restart does not make collected snapshots
//! readable again.
//!
//! A SQL node replaces the life time with a callback, which also covers its running statements. That retention
//! can be a few seconds, so the safe point then also stays behind every timestamp that was read since the
//! previous round. This protects background work that reads without a transaction or a hold.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::keyspaces::Keyspaces;
use crate::meta;
use crate::shutdown::Shutdown;
use crate::sweep::sweep;
use crate::transactions::Transactions;
use ilmenite_store::{Error, GcRetention, Result, Timestamp};

/// A GC hold, which keeps the safe point from passing a timestamp, as it is kept in memory and on disk. It
/// has the fields of `GcHold` and an optional expiry time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GcHoldRow {
    pub id: String,
    pub ts: Timestamp,
    /// The time at which the hold expires, in milliseconds of the store's clock. `None` means that it never
    /// expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

impl GcHoldRow {
    pub(crate) fn has_ended(&self, now_ms: u64) -> bool {
        self.until_ms.is_some_and(|until| until <= now_ms)
    }
}

#[derive(Default)]
struct State {
    /// The GC holds by id. Each hold keeps the safe point from passing its timestamp.
    holds: BTreeMap<String, GcHoldRow>,
    ingests: BTreeMap<u64, Timestamp>,
    next_ingest: u64,
    /// The timestamps of the `HoldPin` guards.
    pins: Vec<Timestamp>,
}

pub(crate) struct Gc {
    life: Duration,
    retention: Mutex<Option<GcRetention>>,
    /// The oldest timestamp that was read since the previous round.
    oldest_read: AtomicU64,
    max_transaction_age: Duration,
    state: Mutex<State>,
    safe_point: AtomicU64,
    /// The target GC safe point that a client requested. Zero means that there is no target, so the safe
    /// point trails the current time by the GC life time.
    goal: AtomicU64,
    /// A mutex that serializes garbage collection rounds.
    round: Mutex<()>,
}

/// A guard from `Gc::pin_holds`.
pub(crate) struct HoldPin<'g>(&'g Gc, Timestamp);

impl Drop for HoldPin<'_> {
    fn drop(&mut self) {
        let pins = &mut self.0.state.lock().pins;
        if let Some(at) = pins.iter().position(|ts| *ts == self.1) {
            pins.swap_remove(at);
        }
    }
}

impl Gc {
    pub(crate) fn new(
        life: Duration,
        max_transaction_age: Duration,
        safe_point: Timestamp,
        goal: Timestamp,
    ) -> Self {
        Gc {
            life,
            retention: Mutex::default(),
            oldest_read: AtomicU64::new(u64::MAX),
            max_transaction_age,
            state: Mutex::default(),
            safe_point: AtomicU64::new(safe_point.0),
            goal: AtomicU64::new(goal.0),
            round: Mutex::new(()),
        }
    }

    pub(crate) fn set_retention(&self, retention: GcRetention) {
        *self.retention.lock() = Some(retention);
    }

    /// Returns the current result of the retention callback, if there is one.
    pub(crate) fn retention(&self) -> Option<Duration> {
        let retention = self.retention.lock().clone();
        retention.map(|retention| retention())
    }

    /// Keeps the safe point from passing the current holds and ingests until the guard is dropped, even if they
    /// end earlier.
    pub(crate) fn pin_holds(&self) -> Option<HoldPin<'_>> {
        let mut state = self.state.lock();
        let holds = state.holds.values().map(|hold| hold.ts);
        let oldest = holds.chain(state.ingests.values().copied()).min()?;
        state.pins.push(oldest);
        Some(HoldPin(self, oldest))
    }

    pub(crate) fn safe_point(&self) -> Timestamp {
        Timestamp(self.safe_point.load(Ordering::SeqCst))
    }

    /// Returns `SnapshotTooOld` if `ts` is below the safe point. Call this after taking the fjall snapshot,
    /// so that success guarantees that the snapshot contains all versions visible at `ts`.
    pub(crate) fn check_readable(&self, ts: Timestamp) -> Result<()> {
        let safe_point = self.safe_point();
        if ts < safe_point {
            return Err(Error::SnapshotTooOld { ts, safe_point });
        }
        if ts.0 < self.oldest_read.load(Ordering::Relaxed) {
            self.oldest_read.fetch_min(ts.0, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Runs `check_readable` for a caller that has just registered `ts` as a limit for the GC safe point. It
    /// first waits for any concurrent advance of the safe point, which may not have seen that limit.
    pub(crate) fn check_held(&self, ts: Timestamp) -> Result<()> {
        let _state = self.state.lock();
        self.check_readable(ts)
    }

    pub(crate) fn goal(&self) -> Timestamp {
        Timestamp(self.goal.load(Ordering::SeqCst))
    }

    /// Raises the target safe point to `ts`. The caller must have stored the new target.
    pub(crate) fn raise_goal(&self, ts: Timestamp) {
        self.goal.fetch_max(ts.0, Ordering::SeqCst);
    }

    /// Returns the number of running ingests.
    pub(crate) fn ingests(&self) -> usize {
        self.state.lock().ingests.len()
    }

    /// Registers an ingest, which keeps the safe point at or below `ts`. Returns the id to pass to
    /// `end_ingest`.
    pub(crate) fn begin_ingest(&self, ts: Timestamp) -> Result<u64> {
        let mut state = self.state.lock();
        self.check_readable(ts)?;
        let id = state.next_ingest;
        state.next_ingest += 1;
        state.ingests.insert(id, ts);
        Ok(id)
    }

    pub(crate) fn end_ingest(&self, id: u64) {
        let ended = self.state.lock().ingests.remove(&id);
        debug_assert!(ended.is_some(), "an ingest ends once");
    }

    /// Activates a GC hold in memory, so that the safe point cannot pass its timestamp. The caller must then
    /// persist the hold. Returns the previous hold with the same id.
    pub(crate) fn set_hold(&self, hold: GcHoldRow) -> Result<Option<GcHoldRow>> {
        let mut state = self.state.lock();
        self.check_readable(hold.ts)?;
        Ok(state.holds.insert(hold.id.clone(), hold))
    }

    /// Sets or removes a hold without checking the safe point, for example to undo `set_hold` or to load a
    /// stored hold.
    pub(crate) fn restore_hold(&self, id: &str, before: Option<GcHoldRow>) {
        let mut state = self.state.lock();
        match before {
            Some(hold) => state.holds.insert(id.to_owned(), hold),
            None => state.holds.remove(id),
        };
    }

    /// Returns all GC holds, ordered by id.
    pub(crate) fn holds(&self) -> Vec<GcHoldRow> {
        self.state.lock().holds.values().cloned().collect()
    }

    /// Advances the safe point as far as GC holds, ingests and transactions allow, and returns it.
    fn advance(&self, keyspaces: &Keyspaces, transactions: &Transactions, now_ms: u64) -> Result<Timestamp> {
        let ago = |age: Duration| Timestamp::from_millis(now_ms.saturating_sub(age.as_millis() as u64));
        let retention = self.retention();
        let oldest_read = Timestamp(self.oldest_read.swap(u64::MAX, Ordering::Relaxed));
        let mut state = self.state.lock();
        let current = self.safe_point();
        debug_assert!(
            state.ingests.values().all(|ts| *ts >= current),
            "versions that an ingest lies under may be gone"
        );
        state.holds.retain(|_, hold| !hold.has_ended(now_ms));
        let wanted = match self.goal() {
            Timestamp::ZERO => ago(retention.unwrap_or(self.life)),
            goal => goal,
        };
        let target = [
            Some(wanted),
            retention.map(|_| oldest_read.max(ago(self.max_transaction_age))),
            state.pins.iter().min().copied(),
            transactions.oldest(ago(self.max_transaction_age)),
            state.holds.values().map(|hold| hold.ts).min(),
            state.ingests.values().min().copied(),
        ]
        .into_iter()
        .flatten()
        .min()
        .unwrap_or_default();
        let target = keyspaces.staged.safe_point(target);
        if target <= current {
            return Ok(current);
        }
        self.store_safe_point(keyspaces, target)?;
        Ok(target)
    }

    /// Runs one garbage collection round: advances the safe point and sweeps the keyspaces that have enough
    /// garbage, or any garbage if `any` is set. Returns the number of versions removed.
    pub(crate) fn run(
        &self,
        keyspaces: &Keyspaces,
        transactions: &Transactions,
        now_ms: u64,
        any: bool,
        shutdown: &Shutdown,
    ) -> Result<u64> {
        let _round = self.round.lock();
        let safe_point = self.advance(keyspaces, transactions, now_ms)?;
        Gc::sweep_all(keyspaces, safe_point, any, shutdown)
    }

    /// Runs one garbage collection round on a replica, using the primary store's safe point. Returns the
    /// number of versions removed.
    pub(crate) fn follow(
        &self,
        keyspaces: &Keyspaces,
        safe_point: Timestamp,
        shutdown: &Shutdown,
    ) -> Result<u64> {
        self.store_safe_point(keyspaces, safe_point)?;
        Gc::sweep_all(keyspaces, safe_point, false, shutdown)
    }

    fn store_safe_point(&self, keyspaces: &Keyspaces, safe_point: Timestamp) -> Result<()> {
        let stored = keyspaces
            .meta
            .insert(meta::GC_SAFE_POINT, safe_point.0.to_be_bytes());
        stored.map_err(|e| keyspaces.map_error(e))?;
        self.safe_point.store(safe_point.0, Ordering::SeqCst);
        Ok(())
    }

    fn sweep_all(
        keyspaces: &Keyspaces,
        safe_point: Timestamp,
        any: bool,
        shutdown: &Shutdown,
    ) -> Result<u64> {
        let mut removed = 0;
        // Keep only the prefixes, because the files of a dropped keyspace remain while it has a handle.
        let prefixes: Vec<_> = keyspaces.all().iter().map(|of| of.prefix.clone()).collect();
        for keyspace in prefixes.iter().filter_map(|prefix| keyspaces.lookup(prefix)) {
            keyspace.dead_spans.compact(safe_point);
            let size = keyspace.known_size();
            let rolled_back = keyspaces.staged.garbage(&keyspace.prefix);
            if keyspace.garbage.due(safe_point, size, any) || !rolled_back.is_empty() {
                let counted = keyspace.garbage.begin_sweep();
                let swept = sweep(keyspaces, &keyspace, safe_point, &rolled_back, shutdown);
                let has_ended = matches!(swept, Ok(_) | Err(Error::Damaged { .. })) && !shutdown.has_begun();
                keyspace.garbage.end_sweep(counted, !has_ended);
                match swept {
                    Ok(count) => removed += count,
                    // One corrupt table must not stop the collection of the others.
                    Err(error @ Error::Damaged { .. }) => {
                        tracing::warn!(%error, "garbage collection skips a corrupt table or index");
                    }
                    Err(error) => return Err(error),
                }
            }
            if shutdown.has_begun() {
                break;
            }
        }
        Ok(removed)
    }
}
