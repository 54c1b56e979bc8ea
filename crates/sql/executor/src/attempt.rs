//! Executes one attempt of a DML statement or a locking read. `dispatch` starts and ends the attempt.

mod dispatch;

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_plan::ResultColumn;

use crate::dml::summary::InsertSummary;
use crate::dml::write_context::WriteContext;
use crate::env::StatementEnv;
use crate::read_tracking::ReadTracker;
use crate::result::{ResultSink, Row, StatementOutcome};
use crate::runtime::{BATCH_ROWS, ReadView, Runtime, SubqueryRunner};
use crate::shared_transaction::TxnHandle;
use crate::statement_locks::StatementLocks;

pub use dispatch::{CurrentReadOptions, attempt};

/// The result of one successful attempt to execute a DML statement or a locking read.
pub enum AttemptResult {
    Insert(InsertSummary),
    Update {
        matched: u64,
        changed: u64,
    },
    Delete(u64),
    /// A write with the rows of its RETURNING clause, which have not been sent yet.
    Returned {
        write: Box<AttemptResult>,
        columns: Arc<[ResultColumn]>,
        rows: Vec<Row>,
    },
    /// The rows of a locking read, which have been locked but not yet sent to the client.
    Locked {
        columns: Arc<[ResultColumn]>,
        rows: Vec<Row>,
        /// The value for FOUND_ROWS().
        found: u64,
    },
}

/// The context of one attempt to execute a DML statement or a locking read, excluding the transaction.
pub(crate) struct AttemptContext<'a> {
    pub runner: &'a SubqueryRunner<'a>,
    pub reads: Option<&'a ReadTracker>,
    pub locks: Option<&'a StatementLocks>,
    pub write: WriteContext<'a>,
}

impl AttemptContext<'_> {
    /// Returns a runtime in which operators read the latest committed rows, overlaid with the transaction's
    /// own writes.
    pub(crate) fn reading_through<'t>(&'t self, transaction: &'t TxnHandle<'_>) -> Runtime<'t> {
        let mut rt = self.reading_committed();
        match transaction {
            TxnHandle::Exclusive(txn) => rt.view.txn = Some(txn),
            TxnHandle::Shared(host) => rt.view.shared = Some(host.transaction()),
        }
        rt
    }

    /// Returns a runtime for a statement that writes rows while it is still reading its input. The runtime
    /// reads only committed data, so the statement never sees its own writes (the Halloween problem). It also
    /// misses the transaction's earlier writes, so it is valid only for the tables without any.
    pub(crate) fn reading_committed(&self) -> Runtime<'_> {
        Runtime {
            env: self.write.env,
            view: ReadView {
                store: self.write.env.store,
                txn: None,
                shared: None,
                ts: self.write.for_update_ts,
            },
            eval: self.write.eval.clone(),
            subqueries: self.runner,
            reads: self.reads,
            locks: self.locks,
            is_plain_read: false,
            widening: None,
        }
    }
}

async fn send(columns: &Arc<[ResultColumn]>, rows: &[Row], sink: &mut dyn ResultSink) -> Result<u64> {
    sink.columns(columns).await?;
    for batch in rows.chunks(BATCH_ROWS) {
        sink.rows(batch).await?;
    }
    Ok(rows.len() as u64)
}

impl AttemptResult {
    /// Returns the result without the rows of a RETURNING clause.
    pub fn write(&self) -> &AttemptResult {
        match self {
            AttemptResult::Returned { write, .. } => write,
            other => other,
        }
    }

    /// Sends the rows of a locking read and returns the statement's outcome for the client. `set` is the
    /// argument of LAST_INSERT_ID(n), if the statement called it.
    pub async fn outcome(
        self,
        env: &StatementEnv<'_>,
        warnings: u64,
        set: Option<u64>,
        sink: &mut dyn ResultSink,
    ) -> Result<StatementOutcome> {
        Ok(match self {
            AttemptResult::Insert(inserted) => {
                let told = inserted.reported_insert_id(set);
                let (records, duplicates) = (inserted.records, inserted.duplicates);
                StatementOutcome {
                    affected: inserted.affected,
                    last_insert_id: told.unwrap_or_default(),
                    info: match inserted.several {
                        true => {
                            format!("Records: {records}  Duplicates: {duplicates}  Warnings: {warnings}")
                        }
                        false => String::new(),
                    },
                    ..StatementOutcome::default()
                }
            }
            AttemptResult::Update { matched, changed } => StatementOutcome {
                affected: if env.settings.found_rows { matched } else { changed },
                last_insert_id: set.unwrap_or_default(),
                info: format!("Rows matched: {matched}  Changed: {changed}  Warnings: {warnings}"),
                ..StatementOutcome::default()
            },
            AttemptResult::Delete(deleted) => StatementOutcome {
                affected: deleted,
                ..StatementOutcome::default()
            },
            AttemptResult::Returned { write, columns, rows } => StatementOutcome {
                rows_sent: Some(send(&columns, &rows, sink).await?),
                ..Box::pin(write.outcome(env, warnings, set, sink)).await?
            },
            AttemptResult::Locked { columns, rows, found } => {
                let sent = send(&columns, &rows, sink).await?;
                StatementOutcome {
                    rows_sent: Some(sent),
                    found_rows: (found != sent).then_some(found),
                    ..StatementOutcome::default()
                }
            }
        })
    }
}
