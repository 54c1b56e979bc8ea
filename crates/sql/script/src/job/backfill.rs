//! Runs DML as a series of transactions, over consecutive ranges of the table's keys or of the statement's selection.
//!
//! A batch runs under READ COMMITTED, and waits for no lock unless it has a single row. It therefore never holds a
//! lock while it waits for an application's transaction. A batch that meets a lock or takes too long is halved.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result, code};
use ilmenite_executor::{BackfillBatch, BatchInput, BatchRange, ScannedRows};
use ilmenite_parser::{ParsedStatement, Statement, sql};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, key_successor};
use ilmenite_table::{ByteRateLimiter, RowMoves};

use super::batch_commit::{CommittingBatch, ExecutedBatch};
use super::batch_size::BatchSize;
use super::cursor::{BackfillCursor, Selection, Span, cannot_continue};
use super::{Runner, failpoint, is_lock_conflict};
use crate::backfill_plan::{BackfillKind, BackfillPlan};

pub(super) fn as_parsed(statement: &sql::Statement, original: &ParsedStatement) -> ParsedStatement {
    ParsedStatement {
        statement: Statement::Query(Box::new(statement.clone())),
        warnings: Vec::new(),
        ..original.clone()
    }
}

impl Runner {
    /// Runs or continues a backfill of `statement`, which is a part of `parsed`, with batches of at most `max_rows`. It
    /// stores no checkpoint after the last batch.
    pub(super) async fn backfill(
        &mut self,
        parsed: &ParsedStatement,
        statement: &sql::Statement,
        plan: BackfillPlan,
        max_rows: usize,
    ) -> Result<()> {
        let mut cursor = match self.checkpoint.backfill.clone() {
            Some(cursor) => cursor,
            None => Box::pin(self.begin_backfill(&as_parsed(statement, parsed), &plan)).await?,
        };
        cursor.adopt(&plan)?;
        Box::pin(self.backfill_in_branches(parsed, &plan, &mut cursor, max_rows)).await?;
        let batch = as_parsed(&plan.statement, parsed);
        self.run_batches((&batch, &plan), &mut cursor, &mut BatchSize::new(max_rows))
            .await?;
        self.check_no_row_moved(&cursor, &plan).await?;
        self.recorder()?.batch_plan = None;
        if let Some(selection) = &cursor.selection {
            // A run that continues from the last batch finds no items left, as it would otherwise.
            self.task.journal.end_selection(selection.snapshot).await?;
        }
        self.checkpoint.backfill = None;
        self.session.last_insert_id = cursor.first_id.unwrap_or(self.session.last_insert_id);
        self.session.row_count = (self.state.rows - cursor.earlier_rows) as i64;
        Ok(())
    }

