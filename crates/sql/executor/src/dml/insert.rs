//! Validates, numbers and writes the new rows of INSERT, REPLACE and LOAD DATA.
//!
//! A row can depend on the outcome of the rows before it: it inherits the AUTO_INCREMENT value of a skipped row,
//! and it sees the changes of REPLACE and ON DUPLICATE KEY UPDATE. Such rows are written together speculatively.
//! If the outcomes contradict the prediction, the write is undone and repeated. Duplicates contradict it only if their
//! updates could change the outcomes of later rows.

use std::slice::{from_mut, from_ref};

use ilmenite_base::ErrorClass;
use ilmenite_catalog::TriggerEvent::Insert;
use ilmenite_catalog::TriggerTiming::{After, Before};
use ilmenite_codec::Handle;
use ilmenite_error::{Error, Result};
use ilmenite_plan::RowCheck;
use ilmenite_table::{Row as WriteRow, RowChange, RowId, RowOutcome};
use ilmenite_types::Datum;

use super::auto_increment::{ReservedIds, id_of, is_no_id, reported_id, set_id};
use super::batch::{BatchedRow, WriteBatch};
use super::chunk::{Chunk, ChunkWork, GeneratedKeys};
use super::context::DmlContext;
use super::duplicates::DuplicateUpdate;
use super::not_null::NotNullRules;
use super::summary::InsertSummary;
use super::target::{StoredRow, Target, WriteOutcomes};
use crate::result::Row;
use crate::runtime::row_bytes;

/// How to handle a new row that conflicts with an existing row on a unique key.
pub(crate) enum DuplicateKeyAction<'p> {
    /// Fail, or skip the new row under IGNORE.
    Refuse,
    Replace,
    Update(Box<DuplicateUpdate<'p>>),
}

/// A validated row.
struct NewRow {
    /// All columns, with TIMESTAMP values in the statement's time zone.
    values: Row,
    /// The columns of the query's row that only ON DUPLICATE KEY UPDATE reads.
    extra: Row,
    /// If the row needs an AUTO_INCREMENT value, the number of values to reserve for it and the later rows.
    wanted_ids: Option<u64>,
    /// The AUTO_INCREMENT value and the handle, which `Inserter::number` sets.
    id: Option<u64>,
    handle: Handle,
    /// The hidden row ID, in a table without a clustered primary key.
    row_id: Option<i64>,
    is_predicted_skipped: bool,
}

impl NewRow {
    fn as_written(&self) -> WriteRow<'_> {
        WriteRow {
            handle: &self.handle,
            datums: &self.values,
        }
    }
}

pub(crate) struct Inserter<'a> {
    pub(super) target: Target<'a>,
    pub(super) nulls: NotNullRules,
    pub(crate) checks: &'a [RowCheck],
    action: DuplicateKeyAction<'a>,
    batch: WriteBatch<NewRow>,
    ids: ReservedIds<'a>,
    /// The number of coming rows that may need an AUTO_INCREMENT value.
    expected_ids: u64,
    /// Whether values have been reserved since `expect_ids`.
    has_reserved: bool,
    /// Whether most rows of the last batch have duplicated a record key.
    expects_existing_rows: bool,
    pub summary: InsertSummary,
}

impl<'a> Inserter<'a> {
    /// See `WriteBatch::new` for `is_observed`.
    pub(crate) fn new(
        cx: &DmlContext<'a>,
        target: Target<'a>,
        action: DuplicateKeyAction<'a>,
        mut nulls: NotNullRules,
        is_observed: bool,
    ) -> Self {
        nulls.is_insert = true;
        nulls.is_deferred |= target.has(Before, Insert);
        Inserter {
            ids: ReservedIds::new(target.write.numbering(), &target.table),
            target,
            nulls,
            checks: &[],
            action,
            batch: WriteBatch::new(cx, is_observed),
            expected_ids: 0,
            has_reserved: false,
            expects_existing_rows: false,
            summary: InsertSummary::default(),
        }
    }

