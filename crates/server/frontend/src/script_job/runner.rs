//! The session of a script job, and the checkpoint from which it continues.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ilmenite_ddl::{ScriptState, ScriptTask};
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_parser::{ParsedStatement, Statement};
use ilmenite_session::journal::{JournalRecorder, SavedSession};
use ilmenite_session::statement::DiscardSink;
use ilmenite_session::{NodeServices, SessionEntry};
use ilmenite_table::ByteRateLimiter;
use serde::{Deserialize, Serialize};

use super::backfill::BackfillCursor;
use super::backfill_plan::BackfillPlan;
use super::file::FilePosition;
use super::submit::parse_source;
use crate::Session;

const CONFLICT_PAUSE: Duration = Duration::from_millis(20);

/// The state from which a run continues. It commits together with the changes that precede it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Checkpoint {
    /// The session, once a file's statements may have changed it.
    session: Option<SavedSession>,
    /// The name and text of each prepared statement.
    prepared: Vec<(String, String)>,
    pub has_temporary_tables: bool,
    pub file: FilePosition,
    pub backfill: Option<BackfillCursor>,
}

pub(super) struct Runner {
    pub session: Session,
    pub task: ScriptTask,
    /// The last committed state and its checkpoint. `file` advances the position before it commits.
    pub state: ScriptState,
    pub checkpoint: Checkpoint,
}

pub(super) fn is_lock_conflict(error: &Error) -> bool {
    matches!(
        error.code,
        code::lock_wait_timeout | code::deadlock | code::lock_nowait | code::write_conflict
    ) && !error.is_signalled()
}

pub(super) fn failpoint(name: &'static str) -> Result<()> {
    fail::fail_point!(name, |kind| Err(Error::other(
        match kind.as_deref() {
            Some("permanent") => ilmenite_base::ErrorClass::Permanent,
            _ => ilmenite_base::ErrorClass::Transient,
        },
        format!("failpoint {name}")
    )));
    let _ = name;
    Ok(())
}

/// Implements `JobHost::run_script`.
pub(crate) async fn run(services: Weak<NodeServices>, task: ScriptTask) -> Result<()> {
    let engine = services.upgrade().ok_or_else(Error::query_interrupted)?;
    let (submitter, text) = parse_source(&task.source)?;
    let state = task.journal.open().await?.head.state;
    let checkpoint = match state.checkpoint.is_empty() || task.reverts {
        true => Checkpoint::default(),
        false => serde_json::from_str(&state.checkpoint)
            .map_err(|error| Error::bug(format!("cannot read a job's checkpoint: {error}")))?,
    };
    let saved = checkpoint.session.clone().unwrap_or(submitter);
    let mut session = Session::internal(&engine);
    saved.restore(&mut session.ctx)?;
    let ctx = &session.ctx;
    let entry = Arc::new(SessionEntry::new(
        ctx.user.clone(),
        ctx.host.clone(),
        ctx.memory.clone(),
    ));
    session.entry = entry.clone();
    engine.registry.insert(entry.clone(), 0);
    let stop = task.stop.clone();
    let mut runner = Runner {
        session,
        task,
        state,
        checkpoint,
    };
    let result = {
        let mut work = pin!(runner.work(&saved, &text));
        match stop.run_until_cancelled(&mut work).await {
            Some(result) => result,
            None => {
                entry.kill();
                work.await
            }
        }
    };
    runner.session.ctx.txn.recorder = None;
    runner.session.close().await;
    result
}

impl Runner {
    async fn work(&mut self, saved: &SavedSession, text: &Bytes) -> Result<()> {
        // The job's session never waits for a client.
        self.session.ctx.vars.set_by_name("autocommit", "ON");
        if self.task.reverts {
            // A rollback needs no account, because it only takes back what the account has done.
            return Box::pin(self.revert_all()).await;
        }
        self.session.log_in_as(saved)?;
        self.session.ctx.txn.recorder = Some(JournalRecorder::new(self.task.journal.clone()));
        for (name, text) in self.checkpoint.prepared.clone() {
            self.session.prepare_named(&name, &text).await?;
        }
        if self.task.job.statement.file().is_some() {
            return Box::pin(self.run_file(text)).await;
        }
        let statements = self.session.parse(text).await?;
        let Statement::Batch(batch) = &statements[0].statement else {
            return Err(Error::bug("the text of a backfill is no BATCH statement"));
        };
        let plan = self
            .plan_backfill(async |ctx| BackfillPlan::for_batch(ctx, batch).await)
            .await?;
        let max_rows = self.task.job.reorg.batch_size as usize;
        Box::pin(self.backfill(&statements[0], plan, max_rows)).await
    }

