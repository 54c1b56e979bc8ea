//! Ingests imported rows directly when they arrive in key order, as they do in most dumps.
//!
//! Only the index entries of such rows are sorted. This avoids writing most of the data to sorted runs and
//! reading it back.
//!
//! Skipping the sort has two risks: duplicate row keys are not detected, and a retried subtask may assign
//! different row ids. Both are only noticed when verification reads the store back and compares it with
//! everything that the import produced. The import then restarts and sorts everything. This optimization is
//! therefore used only with full verification, and only on a store that no other process shares or
//! replicates, so that an abandoned attempt cannot write after verification.

use std::collections::BTreeMap;
use std::sync::Arc;

use ilmenite_store::{EntryDigest, KeyRange, KvBatch};
use ilmenite_task::{SubtaskContext, TaskError};
use parking_lot::Mutex;

use crate::engine::{Backfill, LiveSettings};
use crate::ingest_writer::IngestWriter;
use crate::meta::BuildMeta;

/// The minimum input size for ingesting presorted rows without sorting them. Less data does not justify a
/// separate SST file in the storage engine.
const MIN_INPUT_BYTES: u64 = 1 << 20;

/// The key ranges that a job's subtasks have claimed for direct ingestion, as a map from first key to last
/// key.
///
/// The storage engine would have to compact overlapping SST files, which costs more than sorting. The first
/// batch that is out of order or overlaps another subtask's range therefore disables direct ingestion for the
/// whole job (the map becomes `None`). Claims affect only performance, not correctness.
pub(super) struct ClaimedKeyRanges(Mutex<Option<BTreeMap<Vec<u8>, Vec<u8>>>>);

impl Default for ClaimedKeyRanges {
    fn default() -> Self {
        ClaimedKeyRanges(Mutex::new(Some(BTreeMap::new())))
    }
}

impl ClaimedKeyRanges {
    /// Tries to extend a subtask's claimed range to cover `rows`, and returns whether it succeeded.
    /// `claim_start` is the first key of the subtask's range, or `None` if it has not claimed one yet.
    fn try_extend(&self, claim_start: Option<&[u8]>, rows: &KvBatch) -> bool {
        let (first, last) = (rows.key(0), rows.key(rows.len() - 1));
        let ascends = (1..rows.len()).all(|at| rows.key(at - 1) < rows.key(at));
        let mut claims = self.0.lock();
        let Some(ranges) = &mut *claims else { return false };
        let nearest = ranges.range(..=last.to_vec()).next_back();
        let is_free = match nearest {
            Some((start, end)) => {
                claim_start.is_none_or(|claim_start| claim_start == start) && &end[..] < first
            }
            None => claim_start.is_none(),
        };
        match ascends && is_free {
            true => drop(ranges.insert(claim_start.unwrap_or(first).to_vec(), last.to_vec())),
            false => *claims = None,
        }
        ascends && is_free
    }
}

pub(super) struct OrderedIngest<'a> {
    settings: Arc<LiveSettings>,
    writer: IngestWriter<'a>,
    start: Option<Vec<u8>>,
    ingested: EntryDigest,
}

impl<'a> OrderedIngest<'a> {
    /// Starts ingesting presorted rows without a sort, for a subtask that reads approximately `bytes` bytes.
    /// Returns `None` if all of the subtask's rows must be sorted.
    pub(super) async fn begin(
        engine: &'a Backfill,
        context: &'a SubtaskContext,
        meta: &'a BuildMeta,
        bytes: u64,
    ) -> Result<Option<Self>, TaskError> {
        let may_skip_sort = meta
            .import
            .as_ref()
            .is_some_and(|import| import.state.may_skip_sort);
        if !may_skip_sort || meta.finds_conflicts() || bytes < MIN_INPUT_BYTES {
            return Ok(None);
        }
        Ok(Some(OrderedIngest {
            settings: engine.settings(meta.job_id).await?.0,
            writer: IngestWriter::begin(engine, context, meta, KeyRange::default()).await?,
            start: None,
            ingested: EntryDigest::default(),
        }))
    }

    /// Ingests either all of `rows` or none of them, and returns whether they were ingested.
    pub(super) async fn try_ingest(&mut self, rows: &KvBatch) -> Result<bool, TaskError> {
        if rows.is_empty() || !self.settings.claims.try_extend(self.start.as_deref(), rows) {
            return Ok(false);
        }
        self.start.get_or_insert_with(|| rows.key(0).to_vec());
        rows.iter().for_each(|(key, row)| self.ingested.add(key, row));
        self.writer.write(rows).await.map(|()| true)
    }

    /// Completes the ingest and returns the digest of the rows that were ingested directly.
    pub(super) async fn finish(self) -> Result<EntryDigest, TaskError> {
        self.writer.finish().await.map(|_| self.ingested)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a sequence of claims and returns which were granted. Each step has the first key of the subtask's
    /// existing range (empty if it has none) and the new row keys, one letter per key.
    fn granted(steps: &[(&str, &str)]) -> Vec<bool> {
        let claims = ClaimedKeyRanges::default();
        let step = |(own, keys): &(&str, &str)| {
            let mut rows = KvBatch::new();
            keys.bytes().for_each(|key| rows.push(&[key], b""));
            claims.try_extend(Some(own.as_bytes()).filter(|own| !own.is_empty()), &rows)
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn claimed_ranges_never_overlap() {
        let apart = [("", "mn"), ("", "ab"), ("a", "cl"), ("m", "z")];
        assert_eq!(granted(&apart), [true; 4]);
        for wrong in [
            ("", "bc"),
            ("", "n"),
            ("c", "e"),
            ("c", "fm"),
            ("c", "a"),
            ("", "yx"),
            ("", "xx"),
        ] {
            let steps = [("", "ce"), ("", "mp"), wrong, ("m", "q")];
            assert_eq!(granted(&steps), [true, true, false, false], "{wrong:?}");
        }
    }
}