    /// Announces how many of the next rows may need an AUTO_INCREMENT value. No rows may be waiting. Reservations
    /// follow these announcements, so that the gaps between statements do not depend on the batch size.
    pub(crate) fn expect_ids(&mut self, rows: u64) {
        (self.expected_ids, self.has_reserved) = (rows, false);
    }

    /// Processes a row that has all public columns, converted to their types.
    pub(crate) async fn push(&mut self, cx: &mut DmlContext<'_>, mut values: Row, extra: Row) -> Result<()> {
        let assigned = match self.target.has(Before, Insert) {
            true => self.before_triggers(cx, &mut values).await?,
            false => Vec::new(),
        };
        if !self.nulls.enforce(&mut self.target, &mut values, &assigned)? {
            return Ok(());
        }
        if !self.checks.is_empty()
            && !cx
                .check_view(self.checks, 0, &self.target.preview_new(values.clone())?)
                .await?
        {
            return Ok(());
        }
        let (table, eval) = (&self.target.table, self.target.write.eval);
        let needs_id = table.auto_increment.is_some_and(|at| is_no_id(&values[at], eval));
        if needs_id {
            // The row is validated with a placeholder, because an invalid row must not reserve a value.
            set_id(table, &mut values, 1, eval)?;
        }
        table.writer.complete(Some(&eval.time_zone), &mut values)?;
        if table.writer.has_row_defaults() {
            Box::pin(table.writer.fill_row_defaults(&mut values, eval)).await?;
        }
        if !self
            .target
            .write
            .accepts(table.writer.derive(&mut values, Some(&eval.time_zone), eval))?
        {
            return Ok(());
        }
        super::vector_dimensions::check(table.info(), &values, None)?;
        let bytes = row_bytes(&values) + row_bytes(&extra);
        let row = NewRow {
            wanted_ids: needs_id.then_some(self.expected_ids),
            id: id_of(table, &values),
            values,
            extra,
            handle: Handle::Int(0),
            row_id: None,
            is_predicted_skipped: false,
        };
        self.expected_ids = self.expected_ids.saturating_sub(u64::from(needs_id));
        if self.batch.push(cx, row, bytes) {
            Box::pin(self.flush(cx, Ok(()))).await?;
        }
        Ok(())
    }

    /// Runs the BEFORE INSERT triggers, and returns which columns they have assigned.
    async fn before_triggers(&self, cx: &DmlContext<'_>, values: &mut Row) -> Result<Vec<bool>> {
        let mut new = self.target.preview_new(values.clone())?;
        self.nulls.omitted.iter().for_each(|at| new[*at] = Datum::Null);
        let (new, assigned) = self.target.fire(cx, (Before, Insert), None, Some(new)).await?;
        for (at, value) in new.into_iter().enumerate().filter(|(at, _)| assigned[*at]) {
            values[at] = value;
        }
        Ok(assigned)
    }

    /// Writes the waiting rows, and then reports any error in `computed`.
    pub(crate) async fn flush(&mut self, cx: &mut DmlContext<'_>, computed: Result<()>) -> Result<()> {
        if let Some(mut batch) = self.batch.close(&computed, self.target.write.eval) {
            let batches_locks = self.target.write.changes_duplicates
                && !cx.runs_programs()
                && self.target.table.writer.batches_locks(&*cx.txn.lock()?);
            let written = match batches_locks {
                true => Box::pin(self.write_in_lock_batch(cx, &mut batch.rows)).await,
                false => self.write(cx, &mut batch.rows).await,
            };
            // As in MySQL, the rows before a failed one advance the counter.
            written.and(self.ids.publish(&self.target.table).await)?;
            batch.finish();
        }
        computed?;
        cx.end_batch(self.summary.records).await
    }

    /// Returns whether each row must be written before the next one is computed.
    pub(super) fn is_observed(&self) -> bool {
        self.batch.is_single_row()
    }

