//! Applies archived row events exactly once, in batches of a bounded size.
//!
//! A batch may end inside a source transaction, because the tables have no readers. It commits together with
//! its number, so that it can be retried after an unknown outcome.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_binlog::{EventBody, EventParser, RowsEvent, TableMap};
use ilmenite_catalog::TableId;
use ilmenite_codec::HandleRef;
use ilmenite_codec::key::encode_record_key;
use ilmenite_error::{Error, Result};
use ilmenite_session::NodeServices;
use ilmenite_store::Precondition;
use ilmenite_table::ByteRateLimiter;

use super::{RETRY, RecoveryOptions};
use crate::ApplyMode;
use crate::apply::Applier;
use crate::state::StateWrite;

/// The size of the events at which a batch is applied.
const BATCH_BYTES: usize = 1 << 20;

pub(super) struct EventBatches<'a> {
    pub engine: &'a NodeServices,
    pub applier: Applier,
    parser: EventParser,
    /// The table map of the current statement.
    map: Option<Arc<TableMap>>,
    events: Vec<(Arc<TableMap>, RowsEvent)>,
    bytes: usize,
    limiter: ByteRateLimiter,
    progress_table: TableId,
    /// The number of committed batches.
    committed: u64,
}

impl<'a> EventBatches<'a> {
    pub(super) fn new(engine: &'a Arc<NodeServices>, options: &RecoveryOptions<'_>) -> Self {
        let limiter = ByteRateLimiter::default();
        limiter.set_rate(options.bytes_per_second);
        EventBatches {
            engine,
            applier: Applier::new(engine.clone(), false),
            parser: EventParser::new(true),
            map: None,
            events: Vec::new(),
            bytes: 0,
            limiter,
            progress_table: options.progress_table,
            committed: 0,
        }
    }

    /// Adds an event of `table`, which the applier must redirect to a private table.
    pub(super) async fn push(&mut self, table: TableId, event: Bytes) -> Result<()> {
        let invalid = |detail: String| {
            Error::other(
                ErrorClass::Permanent,
                format!("the archived binary log has an invalid event: {detail}"),
            )
        };
        self.bytes += event.len();
        let event = self
            .parser
            .parse(event)
            .map_err(|error| invalid(error.to_string()))?;
        // The archive is untrusted, and the applier would look up any other table among the public ones.
        match (
            event.body,
            self.map.clone().filter(|map| map.table_id == table as u64),
        ) {
            (EventBody::TableMap(map), _) => self.map = Some(Arc::new(map)),
            (EventBody::Rows(rows), Some(map)) => self.events.push((map, rows)),
            _ => return Err(invalid(format!("it is not a row change of table {table}"))),
        }
        if self.bytes >= BATCH_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    /// Commits the buffered events.
    pub(super) async fn flush(&mut self) -> Result<()> {
        if self.events.is_empty() {
            return Ok(());
        }
        while let Some(wait) = self.limiter.take(self.bytes as u64) {
            tokio::time::sleep(wait).await;
        }
        let mut attempts = RETRY.begin();
        while let Err(error) = Box::pin(self.commit()).await {
            // An earlier attempt that commits late makes this one fail with an error about the data.
            if self.is_committed().await.unwrap_or(false) {
                break;
            }
            if error.class() != ErrorClass::Transient || !attempts.wait_for_retry().await {
                return Err(error);
            }
        }
        self.events.clear();
        (self.bytes, self.committed) = (0, self.committed + 1);
        Ok(())
    }

    async fn commit(&mut self) -> Result<()> {
        if !self.engine.catalog.is_private(self.progress_table).await? {
            let message =
                "the unfinished tables were deleted, because this node lost its lease; run RESTORE again";
            return Err(Error::other(ErrorClass::Permanent, message));
        }
        self.applier.begin().await?;
        for (map, rows) in &self.events {
            self.applier.apply(map, rows, ApplyMode::Strict).await?;
        }
        let progress = StateWrite {
            conditions: vec![Precondition {
                key: self.progress_key(),
                value: progress_value(self.committed),
            }],
            writes: vec![(self.progress_key(), progress_value(self.committed + 1))],
        };
        self.applier.commit(progress).await.map(drop)
    }

    async fn is_committed(&mut self) -> Result<bool> {
        let stored = self.engine.store.newest(&self.progress_key()).await?;
        Ok(stored == progress_value(self.committed + 1))
    }

    fn progress_key(&self) -> Bytes {
        let mut key = Vec::new();
        encode_record_key(self.progress_table, HandleRef::Int(0), &mut key);
        key.into()
    }
}

fn progress_value(batches: u64) -> Option<Bytes> {
    (batches > 0).then(|| batches.to_string().into())
}