    /// Runs the remaining batches. Each one commits while the next is executed, if it can.
    pub(super) async fn run_batches(
        &mut self,
        statement: (&ParsedStatement, &BackfillPlan),
        cursor: &mut BackfillCursor,
        size: &mut BatchSize,
    ) -> Result<()> {
        let (limiter, mut blocked_since) = (ByteRateLimiter::default(), None);
        // The size of the last batch, whose pause follows it because it must not hold its locks meanwhile.
        let mut owed_bytes = 0;
        limiter.set_rate(self.task.job.reorg.max_write_speed);
        let mut committing: Option<CommittingBatch> = None;
        loop {
            let from = match &committing {
                None => Some(&*cursor),
                Some(earlier) => {
                    (earlier.batch.may_overlap && size.rows > 1).then_some(&earlier.batch.cursor)
                }
            };
            let executed = match from.cloned() {
                Some(from) => Some(
                    match self.throttle(&limiter, std::mem::take(&mut owed_bytes)).await {
                        Ok(()) => self.execute_next(statement, from, size.rows).await,
                        Err(error) => Err(error),
                    },
                ),
                None => None,
            };
            let result = async {
                let overlaps = committing.is_some();
                if let Some(earlier) = committing.take() {
                    let (batch, time) = self.end_commit(earlier).await?;
                    size.adapt(batch.size, time);
                    (*cursor, blocked_since) = (batch.cursor, None);
                }
                match executed {
                    Some(Ok(None)) => return Ok(true),
                    Some(Ok(Some(batch))) if batch.may_overlap || !overlaps => {
                        owed_bytes = batch.bytes;
                        committing = Some(self.begin_commit(batch)?)
                    }
                    Some(Err(error)) if !overlaps => return Err(error),
                    _ => self.session.txn.rollback().await?,
                }
                Ok(false)
            };
            let result = result.await;
            match self.end_transaction(result).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) if size.rows > 1 && (is_lock_conflict(&error) || is_too_large(&error)) => {
                    size.rows /= 2
                }
                Err(error) if is_lock_conflict(&error) => {
                    self.wait_to_retry(&mut blocked_since, error).await?
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn begin_backfill(
        &mut self,
        statement: &ParsedStatement,
        plan: &BackfillPlan,
    ) -> Result<BackfillCursor> {
        let row_moves = RowMoves::read(&self.session.engine.store, &plan.table).await?;
        let mut cursor = BackfillCursor {
            layout: (plan.table.id, plan.table.physical_ids().max()),
            partitions: plan.table.physical_ids().collect(),
            // An expiry may miss a row that moves.
            row_moves: (!self.task.job.statement.expires_rows()).then_some(row_moves.count()),
            selection: None,
            bindings: plan.bindings.clone(),
            span: Span::default(),
            later_spans: Vec::new(),
            now_micros: self.statement_time(),
            scanned_rows: 0,
            earlier_rows: self.state.rows,
            first_id: None,
        };
        if plan.kind == BackfillKind::Ranges {
            return Ok(cursor);
        }
        let (journal, catalog) = (self.task.journal.clone(), self.session.engine.catalog.clone());
        let (snapshot, (sender, mut receiver)) =
            (journal.begin_selection().await?, tokio::sync::mpsc::channel(1));
        let selecting = async {
            let input = BackfillBatch::new(BatchInput::Selection(sender), Some(snapshot));
            let executed = self
                .execute_batch(statement, input, cursor.now_micros, true)
                .await;
            self.recorder()?.batch_plan = None;
            self.session.txn.rollback().await?;
            executed
        };
        let storing = async move {
            let mut rows = 0;
            while let Some(items) = receiver.recv().await {
                failpoint("script::selection::before")?;
                rows += items.len() as u64;
                journal.add_selected(&catalog, snapshot, items).await?;
            }
            Ok::<_, Error>(rows)
        };
        let (selected, stored) = tokio::join!(selecting, storing);
        let (rows, types) = (stored?, plan.source_types.clone());
        selected?;
        if plan.kind != BackfillKind::Joined {
            self.task.journal.release_snapshot().await?;
        }
        cursor.selection = Some(Selection {
            snapshot,
            rows,
            types,
        });
        Ok(cursor)
    }

    /// Returns the input of the next batch, or `None` at the end.
    async fn next_input(
        &mut self,
        cursor: &mut BackfillCursor,
        plan: &BackfillPlan,
        size: usize,
    ) -> Result<Option<BatchInput>> {
        loop {
            let span = &mut cursor.span;
            if let Some(selection) = &cursor.selection {
                if let Some(keys) = span.clip(span.rest.clone()) {
                    let items = self
                        .task
                        .journal
                        .selected(selection.snapshot, &keys, size)
                        .await?;
                    if !items.is_empty() {
                        return Ok(Some(BatchInput::Selected(items)));
                    }
                }
            } else if let Some(range) = self.enter_partition(span, plan).await? {
                return Ok(Some(BatchInput::Range(BatchRange::new(range, size))));
            }
            if cursor.later_spans.is_empty() {
                return Ok(None);
            }
            cursor.span = cursor.later_spans.remove(0);
        }
    }

    /// Returns the rows that an executed batch has read.
    async fn scanned_by(&self, batch: &BackfillBatch, plan: &BackfillPlan) -> Result<ScannedRows> {
        match &batch.input {
            BatchInput::Range(range) => Ok(range.scanned()),
            BatchInput::Selected(items) if let Some((last, _)) = items.last() => Ok(ScannedRows {
                count: items.len(),
                bytes: self.selected_bytes(items, plan).await?,
                end: key_successor(&last[..]),
            }),
            _ => Err(Error::bug("a batch has no input")),
        }
    }

    /// Returns the size of the selected rows, if the speed limit needs it.
    async fn selected_bytes(&self, items: &[(Bytes, Bytes)], plan: &BackfillPlan) -> Result<usize> {
        let own: usize = items.iter().map(|(key, values)| key.len() + values.len()).sum();
        if plan.kind == BackfillKind::Insert || self.task.job.reorg.max_write_speed == 0 {
            return Ok(own);
        }
        let (store, keys) = (
            &self.session.engine.store,
            Vec::from_iter(items.iter().map(|(key, _)| key.clone())),
        );
        let rows = store.batch_get(&keys, store.timestamp().await?).await?;
        Ok(own + rows.iter().flatten().map(Bytes::len).sum::<usize>())
    }

    /// Returns the keys that `span` has left in its partition, after it has moved on to one with rows if necessary.
    pub(super) async fn enter_partition(
        &mut self,
        span: &mut Span,
        plan: &BackfillPlan,
    ) -> Result<Option<KeyRange>> {
        while span.present_range().is_none() {
            let Some(range) = span.later_ranges(&plan.ranges).next() else {
                break;
            };
            let end = self.end_of_rows(range.clone()).await?.unwrap_or_default();
            (span.rest, span.partition_end) = (KeyRange::new(range.start, end), range.end);
        }
        Ok(span.present_range())
    }

    /// Returns the key that follows the last row in `range`, if it has one.
    pub(super) async fn end_of_rows(&self, range: KeyRange) -> Result<Option<Vec<u8>>> {
        let options = ScanOptions {
            reverse: true,
            limit: 1,
            first_pairs: 1,
            key_only: true,
            bypass_cache: true,
            ..ScanOptions::default()
        };
        let (store, mut batch) = (&self.session.engine.store, KvBatch::new());
        self.until_stopped(async {
            let mut scan = store.scan(range, store.timestamp().await?, options)?;
            while scan.next_batch(&mut batch).await? {
                if let Some((key, _)) = batch.iter().next() {
                    return Ok(Some([key, &[0]].concat()));
                }
            }
            Ok(None)
        })
        .await
    }

    /// Runs a statement on `batch` in a new transaction, which the caller must end.
    async fn execute_batch(
        &mut self,
        statement: &ParsedStatement,
        batch: Arc<BackfillBatch>,
        now_micros: i64,
        waits: bool,
    ) -> Result<u64> {
        self.recorder()?.generated_id = None;
        self.recorder()?.batch = Some(batch);
        let own = self.session.vars.clone();
        self.session.vars.for_batch(now_micros as f64 / 1e6, waits);
        self.session.vars.allow_unsafe_updates();
        let executed = self.execute_uncommitted(statement).await;
        self.session.vars = own;
        self.recorder()?.batch = None;
        executed
    }

    /// Executes the batch that starts at the cursor `from` in a new transaction. Returns `None` at the end.
    async fn execute_next(
        &mut self,
        (statement, plan): (&ParsedStatement, &BackfillPlan),
        mut next: BackfillCursor,
        size: usize,
    ) -> Result<Option<ExecutedBatch>> {
        let Some(input) = self.next_input(&mut next, plan, size).await? else {
            // The keys of a table that has been replaced may be gone.
            return plan
                .check_current(&self.session.engine.catalog.view())
                .map(|()| None);
        };
        let (began, selection) = (Instant::now(), next.selection.as_ref());
        let snapshot = selection
            .filter(|_| plan.kind == BackfillKind::Joined)
            .map(|selection| selection.snapshot);
        let batch = BackfillBatch::new(input, snapshot);
        let waits = size == 1 && !self.task.runs_branches;
        let executed = self
            .execute_batch(statement, batch.clone(), next.now_micros, waits)
            .await;
        // An outdated plan can also be the cause of an error.
        if !executed
            .as_ref()
            .is_err_and(|error| error.class() == ErrorClass::Cancelled)
        {
            plan.check_current(&self.session.engine.catalog.view())?;
        }
        let changed_rows = executed?;
        let scanned = self.scanned_by(&batch, plan).await?;
        (next.span.rest.start, next.scanned_rows) = (scanned.end, next.scanned_rows + scanned.count as u64);
        next.first_id = next.first_id.or(self.recorder()?.generated_id);
        self.check_no_row_moved(&next, plan).await?;
        let table = &plan.table;
        let references_itself = table.foreign_keys.relatives().any(|id| id == table.id);
        let is_independent = !plan.calls_functions && table.triggers.is_empty() && !references_itself;
        Ok(Some(ExecutedBatch {
            began,
            size,
            changed_rows,
            bytes: scanned.bytes,
            share: next.share(plan),
            cursor: next,
            may_overlap: is_independent && self.can_overlap_commits(),
        }))
    }

    /// Fails if a row may have crossed the position, because it would be changed twice or never.
    async fn check_no_row_moved(&self, cursor: &BackfillCursor, plan: &BackfillPlan) -> Result<()> {
        let Some(at_start) = cursor.row_moves.filter(|_| plan.kind != BackfillKind::Insert) else {
            return Ok(());
        };
        if RowMoves::read(&self.session.engine.store, &plan.table)
            .await?
            .count()
            == at_start
        {
            return Ok(());
        }
        Err(cannot_continue(format_args!(
            "an application or a trigger moves rows of {} to other keys or partitions; run it while no rows move, or as \
             a plain statement",
            plan.table.name
        )))
    }
}

fn is_too_large(error: &Error) -> bool {
    matches!(error.code, code::query_memory_exceeded | code::entry_too_large)
}