    /// Writes the waiting rows, and then reserves the keys of a chunk that follows `earlier_rows` rows. Returns `false` if
    /// the keys run out within it.
    pub(super) async fn number_chunk(
        &mut self,
        cx: &mut DmlContext<'_>,
        (chunk, work): (&mut Chunk, &ChunkWork),
        earlier_rows: u64,
    ) -> Result<bool> {
        self.flush(cx, Ok(())).await?;
        let (table, rows, mut keys) = (
            &self.target.table,
            chunk.input_rows as u64,
            GeneratedKeys::default(),
        );
        if chunk.needs_ids {
            let first = match self.ids.peek().filter(|_| self.has_reserved) {
                Some(first) => first,
                None => self.ids.reserve(table, self.expected_ids).await?,
            };
            (self.has_reserved, keys.id) = (true, Some((first, self.ids.increment())));
            if keys
                .after(rows - 1)
                .id
                .is_some_and(|(last, _)| !self.ids.contains(last))
            {
                return Ok(false);
            }
        }
        if table.generates_handles() {
            keys.row_id = Some(cx.env().catalog.alloc_row_ids(table.info(), rows).await?);
        }
        Ok(chunk.use_keys(keys, work, earlier_rows))
    }

    /// Writes a chunk after `number_chunk`.
    pub(super) async fn write_chunk(
        &mut self,
        cx: &mut DmlContext<'_>,
        (chunk, work): (Chunk, &ChunkWork),
        earlier_rows: u64,
    ) -> Result<()> {
        let is_generated = chunk.needs_ids;
        self.expected_ids =
            (self.expected_ids).saturating_sub(if is_generated { chunk.input_rows as u64 } else { 0 });
        let (
            table,
            Inserter {
                ids, summary, target, ..
            },
        ) = (self.target.table.clone(), &mut *self);
        let on_written = |values: &[Datum]| {
            let id = id_of(&table, values);
            ids.consume(id, is_generated);
            summary.first_generated = summary.first_generated.or(id.filter(|_| is_generated));
            (summary.last_id, summary.wrote) = (reported_id(&table, values), true);
            (summary.records, summary.affected) = (summary.records + 1, summary.affected + 1);
        };
        let written = chunk.write(cx, (target, work), earlier_rows, on_written).await;
        written.and(self.ids.publish(&table).await)?;
        cx.end_batch(self.summary.records).await
    }

    async fn write_in_lock_batch(
        &mut self,
        cx: &mut DmlContext<'_>,
        rows: &mut [BatchedRow<NewRow>],
    ) -> Result<()> {
        let batch = cx.txn.lock()?.begin_lock_batch().await?;
        let written = self.write(cx, rows).await;
        let wait = written.is_ok().then_some(self.target.write.options().wait);
        let ended = cx.txn.lock()?.end_lock_batch(batch, wait).await;
        written.and(ended.map_err(Error::from))
    }

    async fn write(&mut self, cx: &mut DmlContext<'_>, mut rows: &mut [BatchedRow<NewRow>]) -> Result<()> {
        let table = &self.target.table;
        if table.generates_handles() {
            let first = cx
                .env()
                .catalog
                .alloc_row_ids(table.info(), rows.len() as u64)
                .await?;
            rows.iter_mut()
                .zip(first..)
                .for_each(|(batched, id)| batched.row.row_id = Some(id));
        }
        while !rows.is_empty() {
            let (run, len);
            len = self.number(rows).await?;
            (run, rows) = rows.split_at_mut(len);
            let mut written = match len > 1 && self.depends_on_outcomes(run) {
                true => Box::pin(self.speculate(cx, run)).await?,
                false => Some((self.put(cx, &*run).await?, Vec::new().into_iter())),
            };
            for batched in run {
                batched.resume(self.target.write.eval);
                let (outcome, existing) = match &mut written {
                    Some((outcomes, existing)) => (outcomes.take()?, existing.next().flatten()),
                    None => {
                        cx.env().statement.turn().await?;
                        self.number(from_mut(batched)).await?;
                        (self.put(cx, from_ref(batched)).await?.take()?, None)
                    }
                };
                self.settle(cx, &batched.row, outcome, existing).await?;
            }
            if let DuplicateKeyAction::Update(update) = &mut self.action {
                Box::pin(update.flush(cx, &mut self.target)).await?;
            }
        }
        Ok(())
    }

