//! Computes and validates the new values of one row, for UPDATE and ON DUPLICATE KEY UPDATE.

use std::sync::Arc;

use ilmenite_catalog::TableId;
use ilmenite_catalog::TriggerEvent::Update;
use ilmenite_catalog::TriggerTiming::{After, Before};
use ilmenite_codec::Handle;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, Op};
use ilmenite_plan::{AssignmentPlan, EvalRequirements, RowCheck, Slot};
use ilmenite_table::{
    PartialUpdate, Partitioner, Row as WriteRow, RowChange, RowOutcome, WritableTable, exceeds_column_type,
    is_same_value,
};
use ilmenite_types::Datum;

use super::auto_increment::{advance_counter, id_of};
use super::chunk::ChunkUpdate;
use super::column_values::{changed, converted, to_utc};
use super::context::DmlContext;
use super::not_null::NotNullRules;
use super::target::{StoredRow, Target};
use super::write_context::WriteContext;
use crate::result::Row;

/// The update of one row.
pub(super) struct RowUpdate {
    pub found: StoredRow,
    /// The columns before and after the update, with TIMESTAMP values in UTC. See `RowAssigner::decode`.
    pub old: Row,
    pub new: Row,
    /// Whether the ON UPDATE CURRENT_TIMESTAMP assignments have been applied.
    pub is_stamped: bool,
}

impl RowUpdate {
    pub(super) fn new(found: StoredRow, old: Row) -> Self {
        RowUpdate {
            found,
            new: old.clone(),
            old,
            is_stamped: false,
        }
    }

    pub(super) fn as_change<'r>(&'r self, handle: &'r Handle) -> RowChange<'r> {
        RowChange {
            old: Some(self.found.as_old()),
            new: Some(WriteRow {
                handle,
                datums: &self.new,
            }),
        }
    }
}

pub(super) enum Validation {
    /// The statement itself has already deleted or moved the row.
    Missing,
    /// IGNORE skips the row.
    Skipped,
    /// The row needs no write. Its AFTER triggers have run.
    Unchanged,
    /// The row must be written with this handle.
    Changed(Handle),
}

/// Returns whether an assignment leaves its column as it is. `c = c` keeps the stored value, even a zero date that the
/// current SQL mode would reject.
pub(super) fn keeps_value(table: &WritableTable, assignment: &AssignmentPlan) -> bool {
    matches!(assignment.value.op, Op::Column { slot, .. } if Some(slot) == assignment.slot)
        || table.info().columns[assignment.column].is_generated()
}

/// Applies the ON UPDATE CURRENT_TIMESTAMP assignments to the columns that no trigger has changed.
pub(super) fn stamp<'p>(
    table: &WritableTable,
    stamps: impl Iterator<Item = &'p AssignmentPlan>,
    old: &[Datum],
    new: &mut [Datum],
    eval: &EvalContext,
) -> Result<()> {
    for AssignmentPlan { column, value, .. } in stamps {
        if is_same_value(&old[*column], &new[*column]) {
            let now = converted(
                table,
                *column,
                value.eval_exact(&[], eval)?,
                value.field_type(),
                eval,
            )?;
            new[*column] = to_utc(now, &table.info().columns[*column].field_type, &eval.time_zone)?;
        }
    }
    Ok(())
}

/// The assignments and CHECK OPTION conditions of one target.
pub(super) struct RowAssigner<'p> {
    assignments: &'p [AssignmentPlan],
    checks: &'p [RowCheck],
    target: usize,
    /// Whether no assignment has a subquery or can block.
    are_plain: bool,
    /// The work for the assigned columns, unless rows are written whole.
    pub partial: Option<Arc<PartialUpdate>>,
    /// Whether a trigger or a CHECK OPTION reads the columns that are not assigned.
    reads_whole_rows: bool,
    pub nulls: NotNullRules,
    /// The position of each column that `checks` can read, and its slot in the input row.
    pub slots: Vec<(usize, Slot)>,
    /// Whether ON UPDATE CURRENT_TIMESTAMP applies before the BEFORE triggers, if the statement changes the row.
    pub stamps_early: bool,
    /// Whether it otherwise applies after them, if they change the row. MySQL does that only in joins.
    pub stamps_late: bool,
}

