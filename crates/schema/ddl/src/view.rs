//! Presents jobs for ADMIN SHOW DDL JOBS, `information_schema` and the status port.

mod comments;
pub(crate) mod retained_size;
mod script;
mod waits;

use futures::future::BoxFuture;
use ilmenite_alter::{DdlError, JobId, Result};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{Blocker, SchemaView};
use ilmenite_store::Timestamp;
use ilmenite_store::rows::StoredMetadataRow;
use ilmenite_table::whole_tables;
use ilmenite_task::{Bottleneck, RetryStatus, TaskStatus};

use crate::ddl::Ddl;
use crate::job::{BuildCost, Job, JobList, JobState, JobType, UndoRecord, VerifiedIndex};
use crate::progress::JobProgress;
use comments::CommentKind::{self, Note, Summary};
use comments::comments;
use waits::{QueueWait, unreadable_row};

/// The maximum number of a job's dropped tables that are inspected for its comment, because each table costs
/// requests to the store.
const MAX_RETAINED_TABLES_READ: usize = 16;
/// The number of subtasks per step that are listed in any state. It bounds the cost of the listing.
const LISTED_SUBTASKS: usize = 4096;

/// One row of ADMIN SHOW DDL JOBS. Times are store timestamps, and are `None` until the event has happened.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct JobRow {
    pub job_id: JobId,
    pub db_name: String,
    pub table_name: String,
    pub job_type: String,
    pub schema_state: String,
    pub schema_id: i64,
    pub table_id: i64,
    pub row_count: u64,
    pub create_time: Timestamp,
    pub start_time: Option<Timestamp>,
    pub end_time: Option<Timestamp>,
    pub state: String,
    pub comments: String,
    /// A version of `comments` that any user may see. It omits error messages, which may contain row values,
    /// and other users' statements.
    pub public_comments: String,
    /// The parts of `comments` that repeat no other field.
    pub notes: String,
    /// Whether `comments` quotes a blocking statement.
    pub names_blockers: bool,
    /// Whether the job's record cannot be decoded, so that most fields are empty.
    pub is_unreadable: bool,
    pub query: String,
    /// Whether the job loads rows from files, a query or a backup.
    pub loads_rows: bool,
    /// For a job of a registered kind, the account that has submitted it. Such a job belongs to no table.
    pub account: Option<String>,
    /// The progress of a running build.
    pub progress: Option<JobProgress>,
    /// The factor that limits the speed of a running build.
    pub bottleneck: Option<&'static str>,
    /// Why the job failed, or is being rolled back.
    pub error: Option<String>,
    pub error_class: Option<ErrorClass>,
    /// The error that a running job is waiting to retry.
    pub retry: Option<RetryStatus>,
    /// Whether the row describes one action of a multi-action ALTER TABLE.
    pub is_subjob: bool,
    /// The estimated cost of the job's index build. `taken` is the measured cost.
    pub estimated: Option<BuildCost>,
    pub actual_cost: Option<BuildCost>,
    pub verified: Vec<VerifiedIndex>,
    pub undone_by: Option<JobId>,
    /// The job that has submitted this job, such as that of a migration file or a restore.
    pub parent: Option<JobId>,
    /// The follow-up action that is currently available for the job: `complete`, `undo` or `recover`.
    pub available_action: Option<&'static str>,
    /// The client that submitted the job, as `user@host`. Empty if it is unknown or was the server.
    pub submitted_by: String,
    /// The earlier jobs that must finish before this job can start.
    pub blocked_by_jobs: Vec<JobId>,
    /// The p99 statement latency at submission, in microseconds.
    pub baseline_p99_micros: Option<u64>,
    /// The start and end of each recorded pause, in Unix milliseconds. A pause in progress has no end.
    pub pauses: Vec<(u64, Option<u64>)>,
    /// The reason for the wait, if no live node may run the job's subtasks.
    pub missing_node: Option<String>,
}

