//! The session of one client connection, which parses SQL text, runs it and produces the results.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_auth::{Login, TlsClient, UserPrivileges, wildcard};
use ilmenite_base::memory::MemoryTracker;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{LONG_BYTES, ResultSink, SessionChange, SessionStatus, SpillDir, compute_detached};
use ilmenite_expr::{Coercibility, SqlMode};
use ilmenite_infoschema::default_text;
use ilmenite_parser::{Statement, Statements, Template};
use ilmenite_plan::{Privilege, ResultColumn};
use ilmenite_session::journal::SavedSession;
use ilmenite_session::statement::DiscardSink;
use ilmenite_session::summary::Recorder;
use ilmenite_session::{Counter, NodeServices, SessionContext, SessionEntry, StatusCounters, first_roles};
use ilmenite_types::{Charset, Collation};
use ilmenite_vars::check_client_charset;
use tokio_util::sync::CancellationToken;

use crate::accounts::roles::reset_roles;
use crate::dispatch::StatementWork;
use crate::lock_tables::{abandon, unlock};
use crate::prepared::{PreparedStatements, plan_bytes};
use crate::template_plan_cache::{CachedTemplate, TemplatePlanCache};

/// The properties of an authenticated client, collected during the handshake.
pub struct ConnectionInfo {
    pub id: u64,
    pub user: String,
    pub host: String,
    pub account: Login,
    pub database: Option<String>,
    /// The MySQL collation ID that the client requested.
    pub collation: u16,
    /// Whether the client set `CLIENT_FOUND_ROWS`, which makes UPDATE report matched rows instead of changed
    /// rows.
    pub found_rows: bool,
    /// Whether the client set `CLIENT_INTERACTIVE`, which initializes `wait_timeout` from
    /// `interactive_timeout`.
    pub interactive: bool,
    pub attributes: Vec<(String, String)>,
    /// The connection's TLS properties, or `None` if the connection is unencrypted.
    pub tls: Option<TlsClient>,
    /// Whether the client set `CLIENT_CAN_HANDLE_EXPIRED_PASSWORDS`, so that it may connect with an expired
    /// password in order to change it.
    pub changes_expired_password: bool,
}

pub struct Session {
    pub(crate) ctx: SessionContext,
    pub(crate) entry: Arc<SessionEntry>,
    pub(crate) prepared: PreparedStatements,
    pub(crate) templates: TemplatePlanCache,
    /// The statement summary recorder. `None` for internal and monitoring sessions, whose statements do not
    /// count as application load.
    pub(crate) recorder: Option<Recorder>,
    /// The value of the node's account change counter when the session's privileges were loaded. `None` for
    /// an internal session, which has no account.
    accounts_generation: Option<u64>,
    /// If the session logged in with an expired password, the time when that password was set. Until the
    /// password changes, the session may only run statements that change it.
    expired_password: Option<u64>,
    /// The ID of the account that the session logged in to.
    account_id: u64,
    /// Whether the session has released its connection ID, which another session may then be using.
    is_closed: bool,
    /// The collation ID from the client's handshake. It is retained, like the `interactive` flag, so that
    /// `COM_RESET_CONNECTION` can initialize the session variables again.
    collation: u16,
    interactive: bool,
}

