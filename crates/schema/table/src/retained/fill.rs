//! Gives a restored column its default in the rows that were inserted while it was dropped.
//!
//! A default such as UUID() cannot be computed twice with the same result, so the rows are updated in
//! transactions instead of being ingested. The column's indexes are built afterwards.
//!
//! Writers mark no more rows at this point, but they can move a marked row to another key. A pass is therefore
//! complete only if it has filled as many rows as were marked at its snapshot. An interrupted pass loses no
//! values, because a filled row is no longer marked.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_catalog::{Catalog, ColumnId, TableInfo};
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_codec::row::{Cell, RowWriter};
use ilmenite_codec::{ColumnCodec, RowDecoder, RowView};
use ilmenite_error::Error as SqlError;
use ilmenite_expr::{EvalContext, SequenceFuture, Sequences, StatementFacts};
use ilmenite_store::{self as store, Check, KeyRange, KvBatch, LockKind, Timestamp, Transaction, TxnMode};
use ilmenite_types::Datum;
use jiff::tz::TimeZone;

use super::{RowDefaults, is_marked, unfilled_markers};
use crate::duplicate::handle_text;
use crate::encoding::{cell_id, handle_layout, row_column};
use crate::error::{Error, Result};
use crate::generated_columns::RowExtender;

/// The maximum number of rows that one transaction locks and fills.
const BATCH_ROWS: usize = 128;
/// The time between two attempts to lock a row that a statement has locked.
const LOCK_RETRY: Duration = Duration::from_millis(20);

/// The filling of one table. All nodes must already write the restored columns.
pub struct DefaultFill<'t> {
    catalog: &'t Arc<Catalog>,
    table: &'t TableInfo,
    defaults: RowDefaults,
    markers: Vec<ColumnId>,
    virtual_columns: RowExtender,
    decoder: RowDecoder,
    eval: EvalContext,
}

impl<'t> DefaultFill<'t> {
    /// Prepares to evaluate the defaults at the time `now`, in the time zone named `zone`.
    pub fn new(catalog: &'t Arc<Catalog>, table: &'t TableInfo, now: Timestamp, zone: &str) -> Result<Self> {
        let columns = table.columns.iter().map(row_column).collect::<Result<Vec<_>>>()?;
        let view = catalog.view();
        Ok(DefaultFill {
            catalog,
            table,
            defaults: RowDefaults::for_table(table),
            markers: unfilled_markers(table),
            virtual_columns: RowExtender::new(table, |column| column.is_shown() && column.is_virtual())?,
            decoder: RowDecoder::new(&columns, &handle_layout(table)?)?,
            eval: EvalContext::new(StatementFacts {
                now_micros: now.millis() as i64 * 1000,
                time_zone: ilmenite_types::time_zone(zone).unwrap_or(TimeZone::UTC),
                database: view
                    .schema_of(table.id)
                    .map(|schema| schema.name.original.clone()),
                sequences: Some(Arc::new(JobSequences(catalog.clone()))),
                writes: true,
                ..StatementFacts::default()
            }),
        })
    }

    /// Fills the rows that are marked at a new snapshot, and returns whether no marked row is left. Fails
    /// with `LockNotAvailable` after waiting `lock_wait` for one row's lock.
    pub async fn run_pass(
        &mut self,
        lock_wait: Duration,
        is_cancelled: &(dyn Fn() -> bool + Sync),
    ) -> Result<bool> {
        let (store, table) = (self.catalog.store(), self.table);
        // The transaction protects the snapshot from garbage collection.
        let snapshot = Transaction::begin(store, TxnMode::Optimistic).await?;
        let (mut batch, mut keys, mut is_complete) = (KvBatch::new(), Vec::new(), true);
        for id in Vec::from_iter(table.physical_ids()) {
            let (start, end) = record_range(id);
            let mut scan = store.scan(
                KeyRange::new(start, end),
                snapshot.start_ts(),
                crate::scan::stored(),
            )?;
            while scan.next_batch(&mut batch).await? {
                keys.clear();
                for (key, row) in batch.iter() {
                    if is_marked(row, &self.markers)? {
                        keys.push(Bytes::copy_from_slice(key));
                    }
                }
                is_complete &= self.fill_all(&keys, lock_wait, is_cancelled).await? == keys.len();
                // A scan of the embedded store never waits, and would monopolize the thread.
                tokio::task::yield_now().await;
            }
        }
        snapshot.rollback().await?;
        Ok(is_complete)
    }

