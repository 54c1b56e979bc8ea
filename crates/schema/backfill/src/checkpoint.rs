//! Lets a subtask record its position, so that its next attempt continues from there.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_store::{KeyRange, KvBatch, key_successor};
use ilmenite_task::{SubtaskContext, TaskError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::engine::{Backfill, CHECKPOINT_INTERVAL};
use crate::meta::{cancelled, parse, to_value};

/// Returns the state that an earlier attempt recorded, or the default for a first attempt.
pub(crate) fn restore<T: DeserializeOwned + Default>(context: &SubtaskContext) -> Result<T, TaskError> {
    let recorded = context.subtask.checkpoint.as_ref().map(parse);
    Ok(recorded.transpose()?.unwrap_or_default())
}

/// Tracks when the next checkpoint of a subtask is due.
pub(crate) struct Checkpoints<'a> {
    context: &'a SubtaskContext,
    interval: Duration,
    last: Instant,
}

impl<'a> Checkpoints<'a> {
    pub(crate) fn new(engine: &Backfill, context: &'a SubtaskContext) -> Self {
        Checkpoints {
            context,
            interval: engine.tuning().checkpoint_interval.unwrap_or(CHECKPOINT_INTERVAL),
            last: Instant::now(),
        }
    }

    pub(crate) fn is_due(&self) -> bool {
        self.context.pausing.is_cancelled() || self.intervals_elapsed(1.0)
    }

    /// Returns whether this many intervals have passed since the start or the last checkpoint.
    pub(crate) fn intervals_elapsed(&self, intervals: f64) -> bool {
        self.last.elapsed() >= self.interval.mul_f64(intervals)
    }

    /// Records `state`. Everything that it refers to must be stored already. Fails afterwards if the task
    /// is pausing, so that the subtask stops without losing work.
    pub(crate) async fn record(&mut self, state: &(impl Serialize + Sync)) -> Result<(), TaskError> {
        self.context.report.checkpoint(to_value(state)?).await?;
        self.last = Instant::now();
        match self.context.pausing.is_cancelled() {
            true => Err(cancelled()),
            false => Ok(()),
        }
    }
}

/// A position in a scan of several key ranges.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ScanPosition {
    /// The number of ranges that are finished.
    range: usize,
    /// The key at which the current range continues. It is empty at the start of a range.
    next_key: Bytes,
}

impl ScanPosition {
    /// Returns the unread part of the first range that has one.
    pub(crate) fn remaining_range(&mut self, ranges: &[KeyRange]) -> Option<KeyRange> {
        loop {
            let mut rest = ranges.get(self.range)?.clone();
            rest.start = rest.start.max(self.next_key.clone());
            if !rest.is_empty() {
                return Some(rest);
            }
            self.end_range();
        }
    }

    /// Moves past the keys of `batch`.
    pub(crate) fn advance_past(&mut self, batch: &KvBatch) {
        if let Some(last) = batch.len().checked_sub(1) {
            self.next_key = key_successor(batch.key(last));
        }
    }

    pub(crate) fn end_range(&mut self) {
        (self.range, self.next_key) = (self.range + 1, Bytes::new());
    }
}
