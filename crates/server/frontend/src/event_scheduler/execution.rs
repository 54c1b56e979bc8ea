//! Runs one occurrence of an event in a session of its own, and ends an event that has no more occurrences.

use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ilmenite_alter::{DdlStatement, ProgramAction, ProgramChange};
use ilmenite_auth::UserPrivileges;
use ilmenite_base::metrics::{IntCounterVec, IntGauge, counters, gauge};
use ilmenite_catalog::{EventInfo, Name};
use ilmenite_error::Result;
use ilmenite_session::{NodeServices, SessionContext, SessionEntry};
use tokio_util::sync::CancellationToken;

use crate::Session;
use crate::schema_change::submit_and_wait;

/// The delay before the scheduler tries again to end an event.
const RETRY_DELAY: Duration = Duration::from_secs(10);

static EXECUTIONS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "ilmenite_event_executions_total",
        "Finished executions of events, by outcome: succeeded or failed.",
        &["outcome"],
    )
});
static RUNNING: LazyLock<IntGauge> =
    LazyLock::new(|| gauge("ilmenite_event_running", "Events that are running on this node."));

pub(super) struct ScheduledEvent {
    pub engine: Arc<NodeServices>,
    pub database: Name,
    pub event: Arc<EventInfo>,
    /// Cancelled when the node shuts down.
    pub stop: CancellationToken,
}

impl ScheduledEvent {
    fn name(&self) -> String {
        format!("{}.{}", self.database, self.event.name)
    }

    /// Runs the event's body. No client waits for it, so an error is logged and counted.
    pub(super) async fn execute(self) {
        RUNNING.inc();
        let mut session = self.session();
        let entry = session.entry.clone();
        let result = {
            let mut body = pin!(self.run_body(&mut session));
            match self.stop.run_until_cancelled(&mut body).await {
                Some(result) => result,
                None => {
                    entry.kill();
                    body.await
                }
            }
        };
        session.close().await;
        RUNNING.dec();
        let outcome = if result.is_ok() { "succeeded" } else { "failed" };
        EXECUTIONS.with_label_values(&[outcome]).inc();
        if let Err(error) = result {
            tracing::warn!(event = self.name(), code = error.code, "an event failed");
            // The message can contain row values.
            tracing::debug!(
                event = self.name(),
                error = error.message,
                "the error of an event"
            );
        }
    }

    /// Opens a session that the process list shows under the definer's name. It has no privileges until
    /// `run_event` has found the definer's account.
    fn session(&self) -> Session {
        let (mut session, definer) = (Session::internal(&self.engine), &self.event.context.definer);
        // An event is application load, so the statement summary and the slow query log include it.
        session.recorder = Some(Default::default());
        let ctx = &mut session.ctx;
        (ctx.user, ctx.host) = (definer.user.clone(), definer.host.clone());
        ctx.act_as(UserPrivileges::none());
        ctx.database = Some(self.database.original.clone());
        ctx.vars.set_by_name("time_zone", &self.event.time_zone);
        ctx.vars.set_by_name("autocommit", "ON");
        // The body's next statement may depend on the result of a schema change.
        ctx.vars.set_by_name("ilmenite_ddl_async", "OFF");
        let entry = SessionEntry::new(ctx.user.clone(), ctx.host.clone(), ctx.memory.clone());
        session.entry = Arc::new(entry);
        self.engine.registry.insert(session.entry.clone(), 0);
        session
    }

    async fn run_body(&self, session: &mut Session) -> Result<()> {
        session.run_event(&self.database.original, &self.event).await?;
        // As in MySQL, a transaction that the body leaves open is committed.
        session.ctx.txn.commit().await
    }

    /// Drops the event, or disables it if it has ON COMPLETION PRESERVE.
    pub(super) async fn complete(self) {
        let mut ctx = SessionContext::internal(&self.engine);
        ctx.renew_statement(format!("/* the event {} has completed */", self.name()).into());
        let statement = DdlStatement::Program(Box::new(ProgramChange {
            schema: self.database.clone(),
            action: ProgramAction::CompleteEvent {
                name: self.event.name.clone(),
                revision: self.event.revision,
            },
        }));
        let completing = async {
            if let Err(error) = submit_and_wait(&mut ctx, statement).await {
                tracing::warn!(event = self.name(), %error, "cannot end a completed event; will retry");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        self.stop.run_until_cancelled(completing).await;
    }
}