/// One row of information_schema.ddl_blockers.
#[derive(Debug, Clone, PartialEq)]
pub struct BlockerRow {
    pub job_id: JobId,
    pub blocker: Blocker,
}

/// The maximum number of conflicts per job for which the conflicting rows are displayed.
const CONFLICTS_WITH_ROWS: usize = 20;

/// One row of information_schema.ddl_conflicts.
#[derive(Debug, Clone, PartialEq)]
pub struct ConflictRow {
    pub job_id: JobId,
    pub db_name: String,
    pub table_name: String,
    pub index_name: String,
    pub entry: String,
    pub handles: String,
    pub table_id: i64,
    /// The storage keys of the conflicting rows. The list is empty if the rows are not displayed.
    pub keys: Vec<Vec<u8>>,
}

/// One row of information_schema.ddl_subtasks.
#[derive(Debug, Clone, PartialEq)]
pub struct SubtaskRow {
    pub job_id: JobId,
    pub task_key: String,
    pub step: &'static str,
    pub subtask: ilmenite_task::Subtask,
}

impl Ddl {
    /// Returns all active jobs, newest first, followed by the newest `history_limit` finished jobs. Sub-jobs
    /// follow their parent.
    pub fn jobs(&self, history_limit: usize) -> BoxFuture<'_, Result<Vec<JobRow>>> {
        Box::pin(async move {
            // Blockers must be read before jobs. See `rows_of` for the reason.
            let blockers = self.blockers().await?;
            let active = self.worker.rows.active().await?;
            let history = self.worker.rows.newest_history(history_limit).await?;
            let view = self.worker.catalog.view();
            let mut rows = Vec::new();
            for (list, is_active) in [(&active, true), (&history, false)] {
                let first = rows.len();
                for StoredMetadataRow { value: job, .. } in &list.jobs {
                    let wait = QueueWait::new(job, &active, &blockers, &view);
                    self.push_rows(job, &blockers, wait, &mut rows).await?;
                }
                rows.extend(
                    list.unreadable
                        .iter()
                        .map(|(id, job)| unreadable_row(*id, &job.value, is_active)),
                );
                rows[first..].sort_by_key(|row| std::cmp::Reverse(row.job_id));
            }
            Ok(rows)
        })
    }

    /// Returns the row of an active or finished job, without its sub-jobs.
    pub fn job(&self, id: JobId) -> BoxFuture<'_, Result<Option<JobRow>>> {
        Box::pin(async move { Ok(self.rows_of(id).await?.into_iter().next()) })
    }

    /// Returns a job's row followed by the rows of its sub-jobs. The result is empty if the job does not
    /// exist.
    pub fn rows_of(&self, id: JobId) -> BoxFuture<'_, Result<Vec<JobRow>>> {
        Box::pin(async move {
            // Blockers are read first, because a job starts waiting only after it has written its step. In the
            // opposite order, a job could be shown as both queueing and waiting for a transaction.
            let blockers = self.blockers().await?;
            let job = match self.job_details(id).await {
                Ok(Some(job)) => job,
                Ok(None) => return Ok(Vec::new()),
                Err(error) => {
                    let (job, is_active) = self.worker.rows.unreadable(id).await?.ok_or(error)?;
                    return Ok(vec![unreadable_row(id, &job.value, is_active)]);
                }
            };
            let active = match job.state {
                JobState::Queueing => self.worker.rows.active().await?,
                _ => JobList::default(),
            };
            let wait = QueueWait::new(&job, &active, &blockers, &self.worker.catalog.view());
            let mut rows = Vec::new();
            self.push_rows(&job, &blockers, wait, &mut rows).await?;
            Ok(rows)
        })
    }

    /// Returns a job's complete stored record, which contains no credentials.
    pub fn job_details(&self, id: JobId) -> BoxFuture<'_, Result<Option<Job>>> {
        Box::pin(ilmenite_job::queue::find(&self.worker.store, id))
    }

    /// Returns the jobs that are not in the history yet.
    pub async fn unfinished_jobs(&self) -> Result<Vec<Job>> {
        let stored = self.worker.rows.jobs().await?;
        Ok(stored.into_iter().map(|job| job.value).collect())
    }

    /// Returns the number of jobs that are not in the history yet.
    pub fn running(&self) -> BoxFuture<'_, Result<usize>> {
        Box::pin(async move { Ok(self.worker.rows.jobs().await?.len()) })
    }

    /// Returns the transactions and lock holders that block jobs. The DDL owner knows the blocking
    /// transactions from memory. Any other node finds them in the reports that all nodes write for the owner.
    /// Table locks are read from the schema.
    pub fn blockers(&self) -> BoxFuture<'_, Result<Vec<BlockerRow>>> {
        Box::pin(async move {
            let mut rows = Vec::new();
            if self.worker.catalog.owner_term().is_none() {
                let reported = self.worker.catalog.reported_blockers().await?;
                rows.extend(
                    reported
                        .into_iter()
                        .map(|(job_id, blocker)| BlockerRow { job_id, blocker }),
                );
            }
            for (job_id, live) in self.worker.engine.all_running() {
                let blockers = live.status.lock().blockers.clone();
                rows.extend(blockers.into_iter().map(|blocker| BlockerRow { job_id, blocker }));
            }
            let view = self.worker.catalog.view();
            if !rows.is_empty() || view.locks().next().is_some() {
                for job in self.worker.rows.jobs().await?.iter().map(|stored| &stored.value) {
                    let job_id = job.id;
                    let lockers = job.lock_blockers(&view).into_iter();
                    rows.extend(lockers.map(|blocker| BlockerRow { job_id, blocker }));
                    // A file waits for whatever blocks its present step.
                    if let Some(file) = job.parent {
                        let own = Vec::from_iter(rows.iter().filter(|row| row.job_id == job_id).cloned());
                        rows.extend(own.into_iter().map(|row| BlockerRow { job_id: file, ..row }));
                    }
                }
            }
            rows.iter_mut().for_each(|row| row.blocker.update_age());
            rows.sort_by_key(|row| row.job_id);
            Ok(rows)
        })
    }

    /// Returns the duplicate values that made unique index builds fail, for active jobs and the newest
    /// `history_limit` finished jobs.
    pub async fn conflicts(&self, history_limit: usize) -> Result<Vec<ConflictRow>> {
        let mut jobs = self.worker.rows.jobs().await?;
        jobs.extend(self.worker.rows.newest_history(history_limit).await?.jobs);
        Ok(jobs
            .iter()
            .flat_map(|stored| conflict_rows(&stored.value))
            .collect())
    }

    /// Returns the duplicate values that one job found, regardless of the job's age.
    pub async fn conflicts_of(&self, id: JobId) -> Result<Vec<ConflictRow>> {
        let job = self.job_details(id).await?;
        Ok(job.iter().flat_map(conflict_rows).collect())
    }

    /// Returns the subtasks of all active builds: the first `LISTED_SUBTASKS` of each step, and all others
    /// that are running, waiting for a retry or failed.
    pub fn subtasks(&self) -> BoxFuture<'_, Result<Vec<SubtaskRow>>> {
        Box::pin(async move {
            let mut rows = Vec::new();
            for stored in self.worker.rows.jobs().await? {
                let job = stored.value;
                if !job.has_tasks() {
                    continue;
                }
                for status in self.tasks_of(&job).await? {
                    for subtask in self.worker.tasks.subtasks(&status.task, LISTED_SUBTASKS).await? {
                        let step = status.steps.get(subtask.step).map_or("", |s| s.name);
                        rows.push(SubtaskRow {
                            job_id: job.id,
                            task_key: status.task.key.clone(),
                            step,
                            subtask,
                        });
                    }
                }
            }
            Ok(rows)
        })
    }

    async fn tasks_of(&self, job: &Job) -> Result<Vec<TaskStatus>> {
        let mut tasks = Vec::new();
        for key in job.task_keys() {
            tasks.extend(self.worker.tasks.get_by_key(&key).await?);
        }
        Ok(tasks)
    }

    async fn progress_of(
        &self,
        job: &Job,
        tasks: &[TaskStatus],
        now: Timestamp,
    ) -> Result<Option<JobProgress>> {
        let Some(task) = tasks.first() else {
            return Ok(None);
        };
        if job.statement.registered().is_some() {
            return Ok(Some(JobProgress::from_task(job, task, now)));
        }
        let stored = self.samples_of(job.id).await?.unwrap_or_default();
        let earlier: Vec<(u64, f64)> = stored.samples.iter().map(|s| (s.end_ms, s.percent)).collect();
        Ok(JobProgress::from_tasks(job, tasks, &earlier, stored.changed, now))
    }

    async fn push_rows(
        &self,
        job: &Job,
        blockers: &[BlockerRow],
        wait: QueueWait,
        rows: &mut Vec<JobRow>,
    ) -> Result<()> {
        let live = !job.state.is_finished() && job.has_tasks();
        let tasks = if live {
            self.tasks_of(job).await?
        } else {
            Vec::new()
        };
        let now = self.worker.store.timestamp().await?;
        let (of_script, position) = self.script_progress(job, now).await?.unzip();
        let progress = self.progress_of(job, &tasks, now).await?.or(of_script);
        let retry = job.retry.clone().or_else(|| longest_retry(&tasks));
        let mut comments = comments(job, progress.as_ref(), retry.as_ref(), blockers, &wait, now);
        script::describe_script(job, position, &mut comments);
        let missing_node = tasks.iter().find_map(TaskStatus::missing_node);
        comments.note(missing_node.clone());
        let lacks_slot = tasks.iter().any(TaskStatus::waits_for_slot);
        comments.note(lacks_slot.then(|| "waits for a free task slot".to_owned()));
        let (undo_comment, undo_action) = self.undo_state(job, now).await?;
        // A file is undone as a whole.
        let available_action = undo_action
            .filter(|_| job.parent.is_none())
            .or(job.is_postponed().then_some("complete"));
        comments.add(
            if job.undone_by().is_some() { Summary } else { Note },
            undo_comment,
        );
        comments.note(read_only_comment(job, &self.worker.catalog.view()));
        let bottleneck = match (&progress, job.state) {
            (Some(_), JobState::Running) if job.statement.registered().is_none() => {
                let task_bottleneck = tasks.iter().find_map(|task| task.bottleneck);
                match self.worker.throttler.reason().await {
                    // If the build is throttled, throttling is reported as its bottleneck. Any bottleneck
                    // that the tasks measured may be only an effect of the throttling.
                    Some(reason) => {
                        comments.note(reason);
                        Some("pacing")
                    }
                    None => {
                        comments.add(
                            Summary,
                            task_bottleneck.map(|by| format!("bottleneck: {}", by.as_str())),
                        );
                        task_bottleneck.map(Bottleneck::as_str)
                    }
                }
            }
            _ => None,
        };
        let live = self.worker.engine.running(job.id);
        let counted = live.map_or(0, |live| live.status.lock().rows);
        let time = |ts: Timestamp| (ts != Timestamp::ZERO).then_some(ts);
        let parent = JobRow {
            job_id: job.id,
            db_name: job.schema_name.clone(),
            table_name: job.table_name.clone(),
            job_type: job_type(job, job.kind),
            schema_state: job.schema_state.as_str().to_owned(),
            schema_id: job.schema_id,
            table_id: job.table_id,
            row_count: progress.as_ref().map_or(counted, |p| p.rows).max(job.row_count),
            create_time: job.start_ts,
            start_time: time(job.real_start_ts),
            end_time: time(job.end_ts),
            state: job.state.as_str().to_owned(),
            comments: comments.join(&[Note, Summary, CommentKind::Error, CommentKind::Blocker]),
            public_comments: comments.join(&[Note, Summary]),
            notes: comments.join(&[Note]),
            names_blockers: comments.has(CommentKind::Blocker),
            is_unreadable: false,
            query: job.query.clone(),
            loads_rows: job.statement.imports()
                || matches!(job.statement, ilmenite_alter::DdlStatement::AdoptTables(_)),
            account: job.statement.registered().map(|job| job.account.clone()),
            progress,
            bottleneck,
            error: job.error.as_ref().map(|e| e.to_string()),
            error_class: job.error.as_ref().map(|e| e.class()),
            retry,
            is_subjob: false,
            estimated: job.estimated,
            actual_cost: job.actual_cost,
            verified: job.verified.clone(),
            undone_by: job.undone_by(),
            parent: job.parent,
            available_action,
            submitted_by: job.submitted_by.clone(),
            blocked_by_jobs: wait.jobs,
            baseline_p99_micros: job.baseline_p99_micros,
            pauses: job.pause_intervals(),
            missing_node,
        };
        let child_rows = subjob_rows(job, &parent);
        rows.push(parent);
        rows.extend(child_rows);
        Ok(())
    }

    /// Returns a comment that states how long the job can still be undone, and which data is retained for the
    /// undo or discarded by it. If a later change prevents the undo, the comment gives the reason.
    /// Also returns the action that reverses the job, if one is available.
    async fn undo_state(&self, job: &Job, now: Timestamp) -> Result<(Option<String>, Option<&'static str>)> {
        if let Some(id) = job.undone_by() {
            return Ok((Some(format!("undone by job {id}")), None));
        }
        if !job.retained_tables.is_empty() && job.state.is_finished() {
            let comment = self.recovery_comment(job, now).await?;
            let action = comment.is_some().then_some("recover");
            return Ok((comment, action));
        }
        let left_ms = job
            .undo
            .as_ref()
            .map(|undo| undo.until_ms.saturating_sub(now.millis()));
        let Some(left_ms) =
            left_ms.filter(|left_ms| *left_ms > 0 && (job.state == JobState::Synced || job.has_journal()))
        else {
            return Ok((None, None));
        };
        let left = time_left(left_ms);
        let (mut text, action) = match self.check_undo(job, now).await {
            Ok(discarded) if discarded.is_empty() => (format!("can be undone for {left}"), Some("undo")),
            Ok(discarded) => {
                let discarded = discarded.join(" and ");
                let text = format!("can be undone for {left}, the undo discards {discarded}");
                (text, Some("undo"))
            }
            Err(DdlError::CannotUndo { reason, .. }) => (format!("cannot be undone: {reason}"), None),
            Err(error) => (format!("cannot be undone: {error}"), None),
        };
        let view = self.worker.catalog.view();
        // A later job may have copied the table to another id.
        let first_id = job.undo.as_ref().and_then(UndoRecord::altered_table);
        if let Some(table) = view.table_by_lineage(first_id.unwrap_or(job.table_id)) {
            let retained = self.describe_retained(table, job.id).await?;
            if action.is_none() && !retained.is_empty() {
                text += &format!(", the undo window ends in {left}");
            }
            text.extend(retained.iter().flat_map(|part| [", ", part]));
        }
        Ok((Some(text), action))
    }

    /// Returns a comment that states how long the job's dropped tables can still be recovered, and their
    /// size. It omits table names, because a user with access to the job may lack privileges on some of the
    /// tables.
    async fn recovery_comment(&self, job: &Job, now: Timestamp) -> Result<Option<String>> {
        if now.millis() > job.end_ts.millis() + job.undo_seconds * 1000 {
            return Ok(None);
        }
        let (mut tables, mut bytes, mut until_ms) = (0_usize, 0_u64, 0_u64);
        for &id in job.retained_tables.iter().take(MAX_RETAINED_TABLES_READ) {
            // The table may have been recovered and then dropped again by another job.
            let dropped = self.worker.rows.dropped_table(id).await?;
            if let Some(dropped) =
                dropped.filter(|retained| retained.job == job.id && retained.until_ms > now.millis())
            {
                tables += 1;
                until_ms = dropped.until_ms;
                for range in whole_tables(dropped.table.ids_in_keys()) {
                    bytes += self.worker.bytes_in(vec![range]).await?;
                }
            }
        }
        let retained = match (tables, job.retained_tables.len()) {
            (0, _) => return Ok(None),
            (_, all) if all > MAX_RETAINED_TABLES_READ => {
                format!("up to {all} tables are retained until then, of which {tables} use")
            }
            (1, _) => "1 table is retained until then and uses".to_owned(),
            _ => format!("{tables} tables are retained until then and use"),
        };
        let (left, kib) = (time_left(until_ms - now.millis()), bytes.div_ceil(1024));
        Ok(Some(format!(
            "can be recovered for {left}, {retained} about {kib} KiB"
        )))
    }
}

