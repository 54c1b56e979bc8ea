//! The per-connection state that is available to statements, including the means to interrupt a statement.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use ilmenite_alter::JobOrigin;
use ilmenite_auth::quote::authorization;
use ilmenite_auth::{TlsClient, UserPrivileges};
use ilmenite_base::memory::MemoryTracker;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{SchemaView, TableRef, TriggerInfo};
use ilmenite_error::{Error, Result, Warnings};
use ilmenite_executor::{Row, Settings, StatementContext, StatementEnv, VirtualFilter, VirtualRows};
use ilmenite_expr::{StoredFunctionCall, UserNames, UserVariable};
use ilmenite_parser::{LexMode, ParsedStatement, TableName};
use ilmenite_plan::{Privilege, PrivilegeChecker, VirtualTable, virtual_schema};
use ilmenite_types::{Collation, Datum};
use ilmenite_vars::{Scope, SessionVars};

use crate::node_services::NodeServices;
use crate::program_state::{ProgramState, ResultUse};
use crate::sequences::SessionSequences;
use crate::summary::recorder::DigestedPlan;
use crate::table_locks::held::TableLocks;
use crate::temporary_tables::TemporaryTables;
use crate::tracking::UnreportedChanges;
use crate::txn::SessionTxn;

/// The per-connection state that statements can use. Each session owns one.
pub struct SessionContext {
    pub engine: Arc<NodeServices>,
    pub connection_id: u64,
    pub user: String,
    /// The address from which the client connected.
    pub host: String,
    pub database: Option<String>,
    pub vars: SessionVars,
    pub unreported: UnreportedChanges,
    /// The open transaction, if any, and the table definitions that it has pinned with metadata locks.
    pub txn: SessionTxn,
    pub warnings: Warnings,
    pub last_insert_id: u64,
    /// The positions and collations of the current statement's parameters that are known to be binary or in a
    /// character set that needs conversion, in ascending order of position.
    pub param_collations: Vec<(usize, Collation)>,
    /// The parameters of the current statement, if it is a SHOW statement or a schema change.
    pub bound_params: Vec<ilmenite_types::Datum>,
    /// The value of ROW_COUNT(), which is -1 after a statement that returned rows.
    pub row_count: i64,
    /// The value of FOUND_ROWS().
    pub found_rows: u64,
    /// User variables, keyed by lowercase name.
    pub user_vars: HashMap<String, UserVariable>,
    pub privileges: Arc<UserPrivileges>,
    /// The values of USER(), CURRENT_USER() and CURRENT_ROLE().
    pub users: Arc<UserNames>,
    pub sequences: Arc<SessionSequences>,
    pub table_locks: TableLocks,
    pub program_state: ProgramState,
    /// The session's temporary tables.
    pub temp_tables: TemporaryTables,
    /// The schema that replaces the catalog's in a context from [`SessionContext::simulating`].
    pub simulated_schema: Option<Arc<SchemaView>>,
    /// Whether the client set `CLIENT_FOUND_ROWS`, which makes UPDATE report matched rows instead of changed
    /// rows.
    pub client_found_rows: bool,
    /// The origin of the session's DDL jobs. Only a migration's internal session is not a client.
    pub job_origin: JobOrigin,
    /// Whether the session repeats a replication source's statement, which read-only mode does not prevent.
    pub is_replicating: bool,
    /// Whether the session copies the objects of another server for a migration.
    pub is_migrating: bool,
    /// The connection's TLS properties, or `None` if the connection is unencrypted.
    pub tls: Option<TlsClient>,
    pub statement: Arc<StatementContext>,
    /// The plan of the current statement, held until the statement is recorded in the statement summary.
    pub plan: Option<Arc<DigestedPlan>>,
    /// The time spent planning the current statement.
    pub planning_nanos: AtomicU64,
    /// The digest of the next statement to be planned, used to look up its plan binding.
    pub digest: u64,
    /// The connection's memory tracker. It covers both session state, such as variables and prepared
    /// statements, and the running statement.
    pub memory: Arc<MemoryTracker>,
}

fn new_txn(engine: &NodeServices, statement: Arc<StatementContext>, user: &str) -> SessionTxn {
    SessionTxn::new(
        engine.store.clone(),
        (engine.catalog.clone(), engine.followed.clone()),
        engine.written_rows.clone(),
        engine.row_locks.clone(),
        engine.user_locks.clone(),
        (statement, engine.spill_dir.clone()),
        user,
    )
}

