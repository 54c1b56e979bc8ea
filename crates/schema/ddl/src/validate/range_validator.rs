//! Validates and, if necessary, rewrites the rows of one key range while the caller scans them.

use ilmenite_alter::{BuildFailure, Conflict, DdlError};
use ilmenite_codec::key::{record_key, record_range};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions};
use ilmenite_task::{SubtaskContext, TaskError};

use super::rewrite::RowRewriter;
use super::{RowCheck, StoredRowBatch, Violation, checks_of};
use crate::backfill::meta::{BuildMeta, cancelled, store_error};
use crate::backfill::{Backfill, IngestWriter};

pub(crate) struct RangeValidator<'a> {
    engine: &'a Backfill,
    context: &'a SubtaskContext,
    meta: &'a BuildMeta,
    range: KeyRange,
    rules: Vec<Box<dyn RowCheck>>,
    rewriting: Option<(RowRewriter, IngestWriter<'a>)>,
    /// The number of rows validated so far.
    rows: u64,
}

impl<'a> RangeValidator<'a> {
    /// Starts validating a range. Returns `None` if the rows need neither validation nor rewriting.
    pub(crate) async fn begin(
        engine: &'a Backfill,
        context: &'a SubtaskContext,
        meta: &'a BuildMeta,
        range: KeyRange,
    ) -> Result<Option<Self>, TaskError> {
        let rules = checks_of(engine, meta)?;
        let rewriting = match RowRewriter::new(meta)? {
            Some(rewriting) => {
                let ingesting = IngestWriter::begin(engine, context, meta, range.clone()).await?;
                Some((rewriting, ingesting))
            }
            None => None,
        };
        Ok(
            (!rules.is_empty() || rewriting.is_some()).then_some(RangeValidator {
                engine,
                context,
                meta,
                range,
                rules,
                rewriting,
                rows: 0,
            }),
        )
    }

    /// Validates and rewrites the next batch of the range. On return, `batch` holds the rows in their
    /// rewritten form.
    pub(crate) async fn at(&mut self, batch: &mut KvBatch) -> Result<(), TaskError> {
        let rows = StoredRowBatch::new(std::mem::take(batch));
        if self.first_violation(&rows, 1).await?.is_some() {
            return Err(self.failure(&rows).await?.into());
        }
        self.rows += rows.len() as u64;
        *batch = rows.into_batch();
        if let Some((rewriting, ingesting)) = &mut self.rewriting {
            ingesting.write(&rewriting.written).await?;
            rewriting.put_into(batch);
        }
        Ok(())
    }

    /// Completes the ingest of the rewritten rows. Call this after the last batch.
    pub(crate) async fn finish(self) -> Result<(), TaskError> {
        match self.rewriting {
            Some((_, ingesting)) => ingesting.finish().await.map(drop),
            None => Ok(()),
        }
    }

    /// Runs all checks on the batch and returns the violation in the earliest row.
    async fn first_violation(
        &mut self,
        rows: &StoredRowBatch,
        first: u64,
    ) -> Result<Option<Violation>, TaskError> {
        let mut found: Option<Violation> = None;
        let rules = self.rules.iter_mut().map(|rule| &mut **rule as &mut dyn RowCheck);
        let rewriting = self.rewriting.as_mut();
        let rewriting = rewriting.map(|(rewriting, _)| rewriting as &mut dyn RowCheck);
        for check in rules.chain(rewriting) {
            if let Some(violation) = check.check(rows, first).await?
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
        let first = 1 + self.rows_before().await? + self.rows;
        let violation = self.first_violation(rows, first).await?;
        let Some(Violation {
            at,
            error,
            rule,
            values,
        }) = violation
        else {
            return Err(DdlError::bug("a row failed validation but passed when it was checked again").into());
        };
        let handle = rows.handle(at)?.to_owned();
        Ok(BuildFailure {
            error,
            conflicts: vec![Conflict {
                index: rule,
                entry: values,
                handles: vec![ilmenite_table::handle_text(&self.meta.table, &handle)],
                keys: vec![record_key(self.meta.rows_id(), handle.as_ref())],
            }],
        })
    }

    /// Counts the rows of the table or partition that precede the range.
    async fn rows_before(&mut self) -> Result<u64, TaskError> {
        let (start, _) = record_range(self.meta.rows_id());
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
