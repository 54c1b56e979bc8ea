//! Builds indexes that fit in the nodes' combined memory by shuffling entries between nodes, without sorted
//! runs, merging or object storage.
//!
//! A sample of the rows is used to split each index into key ranges, and each range is assigned to an owner
//! node (`layout`). During read-index, entries are pushed to the owners of their ranges as they are generated
//! (`outbox`), and the owners buffer them (`inbox`). During write&ingest, each owner sorts and ingests its
//! ranges (`shuffle_task`).
//!
//! Correctness does not depend on the in-memory buffers. The number of entries pushed to each range is
//! recorded in the store, and a range whose inbox has fewer entries is *lost*. That happens if the owner
//! crashed or was unreachable, if the sample was unrepresentative, or if other work needed the memory. A lost
//! range is not an error. The task has three more steps, normally empty, that scan the table again at the
//! same snapshot and build the lost ranges through sorted runs.

mod inbox;
mod layout;
mod outbox;
mod shuffle_task;

use ilmenite_boxed_async::boxed_async;

pub use inbox::Inboxes;
pub use layout::{RangeOwner, SampledIndex, ShuffleLayout, ShuffleNode};
pub(super) use outbox::{Outbox, SentEntries};
pub use shuffle_task::{LOST_STEPS, READ_LOST_STEP, ShuffleKind};

/// The transport that delivers shuffled index entries to another node.
#[boxed_async]
pub trait ShuffleTransport: Send + Sync + 'static {
    /// Makes the node at `status_address` call `Ddl::receive(message)` and returns the result. Errors are
    /// only logged. The message contains row data, so the transport must protect it against eavesdropping and
    /// tampering.
    async fn push(&self, status_address: &str, message: Vec<u8>) -> Result<(), String>;
}
