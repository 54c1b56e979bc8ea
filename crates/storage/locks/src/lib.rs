//! The in-memory lock table of the embedded store. It holds shared and exclusive locks on keys and key ranges,
//! which last until their transaction ends, and commit locks, which last from a commit's conflict checks until
//! the commit is applied.
//!
//! - `table` is the public interface. One mutex protects all state, so deadlock detection is exact. A large
//!   request releases the mutex between groups of keys.
//! - `state` grants and releases locks on keys. Waiters for a key are served in FIFO order, except that a
//!   transaction that already has a lock on the key does not queue behind them.
//! - `ranges` holds the range locks, by index. A request for a range never waits. It reports the first
//!   blocking key instead, so every wait is for one key.
//! - `runs` holds the locks of large batches of writes. A request for a batch never waits either.
//! - `key_list` lists a transaction's keys, and finds those in a range.
//! - `deadlock` searches the wait-for graph and chooses victims. A commit never waits for a transaction's
//!   lock, so only lock requests can be part of a cycle.
//! - `guards` releases locks when a request fails or is cancelled.

mod deadlock;
mod guards;
mod key_list;
mod metrics;
mod ranges;
mod runs;
mod state;
mod table;

pub use guards::{AcquiredLocks, CommitLocks, HeldKeys};
pub use ranges::{Overlap, RangeConflicts};
pub use table::{LockTable, TryLock};

#[cfg(test)]
mod tests;
