//! Building indexes that fit in the nodes' memory: no runs, no merging, no object storage.
//!
//! A sample of the rows cuts each index into ranges, and each range has an owner (`layout`). In read-index entries are pushed to the
//! owners of their ranges as they are made (`outbox`), who keep them (`inbox`). In write&ingest each owner sorts and ingests its ranges
//! (`kind`).
//!
//! Nothing rests on an inbox. What was pushed to each range is counted in the store, and a range whose inbox does not have as much is
//! *lost*: its owner died or could not be reached, the sample was wrong, or others needed the memory. That is no error. The task
//! has three more steps, which have nothing to do otherwise: they read the table once more, at the same snapshot, and build the lost
//! ranges through runs.

mod inbox;
mod kind;
mod layout;
mod outbox;

use async_trait::async_trait;

pub(crate) use inbox::Inboxes;
pub(crate) use kind::{LOST_STEPS, READ_LOST_STEP, ShuffleKind};
pub(crate) use layout::{Layout, Owner, SampledIndex, Sorter};
pub(super) use outbox::Outbox;

/// How entries reach another node.
#[async_trait]
pub trait ShuffleTransport: Send + Sync + 'static {
    /// Has the node at `status_address` call `Ddl::receive(message)`, and gives its answer. Errors are for the log. The message has
    /// values of rows: nobody else must read or change it.
    async fn push(&self, status_address: &str, message: Vec<u8>) -> Result<(), String>;
}
