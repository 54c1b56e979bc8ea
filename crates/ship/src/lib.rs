//! Log backup: the embedded store's log in an object store, so that it can be made again as it was at any moment ([`restore`]), and
//! another machine can follow it and take its place ([`Standby`]).
//!
//! `archive` is what lies there: *segments* of the log under numbers without gaps, and *bases*, each of all that the store had at one
//! position. `leader` writes segments, `bases` writes bases and deletes what is too old, unless `pins` keep it;
//! `follower` applies both to a replica.
//!
//! **One leader.** A segment is put only if there is none of its number. Whoever wants to lead puts the next one, with a greater
//! epoch: from then on the former leader's next put is refused, and it stops. With `sync` nothing is acknowledged before its segment
//! is there, so that is all it takes. Otherwise it takes a *lease*: the leader serves for so long after it began to put its last
//! segment, and a standby waits longer than that after it has seen it. Each goes by its own monotonic clock: what the time of day is
//! does not matter. (Fencing as SlateDB's write-ahead log has it.)

mod archive;
mod bases;
mod error;
mod follower;
mod leader;
mod pins;
#[cfg(test)]
mod tests;

use std::time::Duration;

use ilmenite_sort::ObjectStorage;

pub use error::{Error, Result};
pub use follower::{Standby, restore};
pub use leader::Leader;
pub use pins::{pinned, pinned_since};

#[derive(Debug, Clone)]
pub struct ShipOptions {
    pub storage: ObjectStorage,
    /// A commit is acknowledged once it is shipped.
    pub sync: bool,
    /// So often what is new is shipped, and looked for by a standby.
    pub interval: Duration,
    /// The store serves no longer than this without having reached the object store, and a standby takes over by itself.
    pub lease: Option<Duration>,
    /// So far back the store can be made again.
    pub retention: Duration,
    /// So much of the log may wait on the store's disk.
    pub spool_bytes: u64,
}

impl ShipOptions {
    pub fn new(storage: ObjectStorage) -> ShipOptions {
        ShipOptions {
            storage,
            sync: false,
            interval: Duration::from_secs(1),
            lease: None,
            retention: Duration::from_secs(7 * 24 * 3600),
            spool_bytes: 4 << 30,
        }
    }
}

/// Runs what blocks, or takes a processor for long, on a thread for that.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(ilmenite_store::Error::Bug(error.to_string()).into()))
}
