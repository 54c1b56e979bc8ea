//! Validates and, if necessary, rewrites the rows of key ranges while the caller scans them.

use ilmenite_alter::{BuildFailure, Conflict, DdlError};
use ilmenite_catalog::TableId;
use ilmenite_codec::key::{record_key, record_range};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions};
use ilmenite_task::{SubtaskContext, TaskError};

use super::rewrite::RowRewriter;
use super::{RowCheck, StoredRowBatch, Violation, row_checks};
use crate::Backfill;
use crate::ingest_writer::IngestWriter;
use crate::meta::{BuildMeta, cancelled, store_error};
use crate::reconcile::MAX_CONFLICTS;

pub(crate) struct RangeValidator<'a> {
    engine: &'a Backfill,
    context: &'a SubtaskContext,
    meta: &'a BuildMeta,
    range: KeyRange,
    rules: Vec<Box<dyn RowCheck>>,
    rewriter: Option<RowRewriter>,
    /// The ingest of the current range's rewritten rows.
    writer: Option<IngestWriter<'a>>,
    /// The number of rows of the current range that have been validated.
    rows: u64,
}

impl<'a> RangeValidator<'a> {
    /// Returns `None` if the rows need neither validation nor rewriting.
    pub(crate) fn new(
        engine: &'a Backfill,
        context: &'a SubtaskContext,
        meta: &'a BuildMeta,
    ) -> Result<Option<Self>, TaskError> {
        if meta.table.target_layout().is_some() {
            // A copy to another layout begins only after the job has validated and rewritten the rows.
            return Ok(None);
        }
        let (rules, rewriter) = (row_checks(engine, meta)?, RowRewriter::new(meta)?);
        Ok(
            (!rules.is_empty() || rewriter.is_some()).then_some(RangeValidator {
                engine,
                context,
                meta,
                range: KeyRange::default(),
                rules,
                rewriter,
                writer: None,
                rows: 0,
            }),
        )
    }

    /// Starts validating a range of rows.
    pub(crate) async fn begin_range(&mut self, range: KeyRange) -> Result<(), TaskError> {
        if self.rewriter.is_some() {
            self.writer =
                Some(IngestWriter::begin(self.engine, self.context, self.meta, range.clone()).await?);
        }
        (self.range, self.rows) = (range, 0);
        Ok(())
    }

    /// Validates and rewrites the next batch of the range. On return, `batch` holds the rows in their
    /// rewritten form.
    pub(crate) async fn validate_batch(&mut self, batch: &mut KvBatch) -> Result<(), TaskError> {
        let rows = StoredRowBatch::new(std::mem::take(batch));
        if self.first_violation(&rows, 1).await?.is_some() {
            return Err(self.failure(&rows).await?.into());
        }
        self.rows += rows.len() as u64;
        *batch = rows.into_batch();
        if let (Some(rewriter), Some(writer)) = (&mut self.rewriter, &mut self.writer) {
            writer.write(&rewriter.written).await?;
            rewriter.replace_changed_rows(batch);
        }
        Ok(())
    }

    /// Completes the ingest of the rewritten rows. Call this at the end of a range, and before a checkpoint.
    pub(crate) async fn finish_range(&mut self) -> Result<(), TaskError> {
        match self.writer.take() {
            Some(writer) => writer.finish().await.map(drop),
            None => Ok(()),
        }
    }

    /// Runs all checks on the batch and returns the violation in the earliest row.
    async fn first_violation(
        &mut self,
        rows: &StoredRowBatch,
        first_row_number: u64,
    ) -> Result<Option<Violation>, TaskError> {
        let mut found: Option<Violation> = None;
        let rules = self.rules.iter_mut().map(|rule| &mut **rule as &mut dyn RowCheck);
        let rewriter = self.rewriter.as_mut();
        let rewriter = rewriter.map(|rewriter| rewriter as &mut dyn RowCheck);
        for check in rules.chain(rewriter) {
            if let Some(violation) = check.check(rows, first_row_number).await?
                && found.as_ref().is_none_or(|found| violation.at < found.at)
            {
                found = Some(violation);
            }
        }
        Ok(found)
    }

    /// Builds the job failure for a violation that was found in `rows`, the current batch.
    async fn failure(&mut self, rows: &StoredRowBatch) -> Result<BuildFailure, TaskError> {
        // Error messages number rows within the table, not the range, so the checks are repeated with the
        // correct row number.
        let first_row_number = 1 + self.rows_before().await? + self.rows;
        let violation = self.first_violation(rows, first_row_number).await?;
        let Some(violation) = violation else {
            return Err(DdlError::bug("a row failed validation but passed when it was checked again").into());
        };
        let conflicts = match self.meta.lists_all_violations {
            true => self.table_conflicts().await?,
            false => vec![conflict(
                self.meta,
                self.meta.physical_id_of(&self.range),
                rows,
                &violation,
            )?],
        };
        Ok(BuildFailure {
            error: violation.error,
            conflicts,
        })
    }

    /// Scans the whole table for violations, up to `MAX_CONFLICTS`. The other subtasks cannot contribute theirs,
    /// because the first failure ends them.
    async fn table_conflicts(&mut self) -> Result<Vec<Conflict>, TaskError> {
        let (meta, mut conflicts, mut batch) = (self.meta, Vec::new(), KvBatch::new());
        for id in Vec::from_iter(meta.table.physical_ids()) {
            let ((start, end), options) = (record_range(id), ilmenite_table::stored_scan_options());
            let scan = self
                .engine
                .store()
                .scan(KeyRange::new(start, end), meta.snapshot, options);
            let mut scan = scan.map_err(store_error)?;
            while scan.next_batch(&mut batch).await.map_err(store_error)? {
                if self.context.cancel.is_cancelled() {
                    return Err(cancelled());
                }
                let mut rows = StoredRowBatch::new(std::mem::take(&mut batch));
                while let Some(violation) = self.first_violation(&rows, 1).await? {
                    conflicts.push(conflict(meta, id, &rows, &violation)?);
                    if conflicts.len() == MAX_CONFLICTS {
                        return Ok(conflicts);
                    }
                    rows.entries.drain(..=violation.at);
                }
                tokio::task::yield_now().await;
            }
        }
        Ok(conflicts)
    }

    /// Counts the rows of the table or partition that precede the range.
    async fn rows_before(&mut self) -> Result<u64, TaskError> {
        let (start, _) = record_range(self.meta.physical_id_of(&self.range));
        let before = KeyRange::new(start, self.range.start.clone());
        let options = ScanOptions {
            key_only: true,
            ..ilmenite_table::stored_scan_options()
        };
        let mut rows = 0;
        let mut scan = self
            .engine
            .store()
            .scan(before, self.meta.snapshot, options)
            .map_err(store_error)?;
        let mut batch = KvBatch::new();
        while scan.next_batch(&mut batch).await.map_err(store_error)? {
            if self.context.cancel.is_cancelled() {
                return Err(cancelled());
            }
            rows += batch.len() as u64;
        }
        Ok(rows)
    }
}

/// Describes a violation in `rows`, which belong to the table or partition `id`.
fn conflict(
    meta: &BuildMeta,
    id: TableId,
    rows: &StoredRowBatch,
    violation: &Violation,
) -> Result<Conflict, DdlError> {
    let handle = rows.handle(violation.at)?;
    Ok(Conflict {
        index: violation.rule.clone(),
        entry: violation.values.clone(),
        handles: vec![ilmenite_table::handle_text(&meta.table, &handle.to_owned())],
        keys: vec![record_key(id, handle)],
    })
}
