//! Reads the key ranges of a source table for its import.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ilmenite_base::ErrorClass;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_import::{RecordSink, RecordSource};
use ilmenite_types::Datum;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use parking_lot::Mutex;

use super::ranges::{PAGE_ROWS, TableLayout};
use super::snapshot::Snapshot;
use crate::job::refused;
use crate::json_types::ALLOW_LONG_LISTS;
use crate::source_server::{SOURCE_OUTAGE, SourceServer, execute, source_error};

/// A batch is passed to the import when it reaches either of these sizes.
const BATCH_ROWS: usize = 1024;
const BATCH_BYTES: usize = 1 << 20;

pub(super) struct TableReader {
    source: SourceServer,
    snapshot: Option<Arc<Snapshot>>,
    layout: TableLayout,
    bounds: Vec<String>,
    estimated_range_rows: u64,
    has_lost_snapshot: AtomicBool,
    /// The error that a read is retrying, for display.
    error: Mutex<Option<String>>,
}

/// The progress within one range.
#[derive(Default)]
struct RangeCursor {
    /// The key of the last row that the import has received.
    after: Vec<String>,
    rows: u64,
    /// Whether the import has failed to take a batch, so that the read must not be retried.
    is_broken: bool,
}

impl TableReader {
    pub(super) fn new(
        source: &SourceServer,
        snapshot: Option<&Arc<Snapshot>>,
        layout: TableLayout,
        bounds: &[String],
        estimated_rows: u64,
    ) -> TableReader {
        TableReader {
            source: source.clone(),
            snapshot: snapshot.cloned(),
            layout,
            bounds: bounds.to_vec(),
            estimated_range_rows: estimated_rows / (bounds.len() as u64 + 1),
            has_lost_snapshot: AtomicBool::new(false),
            error: Mutex::default(),
        }
    }

    pub(super) fn has_lost_snapshot(&self) -> bool {
        self.has_lost_snapshot.load(Ordering::Relaxed)
    }

    pub(super) fn error(&self) -> Option<String> {
        self.error.lock().clone()
    }

    /// Reads the rest of a range.
    async fn read_range(
        &self,
        conn: &mut Conn,
        part: usize,
        cursor: &mut RangeCursor,
        sink: &mut dyn RecordSink,
    ) -> Result<()> {
        let (start, end) = (
            part.checked_sub(1).and_then(|at| self.bounds.get(at)),
            self.bounds.get(part),
        );
        if self.layout.has_json() {
            execute(conn, ALLOW_LONG_LISTS).await?;
        }
        loop {
            let (sql, before) = (self.layout.page(start, end, &cursor.after), cursor.rows);
            let mut result = conn.query_iter(sql).await.map_err(source_error)?;
            let (mut batch, mut bytes) = (Vec::with_capacity(BATCH_ROWS), 0);
            while let Some(row) = result.next().await.map_err(source_error)? {
                let record = self.layout.decode(row)?;
                bytes += record.iter().map(Datum::memory_bytes).sum::<usize>();
                batch.push(record);
                if batch.len() >= BATCH_ROWS || bytes >= BATCH_BYTES {
                    let full = std::mem::replace(&mut batch, Vec::with_capacity(BATCH_ROWS));
                    self.deliver(full, cursor, sink).await?;
                    bytes = 0;
                }
            }
            self.deliver(batch, cursor, sink).await?;
            if !self.layout.is_paged() || cursor.rows - before < PAGE_ROWS {
                return Ok(());
            }
        }
    }

    async fn deliver(
        &self,
        batch: Vec<Vec<Datum>>,
        cursor: &mut RangeCursor,
        sink: &mut dyn RecordSink,
    ) -> Result<()> {
        let Some(last) = batch.last() else {
            return Ok(());
        };
        cursor.after = self.layout.key_of(|at| match &last[at] {
            Datum::Bytes(text) => &text[..],
            _ => &[],
        });
        cursor.rows += batch.len() as u64;
        let share = cursor.rows as f64 / self.estimated_range_rows.max(cursor.rows) as f64;
        cursor.is_broken = true;
        sink.take(batch, share).await?;
        cursor.is_broken = false;
        Ok(())
    }

    /// Reads a range in short transactions. After a lost connection, it continues at the last key.
    async fn read_latest(&self, part: usize, sink: &mut dyn RecordSink) -> Result<()> {
        let (mut cursor, mut attempts) = (RangeCursor::default(), SOURCE_OUTAGE.begin());
        loop {
            let before = cursor.rows;
            let read = async {
                let mut conn = self.source.connect().await?;
                *self.error.lock() = None;
                self.read_range(&mut conn, part, &mut cursor, sink).await
            };
            let Err(error) = read.await else {
                return Ok(());
            };
            let can_continue = !cursor.is_broken && (self.layout.is_paged() || cursor.rows == 0);
            if error.class() != ErrorClass::Transient || !can_continue {
                return Err(error);
            }
            if cursor.rows > before {
                attempts = SOURCE_OUTAGE.begin();
            }
            *self.error.lock() = Some(error.message.clone());
            if !attempts.wait_for_retry().await {
                return Err(refused(error.message));
            }
        }
    }

    fn lose_snapshot(&self, reason: &str) -> Error {
        self.has_lost_snapshot.store(true, Ordering::Relaxed);
        refused(format!("the snapshot on the source was lost: {reason}"))
    }
}

#[boxed_async]
impl RecordSource for TableReader {
    async fn read(&self, part: usize, sink: &mut dyn RecordSink) -> Result<()> {
        let Some(snapshot) = &self.snapshot else {
            return self.read_latest(part, sink).await;
        };
        let lease = snapshot.lease().await;
        let mut lease = lease.map_err(|error| self.lose_snapshot(&error.message))?;
        let mut cursor = RangeCursor::default();
        match self.read_range(&mut lease.conn, part, &mut cursor, sink).await {
            Ok(()) => {
                lease
                    .unlock()
                    .await
                    .map_err(|error| self.lose_snapshot(&error.message))?;
                lease.release();
                Ok(())
            }
            Err(error) if error.class() == ErrorClass::Transient => Err(self.lose_snapshot(&error.message)),
            Err(error) => {
                // The error concerns this table only, so the snapshot remains useful for the others. The
                // connection discards the rest of the result before its next query.
                lease.release();
                Err(error)
            }
        }
    }
}