impl<'p> RowAssigner<'p> {
    pub(super) fn new(
        table: &Target<'_>,
        assignments: &'p [AssignmentPlan],
        checks: &'p [RowCheck],
        target: usize,
    ) -> Result<Self> {
        let own = assignments
            .iter()
            .filter(|assignment| assignment.target == target);
        let may_write_others = table.has(Before, Update) || table.has_stale_rows;
        Ok(RowAssigner {
            partial: match may_write_others {
                true => None,
                false => table
                    .table
                    .partial_update(&Vec::from_iter(own.map(|assignment| assignment.column)))?,
            },
            reads_whole_rows: table.has(After, Update) || !checks.is_empty(),
            assignments,
            checks,
            target,
            are_plain: EvalRequirements::of(assignments.iter().map(|assignment| &assignment.value)).nothing(),
            nulls: NotNullRules {
                is_deferred: table.has(Before, Update),
                ..NotNullRules::default()
            },
            slots: Vec::new(),
            stamps_early: true,
            stamps_late: false,
        })
    }

    /// Returns whether the updates of different rows can be computed first and written afterwards, because none can
    /// be refused, and no expression can see another.
    pub(super) fn are_rows_independent(&self) -> bool {
        self.are_plain
            && !self.reads_whole_rows
            && self.partial.as_ref().is_some_and(|it| it.is_independent())
    }

    /// Returns the assignments in the form in which whole chunks evaluate them, if they can.
    pub(super) fn for_chunks(&self, table: &WritableTable) -> Option<ChunkUpdate> {
        let partial = self
            .partial
            .as_ref()
            .filter(|_| self.are_plain && !self.reads_whole_rows)?;
        ChunkUpdate::new(table, self.assignments, partial.clone())
    }

    /// Decodes a row for `compute`. The columns that the update neither reads nor writes may be NULL.
    pub(super) fn decode(&self, target: &Target<'_>, row: &StoredRow) -> Result<Row> {
        match self.partial.as_ref().filter(|_| !self.reads_whole_rows) {
            Some(partial) => {
                let mut values = Row::new();
                (target.table).decode_for(partial, row.handle.as_ref(), &row.stored, &mut values)?;
                Ok(values)
            }
            None => target.decode(row),
        }
    }

    fn own(&self, automatic: bool) -> impl Iterator<Item = &'p AssignmentPlan> + use<'p> {
        let target = self.target;
        self.assignments
            .iter()
            .filter(move |a| a.target == target && a.automatic == automatic)
    }

    /// Applies the assignments and the BEFORE triggers, and enforces NOT NULL and CHECK OPTION. Each expression
    /// is evaluated on `input`, with the results of the earlier ones. Returns `false` if IGNORE skips the row.
    pub(super) async fn compute(
        &self,
        cx: &DmlContext<'_>,
        target: &mut Target<'_>,
        update: &mut RowUpdate,
        input: &mut [Datum],
    ) -> Result<bool> {
        let eval = target.write.eval;
        for assignment in self.own(false) {
            if keeps_value(&target.table, assignment) {
                continue;
            }
            let AssignmentPlan {
                column, slot, value, ..
            } = assignment;
            let warnings = eval.warnings.count();
            let compute = || {
                converted(
                    &target.table,
                    *column,
                    value.eval_exact(input, eval)?,
                    value.field_type(),
                    eval,
                )
            };
            let value = match self.are_plain {
                true => compute()?,
                false => {
                    cx.evaluate(&EvalRequirements::of([value]), input, compute)
                        .await?
                }
            };
            let value = self.nulls.assigned(target, *column, value)?;
            let info = &target.table.info().columns[*column];
            if eval.warnings.count() > warnings && exceeds_column_type(&update.new[*column], info) {
                return Err(Error::table_changed());
            }
            if let Some(slot) = slot {
                input[*slot] = value.clone();
            }
            update.new[*column] = to_utc(value, &info.field_type, &eval.time_zone)?;
        }
        if self.stamps_early && changed(&update.old, &update.new) {
            self.stamp(target, update)?;
        }
        if self.nulls.is_deferred && !self.before_triggers(cx, target, update).await? {
            return Ok(false);
        }
        if self.checks.is_empty() {
            return Ok(true);
        }
        let new = target.preview(&update.new)?;
        for (column, slot) in self.slots.iter().filter(|(column, _)| *column < new.len()) {
            input[*slot] = new[*column].clone();
        }
        cx.check_view(self.checks, self.target, input).await
    }

    fn stamp(&self, target: &Target<'_>, update: &mut RowUpdate) -> Result<()> {
        update.is_stamped = true;
        stamp(
            &target.table,
            self.own(true),
            &update.old,
            &mut update.new,
            target.write.eval,
        )
    }