impl SessionContext {
    /// Returns the statement's time as SQL sees it, which `SET timestamp` overrides.
    pub fn now(&self) -> jiff::Timestamp {
        let fixed = self
            .vars
            .fixed_timestamp
            .map(|seconds| (seconds * 1e6).round() as i64);
        let fixed = fixed.and_then(|micros| jiff::Timestamp::from_microsecond(micros).ok());
        fixed.unwrap_or(self.statement.now)
    }

    pub fn new(
        engine: Arc<NodeServices>,
        connection_id: u64,
        user: String,
        host: String,
        privileges: UserPrivileges,
    ) -> Self {
        let vars = SessionVars::new(&engine.globals);
        let memory = Arc::new(MemoryTracker::new(connection_id));
        memory.set_quota(vars.mem_quota_query_bytes);
        let statement = Arc::new(StatementContext::new(Arc::from(""), memory.clone()));
        let txn = new_txn(&engine, statement.clone(), &user);
        let users = names(&user, &host, &privileges);
        let privileges = Arc::new(privileges);
        SessionContext {
            users,
            sequences: Arc::new(SessionSequences::new(engine.catalog.clone(), privileges.clone())),
            connection_id,
            user,
            host,
            database: None,
            vars,
            unreported: UnreportedChanges::default(),
            txn,
            warnings: Warnings::default(),
            last_insert_id: 0,
            param_collations: Vec::new(),
            bound_params: Vec::new(),
            row_count: 0,
            found_rows: 0,
            user_vars: HashMap::new(),
            privileges,
            table_locks: TableLocks::default(),
            program_state: ProgramState::default(),
            temp_tables: TemporaryTables::default(),
            simulated_schema: None,
            client_found_rows: false,
            job_origin: JobOrigin::Client,
            is_replicating: false,
            is_migrating: false,
            tls: None,
            plan: None,
            planning_nanos: AtomicU64::new(0),
            digest: 0,
            statement,
            memory,
            engine,
        }
    }

    /// Creates a context for internal use, which has all privileges and needs no login.
    pub fn internal(engine: &Arc<NodeServices>) -> Self {
        let (id, privileges) = (engine.next_connection_id(), UserPrivileges::internal());
        SessionContext::new(engine.clone(), id, "root".into(), "localhost".into(), privileges)
    }

    /// Checks that the session may create an object that runs with the privileges of `definer`. Any account other
    /// than the session's own requires SUPER.
    pub fn check_definer(&self, definer: &ilmenite_catalog::Definer) -> Result<()> {
        match self.privileges.is_definer(definer) || self.privileges.grants.has(Privilege::Super, "", "") {
            true => Ok(()),
            false => Err(Error::specific_access_denied("SUPER")),
        }
    }

    /// Replaces the session's privileges.
    pub fn act_as(&mut self, privileges: UserPrivileges) {
        self.users = names(&self.user, &self.host, &privileges);
        self.privileges = Arc::new(privileges);
        self.sequences.act_as(self.privileges.clone());
    }

    /// Prepares the context for a new statement. `text` is the statement as the client wrote it.
    pub fn begin_statement(&mut self, parsed: &ParsedStatement, text: &Arc<str>) {
        self.digest = parsed.explained_digest.unwrap_or(parsed.digest.hash);
        match parsed.reads_diagnostics {
            true => self.warnings.keep(),
            false => self.warnings.clear(),
        }
        self.warnings
            .configure(self.vars.max_error_count, self.vars.sql_notes);
        self.warnings.warn_all(&parsed.warnings);
        self.memory.set_quota(self.vars.mem_quota_query_bytes);
        self.txn.set_statement(text.clone());
        self.renew_statement(text.clone());
    }

    /// Returns the open transaction with its locks, so that the session can begin another one while that commits.
    pub fn split_off_transaction(&mut self) -> SessionTxn {
        let next = new_txn(&self.engine, self.statement.clone(), &self.user);
        let mut open = std::mem::replace(&mut self.txn, next);
        self.txn.recorder = open.recorder.take();
        open.recorder = self.txn.recorder.as_ref().map(|recorder| recorder.split_off());
        open
    }

    /// Creates a fresh statement context. Protocol commands that are not statements also need one, so that an
    /// interruption of the previous statement does not affect them.
    pub fn renew_statement(&mut self, text: Arc<str>) {
        self.switch_statement(Arc::new(StatementContext::new(text, self.memory.clone())));
    }

