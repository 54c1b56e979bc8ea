//! Log shipping: archives the embedded store's log in an object store. This allows point-in-time recovery
//! ([`restore`]) and failover to another machine that follows the log ([`Standby`]).
//!
//! - `archive` defines the stored objects. *Segments* are consecutively numbered pieces of the log. *Base
//!   backups* hold the whole store at one log position.
//! - `leader` writes segments.
//! - `base_backup` writes base backups and deletes data that is older than the retention period.
//! - `archive_check` detects objects that have disappeared from the archive.
//! - `pins` protect data from deletion while a restore reads it.
//! - `follower` applies base backups and segments to a replica, and `standby` decides when it takes over.
//! - `reports` lets the leader monitor its standbys, and `switchover` hands its role over to one of them.
//! - `directory` holds the small files that record a data directory's role.
//! - `settings` carries the mode, the lease and the retention over from one leader to the next.
//! - `unshipped` keeps a store from opening without its log, until shipping is ended explicitly.
//!
//! **Fencing.** A segment is written with a conditional put, which fails if the segment number is taken. A
//! node becomes the leader by writing the next segment with a higher epoch. The old leader's next put then
//! fails, and it stops. This is the same scheme as in SlateDB's write-ahead log.
//!
//! With `sync`, fencing is sufficient, because no commit is acknowledged before its segment is stored.
//! Otherwise a *lease* is needed. The leader serves requests only for the lease duration after it started
//! writing its last segment, and a standby waits longer than that after seeing the segment. Each node uses
//! its own monotonic clock, so wall-clock skew does not matter.

mod archive;
mod archive_check;
mod base_backup;
mod directory;
mod error;
mod follower;
mod leader;
mod pins;
mod progress;
mod reports;
mod settings;
mod standby;
mod switchover;
#[cfg(test)]
mod tests;
mod unshipped;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ilmenite_objstore::ObjectStorage;

pub use directory::{Demotion, may_have_archive};
pub use error::{Error, Result};
pub use follower::restore;
pub use leader::Leader;
pub use pins::{pinned, pinned_since};
pub use reports::StandbyMonitor;
pub use standby::Standby;
pub use switchover::{KeyTransfer, PreparedSwitchover};
pub use unshipped::{end_shipping, open_unshipped};

/// The fraction of the lease after which a stalled request is repeated. A renewal starts with three quarters
/// of the lease left, which leaves time for two repetitions.
const HEDGES_PER_LEASE: u32 = 8;
/// The limits of that delay. The maximum also applies without a lease.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(100);
const MAX_HEDGE_DELAY: Duration = Duration::from_secs(2);

/// The options of a leader or a standby. A setting that is `None` keeps the value of the log's previous leader.
#[derive(Clone)]
pub struct ShipOptions {
    pub storage: ObjectStorage,
    /// Whether a commit is acknowledged only after it has been shipped to the object store. With a lease, `None`
    /// means `true`.
    pub sync: Option<bool>,
    /// The interval at which the leader ships new log records and a standby polls for them.
    pub interval: Duration,
    /// The maximum time that the leader keeps serving without reaching the object store. After it expires, a
    /// standby takes over automatically. Zero means no lease.
    pub lease: Option<Duration>,
    /// How far into the past the store can be restored.
    pub retention: Option<Duration>,
    /// The maximum size of the unshipped log that is buffered on the store's disk.
    pub spool_bytes: u64,
    /// The name under which a standby reports to its leader.
    pub name: String,
    /// Whether the process continues a binary log that it finds in the store, instead of deleting it.
    pub keeps_binary_log: bool,
    /// Whether the leader's store has a binary log. It then switches over only to a standby that keeps that log.
    pub has_binary_log: Arc<AtomicBool>,
    /// The keys that a switchover passes on, if the process has any outside the store.
    pub keys: Option<Arc<dyn KeyTransfer>>,
}

impl ShipOptions {
    pub fn new(storage: ObjectStorage) -> ShipOptions {
        ShipOptions {
            storage,
            sync: None,
            interval: Duration::from_secs(1),
            lease: None,
            retention: None,
            spool_bytes: 4 << 30,
            name: ilmenite_base::host::name(),
            keeps_binary_log: false,
            has_binary_log: Arc::default(),
            keys: None,
        }
    }

    /// Returns the storage handle for reading and appending segments. It repeats a stalled request early,
    /// because the lease, synchronous commits and a failover all wait for these requests.
    fn segment_storage(&self, settings: settings::ShipSettings) -> ObjectStorage {
        let delay = settings
            .lease()
            .map_or(MAX_HEDGE_DELAY, |lease| lease / HEDGES_PER_LEASE);
        self.storage
            .with_hedging(delay.clamp(MIN_HEDGE_DELAY, MAX_HEDGE_DELAY))
    }
}

/// Runs blocking or CPU-intensive work on Tokio's blocking thread pool.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(ilmenite_store::Error::Bug(error.to_string()).into()))
}
