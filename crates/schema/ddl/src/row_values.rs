//! Erases the values of rows from the history.
//!
//! A job that has read rows can quote them in its error, warnings and conflicts. They are kept for diagnosis until the
//! job's undo window would end, or until a job of the same table is purged, or the table is rebuilt.

use ilmenite_alter::{DdlError, JobId, Result};
use ilmenite_base::ErrorClass;
use ilmenite_error::code;
use ilmenite_store::rows::{self, StoredMetadataRow};
use ilmenite_store::{KeyRange, ScanOptions};

use crate::ddl::Ddl;
use crate::job::{DecodedJob, Job, JobList, history_key};
use crate::worker::Worker;

/// The least time for which a job keeps values, so that it can be diagnosed even if undo is disabled.
const MIN_KEPT_SECONDS: u64 = 3600;
/// The number of jobs that are read at a time.
const PAGE_JOBS: usize = 64;
const ERASED: &str = "The message has been erased, because it may quote the values of a row";

impl Job {
    /// Returns the job's error without the values that it may quote.
    fn error_without_values(&self) -> Option<DdlError> {
        let reads_rows = self.has_tasks() || self.statement.script().is_some() || !self.conflicts.is_empty();
        let error = self.error.clone()?;
        let may_quote = match error {
            DdlError::JobCancelled | DdlError::LockWaitTimeout => false,
            DdlError::Inconsistent { .. } => true,
            _ => reads_rows && error.class() == ErrorClass::User,
        };
        Some(match may_quote {
            true => DdlError::Expression {
                code: error.code(),
                message: ERASED.into(),
            },
            false => error,
        })
    }

    /// Removes the values of rows from a finished job, and returns whether it had any.
    fn erase_row_values(&mut self) -> bool {
        let error = self.error_without_values();
        let mut is_changed =
            error != self.error || !self.conflicts.is_empty() || !self.skipped_rows.is_empty();
        (self.error, self.conflicts, self.skipped_rows) = (error, Vec::new(), Vec::new());
        // A build that pauses instead of failing has its error as the reason.
        is_changed |= !std::mem::take(&mut self.pause_reason).is_empty() && self.reorg.manual_recovery;
        let writes_values = self.statement.imports() || self.statement.script().is_some();
        for warning in &mut self.warnings {
            let may_quote = match warning.code {
                code::constraint_not_restored => true,
                code::import_records_skipped | code::import_rows_conflicted | code::cannot_undo_job => false,
                _ => writes_values,
            };
            if may_quote && warning.message != ERASED {
                (warning.message, is_changed) = (ERASED.into(), true);
            }
        }
        is_changed
    }

    fn keeps_values_until_ms(&self) -> u64 {
        self.end_ts.max(self.start_ts).millis() + self.undo_seconds.max(MIN_KEPT_SECONDS) * 1000
    }
}

/// A finished job, and the same job without its values.
type Erasure = (StoredMetadataRow<Job>, Job);

impl Worker {
    /// Returns the finished jobs from the id `first` on that have values and that `is_wanted` selects.
    async fn jobs_with_values(
        &self,
        first: JobId,
        mut is_wanted: impl FnMut(&Job) -> bool,
    ) -> Result<Vec<Erasure>> {
        let (mut start, mut found) = (history_key(first).to_vec(), Vec::new());
        let options = ScanOptions {
            limit: PAGE_JOBS,
            ..ScanOptions::default()
        };
        loop {
            let range = KeyRange::new(start, history_key(JobId::MAX));
            let page = rows::scan::<DecodedJob>(&self.store, range, options).await?;
            let next = page.get(PAGE_JOBS - 1).map(|last| [&last.key[..], &[0]].concat());
            for stored in JobList::from_iter(page).jobs {
                let mut erased = stored.value.clone();
                if erased.erase_row_values() && is_wanted(&stored.value) {
                    found.push((stored, erased));
                }
            }
            match next {
                Some(next) => start = next,
                None => return Ok(found),
            }
        }
    }

    /// Returns the finished jobs that have values and involve a table of `job`, under its name or its id.
    pub(crate) async fn related_jobs_with_values(&self, job: &Job) -> Result<Vec<Erasure>> {
        let mut tables = [&job.retained_tables[..], &[job.table_id]].concat();
        let view = self.catalog.view();
        tables.extend(
            view.table(&job.schema_name, &job.table_name)
                .and_then(|table| table.lineage.table),
        );
        let is_related = |other: &Job| {
            let mut objects = other.involving.iter();
            (other.table_id != 0 && tables.contains(&other.table_id))
                || objects.any(|object| job.involving.iter().any(|own| own.conflicts_with(object)))
        };
        self.jobs_with_values(0, is_related).await
    }

    /// Erases the values that the history has of the tables of `job`.
    pub(crate) async fn erase_related_values(&self, job: &Job) -> Result<()> {
        self.erase_values(self.related_jobs_with_values(job).await?).await
    }

    async fn erase_values(&self, jobs: Vec<Erasure>) -> Result<()> {
        for (stored, erased) in jobs {
            if !ilmenite_job::queue::replace(&self.catalog, &stored, &erased).await? {
                return Err(DdlError::Internal {
                    class: ErrorClass::Transient,
                    message: format!(
                        "job {} was changed while its values were erased; try again",
                        erased.id
                    ),
                });
            }
        }
        Ok(())
    }
}

impl Ddl {
    /// Erases the values whose time has passed at `now_ms` from the jobs with ids from `first` on. Returns the id at
    /// which the next call can start.
    pub async fn erase_expired_values(&self, first: JobId, now_ms: u64) -> Result<JobId> {
        let worker = &self.worker;
        // A job that is submitted after the first read has a greater id, and an earlier one is in one of the lists.
        let newest = worker
            .rows
            .newest_history(1)
            .await?
            .jobs
            .first()
            .map_or(first, |job| job.value.id);
        let mut next = worker
            .rows
            .jobs()
            .await?
            .first()
            .map_or(newest, |job| job.value.id.min(newest));
        let has_expired = |job: &Job| {
            let has_expired = job.keeps_values_until_ms() <= now_ms;
            if !has_expired {
                next = next.min(job.id);
            }
            has_expired
        };
        let expired = worker.jobs_with_values(first, has_expired).await?;
        worker.erase_values(expired).await.map(|()| next)
    }
}
