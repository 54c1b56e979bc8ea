//! The hook through which a higher layer observes the lock requests of a transaction.

use async_trait::async_trait;
use bytes::Bytes;

use crate::{LockRequest, Result, Store};

/// An observer of one transaction's locks. It is dropped when the transaction ends.
#[async_trait]
pub trait LockObserver: Send + Sync {
    /// Passes `request` to `store`, and returns the result unchanged.
    async fn lock(&self, store: &dyn Store, request: LockRequest) -> Result<Vec<Option<Bytes>>>;
}