impl Session {
    /// Opens a session for an authenticated client. Fails with error 1049 if the requested database does not
    /// exist.
    pub fn open(engine: &Arc<NodeServices>, info: ConnectionInfo) -> BoxFuture<'_, Result<Session>> {
        Box::pin(async move {
            // Read the account change counter before the accounts, so that the first statement notices any later
            // change.
            let accounts_generation = Some(engine.accounts_generation());
            let accounts = engine.accounts();
            let account = &info.account.account;
            let password = &account.password;
            let default_days = engine.globals.number("default_password_lifetime");
            let is_expired = password.is_expired(default_days, &engine.store).await?;
            let expired_password = is_expired.then_some(password.changed_ms);
            if expired_password.is_some() && !info.changes_expired_password {
                return Err(Error::password_expired());
            }
            let roles = first_roles(&engine.globals, &accounts, account);
            let privileges = UserPrivileges::new(&accounts, account, &info.host, roles);
            let mut ctx = SessionContext::new(
                engine.clone(),
                info.id,
                info.user.clone(),
                info.host.clone(),
                privileges,
            );
            ctx.client_found_rows = info.found_rows;
            ctx.tls = info.tls;
            let entry = SessionEntry::new(info.user, info.host, ctx.memory.clone());
            let entry = Arc::new(entry.with_attributes(info.attributes));
            let mut session = Session {
                ctx,
                entry: entry.clone(),
                prepared: Default::default(),
                templates: TemplatePlanCache::default(),
                recorder: Some(Recorder::default()),
                accounts_generation,
                expired_password: None,
                account_id: account.id,
                is_closed: false,
                collation: info.collation,
                interactive: info.interactive,
            };
            session.greet()?;
            if let Some(database) = &info.database {
                session.init_db(database).await?;
            }
            if !engine
                .registry
                .insert(entry, engine.globals.number("max_user_connections"))
            {
                return Err(Error::too_many_user_connections(&session.ctx.user));
            }
            if expired_password.is_none() {
                Box::pin(session.run_init_connect()).await?;
            }
            session.expired_password = expired_password;
            Ok(session)
        })
    }

    /// Runs the script `text` with all privileges, and stops at the first error. This runs before clients can
    /// connect, so that locked-out administrators can regain access.
    pub fn run_unchecked<'a>(engine: &'a Arc<NodeServices>, text: &'a [u8]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let texts = ilmenite_formats::split_script(text);
            let texts = texts.map_err(|e| Error::other(ilmenite_base::ErrorClass::User, e.0))?;
            let (mut session, mut result) = (Session::internal(engine), Ok(()));
            for text in &texts {
                result = session.execute(text, true, &mut DiscardSink).await;
                if result.is_err() {
                    break;
                }
            }
            session.close().await;
            result
        })
    }

    /// Runs `init_connect`. Administrators are exempt, so that they can still log in and fix a failing value.
    async fn run_init_connect(&mut self) -> Result<()> {
        let text = self.ctx.engine.globals.get("init_connect");
        if text.trim().is_empty() || self.is_administrator() {
            return Ok(());
        }
        let result = self.execute(text.as_bytes(), true, &mut DiscardSink).await;
        let (id, user, host) = (self.ctx.connection_id, &self.ctx.user, &self.ctx.host);
        result.map_err(|e| Error::init_connect_failed(id, user, host, e.message))
    }

    /// Creates a session for internal use, which has all privileges and needs no login.
    pub fn internal(engine: &Arc<NodeServices>) -> Session {
        let ctx = SessionContext::internal(engine);
        let entry = SessionEntry::new("root".into(), "localhost".into(), ctx.memory.clone());
        Session {
            ctx,
            entry: Arc::new(entry),
            prepared: Default::default(),
            templates: TemplatePlanCache::default(),
            recorder: None,
            accounts_generation: None,
            expired_password: None,
            account_id: 0,
            is_closed: false,
            collation: 0,
            interactive: false,
        }
    }

    /// Makes an internal session act as the account of a saved one, whose changes then apply to it as to a client.
    pub(crate) fn log_in_as(&mut self, saved: &SavedSession) -> Result<()> {
        self.accounts_generation = Some(self.ctx.engine.accounts_generation());
        self.account_id = saved.log_in(&mut self.ctx)?;
        Ok(())
    }

    /// Begins work that has no SQL text. The process list shows it as `description`, and KILL interrupts it.
    pub(crate) fn begin_internal_statement(&mut self, description: &str) -> Result<()> {
        self.ctx.renew_statement(description.into());
        self.ctx.txn.set_statement(description.into());
        self.entry.begin(self.ctx.statement.clone(), &self.ctx.database);
        match self.entry.killed().is_cancelled() {
            true => Err(Error::query_interrupted()),
            false => Ok(()),
        }
    }

    /// Initializes session variables from the handshake. Collation ID 0 keeps the server's defaults.
    fn greet(&mut self) -> Result<()> {
        if self.collation != 0 {
            let number = self.collation;
            let collation = collation_numbered(number, self.ctx.vars.utf8mb4_collation)
                .ok_or_else(|| Error::unknown_charset(format!("#{number}")))?;
            let (charset, name) = (collation.charset().name, collation.name());
            check_client_charset(collation.charset())?;
            self.ctx.vars.set_all_by_name(&[
                ("character_set_client", charset),
                ("character_set_connection", charset),
                ("character_set_results", charset),
                ("collation_connection", name),
            ]);
        }
        if self.interactive {
            let timeout = self.ctx.engine.globals.get("interactive_timeout");
            self.ctx.vars.set_by_name("wait_timeout", &timeout);
        }
        Ok(())
    }

    /// Returns the connection limit, which is one higher if `session` belongs to an administrator.
    pub fn max_connections(engine: &NodeServices, session: Option<&Session>) -> usize {
        let kept = usize::from(session.is_some_and(Session::is_administrator));
        engine.globals.number("max_connections") as usize + kept
    }

    /// Returns whether the session's user may use the connection slot reserved for administrators.
    fn is_administrator(&self) -> bool {
        self.ctx.is_administrator()
    }

    /// Marks this as a monitoring session. Its statements are left out of the statement summary and do not
    /// cause index builds to be throttled.
    pub fn leave_uncounted(&mut self) {
        self.recorder = None;
    }

    pub fn context(&mut self) -> &mut SessionContext {
        &mut self.ctx
    }

    pub fn id(&self) -> u64 {
        self.ctx.connection_id
    }

    /// Returns whether the session has `privilege` at global level.
    pub fn may(&self, privilege: Privilege) -> bool {
        self.ctx.check(privilege, "", "").is_ok()
    }

    pub fn status(&self) -> SessionStatus {
        SessionStatus {
            in_transaction: self.ctx.txn.in_transaction(),
            autocommit: self.ctx.vars.autocommit,
            no_backslash_escapes: self.ctx.vars.sql_mode.has(SqlMode::NO_BACKSLASH_ESCAPES),
        }
    }

    /// Returns the changes of the session's state that the next OK packet reports.
    pub fn take_changes(&mut self) -> Vec<SessionChange> {
        let ctx = &mut self.ctx;
        ctx.unreported
            .take(&ctx.vars, &ctx.engine.globals, ctx.database.as_deref())
    }

    /// Returns the character set in which the client sends text.
    pub fn client_charset(&self) -> &'static Charset {
        self.ctx.vars.client_charset
    }

    /// Converts SQL text from the client's character set, so that it can be run or prepared.
    pub fn decode_statement<'t>(&self, sent: &'t [u8]) -> Cow<'t, [u8]> {
        let has_escapes = !self.ctx.lex_mode().no_backslash_escapes;
        self.client_charset().decode_statement(sent, has_escapes)
    }

    /// Returns the collation that results are converted to and labelled with. `None` means that each column
    /// keeps its own.
    pub fn results_collation(&self) -> Option<Collation> {
        let charset = self.ctx.vars.results_charset?;
        let connection = self.ctx.vars.collation_connection;
        Some(match connection.charset() == charset {
            true => connection,
            false => self.ctx.vars.collation_of(charset),
        })
    }

    pub fn vector_as_text(&self) -> bool {
        self.ctx.vars.vector_as_text
    }

    pub fn max_allowed_packet(&self) -> usize {
        self.ctx.vars.max_allowed_packet as usize
    }

    /// Returns how long the connection may stay idle.
    pub fn wait_timeout(&self) -> Duration {
        self.ctx.vars.wait_timeout
    }

    /// Returns `net_read_timeout` and `net_write_timeout`.
    pub fn net_timeouts(&self) -> (Duration, Duration) {
        (self.ctx.vars.net_read_timeout, self.ctx.vars.net_write_timeout)
    }

    /// Returns a token that is cancelled when the connection is killed.
    pub fn killed(&self) -> CancellationToken {
        self.entry.killed()
    }

    /// Reloads the session's privileges if any account has changed, so that each statement uses the
    /// privileges in effect at its start. If the session's account was dropped or locked, this fails and
    /// closes the connection.
    pub(crate) fn refresh_privileges(&mut self) -> Result<()> {
        let generation = self.ctx.engine.accounts_generation();
        if self.accounts_generation.is_none_or(|known| known == generation) {
            return Ok(());
        }
        let own = &self.ctx.privileges;
        let accounts = self.ctx.engine.accounts();
        let account = accounts.find(&own.user, &own.account_host);
        let Some(account) = account.filter(|account| !account.locked && account.id == self.account_id) else {
            self.entry.kill();
            return Err(Error::account_gone(&own.user, &own.host));
        };
        self.accounts_generation = Some(generation);
        self.expired_password = self
            .expired_password
            .filter(|set| *set == account.password.changed_ms);
        let mut roles = accounts.roles_of(account);
        roles.retain(|role| own.roles.contains(role));
        let privileges = UserPrivileges::new(&accounts, account, &own.host, roles);
        if privileges != **own {
            self.ctx.act_as(privileges);
        }
        Ok(())
    }

    /// Refreshes the privileges, and fails with error 1820 if the password has expired. This check precedes
    /// every command except a change of the user's own password.
    pub(crate) fn check_command_allowed(&mut self) -> Result<()> {
        self.refresh_privileges()?;
        match self.expired_password {
            Some(_) => Err(Error::must_change_password()),
            None => Ok(()),
        }
    }

    /// Sets the current database, for `COM_INIT_DB` and USE.
    pub async fn init_db(&mut self, name: &str) -> Result<()> {
        self.check_command_allowed()?;
        self.ctx.use_database(name)
    }

    /// Returns the columns of a table with their constant default values, for `COM_FIELD_LIST`. A `pattern`
    /// that is not empty selects columns by name, as LIKE does.
    pub fn field_list(&mut self, table: &str, pattern: &str) -> Result<Vec<(ResultColumn, Option<String>)>> {
        self.check_command_allowed()?;
        let database = self.ctx.current_database()?.to_string();
        self.ctx.check(Privilege::Select, &database, table)?;
        let view = self.ctx.engine.catalog.view();
        let Some(info) = view.table(&database, table) else {
            return Err(Error::no_such_table(&database, table));
        };
        let pattern = pattern.to_lowercase();
        let is_selected =
            |name: &str| pattern.is_empty() || wildcard::matches(&pattern, &name.to_lowercase());
        let columns = info.public_columns().filter(|c| is_selected(&c.name.original));
        let fields = columns.map(|c| {
            let column = ResultColumn {
                name: c.name.original.clone(),
                original_name: c.name.original.clone(),
                table: info.name.original.clone(),
                original_table: info.name.original.clone(),
                schema: database.clone(),
                field_type: c.field_type.clone(),
                coercibility: Coercibility::Implicit,
                never_null: c.field_type.is_not_null(),
            };
            let default = default_text(c, &self.ctx.vars.time_zone);
            (column, default.filter(|_| !c.default_is_expr))
        });
        Ok(fields.collect())
    }

    /// Returns the session's status counters.
    pub fn counters(&self) -> &StatusCounters {
        &self.entry.counters
    }

    /// Returns the connection's memory tracker.
    pub fn memory(&self) -> &Arc<MemoryTracker> {
        &self.ctx.memory
    }

    /// Returns the directory for data that does not fit in memory.
    pub fn spill_dir(&self) -> &Arc<SpillDir> {
        &self.ctx.engine.spill_dir
    }

    pub fn command_came(&self) {
        self.entry.set_awaits_command(false);
    }

    /// Marks the session as waiting for a command. This also restores its memory quota, in case the memory
    /// watchdog stopped the previous command.
    pub fn await_command(&self) {
        self.entry.set_awaits_command(true);
        self.ctx.memory.set_quota(self.ctx.vars.mem_quota_query_bytes);
    }

    /// Returns the response to `COM_STATISTICS`.
    pub fn statistics(&self) -> String {
        let engine = &self.ctx.engine;
        let (totals, uptime) = (engine.registry.totals(), engine.uptime().as_secs());
        let questions = totals.get(Counter::Questions);
        format!(
            "Uptime: {uptime}  Threads: {}  Questions: {questions}  Slow queries: {}  Opens: {}  \
             Flush tables: {}  Open tables: {}  Queries per second avg: {:.3}",
            engine.registry.count(),
            totals.get(Counter::Slow_queries),
            engine.table_cache.opened_tables(),
            totals.get(Counter::Flush_commands),
            engine.table_cache.open_tables(),
            questions as f64 / uptime.max(1) as f64,
        )
    }

    /// Resets the session to its initial state without authenticating again, for `COM_RESET_CONNECTION`.
    pub fn reset(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.ctx.renew_statement(Arc::default());
            self.ctx.txn.rollback().await?;
            self.ctx.txn.forget_next();
            self.ctx.release_user_locks().await;
            unlock(&mut self.ctx, true).await?;
            self.ctx.drop_all_own().await;
            self.prepared.clear();
            self.templates = TemplatePlanCache::default();
            self.ctx.reset();
            self.refresh_privileges()?;
            reset_roles(&mut self.ctx)?;
            self.greet()
        })
    }

    /// Rolls back any open transaction, and releases the session's locks and temporary tables. The session
    /// cannot be used afterwards.
    pub fn close(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.ctx.renew_statement(Arc::default());
            self.ctx.engine.registry.remove(self.ctx.connection_id);
            if let Err(e) = self.ctx.txn.rollback().await {
                tracing::warn!(connection = self.ctx.connection_id, error = %e, "cannot roll back the transaction of a closed session");
            }
            self.ctx.release_user_locks().await;
            self.ctx.drop_all_own().await;
            abandon(&mut self.ctx).await;
            self.leave();
        })
    }

    /// Releases the resources that are registered under the connection ID. Only the first call has an effect.
    fn leave(&mut self) {
        if !std::mem::replace(&mut self.is_closed, true) {
            self.ctx.engine.user_locks.abandon_all(self.ctx.connection_id);
            self.ctx.engine.registry.remove(self.ctx.connection_id);
        }
    }

    /// Parses `text` into statements. The parser never yields, so a long text is parsed on a separate thread,
    /// and the result is abandoned if the connection is killed.
    pub(crate) async fn parse(&self, text: &[u8]) -> Result<Arc<Statements>> {
        let (engine, mode) = (self.ctx.engine.clone(), self.ctx.lex_mode());
        if text.len() <= LONG_BYTES {
            return engine.parses.parse(text, mode, &self.ctx.memory);
        }
        let memory = self.ctx.memory.clone();
        let copy = memory.hold(text.len() as u64)?.attach_to(text.to_vec().into());
        let reading = compute_detached(move || engine.parses.parse(&copy, mode, &memory));
        tokio::select! {
            parsed = reading => parsed,
            () = self.killed().cancelled_owned() => Err(Error::query_interrupted()),
        }
    }

    /// Runs the statements in `text` in order, and stops at the first error. `multi` allows more than one
    /// statement.
    pub fn execute<'a>(
        &'a mut self,
        mut text: &'a [u8],
        multi: bool,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            while let Some(rest_at) = self.execute_part(text, multi, sink).await? {
                text = &text[rest_at..];
            }
            Ok(())
        })
    }

    /// Runs statements as `execute` does, but stops after one that changes how text is parsed or results are
    /// encoded, such as `SET NAMES` or a change of `sql_mode`. In that case it returns the offset of the
    /// remaining text, which starts after a semicolon.
    pub fn execute_part<'a>(
        &'a mut self,
        text: &'a [u8],
        multi: bool,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, Result<Option<usize>>> {
        Box::pin(async move {
            let (mode, vars) = (self.ctx.lex_mode(), &self.ctx.vars);
            // The non-prepared plan cache replaces literals with parameters. That is safe only if the character
            // sets need no conversion, because literals are converted and parameters are not.
            let may_keep = vars.keeps_text_plans
                && mode.charset.is_none()
                && vars.collation_connection.charset().is_kept();
            let Some(Template {
                text: template,
                values,
            }) = may_keep.then(|| Template::of(text)).flatten()
            else {
                return self.execute_as_written(text, multi, sink).await;
            };
            let key = (mode, template);
            self.templates.suits = Some(false);
            let mut kept = self.templates.get(&key).and_then(Option::take);
            let result = if let Some(kept) = &mut kept
                && let [parsed] = &kept.statements[..]
                && let Statement::Query(query) = &parsed.statement
            {
                let text = ilmenite_parser::lossy(text.trim_ascii()).into();
                self.around(
                    (parsed, &text),
                    false,
                    sink,
                    StatementWork::Prepared(query, &mut kept.plan, &values),
                )
                .await
                .map(|()| None)
            } else {
                self.execute_as_written(text, multi, sink).await
            };
            let suits = self.templates.suits.take() == Some(true);
            match self.templates.get(&key) {
                Some(place) => *place = kept.filter(|_| suits || result.is_err()),
                None if suits => {
                    if let Ok(statements) = self.parse(&key.1).await
                        && let Ok(held) = self.ctx.memory.hold(plan_bytes(&key.1))
                    {
                        self.templates.add(
                            key,
                            CachedTemplate {
                                statements,
                                plan: None,
                                held,
                            },
                            self.ctx.vars.mem_quota_query_bytes,
                        );
                    }
                }
                None => {}
            }
            result
        })
    }

    async fn execute_as_written(
        &mut self,
        text: &[u8],
        multi: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<Option<usize>> {
        let parsed = self.parse(text).await;
        let parsed = parsed.inspect_err(|error| {
            self.entry.counters.increment(Counter::Questions);
            self.ctx.warnings.only(error);
        })?;
        let parsed = match &parsed[..] {
            [_, last] if !multi && last.is_comment() => &parsed[..1],
            all => all,
        };
        if parsed.len() > 1 && !multi {
            if let Statement::Unreadable(error) = &parsed[1].statement {
                return Err(error.clone());
            }
            return Err(Error::syntax(format!("near '{}' at line 1", parsed[1].text)));
        }
        let (mode, results, mut at) = (self.ctx.lex_mode(), self.results_collation(), 0);
        for (i, statement) in parsed.iter().enumerate() {
            if i > 0 {
                let own = text.get(at..statement.next_at).unwrap_or(&text[at..]);
                let mut now = self.ctx.lex_mode();
                // Ignore a change of client character set if the next statement is pure ASCII, which parses
                // identically in all of them. This avoids repeated parsing of SQL dumps, which switch the
                // character set around every table.
                if own.is_ascii() {
                    now.charset = mode.charset;
                }
                if now != mode || self.results_collation() != results {
                    return Ok(Some(at));
                }
            }
            self.run(statement, &[], sink, i + 1 < parsed.len()).await?;
            at = statement.next_at;
        }
        Ok(None)
    }
}

