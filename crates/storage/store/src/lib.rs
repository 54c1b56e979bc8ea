//! Defines the interface of the transactional MVCC key-value store, and implements transactions on top of it.
//! The crate does not depend on tables, SQL or any storage engine.
//!
//! - [`Store`] is the trait that every engine implements. Some engines also implement [`PendingIngests`] or
//!   [`Coprocessor`].
//! - [`Transaction`] provides buffered writes, locks and savepoints over any engine. Its [`Locker`] lets
//!   scans take locks while the statement writes.
//! - [`WriteRun`] holds the writes of many rows in key order, and is its own lock.
//! - [`ChangeFeed`] streams committed changes in commit order.
//! - [`SpillDir`] holds the node's temporary files, including those of large transactions.
//! - [`ReadLog`] records what a transaction reads, and [`validate_reads`] checks it at the commit.
//! - [`rows`] stores metadata as JSON rows and updates them by compare-and-swap.
//! - [`format`](format/index.html) tracks the format version of stored metadata.
//! - [`byte_diff`] encodes a value as its difference from another value.
//! - [`lock_records`] models TiKV's Lock records for the stores that imitate TiKV, such as `ilmenite store`.

// Hash iteration order is random, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod api;
mod batch;
pub mod byte_diff;
mod change_feed;
pub mod cluster_version;
mod coprocessor;
mod digest;
mod error;
pub mod format;
mod key_filter;
pub mod key_order;
mod lock;
pub mod lock_records;
mod multi_range_read;
mod pending_ingest;
mod read_log;
mod region;
pub mod rows;
mod scan_diff;
mod spill;
mod standby;
mod txn;
mod validation;
mod write_run;

pub use api::*;
pub use batch::KvBatch;
pub use change_feed::{
    CHANGE_BATCH_BYTES, ChangeBatch, ChangeFeed, ChangeFeedRequest, ChangeSorter, ChangeSource, FeedEvent,
    OrderedFeed,
};
pub use coprocessor::{
    Coprocessor, CoprocessorKind, CoprocessorReply, CoprocessorRequest, CoprocessorStream, Paging,
};
pub use digest::{EntryDigest, entry_hash};
pub use error::{Error, Result};
pub use key_filter::{KeyFilter, KeyHash};
pub use lock::{
    DeadlockCost, GapWait, LockKind, LockObserver, LockRequest, LockWait, LockedKeys, RangeLockRequest,
};
pub use multi_range_read::read_first_ranges;
pub use pending_ingest::{IngestConflict, PendingIngestScan, PendingIngests};
pub use read_log::{ReadLog, ReadRecorder, ReadRole};
pub use region::{RangeSize, Region, RegionReplicas, RegionSplit};
pub use scan_diff::{KeyChange, ScanDiff};
pub use spill::{
    FallibleIter, HeldLock, SpillDir, SpillFile, SpillSupport, SpilledLocks, SpilledWrites, join_sorted,
};
pub use standby::{StandbyState, StandbyStatus, StoreGroup, Switchover};
pub use txn::{
    CommitOptions, LockBatch, Locker, ReadMark, Savepoint, SuspendedStatement, Transaction, TxnMode, run_txn,
};
pub use validation::{RangeRead, RowPredicate, SnapshotSource, validate_reads};
pub use write_run::{BlockWrite, LockedBlocks, RunMerge, RunSupport, WriteBlock, WriteKind, WriteRun};