fn subjob_rows(job: &Job, parent: &JobRow) -> Vec<JobRow> {
    let children = if job.kind == JobType::MultiSchemaChange {
        &job.subjobs[..]
    } else {
        &[]
    };
    let clauses = children.iter().filter(|subjob| subjob.shadow_of.is_none());
    let rows = clauses.map(|subjob| JobRow {
        job_type: format!(
            "{} /* subjob */",
            job_type(job, JobType::from_alter_action(&subjob.action))
        ),
        row_count: if subjob.added_index().is_some() {
            parent.row_count
        } else {
            0
        },
        comments: String::new(),
        public_comments: String::new(),
        notes: String::new(),
        progress: None,
        retry: None,
        is_subjob: true,
        estimated: None,
        actual_cost: None,
        verified: Vec::new(),
        bottleneck: None,
        available_action: None,
        ..parent.clone()
    });
    rows.collect()
}

/// Returns the retry with the most attempts among the unfinished tasks.
fn longest_retry(tasks: &[TaskStatus]) -> Option<RetryStatus> {
    let active = tasks.iter().filter(|t| !t.task.state.is_final());
    active.filter_map(|t| t.retry.clone()).max_by_key(|r| r.attempts)
}

fn time_left(millis: u64) -> String {
    match millis.div_ceil(60_000) {
        minutes @ ..120 => format!("{minutes} min"),
        minutes => format!("{} h", minutes / 60),
    }
}