    /// Sets the AUTO_INCREMENT values and handles of the leading rows, and returns their number. Only the first
    /// row may reserve values or fail, because the statement may never reach the others.
    async fn number(&mut self, rows: &mut [BatchedRow<NewRow>]) -> Result<usize> {
        rows[0].resume(self.target.write.eval);
        let mut next = self.ids.peek().filter(|_| self.has_reserved);
        if let (Some(wanted), None) = (rows[0].row.wanted_ids, next) {
            next = Some(self.ids.reserve(&self.target.table, wanted).await?);
            self.has_reserved = true;
        }
        let mut predicted = self.ids.clone();
        for (at, BatchedRow { row, .. }) in rows.iter_mut().enumerate() {
            if row.wanted_ids.is_some() && next.is_none() {
                return Ok(at);
            }
            match self.set_keys(row, row.wanted_ids.and(next)) {
                Err(_) if at > 0 => return Ok(at),
                result => result?,
            }
            if !row.is_predicted_skipped {
                predicted.consume(row.id, true);
                next = next.and(predicted.peek());
            }
        }
        Ok(rows.len())
    }

    fn set_keys(&self, row: &mut NewRow, generated: Option<u64>) -> Result<()> {
        let (table, eval) = (&self.target.table, self.target.write.eval);
        if let Some((id, column)) = generated.zip(table.auto_increment) {
            row.id = generated;
            set_id(table, &mut row.values, id, eval)?;
            // A change of the column's type copies its value. The row's warnings have been given already.
            if table.writer.derives_from(column) {
                let mark = eval.warnings.mark();
                let derived = table.writer.derive(&mut row.values, Some(&eval.time_zone), eval);
                eval.warnings.back_to(&mark);
                derived?;
            }
        }
        row.handle = table.handle(&row.values, row.row_id, Some(&eval.time_zone))?;
        Ok(())
    }

