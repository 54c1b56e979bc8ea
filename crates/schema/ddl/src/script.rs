//! Script jobs, which run SQL statements in a session of the DDL owner: a backfill, a migration file, or the undo of
//! either.
//!
//! 1. The submission stores the text, creates the job's `journal`, and lists a file among the `applied_files`.
//! 2. The driver (`worker::script`) takes the journal over, and lets the SQL layer (`JobHost::run_script`) continue
//!    from the journal's checkpoint.
//! 3. Each transaction of that session appends its old and new rows to the journal. Each job that the session submits
//!    appends an `entry` with its `reversal`. The journal therefore lists exactly the changes that have committed.
//! 4. A rollback or an undo reverts the entries, newest first, and removes each in the transaction that reverts it.

mod applied_files;
mod entry;
mod journal;
mod reversal;

pub use applied_files::{AppliedFile, FileState};
pub(crate) use applied_files::{forget_file, record_file, update_file};
pub use entry::{JobStep, JournalEntry, RowChanges, RowImages};
pub use journal::{Journal, JournalHead, JournalWrite, MAX_LISTED_ROWS, ScriptState, SkippedRow};
pub(crate) use journal::{create_journal, journal_head, journal_heads, journal_steps, remove_journal};
pub use reversal::Reversal;
