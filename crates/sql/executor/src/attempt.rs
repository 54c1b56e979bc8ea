//! One attempt at a statement that writes, or locks what it reads.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_error::Result;
use ilmenite_expr::EvalContext;
use ilmenite_planner::{
    DeletePlan, InsertPlan, InsertSource, Needs, Node, Planned, PlannedKind, QueryPlan, ResultColumn,
    TargetTable, UpdatePlan,
};
use ilmenite_store::{Timestamp, Transaction, TxnMode};
use ilmenite_types::FieldType;

use crate::cte::KeptRows;
use crate::env::StatementEnv;
use crate::insert::{
    Collision, Inserted, OnDuplicate, WRITE_ROWS, literal_rows, query_rows, value_rows, write_rows,
};
use crate::query;
use crate::result::{ResultSink, Row, StatementOutcome};
use crate::runtime::{
    BATCH_ROWS, MemoryGuard, ReadView, Runtime, SubqueryRows, SubqueryRunner, build, collect, row_bytes,
};
use crate::scan::TableAccess;
use crate::tables::WritableTable;
use crate::update::{Updated, delete_rows, meets_rows_once, update_rows, with_new_values};
use crate::write::{WriteContext, check_row, derived};

/// What an attempt did.
pub enum Done {
    Insert(Inserted),
    Update {
        matched: u64,
        changed: u64,
    },
    Delete(u64),
    /// The rows of a query that are locked now, and are still to be sent.
    Locked {
        columns: Arc<[ResultColumn]>,
        rows: Vec<Row>,
        /// What FOUND_ROWS() says.
        found: u64,
    },
}

/// How an attempt reads the newest.
#[derive(Debug, Clone, Copy)]
pub struct Newest {
    pub as_of: Timestamp,
    /// The one row that a statement looks at is locked before it is read, whether it is written then or not.
    pub locks_first: bool,
}

/// Runs a planned statement in `transaction`. On an error the transaction holds part of what was written: the caller takes it
/// back to where it stood.
pub async fn attempt(
    env: &StatementEnv<'_>,
    planned: &Planned,
    rows: Arc<SubqueryRows>,
    eval: &EvalContext,
    transaction: &mut Transaction,
    newest: Newest,
) -> Result<Done> {
    let runner = SubqueryRunner::new(planned.subqueries(), rows);
    let work = Work {
        runner: &runner,
        write: WriteContext {
            env,
            eval,
            for_update_ts: newest.as_of,
            locks_first: newest.locks_first,
            partitions: match &planned.kind {
                PlannedKind::Insert(plan) => plan.partitions.as_deref(),
                _ => None,
            },
        },
    };
    for (id, subquery) in planned.subqueries().iter().enumerate() {
        if subquery.plan.lock.is_some() {
            // On the heap: few statements have any.
            Box::pin(work.lock_within(id, &subquery.plan, transaction)).await?;
        }
    }
    match &planned.kind {
        PlannedKind::Query { plan, .. } => {
            let (rows, found) = query::read_and_lock(plan, &work, transaction).await?;
            Ok(Done::Locked {
                columns: plan.columns.clone(),
                rows,
                found,
            })
        }
        PlannedKind::Insert(plan) => work.insert(plan, transaction).await,
        PlannedKind::Update(plan) => work.update(plan, transaction).await,
        PlannedKind::Delete(plan) => work.delete(plan, transaction).await,
    }
}

/// What an attempt goes by, but for its transaction.
pub(crate) struct Work<'a> {
    runner: &'a SubqueryRunner<'a>,
    pub write: WriteContext<'a>,
}

