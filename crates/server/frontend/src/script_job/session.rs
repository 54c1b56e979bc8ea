//! The session in which a script job runs its statements.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Weak};

use ilmenite_boxed_async::boxed_async;
use ilmenite_ddl::ScriptTask;
use ilmenite_error::{Error, Result};
use ilmenite_parser::{ParsedStatement, Statements};
use ilmenite_script::JobSession;
use ilmenite_session::journal::SavedSession;
use ilmenite_session::statement::DiscardSink;
use ilmenite_session::{NodeServices, SessionContext, SessionEntry};

use crate::Session;

/// Implements `JobHost::run_script`.
pub(crate) async fn run(services: Weak<NodeServices>, task: ScriptTask) -> Result<()> {
    let engine = services.upgrade().ok_or_else(Error::query_interrupted)?;
    ilmenite_script::run(Box::new(InternalSession(Session::internal(&engine))), task).await
}

struct InternalSession(Session);

impl Deref for InternalSession {
    type Target = SessionContext;

    fn deref(&self) -> &SessionContext {
        &self.0.ctx
    }
}

impl DerefMut for InternalSession {
    fn deref_mut(&mut self) -> &mut SessionContext {
        &mut self.0.ctx
    }
}

#[boxed_async]
impl JobSession for InternalSession {
    fn register(&mut self) -> Arc<SessionEntry> {
        let mut entry = SessionEntry::new(self.user.clone(), self.host.clone(), self.memory.clone());
        entry.belongs_to_job = true;
        let entry = Arc::new(entry);
        self.engine.registry.insert(entry.clone(), 0);
        self.0.entry = entry.clone();
        entry
    }

    fn log_in_as(&mut self, saved: &SavedSession) -> Result<()> {
        self.0.log_in_as(saved)
    }

    async fn parse(&self, text: &[u8]) -> Result<Arc<Statements>> {
        self.0.parse(text).await
    }

    async fn run(&mut self, parsed: &ParsedStatement) -> Result<()> {
        self.0.run(parsed, &[], &mut DiscardSink, false).await.map(drop)
    }

    fn begin_internal_statement(&mut self, description: &str) -> Result<()> {
        self.0.begin_internal_statement(description)
    }

    async fn prepare(&mut self, name: &str, text: &str) -> Result<()> {
        self.0.prepare_named(name, text).await.map(drop)
    }

    fn prepared(&self, name: &str) -> Option<&ParsedStatement> {
        self.0.prepared.named(name)
    }

    fn prepared_texts(&self) -> Vec<(String, String)> {
        self.0.prepared.texts()
    }

    async fn close(&mut self) {
        self.0.close().await;
    }
}
