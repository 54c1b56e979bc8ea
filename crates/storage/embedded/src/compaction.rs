//! Throttles fjall's compactions, so that they do not delay statements or ingests.
//!
//! **Yielding.** A compaction runs for seconds without a pause, at the same priority as statements. A thread
//! that wakes up on the same CPU, above all the committer, would wait until the next scheduler tick. fjall
//! calls a compaction filter for each entry that it writes, so this module installs a filter that keeps every
//! entry and yields the CPU periodically.
//!
//! **Priority for ingests.** While an ingest is running, new compactions wait for a limited time. All
//! ingested SSTs can then be compacted in one pass, and compactions do not starve an index build, which runs
//! at a lower priority. The SSTs of an ingest do not overlap, so they do not pile up as separate runs in the
//! meantime.
//!
//! **Concurrency limit.** fjall's first worker thread only flushes memtables. When all other workers are
//! compacting, that thread requeues the next compaction request in a busy loop and uses a whole CPU. The
//! store therefore starts more workers than may compact concurrently. The extra workers either wait here for
//! a permit or find no work.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};
use parking_lot::{Condvar, Mutex};

use ilmenite_base::background;

/// The number of fjall worker threads.
pub(crate) const THREADS: usize = 16;
const MAX_MERGING: usize = 3;

/// The maximum time that a compaction waits for running ingests.
const INGESTS_FIRST: Duration = Duration::from_secs(10);

/// Returns the factory for the throttling compaction filter. All keyspaces share the factory.
pub(crate) fn filter_factory(turns: &Arc<CompactionScheduler>) -> Arc<dyn Factory> {
    Arc::new(ThrottlingFilterFactory(AssertUnwindSafe(turns.clone())))
}

struct ThrottlingFilterFactory(AssertUnwindSafe<Arc<CompactionScheduler>>);

impl Factory for ThrottlingFilterFactory {
    fn name(&self) -> &str {
        "let-others-run"
    }

    /// Creates the filter for one compaction. This must not wait for a permit, because fjall holds locks
    /// during the call.
    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        background::enter_engine();
        Box::new(ThrottlingFilter {
            seen: 0,
            turns: self.0.clone(),
            turn: None,
        })
    }
}

/// The throttling filter of one compaction. It waits for a permit at the first entry and keeps all entries.
struct ThrottlingFilter {
    seen: usize,
    turns: Arc<CompactionScheduler>,
    turn: Option<CompactionPermit>,
}

impl CompactionFilter for ThrottlingFilter {
    fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        if self.turn.is_none() {
            self.turn = Some(self.turns.wait());
        }
        background::at(self.seen);
        self.seen = self.seen.wrapping_add(1);
        Ok(Verdict::Keep)
    }
}

/// The scheduler that decides when compactions may run.
pub(crate) struct CompactionScheduler {
    state: Mutex<State>,
    wake: Condvar,
}

struct State {
    /// The number of additional compactions that may run concurrently.
    left: usize,
    /// The number of running ingests.
    ingests: usize,
    /// The number of running ingests that are themselves waiting for compactions.
    waiting: usize,
}

impl CompactionScheduler {
    pub(crate) fn new() -> Arc<Self> {
        let others = ilmenite_base::cpu::count() - 1;
        CompactionScheduler::at_once(others.clamp(1, MAX_MERGING))
    }

    fn at_once(left: usize) -> Arc<Self> {
        Arc::new(CompactionScheduler {
            state: Mutex::new(State {
                left,
                ingests: 0,
                waiting: 0,
            }),
            wake: Condvar::new(),
        })
    }

    fn wait(self: &Arc<Self>) -> CompactionPermit {
        let mut state = self.state.lock();
        self.wake.wait_while_for(
            &mut state,
            |state| state.ingests > 0 && state.waiting == 0,
            INGESTS_FIRST,
        );
        self.wake.wait_while(&mut state, |state| state.left == 0);
        state.left -= 1;
        CompactionPermit(self.clone())
    }

    /// Registers a running ingest, which delays new compactions until the returned guard is dropped.
    pub(crate) fn ingest(self: &Arc<Self>) -> IngestPriorityGuard {
        self.state.lock().ingests += 1;
        IngestPriorityGuard(self.clone())
    }

    /// Lets compactions start despite running ingests, until the returned guard is dropped.
    pub(crate) fn hurry(self: &Arc<Self>) -> CompactionPriorityGuard {
        self.state.lock().waiting += 1;
        self.wake.notify_all();
        CompactionPriorityGuard(self.clone())
    }
}

/// The permit that a running compaction holds.
struct CompactionPermit(Arc<CompactionScheduler>);

impl Drop for CompactionPermit {
    fn drop(&mut self) {
        self.0.state.lock().left += 1;
        self.0.wake.notify_all();
    }
}

pub(crate) struct CompactionPriorityGuard(Arc<CompactionScheduler>);

impl Drop for CompactionPriorityGuard {
    fn drop(&mut self) {
        self.0.state.lock().waiting -= 1;
    }
}

pub(crate) struct IngestPriorityGuard(Arc<CompactionScheduler>);

impl Drop for IngestPriorityGuard {
    fn drop(&mut self) {
        self.0.state.lock().ingests -= 1;
        self.0.wake.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::thread::JoinHandle;

    use super::*;
    use crate::fjall_internals::test_support;

    #[test]
    fn compaction_filter_keeps_all_entries_and_enables_throttling() {
        let dir = tempfile::tempdir().unwrap();
        let db = fjall::Database::builder(dir.path())
            .with_compaction_filter_factories(Arc::new(|_| Some(filter_factory(&CompactionScheduler::new()))))
            .open()
            .unwrap();
        let keyspace = db.keyspace("a", fjall::KeyspaceCreateOptions::default).unwrap();
        for round in 0..3u32 {
            for number in (0..3_000u32).filter(|number| number % 3 <= round) {
                keyspace
                    .insert(number.to_be_bytes(), round.to_be_bytes())
                    .unwrap();
            }
            test_support::flush_and_wait(&keyspace);
        }
        assert!(!background::entered());
        test_support::compact(&keyspace);
        assert!(background::entered(), "a compaction on this thread");
        assert_eq!(keyspace.len().unwrap(), 3_000);
        for number in 0..3_000u32 {
            let value = keyspace.get(number.to_be_bytes()).unwrap().unwrap();
            assert_eq!(&*value, &2u32.to_be_bytes());
        }
    }

    #[test]
    fn compactions_wait_for_ingests_and_respect_the_concurrency_limit() {
        let turns = CompactionScheduler::at_once(2);
        let ingest = turns.ingest();
        let start = || {
            let turns = turns.clone();
            std::thread::spawn(move || turns.wait())
        };
        let waits = |compaction: &JoinHandle<CompactionPermit>| {
            std::thread::sleep(Duration::from_millis(20));
            !compaction.is_finished()
        };
        let first = start();
        assert!(waits(&first));
        let (began, hurry) = (std::time::Instant::now(), turns.hurry());
        let _first = first.join().unwrap();
        assert!(began.elapsed() < INGESTS_FIRST / 2);
        drop((hurry, ingest));
        let second = turns.wait();
        let third = start();
        assert!(waits(&third));
        drop(second);
        drop(third.join().unwrap());
        assert_eq!(turns.state.lock().left, 1);
    }
}