fn conflict_rows(job: &Job) -> Vec<ConflictRow> {
    let rows = job.conflicts.iter().zip(0..).map(|(conflict, at)| ConflictRow {
        job_id: job.id,
        db_name: job.schema_name.clone(),
        table_name: job.table_name.clone(),
        index_name: conflict.index.clone(),
        entry: conflict.entry.clone(),
        handles: conflict.handles.join(", "),
        table_id: job.table_id,
        // An import's conflicts have no row keys to display. The rows of a failed import never entered the
        // table, so looking up their keys would find different rows.
        keys: match at < CONFLICTS_WITH_ROWS && !job.statement.imports() {
            true => conflict.keys.clone(),
            false => Vec::new(),
        },
    });
    rows.chain(script::skipped_rows(job)).collect()
}

fn read_only_comment(job: &Job, view: &SchemaView) -> Option<String> {
    Some(format!(
        "waits while the server is {}",
        job.read_only_blocker(view)?
    ))
}

fn job_type(job: &Job, kind: JobType) -> String {
    let how = match kind {
        JobType::Registered => return job.type_name().to_owned(),
        JobType::AddIndex | JobType::AddPrimaryKey if job.reorg.use_cloud_storage => " /* ingest cloud */",
        JobType::AddIndex | JobType::AddPrimaryKey => " /* ingest */",
        _ => "",
    };
    format!("{}{how}", kind.as_str())
}
