//! The state that the writer of segments shares with the leader's other tasks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::archive::Handover;

#[derive(Default)]
pub(crate) struct ShippingProgress {
    /// The number of the segment that is being written or will be written next.
    pub next: AtomicU64,
    /// Whether a segment is requested even if there are no new records.
    pub needs_segment: AtomicBool,
    requested: Notify,
    handover: Mutex<Option<Handover>>,
}

impl ShippingProgress {
    pub(crate) fn at(next: u64) -> Arc<ShippingProgress> {
        Arc::new(ShippingProgress {
            next: AtomicU64::new(next),
            ..ShippingProgress::default()
        })
    }

    pub(crate) fn request_segment(&self) {
        self.needs_segment.store(true, Ordering::SeqCst);
        self.requested.notify_one();
    }

    pub(crate) async fn segment_requested(&self) {
        self.requested.notified().await;
    }

    pub(crate) fn handover(&self) -> Option<Handover> {
        self.handover.lock().clone()
    }

    /// Sets the step of a switchover that the following segments carry, and requests one of them.
    pub(crate) fn set_handover(&self, handover: Option<Handover>) {
        *self.handover.lock() = handover;
        self.request_segment();
    }
}