    async fn put<'r>(
        &mut self,
        cx: &mut DmlContext<'_>,
        rows: impl IntoIterator<Item = &'r BatchedRow<NewRow>>,
    ) -> Result<WriteOutcomes> {
        let changes = Vec::from_iter(rows.into_iter().map(|batched| RowChange {
            old: None,
            new: Some(batched.row.as_written()),
        }));
        self.target.apply(cx, &changes, self.target.write.options()).await
    }

    /// Works like `put` for an upsert. If it expects many duplicates, it looks for their rows first and returns them, so
    /// that they are neither encoded nor checked against the other unique keys.
    async fn put_unless_existing(
        &mut self,
        cx: &mut DmlContext<'_>,
        rows: &[BatchedRow<NewRow>],
    ) -> Result<(WriteOutcomes, Vec<Option<StoredRow>>)> {
        let handles = Vec::from_iter(
            rows.iter()
                .map(|it| it.row.wanted_ids.is_none().then_some(&it.row.handle)),
        );
        let existing = match self.expects_existing_rows {
            true => self.target.rows_with_handles(cx, handles.into_iter()).await?,
            false => None,
        };
        let Some(existing) = existing else {
            return Ok((self.put(cx, rows).await?, Vec::new()));
        };
        let new = Vec::from_iter(
            (0..rows.len())
                .filter(|at| existing[*at].is_none())
                .map(|at| &rows[at]),
        );
        let mut written = self.put(cx, new).await?;
        let outcome = |existing: &Option<StoredRow>| match existing {
            Some(row) => Some(RowOutcome::Duplicate {
                index: None,
                existing: RowId {
                    table: row.table,
                    handle: row.handle.clone(),
                },
            }),
            None => written.outcomes.next(),
        };
        written.outcomes = Vec::from_iter(existing.iter().map_while(outcome)).into_iter();
        Ok((written, existing))
    }

    fn depends_on_outcomes(&self, rows: &[BatchedRow<NewRow>]) -> bool {
        let write = &self.target.write;
        write.changes_duplicates
            || (write.eval.ignores() && rows.iter().any(|batched| batched.row.wanted_ids.is_some()))
    }

    /// Writes the rows together if that has the same result as writing them one by one. Otherwise it writes
    /// nothing, and returns `None`. The first attempt shows which rows are duplicates, for the second one.
    ///
    /// It also returns the existing rows, if they are to be updated together. See `Target::conflicting_rows`.
    async fn speculate(
        &mut self,
        cx: &mut DmlContext<'_>,
        rows: &mut [BatchedRow<NewRow>],
    ) -> Result<Option<(WriteOutcomes, std::vec::IntoIter<Option<StoredRow>>)>> {
        let updates_together =
            matches!(&self.action, DuplicateKeyAction::Update(update) if update.keeps_outcomes(&self.target));
        for is_last in [self.target.write.changes_duplicates && !updates_together, true] {
            let savepoint = cx.txn.lock()?.savepoint();
            let (written, known) = self.put_unless_existing(cx, rows).await?;
            let is_existing =
                |outcome: &&RowOutcome| matches!(outcome, RowOutcome::Duplicate { index: None, .. });
            self.expects_existing_rows = updates_together
                && self.target.table.info().partition.is_none()
                && !cx.txn.lock()?.locker().is_in_batch()
                && 2 * written.outcomes.as_slice().iter().filter(is_existing).count() > rows.len();
            match written.error {
                Some(error) if error.class() != ErrorClass::User => return Err(error),
                None if self.is_as_predicted(rows, written.outcomes.as_slice(), updates_together) => {
                    let existing = match updates_together {
                        true => {
                            self.target
                                .conflicting_rows(cx, written.outcomes.as_slice(), known)
                                .await?
                        }
                        false => Some(Vec::new()),
                    };
                    if let Some(existing) = existing {
                        return Ok(Some((written, existing.into_iter())));
                    }
                }
                _ => {}
            }
            cx.txn.lock()?.rollback_to(savepoint);
            if cx.txn.lock()?.locker().is_in_batch() {
                let (writer, deletes) = (
                    &self.target.table.writer,
                    matches!(self.action, DuplicateKeyAction::Replace),
                );
                let (txn, options) = (cx.txn.lock()?, self.target.write.options_utc());
                writer
                    .reserve_duplicates(&txn, written.outcomes.as_slice(), deletes, options)
                    .await?;
            }
            for (batched, outcome) in rows.iter_mut().zip(written.outcomes) {
                batched.row.is_predicted_skipped = outcome != RowOutcome::Written;
            }
            if is_last || self.number(rows).await? < rows.len() {
                break;
            }
        }
        Ok(None)
    }

    fn is_as_predicted(
        &self,
        rows: &[BatchedRow<NewRow>],
        outcomes: &[RowOutcome],
        updates_together: bool,
    ) -> bool {
        let is_written = |outcome: &RowOutcome| *outcome == RowOutcome::Written;
        if self.target.write.changes_duplicates && (!updates_together || outcomes.iter().all(is_written)) {
            return outcomes.iter().all(is_written);
        }
        let table = &self.target.table;
        let is_refused_with_any_id = |outcome: &RowOutcome| match outcome {
            RowOutcome::Duplicate {
                index: Some(index), ..
            } => table.info().index_by_id(*index).is_some_and(|index| {
                index
                    .columns
                    .iter()
                    .all(|part| Some(part.offset) != table.auto_increment)
            }),
            _ => false,
        };
        let mut ids = self.ids.clone();
        rows.iter()
            .zip(outcomes)
            .all(|(BatchedRow { row, .. }, outcome)| {
                let has_right_id = row.wanted_ids.is_none() || row.id == ids.peek();
                if *outcome == RowOutcome::Written {
                    ids.consume(row.id, true);
                }
                match outcome {
                    _ if !updates_together => has_right_id || is_refused_with_any_id(outcome),
                    RowOutcome::Written => has_right_id,
                    // The update can read the generated value, and a collision with it would change the later ones.
                    RowOutcome::Duplicate { .. } => {
                        row.wanted_ids.is_none() || (has_right_id && is_refused_with_any_id(outcome))
                    }
                    _ => false,
                }
            })
    }

    /// Handles the outcome of inserting a row. `existing` is the row that it duplicates, if that is locked already.
    async fn settle(
        &mut self,
        cx: &mut DmlContext<'_>,
        row: &NewRow,
        outcome: RowOutcome,
        existing: Option<StoredRow>,
    ) -> Result<()> {
        let is_generated = row.wanted_ids.is_some();
        self.summary.records += 1;
        self.summary.last_id = reported_id(&self.target.table, &row.values);
        if !matches!(outcome, RowOutcome::Written) {
            if is_generated {
                // A skipped row of a batch may have been tried with a later value.
                self.summary.last_id = self.ids.peek();
            }
            if !Box::pin(self.resolve(cx, row, outcome, existing)).await? {
                return Ok(());
            }
        }
        self.ids.consume(row.id, is_generated);
        let summary = &mut self.summary;
        (summary.affected, summary.wrote) = (summary.affected + 1, true);
        summary.first_generated = summary.first_generated.or(row.id.filter(|_| is_generated));
        if self.target.has(After, Insert) {
            // A trigger's error ends the statement without returning here.
            self.ids.publish(&self.target.table).await?;
            let new = row.values[..self.target.table.public].to_vec();
            self.target.fire(cx, (After, Insert), None, Some(new)).await?;
        }
        cx.return_row(|| Ok(row.values[..self.target.table.public].to_vec()))
            .await
    }

    /// Handles a refused row, and returns whether it has been inserted after all.
    async fn resolve(
        &mut self,
        cx: &mut DmlContext<'_>,
        row: &NewRow,
        outcome: RowOutcome,
        existing: Option<StoredRow>,
    ) -> Result<bool> {
        let Inserter {
            target, summary, ids, ..
        } = self;
        let conflict = match &mut self.action {
            DuplicateKeyAction::Refuse => None,
            DuplicateKeyAction::Replace => {
                return target.replace(cx, row.as_written(), outcome, summary).await;
            }
            DuplicateKeyAction::Update(update) if existing.is_some() => {
                existing.map(|found| ((found, true), update))
            }
            DuplicateKeyAction::Update(update) => {
                update.flush(cx, target).await?;
                let found = target.conflicting_row(cx, &outcome, &row.values).await?;
                found.map(|found| ((found, false), update))
            }
        };
        let is_updated = match conflict {
            Some((found, update)) => {
                update
                    .apply(cx, target, found, (&row.values, &row.extra), summary)
                    .await?
            }
            None => {
                // With ON DUPLICATE KEY UPDATE, MySQL passes on only the value of a duplicate.
                if target.write.changes_duplicates {
                    ids.consume(row.wanted_ids.and(row.id), true);
                }
                target.is_written(&outcome, &row.values)?
            }
        };
        // With IGNORE, MySQL reports the rows that changed nothing as duplicates, and otherwise the updated rows.
        summary.duplicates += u64::from(is_updated != target.write.eval.ignores());
        if is_updated {
            (summary.affected, summary.wrote) = (summary.affected + 2, true);
            match summary.last_id.filter(|id| ids.contains(*id)) {
                Some(id) if row.wanted_ids.is_some() && row.id != Some(id) => {
                    return Err(Error::auto_increment_conflict());
                }
                taken => ids.consume(taken, true),
            }
        }
        Ok(false)
    }
}
