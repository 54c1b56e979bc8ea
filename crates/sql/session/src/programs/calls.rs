//! Passes a running statement's requests for triggers and stored functions to its session, and serves them.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::Poll;

use futures::FutureExt;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::TableId;
use ilmenite_error::{Error, Result, Warnings};
use ilmenite_executor::{
    ProgramHost, Row, Settings, SharedTransaction, StatementContext, StatementEnv, TriggerCall,
    VirtualFilter, VirtualRows,
};
use ilmenite_expr::{EvalContext, FunctionFuture, StoredFunctionCall, StoredFunctions};
use ilmenite_plan::VirtualTable;
use ilmenite_types::{Collation, Datum};
use parking_lot::Mutex;
use tokio::sync::oneshot::{self, Sender};

use super::{StoredPrograms, TriggerFiring};
use crate::context::SessionContext;
use crate::node_services::NodeServices;
use crate::statement::RunVariables;
use crate::summary::recorder::DigestedPlan;
use crate::txn::nesting::SharedPins;

/// A request and the channel for its result. A request that fails gets no reply, because its error ends the
/// statement. Neither IGNORE nor a subquery whose result is unused can therefore hide that error.
enum Request {
    Triggers(TriggerCall, Sender<TriggerCall>),
    Function(Arc<StoredFunctionCall>, Vec<Datum>, Sender<Result<Datum>>),
    VirtualRows(Arc<dyn VirtualTable>, VirtualFilter, Sender<Vec<Row>>),
}

/// Everything that a statement with stored programs uses while its session is busy with those programs.
pub(crate) struct ProgramCalls {
    engine: Arc<NodeServices>,
    statement: Arc<StatementContext>,
    settings: Settings,
    batch: Option<Arc<ilmenite_executor::BackfillBatch>>,
    pins: SharedPins,
    transaction: Arc<SharedTransaction>,
    /// The tables that the statement reads or writes.
    tables: Arc<[TableId]>,
    /// The requests for which the statement is waiting.
    requests: Mutex<VecDeque<Request>>,
}

impl ProgramCalls {
    pub(crate) fn new(
        ctx: &SessionContext,
        transaction: Arc<SharedTransaction>,
        tables: Arc<[TableId]>,
    ) -> Arc<Self> {
        Arc::new(ProgramCalls {
            engine: ctx.engine.clone(),
            statement: ctx.statement.clone(),
            settings: ctx.statement_env().settings,
            batch: ctx.txn.batch().cloned(),
            pins: ctx.txn.shared_pins(),
            transaction,
            tables,
            requests: Mutex::default(),
        })
    }

    pub(crate) fn env(&self) -> StatementEnv<'_> {
        StatementEnv {
            store: &self.engine.store,
            catalog: &self.engine.catalog,
            tables: &self.engine.table_cache,
            pins: &self.pins,
            virtual_rows: self,
            spill_dir: &self.engine.spill_dir,
            statement: &self.statement,
            settings: self.settings,
            batch: self.batch.as_deref(),
        }
    }

    /// Runs `statement`, and serves its requests whenever it waits. A program always runs to its end, even if
    /// the statement is interrupted, because it has session state to restore.
    pub(crate) async fn drive<T>(
        &self,
        ctx: &mut SessionContext,
        eval: &EvalContext,
        variables: &RunVariables,
        statement: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut statement = std::pin::pin!(without_panic(statement));
        self.requests.lock().clear();
        let mut postponed = None;
        loop {
            let next = poll_fn(|cx| match statement.as_mut().poll(cx) {
                Poll::Ready(result) => Poll::Ready(ControlFlow::Break(result)),
                Poll::Pending => match self.requests.lock().pop_front() {
                    Some(request) => Poll::Ready(ControlFlow::Continue(request)),
                    None => Poll::Pending,
                },
            });
            let next = next.await;
            if let Some(error) = postponed {
                return Err(error);
            }
            let request = match next {
                ControlFlow::Break(result) => return result,
                ControlFlow::Continue(request) => request,
            };
            variables.exchange(ctx);
            let was_strict = ctx.program_state.has_strict_caller;
            ctx.program_state.has_strict_caller |= eval.is_strict();
            let served = self.serve(ctx, eval, request).await;
            ctx.program_state.has_strict_caller = was_strict;
            variables.exchange(ctx);
            postponed = served?;
        }
    }

    /// Serves one request. A reply is dropped if the operator that asked for it no longer waits. Returns a
    /// postponed error, with which the statement must end before it runs another program.
    async fn serve(
        &self,
        ctx: &mut SessionContext,
        eval: &EvalContext,
        request: Request,
    ) -> Result<Option<Error>> {
        match request {
            Request::VirtualRows(table, filter, reply) => {
                drop(reply.send(without_panic(ctx.rows(&table, &filter)).await?));
            }
            Request::Function(call, arguments, reply) => {
                let (runner, outer) = self.enter(ctx)?;
                let result = without_panic(runner.call_function(ctx, &call, arguments, eval)).await;
                match self.leave(ctx, eval, outer, result, true) {
                    // SELECT … INTO must still deliver the values before the failed one.
                    Err(error) if !ctx.program_state.frame.into_targets.is_empty() => {
                        drop(reply.send(Err(error.clone())));
                        return Ok(Some(error));
                    }
                    result => drop(reply.send(Ok(result?))),
                }
            }
            Request::Triggers(mut call, reply) => {
                for trigger in call.table.triggers_for(call.timing, call.event) {
                    let firing = TriggerFiring {
                        time_zone: &eval.time_zone,
                        database: &call.database,
                        table: &call.table,
                        trigger,
                        old: call.old.as_deref(),
                        new: call.new.as_deref_mut(),
                        assigned: &mut call.assigned,
                    };
                    let (runner, outer) = self.enter(ctx)?;
                    let result = without_panic(runner.run_trigger(ctx, firing)).await;
                    self.leave(ctx, eval, outer, result, false)?;
                }
                drop(reply.send(call));
            }
        }
        Ok(None)
    }

    /// Prepares the session for a program.
    fn enter(&self, ctx: &mut SessionContext) -> Result<(&dyn StoredPrograms, OuterState)> {
        let missing = || Error::bug("the node has no interpreter for triggers and stored functions");
        let runner = self.engine.programs.get().ok_or_else(missing)?;
        ctx.txn.enter_program(&self.transaction, self.tables.clone())?;
        Ok((&**runner, OuterState::take(ctx)))
    }

    /// Restores the session after a program. As in MySQL, the statement gets the program's remaining warnings
    /// only after an error, or if `keeps_warnings` is set for a function.
    fn leave<T>(
        &self,
        ctx: &mut SessionContext,
        eval: &EvalContext,
        outer: OuterState,
        result: Result<T>,
        keeps_warnings: bool,
    ) -> Result<T> {
        let warnings = outer.restore(ctx);
        for warning in warnings.kept() {
            match &result {
                // These follow the statement's own warnings. The error is recorded when the statement ends.
                Err(error) if !warning.is_error(error) => eval.warnings.add(warning.clone()),
                // The expression may be evaluated again, which would discard them from `eval`.
                Ok(_) if keeps_warnings => ctx.warnings.add(warning.clone()),
                _ => {}
            }
        }
        ctx.txn.leave_program(&self.transaction)?;
        result
    }

    async fn request<T>(&self, request: impl FnOnce(Sender<T>) -> Request) -> Result<T> {
        let (reply, result) = oneshot::channel();
        self.requests.lock().push_back(request(reply));
        let abandoned = |_| Error::bug("a statement continued after its stored program had failed");
        result.await.map_err(abandoned)
    }
}

