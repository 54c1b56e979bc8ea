//! Executes INSERT, UPDATE and DELETE one row at a time, for statements that fire triggers or call stored
//! functions. Those programs must see the rows that the statement has written so far, so writes cannot be
//! batched. `triggers` writes each row.

use std::sync::atomic::Ordering;

use ilmenite_catalog::{TableInfo, TriggerEvent};
use ilmenite_error::Result;
use ilmenite_plan::traversal::visit;
use ilmenite_plan::{
    DeletePlan, InsertPlan, InsertSource, Node, NodeKind, PlannedStatement, PlannedStatementKind, QueryPlan,
    Slot, SubqueryPlan, TableScan, TargetTable, UpdatePlan,
};
use ilmenite_types::Datum;

use crate::attempt::{AttemptContext, AttemptResult};
use crate::build::build;
use crate::insert::{InsertSummary, literal_rows, query_rows, value_rows};
use crate::result::Row;
use crate::row_queue::RowQueue;
use crate::shared_transaction::ProgramHost;
use crate::triggers::{NullRules, PendingUpdate, TriggeredTable, UpdateOutcome, ViewChecks};
use crate::update::{ChangedRow, RowAssigner, SeenRows, UpdateCounts, assign_rows, found, moved_row};
use crate::write::{WriteContext, column_value};

/// Returns whether a statement can fire a trigger.
pub fn fires_triggers(planned: &PlannedStatement) -> bool {
    let any_has = |targets: &[TargetTable], event| {
        let mut tables = targets.iter().map(|target| &target.table.info);
        tables.any(|table| has_trigger(table, event))
    };
    match &planned.kind {
        PlannedStatementKind::Query { .. } => false,
        PlannedStatementKind::Insert(plan) => {
            insert_fires_triggers(&plan.table.info, plan.replace)
                || (plan.on_duplicate.is_some() && has_trigger(&plan.table.info, TriggerEvent::Update))
        }
        PlannedStatementKind::Update(plan) => any_has(&plan.targets, TriggerEvent::Update),
        PlannedStatementKind::Delete(plan) => any_has(&plan.targets, TriggerEvent::Delete),
    }
}

/// Returns whether inserting rows into `table` can fire a trigger. `replaces` is set for REPLACE.
pub fn insert_fires_triggers(table: &TableInfo, replaces: bool) -> bool {
    has_trigger(table, TriggerEvent::Insert) || (replaces && has_trigger(table, TriggerEvent::Delete))
}

fn has_trigger(table: &TableInfo, event: TriggerEvent) -> bool {
    table.triggers.iter().any(|trigger| trigger.event == event)
}

/// Returns the table scans of a statement, including those of its subqueries.
pub fn scans_of(planned: &PlannedStatement) -> Vec<&TableScan> {
    let root = match &planned.kind {
        PlannedStatementKind::Query { plan, .. } => Some(&plan.root),
        PlannedStatementKind::Insert(plan) => match &plan.source {
            InsertSource::Values(..) => None,
            InsertSource::Query(query) => Some(&query.root),
        },
        PlannedStatementKind::Update(plan) => Some(&plan.rows),
        PlannedStatementKind::Delete(plan) => Some(&plan.rows),
    };
    scans_in(root, planned.subqueries())
}

fn scans_in<'p>(root: Option<&'p Node>, subqueries: &'p [SubqueryPlan]) -> Vec<&'p TableScan> {
    let mut scans = Vec::new();
    for root in subqueries.iter().map(|subquery| &subquery.plan.root).chain(root) {
        visit(root, &mut |node| {
            if let NodeKind::Table(scan) = &node.kind {
                scans.push(&**scan);
            }
        });
    }
    scans
}

fn reads(root: Option<&Node>, subqueries: &[SubqueryPlan], table: &TableInfo) -> bool {
    let scans = scans_in(root, subqueries);
    scans.iter().any(|scan| scan.table.id == table.id)
}

/// One attempt of a DML statement that runs stored programs.
pub(crate) struct RowByRow<'a> {
    pub work: &'a AttemptContext<'a>,
    pub host: &'a dyn ProgramHost,
}

/// The state of an INSERT between two rows.
struct Inserter<'a> {
    plan: &'a InsertPlan,
    target: TriggeredTable<'a>,
    inserted: InsertSummary,
}

/// The state of an UPDATE for one of its target tables.
struct Updater<'a> {
    at: usize,
    target: TriggeredTable<'a>,
    /// See `ViewChecks::slots`.
    slots: Vec<(usize, Slot)>,
}