impl Work<'_> {
    /// For operators: the newest rows, with the transaction's own writes over them.
    pub(crate) fn reading<'t>(&'t self, transaction: &'t Transaction) -> Runtime<'t> {
        Runtime {
            env: self.write.env,
            view: ReadView {
                store: self.write.env.store,
                txn: Some(transaction),
                ts: self.write.for_update_ts,
            },
            eval: self.write.eval.clone(),
            subqueries: self.runner,
        }
    }

    /// For operators whose rows are written as they come: what is read is the snapshot before the statement, so that none
    /// is met again. Only of a transaction that has written nothing.
    fn reading_before(&self) -> Runtime<'_> {
        Runtime {
            env: self.write.env,
            view: ReadView {
                store: self.write.env.store,
                txn: None,
                ts: self.write.for_update_ts,
            },
            eval: self.write.eval.clone(),
            subqueries: self.runner,
        }
    }

    /// Reads and locks the rows of a query within the statement, and keeps them for who reads it.
    async fn lock_within(&self, id: usize, plan: &QueryPlan, transaction: &mut Transaction) -> Result<()> {
        let (rows, _) = query::read_and_lock(plan, self, transaction).await?;
        let mut memory = MemoryGuard::new(&self.reading(transaction));
        memory.grow(rows.iter().map(|row| row_bytes(row)).sum())?;
        self.runner.keep(id, KeptRows::Memory(rows, memory))
    }

    async fn update(&self, plan: &UpdatePlan, transaction: &mut Transaction) -> Result<Done> {
        let tables = self.tables(&plan.targets)?;
        let mut updated = Updated::default();
        let locked = self.lock_first(&plan.rows, self.lock_wait(), transaction).await?;
        if !locked && transaction.is_read_only() && meets_rows_once(&plan.targets, &plan.rows) {
            let rt = self.reading_before();
            let mut executor = build(&plan.rows)?;
            let mut batch = Vec::new();
            while executor.next(&rt, &mut batch).await? {
                self.env().statement.turn().await?;
                let read = std::mem::take(&mut batch);
                let rows = with_new_values(plan, &tables, read, updated.read, &rt).await?;
                update_rows(plan, &tables, rows, transaction, &self.write, &mut updated).await?;
                self.wrote(updated.read, transaction).await?;
            }
        } else {
            let rt = self.reading(transaction);
            let (read, memory) = collect(&plan.rows, &rt, usize::MAX).await?;
            let rows = with_new_values(plan, &tables, read, 0, &rt).await?;
            drop(rt);
            update_rows(plan, &tables, rows, transaction, &self.write, &mut updated).await?;
            drop(memory);
        }
        Ok(Done::Update {
            matched: updated.matched,
            changed: updated.changed,
        })
    }

    async fn delete(&self, plan: &DeletePlan, transaction: &mut Transaction) -> Result<Done> {
        let tables = self.tables(&plan.targets)?;
        let once = meets_rows_once(&plan.targets, &plan.rows);
        let locked = self.lock_first(&plan.rows, self.lock_wait(), transaction).await?;
        if locked || !transaction.is_read_only() || !once {
            let (rows, memory) = collect(&plan.rows, &self.reading(transaction), usize::MAX).await?;
            let deleted = delete_rows(plan, &tables, &rows, once, transaction, &self.write).await?;
            drop(memory);
            return Ok(Done::Delete(deleted));
        }
        let rt = self.reading_before();
        let mut executor = build(&plan.rows)?;
        let mut batch = Vec::new();
        let mut deleted = 0;
        while executor.next(&rt, &mut batch).await? {
            self.env().statement.turn().await?;
            deleted += delete_rows(plan, &tables, &batch, once, transaction, &self.write).await?;
            self.wrote(deleted, transaction).await?;
        }
        Ok(Done::Delete(deleted))
    }

    /// Locks the row, if it is one that the statement looks at: so it is asked for once, and not to be read and to be locked.
    pub(crate) async fn lock_first(
        &self,
        rows: &Node,
        wait: Duration,
        transaction: &mut Transaction,
    ) -> Result<bool> {
        if !self.write.locks_first || transaction.mode() == TxnMode::Optimistic {
            return Ok(false);
        }
        let Some(scan) = rows.only_row() else {
            return Ok(false);
        };
        let Some(key) = TableAccess::new(scan).only_key(self.write.eval)? else {
            return Ok(false);
        };
        transaction
            .lock_to_read(key, self.write.for_update_ts, wait)
            .await?;
        Ok(true)
    }

    fn lock_wait(&self) -> Duration {
        self.write.env.settings.lock_wait_timeout
    }

    fn env(&self) -> &StatementEnv<'_> {
        self.write.env
    }

    /// A batch is written, and the transaction goes on: so many rows in all.
    async fn wrote(&self, rows: u64, transaction: &mut Transaction) -> Result<()> {
        self.env().statement.progress.set_rows(rows);
        Ok(transaction.stage_large().await?)
    }

    fn tables(&self, targets: &[TargetTable]) -> Result<Vec<Arc<WritableTable>>> {
        let tables = targets.iter();
        tables
            .map(|target| self.write.env.tables.writable(&target.table.info))
            .collect()
    }

    async fn insert(&self, plan: &InsertPlan, transaction: &mut Transaction) -> Result<Done> {
        let table = self.write.env.tables.writable(&plan.table.info)?;
        let mut inserted = Inserted::default();
        match &plan.source {
            InsertSource::Values(rows, literals) => {
                let (literals, width) = (literals.as_deref(), plan.columns.len().max(1));
                let values = literals.map_or(&[][..], |literals| &literals.values);
                inserted.to_come = (rows.len() + values.len() / width) as u64;
                inserted.several = inserted.to_come > 1;
                // A subquery sees the rows before its own.
                let at_once = if plan.subqueries.is_empty() { WRITE_ROWS } else { 1 };
                let (mut rows, mut values) = (rows.chunks(at_once), values.chunks(at_once * width));
                loop {
                    let first = inserted.records;
                    let rows = if let Some(chunk) = rows.next() {
                        let rt = self.reading(transaction);
                        value_rows(plan, &table, chunk, first, !inserted.several, &rt).await?
                    } else if let Some((literals, chunk)) = literals.zip(values.next()) {
                        let (text_type, eval) = (&literals.text_type, self.write.eval);
                        literal_rows(plan, &table, chunk, text_type, first, eval).await?
                    } else {
                        break;
                    };
                    self.write.env.statement.turn().await?;
                    inserted.to_come -= rows.len() as u64;
                    self.write_rows(plan, &table, rows, Vec::new(), transaction, &mut inserted)
                        .await?;
                    self.wrote(inserted.records, transaction).await?;
                }
            }
            InsertSource::Query(query) => {
                (inserted.several, inserted.are_of_query) = (true, true);
                self.insert_query(plan, query, &table, transaction, &mut inserted)
                    .await?;
            }
        }
        Ok(Done::Insert(inserted))
    }

    async fn insert_query(
        &self,
        plan: &InsertPlan,
        query: &QueryPlan,
        table: &WritableTable,
        transaction: &mut Transaction,
        inserted: &mut Inserted,
    ) -> Result<()> {
        let types: Vec<_> = query.columns.iter().map(|c| c.field_type.clone()).collect();
        if transaction.is_read_only() {
            let rt = self.reading_before();
            let mut executor = build(&query.root)?;
            let mut batch = Vec::new();
            while executor.next(&rt, &mut batch).await? {
                self.env().statement.turn().await?;
                let given = std::mem::take(&mut batch);
                self.write_query_rows(plan, table, given, &types, transaction, inserted)
                    .await?;
                self.wrote(inserted.records, transaction).await?;
            }
            return Ok(());
        }
        // Read to its end first: it may read the table that is written.
        let (rows, memory) = collect(&query.root, &self.reading(transaction), usize::MAX).await?;
        let mut rows = rows.into_iter();
        loop {
            let chunk: Vec<Row> = rows.by_ref().take(WRITE_ROWS).collect();
            if chunk.is_empty() {
                break;
            }
            self.env().statement.turn().await?;
            self.write_query_rows(plan, table, chunk, &types, transaction, inserted)
                .await?;
        }
        drop(memory);
        Ok(())
    }

    async fn write_query_rows(
        &self,
        plan: &InsertPlan,
        table: &WritableTable,
        given: Vec<Row>,
        types: &[FieldType],
        transaction: &mut Transaction,
        inserted: &mut Inserted,
    ) -> Result<()> {
        let mut beyond = Vec::new();
        let first = inserted.records;
        let rows = query_rows(plan, table, given, types, first, self.write.eval, &mut beyond).await?;
        self.write_rows(plan, table, rows, beyond, transaction, inserted)
            .await
    }

    async fn write_rows(
        &self,
        plan: &InsertPlan,
        table: &WritableTable,
        mut rows: Vec<Row>,
        mut beyond: Vec<Row>,
        transaction: &mut Transaction,
        inserted: &mut Inserted,
    ) -> Result<()> {
        if !plan.checks.is_empty() {
            (rows, beyond) = self.checked(plan, table, rows, beyond, transaction).await?;
        }
        let collision = match (&plan.on_duplicate, plan.replace, plan.ignore) {
            (Some(plan), ..) => Collision::Update(OnDuplicate {
                plan,
                work: self,
                beyond: &beyond,
            }),
            (None, true, _) => Collision::Replace,
            (None, false, true) => Collision::Skip,
            _ => Collision::Fail,
        };
        write_rows(table, rows, collision, transaction, &self.write, inserted).await
    }
}

