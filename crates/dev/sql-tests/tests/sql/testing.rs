//! Test helpers that start a node on an embedded store and run statements in its sessions.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_auth::{Grants, UserPrivileges};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::NodeRole;
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_error::Result;
use ilmenite_executor::{OkInfo, ResultSink, Row, StatementOutcome};
use ilmenite_frontend::Session;
use ilmenite_parser::{LexMode, Statement, parse_single};
use ilmenite_plan::ResultColumn;
use ilmenite_session::{NodeServices, NodeServicesConfig, SessionContext, SessionEntry};
use ilmenite_store::StoreRef;
use ilmenite_testkit::data_directory;
use ilmenite_types::Datum;

pub(crate) struct Node {
    pub engine: Arc<NodeServices>,
    _directory: tempfile::TempDir,
}

pub(crate) fn embedded_store(directory: &std::path::Path) -> StoreRef {
    let options = EmbeddedOptions {
        sync: false,
        cache_bytes: 16 << 20,
        partition: partition_prefix_len,
        ..Default::default()
    };
    Arc::new(EmbeddedStore::open(directory.join("data"), options).unwrap())
}

impl Node {
    pub(crate) async fn open() -> Node {
        let directory = data_directory();
        Node::open_on(embedded_store(directory.path()), directory).await
    }

    /// Starts a node on `store`, which other nodes may share.
    pub(crate) async fn open_on(store: StoreRef, directory: tempfile::TempDir) -> Node {
        Node::open_as(NodeRole::Sql, store, directory).await
    }

    pub(crate) async fn open_as(role: NodeRole, store: StoreRef, directory: tempfile::TempDir) -> Node {
        let temp_dir = std::env::temp_dir().canonicalize().unwrap();
        let config = NodeServicesConfig {
            role,
            slots: 2,
            fixed: vec![("secure_file_priv", temp_dir.display().to_string())],
            ..NodeServicesConfig::new(store, directory.path().join("scratch"))
        };
        Node {
            engine: ilmenite_frontend::open(config).await.unwrap(),
            _directory: directory,
        }
    }

    pub(crate) async fn stop(self) {
        self.engine.shutdown().await;
    }

    /// Returns a session of user `root` with all privileges and `test` as the current database.
    pub(crate) fn session(&self) -> SessionContext {
        self.session_of(Grants::everything())
    }

    pub(crate) fn session_of(&self, grants: Grants) -> SessionContext {
        self.session_as("root", grants)
    }

    /// Returns a session of `user` with only `grants`.
    ///
    /// The session is registered, because the node periodically releases the table locks of unregistered
    /// sessions. Dropping the context does not unregister it.
    pub(crate) fn session_as(&self, user: &str, grants: Grants) -> SessionContext {
        let privileges = UserPrivileges {
            user: user.into(),
            grants: [grants].into_iter().collect(),
            ..UserPrivileges::internal()
        };
        let (id, host) = (self.engine.next_connection_id(), "localhost");
        let mut ctx = SessionContext::new(self.engine.clone(), id, user.into(), host.into(), privileges);
        let entry = SessionEntry::new(user.into(), host.into(), ctx.memory.clone());
        self.engine.registry.insert(Arc::new(entry), 0);
        ctx.database = Some("test".into());
        ctx
    }
}

/// A result sink that buffers a statement's columns, rows and outcome.
#[derive(Default)]
pub(crate) struct Captured {
    pub columns: Vec<ResultColumn>,
    pub rows: Vec<Row>,
    pub outcome: StatementOutcome,
    /// The contents of the client-side file that is sent for LOAD DATA LOCAL.
    pub file: Bytes,
}

#[boxed_async]
impl ResultSink for Captured {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        self.columns = columns.to_vec();
        Ok(())
    }

    async fn rows(&mut self, rows: &[Row]) -> Result<()> {
        self.rows.extend_from_slice(rows);
        Ok(())
    }

    async fn finish(&mut self, _info: OkInfo) -> Result<()> {
        Ok(())
    }

    async fn request_file(&mut self, _name: &str) -> Result<()> {
        Ok(())
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        let len = self.file.len().min(1000);
        Ok(self.file.split_to(len))
    }
}

impl Captured {
    pub(crate) fn names(&self) -> Vec<&str> {
        self.columns.iter().map(|c| c.name.as_str()).collect()
    }

    /// Returns the rows formatted as in the MySQL text protocol.
    pub(crate) fn text(&self) -> Vec<Vec<String>> {
        let cell = |datum: &Datum, column: &ResultColumn| {
            let text = datum.to_text(&column.field_type);
            text.map_or("NULL".into(), |t| String::from_utf8_lossy(&t).into_owned())
        };
        let row = |row: &Row| row.iter().zip(&self.columns).map(|(d, c)| cell(d, c)).collect();
        self.rows.iter().map(row).collect()
    }

    pub(crate) fn column(&self, name: &str) -> Vec<String> {
        let at = self.columns.iter().position(|c| c.name == name).unwrap();
        self.text()
            .into_iter()
            .map(|mut row| row.swap_remove(at))
            .collect()
    }
}

/// Parses and runs one statement and returns its buffered result.
pub(crate) async fn run(ctx: &mut SessionContext, text: &str) -> Result<Captured> {
    // The future is boxed because an unoptimized build would put several copies of it on each caller's stack.
    Box::pin(run_with_file(ctx, text, Bytes::new())).await
}

/// Runs one statement, supplying `file` if the statement requests a client-side file.
pub(crate) async fn run_with_file(ctx: &mut SessionContext, text: &str, file: Bytes) -> Result<Captured> {
    let parsed = parse_single(text.as_bytes(), LexMode::default())?;
    let mut captured = Captured {
        file,
        ..Captured::default()
    };
    match parsed.reads_diagnostics {
        true => ctx.warnings.keep(),
        false => ctx.warnings.clear(),
    }
    // The session and its transaction each hold the statement context. A further reference belongs to a test
    // that will kill the statement from another task, so the context is reused and the SQL text not recorded.
    if Arc::strong_count(&ctx.statement) == 2 && ctx.statement.stop_reason().is_none() {
        ctx.renew_statement(parsed.text.clone());
    }
    captured.outcome = match &parsed.statement {
        Statement::Call(_) | Statement::Signal(_) | Statement::GetDiagnostics(_) => {
            // These statements need a whole session, so one borrows the context.
            let mut session = Session::internal(&ctx.engine);
            std::mem::swap(session.context(), ctx);
            let result = Box::pin(session.dispatch(&parsed, &[], &mut captured)).await;
            std::mem::swap(session.context(), ctx);
            result?
        }
        _ => Session::run_in_context(ctx, &parsed, &[], &mut captured).await?,
    };
    if matches!(parsed.statement, Statement::Set(_)) {
        // Apply the memory quota, as a real session does before each statement.
        ctx.memory.set_quota(ctx.vars.mem_quota_query_bytes);
    }
    if let Some(found) = captured.outcome.found_rows.or(captured.outcome.rows_sent) {
        ctx.found_rows = found;
    }
    Ok(captured)
}
