//! Runs one statement: sets up its context, dispatches it by statement type, and records its outcome.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::FutureExt;
use ilmenite_base::pacing;
use ilmenite_error::{Error, Result, code};
use ilmenite_executor::{OkInfo, ResultSink, StatementOutcome, StopReason};
use ilmenite_infoschema::show;
use ilmenite_parser::{
    Account, AccountName, Completion, Ddl, ParsedStatement, PrepareSource, SetItem, Statement,
    TransactionStatement,
};
use ilmenite_session::statement::{self, PreparedPlan, evaluate};
use ilmenite_session::summary::{Execution, Totals};
use ilmenite_session::txn::Characteristics;
use ilmenite_session::{Counter, SEMI_SYNC_ENABLED, SessionContext, slow_log};
use ilmenite_source::semi_sync::wait_for_replica;
use ilmenite_task::panic_text;
use ilmenite_transfer::{
    cancel_import, import_into, load, run_backup_logs, run_backup_or_restore, run_export,
};
use ilmenite_types::Datum;
use tokio_util::task::AbortOnDropHandle;

use crate::replication::internal_session::InternalSessions;
use crate::replication::{binary_log, replica};
use crate::session::Session;
use crate::statement::{binding, bulk_copy, explain, recommend};
use crate::statement_type::StatementType;
use crate::{
    accounts, admin, analyze, lock_tables, script_job, server_control, set, statement_counters, statement_log,
};

/// A statement to execute with its parameters: either a parsed statement, or a prepared query with its cached
/// plan.
pub(crate) enum StatementWork<'a> {
    Parsed(&'a ParsedStatement, &'a [Datum]),
    Prepared(
        &'a ilmenite_parser::sql::Statement,
        &'a mut Option<PreparedPlan>,
        &'a [Datum],
    ),
}

/// Returns whether the statement changes the user's own password, which is allowed even when the password has
/// expired.
fn changes_own_password(ctx: &SessionContext, statement: &Statement) -> bool {
    let own = &ctx.privileges;
    let is_own =
        |name: &AccountName| name.current || (name.user == own.user && name.host == own.account_host);
    match statement {
        Statement::Account(Account::Alter { users, .. }) => matches!(&users[..], [(name, _)] if is_own(name)),
        Statement::Set(items) => match &items[..] {
            [SetItem::Password { account, .. }] => account.as_ref().is_none_or(is_own),
            _ => false,
        },
        _ => false,
    }
}

/// Runs KILL, or KILL QUERY if `query_only` is set.
async fn kill(
    ctx: &mut SessionContext,
    connection_id: &ilmenite_parser::sql::Expr,
    query_only: bool,
    params: &[Datum],
) -> Result<StatementOutcome> {
    let id = match evaluate(ctx, connection_id, params).await? {
        Datum::Int(id) => id as u64,
        Datum::UInt(id) => id,
        _ => 0,
    };
    ctx.kill(id, query_only).await?;
    Ok(StatementOutcome::default())
}

impl Session {
    /// Runs a parsed statement and writes its complete result to `sink`.
    pub(crate) async fn run(
        &mut self,
        parsed: &ParsedStatement,
        params: &[Datum],
        sink: &mut dyn ResultSink,
        more_results: bool,
    ) -> Result<()> {
        self.around(
            (parsed, &parsed.text),
            more_results,
            sink,
            StatementWork::Parsed(parsed, params),
        )
        .await
    }

