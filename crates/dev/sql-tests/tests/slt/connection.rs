//! Connects the sqllogictest runner to a client session.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use ilmenite_auth::Login;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{OkInfo, ResultSink, Row};
use ilmenite_frontend::{ConnectionInfo, Session};
use ilmenite_plan::ResultColumn;
use ilmenite_session::NodeServices;
use ilmenite_types::Datum;
use sqllogictest::{AsyncDB, DBOutput, DefaultColumnType};

pub(crate) struct Connection {
    session: Session,
}

impl Connection {
    /// Opens a session of user `root` with `test` as the current database.
    pub(crate) async fn open(engine: &Arc<NodeServices>) -> Result<Connection> {
        let info = ConnectionInfo {
            id: engine.next_connection_id(),
            user: "root".into(),
            host: "localhost".into(),
            account: Login {
                is_decoy: false,
                account: engine.find_account("root", "%").expect("the initial account"),
                cache: Arc::default(),
                failed: Arc::default(),
            },
            database: Some("test".into()),
            collation: 0,
            found_rows: false,
            interactive: false,
            attributes: Vec::new(),
            tls: None,
            changes_expired_password: false,
        };
        let mut session = Session::open(engine, info).await?;
        // Otherwise the statements of one script would throttle the index builds of the whole process.
        session.leave_uncounted();
        Ok(Connection { session })
    }
}

#[async_trait]
impl AsyncDB for Connection {
    type Error = Error;
    type ColumnType = DefaultColumnType;

    async fn run(&mut self, sql: &str) -> Result<DBOutput<DefaultColumnType>> {
        let mut sink = TextSink::default();
        self.session.execute(sql.as_bytes(), false, &mut sink).await?;
        Ok(match sink.columns {
            None => DBOutput::StatementComplete(sink.affected_rows),
            Some(columns) => DBOutput::Rows {
                types: vec![DefaultColumnType::Text; columns.len()],
                rows: sink.rows,
            },
        })
    }

    async fn shutdown(&mut self) {}

    fn engine_name(&self) -> &str {
        "ilmenite"
    }
}

/// A result sink that buffers the rows of all result sets of a statement as text.
#[derive(Default)]
struct TextSink {
    /// The columns of the last result set.
    columns: Option<Arc<[ResultColumn]>>,
    rows: Vec<Vec<String>>,
    /// The affected rows of the last OK packet.
    affected_rows: u64,
}

/// Formats a value as in the MySQL text protocol, with sqllogictest's markers for NULL and the empty string.
fn format_value(datum: &Datum, column: &ResultColumn) -> String {
    match datum.to_text(&column.field_type) {
        None => "NULL".into(),
        Some(text) if text.is_empty() => "(empty)".into(),
        Some(text) => String::from_utf8_lossy(&text).into_owned(),
    }
}

#[boxed_async]
impl ResultSink for TextSink {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        self.columns = Some(columns.clone());
        Ok(())
    }

    async fn rows(&mut self, rows: &[Row]) -> Result<()> {
        let columns = self.columns.as_deref().expect("columns precede rows");
        for row in rows {
            let values = row.iter().zip(columns);
            self.rows.push(
                values
                    .map(|(datum, column)| format_value(datum, column))
                    .collect(),
            );
        }
        Ok(())
    }

    async fn finish(&mut self, info: OkInfo) -> Result<()> {
        self.affected_rows = info.affected_rows;
        Ok(())
    }

    async fn request_file(&mut self, _name: &str) -> Result<()> {
        Ok(())
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        Ok(Bytes::new())
    }
}
