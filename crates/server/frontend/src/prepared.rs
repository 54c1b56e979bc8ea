//! Prepared statements. Those of the binary protocol are identified by number, and those of the PREPARE
//! statement by name.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ahash::AHashMap;
use futures::future::BoxFuture;
use ilmenite_base::memory::MemoryReservation;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_parser::{ParsedStatement, Statement, Statements};
use ilmenite_plan::ResultColumn;
use ilmenite_session::statement::{self, PreparedPlan, describe};
use ilmenite_session::{NodeServices, SessionContext};
use ilmenite_types::{Collation, Datum};

use crate::dispatch::StatementWork;
use crate::session::Session;
use crate::set::set_by_hints;
use crate::statement::preparable::check_preparable;

/// The description of a prepared statement that is returned to the client.
#[derive(Debug, Clone)]
pub struct PreparedInfo {
    pub id: u32,
    pub params: Vec<ResultColumn>,
    /// The result columns. Empty for statements without a result set.
    pub columns: Arc<[ResultColumn]>,
}

/// The estimated base memory cost of a prepared statement, in bytes. `PLAN_BYTES_A_BYTE` bytes are added for
/// each byte of SQL text up to `SMALL_TEXT_BYTES`; the memory of longer texts is tracked separately.
const PLAN_BYTES: u64 = 4 << 10;
const PLAN_BYTES_A_BYTE: u64 = 50;
const SMALL_TEXT_BYTES: usize = 4 << 10;

pub(crate) fn plan_bytes(text: &[u8]) -> u64 {
    PLAN_BYTES + text.len().min(SMALL_TEXT_BYTES) as u64 * PLAN_BYTES_A_BYTE
}

struct SessionPreparedStatement {
    _counted: PreparedCountGuard,
    statements: Arc<Statements>,
    /// The current database at prepare time. Unqualified table names resolve against it even after a later
    /// USE.
    database: Option<String>,
    /// The memory reserved for the plan and, for a short statement, its syntax tree. This is tracked because
    /// a session can prepare many statements.
    _held: MemoryReservation,
    /// The plan of a query or DML statement, cached across executions.
    plan: Option<PreparedPlan>,
}

impl SessionPreparedStatement {
    fn parsed(&self) -> &ParsedStatement {
        // `prepare` accepts only text that contains exactly one statement.
        &self.statements[0]
    }
}

/// A guard that counts one prepared statement against `max_prepared_stmt_count` until it is dropped.
struct PreparedCountGuard(Arc<NodeServices>);

impl PreparedCountGuard {
    /// Counts a new prepared statement. Fails with error 1461 if the limit is reached.
    fn new(engine: &Arc<NodeServices>) -> Result<PreparedCountGuard> {
        let max = engine.globals.number("max_prepared_stmt_count");
        let before = engine.prepared_statements.fetch_add(1, Ordering::Relaxed);
        let counted = PreparedCountGuard(engine.clone());
        if before >= max {
            return Err(Error::too_many_prepared(max));
        }
        Ok(counted)
    }
}

