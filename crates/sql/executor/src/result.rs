//! Statement results, and the `ResultSink` trait through which the protocol layer receives them.

use std::sync::Arc;

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_plan::ResultColumn;
use ilmenite_types::Datum;

pub type Row = Vec<Datum>;

/// The session status flags that are sent to the client at the end of every result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SessionStatus {
    pub in_transaction: bool,
    pub autocommit: bool,
    /// Whether NO_BACKSLASH_ESCAPES is active. Drivers that escape strings on the client side depend on this
    /// flag.
    pub no_backslash_escapes: bool,
}

/// The contents of the OK packet that ends a statement, with or without a result set.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct OkInfo {
    pub affected_rows: u64,
    pub last_insert_id: u64,
    pub warnings: u16,
    /// The info string, for example `Records: 3  Duplicates: 0  Warnings: 0`.
    pub info: String,
    pub session: SessionStatus,
    /// Whether another result of the same request follows.
    pub more_results: bool,
    pub changes: Vec<SessionChange>,
}

/// A change of the session's state, for a client that tracks it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionChange {
    Variable {
        name: &'static str,
        value: Arc<str>,
    },
    /// The new current database, which is empty if there is none.
    Schema(String),
}

/// The outcome of a statement, from which the session builds the final OK packet.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StatementOutcome {
    /// The number of affected rows.
    pub affected: u64,
    pub last_insert_id: u64,
    /// The info string, for example `Records: 3  Duplicates: 0  Warnings: 0`.
    pub info: String,
    /// The number of rows in the result set, or `None` if the statement has no result set.
    pub rows_sent: Option<u64>,
    /// The value for FOUND_ROWS(), if it differs from the number of rows sent.
    pub found_rows: Option<u64>,
}

/// The kinds of result sets that CALL sends before its OK packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcedureResult {
    /// The results of the procedure's statements.
    Rows,
    /// The row with the OUT parameters of a prepared CALL.
    OutParameters,
}

/// Receives statement results in order. A result set is delivered as the column definitions, any number of
/// row batches, and a call to `finish`. Other statements call only `finish`.
///
/// Batches are delivered as they are produced, with no further buffering, so a slow sink applies backpressure
/// to the statement.
#[boxed_async]
pub trait ResultSink: Send {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()>;
    async fn rows(&mut self, rows: &[Row]) -> Result<()>;
    async fn finish(&mut self, info: OkInfo) -> Result<()>;

    /// Announces that the result sets up to the end of the statement are of this kind. Returns `false` if the
    /// client cannot receive them.
    fn expect_procedure_result(&mut self, _result: ProcedureResult) -> bool {
        true
    }

    /// Returns whether the client has received the columns of a result set that `finish` has not ended yet.
    fn is_sending_rows(&self) -> bool {
        false
    }

    /// Reports the progress of a schema change, for clients that can display it.
    async fn progress(&mut self, _phase: &str, _percent: f64) {}

    /// Asks the client for a file, for LOAD DATA LOCAL INFILE. `read_file` then returns it in chunks, with an
    /// empty chunk at the end.
    async fn request_file(&mut self, name: &str) -> Result<()>;
    async fn read_file(&mut self) -> Result<bytes::Bytes>;
}
