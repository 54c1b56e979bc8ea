//! Queues this node's transactions that wait for the same key, so that they get it in order. Only the first of them
//! waits in the store, which would wake them in no particular order.
//!
//! The store's deadlock detector does not see the others. A transaction therefore queues only while it holds no lock,
//! because it cannot be part of a cycle then.

use std::sync::Arc;
use std::time::Duration;

use ahash::AHashMap;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Mutex as Turn, OwnedMutexGuard};

#[derive(Default)]
pub(crate) struct LockQueues(Mutex<AHashMap<Bytes, Arc<Turn<()>>>>);

/// A transaction's place in the queue of a key.
pub(super) struct QueuePlace<'q> {
    queues: &'q LockQueues,
    key: &'q Bytes,
    queue: Option<Arc<Turn<()>>>,
    turn: Option<OwnedMutexGuard<()>>,
}

impl LockQueues {
    /// Waits until the transactions that came earlier have left the queue, or for `limit`.
    pub(super) async fn join<'q>(&'q self, key: &'q Bytes, limit: Duration) -> QueuePlace<'q> {
        let queue = self.0.lock().entry(key.clone()).or_default().clone();
        let mut place = QueuePlace {
            queues: self,
            key,
            queue: Some(queue.clone()),
            turn: None,
        };
        place.turn = tokio::time::timeout(limit, queue.lock_owned()).await.ok();
        place
    }
}

impl Drop for QueuePlace<'_> {
    fn drop(&mut self) {
        let mut queues = self.queues.0.lock();
        (self.turn, self.queue) = (None, None);
        if queues
            .get(self.key)
            .is_some_and(|queue| Arc::strong_count(queue) == 1)
        {
            queues.remove(self.key);
        }
    }
}