    /// Makes `statement` the current statement.
    pub fn switch_statement(&mut self, statement: Arc<StatementContext>) {
        self.statement = statement;
        self.txn.current_statement = self.statement.clone();
        *self.planning_nanos.get_mut() = 0;
    }

    /// Returns the time spent waiting for row and table locks since the previous call.
    #[inline]
    pub fn take_lock_wait_nanos(&self) -> u64 {
        self.txn.row_locks.take_waited_nanos()
    }

    /// Resets the session state to that of a new connection. The transaction must already have ended.
    pub fn reset(&mut self) {
        self.vars = SessionVars::new(&self.engine.globals);
        self.unreported = UnreportedChanges::default();
        self.user_vars.clear();
        self.program_state = ProgramState::default();
        self.sequences.forget();
        self.warnings.clear();
        self.last_insert_id = 0;
        self.row_count = 0;
        self.found_rows = 0;
    }

    /// Releases all locks that the session acquired with GET_LOCK.
    pub async fn release_user_locks(&self) {
        self.engine.user_locks.release_all(self.connection_id).await;
    }

    /// Sets the current database. Fails with error 1049 if the database does not exist, or 1044 if the user
    /// has no access to it.
    pub fn use_database(&mut self, name: &str) -> Result<()> {
        let view = self.schema();
        let found = match view.schema(name) {
            Some(schema) => schema.name.original.clone(),
            None if virtual_schema(name).is_some() => name.to_lowercase(),
            None => return Err(Error::unknown_database(name)),
        };
        if !self.privileges.grants.sees_database(&found) && virtual_schema(&found).is_none() {
            return Err(Error::db_access_denied(&self.user, &self.host, &found));
        }
        self.database = Some(found);
        self.unreported.note_schema();
        Ok(())
    }