    /// Runs `work` with the steps common to all statements: a fresh statement context, the time limit,
    /// accounting and the final OK packet.
    pub(crate) async fn around(
        &mut self,
        (parsed, text): (&ParsedStatement, &Arc<str>),
        more_results: bool,
        sink: &mut dyn ResultSink,
        work: StatementWork<'_>,
    ) -> Result<()> {
        self.entry.counters.increment(Counter::Questions);
        self.ctx.begin_statement(parsed, text);
        let unhinted = match &parsed.statement {
            Statement::Query(_) | Statement::QueryInto { .. } | Statement::Explain(_)
                if !parsed.settings.is_empty() =>
            {
                Some(Box::pin(set::set_by_hints(&mut self.ctx, &parsed.settings)).await)
            }
            _ => None,
        };
        let kind = StatementType::of(&parsed.statement);
        let statement = self.ctx.statement.clone();
        self.entry.begin(statement.clone(), &self.ctx.database);
        if self.entry.killed().is_cancelled() {
            statement.stop(StopReason::Killed);
        }
        let limit_ms = match parsed.max_execution_time_ms {
            Some(hinted) => hinted,
            None if kind == StatementType::Select => self.ctx.vars.max_execution_time_ms,
            None => 0,
        };
        let (StatementWork::Parsed(_, params) | StatementWork::Prepared(_, _, params)) = work;
        let control = (limit_ms > 0).then(|| self.ctx.engine.control.clone());
        let result = {
            // The future is boxed because it is several kilobytes in size, and each caller would otherwise
            // copy it.
            let work = AssertUnwindSafe(Box::pin(self.work(work, sink))).catch_unwind();
            // The timer runs in a separate task, because a CPU-bound statement would never poll a timer of
            // its own.
            let _timer = control.map(|control| {
                let statement = statement.clone();
                AbortOnDropHandle::new(control.spawn(async move {
                    tokio::time::sleep(Duration::from_millis(limit_ms)).await;
                    statement.stop(StopReason::Timeout);
                }))
            });
            work.await
        };
        if let Some(vars) = unhinted {
            self.ctx.vars = *vars;
        }
        let result = result.unwrap_or_else(|panic| {
            let text = panic_text(&*panic);
            tracing::error!(
                connection = self.ctx.connection_id,
                statement = &*parsed.digest.text(),
                panic = text,
                "a statement panicked"
            );
            Err(Error::bug(format!("internal error: {text}")))
        });
        // An interrupted expression returns a generic error, because it does not know why it was interrupted.
        // Replace that error if the stop reason has another one. Otherwise keep it, because it may name a job
        // that continues.
        let result = match result {
            Err(e) if e.code == code::query_interrupted && statement.stop_error().code != e.code => {
                Err(statement.stop_error())
            }
            other => other.map_err(|error| self.ctx.name_conflict(error)),
        };
        // A deadlock victim's whole transaction is rolled back, regardless of where the deadlock was
        // detected.
        if result
            .as_ref()
            .is_err_and(|error| error.code == code::deadlock && !error.is_signalled())
            && let Err(error) = Box::pin(self.ctx.txn.rollback()).await
        {
            tracing::warn!(%error, "cannot roll back the transaction of a deadlock victim");
        }
        let ended = Instant::now();
        self.entry.end(ended);
        let took = ended - statement.began();
        kind.observe_latency(took);
        self.count(parsed, params, kind, took, &result);
        self.conclude(result, more_results, sink).await
    }

    /// Records a finished statement of a procedure like a client's statement.
    pub(crate) fn count_inner(
        &mut self,
        parsed: &ParsedStatement,
        took: Duration,
        result: &Result<StatementOutcome>,
    ) {
        self.count(parsed, &[], StatementType::of(&parsed.statement), took, result);
    }

    /// Records a finished statement for the status variables, index build throttling, the statement summary
    /// and the slow query log.
    fn count(
        &mut self,
        parsed: &ParsedStatement,
        params: &[Datum],
        kind: StatementType,
        took: Duration,
        result: &Result<StatementOutcome>,
    ) {
        let plan = self.ctx.plan.take();
        self.templates.note(plan.as_deref().map(|plan| &plan.planned));
        let executed = match &parsed.statement {
            Statement::Execute { name, .. } => self.prepared.named(name),
            _ => None,
        };
        let (counters, outcome) = (&self.entry.counters, result.as_ref().ok());
        if executed.is_some() {
            counters.increment(Counter::Com_execute_sql);
        }
        statement_counters::count(counters, &executed.unwrap_or(parsed).statement, outcome);
        let work = self.ctx.statement.work();
        counters.add(Counter::Innodb_rows_read, work.rows_read);
        let (Some(recorder), ctx) = (&mut self.recorder, &self.ctx) else {
            return;
        };
        let params = || match &parsed.statement {
            Statement::Execute { using, .. } => crate::prepared::values_of(ctx, using),
            _ => params.to_vec(),
        };
        let (parsed, kind) = executed.map_or((parsed, kind), |parsed| {
            (parsed, StatementType::of(&parsed.statement))
        });
        let is_query = matches!(
            parsed.statement,
            Statement::Query(_) | Statement::QueryInto { .. }
        );
        // Index builds are throttled to keep statement latency below a target, and only queries, DML and
        // transaction statements count towards that latency. Otherwise a long DDL statement would throttle
        // its own index build.
        if is_query || matches!(parsed.statement, Statement::Transaction(_)) {
            pacing::record_latency(took);
        }
        let nanos = took.as_nanos() as u64;
        let execution = Execution {
            parsed,
            kind: kind.label(),
            full_scans: &work.full_scans,
            plan: plan.as_deref().filter(|_| is_query),
            database: &ctx.database,
            user: &ctx.user,
            account: &ctx.users.account,
            catalog: &ctx.engine.catalog,
            totals: Totals {
                count: 1,
                errors: outcome.is_none().into(),
                warnings: ctx.warnings.count_u16().into(),
                nanos,
                min_nanos: nanos,
                max_nanos: nanos,
                planning_nanos: ctx.planning_nanos.load(Ordering::Relaxed),
                affected_rows: outcome.map_or(0, |outcome| outcome.affected),
                result_rows: outcome.and_then(|outcome| outcome.rows_sent).unwrap_or(0),
                examined_rows: work.rows_read,
                lock_nanos: ctx.take_lock_wait_nanos(),
                sorted_rows: work.sorted_rows,
                sort_merges: work.sort_merges,
                spills: work.has_spilled.into(),
                last_ms: ctx.statement.now.as_millisecond() as u64 + nanos / 1_000_000,
            },
        };
        recorder.record(&ctx.engine.summary, &execution);
        if slow_log::observe(ctx, &execution, &params) {
            counters.increment(Counter::Slow_queries);
        }
    }