impl<'a> RowByRow<'a> {
    pub(crate) async fn insert(&self, plan: &'a InsertPlan) -> Result<AttemptResult> {
        let mut state = Inserter {
            plan,
            target: TriggeredTable::new(self.host, self.work.write, &plan.table, TriggerEvent::Insert)?,
            inserted: InsertSummary::default(),
        };
        let (rows, literals) = match &plan.source {
            InsertSource::Values(rows, literals) => (rows, literals.as_deref()),
            InsertSource::Query(query) => {
                Box::pin(self.insert_query(query, &mut state)).await?;
                return Ok(AttemptResult::Insert(state.inserted));
            }
        };
        let table = state.target.input_table()?;
        let values = literals.map_or(&[][..], |literals| &literals.values);
        let (mut rows, mut values) = (rows.chunks(1), values.chunks(plan.columns.len().max(1)));
        let count = (rows.len() + values.len()) as u64;
        state.inserted.several = count > 1;
        let rt = self.work.reading_shared(self.host);
        for before in 0..count {
            let made = if let Some(row) = rows.next() {
                value_rows(plan, &table, row, before, count == 1, &rt).await?
            } else if let Some((literals, row)) = literals.zip(values.next()) {
                literal_rows(plan, &table, row, &literals.text_type, before, &rt.eval).await?
            } else {
                break;
            };
            state.inserted.to_come = count - before - 1;
            for row in made {
                self.insert_row(row, Vec::new(), &mut state).await?;
            }
        }
        Ok(AttemptResult::Insert(state.inserted))
    }

    async fn insert_query(&self, query: &QueryPlan, state: &mut Inserter<'a>) -> Result<()> {
        let plan = state.plan;
        (state.inserted.several, state.inserted.are_of_query) = (true, true);
        let table = state.target.input_table()?;
        let types: Vec<_> = query.columns.iter().map(|c| c.field_type.clone()).collect();
        let rt = self.work.reading_shared(self.host);
        // A query that reads the target table must not see the new rows. Any other query runs between the
        // writes, so that the functions in its select list see them.
        let mut queue = match reads(Some(&query.root), &plan.subqueries, &plan.table.info) {
            true => Some(self.read_all(&query.root).await?),
            false => None,
        };
        let (mut executor, mut batch) = (build(&query.root)?, Vec::new());
        loop {
            match &mut queue {
                Some(queue) => batch = queue.pop()?.unwrap_or_default(),
                None if executor.next(&rt, &mut batch).await? => {}
                None => batch.clear(),
            }
            if batch.is_empty() {
                return Ok(());
            }
            for given in std::mem::take(&mut batch) {
                let (before, mut beyond) = (state.inserted.records, Vec::new());
                let made =
                    query_rows(plan, &table, vec![given], &types, before, &rt.eval, &mut beyond).await?;
                for row in made {
                    self.insert_row(row, std::mem::take(&mut beyond), state).await?;
                }
            }
        }
    }

    /// Inserts one row. `beyond` is empty, or holds the extra columns of the query's row.
    async fn insert_row(&self, mut row: Row, beyond: Vec<Row>, state: &mut Inserter<'a>) -> Result<()> {
        let Inserter {
            plan,
            target,
            inserted,
        } = state;
        let (plan, table, eval) = (*plan, target.table.clone(), self.work.write.eval);
        let is_single = !inserted.several;
        let type_of = |column: usize| &table.info().columns[column].field_type;
        let rules = NullRules {
            ignore_keeps_row: inserted.are_of_query,
            is_omitted: &|at| !plan.columns.contains(&at),
            replacement: &|at| column_value(&table, at, Datum::Null, type_of(at), eval, is_single),
        };
        let is_valid = target.before_insert(&mut row, rules).await?;
        let mut kept = (Vec::from_iter(is_valid.then_some(row)), beyond);
        if !plan.checks.is_empty() {
            let rt = self.work.reading_shared(self.host);
            kept = Box::pin(self.work.checked(plan, &table, kept.0, kept.1, &rt)).await?;
        }
        match kept.0.pop() {
            Some(row) => {
                let collision = self.work.collision(plan, &kept.1);
                target.insert(row, collision, inserted).await?;
            }
            None => inserted.records += 1,
        }
        target.wrote(inserted.records).await
    }

