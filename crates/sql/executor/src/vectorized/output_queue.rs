//! The queue that carries the output of one morsel (a unit of parallel work) from its worker to the
//! statement.
//!
//! The statement consumes morsels in order, so the output of all later morsels waits in their queues. A queue
//! is bounded by bytes, not by item count. A selective filter leaves a few rows from each of a morsel's
//! roughly fifty batches, and a count limit would block the worker before it had done any significant work.

use std::sync::Arc;

use ilmenite_base::memory::MemoryReservation;
use ilmenite_error::{Error, Result};
use ilmenite_expr::vectorized::Batch;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::groups::Groups;

/// The maximum bytes queued for one morsel. A larger item is accepted only into an empty queue.
const WAITING_BYTES: usize = 2 << 20;
/// The approximate overhead of a queued item in bytes, excluding its values.
const PART_BYTES: usize = 1 << 10;

pub(super) enum MorselOutput {
    Batch(Batch),
    /// The partial aggregation of all the morsel's rows, and its reservation.
    Groups(Box<Groups>, MemoryReservation),
    /// Marks the end of the morsel. If the queue closes without this marker, the worker has failed.
    End,
}

type QueuedMorselOutput = (Result<MorselOutput>, OwnedSemaphorePermit);

pub(super) struct MorselSender {
    parts: mpsc::UnboundedSender<QueuedMorselOutput>,
    room: Arc<Semaphore>,
}

pub(super) struct MorselReceiver(mpsc::UnboundedReceiver<QueuedMorselOutput>);

pub(super) fn queue() -> (MorselSender, MorselReceiver) {
    let (parts, taker) = mpsc::unbounded_channel();
    let room = Arc::new(Semaphore::new(WAITING_BYTES));
    (MorselSender { parts, room }, MorselReceiver(taker))
}

impl MorselSender {
    /// Sends `part`, waiting for capacity if necessary. Fails if the receiver was dropped, which stops the
    /// worker.
    pub(super) async fn give(&self, part: Result<MorselOutput>) -> Result<()> {
        let bytes = match &part {
            Ok(MorselOutput::Batch(batch)) => (batch.memory_bytes() + PART_BYTES).min(WAITING_BYTES),
            // Items other than row batches (partial aggregates, errors and the end marker) occur at most once
            // per morsel. They use no queue capacity, so the worker can start its next morsel without
            // waiting.
            _ => 0,
        };
        let room = self.room.clone().acquire_many_owned(bytes as u32).await;
        let given = room.ok().and_then(|room| self.parts.send((part, room)).ok());
        given.ok_or_else(Error::query_interrupted)
    }
}

impl MorselReceiver {
    /// Receives the next item, or returns `None` if the sender was dropped.
    pub(super) async fn take(&mut self) -> Option<Result<MorselOutput>> {
        self.0.recv().await.map(|(part, _room)| part)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use ilmenite_types::Datum;

    use super::*;

    /// Tries to send a batch of `rows` integers. Returns whether that succeeded, or `None` if it would block.
    fn gives(giver: &MorselSender, rows: usize) -> Option<bool> {
        let part = MorselOutput::Batch(Batch::of_rows(vec![vec![Datum::Int(1)]; rows]));
        giver.give(Ok(part)).now_or_never().map(|given| given.is_ok())
    }

    #[test]
    fn queue_is_bounded_by_bytes_not_by_item_count() {
        let (giver, mut taker) = queue();
        assert!((0..200).all(|_| gives(&giver, 20) == Some(true)));
        assert_eq!(gives(&giver, WAITING_BYTES / 8), None);
        while taker.take().now_or_never().is_some() {}
        assert_eq!(gives(&giver, WAITING_BYTES / 8), Some(true));
        assert_eq!(gives(&giver, 1), None);
        drop(taker);
        assert_eq!(gives(&giver, 1), Some(false));
    }
}