    async fn work(&mut self, work: StatementWork<'_>, sink: &mut dyn ResultSink) -> Result<StatementOutcome> {
        // A killed connection must not run any further statement, even one too short to check for
        // interruption.
        self.ctx.statement.check()?;
        match &work {
            StatementWork::Parsed(parsed, _) if changes_own_password(&self.ctx, &parsed.statement) => {
                self.refresh_privileges()?;
            }
            _ => self.check_command_allowed()?,
        }
        let result = match work {
            StatementWork::Parsed(parsed, params) => self.dispatch(parsed, params, sink).await,
            StatementWork::Prepared(query, plan, params) => {
                statement::run_prepared(&mut self.ctx, query, plan, params, sink).await
            }
        };
        if let Some(commit_ts) = self.ctx.txn.last_commit.get_mut().take()
            && self.ctx.engine.globals.flag(SEMI_SYNC_ENABLED)
            && self.ctx.job_origin.is_client()
            && result.is_ok()
        {
            wait_for_replica(&mut self.ctx, commit_ts).boxed().await?;
        }
        result
    }

    async fn conclude(
        &mut self,
        result: Result<StatementOutcome>,
        more_results: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<()> {
        let outcome = match result {
            Ok(outcome) => outcome,
            Err(error) => {
                self.ctx.row_count = -1;
                self.ctx.warnings.fail(&error);
                return Err(error);
            }
        };
        match outcome.rows_sent {
            Some(rows) => {
                self.ctx.row_count = -1;
                self.ctx.found_rows = outcome.found_rows.unwrap_or(rows);
            }
            None => self.ctx.row_count = outcome.affected as i64,
        }
        let session = self.status();
        sink.finish(OkInfo {
            affected_rows: outcome.affected,
            last_insert_id: outcome.last_insert_id,
            warnings: self.ctx.warnings.count_u16(),
            info: outcome.info,
            session,
            more_results,
            // The packet that ends a result set may have no room for them.
            changes: match outcome.rows_sent {
                Some(_) => Vec::new(),
                None => self.take_changes(),
            },
        })
        .await
    }

    /// Runs a statement without the setup and accounting of `execute`, as part of another statement.
    pub async fn dispatch(
        &mut self,
        parsed: &ParsedStatement,
        params: &[Datum],
        sink: &mut dyn ResultSink,
    ) -> Result<StatementOutcome> {
        if crate::system_dump::skip(&mut self.ctx, &parsed.statement)? {
            return Ok(StatementOutcome::default());
        }
        if !statement_log::is_audited(&parsed.statement) {
            return self.run_one(parsed, params, sink).await;
        }
        let result = Box::pin(self.run_one(parsed, params, sink)).await;
        statement_log::audit(&self.ctx, parsed, &result);
        result
    }

    async fn run_one(
        &mut self,
        parsed: &ParsedStatement,
        params: &[Datum],
        sink: &mut dyn ResultSink,
    ) -> Result<StatementOutcome> {
        match &parsed.statement {
            Statement::Prepare { name, source } => {
                let text = match source {
                    PrepareSource::Text(text) => text.clone(),
                    PrepareSource::Variable(variable) => self.ctx.user_variable_text(variable),
                };
                self.prepare_named(name, &text).await
            }
            Statement::Execute { name, using } => Box::pin(self.execute_named(name, using, sink)).await,
            Statement::Deallocate { name } => self.deallocate(name),
            Statement::Call(call) => self.run_call(call, params, &[], sink).await,
            Statement::Signal(_) | Statement::GetDiagnostics(_) => self.run_condition_statement(parsed).await,
            Statement::Show(_)
            | Statement::Admin(_)
            | Statement::Replica(_)
            | Statement::BinaryLog(_)
            | Statement::Ddl(_)
                if parsed.params > 0 =>
            {
                self.ctx.bound_params = params.to_vec();
                let result = Box::pin(Session::run_in_context(&mut self.ctx, parsed, params, sink)).await;
                self.ctx.bound_params.clear();
                result
            }
            _ => Session::run_in_context(&mut self.ctx, parsed, params, sink).await,
        }
    }

    /// Runs a statement that needs only the session's context, which is all that a trigger or function has.
    pub async fn run_in_context(
        ctx: &mut SessionContext,
        parsed: &ParsedStatement,
        params: &[Datum],
        sink: &mut dyn ResultSink,
    ) -> Result<StatementOutcome> {
        // The futures of rare statement types are boxed, so that they do not enlarge the future of every
        // statement.
        match &parsed.statement {
            Statement::Query(query) => bulk_copy::run_or_copy(ctx, query, params, sink).await,
            Statement::QueryInto { query, variables } => {
                statement::run_query_into(ctx, query, params, variables).await
            }
            Statement::LoadData(load) => Box::pin(load::load_data(ctx, load, sink)).await,
            Statement::ImportInto(import) => import_into(ctx, import, sink).boxed().await,
            Statement::Batch(batch) => script_job::run_batch(ctx, parsed, batch, sink).boxed().await,
            Statement::CancelImport(id) => Box::pin(cancel_import(ctx, *id)).await,
            Statement::Explain(it) if it.is_of_load() => load::explain_load(ctx, it, sink).boxed().await,
            Statement::Explain(explain) => Box::pin(explain::explain(ctx, explain, params, sink)).await,
            Statement::Binding(binding) => Box::pin(binding::binding(ctx, binding, sink)).await,
            Statement::RecommendIndex(text) => Box::pin(recommend::recommend(ctx, text, sink)).await,
            Statement::Ddl(ddl) => {
                if let Ddl::Truncate(table) = &**ddl
                    && let Some(table) = server_control::resettable_table(ctx, table)
                {
                    return server_control::reset_table(ctx, table).boxed().await;
                }
                if let Ddl::Program(program) = &**ddl
                    && let Some(note) = crate::schema_change::nothing_to_drop(ctx, program)
                {
                    ctx.txn.commit().await?;
                    ctx.warnings.note(&note);
                    return Ok(StatementOutcome::default());
                }
                // Temporary tables are not part of the shared schema, so their DDL causes no implicit commit.
                if !ddl.is_temporary() {
                    ctx.check_writable()?;
                    ctx.txn.commit().await?;
                }
                bulk_copy::change_or_copy(ctx, ddl, sink).boxed().await
            }
            Statement::Backup(statement) => {
                ctx.txn.commit().await?;
                run_backup_or_restore(ctx, statement, sink).boxed().await
            }
            Statement::BackupLogs(statement) => run_backup_logs(ctx, statement, sink).boxed().await,
            Statement::Export(export) => run_export(ctx, export, sink).boxed().await,
            Statement::Show(show) => show::run(ctx, show, sink).await,
            Statement::Admin(it) => Box::pin(admin::run(ctx, it, Arc::new(InternalSessions), sink)).await,
            Statement::Set(items) => Box::pin(set::run_set(ctx, items, params)).await,
            Statement::Transaction(statement) => Session::transaction(ctx, statement).await,
            Statement::Prepare { .. }
            | Statement::Execute { .. }
            | Statement::Deallocate { .. }
            | Statement::Call(_)
            | Statement::Signal(_)
            | Statement::GetDiagnostics(_) => {
                Err(Error::bug("a statement that needs a session ran without one"))
            }
            Statement::Use(name) => ctx.use_database(name).map(|()| StatementOutcome::default()),
            Statement::Kill {
                connection_id,
                query_only,
            } => kill(ctx, connection_id, *query_only, params).boxed().await,
            Statement::Do(expressions) => {
                for expression in expressions {
                    Box::pin(evaluate(ctx, expression, params)).await?;
                }
                Ok(StatementOutcome::default())
            }
            Statement::Account(statement) => {
                ctx.check_writable()?;
                ctx.txn.commit().await?;
                let outcome = Box::pin(accounts::run_account(ctx, statement)).await?;
                binary_log::warn_about_account_change(ctx);
                Ok(outcome)
            }
            Statement::Flush(targets) => server_control::flush(ctx, targets).boxed().await,
            Statement::Replica(it) => replica::run(ctx, it, sink).boxed().await,
            Statement::BinaryLog(it) => binary_log::run(ctx, it, params, sink).boxed().await,
            Statement::Shutdown => server_control::shut_down(ctx),
            Statement::FlushWithReadLock(tables) => Box::pin(lock_tables::flush(ctx, tables))
                .await
                .map(|()| StatementOutcome::default()),
            Statement::FlushStatistics(of, cluster) => Box::pin(analyze::flush(ctx, of, *cluster)).await,
            Statement::Unreadable(error) => Err(error.clone()),
            Statement::LockTables(tables) => Box::pin(lock_tables::lock_tables(ctx, tables))
                .await
                .map(|()| StatementOutcome::default()),
            Statement::UnlockTables => Box::pin(lock_tables::unlock_tables(ctx))
                .await
                .map(|()| StatementOutcome::default()),
            Statement::ReloadTls => server_control::reload_tls(ctx),
            Statement::Maintain {
                kind,
                tables,
                partitions,
            } => Box::pin(admin::maintain(ctx, kind, tables, partitions, sink)).await,
            Statement::Statistics { change, tables } => {
                Box::pin(analyze::change_statistics(ctx, *change, tables)).await
            }
        }
    }

    async fn transaction(
        ctx: &mut SessionContext,
        statement: &TransactionStatement,
    ) -> Result<StatementOutcome> {
        match statement {
            TransactionStatement::Begin {
                read_only,
                consistent_snapshot,
                pessimistic,
            } => {
                if ctx.table_locks.hold() {
                    ctx.txn.commit_open().await?;
                    Box::pin(lock_tables::unlock(ctx, false)).await?;
                }
                ctx.txn
                    .begin(&ctx.vars, *read_only, *consistent_snapshot, *pessimistic)
                    .await?;
            }
            TransactionStatement::Commit(completion) => {
                let ended = ctx.txn.characteristics();
                ctx.txn.commit().await?;
                ctx.purge_own().await;
                return Session::complete(ctx, *completion, ended).await;
            }
            TransactionStatement::Rollback(completion) => {
                let ended = ctx.txn.characteristics();
                ctx.txn.rollback().await?;
                ctx.purge_own().await;
                return Session::complete(ctx, *completion, ended).await;
            }
            TransactionStatement::Savepoint(name) => ctx.txn.savepoint(&ctx.vars, name)?,
            TransactionStatement::RollbackTo(name) => ctx.txn.rollback_to(name).await?,
            TransactionStatement::ReleaseSavepoint(name) => ctx.txn.release_savepoint(name)?,
        }
        Ok(StatementOutcome::default())
    }

    /// Applies the CHAIN or RELEASE option after COMMIT or ROLLBACK: starts a transaction with the
    /// characteristics of the one that `ended`, or closes the connection.
    async fn complete(
        ctx: &mut SessionContext,
        said: Completion,
        ended: Characteristics,
    ) -> Result<StatementOutcome> {
        let unsaid = ctx.vars.completion;
        ctx.txn.forget_next();
        if said.chain.or(unsaid.chain) == Some(true) {
            ctx.txn.set_next(ended);
            ctx.txn.begin(&ctx.vars, None, false, None).await?;
        } else if said.release.or(unsaid.release) == Some(true)
            && let Some(entry) = ctx.engine.registry.get(ctx.connection_id)
        {
            entry.kill();
        }
        Ok(StatementOutcome::default())
    }
}