    /// Plans a backfill with the time at which it began.
    pub(super) async fn plan_backfill<T>(
        &mut self,
        plan: impl AsyncFnOnce(&mut ilmenite_session::SessionContext) -> Result<T>,
    ) -> Result<T> {
        let own = self.session.ctx.vars.clone();
        if self.checkpoint.backfill.is_none() {
            self.session.ctx.renew_statement(Arc::default());
        }
        let now_micros = self
            .checkpoint
            .backfill
            .as_ref()
            .map_or_else(|| self.statement_time(), BackfillCursor::now_micros);
        self.session.ctx.vars.for_batch(now_micros as f64 / 1e6, true);
        let planned = plan(&mut self.session.ctx).await;
        self.session.ctx.vars = own;
        planned
    }

    /// Returns the value of NOW() in the present statement, in microseconds.
    pub(super) fn statement_time(&self) -> i64 {
        self.session.ctx.now().as_microsecond()
    }

    pub(super) fn recorder(&mut self) -> Result<&mut JournalRecorder> {
        let recorder = self.session.ctx.txn.recorder.as_deref_mut();
        recorder.ok_or_else(|| Error::bug("a job's session has no journal"))
    }

    /// Runs `work` unless the job is interrupted or its session is killed.
    pub(super) async fn until_stopped<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let done = self.session.killed().run_until_cancelled_owned(work).await;
        done.unwrap_or_else(|| Err(Error::query_interrupted()))
    }

    pub(super) async fn sleep(&self, time: Duration) -> Result<()> {
        self.until_stopped(async {
            tokio::time::sleep(time).await;
            Ok(())
        })
        .await
    }

    pub(super) async fn throttle(&self, limiter: &ByteRateLimiter, bytes: usize) -> Result<()> {
        while let Some(wait) = limiter.take(bytes as u64) {
            self.sleep(wait).await?;
        }
        Ok(())
    }

    /// Pauses after a lock conflict. Fails with `conflict` once the conflicts have outlasted `lock_wait_timeout`.
    pub(super) async fn wait_to_retry(&self, since: &mut Option<Instant>, conflict: Error) -> Result<()> {
        let limit = self
            .task
            .job
            .lock_wait_seconds
            .map_or(Duration::MAX, Duration::from_secs);
        if since.get_or_insert_with(Instant::now).elapsed() > limit {
            return Err(conflict.with_class(ilmenite_base::ErrorClass::User));
        }
        self.sleep(CONFLICT_PAUSE).await
    }

    /// Runs a statement, and returns the number of rows that it has changed.
    pub(super) async fn execute(&mut self, parsed: &ParsedStatement) -> Result<u64> {
        self.session.run(parsed, &[], &mut DiscardSink, false).await?;
        Ok(self.session.ctx.row_count.max(0) as u64)
    }

    /// Runs a statement in a new transaction, which the caller must end.
    pub(super) async fn execute_uncommitted(&mut self, parsed: &ParsedStatement) -> Result<u64> {
        let ctx = &mut self.session.ctx;
        // The store's transaction must exist even if the statement finds nothing to do.
        ctx.txn.begin(&ctx.vars, None, true, Some(true)).await?;
        self.execute(parsed).await
    }

    /// Rolls the open transaction back if `result` is an error.
    pub(super) async fn end_transaction(&mut self, result: Result<()>) -> Result<()> {
        if result.is_err() {
            self.recorder()?.next_state.lock().take();
            self.session.ctx.txn.rollback().await?;
        }
        result
    }

    /// Commits `checkpoint`, together with the open transaction if there is one. The last statement has changed `rows`.
    /// A batch passes the completed `share` of its statement.
    pub(super) async fn commit(
        &mut self,
        mut checkpoint: Checkpoint,
        rows: u64,
        share: Option<f64>,
    ) -> Result<()> {
        failpoint("frontend::script_checkpoint::before")?;
        let (ctx, mut state) = (&mut self.session.ctx, self.state.clone());
        let position = &checkpoint.file;
        (state.position, state.percent) = position.progress(share.unwrap_or(0.0));
        state.rows += rows;
        state.batches += u64::from(share.is_some());
        for warning in ctx
            .warnings
            .kept()
            .iter()
            .filter(|warning| warning.level != WarningLevel::Note)
        {
            state.warn(warning.code, position.located(&warning.message));
        }
        ctx.warnings.clear();
        if self.task.job.statement.file().is_some() {
            checkpoint.session = Some(SavedSession::new(ctx)?);
            checkpoint.has_temporary_tables = !ctx.temp_tables.tables.is_empty();
            checkpoint.prepared = self.session.prepared.texts();
        }
        state.checkpoint =
            serde_json::to_string(&checkpoint).map_err(|error| Error::bug(error.to_string()))?;
        if self.session.ctx.txn.in_transaction() {
            *self.recorder()?.next_state.lock() = Some(state.clone());
            self.session.ctx.txn.commit().await?;
        } else {
            let catalog = &self.session.ctx.engine.catalog;
            let store = |write: &mut ilmenite_ddl::JournalWrite, _: &mut _| {
                write.head.state = state.clone();
                Ok(())
            };
            self.task.journal.commit(catalog, store).await?;
        }
        (self.state, self.checkpoint) = (state, checkpoint);
        failpoint("frontend::script_checkpoint::after")
    }
}
