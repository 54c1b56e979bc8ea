//! Defines the operations on an AUTO_INCREMENT counter, and how a node sends them to the DDL owner.

use ilmenite_boxed_async::boxed_async;
use serde::{Deserialize, Serialize};

use crate::model::{SchemaVersion, TableId};

/// The maximum number of a node's concurrent requests to the owner.
pub const CONCURRENT_ID_REQUESTS: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum IdOperation {
    /// Returns the first of `count` new values.
    Allocate { count: u64, increment: u64, offset: u64 },
    /// Makes later values greater than `at_least`, and returns it.
    Raise { at_least: u64 },
    /// Returns the next value without using it.
    Peek,
}

/// A request to the DDL owner for an operation on a table's AUTO_INCREMENT counter.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct IdRequest {
    pub(super) table: TableId,
    pub(super) schema_version: SchemaVersion,
    pub(super) operation: IdOperation,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum IdReply {
    Value(u64),
    Exhausted,
    NoTable,
    /// The node is not the DDL owner, or cannot reach the store.
    Unavailable,
}

#[boxed_async]
pub trait IdTransport: Send + Sync + 'static {
    /// Makes the node at `status_address` call `Catalog::serve_ids`.
    async fn request(&self, status_address: &str, request: IdRequest)
    -> std::result::Result<IdReply, String>;
}

impl IdOperation {
    /// Returns the operation's result, and the last used value after it.
    pub(super) fn applied_after(self, last: u64) -> Option<(u64, u64)> {
        match self {
            IdOperation::Allocate {
                count,
                increment,
                offset,
            } => {
                let first = align(last.checked_add(1)?, increment.max(1), offset)?;
                let span = count.saturating_sub(1).checked_mul(increment.max(1))?;
                Some((first, first.checked_add(span)?))
            }
            IdOperation::Raise { at_least } => Some((at_least, last.max(at_least))),
            IdOperation::Peek => Some((last.saturating_add(1), last)),
        }
    }
}

/// Returns the smallest id that is at least `from` and equals `offset` modulo `increment`.
pub(super) fn align(from: u64, increment: u64, offset: u64) -> Option<u64> {
    // An offset larger than the increment is reduced modulo the increment.
    let remainder = offset % increment;
    from.checked_add((increment + remainder - from % increment) % increment)
}