    pub(crate) async fn update(&self, plan: &'a UpdatePlan) -> Result<AttemptResult> {
        let mut updaters = Vec::with_capacity(plan.targets.len());
        for (at, target) in plan.targets.iter().enumerate() {
            updaters.push(Updater {
                at,
                target: self.open(target, TriggerEvent::Update)?,
                slots: checked_slots(plan, at),
            });
        }
        let (mut tables, mut assigners) = (Vec::new(), Vec::new());
        for updater in &updaters {
            tables.push(updater.target.input_table()?);
        }
        for (at, table) in tables.iter().enumerate() {
            let mut assigner = RowAssigner::new(table, &plan.assignments, &plan.checks, at);
            assigner.defers_checks = true;
            assigners.push(assigner);
        }
        let (env, rt) = (self.work.write.env, self.work.reading_shared(self.host));
        let mut input = self.read_all(&plan.rows).await?;
        let mut seen = SeenRows::new(&plan.targets, &plan.rows, env);
        // New values are computed just before their row is written, unless they are computed from a table
        // that the statement changes.
        let is_interleaved = updaters.len() == 1 && !reads(None, &plan.subqueries, tables[0].info());
        let (mut queue, mut counts, mut read) = (RowQueue::new(env), UpdateCounts::default(), 0);
        while let Some(rows) = input.pop()? {
            for row in rows {
                let assigned = assign_rows(plan, &assigners, vec![row], read, &mut seen, &rt).await?;
                read += 1;
                if !is_interleaved {
                    queue.push(assigned)?;
                    continue;
                }
                for row in &assigned {
                    self.update_row(plan, &mut updaters[0], row, &mut counts).await?;
                }
            }
        }
        for updater in &mut updaters {
            let (mut for_next_target, mut number) = (RowQueue::new(env), 0);
            while let Some(rows) = queue.pop()? {
                for row in &rows {
                    number += 1;
                    rt.eval.row_number.store(number, Ordering::Relaxed);
                    self.update_row(plan, updater, row, &mut counts).await?;
                }
                if updater.at + 1 < tables.len() {
                    for_next_target.push(rows)?;
                }
            }
            queue = for_next_target;
        }
        let UpdateCounts { matched, changed } = counts;
        Ok(AttemptResult::Update { matched, changed })
    }

    async fn update_row(
        &self,
        plan: &UpdatePlan,
        updater: &mut Updater<'a>,
        (input, news): &ChangedRow,
        counts: &mut UpdateCounts,
    ) -> Result<()> {
        let Updater { at, target, slots } = updater;
        let (Some(found), Some((new, _))) = (found(input, &plan.targets[*at])?, &news[*at]) else {
            return Ok(());
        };
        let change = PendingUpdate {
            old: target.table.decode(found.handle.as_ref(), &found.stored, None)?,
            new: new.clone(),
            found,
            refuses_null: false,
        };
        let checks = ViewChecks {
            checks: &plan.checks,
            target: *at,
            input,
            slots,
        };
        let rt = self.work.reading_shared(self.host);
        match target.update(change, checks, &rt).await? {
            UpdateOutcome::Missing if *at > 0 => return Err(moved_row()),
            UpdateOutcome::Missing => return Ok(()),
            UpdateOutcome::Skipped | UpdateOutcome::Unchanged(_) => {}
            UpdateOutcome::Written(_) => counts.changed += 1,
        }
        counts.matched += 1;
        target.wrote(counts.matched).await
    }

    pub(crate) async fn delete(&self, plan: &'a DeletePlan) -> Result<AttemptResult> {
        let mut tables = Vec::with_capacity(plan.targets.len());
        for target in &plan.targets {
            tables.push(self.open(target, TriggerEvent::Delete)?);
        }
        let env = self.work.write.env;
        let mut queue = self.read_all(&plan.rows).await?;
        let (mut seen, mut deleted) = (SeenRows::new(&plan.targets, &plan.rows, env), 0);
        for (at, table) in tables.iter_mut().enumerate() {
            let mut for_next_target = RowQueue::new(env);
            while let Some(rows) = queue.pop()? {
                for row in &rows {
                    if let Some(found) = found(row, &plan.targets[at])?
                        && seen.is_new(0, &found.key)?
                    {
                        deleted += u64::from(table.delete(found).await?);
                        table.wrote(deleted).await?;
                    }
                }
                if at + 1 < plan.targets.len() {
                    for_next_target.push(rows)?;
                }
            }
            queue = for_next_target;
        }
        Ok(AttemptResult::Delete(deleted))
    }

    fn open(&self, target: &'a TargetTable, event: TriggerEvent) -> Result<TriggeredTable<'a>> {
        let write = WriteContext {
            partitions: target.partitions.as_deref(),
            ..self.work.write
        };
        TriggeredTable::new(self.host, write, &target.table, event)
    }

    async fn read_all(&self, node: &Node) -> Result<RowQueue<'a, Row>> {
        let (env, rt) = (self.work.write.env, self.work.reading_shared(self.host));
        let (mut executor, mut batch, mut queue) = (build(node)?, Vec::new(), RowQueue::new(env));
        while executor.next(&rt, &mut batch).await? {
            env.statement.turn().await?;
            queue.push(std::mem::take(&mut batch))?;
        }
        Ok(queue)
    }
}

/// Returns the columns of target `at` that CHECK OPTION conditions can read, with their slots in the input.
fn checked_slots(plan: &UpdatePlan, at: usize) -> Vec<(usize, Slot)> {
    if plan.checks.is_empty() {
        return Vec::new();
    }
    let scans = scans_in(Some(&plan.rows), &[]);
    let mut scans = scans.into_iter();
    let scan = scans.find(|scan| scan.raw_slot == Some(plan.targets[at].raw_slot));
    scan.map(|scan| scan.columns.clone()).unwrap_or_default()
}
