//! Scans only the columns that index entries are made from, if the store has a coprocessor.
//!
//! Every scan reads its first rows whole. They show whether a projection would save enough, and they keep the
//! verification of an index independent of the build's projection: verification reads more rows whole than
//! the build, so a projection that lacked a column would give different entries for those rows.

use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{IndexId, TableInfo};
use ilmenite_codec::HandleLayout;
use ilmenite_coprocessor::{ProjectedColumns, ProjectedScan};
use ilmenite_store::{KeyRange, KvBatch, Scan, ScanOptions, StoreRef, Timestamp};

use crate::encoding::{entry_columns, handle_layout};
use crate::error::Result;
use crate::generated_columns::RowExtender;

const BUILD_WHOLE_ROWS: usize = 128;
const VERIFICATION_WHOLE_ROWS: usize = 384;
/// The bytes that a plain scan's reply needs for a pair, besides the key and the value.
const PAIR_OVERHEAD: usize = 6;

/// The stored columns that the entries of some indexes depend on.
#[derive(Debug, Clone)]
pub struct Projection(ProjectedColumns);

impl Projection {
    /// Collects the columns that the `RowExtender` and the encoders of these indexes read. Returns `None` if
    /// the rows cannot be projected, or if an id is not one of the table's indexes.
    pub fn for_indexes(table: &TableInfo, ids: &[IndexId]) -> Result<Option<Projection>> {
        if ids.iter().any(|id| table.index_by_id(*id).is_none()) {
            return Ok(None);
        }
        let mut columns = Vec::from_iter(entry_columns(table, ids)?.iter().map(|column| column.id));
        // The extenders differ in whether they read or compute a stored generated column that is being added.
        for extender in [
            RowExtender::for_indexes(table, ids)?,
            RowExtender::for_indexes_of_complete_rows(table, ids)?,
        ] {
            columns.extend(extender.inputs().iter().map(|offset| table.columns[*offset].id));
        }
        let handle = handle_layout(table)?;
        if let HandleLayout::Int { column, .. } = &handle {
            columns.retain(|id| Some(*id) != *column);
        }
        Ok(ProjectedColumns::new(&columns, &handle).map(Projection))
    }

    /// Works like `Store::scan` on the rows of one physical table, but a row may lack the other columns.
    pub fn scan(
        &self,
        store: &StoreRef,
        range: KeyRange,
        ts: Timestamp,
        options: ScanOptions,
    ) -> ilmenite_store::Result<Box<dyn Scan>> {
        self.scan_after(BUILD_WHOLE_ROWS, store, range, ts, options)
    }

    pub(crate) fn scan_for_verification(
        &self,
        store: &StoreRef,
        range: KeyRange,
        ts: Timestamp,
        options: ScanOptions,
    ) -> ilmenite_store::Result<Box<dyn Scan>> {
        self.scan_after(VERIFICATION_WHOLE_ROWS, store, range, ts, options)
    }

    fn scan_after(
        &self,
        whole_rows: usize,
        store: &StoreRef,
        range: KeyRange,
        ts: Timestamp,
        options: ScanOptions,
    ) -> ilmenite_store::Result<Box<dyn Scan>> {
        if store.coprocessor().is_none() || options.reverse || options.key_only || options.limit <= whole_rows
        {
            return store.scan(range, ts, options);
        }
        let first_rows = ScanOptions {
            limit: whole_rows,
            ..options
        };
        Ok(Box::new(SamplingScan {
            scan: store.scan(range.clone(), ts, first_rows)?,
            remaining: options.limit,
            sample: Some(Sample {
                store: store.clone(),
                columns: self.0.clone(),
                rest: range,
                ts,
                options: ScanOptions {
                    limit: options.limit - whole_rows,
                    ..options
                },
                missing_rows: whole_rows,
                whole_bytes: 0,
                projected_bytes: 0,
            }),
        }))
    }
}

/// A scan that starts with whole rows, and then continues with or without a projection.
struct SamplingScan {
    scan: Box<dyn Scan>,
    /// The number of rows until the scan's limit, which a projected scan does not know.
    remaining: usize,
    /// The measurements of the whole rows, until the scan has passed them.
    sample: Option<Sample>,
}

struct Sample {
    store: StoreRef,
    columns: ProjectedColumns,
    rest: KeyRange,
    ts: Timestamp,
    options: ScanOptions,
    missing_rows: usize,
    whole_bytes: usize,
    projected_bytes: usize,
}

impl Sample {
    fn add(&mut self, batch: &KvBatch) {
        for (key, row) in batch.iter() {
            self.whole_bytes += key.len() + row.len() + PAIR_OVERHEAD;
            self.projected_bytes += self.columns.transferred_bytes(key, row);
        }
        if let Some(last) = batch.len().checked_sub(1) {
            self.rest.start = KeyRange::point(batch.key(last)).end;
        }
        self.missing_rows = self.missing_rows.saturating_sub(batch.len());
    }

    /// Opens the scan of the remaining rows. A projection must save a third, because it costs CPU time on
    /// both ends.
    fn scan_rest(&self) -> ilmenite_store::Result<Box<dyn Scan>> {
        let (columns, batch_bytes) = (self.columns.clone(), self.options.batch_bytes);
        let projected = ProjectedScan::new(&self.store, columns, self.rest.clone(), self.ts, batch_bytes);
        match projected.filter(|_| self.projected_bytes * 3 <= self.whole_bytes * 2) {
            Some(scan) => Ok(Box::new(scan)),
            None => self.store.scan(self.rest.clone(), self.ts, self.options),
        }
    }
}

#[boxed_async]
impl Scan for SamplingScan {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> ilmenite_store::Result<bool> {
        if self.remaining == 0 {
            batch.clear();
            return Ok(false);
        }
        if let Some(sample) = self.sample.as_ref().filter(|sample| sample.missing_rows == 0) {
            self.scan = sample.scan_rest()?;
            self.sample = None;
        }
        let more = self.scan.next_batch(batch).await?;
        if batch.len() > self.remaining {
            let all = std::mem::take(batch);
            batch.extend_from(&all, 0..self.remaining);
        }
        self.remaining -= batch.len();
        if more && let Some(sample) = &mut self.sample {
            sample.add(batch);
        }
        Ok(more)
    }
}

#[cfg(test)]
mod tests;
