//! Computes and encodes the changes for a *chunk*, which is one batch of input rows, without the transaction. The chunks
//! of a large statement therefore use all cores, while the statement's own task reads, locks and writes in order.
//!
//! This requires rows that do not depend on each other, so the statement may have no triggers or subqueries in its values.
//! A chunk in which any row fails is discarded. The statement then processes those rows one by one, which finds the first
//! error and the rows that precede it.
//!
//! `reader` reads the input and schedules the work. `update` and `insert` compute the new values.

mod insert;
mod reader;
mod update;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ilmenite_codec::Handle;
use ilmenite_error::{Result, Warning};
use ilmenite_expr::{EvalContext, Expr};
use ilmenite_plan::Slot;
use ilmenite_table::{
    EncodedChanges, EncodingNeeds, Row as WriteRow, RowChange, WritableTable, WriteOptions,
};
use ilmenite_types::Datum;

use super::cascade::has_cascades;
use super::context::DmlContext;
use super::target::{StoredRow, StoredRowSlots, Target};
use crate::result::Row;

pub(super) use insert::{ChunkInsert, GeneratedKeys, SourceTypes};
pub(super) use reader::{ChunkReader, InputRows};
pub(super) use update::ChunkUpdate;

/// The changes for consecutive input rows.
#[derive(Default)]
pub(super) struct Chunk {
    pub input_rows: usize,
    /// The input of an INSERT that generates keys, in case there are too few.
    pub input: Vec<Row>,
    /// Whether all inserted rows need an AUTO_INCREMENT value. Otherwise none does.
    pub needs_ids: bool,
    /// The keys of the first inserted row, once the rows have their `handles`.
    keys: Option<GeneratedKeys>,
    /// The position in the input of each change. A row that an update leaves as it is has no change.
    positions: Vec<usize>,
    /// The row that each change updates or deletes.
    old: Vec<StoredRow>,
    /// The handle of each inserted row.
    handles: Vec<Handle>,
    /// All columns of each new row, one row after the other.
    values: Vec<Datum>,
    /// The warnings in row order, each with the position of its row in the input.
    warnings: Vec<(usize, Warning)>,
    encoded: Option<Box<EncodedChanges>>,
}

impl Chunk {
    fn changes(&self) -> Vec<RowChange<'_>> {
        let width = self.values.len() / self.positions.len().max(1);
        let change = |at: usize| {
            let old = self.old.get(at).map(StoredRow::as_old);
            let new = (width > 0).then(|| WriteRow {
                handle: old.map_or_else(|| &self.handles[at], |old| old.handle),
                datums: &self.values[at * width..][..width],
            });
            RowChange { old, new }
        };
        (0..self.positions.len()).map(change).collect()
    }

    /// Moves the warnings that `eval` has collected to the input row at `position`, and returns whether there were any.
    fn take_warnings(&mut self, position: usize, eval: &EvalContext) -> bool {
        let has_any = eval.warnings.count() > 0;
        if has_any {
            let warnings = eval.warnings.take().into_iter();
            self.warnings.extend(warnings.map(|warning| (position, warning)));
        }
        has_any
    }

    /// Writes the changes, and returns how many were written. `earlier_rows` is the number of input rows before the
    /// chunk. `on_written` gets the new values of each written row.
    pub(super) async fn write(
        mut self,
        cx: &mut DmlContext<'_>,
        (target, work): (&mut Target<'_>, &ChunkWork),
        earlier_rows: u64,
        mut on_written: impl FnMut(&[Datum]),
    ) -> Result<u64> {
        let (eval, encoded) = (target.write.eval, self.encoded.take());
        let mut warnings = std::mem::take(&mut self.warnings).into_iter().peekable();
        let (changes, mut written) = (self.changes(), 0);
        let options = WriteOptions {
            catalog: Some(cx.env().catalog),
            ..work.options()
        };
        let mut outcomes = target.apply_encoded(cx, (&changes, encoded), options).await?;
        for (change, position) in changes.iter().zip(&self.positions) {
            while let Some((_, warning)) = warnings.next_if(|(row, _)| row <= position) {
                eval.warnings.add(warning);
            }
            eval.row_number
                .store(earlier_rows + *position as u64 + 1, Ordering::Relaxed);
            let values = change.new.map_or(&[][..], |new| new.datums);
            if target.is_written(&outcomes.take()?, values)? {
                written += 1;
                on_written(values);
            }
        }
        warnings.for_each(|(_, warning)| eval.warnings.add(warning));
        Ok(written)
    }
}

pub(super) enum ChunkKind {
    Insert(ChunkInsert),
    Update(StoredRowSlots, ChunkUpdate),
    Delete(StoredRowSlots),
}

