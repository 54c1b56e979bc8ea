//! Reads the rows of an import from their source: the existing table, the import files, or the runs saved by
//! the read-keys step.

use bytes::Bytes;
use ilmenite_alter::{DdlError, ImportInto};
use ilmenite_boxed_async::boxed_async;
use ilmenite_codec::key::record_range;
use ilmenite_store::{KeyRange, KvBatch};
use ilmenite_task::{Progress, TaskError};

use super::{PassSink, ReadIndexContext, ReadPass, ReadState};
use crate::conflict_resolution::SurvivingRowReader;
use crate::import::{ImportDiagnostics, ImportPart, ImportRowSink};
use crate::meta::{BackfillRowSource, cancelled, sort_error};
use crate::ordered_ingest::OrderedIngest;
use crate::validate::RangeValidator;

impl ReadPass<'_> {
    /// Reads and sorts the subtask's rows. `output.rows` counts only rows that are new to the table.
    /// `budget_bytes` is the memory available for reading.
    pub(super) async fn read_for_import(
        &mut self,
        import: &ImportInto,
        budget_bytes: usize,
        state: &mut ReadState,
    ) -> Result<(), TaskError> {
        let (shared, output, progress) = (self.shared, &mut state.output, &mut state.progress);
        match &shared.part.source {
            BackfillRowSource::Table => {
                self.begin_ordered_ingest(u64::MAX).await?;
                if let PassSink::RowCopy(row_copy, _) = &mut self.sink {
                    row_copy.rows_already_stored = import.state.in_place;
                }
                self.read(None, state).await?;
            }
            BackfillRowSource::Files(parts) => {
                output.diagnostics = self.read_files(import, parts, progress).await?;
                output.rows = progress.rows;
            }
            BackfillRowSource::AsRead(saved_rows) => {
                self.begin_ordered_ingest(saved_rows.bytes).await?;
                let survivors = SurvivingRowReader::open(
                    shared.engine,
                    &shared.storage,
                    shared.context,
                    shared.meta,
                    saved_rows,
                    budget_bytes,
                );
                let mut survivors = survivors.await?;
                let mut rows = KvBatch::new();
                while survivors.next_batch(&mut rows).await? {
                    self.sort(&rows).await?;
                    for (key, row) in survivors.captured.iter() {
                        self.sink.sorters()[0].add(key, row).await.map_err(sort_error)?;
                    }
                    output.rows += u64::from(saved_rows.is_new) * rows.len() as u64;
                    progress.rows += rows.len() as u64;
                    progress.bytes += rows.bytes() as u64;
                    self.shared.report(*progress);
                }
                (output.diagnostics, output.conflicting) =
                    (saved_rows.diagnostics.clone(), survivors.skipped_rows);
            }
        }
        Ok(())
    }

    /// Starts ingesting presorted rows without a sort, if that is allowed and worthwhile for an input of
    /// approximately `bytes` bytes.
    async fn begin_ordered_ingest(&mut self, bytes: u64) -> Result<(), TaskError> {
        if let PassSink::RowCopy(row_copy, _) = &mut self.sink {
            row_copy.ordered_ingest =
                OrderedIngest::begin(self.shared.engine, self.shared.context, self.shared.meta, bytes)
                    .await?;
        }
        Ok(())
    }

    async fn read_files(
        &mut self,
        import: &ImportInto,
        parts: &[(usize, usize)],
        progress: &mut Progress,
    ) -> Result<ImportDiagnostics, TaskError> {
        let ReadIndexContext {
            engine,
            context,
            meta,
            ..
        } = *self.shared;
        let find = |(file, part): &(usize, usize)| {
            let file = import.files.get(*file)?;
            Some((file, file.parts().nth(*part)?))
        };
        let parts: Option<Vec<_>> = parts.iter().map(find).collect();
        let parts = parts.ok_or_else(|| {
            DdlError::bug("the subtask refers to a file or file part that is not in the import")
        })?;
        let total_bytes = parts.iter().map(|(_, part)| part.end - part.start).sum();
        self.begin_ordered_ingest(total_bytes).await?;
        let source = engine.row_source()?;
        // Imported rows come from no range of the table, so the validator gets an empty range at the start of
        // the table's rows. It then counts no preceding rows when it numbers a row for an error message.
        let start = Bytes::from(record_range(meta.table.id).0);
        let mut validator = RangeValidator::new(engine, context, meta)?;
        if let Some(validator) = &mut validator {
            validator.begin_range(KeyRange::new(start.clone(), start)).await?;
        }
        let mut sink = ImportRowSorter {
            validator,
            pass: self,
            progress,
            total_bytes,
            bytes: 0..0,
            failure: None,
        };
        let mut diagnostics = ImportDiagnostics::default();
        for (file, range) in parts {
            sink.bytes = sink.bytes.end..sink.bytes.end + (range.end - range.start);
            let uri = engine.source_uri(meta.job_id).await?;
            let part = ImportPart {
                import,
                uri: &uri,
                file,
                range,
                cancel: &context.cancel,
            };
            let part_diagnostics = source.read(part, &mut sink).await;
            if let Some(failure) = sink.failure {
                return Err(failure);
            }
            diagnostics.add(&part_diagnostics?);
        }
        Ok(diagnostics)
    }
}

/// A sink that validates and sorts rows as they are parsed from import files.
struct ImportRowSorter<'p, 'a> {
    pass: &'p mut ReadPass<'a>,
    validator: Option<RangeValidator<'a>>,
    progress: &'p mut Progress,
    /// The total size of the subtask's file parts, and the byte range of the current part within that total.
    total_bytes: u64,
    bytes: std::ops::Range<u64>,
    /// The original error that rejected the last batch. It is saved here because `take` can only return a
    /// `DdlError`.
    failure: Option<TaskError>,
}

#[boxed_async]
impl ImportRowSink for ImportRowSorter<'_, '_> {
    async fn take(&mut self, rows: &mut KvBatch, share: f64) -> ilmenite_alter::Result<()> {
        let sorted = async {
            if self.pass.shared.context.cancel.is_cancelled() {
                return Err(cancelled());
            }
            if let Some(validator) = &mut self.validator {
                validator.validate_batch(rows).await?;
            }
            self.pass.sort(rows).await
        };
        let sorted = sorted.await;
        let progress = &mut *self.progress;
        progress.rows += rows.len() as u64;
        progress.bytes = self.bytes.start + ((self.bytes.end - self.bytes.start) as f64 * share) as u64;
        progress.rows_expected =
            (progress.rows as f64 * self.total_bytes as f64 / progress.bytes.max(1) as f64) as u64;
        self.pass.shared.report(*progress);
        sorted.map_err(|failure| {
            self.failure = Some(failure);
            DdlError::JobCancelled
        })
    }
}
