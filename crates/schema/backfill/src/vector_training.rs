//! Trains the model of a VECTOR index, and detects when the model no longer fits the rows.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_alter::{DdlError, Result};
use ilmenite_base::background;
use ilmenite_catalog::{IndexInfo, ModelRef, TableInfo, VectorInfo};
use ilmenite_codec::key::{decode_record_handle, index_prefix, record_prefix};
use ilmenite_codec::{RowView, row};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, StoreRef, key_successor};
use ilmenite_table::{RowExtender, live_scan_options, missing_value, term_number};
use ilmenite_types::Datum;
use ilmenite_vector::{MIN_TRAINING_ROWS, NULL_LIST, Sample, UNCODED_LIST, crowding};
use tokio_util::sync::CancellationToken;

use crate::Backfill;

/// The number of pairs that are read from one snapshot. A sample needs no consistent view, so it need not delay
/// garbage collection.
const PAIRS_PER_SNAPSHOT: usize = 1 << 15;
/// The factors by which the vectors must multiply or shrink, or crowd into a few lists, for a model to be stale.
const STALE_GROWTH_FACTOR: u64 = 2;
const STALE_SHRINK_FACTOR: u64 = 4;
const STALE_CROWDING_FACTOR: f64 = 2.0;
/// The share of the vectors that may be far from their centroids. It is a tenth after training.
const FAR_SHARE: f64 = 0.35;

type Visitor<'a> = &'a mut (dyn FnMut(&[u8], &[u8]) -> Result<()> + Send);

async fn visit_pairs(
    store: &StoreRef,
    prefix: &[u8],

    cancel: &CancellationToken,
    visit: Visitor<'_>,
) -> Result<()> {
    let options = ScanOptions {
        limit: PAIRS_PER_SNAPSHOT,
        ..live_scan_options()
    };
    let (mut rest, mut batch, mut count) = (KeyRange::prefix(prefix), KvBatch::new(), PAIRS_PER_SNAPSHOT);
    while std::mem::take(&mut count) == PAIRS_PER_SNAPSHOT {
        let mut scan = store.scan(rest.clone(), store.timestamp().await?, options)?;
        while scan.next_batch(&mut batch).await? {
            if cancel.is_cancelled() {
                return Err(DdlError::JobCancelled);
            }
            batch.iter().try_for_each(|(key, value)| visit(key, value))?;
            count += batch.len();
            if let Some(last) = batch.len().checked_sub(1) {
                rest.start = key_successor(batch.key(last));
            }
            // Reads from the embedded store never yield.
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}

impl Backfill {
    /// Samples the table's rows and returns the index's trained settings. It uses half of the memory budget.
    pub async fn train(
        &self,
        table: &TableInfo,
        index: &IndexInfo,
        cancel: &CancellationToken,
    ) -> Result<Box<VectorInfo>> {
        let (metric, part) = index
            .vector_metric()
            .zip(index.columns.last())
            .ok_or_else(|| DdlError::bug(format!("{} is not a VECTOR index", index.name)))?;
        let column = &table.columns[part.offset];
        let default = match missing_value(column)? {
            Datum::Bytes(stored) => stored,
            _ => Bytes::new(),
        };
        let budget = &self.config.memory;
        let memory = budget.acquire(budget.share(2), cancel).await?;
        // The centroids need the rest.
        let mut sample = Sample::new(metric.distance(), memory.bytes() as usize / 8 * 7);
        let (mut extender, mut extended) = (RowExtender::for_indexes(table, &[index.id])?, Vec::new());
        let mut offer = |key: &[u8], stored: &[u8]| {
            // The build reports a row whose new columns cannot be computed.
            if let Ok(stored) = extender.extend(stored, decode_record_handle(key)?, &mut extended) {
                match RowView::new(stored)?.find(column.id)? {
                    row::Cell::Value(vector) => sample.offer(vector),
                    row::Cell::Missing => sample.offer(&default),
                    row::Cell::Null => {}
                }
            }
            Ok(())
        };
        for id in Vec::from_iter(table.physical_ids()) {
            visit_pairs(self.store(), &record_prefix(id), cancel, &mut offer).await?;
        }
        let mut trained = VectorInfo::untrained(metric);
        trained.trained_rows = sample.rows();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let work = move || {
            background::enter();
            let steps = Cell::new(0);
            let model = ilmenite_vector::train(sample, &|| {
                background::yield_periodically(steps.replace(steps.get() + 1));
                !sender.is_closed()
            });
            drop((sender.send(model.map(ModelRef::new)), memory));
        };
        let thread = std::thread::Builder::new()
            .name("vector-training".into())
            .spawn(work)
            .map_err(|error| DdlError::permanent(format!("cannot start the training thread: {error}")))?;
        if self.tuning().blocks_during_training {
            // The receiver reports a panic.
            drop(thread.join());
        }
        let model = cancel
            .run_until_cancelled(receiver)
            .await
            .ok_or(DdlError::JobCancelled)?;
        trained.model = model.map_err(|_| DdlError::bug("the training of a VECTOR index panicked"))?;
        Ok(trained)
    }

    /// Counts the entries in each list of an index, and returns the reason to train it again, if there is one.
    pub async fn staleness(
        &self,
        table: &TableInfo,
        index: &IndexInfo,
        cancel: &CancellationToken,
    ) -> Result<Option<&'static str>> {
        let (mut sizes, mut scratch) = (BTreeMap::new(), Vec::new());
        let (model, mut far) = (index.vector_model().and_then(ModelRef::get), 0);
        let mut count = |key: &[u8], code: &[u8]| {
            far += u64::from(model.is_some_and(|model| model.is_far(code)));
            *sizes
                .entry(term_number(key, index.columns.len() - 1, &mut scratch)?.0)
                .or_insert(0) += 1;
            Ok(())
        };
        for id in table.ids_of_index(index) {
            visit_pairs(self.store(), &index_prefix(id, index.id), cancel, &mut count).await?;
        }
        sizes.remove(&NULL_LIST.into());
        let (rows, trained) = (
            sizes.values().sum::<u64>(),
            index.kind.vector().map_or(0, |vector| vector.trained_rows),
        );
        // Most of an index can be uncoded even after training, so that list counts only when it holds all.
        let uncoded = sizes.remove(&UNCODED_LIST.into()).unwrap_or(0);
        Ok(
            if rows >= MIN_TRAINING_ROWS
                && (rows >= STALE_GROWTH_FACTOR * trained || trained < MIN_TRAINING_ROWS)
            {
                Some("the number of vectors has grown")
            } else if model.is_some() && rows <= trained / STALE_SHRINK_FACTOR {
                Some("the number of vectors has shrunk")
            } else {
                let has_drifted = |before: f64| {
                    uncoded == rows
                        || far as f64 > FAR_SHARE * rows as f64
                        || crowding(sizes.values().copied()) > STALE_CROWDING_FACTOR * before
                };
                model
                    .is_some_and(|model| has_drifted(model.crowding()))
                    .then_some("the vectors have drifted")
            },
        )
    }
}
