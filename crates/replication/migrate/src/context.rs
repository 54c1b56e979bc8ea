//! The services through which a job's phases reach this server and the source.

use std::sync::Arc;

use ilmenite_alter::JobOrigin;
use ilmenite_auth::UserPrivileges;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_plan::ResultColumn;
use ilmenite_replica::Channel;
use ilmenite_session::{NodeServices, SessionContext};
use ilmenite_types::Datum;

use crate::job::{MigrationJob, MigrationRequest, Submitter, interrupted, refused};
use crate::source_server::SourceServer;

/// The session settings. They are permissive so that all of the source's data is accepted. The job drops
/// only objects that it has just created, so it needs no undo.
const SETTINGS: &str = "SET NAMES utf8mb4, time_zone = '+00:00', \
    sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', foreign_key_checks = 0, autocommit = 1, \
    transaction_isolation = 'REPEATABLE-READ', sql_select_limit = 18446744073709551615, \
    max_execution_time = 0, ilmenite_ddl_async = OFF, ilmenite_ddl_postpone_publish = OFF, \
    ilmenite_ddl_undo_hours = 0, sql_generate_invisible_primary_key = OFF";

/// The whole result of a statement on this server.
#[derive(Default)]
pub struct LocalRows {
    pub columns: Arc<[ResultColumn]>,
    pub rows: Vec<Vec<Datum>>,
}

impl LocalRows {
    /// Returns a value as text, or an empty string if it is NULL or absent.
    pub(crate) fn text(&self, row: usize, column: &str) -> String {
        let is_named = |known: &ResultColumn| known.name.eq_ignore_ascii_case(column);
        let text = self.columns.iter().position(is_named).and_then(|at| {
            let value = self.rows.get(row)?.get(at)?;
            value.to_text(&self.columns[at].field_type)
        });
        String::from_utf8_lossy(&text.unwrap_or_default()).into_owned()
    }
}

/// A SQL session on this server. Dropping it rolls back its transaction and releases its locks.
#[boxed_async]
pub trait LocalSession: Send {
    async fn query(&mut self, sql: &str) -> Result<LocalRows>;

    fn context(&mut self) -> &mut SessionContext;
}

/// Opens internal sessions. The `frontend` crate implements it.
pub trait SessionFactory: Send + Sync + 'static {
    fn open(&self, services: &Arc<NodeServices>) -> Box<dyn LocalSession>;
}

pub(crate) struct JobContext {
    pub services: Arc<NodeServices>,
    pub source: SourceServer,
    pub request: MigrationRequest,
    pub channel: Channel,
    submitter: Submitter,
    sessions: Arc<dyn SessionFactory>,
}

impl JobContext {
    pub(crate) fn new(
        services: &Arc<NodeServices>,
        sessions: &Arc<dyn SessionFactory>,
        job: &MigrationJob,
        url: Option<&str>,
    ) -> Result<JobContext> {
        Ok(JobContext {
            services: services.clone(),
            source: SourceServer::of_job(job, url)?,
            request: job.request.clone(),
            channel: Channel::new(services),
            submitter: job.submitter.clone(),
            sessions: sessions.clone(),
        })
    }

    /// Waits until all nodes know which tables are followed.
    pub(crate) async fn wait_for_nodes(&self) -> Result<()> {
        let mut session = SessionContext::internal(&self.services);
        session.spread_settings().await?;
        match session.warnings.count() {
            0 => Ok(()),
            _ => Err(interrupted("a node of this cluster does not answer")),
        }
    }

    /// Opens a session with the current privileges of the account that created the job.
    pub(crate) async fn session(&self) -> Result<Box<dyn LocalSession>> {
        let Submitter { user, host, roles } = &self.submitter;
        let accounts = self.services.accounts();
        let account = accounts.find(user, host).filter(|account| !account.locked);
        let account = account.ok_or_else(|| {
            refused(format!(
                "the account {user}@{host}, which created the migration, was dropped or locked"
            ))
        })?;
        let mut active = accounts.roles_of(account);
        active.retain(|role| roles.contains(role));
        let mut session = self.sessions.open(&self.services);
        session.query(SETTINGS).await?;
        if self.request.follow {
            session.context().job_origin = JobOrigin::Replication;
        }
        let context = session.context();
        context.is_migrating = true;
        (context.user, context.host) = (user.clone(), host.clone());
        context.act_as(UserPrivileges::new(&accounts, account, host, active));
        Ok(session)
    }
}