    /// Returns the session state that the executor needs to run a statement.
    pub fn statement_env(&self) -> StatementEnv<'_> {
        StatementEnv {
            store: &self.engine.store,
            catalog: &self.engine.catalog,
            tables: &self.engine.table_cache,
            pins: &self.txn,
            virtual_rows: self,
            spill_dir: &self.engine.spill_dir,
            statement: &self.statement,
            batch: self.txn.batch().map(|batch| &**batch),
            settings: Settings {
                connection_id: self.connection_id,
                lock_wait_timeout: self.vars.lock_wait_timeout,
                auto_increment_increment: self.vars.auto_increment_increment,
                auto_increment_offset: self.vars.auto_increment_offset,
                insert_id: self.vars.insert_id,
                // As in MySQL, the limit does not apply inside stored programs.
                select_limit: match self.program_state.call_stack.is_empty()
                    && self.program_state.result_use == ResultUse::Sent
                {
                    true => self.vars.sql_select_limit,
                    false => u64::MAX,
                },
                found_rows: self.client_found_rows,
                foreign_key_checks: self.vars.foreign_key_checks,
                cte_max_recursion_depth: self.vars.cte_max_recursion_depth,
                columns_min_rows: self.vars.columns_min_rows,
                vector_target_recall: self.vars.vector_target_recall,
                executor_concurrency: self.vars.executor_concurrency,
                pushdown: self.vars.pushdown,
            },
        }
    }

    /// Returns the lexer settings for the session's `sql_mode` and client character set.
    pub fn lex_mode(&self) -> LexMode {
        LexMode {
            charset: Some(self.vars.client_charset).filter(|charset| !charset.is_kept()),
            ..LexMode::of_sql_mode(self.vars.sql_mode.0)
        }
    }

    /// Returns the string value of a user variable, or an empty string if the variable is unset or not a
    /// string.
    pub fn user_variable_text(&self, name: &str) -> String {
        match self.user_vars.get(name).map(|variable| &variable.value) {
            Some(Datum::Bytes(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
            _ => String::new(),
        }
    }

    /// Returns the value of the system variable `name` in `scope`, as text.
    pub fn variable(&self, name: &str, scope: Scope) -> Result<Arc<str>> {
        if let Some(computed) = self.computed(name, scope)? {
            return Ok(computed.into());
        }
        self.vars.get(&self.engine.globals, name, scope)
    }

    /// Checks that the user has `privilege`. An empty `table` checks at database level, and an empty
    /// `database` checks at global level.
    pub fn check(&self, privilege: Privilege, database: &str, table: &str) -> Result<()> {
        PrivilegeChecker::check(&*self.privileges, privilege, database, table)
    }

    /// Checks that the statement may write. Fails with error 1792 in a read-only transaction, or 1290 while
    /// the server is read-only.
    ///
    /// Call this after taking the metadata locks on the target tables. Then either this check sees the
    /// read-only setting, or the statement that enables the setting waits for this transaction.
    pub fn check_writable(&self) -> Result<()> {
        if self.is_replicating {
            return Ok(());
        }
        if self.txn.is_read_only() || (!self.txn.in_transaction() && self.vars.transaction_read_only) {
            return Err(Error::read_only_transaction());
        }
        self.privileges
            .check_may_write(self.engine.catalog.view().read_only())
    }

    pub fn is_administrator(&self) -> bool {
        self.privileges.is_administrator()
    }

    /// Returns the current database, or error 1046 if none is selected.
    pub fn current_database(&self) -> Result<&str> {
        self.database.as_deref().ok_or_else(Error::no_database_selected)
    }

    /// Returns the database that qualifies the table name, or else the current database.
    pub fn database_of<'a>(&'a self, table: &'a TableName) -> Result<&'a str> {
        table
            .database
            .as_deref()
            .map_or_else(|| self.current_database(), Ok)
    }
}

/// The tables of `information_schema`, `performance_schema` and `mysql` whose rows are computed. They
/// describe sessions, so a higher crate defines them and passes them to [`NodeServices::open`].
#[boxed_async]
pub trait VirtualTables: Sync {
    fn all(&self) -> Vec<Arc<dyn VirtualTable>>;

    /// Looks up a virtual table by schema and name, ignoring case.
    fn resolve(&self, schema: &str, table: &str) -> Option<Arc<dyn VirtualTable>>;

    /// Returns the rows of `table` that the session may see. It may omit the rows that `filter` rejects.
    async fn rows(
        &self,
        ctx: &SessionContext,
        table: &dyn VirtualTable,
        filter: &VirtualFilter,
    ) -> Result<Vec<Row>>;
}

/// Runs the bodies of triggers and stored functions. The implementation switches to the program's database,
/// SQL mode and privileges, and restores them. It must keep `ctx.statement`.
#[boxed_async]
pub trait StoredPrograms: Send + Sync {
    /// Runs one trigger for one row.
    async fn run_trigger(&self, ctx: &mut SessionContext, firing: TriggerFiring<'_>) -> Result<()>;

    /// Runs a stored function, and returns a value of the type `call.returns`. If the calling statement has
    /// IGNORE, an argument that does not fit its parameter is adjusted with a warning. The arguments and the
    /// result are in that statement's time zone.
    async fn call_function(
        &self,
        ctx: &mut SessionContext,
        call: &StoredFunctionCall,
        arguments: Vec<Datum>,
        caller: &ilmenite_expr::EvalContext,
    ) -> Result<Datum>;
}

/// A trigger and the row for which it fires. The rows have the table's public columns, with TIMESTAMP values
/// in `time_zone`.
pub struct TriggerFiring<'a> {
    /// The time zone with which the firing statement began. A program may have changed the session's since.
    pub time_zone: &'a jiff::tz::TimeZone,
    pub database: &'a str,
    /// The definition that the transaction has pinned.
    pub table: &'a TableRef,
    pub trigger: &'a TriggerInfo,
    pub old: Option<&'a [Datum]>,
    /// The new row. An assigned value must have its column's type, but may be NULL in any column.
    pub new: Option<&'a mut [Datum]>,
    /// For each column of `new`, whether a trigger has assigned it.
    pub assigned: &'a mut [bool],
}

#[boxed_async]
impl VirtualRows for SessionContext {
    async fn rows(&self, table: &Arc<dyn VirtualTable>, filter: &VirtualFilter) -> Result<Vec<Row>> {
        self.engine.virtual_tables.rows(self, &**table, filter).await
    }
}

pub(crate) fn names(user: &str, host: &str, privileges: &UserPrivileges) -> Arc<UserNames> {
    let roles = privileges.roles.iter();
    let roles: Vec<String> = roles.map(|(user, host)| authorization(user, host)).collect();
    Arc::new(UserNames {
        user: format!("{user}@{host}"),
        account: format!("{}@{}", privileges.user, privileges.account_host),
        roles: if roles.is_empty() {
            "NONE".into()
        } else {
            roles.join(",")
        },
    })
}
