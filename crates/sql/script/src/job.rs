//! Continues a script job from its checkpoint.
//!
//! `file` runs the statements of a file, `backfill` the batches of one statement, and `rollback` reverts the journal.
//! `expiry` deletes a table's expired rows.
//! `branches` spreads a backfill or its revert over further sessions, and `blockers` reports the transactions for
//! which a job waits.

mod backfill;
mod batch_commit;
mod batch_size;
mod blockers;
mod branches;
mod cursor;
mod expiry;
mod file;
mod rollback;

use std::ops::DerefMut;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_ddl::{OpenBranches, ScriptState, ScriptTask};
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_parser::{ParsedStatement, Statement, Statements};
use ilmenite_session::journal::{JournalRecorder, SavedSession};
use ilmenite_session::{SessionContext, SessionEntry};
use ilmenite_table::ByteRateLimiter;
use serde::{Deserialize, Serialize};

use crate::backfill_plan::BackfillPlan;
use crate::source::parse_source;
use branches::{BRANCH_LOCK_WAIT, BranchStatement};
use cursor::BackfillCursor;
use file::FilePosition;

const CONFLICT_PAUSE: Duration = Duration::from_millis(20);

/// A session without a client, in which a job runs its statements.
#[boxed_async]
pub trait JobSession: DerefMut<Target = SessionContext> + Send + Sync {
    /// Lists the session among the node's connections, under the user of its context.
    fn register(&mut self) -> Arc<SessionEntry>;

    /// Gives the session the present privileges of the saved account.
    fn log_in_as(&mut self, saved: &SavedSession) -> Result<()>;

    async fn parse(&self, text: &[u8]) -> Result<Arc<Statements>>;

    /// Runs a statement, and discards the rows that it returns.
    async fn run(&mut self, parsed: &ParsedStatement) -> Result<()>;

    /// Begins work that has no SQL text. The process list shows it as `description`, and KILL interrupts it.
    fn begin_internal_statement(&mut self, description: &str) -> Result<()>;

    async fn prepare(&mut self, name: &str, text: &str) -> Result<()>;

    fn prepared(&self, name: &str) -> Option<&ParsedStatement>;

    /// Returns the name and the text of each statement that PREPARE has defined.
    fn prepared_texts(&self) -> Vec<(String, String)>;

    async fn close(&mut self);
}

/// The state from which a run continues. It commits together with the changes that precede it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Checkpoint {
    /// The session, once a file's statements may have changed it.
    session: Option<SavedSession>,
    /// The name and text of each prepared statement.
    prepared: Vec<(String, String)>,
    has_temporary_tables: bool,
    file: FilePosition,
    backfill: Option<BackfillCursor>,
    #[serde(skip_serializing_if = "Option::is_none")]
    branch_statement: Option<BranchStatement>,
}

impl Checkpoint {
    fn of(state: &ScriptState) -> Result<Checkpoint> {
        serde_json::from_str(&state.checkpoint)
            .map_err(|error| Error::bug(format!("cannot read a job's checkpoint: {error}")))
    }

    fn encode(&self) -> Result<String> {
        serde_json::to_string(self).map_err(|error| Error::bug(error.to_string()))
    }
}

struct Runner {
    session: Box<dyn JobSession>,
    entry: Arc<SessionEntry>,
    task: ScriptTask,
    /// The last committed state and its checkpoint. `file` advances the position before it commits.
    state: ScriptState,
    checkpoint: Checkpoint,
}

fn is_lock_conflict(error: &Error) -> bool {
    matches!(
        error.code,
        code::lock_wait_timeout | code::deadlock | code::lock_nowait | code::write_conflict
    ) && !error.is_signalled()
}

