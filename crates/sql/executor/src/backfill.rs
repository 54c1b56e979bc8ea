//! Runs a DML statement as the batches of a backfill.
//!
//! A statement that reads more than the rows that it changes runs in two stages. Its *selection* reads the input once,
//! at a snapshot and without locks. Each batch then gets a part of the selection. A batch of an UPDATE or DELETE locks
//! its rows and evaluates the statement on their present values, but reads everything else at the snapshot. The results
//! of subqueries and the hash tables of joins therefore stay valid, and the batches share them.

use std::any::Any;
use std::sync::Arc;

use ahash::AHashMap;
use bytes::Bytes;
use ilmenite_plan::BytesRange;
use ilmenite_store::{KeyRange, Timestamp};
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// The record key of a row to change and no value, or the number and the values of a row to insert.
pub type SelectedItem = (Bytes, Bytes);

pub enum BatchInput {
    /// The statement changes nothing, and sends its input instead.
    Selection(mpsc::Sender<Vec<SelectedItem>>),
    /// The statement processes only these items of its selection, which are sorted.
    Selected(Vec<SelectedItem>),
    Range(BatchRange),
}

/// Limits a statement to the first rows of a key range. Its scan finds the end of the batch, so that no row is read twice.
pub struct BatchRange {
    keys: KeyRange,
    max_rows: usize,
    scanned: Mutex<ScannedRows>,
}

/// The rows that a batch has read.
#[derive(Clone)]
pub struct ScannedRows {
    pub count: usize,
    pub bytes: usize,
    /// The key at which the next batch starts.
    pub end: Bytes,
}

impl ScannedRows {
    fn none_until(end: Bytes) -> Self {
        ScannedRows {
            count: 0,
            bytes: 0,
            end,
        }
    }
}

impl BatchRange {
    pub fn new(keys: KeyRange, max_rows: usize) -> Self {
        BatchRange {
            scanned: Mutex::new(ScannedRows::none_until(keys.end.clone())),
            keys,
            max_rows,
        }
    }

    pub fn scanned(&self) -> ScannedRows {
        self.scanned.lock().clone()
    }

    pub(crate) fn remaining_rows(&self) -> usize {
        self.max_rows.saturating_sub(self.scanned.lock().count)
    }

    /// Counts the rows of a step by their sizes. The scan would continue at `next`. Returns whether they end the batch.
    pub(crate) fn add(&self, sizes: impl ExactSizeIterator<Item = usize>, next: &Bytes) -> bool {
        let mut scanned = self.scanned.lock();
        scanned.count += sizes.len();
        scanned.bytes += sizes.sum::<usize>();
        let is_full = scanned.count >= self.max_rows;
        if is_full {
            scanned.end = next.clone();
        }
        is_full
    }

    /// Restricts the ranges of a scan that is about to begin.
    fn restrict(&self, ranges: &mut Vec<BytesRange>) {
        let batch = &self.keys;
        ranges.retain(|range| range.start < batch.end && (range.end.is_empty() || batch.start < range.end));
        for range in ranges.iter_mut().filter(|range| !range.point) {
            range.start = (&batch.start[..]).max(&range.start).to_vec();
            if range.end.is_empty() || batch.end < range.end {
                range.end = batch.end.to_vec();
            }
        }
        // Lookups of single keys take no steps, so their number is limited here.
        let end = ranges.get(self.max_rows).map(|next| next.start.clone().into());
        *self.scanned.lock() = ScannedRows::none_until(end.unwrap_or_else(|| batch.end.clone()));
        ranges.truncate(self.max_rows);
    }
}

pub struct BackfillBatch {
    pub input: BatchInput,
    /// The timestamp at which the selection and all rows other than the changed ones are read.
    pub snapshot: Option<Timestamp>,
    pub shared: Mutex<Arc<SharedResults>>,
}

/// The results that the batches of one plan share, by the address of the part of the plan that has produced them.
#[derive(Default)]
pub struct SharedResults(Mutex<AHashMap<usize, Arc<dyn Any + Send + Sync>>>);

impl SharedResults {
    pub(crate) fn get<T: Any + Send + Sync>(&self, part: &(impl ?Sized + Sync)) -> Option<Arc<T>> {
        self.0
            .lock()
            .get(&std::ptr::from_ref(part).addr())?
            .clone()
            .downcast()
            .ok()
    }

    pub(crate) fn insert<T: Any + Send + Sync>(&self, part: &(impl ?Sized + Sync), result: Arc<T>) {
        self.0.lock().insert(std::ptr::from_ref(part).addr(), result);
    }
}

impl BackfillBatch {
    pub fn new(input: BatchInput, snapshot: Option<Timestamp>) -> Arc<Self> {
        let shared = Mutex::default();
        Arc::new(BackfillBatch {
            input,
            snapshot,
            shared,
        })
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.input {
            BatchInput::Selection(_) => true,
            BatchInput::Selected(items) => items.binary_search_by(|(own, _)| own[..].cmp(key)).is_ok(),
            BatchInput::Range(range) => range.keys.contains(key),
        }
    }

    pub(crate) fn range(&self) -> Option<&BatchRange> {
        match &self.input {
            BatchInput::Range(range) => Some(range),
            _ => None,
        }
    }

    pub(crate) fn lists_rows(&self) -> bool {
        matches!(self.input, BatchInput::Selected(_))
    }

    /// Restricts the key ranges of the scan that finds the rows to change.
    pub(crate) fn restrict(&self, ranges: &mut Vec<BytesRange>) {
        match &self.input {
            BatchInput::Selection(_) => {}
            // A selected key has been within the ranges, which depend only on the snapshot.
            BatchInput::Selected(items) => {
                let point = |(key, _): &SelectedItem| BytesRange {
                    start: key.to_vec(),
                    end: [&key[..], &[0]].concat(),
                    point: true,
                };
                *ranges = items.iter().map(point).collect();
            }
            BatchInput::Range(range) => range.restrict(ranges),
        }
    }
}