    /// Fills the rows and returns how many were still marked. No lock is held while another is awaited, so
    /// statements neither queue behind the job nor deadlock with it.
    async fn fill_all(
        &mut self,
        mut keys: &[Bytes],
        lock_wait: Duration,
        is_cancelled: &(dyn Fn() -> bool + Sync),
    ) -> Result<usize> {
        let (mut filled, mut size, mut waited) = (0, BATCH_ROWS, Duration::ZERO);
        while !is_cancelled() {
            if keys.is_empty() {
                return Ok(filled);
            }
            let (batch, rest) = keys.split_at(size.min(keys.len()));
            match self.fill_batch(batch).await {
                Ok(rows) => {
                    filled += rows;
                    (keys, size, waited) = (rest, BATCH_ROWS.min(2 * size), Duration::ZERO);
                }
                Err(Error::Store(store::Error::LockNotAvailable { .. }))
                    if batch.len() > 1 || waited < lock_wait =>
                {
                    match batch.len() {
                        1 => {
                            tokio::time::sleep(LOCK_RETRY).await;
                            waited += LOCK_RETRY;
                        }
                        rows => size = rows / 2,
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Err(store::Error::Cancelled.into())
    }

    async fn fill_batch(&mut self, keys: &[Bytes]) -> Result<usize> {
        let options = self.catalog.commit_options().map_err(SqlError::from)?;
        let mut txn = Transaction::begin(self.catalog.store(), TxnMode::Pessimistic).await?;
        let filled = self.write(&mut txn, keys).await;
        match filled {
            Ok(1..) => drop(txn.commit(options).await?),
            _ => txn.rollback().await?,
        }
        filled
    }

    async fn write(&mut self, txn: &mut Transaction, keys: &[Bytes]) -> Result<usize> {
        let locked = txn
            .lock_as(LockKind::Exclusive, keys.to_vec(), Timestamp::MAX, Duration::ZERO)
            .await?;
        let mut filled = 0;
        for (key, row) in keys.iter().zip(locked.values) {
            if let Some(row) = row
                && is_marked(&row, &self.markers)?
            {
                txn.put(key.clone(), self.filled_row(key, &row).await?, Check::None)?;
                filled += 1;
            }
        }
        Ok(filled)
    }

    /// Returns the row with the default of each column for which it is marked, and without those marks.
    async fn filled_row(&mut self, key: &Bytes, row: &Bytes) -> Result<Bytes> {
        let (handle, zone) = (decode_record_handle(key)?, Some(&self.eval.time_zone));
        let (mut values, mut cells) = (Vec::new(), Vec::new());
        let extended = self.virtual_columns.extended(row, handle)?;
        self.decoder.decode(&extended, handle, zone, &mut values)?;
        for cell in RowView::new(row)?.cells() {
            cells.push(match cell? {
                (id, Cell::Value(bytes)) => (id, Some(row.slice_ref(bytes))),
                (id, _) => (id, None),
            });
        }
        for default in &self.defaults.0 {
            if !is_marked(row, &[default.marker])? {
                continue;
            }
            let column = &default.column;
            let value = default.evaluate(&values, &self.eval).await;
            let value = value.map_err(|mut error| {
                let (name, key) = (&column.name, handle_text(self.table, &handle.to_owned()));
                error.message +=
                    &format!("; column '{name}' has no valid default for the newer row with key {key}");
                error
            })?;
            let mut cell = (value != Datum::Null).then(Vec::new);
            if let Some(cell) = &mut cell {
                ColumnCodec::new(&column.field_type)?.encode_cell(&value, zone, cell)?;
            }
            cells.retain(|(id, _)| ![column.id, default.marker].contains(id));
            cells.push((column.id, cell.map(Bytes::from)));
            values[column.offset] = value;
        }
        cells.sort_by_key(|(id, _)| *id);
        let (mut writer, mut out) = (RowWriter::new(), Vec::new());
        for (id, cell) in cells {
            match cell {
                Some(bytes) => writer.value(cell_id(id)?, |data| {
                    data.extend_from_slice(&bytes);
                    Ok(())
                })?,
                None => writer.null(cell_id(id)?),
            }
        }
        writer.finish(&mut out);
        Ok(out.into())
    }
}

/// A job's access to sequences. A default can call only NEXTVAL.
struct JobSequences(Arc<Catalog>);

impl Sequences for JobSequences {
    fn next(self: Arc<Self>, name: [String; 2]) -> SequenceFuture {
        Box::pin(async move {
            let view = self.0.view();
            let sequence = view
                .table(&name[0], &name[1])
                .filter(|table| table.sequence.is_some());
            let id = sequence
                .ok_or_else(|| SqlError::no_such_table(&name[0], &name[1]))?
                .id;
            let value = self.0.next_value(id).await?;
            value
                .map(Datum::Int)
                .ok_or_else(|| SqlError::sequence_run_out(name.join(".")))
        })
    }

    fn last(&self, _: [String; 2]) -> Result<Datum, SqlError> {
        Err(SqlError::bug("a default calls LASTVAL"))
    }

    fn set(self: Arc<Self>, _: [String; 2], _: i64, _: bool) -> SequenceFuture {
        Box::pin(async { Err(SqlError::bug("a default calls SETVAL")) })
    }
}