/// Returns the collation for a MySQL collation ID. An unsupported collation maps to its character set's
/// default collation, because clients use the ID only to select a character set.
fn collation_numbered(number: u16, utf8mb4: Collation) -> Option<Collation> {
    let known = Collation::by_id(number);
    let charset = match number {
        2 | 21 | 27 => "latin2",
        14 | 23 | 52 => "cp1251",
        34 | 44 | 99 => "cp1250",
        192..=215 => "utf8mb3",
        224..=247 | 256..=323 => "utf8mb4",
        248 | 250 => "gb18030",
        _ => return known,
    };
    known.or_else(|| Charset::by_name(charset).map(|charset| charset.collation_beside(utf8mb4)))
}

#[cfg(test)]
#[test]
fn clients_name_a_character_set_by_any_of_its_collations() {
    let charset =
        |number| collation_numbered(number, Collation::UTF8MB4_BIN).map(|collation| collation.charset().name);
    let named = [8, 28, 33, 45, 234, 248, 303].map(charset);
    let expected = [
        "latin1", "gbk", "utf8mb3", "utf8mb4", "utf8mb4", "gb18030", "utf8mb4",
    ]
    .map(Some);
    assert_eq!(named, expected);
    // Collation 12 belongs to EUC-JP, which is not supported.
    assert_eq!(charset(12), None);
}

impl Drop for Session {
    fn drop(&mut self) {
        self.leave();
    }
}
