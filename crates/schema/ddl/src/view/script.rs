//! Presents the progress and the results of script jobs.

use ilmenite_alter::{JobId, Result, ScriptRun};
use ilmenite_store::Timestamp;

use super::ConflictRow;
use super::comments::{CommentKind, Comments};
use crate::ddl::Ddl;
use crate::job::{Job, JobStage};
use crate::progress::JobProgress;
use crate::script::{JobStep, Journal, head_with_branches, journal_heads, journal_steps};

impl Ddl {
    /// Returns the jobs that the file of job `id` has submitted and that have not been reversed, oldest first.
    /// The number is the last one's `JournalHead::reversed_statements`.
    pub async fn steps_of(&self, id: JobId) -> Result<(Vec<JobStep>, usize)> {
        journal_steps(&self.worker.store, id).await
    }

    /// Returns the journals that have conflicts, for reading. With `only`, it is that job's or that of the job it
    /// undoes.
    pub async fn journals_with_conflicts(&self, only: Option<JobId>) -> Result<Vec<Journal>> {
        let (store, mut journals) = (&self.worker.store, Vec::new());
        let ids = match only {
            Some(id) => vec![
                self.job_details(id)
                    .await?
                    .and_then(|job| job.undoes())
                    .unwrap_or(id),
            ],
            None => journal_heads(store).await?,
        };
        for id in ids {
            if head_with_branches(store, id)
                .await?
                .is_some_and(|head| head.conflicts > 0)
            {
                let run = ScriptRun {
                    journal: id,
                    ..ScriptRun::PREVIEW
                };
                journals.push(Journal::new(store, run));
            }
        }
        Ok(journals)
    }

    /// Returns the progress of a script job that has started, and a description of its position.
    pub(super) async fn script_progress(
        &self,
        job: &Job,
        now: Timestamp,
    ) -> Result<Option<(JobProgress, String)>> {
        if job.statement.script().is_none()
            || !matches!(job.stage, JobStage::Statements | JobStage::RollingBack)
        {
            return Ok(None);
        }
        let Some(head) = head_with_branches(&self.worker.store, job.undoes().unwrap_or(job.id)).await? else {
            return Ok(None);
        };
        let (entries, state) = (head.entry_count(), head.state);
        let reverts = job.stage == JobStage::RollingBack || job.undoes().is_some();
        let (phase, percent, position) = match reverts {
            true => {
                let reverted = state.entries_to_revert.saturating_sub(entries);
                (
                    "revert",
                    100.0 * reverted as f64 / state.entries_to_revert.max(1) as f64,
                    String::new(),
                )
            }
            false => ("statements", state.percent, state.position),
        };
        // The statements of a file can take very different times.
        let is_even = job.statement.file().is_none();
        let progress = JobProgress::at_average_speed(job, phase, (percent, is_even), state.rows, now);
        Ok(Some((progress, position)))
    }
}

pub(super) fn describe_script(job: &Job, position: Option<String>, comments: &mut Comments) {
    comments.note(position.filter(|position| !position.is_empty()));
    comments.note(job.parent.map(|parent| format!("step of job {parent}")));
    // No client may be waiting for these jobs, so their warnings would otherwise be lost.
    let shows_warnings = job.statement.script().is_some() || job.statement.registered().is_some();
    for warning in job.warnings.iter().filter(|_| shows_warnings) {
        comments.add(
            CommentKind::Error,
            format!("warning {}: {}", warning.code, warning.message),
        );
    }
}

pub(super) fn skipped_rows(job: &Job) -> impl Iterator<Item = ConflictRow> {
    job.skipped_rows.iter().map(|row| ConflictRow {
        job_id: job.id,
        db_name: row.table.schema.original.clone(),
        table_name: row.table.table.original.clone(),
        index_name: String::new(),
        entry: row.reason.clone(),
        handles: row.handle.clone(),
        table_id: row.table_id,
        keys: vec![row.key.clone()],
    })
}
