//! The compaction filter, which fjall calls for each entry that a compaction keeps. It has three jobs.
//!
//! - **Yielding.** A compaction runs for seconds without a pause. A thread that wakes up on the same CPU,
//!   above all the committer, would wait until the next scheduler tick, so the filter yields periodically.
//! - **Interrupting** the compaction when the thread that runs it asks for that.
//! - **Discarding** the entries of retired slots in the shared keyspace (see `keyspaces::shared`).

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};
use parking_lot::RwLock;

use ilmenite_base::background;
use ilmenite_store::{Error, Result};

/// The bytes of keys and values between two checks for an interruption.
const CHECK_BYTES: usize = 1 << 20;

/// A function that returns the reason for interrupting a compaction, as an error.
pub(super) type InterruptCheck = Box<dyn Fn() -> Result<()>>;

thread_local! {
    /// The check of the compaction that this thread runs. fjall's own workers have none, because an error
    /// there would make the store read-only.
    static CHECK: RefCell<Option<InterruptCheck>> = const { RefCell::new(None) };
    static INTERRUPTED: Cell<Option<Error>> = const { Cell::new(None) };
}

/// Runs a compaction on this thread, and interrupts it as soon as `check` fails. Returns the error of `check`
/// in that case, and otherwise the result of `compact`.
pub(super) fn interruptible<T>(check: InterruptCheck, compact: impl FnOnce() -> T) -> Result<T> {
    CHECK.set(Some(check));
    let outcome = compact();
    CHECK.set(None);
    INTERRUPTED.take().map_or(Ok(outcome), Err)
}

/// Returns whether this thread's compaction is ending because it was interrupted.
pub(crate) fn was_interrupted() -> bool {
    // The variable is no longer accessible while the thread exits.
    let look = INTERRUPTED.try_with(|interrupted| {
        let reason = interrupted.take();
        let is_set = reason.is_some();
        interrupted.set(reason);
        is_set
    });
    look.unwrap_or(false)
}

/// The ids of the slots in the shared keyspace that belong to a partition. Until they are loaded, every slot
/// counts as live.
#[derive(Default)]
pub(crate) struct LiveSlots(RwLock<Option<BTreeSet<u64>>>);

impl LiveSlots {
    pub(crate) fn load(&self, ids: Vec<u64>) {
        *self.0.write() = Some(ids.into_iter().collect());
    }

    pub(crate) fn add(&self, id: u64) {
        if let Some(ids) = &mut *self.0.write() {
            ids.insert(id);
        }
    }

    pub(crate) fn remove(&self, id: u64) {
        if let Some(ids) = &mut *self.0.write() {
            ids.remove(&id);
        }
    }

    fn contains(&self, id: u64) -> bool {
        self.0.read().as_ref().is_none_or(|ids| ids.contains(&id))
    }
}

/// Returns the filter factory for a keyspace. `slots` is given for the shared keyspace only.
pub(crate) fn factory(slots: Option<Arc<LiveSlots>>) -> Arc<dyn Factory> {
    Arc::new(FilterFactory(AssertUnwindSafe(slots)))
}

struct FilterFactory(AssertUnwindSafe<Option<Arc<LiveSlots>>>);

impl Factory for FilterFactory {
    fn name(&self) -> &str {
        "ilmenite"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        background::enter_engine();
        Box::new(Filter {
            seen: 0,
            unchecked_bytes: 0,
            slots: self.0.clone(),
            last_slot: None,
        })
    }
}

struct Filter {
    seen: usize,
    unchecked_bytes: usize,
    slots: Option<Arc<LiveSlots>>,
    /// The slot of the previous entry, and whether it is live.
    last_slot: Option<(u64, bool)>,
}

impl Filter {
    fn is_live(&mut self, entry: &[u8]) -> bool {
        let (Some(slots), Some(id)) = (&self.slots, entry.first_chunk()) else {
            return true;
        };
        let id = u64::from_be_bytes(*id);
        match self.last_slot {
            Some((last, is_live)) if last == id => is_live,
            _ => self.last_slot.insert((id, slots.contains(id))).1,
        }
    }
}

impl CompactionFilter for Filter {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        background::yield_periodically(self.seen);
        self.seen = self.seen.wrapping_add(1);
        if !self.is_live(item.key()) {
            return Ok(Verdict::Destroy);
        }
        self.unchecked_bytes += item.key().len() + item.value()?.len();
        if self.unchecked_bytes >= CHECK_BYTES {
            self.unchecked_bytes = 0;
            if let Some(Err(reason)) = CHECK.with_borrow(|check| check.as_ref().map(|check| check())) {
                INTERRUPTED.set(Some(reason));
                return Err(io::Error::from(io::ErrorKind::Interrupted).into());
            }
        }
        Ok(Verdict::Keep)
    }
}

#[cfg(test)]
mod tests {
    use fjall::{Database, Keyspace};

    use super::*;
    use ilmenite_fjall_internals::merges;
    use ilmenite_storage_testing::fjall_control;

    /// Returns a keyspace with three SSTs, which have 1 MiB in each of the slots 0, 1 and 2.
    fn filled(dir: &tempfile::TempDir, slots: Option<Arc<LiveSlots>>) -> (Database, Keyspace) {
        let db = Database::builder(dir.path())
            .with_compaction_filter_factories(Arc::new(move |_| Some(factory(slots.clone()))))
            .open()
            .unwrap();
        let keyspace = db.keyspace("a", merges::keyspace_options).unwrap();
        for round in 0..3u8 {
            for slot in 0..3u64 {
                let key = [&slot.to_be_bytes()[..], &[round]].concat();
                keyspace.insert(key, vec![round; CHECK_BYTES / 3]).unwrap();
            }
            fjall_control::flush_active(&keyspace);
        }
        (db, keyspace)
    }

    #[test]
    fn filter_discards_only_the_entries_of_retired_slots() {
        let (dir, slots) = (tempfile::tempdir().unwrap(), Arc::<LiveSlots>::default());
        let (db, keyspace) = filled(&dir, Some(slots.clone()));
        assert!(!background::is_background_thread());
        merges::merge_all(&db, &keyspace).unwrap();
        assert!(background::is_background_thread(), "a compaction on this thread");
        assert_eq!(keyspace.len().unwrap(), 9, "the slots are not loaded yet");
        slots.load(vec![0, 2]);
        merges::merge_all(&db, &keyspace).unwrap();
        let left: Vec<u8> = keyspace.iter().map(|entry| entry.key().unwrap()[7]).collect();
        assert_eq!(left, [0, 0, 0, 2, 2, 2]);
    }

    #[test]
    fn interrupted_compaction_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (db, keyspace) = filled(&dir, None);
        let before = merges::version(&keyspace);
        let check = Box::new(|| Err(Error::Cancelled));
        let outcome = interruptible(check, || merges::merge_all(&db, &keyspace));
        assert!(matches!(outcome, Err(Error::Cancelled)) && !was_interrupted());
        assert_eq!((merges::version(&keyspace), keyspace.len().unwrap()), (before, 9));
        keyspace.insert("still", "writable").unwrap();
    }
}
