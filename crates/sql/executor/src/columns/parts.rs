//! What a morsel gives, on its way from its worker to the statement.
//!
//! The statement takes the morsels in their order, so that the parts of all but one wait. That is bounded by their bytes, not by their
//! number: a filter leaves a handful of rows of each of a morsel's fifty batches, and a worker that had to wait with a few of those
//! would have done next to nothing when its morsel's turn comes.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::columns::Batch;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::groups::Groups;

/// Of one morsel's parts. One that is larger waits alone.
const WAITING_BYTES: usize = 2 << 20;
/// What a part takes besides its values, about.
const PART_BYTES: usize = 1 << 10;

pub(super) enum Part {
    Batch(Batch),
    /// All of its rows, grouped.
    Groups(Groups),
    /// Nothing more: who is silent without it has failed.
    End,
}

type Waiting = (Result<Part>, OwnedSemaphorePermit);

pub(super) struct Giver {
    parts: mpsc::UnboundedSender<Waiting>,
    room: Arc<Semaphore>,
}

pub(super) struct Taker(mpsc::UnboundedReceiver<Waiting>);

pub(super) fn queue() -> (Giver, Taker) {
    let (parts, taker) = mpsc::unbounded_channel();
    let room = Arc::new(Semaphore::new(WAITING_BYTES));
    (Giver { parts, room }, Taker(taker))
}

impl Giver {
    /// Waits for room. Fails if the taker has gone: so does the worker then.
    pub(super) async fn give(&self, part: Result<Part>) -> Result<()> {
        let bytes = match &part {
            Ok(Part::Batch(batch)) => (batch.memory_bytes() + PART_BYTES).min(WAITING_BYTES),
            // These come once, and the worker can go on to its next morsel.
            _ => 0,
        };
        let room = self.room.clone().acquire_many_owned(bytes as u32).await;
        let given = room.ok().and_then(|room| self.parts.send((part, room)).ok());
        given.ok_or_else(Error::query_interrupted)
    }
}

impl Taker {
    /// `None`: the giver has gone.
    pub(super) async fn take(&mut self) -> Option<Result<Part>> {
        self.0.recv().await.map(|(part, _room)| part)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use ilmenite_types::Datum;

    use super::*;

    /// Whether a batch of so many integers is given without waiting.
    fn gives(giver: &Giver, rows: usize) -> Option<bool> {
        let part = Part::Batch(Batch::of_rows(vec![vec![Datum::Int(1)]; rows]));
        giver.give(Ok(part)).now_or_never().map(|given| given.is_ok())
    }

    #[test]
    fn many_small_parts_wait_and_few_large_ones() {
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