impl Drop for PreparedCountGuard {
    fn drop(&mut self) {
        self.0.prepared_statements.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct PreparedStatements {
    /// An entry is `None` while its statement runs.
    by_id: AHashMap<u32, Option<Box<SessionPreparedStatement>>>,
    by_name: AHashMap<String, SessionPreparedStatement>,
    last_id: u32,
    /// The names of the CALL statements that are being executed. Their procedures must not use these names.
    calling: Vec<String>,
}

impl PreparedStatements {
    /// Returns the statement that was prepared under `name`.
    pub(crate) fn named(&self, name: &str) -> Option<&ParsedStatement> {
        self.by_name.get(name).map(SessionPreparedStatement::parsed)
    }

    /// Returns the name and the text of each statement that PREPARE has defined.
    pub(crate) fn texts(&self) -> Vec<(String, String)> {
        let named = self.by_name.iter();
        let mut texts =
            Vec::from_iter(named.map(|(name, prepared)| (name.clone(), prepared.parsed().text.to_string())));
        texts.sort_unstable();
        texts
    }

    pub(crate) fn clear(&mut self) {
        self.by_id.clear();
        self.by_name.clear();
        self.calling.clear();
    }

    /// Removes and returns the statement that was prepared under `name`. Fails with error 1444 if it is the
    /// CALL of a running procedure.
    fn take_named(&mut self, name: &str) -> Result<Option<SessionPreparedStatement>> {
        if self.calling.iter().any(|calling| calling == name) {
            return Err(Error::recursive_prepared_statement());
        }
        Ok(self.by_name.remove(name))
    }
}

/// Returns the values of the user variables in `EXECUTE … USING`.
pub(crate) fn values_of(ctx: &SessionContext, variables: &[String]) -> Vec<Datum> {
    let value = |name| {
        ctx.user_vars
            .get(name)
            .map_or(Datum::Null, |variable| variable.value.clone())
    };
    variables.iter().map(value).collect()
}

impl Session {
    async fn make(&self, text: &[u8]) -> Result<SessionPreparedStatement> {
        let counted = PreparedCountGuard::new(&self.ctx.engine)?;
        let statements = self.parse(text).await?;
        check_preparable(&statements)?;
        Ok(SessionPreparedStatement {
            _counted: counted,
            _held: self.ctx.memory.hold(plan_bytes(text))?,
            statements,
            database: self.ctx.database.clone(),
            plan: None,
        })
    }

    pub fn prepare<'a>(&'a mut self, text: &'a [u8]) -> BoxFuture<'a, Result<PreparedInfo>> {
        Box::pin(async move {
            self.check_command_allowed()?;
            self.ctx.renew_statement(Arc::default());
            let prepared = self.make(text).await?;
            let parsed = prepared.parsed();
            // Describing the result columns takes metadata locks on the statement's tables. Record the SQL text,
            // so that it can be shown if those locks block a schema change.
            self.ctx.txn.set_statement(parsed.text.clone());
            let (columns, types) = match &parsed.statement {
                Statement::Query(query) => describe(&mut self.ctx, query).await?,
                _ => Default::default(),
            };
            let params = (0..parsed.params)
                .map(|at| ResultColumn::computed("?", types.announced(at)))
                .collect();
            self.prepared.last_id = self.prepared.last_id.wrapping_add(1).max(1);
            let id = self.prepared.last_id;
            self.prepared.by_id.insert(id, Some(Box::new(prepared)));
            Ok(PreparedInfo { id, params, columns })
        })
    }

    /// Decodes the parameters for the next `execute_prepared`.
    ///
    /// - A string in the client's character set is converted to the storage encoding. Its collation is
    ///   recorded, so that a BLOB column can still receive the original bytes.
    /// - A BLOB parameter is binary unless it is valid text, because drivers send long strings as BLOBs.
    /// - A string that is invalid in the client's character set is treated as binary.
    pub fn decode_params(&mut self, params: &mut [Datum], is_text: impl Fn(usize) -> bool) {
        let charset = self.client_charset();
        self.ctx.param_collations.clear();
        let collation = self.ctx.vars.collation_connection;
        for (at, param) in params.iter_mut().enumerate() {
            match param {
                Datum::Bytes(bytes)
                    if !is_text(at) && charset.is_kept() && std::str::from_utf8(bytes).is_ok() => {}
                Datum::Bytes(_) if !is_text(at) => self.ctx.param_collations.push((at, Collation::BINARY)),
                Datum::Bytes(bytes) if !charset.is_kept() => {
                    let text = charset.exact_text(&bytes[..]).map(|text| text.into_owned());
                    let Some(text) = text else {
                        self.ctx.param_collations.push((at, Collation::BINARY));
                        continue;
                    };
                    *bytes = text.into();
                    if charset == collation.charset() {
                        self.ctx.param_collations.push((at, collation));
                    }
                }
                _ => {}
            }
        }
    }

    pub fn execute_prepared<'a>(
        &'a mut self,
        id: u32,
        params: &'a [Datum],
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let Some(mut prepared) = self.prepared.by_id.get_mut(&id).and_then(Option::take) else {
                return Err(Error::unknown_statement_handler(id, "mysqld_stmt_execute"));
            };
            self.swap_database(&mut prepared);
            let result = self.run_prepared(&mut prepared, params, sink).await;
            self.ctx.param_collations.clear();
            self.swap_database(&mut prepared);
            self.prepared.by_id.insert(id, Some(prepared));
            result
        })
    }

    async fn run_prepared(
        &mut self,
        prepared: &mut SessionPreparedStatement,
        params: &[Datum],
        sink: &mut dyn ResultSink,
    ) -> Result<()> {
        let statements = prepared.statements.clone();
        let parsed = &statements[0];
        if params.len() != parsed.params {
            return Err(Error::wrong_arguments("EXECUTE"));
        }
        let Statement::Query(query) = &parsed.statement else {
            return self.run(parsed, params, sink, false).await;
        };
        self.around(
            (parsed, &parsed.text),
            false,
            sink,
            StatementWork::Prepared(query, &mut prepared.plan, params),
        )
        .await
    }

    pub fn close_prepared(&mut self, id: u32) {
        self.prepared.by_id.remove(&id);
    }

    pub(crate) async fn prepare_named(&mut self, name: &str, text: &str) -> Result<StatementOutcome> {
        self.prepared.take_named(name)?;
        let prepared = self.make(text.as_bytes()).await?;
        self.prepared.by_name.insert(name.to_string(), prepared);
        Ok(StatementOutcome::default())
    }

    /// Runs `EXECUTE name USING @a, …`. The prepared statement runs as part of the EXECUTE statement, so the
    /// caller sends the OK packet.
    pub(crate) async fn execute_named(
        &mut self,
        name: &str,
        using: &[String],
        sink: &mut dyn ResultSink,
    ) -> Result<StatementOutcome> {
        let Some(mut prepared) = self.prepared.take_named(name)? else {
            return Err(Error::unknown_statement_handler(name, "EXECUTE"));
        };
        let params = values_of(&self.ctx, using);
        let collation_of = |(at, name): (usize, &String)| Some((at, self.ctx.user_vars.get(name)?.collation));
        let collations = using.iter().enumerate().filter_map(collation_of);
        let is_special = |(at, of): &(usize, Collation)| {
            matches!(params[*at], Datum::Bytes(_)) && (of.is_binary() || !of.charset().is_kept())
        };
        self.ctx.param_collations = collations.filter(is_special).collect();
        let statements = prepared.statements.clone();
        let parsed = &statements[0];
        self.ctx.warnings.warn_all(&parsed.warnings);
        self.ctx.digest = parsed.digest.hash;
        self.swap_database(&mut prepared);
        let unhinted = match &parsed.statement {
            Statement::Query(_) | Statement::Explain(_) if !parsed.settings.is_empty() => {
                Some(set_by_hints(&mut self.ctx, &parsed.settings).await)
            }
            _ => None,
        };
        let result = match &parsed.statement {
            _ if params.len() != parsed.params => Err(Error::wrong_arguments("EXECUTE")),
            Statement::Query(query) => {
                statement::run_prepared(&mut self.ctx, query, &mut prepared.plan, &params, sink).await
            }
            Statement::Call(call) => {
                self.prepared.calling.push(name.to_owned());
                let result = self.run_call(call, &params, using, sink).await;
                self.prepared.calling.pop();
                result
            }
            _ => Box::pin(self.dispatch(parsed, &params, sink)).await,
        };
        if let Some(vars) = unhinted {
            self.ctx.vars = *vars;
        }
        self.ctx.param_collations.clear();
        self.swap_database(&mut prepared);
        self.prepared.by_name.insert(name.to_string(), prepared);
        result
    }

    /// Swaps the session's current database with that of the prepared statement. A second call restores both.
    fn swap_database(&mut self, prepared: &mut SessionPreparedStatement) {
        std::mem::swap(&mut self.ctx.database, &mut prepared.database);
    }

    pub(crate) fn deallocate(&mut self, name: &str) -> Result<StatementOutcome> {
        match self.prepared.take_named(name)? {
            Some(_) => Ok(StatementOutcome::default()),
            None => Err(Error::unknown_statement_handler(name, "DEALLOCATE PREPARE")),
        }
    }
}
