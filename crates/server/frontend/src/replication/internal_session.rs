//! Gives migration jobs the internal sessions in which they run SQL on this server.

use std::sync::Arc;

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_migrate::{LocalRows, LocalSession, SessionFactory};
use ilmenite_session::statement::CollectingSink;
use ilmenite_session::{NodeServices, SessionContext};

use crate::Session;

pub(crate) struct InternalSessions;

impl SessionFactory for InternalSessions {
    fn open(&self, services: &Arc<NodeServices>) -> Box<dyn LocalSession> {
        Box::new(InternalSession(Some(Session::internal(services))))
    }
}

/// The session is absent only while it is being dropped.
struct InternalSession(Option<Session>);

const OPEN: &str = "an internal session is open until it is dropped";

#[boxed_async]
impl LocalSession for InternalSession {
    async fn query(&mut self, sql: &str) -> Result<LocalRows> {
        let mut sink = CollectingSink::default();
        self.0
            .as_mut()
            .expect(OPEN)
            .execute(sql.as_bytes(), false, &mut sink)
            .await?;
        Ok(LocalRows {
            columns: sink.columns,
            rows: sink.rows,
        })
    }

    fn context(&mut self) -> &mut SessionContext {
        &mut self.0.as_mut().expect(OPEN).ctx
    }
}

impl Drop for InternalSession {
    fn drop(&mut self) {
        if let (Some(mut session), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(async move { session.close().await });
        }
    }
}