impl Work<'_> {
    /// The rows that the view they are inserted into would show, each with what came beyond it; with IGNORE, others are left out.
    async fn checked(
        &self,
        plan: &InsertPlan,
        table: &WritableTable,
        rows: Vec<Row>,
        beyond: Vec<Row>,
        transaction: &Transaction,
    ) -> Result<(Vec<Row>, Vec<Row>)> {
        let (rt, eval) = (self.reading(transaction), self.write.eval);
        let needs = Needs::of(plan.checks.iter().map(|check| &check.condition));
        let (mut kept, mut beyond) = ((Vec::new(), Vec::new()), beyond.into_iter());
        for row in rows {
            let (mut whole, beyond) = (row.clone(), beyond.next());
            if plan.checks.iter().any(|check| !check.generated.is_empty()) {
                table.writer.complete(Some(&eval.time_zone), &mut whole)?;
                if !derived(table, &mut whole, Some(&eval.time_zone), eval)? {
                    continue;
                }
            }
            let check = || check_row(&plan.checks, 0, &whole, eval);
            match rt.evaluate(&needs, &whole, check).await? {
                None => {
                    kept.0.push(row);
                    kept.1.extend(beyond);
                }
                Some(error) if plan.ignore => self.write.eval.warn(error),
                Some(error) => return Err(error),
            }
        }
        Ok(kept)
    }
}

