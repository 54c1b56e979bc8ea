//! The result row and the warnings that BACKUP and RESTORE share.

use ilmenite_backup::Manifest;
use ilmenite_error::{Result, WarningLevel, code};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_objstore::ObjectStorage;
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::{RowSet, datetime_column, maybe_datetime, text_column, uint_column};
use ilmenite_store::Timestamp;
use ilmenite_task::Task;
use ilmenite_types::Datum;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(crate) struct TransferSummary {
    /// The storage URI without credentials.
    location: String,
    bytes: u64,
    snapshot: Timestamp,
    queued_ms: u64,
    started_ms: Option<u64>,
}

impl TransferSummary {
    pub(crate) fn new(storage: &ObjectStorage, manifest: &Manifest, task: &Task) -> TransferSummary {
        TransferSummary {
            location: storage.redacted_uri().to_owned(),
            bytes: manifest.stored_bytes(),
            snapshot: manifest.snapshot,
            queued_ms: task.create_time_ms,
            started_ms: task.start_time_ms,
        }
    }

    pub(crate) async fn send(
        self,
        ctx: &SessionContext,
        sink: &mut dyn ResultSink,
    ) -> Result<StatementOutcome> {
        let at = |ms: Option<u64>| maybe_datetime(ms.map(Timestamp::from_millis), &ctx.vars.time_zone);
        let mut answer = RowSet::new(vec![
            text_column("Destination", 255),
            uint_column("Size"),
            uint_column("BackupTS"),
            datetime_column("Queue Time"),
            datetime_column("Execution Time"),
        ]);
        answer.rows.push(vec![
            Datum::text(self.location),
            Datum::UInt(self.bytes),
            Datum::UInt(self.snapshot.0),
            at(Some(self.queued_ms))?,
            at(self.started_ms)?,
        ]);
        answer.send(sink).await
    }
}

pub(crate) fn warn(ctx: &mut SessionContext, message: String) {
    ctx.warnings.push(WarningLevel::Warning, code::unknown, message);
}

/// Reports the VECTOR indexes that are unusable in the backup. They do not fail it, because the rows are complete
/// and a model is derived from them.
pub(crate) fn warn_of_damaged_models(ctx: &mut SessionContext, manifest: &Manifest) {
    for database in &manifest.databases {
        for table in database.tables.iter().map(|table| &table.info) {
            let indexes = table.indexes.iter();
            for index in
                indexes.filter(|index| index.vector_model().is_some_and(|model| model.get().is_none()))
            {
                let message = format!(
                    "the backup has all rows of {}.{}, but not the damaged model of its VECTOR index {}; rebuild \
                     the index with ALTER TABLE ... ALTER INDEX ... REBUILD",
                    database.info.name, table.name, index.name
                );
                warn(ctx, message);
            }
        }
    }
}
