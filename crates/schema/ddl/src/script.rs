//! Script jobs, which run SQL statements in a session of the DDL owner: a backfill, a migration file, or the undo of
//! either.
//!
//! 1. The submission stores the text, creates the job's `journal`, and lists a file in the history (`file_listing`).
//! 2. The driver (`worker::script`) takes the journal over, and lets the SQL layer (`JobHost::run_script`) continue
//!    from the journal's checkpoint.
//! 3. Each transaction of that session appends its old and new rows to the journal. Each job that the session submits
//!    appends an `entry` with its `reversal`. The journal therefore lists exactly the changes that have committed.
//! 4. A rollback or an undo reverts the entries, newest first, and removes each in the transaction that reverts it.
//!    The rows that it cannot restore become `conflicts`, which leave the job incomplete.
//!
//! A large backfill and its revert run in `branches`, in further sessions on all SQL nodes.

mod applied_files;
mod branch_sessions;
mod branches;
mod conflicts;
mod entry;
mod file_listing;
mod journal;
mod reversal;
mod selection;

pub(crate) use applied_files::{forget_file, restore_history, set_file_state};
pub(crate) use branches::head_with_branches;
pub use branches::{BranchState, OpenBranches};
pub use conflicts::ConflictKey;
pub use entry::{ConflictReason, JobStep, JournalEntry, RowChanges, TableVersion};
pub use journal::{Journal, JournalHead, JournalWrite, ScriptState, SkippedRow};
pub(crate) use journal::{create_journal, journal_head, journal_heads, journal_steps, remove_journal};
pub use reversal::Reversal;