impl Done {
    /// What the client is told, after the rows that were locked are sent. `set`: what LAST_INSERT_ID(n) was given.
    pub async fn outcome(
        self,
        env: &StatementEnv<'_>,
        warnings: u64,
        set: Option<u64>,
        sink: &mut dyn ResultSink,
    ) -> Result<StatementOutcome> {
        Ok(match self {
            Done::Insert(inserted) => {
                let told = inserted.told_id(set);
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
            Done::Update { matched, changed } => StatementOutcome {
                affected: if env.settings.found_rows { matched } else { changed },
                last_insert_id: set.unwrap_or_default(),
                info: format!("Rows matched: {matched}  Changed: {changed}  Warnings: {warnings}"),
                ..StatementOutcome::default()
            },
            Done::Delete(deleted) => StatementOutcome {
                affected: deleted,
                ..StatementOutcome::default()
            },
            Done::Locked { columns, rows, found } => {
                sink.columns(&columns).await?;
                let sent = rows.len() as u64;
                for batch in rows.chunks(BATCH_ROWS) {
                    sink.rows(batch).await?;
                }
                StatementOutcome {
                    rows_sent: Some(sent),
                    found_rows: (found != sent).then_some(found),
                    ..StatementOutcome::default()
                }
            }
        })
    }
}
