//! Deliberate bugs for mutation testing, which show that the simulation detects the failures that it targets.
//! Each bug is injected into the simulated store or into a wrapped task kind, so the code under test needs no
//! test switches.

use crate::store_state::InjectedStoreBugs;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Mutation {
    /// The store ignores preconditions, so writes from a former DDL owner or from a node that lost its
    /// subtask succeed.
    NoFencing,
    /// The store accepts commits after the node's lease has expired.
    NoLeaseCheck,
    /// An index build skips the reconcile step, which repairs the entries for the keys that concurrent DML
    /// changed during the build.
    NoReconcile,
    /// An error while finding the table's key range is treated as an empty table.
    ErrorIsEmpty,
    /// The last key range of the table is not read.
    GapInRanges,
    /// A subtask's input files are deleted before its output is recorded.
    InputsDeletedEarly,
    /// A node that cannot read a table's definition keeps using the previous definition.
    GoesOnWriting,
    /// Entries of a dropped partition remain in global indexes.
    EntriesLeft,
    /// An index build is not notified when a row moves to another partition, so the build never repairs that
    /// row's index entry.
    MovesForgotten,
    /// Keys that a transaction locked but did not write are committed as TiKV Lock records, which hide index
    /// entries that are later ingested at an older timestamp.
    LockRecordsLeft,
}

impl Mutation {
    pub fn broken_store(self) -> InjectedStoreBugs {
        InjectedStoreBugs {
            ignores_preconditions: self == Mutation::NoFencing,
            ignores_max_commit_ts: self == Mutation::NoLeaseCheck,
            shows_old_definitions: self == Mutation::GoesOnWriting,
            keeps_entries: self == Mutation::EntriesLeft,
            forgets_moves: self == Mutation::MovesForgotten,
            hides_lock_records: self == Mutation::LockRecordsLeft,
        }
    }
}