/// Turns a panic into an error, so that the session takes its transaction back and undoes the statement.
async fn without_panic<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let result = AssertUnwindSafe(work).catch_unwind().await;
    result.unwrap_or_else(|_| {
        Err(Error::bug(
            "internal error in a statement with a trigger or stored function",
        ))
    })
}

#[boxed_async]
impl ProgramHost for ProgramCalls {
    fn transaction(&self) -> &SharedTransaction {
        &self.transaction
    }

    async fn fire(&self, call: TriggerCall) -> Result<TriggerCall> {
        self.request(|reply| Request::Triggers(call, reply)).await
    }
}

impl StoredFunctions for ProgramCalls {
    fn call(self: Arc<Self>, call: Arc<StoredFunctionCall>, arguments: Vec<Datum>) -> FunctionFuture {
        Box::pin(async move {
            self.request(|reply| Request::Function(call, arguments, reply))
                .await?
        })
    }
}

#[boxed_async]
impl VirtualRows for ProgramCalls {
    async fn rows(&self, table: &Arc<dyn VirtualTable>, filter: &VirtualFilter) -> Result<Vec<Row>> {
        self.request(|reply| Request::VirtualRows(table.clone(), filter.clone(), reply))
            .await
    }
}

/// The session state of a statement, which its programs must not change.
struct OuterState {
    warnings: Warnings,
    last_insert_id: u64,
    found_rows: u64,
    insert_id: Option<u64>,
    plan: Option<Arc<DigestedPlan>>,
    digest: u64,
    param_collations: Vec<(usize, Collation)>,
}

impl OuterState {
    fn take(ctx: &mut SessionContext) -> Self {
        let mut warnings = Warnings::default();
        warnings.configure(ctx.vars.max_error_count, ctx.vars.sql_notes);
        let insert_id = ctx.vars.insert_id;
        if insert_id.is_some() {
            ctx.vars.set_by_name("insert_id", "0");
        }
        OuterState {
            warnings: std::mem::replace(&mut ctx.warnings, warnings),
            last_insert_id: ctx.last_insert_id,
            found_rows: ctx.found_rows,
            insert_id,
            plan: ctx.plan.take(),
            digest: ctx.digest,
            param_collations: std::mem::take(&mut ctx.param_collations),
        }
    }

    /// Restores the state, and returns the program's diagnostics.
    fn restore(self, ctx: &mut SessionContext) -> Warnings {
        if let Some(id) = self.insert_id {
            ctx.vars.set_by_name("insert_id", &id.to_string());
        }
        ctx.last_insert_id = self.last_insert_id;
        // As in MySQL, ROW_COUNT() is not restored. It shows after a procedure's SET or IF, which leave it alone.
        ctx.found_rows = self.found_rows;
        (ctx.plan, ctx.digest, ctx.param_collations) = (self.plan, self.digest, self.param_collations);
        std::mem::replace(&mut ctx.warnings, self.warnings)
    }
}
