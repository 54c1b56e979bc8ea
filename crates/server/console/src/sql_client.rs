//! Runs the console's statements in a short-lived SQL session of the logged-in account, so the usual
//! privilege checks apply.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ilmenite_auth::{Login, TlsClient};
use ilmenite_base::lanes::Lanes;
use ilmenite_error::{Error, Result};
use ilmenite_frontend::{ConnectionInfo, Session};
use ilmenite_plan::Privilege;
use ilmenite_session::{FollowedState, NodeServices};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::result_set::ResultSet;

/// The maximum number of batches of SQL statements that the console runs concurrently, which limits its load
/// on the server.
const SLOTS: usize = 8;
/// The maximum number of batches that one user may run concurrently, so that one user cannot lock the others
/// out.
const SLOTS_PER_USER: usize = SLOTS / 2;
/// The maximum time for which a batch of statements waits when the concurrency limit has been reached.
const SLOT_TIMEOUT: Duration = Duration::from_secs(10);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(20);
/// MySQL's id for utf8mb4_bin.
const COLLATION: u16 = 46;
/// The settings of the console's SQL sessions. The time zone is UTC, because the browser converts times for
/// display. Schema changes are asynchronous, so they return their job id immediately.
const SETTINGS: &str =
    "SET time_zone = '+00:00', ilmenite_ddl_async = ON, sql_select_limit = 18446744073709551615";

/// The account that runs a batch, with its current privileges.
pub(crate) struct Account {
    pub user: String,
    pub host: String,
    pub login: Login,
    pub tls: Option<TlsClient>,
}

/// Statements that run in one session. Each has its own result, and an error does not stop later statements.
#[derive(Default, Clone)]
pub(crate) struct QueryBatch {
    pub database: Option<String>,
    /// Assignments for a SET statement that runs first. If it fails, no other statement runs.
    pub settings: Option<String>,
    pub statements: Vec<String>,
    /// The statements that run instead for an account without the PROCESS privilege.
    pub without_process: Option<Vec<String>>,
    pub then: Option<FollowUp>,
}

/// Builds further statements from the results of a batch's first statements.
pub(crate) type FollowUp = Arc<dyn Fn(&[Result<ResultSet>]) -> Vec<String> + Send + Sync>;

impl QueryBatch {
    pub(crate) fn of<const N: usize>(statements: [String; N]) -> QueryBatch {
        QueryBatch {
            statements: statements.into(),
            ..QueryBatch::default()
        }
    }

    /// Builds a batch whose statements depend on whether the account has the PROCESS privilege.
    pub(crate) fn by_process<const N: usize>(statements: impl Fn(bool) -> [String; N]) -> QueryBatch {
        QueryBatch {
            without_process: Some(statements(false).into()),
            ..QueryBatch::of(statements(true))
        }
    }
}

/// The results of a batch in statement order, and the account's relevant privileges.
pub(crate) struct BatchResults {
    pub results: Vec<Result<ResultSet>>,
    pub has_super_privilege: bool,
    /// Whether the account may see other users' activity.
    pub has_process_privilege: bool,
    /// The tables that follow a replication source, which any account may know of the tables that it can see.
    pub followed: Arc<FollowedState>,
}

pub(crate) struct SqlClient {
    pub engine: Arc<NodeServices>,
    lanes: Lanes,
    slots: Arc<Semaphore>,
    /// The semaphores that limit each user's concurrent batches, for the users that currently have a batch
    /// running or waiting.
    user_slots: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl SqlClient {
    pub(crate) fn new(engine: Arc<NodeServices>, lanes: Lanes) -> SqlClient {
        SqlClient {
            engine,
            lanes,
            slots: Arc::new(Semaphore::new(SLOTS)),
            user_slots: Mutex::default(),
        }
    }

    fn slots_of(&self, user: &str) -> Arc<Semaphore> {
        let mut all = self.user_slots.lock();
        all.retain(|_, slots| slots.strong_count() > 0);
        all.get(user).and_then(Weak::upgrade).unwrap_or_else(|| {
            let slots = Arc::new(Semaphore::new(SLOTS_PER_USER));
            all.insert(user.to_owned(), Arc::downgrade(&slots));
            slots
        })
    }

    /// Runs a batch of statements. Fails if the account cannot open a session, or if the wait for the
    /// concurrency limit times out.
    pub(crate) async fn execute(&self, account: Account, batch: QueryBatch) -> Result<BatchResults> {
        let own = self.slots_of(&account.user);
        let slot = async {
            own.acquire_owned()
                .await
                .ok()
                .zip(self.slots.clone().acquire_owned().await.ok())
        };
        let Ok(Some(slot)) = tokio::time::timeout(SLOT_TIMEOUT, slot).await else {
            return Err(Error::too_many_connections());
        };
        let engine = self.engine.clone();
        // The batch runs in its own task, so it finishes even if the HTTP client disconnects.
        let work = async move {
            let results = run(&engine, account, batch).await;
            drop(slot);
            results
        };
        let work = self.lanes.short.spawn(self.lanes.clone().run(work));
        work.await.map_err(|e| Error::bug(e.to_string()))?
    }
}

async fn run(engine: &Arc<NodeServices>, account: Account, batch: QueryBatch) -> Result<BatchResults> {
    let info = ConnectionInfo {
        id: engine.next_connection_id(),
        user: account.user,
        host: account.host,
        account: account.login,
        database: batch.database.clone(),
        collation: COLLATION,
        found_rows: false,
        interactive: false,
        attributes: vec![("program_name".into(), "ilmenite console".into())],
        tls: account.tls,
        changes_expired_password: false,
    };
    let mut session = Session::open(engine, info).await?;
    session.leave_uncounted();
    let result = execute_all(engine, &mut session, batch).await;
    session.close().await;
    result
}

async fn execute_all(
    engine: &NodeServices,
    session: &mut Session,
    batch: QueryBatch,
) -> Result<BatchResults> {
    let settings = batch
        .settings
        .map_or(SETTINGS.to_owned(), |more| format!("{SETTINGS}, {more}"));
    session
        .execute(settings.as_bytes(), false, &mut ResultSet::default())
        .await?;
    let mut results = Vec::new();
    let restricted = batch.without_process.filter(|_| !session.may(Privilege::Process));
    for statement in &restricted.unwrap_or(batch.statements) {
        results.push(execute_with_timeout(engine, session, statement).await);
    }
    for statement in batch.then.map(|then| then(&results)).unwrap_or_default() {
        results.push(execute_with_timeout(engine, session, &statement).await);
    }
    Ok(BatchResults {
        results,
        has_super_privilege: session.may(Privilege::Super),
        has_process_privilege: session.may(Privilege::Process),
        followed: engine.followed.clone(),
    })
}

/// Runs one statement. After `STATEMENT_TIMEOUT`, the statement is treated as if its client had disconnected.
async fn execute_with_timeout(
    engine: &NodeServices,
    session: &mut Session,
    statement: &str,
) -> Result<ResultSet> {
    let id = session.id();
    let mut execution = std::pin::pin!(async {
        let mut rows = ResultSet::default();
        session.execute(statement.as_bytes(), false, &mut rows).await?;
        Ok(rows)
    });
    tokio::select! {
        result = &mut execution => return result,
        () = tokio::time::sleep(STATEMENT_TIMEOUT) => engine.client_gone(id),
    }
    execution.await
}
