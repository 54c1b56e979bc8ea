//! Keeps the writes and locks of a large transaction in local temporary files until it commits.
//!
//! - `directory` creates the files and enforces the node's disk quota. Query operators use it too.
//! - `block` and `run` define a *run*, which is an immutable sorted file with an index.
//! - `run_set` combines runs into one sorted map that can roll back to a savepoint.
//! - `commit` and `locks` are the types that an engine uses, through [`SpillSupport`].
//!
//! The files have no names, so they disappear when they are closed, even after a crash.

mod block;
mod commit;
mod directory;
mod join;
mod locks;
mod run;
mod run_set;
#[cfg(test)]
mod tests;
mod write;

pub use commit::{SpillSupport, SpilledWrites};
pub use directory::{SpillDir, SpillFile};
pub use join::{FallibleIter, join_sorted};
pub use locks::{HeldLock, SpilledLocks};
pub(crate) use run_set::{MergedRuns, RunSet};
pub(crate) use write::Write;
