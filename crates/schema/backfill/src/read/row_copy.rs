//! Copies whole rows, with all their index entries, into the destination table of an import or
//! repartitioning.

use ilmenite_alter::{BuildFailure, Conflict, DdlError};
use ilmenite_base::background;
use ilmenite_catalog::TableInfo;
use ilmenite_codec::key::{decode_record_handle, decode_table_id};
use ilmenite_sort::RunSorter;
use ilmenite_store::KvBatch;
use ilmenite_table::{RepartitionCopier, handle_text};
use ilmenite_task::TaskError;

use crate::conflict_resolution::{input_row_position, row_key};
use crate::meta::sort_error;
use crate::ordered_ingest::OrderedIngest;

pub(super) struct RowCopyState<'a> {
    copier: RepartitionCopier,
    /// The table whose rows are read.
    table: &'a TableInfo,
    pub ordered_ingest: Option<OrderedIngest<'a>>,
    /// Whether the rows already exist in the destination table, so that only their unique keys are needed,
    /// for conflict detection.
    pub rows_already_stored: bool,
    /// The subtask's ordinal and the number of rows processed so far. Together they give a row's position in
    /// the input.
    ordinal: u32,
    rows_processed: u64,
    /// A buffer for the key-value pairs generated from one row.
    pairs: KvBatch,
    /// A buffer for one batch of rows, encoded for the destination table.
    rows: KvBatch,
    key: Vec<u8>,
}

impl<'a> RowCopyState<'a> {
    pub(super) fn new(copier: RepartitionCopier, table: &'a TableInfo, ordinal: u32) -> Self {
        RowCopyState {
            copier,
            table,
            ordered_ingest: None,
            rows_already_stored: false,
            ordinal,
            rows_processed: 0,
            pairs: KvBatch::new(),
            rows: KvBatch::new(),
            key: Vec::new(),
        }
    }

    /// Processes a batch of rows, keyed by record key. `sorters` is either a single sorter for all pairs or,
    /// during conflict resolution, one sorter for unique keys and one for rows in input order.
    pub(super) async fn add_batch(
        &mut self,
        rows: &KvBatch,
        sorters: &mut [RunSorter],
    ) -> Result<(), TaskError> {
        match sorters {
            [sorter] => self.copy(rows, sorter).await,
            [keys, saved_rows] => self.save_for_conflict_search(rows, keys, saved_rows).await,
            _ => Err(DdlError::bug("a scan that copies rows has an unexpected number of sorters").into()),
        }
    }

    /// Generates the destination key-value pairs of one row into `pairs`.
    fn encode_row(&mut self, key: &[u8], row: &[u8]) -> Result<(), TaskError> {
        let (from, handle) = (
            decode_table_id(key).unwrap_or_default(),
            decode_record_handle(key).map_err(DdlError::from)?,
        );
        self.pairs.clear();
        let copied = self.copier.copy(from, row, handle, &mut self.pairs);
        if copied.map_err(DdlError::from)? {
            return Ok(());
        }
        let error = self.copier.no_partition_error(from, row, handle).into();
        // An imported row is not in the table, so it has no conflict to list.
        let target = self.table.after_repartitioning();
        let conflict = target
            .filter(|target| target.partition.is_some())
            .map(|target| Conflict {
                index: "PARTITION".into(),
                entry: self.copier.last_values(&target),
                handles: vec![handle_text(self.table, &handle.to_owned())],
                keys: vec![key.to_vec()],
            });
        Err(BuildFailure {
            error,
            conflicts: Vec::from_iter(conflict),
        }
        .into())
    }

    async fn copy(&mut self, rows: &KvBatch, sorter: &mut RunSorter) -> Result<(), TaskError> {
        self.rows.clear();
        for (index, (key, row)) in rows.iter().enumerate() {
            background::yield_periodically(index);
            self.encode_row(key, row)?;
            for (at, (key, value)) in self.pairs.iter().enumerate() {
                match at == 0 && self.ordered_ingest.is_some() {
                    true => self.rows.push(key, value),
                    false => sorter.add(key, value).await.map_err(sort_error)?,
                }
            }
        }
        if let Some(ordered_ingest) = &mut self.ordered_ingest
            && !ordered_ingest.try_ingest(&self.rows).await?
        {
            for (key, row) in self.rows.iter() {
                sorter.add(key, row).await.map_err(sort_error)?;
            }
        }
        Ok(())
    }

    async fn save_for_conflict_search(
        &mut self,
        rows: &KvBatch,
        keys: &mut RunSorter,
        saved_rows: &mut RunSorter,
    ) -> Result<(), TaskError> {
        for (index, (key, row)) in rows.iter().enumerate() {
            background::yield_periodically(index);
            self.encode_row(key, row)?;
            let position = input_row_position(self.ordinal, self.rows_processed);
            self.rows_processed += 1;
            for (key, _) in self.pairs.iter() {
                keys.add(key, &position).await.map_err(sort_error)?;
            }
            if !self.rows_already_stored {
                row_key(&position, key, &mut self.key);
                saved_rows.add(&self.key, row).await.map_err(sort_error)?;
            }
        }
        Ok(())
    }
}