    async fn before_triggers(
        &self,
        cx: &DmlContext<'_>,
        target: &mut Target<'_>,
        update: &mut RowUpdate,
    ) -> Result<bool> {
        let (old, new) = (target.shown(&update.old)?, target.preview(&update.new)?);
        let (new, assigned) = target.fire(cx, (Before, Update), Some(old), Some(new)).await?;
        for (at, value) in new.into_iter().enumerate().filter(|(at, _)| assigned[*at]) {
            let ty = &target.table.info().columns[at].field_type;
            update.new[at] = to_utc(value, ty, &target.write.eval.time_zone)?;
        }
        self.nulls.enforce(target, &mut update.new, &assigned)
    }

    /// Computes the generated columns and checks the constraints of a row that has passed `compute`.
    pub(super) async fn validate(
        &self,
        cx: &mut DmlContext<'_>,
        target: &Target<'_>,
        update: &mut RowUpdate,
    ) -> Result<Validation> {
        if target.has_stale_rows && !self.rebase(cx, target, update).await? {
            return Ok(Validation::Missing);
        }
        let (table, write) = (&target.table, &target.write);
        if changed(&update.old, &update.new) {
            if self.stamps_late && !update.is_stamped {
                self.stamp(target, update)?;
            }
            let RowUpdate { found, old, new, .. } = update;
            if !write.accepts(table.writer.derive_updated(new, old, write.eval))? {
                return Ok(Validation::Skipped);
            }
            super::vector_dimensions::check(table.info(), new, Some(old))?;
            if changed(old, new) {
                if self.partial.is_some() {
                    return Ok(Validation::Changed(found.handle.clone()));
                }
                return changed_handle(table, found.table, &found.handle, new, write)
                    .await
                    .map(Validation::Changed);
            }
        }
        target
            .fire_after_update(cx, update)
            .await
            .map(|()| Validation::Unchanged)
    }

    /// Moves an update onto the row's current values. Returns `false` if the row no longer exists.
    async fn rebase(
        &self,
        cx: &mut DmlContext<'_>,
        target: &Target<'_>,
        update: &mut RowUpdate,
    ) -> Result<bool> {
        let read = update.found.stored.clone();
        if !target.reread(cx, &mut update.found).await? {
            return Ok(false);
        }
        if update.found.stored != read {
            let current = target.decode(&update.found)?;
            for (at, new) in update.new.iter_mut().enumerate() {
                if is_same_value(&update.old[at], new) && !self.own(false).any(|a| a.column == at) {
                    *new = current[at].clone();
                }
            }
            update.old = current;
        }
        Ok(true)
    }
}

impl Target<'_> {
    /// Handles the outcome of an update, and returns whether the row was written.
    pub(super) async fn after_update(
        &self,
        cx: &DmlContext<'_>,
        update: &RowUpdate,
        outcome: RowOutcome,
    ) -> Result<bool> {
        if !self.is_written(&outcome, &update.new)? {
            return Ok(false);
        }
        let id = id_of(&self.table, &update.new).filter(|id| id_of(&self.table, &update.old) != Some(*id));
        advance_counter(&self.table, id, self.write.env.catalog).await?;
        self.fire_after_update(cx, update).await.map(|()| true)
    }

    async fn fire_after_update(&self, cx: &DmlContext<'_>, update: &RowUpdate) -> Result<()> {
        if self.has(After, Update) {
            let (old, new) = (self.shown(&update.old)?, self.shown(&update.new)?);
            self.fire(cx, (After, Update), Some(old), Some(new)).await?;
        }
        Ok(())
    }
}

/// Returns the handle of an updated row. `new` has TIMESTAMP values in UTC, and `place` is the ID of the
/// partition or table that held the row.
async fn changed_handle(
    table: &WritableTable,
    place: TableId,
    old: &Handle,
    new: &[Datum],
    write: &WriteContext<'_>,
) -> Result<Handle> {
    if !table.generates_handles() {
        return table.handle(new, None, None);
    }
    let moves = match Partitioner::for_table(table.info())? {
        None => false,
        Some(partitioner) => {
            let to = partitioner.locate(new, None)?;
            to.is_some_and(|to| partitioner.ids()[to] != place)
        }
    };
    if !moves {
        return Ok(old.clone());
    }
    // The row moves to another partition, so allocate a new row ID. The old ID may already be in use there,
    // because EXCHANGE PARTITION brings in rows that were numbered by another table's counter.
    let id = write.env.catalog.alloc_row_ids(table.info(), 1).await?;
    table.handle(new, Some(id), None)
}
