//! Gives migration jobs the internal sessions in which they run SQL on this server.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_alter::JobSettings;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{OkInfo, ResultSink, Row};
use ilmenite_migrate::{LocalRows, LocalSession, SessionFactory};
use ilmenite_plan::ResultColumn;
use ilmenite_session::{NodeServices, SessionContext};

use crate::Session;
use crate::schema_change::job_settings;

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
        let mut rows = CollectedRows::default();
        self.0
            .as_mut()
            .expect(OPEN)
            .execute(sql.as_bytes(), false, &mut rows)
            .await?;
        Ok(rows.0)
    }

    fn context(&mut self) -> &mut SessionContext {
        &mut self.0.as_mut().expect(OPEN).ctx
    }

    fn job_settings(&self) -> Result<JobSettings> {
        job_settings(&self.0.as_ref().expect(OPEN).ctx)
    }
}

impl Drop for InternalSession {
    fn drop(&mut self) {
        if let (Some(mut session), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(async move { session.close().await });
        }
    }
}

#[derive(Default)]
struct CollectedRows(LocalRows);

#[boxed_async]
impl ResultSink for CollectedRows {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        self.0.columns = columns.clone();
        Ok(())
    }

    async fn rows(&mut self, rows: &[Row]) -> Result<()> {
        self.0.rows.extend_from_slice(rows);
        Ok(())
    }

    async fn finish(&mut self, _: OkInfo) -> Result<()> {
        Ok(())
    }

    async fn request_file(&mut self, _: &str) -> Result<()> {
        Err(Error::local_infile_disabled())
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        Err(Error::local_infile_disabled())
    }
}