fn failpoint(name: &'static str) -> Result<()> {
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
pub async fn run(mut session: Box<dyn JobSession>, task: ScriptTask) -> Result<()> {
    let (submitter, text) = parse_source(&task.source)?;
    let head = task.journal.open().await?.head;
    let (state, open_branches) = (head.state, head.open_branches);
    let checkpoint = match state.checkpoint.is_empty() || task.reverts {
        true => Checkpoint::default(),
        false => Checkpoint::of(&state)?,
    };
    let saved = checkpoint.session.clone().unwrap_or(submitter);
    saved.restore(&mut session)?;
    let (entry, stop) = (session.register(), task.stop.clone());
    let watching = blockers::report(session.engine.clone(), entry.id, task.blockers.clone());
    let mut runner = Runner {
        session,
        entry: entry.clone(),
        task,
        state,
        checkpoint,
    };
    let result = {
        let mut work = pin!(runner.work(&saved, &text, open_branches));
        tokio::select! {
            biased;
            result = &mut work => result,
            () = stop.cancelled() => {
                entry.kill();
                work.await
            }
            never = watching => match never {},
        }
    };
    runner.session.txn.recorder = None;
    runner.session.close().await;
    result
}

impl Runner {
    async fn work(
        &mut self,
        saved: &SavedSession,
        text: &Bytes,
        open_branches: Option<OpenBranches>,
    ) -> Result<()> {
        // The job's session never waits for a client.
        self.session.vars.set_by_name("autocommit", "ON");
        if self.task.job.statement.expires_rows() {
            return Box::pin(self.expire_rows()).await;
        }
        if let Some(open) = open_branches.filter(|_| !self.task.runs_branches) {
            Box::pin(self.close_branches(open)).await?;
        }
        // A rollback needs no account, because it only takes back what the account has done.
        if !self.task.reverts {
            self.session.log_in_as(saved)?;
            self.session.txn.recorder = Some(JournalRecorder::new(self.task.journal.clone()));
        }
        if self.task.runs_branches {
            return match open_branches {
                Some(open) => Box::pin(self.run_branches(open)).await,
                None => Ok(()),
            };
        } else if self.task.reverts {
            return Box::pin(self.revert_all()).await;
        }
        for (name, text) in self.checkpoint.prepared.clone() {
            self.session.prepare(&name, &text).await?;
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
        Box::pin(self.backfill(&statements[0], &batch.statement, plan, max_rows)).await
    }

    /// Plans a backfill with the time at which it began.
    async fn plan_backfill<T>(
        &mut self,
        plan: impl AsyncFnOnce(&mut SessionContext) -> Result<T>,
    ) -> Result<T> {
        let own = self.session.vars.clone();
        if self.checkpoint.backfill.is_none() {
            self.session.renew_statement(Arc::default());
        }
        let now_micros = self
            .checkpoint
            .backfill
            .as_ref()
            .map_or_else(|| self.statement_time(), |cursor| cursor.now_micros);
        self.session.vars.for_batch(now_micros as f64 / 1e6, true);
        let planned = plan(&mut **self.session).await;
        self.session.vars = own;
        planned
    }

    /// Returns the value of NOW() in the present statement, in microseconds.
    fn statement_time(&self) -> i64 {
        self.session.now().as_microsecond()
    }

    fn recorder(&mut self) -> Result<&mut JournalRecorder> {
        let recorder = self.session.txn.recorder.as_deref_mut();
        recorder.ok_or_else(|| Error::bug("a job's session has no journal"))
    }

    /// Runs `work` unless the job is interrupted or its session is killed.
    async fn until_stopped<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let done = self.entry.killed().run_until_cancelled_owned(work).await;
        done.unwrap_or_else(|| Err(Error::query_interrupted()))
    }

    async fn sleep(&self, time: Duration) -> Result<()> {
        self.until_stopped(async {
            tokio::time::sleep(time).await;
            Ok(())
        })
        .await
    }

    async fn throttle(&self, limiter: &ByteRateLimiter, bytes: usize) -> Result<()> {
        while let Some(wait) = limiter.take(bytes as u64) {
            self.sleep(wait).await?;
        }
        Ok(())
    }

    /// Pauses after a lock conflict. Fails with `conflict` once the conflicts have outlasted `lock_wait_timeout`.
    async fn wait_to_retry(&self, since: &mut Option<Instant>, conflict: Error) -> Result<()> {
        let limit = match self.task.runs_branches {
            true => BRANCH_LOCK_WAIT,
            false => self
                .task
                .job
                .lock_wait_seconds
                .map_or(Duration::MAX, Duration::from_secs),
        };
        if since.get_or_insert_with(Instant::now).elapsed() > limit {
            return Err(conflict.with_class(ilmenite_base::ErrorClass::User));
        }
        self.sleep(CONFLICT_PAUSE).await
    }

    /// Runs a statement, and returns the number of rows that it has changed.
    async fn execute(&mut self, parsed: &ParsedStatement) -> Result<u64> {
        self.session.run(parsed).await?;
        Ok(self.session.row_count.max(0) as u64)
    }

    /// Runs a statement in a new transaction, which the caller must end.
    async fn execute_uncommitted(&mut self, parsed: &ParsedStatement) -> Result<u64> {
        let ctx = &mut **self.session;
        // The store's transaction must exist even if the statement finds nothing to do.
        ctx.txn.begin(&ctx.vars, None, true, Some(true)).await?;
        self.execute(parsed).await
    }

    /// Rolls the open transaction back if `result` is an error.
    async fn end_transaction<T>(&mut self, result: Result<T>) -> Result<T> {
        if result.is_err() {
            self.recorder()?.next_state.lock().take();
            self.session.txn.rollback().await?;
        }
        result
    }

    /// Completes `checkpoint`, and returns the state that its commit stores. The last statement has changed `rows`. A
    /// batch passes the completed `share` of its statement.
    fn next_state(
        &mut self,
        checkpoint: &mut Checkpoint,
        rows: u64,
        share: Option<f64>,
    ) -> Result<ScriptState> {
        failpoint("script::checkpoint::before")?;
        let (prepared, ctx, mut state) = (
            self.session.prepared_texts(),
            &mut **self.session,
            self.state.clone(),
        );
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
            checkpoint.prepared = prepared;
        }
        state.checkpoint = checkpoint.encode()?;
        Ok(state)
    }

    /// Commits `checkpoint`, together with the open transaction if there is one. The last statement has changed `rows`.
    async fn commit(&mut self, mut checkpoint: Checkpoint, rows: u64) -> Result<()> {
        let state = self.next_state(&mut checkpoint, rows, None)?;
        if self.session.txn.in_transaction() {
            *self.recorder()?.next_state.lock() = Some(state.clone());
            self.session.txn.commit().await?;
        } else {
            let catalog = &self.session.engine.catalog;
            let store = |write: &mut ilmenite_ddl::JournalWrite, _: &mut _| {
                write.head.state = state.clone();
                Ok(())
            };
            self.task.journal.commit(catalog, store).await?;
        }
        (self.state, self.checkpoint) = (state, checkpoint);
        failpoint("script::checkpoint::after")
    }
}