/// Everything that the computation of a statement's chunks needs, in a form that other tasks can share.
pub(super) struct ChunkWork {
    kind: ChunkKind,
    table: Arc<WritableTable>,
    eval: EvalContext,
    /// The options without those that refer to `kind` and `eval`.
    options: WriteOptions<'static>,
    needs: EncodingNeeds,
}

/// Returns whether any task can evaluate the expression for a whole chunk, in bounded memory.
fn suits_chunks(expr: &Expr) -> bool {
    expr.is_vectorizable() && expr.is_bounded_by_its_columns() && !expr.has_effect()
}

impl ChunkWork {
    /// Returns `None` if something other than `kind` makes a row depend on the earlier ones.
    pub(super) fn new(cx: &mut DmlContext<'_>, target: &Target<'_>, kind: ChunkKind) -> Option<ChunkWork> {
        let may_cascade = match &kind {
            ChunkKind::Insert(_) => false,
            ChunkKind::Update(_, update) => update.partial.has_foreign_keys(),
            ChunkKind::Delete(_) => true,
        };
        if cx.observes_writes || cx.runs_programs() || cx.returned.is_some() {
            return None;
        }
        if target.has_stale_rows || target.write.partitions.is_some() {
            return None;
        }
        if may_cascade && has_cascades(target.table.info()) {
            return None;
        }
        let options = target.options_for_found(cx, None);
        Some(ChunkWork {
            kind,
            table: target.table.clone(),
            eval: target.write.eval.clone(),
            options: WriteOptions {
                for_update_ts: options.for_update_ts,
                wait: options.wait,
                foreign_keys: options.foreign_keys,
                locks_gaps: options.locks_gaps,
                duplicates: options.duplicates,
                has_locked_old_rows: options.has_locked_old_rows,
                zone: None,
                partitions: None,
                catalog: None,
                updated: None,
            },
            needs: EncodingNeeds::of(&*cx.txn.lock().ok()?),
        })
    }

    fn options(&self) -> WriteOptions<'_> {
        let mut options = self.options;
        match &self.kind {
            ChunkKind::Insert(_) => options.zone = Some(&self.eval.time_zone),
            ChunkKind::Update(_, update) => options.updated = Some(&update.partial),
            ChunkKind::Delete(_) => {}
        }
        options
    }

    /// Returns the slot with the record key of the row to change.
    fn key_slot(&self) -> Option<Slot> {
        match &self.kind {
            ChunkKind::Insert(_) => None,
            ChunkKind::Update(slots, _) | ChunkKind::Delete(slots) => Some(slots.key),
        }
    }

    /// Returns the chunk, or the rows if they must be processed one by one.
    fn compute(self: Arc<Self>, rows: Vec<Row>, earlier_rows: u64) -> InputRows {
        let Some(mut chunk) = self.changes_for(&rows, earlier_rows) else {
            return InputRows::Plain(rows);
        };
        let is_insert = matches!(self.kind, ChunkKind::Insert(_));
        if !is_insert || chunk.keys.is_some() {
            chunk.encoded = (self.table.writer).encode_ahead(&chunk.changes(), self.options(), self.needs);
        }
        if is_insert && chunk.keys != Some(GeneratedKeys::default()) {
            chunk.input = rows;
        }
        InputRows::Chunk(Box::new(chunk), self)
    }

    fn changes_for(&self, rows: &[Row], earlier_rows: u64) -> Option<Chunk> {
        let eval = self.eval.with_own_warnings();
        let mut chunk = Chunk {
            input_rows: rows.len(),
            ..Chunk::default()
        };
        let mut input = ChunkInput {
            rows,
            earlier_rows,
            table: &self.table,
            eval: &eval,
            chunk: &mut chunk,
        };
        match &self.kind {
            ChunkKind::Insert(insert) => insert.compute(&mut input)?,
            ChunkKind::Update(slots, update) => update.compute(*slots, &mut input)?,
            ChunkKind::Delete(slots) => {
                chunk.old = rows
                    .iter()
                    .map(|row| slots.read(row).ok()?)
                    .collect::<Option<_>>()?;
                chunk.positions = (0..rows.len()).collect();
            }
        }
        Some(chunk)
    }
}

/// The input rows of a chunk while its changes are computed.
struct ChunkInput<'c> {
    rows: &'c [Row],
    earlier_rows: u64,
    table: &'c WritableTable,
    eval: &'c EvalContext,
    chunk: &'c mut Chunk,
}

impl ChunkInput<'_> {
    /// Makes the row at `position` the one that warnings name.
    fn begin_row(&self, position: usize) {
        let number = self.earlier_rows + position as u64 + 1;
        self.eval.row_number.store(number, Ordering::Relaxed);
    }
}
