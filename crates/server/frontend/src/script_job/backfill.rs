//! Runs an UPDATE or DELETE as a series of transactions over consecutive ranges of the table's keys.
//!
//! A batch runs under READ COMMITTED, and waits for no lock unless it has a single row. It therefore never holds a
//! lock while it waits for an application's transaction. A batch that meets a lock or takes too long is halved.

use std::time::{Duration, Instant};

use ilmenite_catalog::TableId;
use ilmenite_error::{Error, Result, code};
use ilmenite_executor::PinnedTables;
use ilmenite_parser::{ParsedStatement, Statement};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions};
use ilmenite_table::ByteRateLimiter;
use serde::{Deserialize, Serialize};

use super::backfill_plan::BackfillPlan;
use super::runner::{Runner, is_lock_conflict};
use super::submit::refused;

/// The duration above which a batch is made smaller, because it may delay the writers of its rows for that long.
const BATCH_TIME: Duration = Duration::from_millis(200);
/// The size of the first batch, before the speed is known.
const FIRST_BATCH_ROWS: usize = 128;

/// The position of a backfill.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct BackfillCursor {
    /// The table's id and its highest partition id. The keys of the rows change only together with one of them.
    layout: (TableId, Option<TableId>),
    /// The remaining keys of the present partition. They end with its last row at the start, so that the backfill ends
    /// although rows arrive.
    rest: KeyRange,
    /// The end of the present partition's keys.
    partition_end: bytes::Bytes,
    /// The value of NOW() in all batches, in microseconds.
    now_micros: i64,
    scanned_rows: u64,
    /// The job's count of changed rows before the first batch.
    earlier_rows: u64,
}

impl BackfillCursor {
    pub(super) fn now_micros(&self) -> i64 {
        self.now_micros
    }
}

fn layout_of(table: &ilmenite_catalog::TableInfo) -> (TableId, Option<TableId>) {
    (table.id, table.physical_ids().max())
}

/// Some consecutive rows.
#[derive(Default)]
struct ScannedRows {
    count: usize,
    bytes: usize,
    /// The key that follows the last row.
    end: Vec<u8>,
}

impl Runner {
    /// Runs or continues a backfill with batches of at most `max_rows`. It stores no checkpoint after the last batch.
    pub(super) async fn backfill(
        &mut self,
        parsed: &ParsedStatement,
        plan: BackfillPlan,
        max_rows: usize,
    ) -> Result<()> {
        let mut cursor = self.checkpoint.backfill.clone().unwrap_or(BackfillCursor {
            layout: layout_of(&plan.table),
            rest: KeyRange::default(),
            partition_end: Default::default(),
            now_micros: self.statement_time(),
            scanned_rows: 0,
            earlier_rows: self.state.rows,
        });
        let batch = ParsedStatement {
            statement: Statement::Query(Box::new(plan.statement.clone())),
            warnings: Vec::new(),
            ..parsed.clone()
        };
        let (limiter, mut size, mut blocked_since) =
            (ByteRateLimiter::default(), max_rows.min(FIRST_BATCH_ROWS), None);
        limiter.set_rate(self.task.job.reorg.max_write_speed);
        while self.enter_partition(&mut cursor, &plan).await? {
            let rows = self.scan(cursor.rest.clone(), size, false).await?;
            let mut next = cursor.clone();
            next.rest.start = if rows.count < size {
                next.rest.end.clone()
            } else {
                rows.end.into()
            };
            next.scanned_rows += rows.count as u64;
            self.throttle(&limiter, rows.bytes).await?;
            let (began, keys) = (
                Instant::now(),
                KeyRange::new(cursor.rest.start.clone(), next.rest.start.clone()),
            );
            let share = next.scanned_rows as f64 / plan.rows.max(next.scanned_rows as f64 + 1.0);
            match self.run_batch(&batch, keys, next.clone(), size, share).await {
                Ok(()) => {
                    size = if began.elapsed() > BATCH_TIME {
                        size.div_ceil(2)
                    } else {
                        max_rows.min(size + size.div_ceil(2))
                    };
                    (cursor, blocked_since) = (next, None);
                }
                Err(error) if size > 1 && (is_lock_conflict(&error) || is_too_large(&error)) => size /= 2,
                Err(error) if is_lock_conflict(&error) => {
                    self.wait_to_retry(&mut blocked_since, error).await?
                }
                Err(error) => return Err(error),
            }
        }
        self.checkpoint.backfill = None;
        self.session.ctx.row_count = (self.state.rows - cursor.earlier_rows) as i64;
        Ok(())
    }

    /// Moves the cursor to the next partition with rows if it has no keys left. Returns `false` at the end.
    async fn enter_partition(&mut self, cursor: &mut BackfillCursor, plan: &BackfillPlan) -> Result<bool> {
        if cursor.layout != layout_of(&plan.table) {
            return Err(moved(&plan.table.name));
        }
        while cursor.rest.start >= cursor.rest.end {
            let Some(range) = plan
                .ranges
                .iter()
                .find(|range| range.start >= cursor.partition_end && range.start < range.end)
            else {
                return Ok(false);
            };
            let last = self.scan(range.clone(), 1, true).await?;
            (cursor.rest, cursor.partition_end) =
                (KeyRange::new(range.start.clone(), last.end), range.end.clone());
        }
        Ok(true)
    }

    async fn scan(&self, range: KeyRange, limit: usize, reverse: bool) -> Result<ScannedRows> {
        let options = ScanOptions {
            reverse,
            limit,
            first_pairs: limit.min(1024),
            // Only the speed limit needs the size of the rows.
            key_only: self.task.job.reorg.max_write_speed == 0,
            ..ScanOptions::default()
        };
        let store = &self.session.ctx.engine.store;
        self.until_stopped(async {
            let mut scan = store.scan(range, store.timestamp().await?, options)?;
            let (mut batch, mut rows) = (KvBatch::new(), ScannedRows::default());
            while scan.next_batch(&mut batch).await? {
                for (key, value) in batch.iter() {
                    (rows.count, rows.bytes) = (rows.count + 1, rows.bytes + key.len() + value.len());
                    rows.end.clear();
                    rows.end.extend(key.iter().chain(&[0]));
                }
            }
            Ok(rows)
        })
        .await
    }

    /// Runs one batch, and commits it together with the cursor `next`. `share` is the completed part of the backfill.
    async fn run_batch(
        &mut self,
        batch: &ParsedStatement,
        keys: KeyRange,
        next: BackfillCursor,
        size: usize,
        share: f64,
    ) -> Result<()> {
        let layout = next.layout;
        let vars = &mut self.session.ctx.vars;
        let own = vars.clone();
        vars.for_batch(next.now_micros as f64 / 1e6, size == 1);
        self.recorder()?.batch = Some((layout.0, keys));
        let executed = self.execute_uncommitted(batch).await;
        self.session.ctx.vars = own;
        let result = async {
            let rows = executed?;
            let table = self.session.ctx.txn.pinned(layout.0);
            if table.is_none_or(|table| layout_of(&table) != layout) {
                return Err(moved("the table"));
            }
            let mut checkpoint = self.checkpoint.clone();
            checkpoint.backfill = Some(next);
            self.commit(checkpoint, rows, Some(share)).await
        };
        let result = result.await;
        self.recorder()?.batch = None;
        self.end_transaction(result).await
    }
}

fn is_too_large(error: &Error) -> bool {
    matches!(error.code, code::query_memory_exceeded | code::entry_too_large)
}

fn moved(table: impl std::fmt::Display) -> Error {
    refused(format!(
        "the backfill cannot continue, because another statement has replaced or repartitioned {table}"
    ))
}
