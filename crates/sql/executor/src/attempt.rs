//! Executes one attempt of a DML statement or a locking read. `dispatch` starts and ends the attempt, and
//! this module writes its rows in batches.

mod dispatch;

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_plan::{
    DeletePlan, EvalRequirements, InsertPlan, InsertSource, Node, QueryPlan, ResultColumn, TargetTable,
    UpdatePlan,
};
use ilmenite_store::Transaction;
use ilmenite_types::FieldType;

use crate::build::build;
use crate::env::StatementEnv;
use crate::insert::{
    DuplicateKeyAction, InsertSummary, OnDuplicate, WRITE_ROWS, literal_rows, query_rows, value_rows,
    write_rows,
};
use crate::read_tracking::ReadTracker;
use crate::result::{ResultSink, Row, StatementOutcome};
use crate::row_queue::RowQueue;
use crate::runtime::{BATCH_ROWS, ReadView, Runtime, SubqueryRunner};
use crate::shared_transaction::{ProgramHost, TxnHandle};
use crate::statement_locks::StatementLocks;
use crate::table_cache::WritableTable;
use crate::update::{RowAssigner, SeenRows, UpdateCounts, assign_rows, delete_rows, update_rows};
use crate::write::{WriteContext, check_row, derived};

pub use dispatch::{CurrentReadOptions, attempt};

/// The result of one successful attempt to execute a DML statement or a locking read.
pub enum AttemptResult {
    Insert(InsertSummary),
    Update {
        matched: u64,
        changed: u64,
    },
    Delete(u64),
    /// The rows of a locking read, which have been locked but not yet sent to the client.
    Locked {
        columns: Arc<[ResultColumn]>,
        rows: Vec<Row>,
        /// The value for FOUND_ROWS().
        found: u64,
    },
}

/// The context of one attempt to execute a DML statement or a locking read, excluding the transaction.
pub(crate) struct AttemptContext<'a> {
    runner: &'a SubqueryRunner<'a>,
    reads: Option<&'a ReadTracker>,
    locks: Option<&'a StatementLocks>,
    pub write: WriteContext<'a>,
}

impl AttemptContext<'_> {
    /// Works like `reading`, for a statement that runs stored programs.
    pub(crate) fn reading_shared<'t>(&'t self, host: &'t dyn ProgramHost) -> Runtime<'t> {
        let mut rt = self.reading_before();
        rt.view.shared = Some(host.transaction());
        rt
    }

    pub(crate) fn reading_through<'t>(&'t self, transaction: &'t TxnHandle<'_>) -> Runtime<'t> {
        match transaction {
            TxnHandle::Exclusive(txn) => self.reading(txn),
            TxnHandle::Shared(host) => self.reading_shared(*host),
        }
    }

    /// Returns a runtime in which operators read the latest committed rows, overlaid with the transaction's
    /// own writes.
    pub(crate) fn reading<'t>(&'t self, transaction: &'t Transaction) -> Runtime<'t> {
        let mut rt = self.reading_before();
        rt.view.txn = Some(transaction);
        rt
    }

    /// Returns a runtime for a statement that writes rows while it is still reading its input. The runtime
    /// reads only committed data, so the statement never sees its own writes (the Halloween problem). It also
    /// misses the transaction's earlier writes, so it is valid only if there are none.
    fn reading_before(&self) -> Runtime<'_> {
        Runtime {
            env: self.write.env,
            view: ReadView {
                store: self.write.env.store,
                txn: None,
                shared: None,
                ts: self.write.for_update_ts,
            },
            eval: self.write.eval.clone(),
            subqueries: self.runner,
            reads: self.reads,
            locks: self.locks,
            is_plain_read: false,
        }
    }

    async fn update(&self, plan: &UpdatePlan, transaction: &mut Transaction) -> Result<AttemptResult> {
        let tables = self.tables(&plan.targets)?;
        let mut assigners = Vec::with_capacity(tables.len());
        for (at, table) in tables.iter().enumerate() {
            assigners.push(RowAssigner::new(table, &plan.assignments, &plan.checks, at));
        }
        let mut updated = UpdateCounts::default();
        let mut seen = SeenRows::new(&plan.targets, &plan.rows, self.env());
        let streams = transaction.is_read_only() && !seen.may_repeat();
        let (mut executor, mut batch) = (build(&plan.rows)?, Vec::new());
        let (mut queue, mut read) = (RowQueue::new(self.env()), 0);
        if streams {
            let rt = self.reading_before();
            while executor.next(&rt, &mut batch).await? {
                self.env().statement.turn().await?;
                let input = std::mem::take(&mut batch);
                let rows = assign_rows(plan, &assigners, input, read, &mut seen, &rt).await?;
                read += rows.len() as u64;
                update_rows(plan, 0, &tables[0], &rows, transaction, &self.write, &mut updated).await?;
                self.wrote(read, transaction).await?;
            }
        } else {
            let rt = self.reading(transaction);
            while executor.next(&rt, &mut batch).await? {
                self.env().statement.turn().await?;
                let input = std::mem::take(&mut batch);
                let rows = assign_rows(plan, &assigners, input, read, &mut seen, &rt).await?;
                read += rows.len() as u64;
                queue.push(rows)?;
            }
        }
        drop((executor, seen));
        for (at, table) in tables.iter().enumerate() {
            let mut for_next_target = RowQueue::new(self.env());
            while let Some(rows) = queue.pop()? {
                update_rows(plan, at, table, &rows, transaction, &self.write, &mut updated).await?;
                transaction.spill_large().await?;
                if at + 1 < tables.len() {
                    for_next_target.push(rows)?;
                }
            }
            queue = for_next_target;
        }
        Ok(AttemptResult::Update {
            matched: updated.matched,
            changed: updated.changed,
        })
    }

    async fn delete(&self, plan: &DeletePlan, transaction: &mut Transaction) -> Result<AttemptResult> {
        let tables = self.tables(&plan.targets)?;
        let mut seen = SeenRows::new(&plan.targets, &plan.rows, self.env());
        let mut deleted = 0;
        if !transaction.is_read_only() || seen.may_repeat() {
            let mut queue = self.read_all(&plan.rows, transaction).await?;
            for (at, table) in tables.iter().enumerate() {
                let mut for_next_target = RowQueue::new(self.env());
                while let Some(rows) = queue.pop()? {
                    deleted +=
                        delete_rows(plan, at, table, &rows, &mut seen, transaction, &self.write).await?;
                    transaction.spill_large().await?;
                    if at + 1 < tables.len() {
                        for_next_target.push(rows)?;
                    }
                }
                queue = for_next_target;
            }
            return Ok(AttemptResult::Delete(deleted));
        }
        let rt = self.reading_before();
        let mut executor = build(&plan.rows)?;
        let mut batch = Vec::new();
        while executor.next(&rt, &mut batch).await? {
            self.env().statement.turn().await?;
            deleted += delete_rows(plan, 0, &tables[0], &batch, &mut seen, transaction, &self.write).await?;
            self.wrote(deleted, transaction).await?;
        }
        Ok(AttemptResult::Delete(deleted))
    }

    /// Reads all rows of `node`, with the transaction's earlier writes, before the statement writes any.
    async fn read_all(&self, node: &Node, transaction: &Transaction) -> Result<RowQueue<'_, Row>> {
        let (rt, mut queue) = (self.reading(transaction), RowQueue::new(self.env()));
        let (mut executor, mut batch) = (build(node)?, Vec::new());
        while executor.next(&rt, &mut batch).await? {
            self.env().statement.turn().await?;
            queue.push(std::mem::take(&mut batch))?;
        }
        Ok(queue)
    }

    fn env(&self) -> &StatementEnv<'_> {
        self.write.env
    }

    /// Reports progress after a batch is written, and lets a large transaction stage its writes in the store.
    /// `rows` is the total so far.
    async fn wrote(&self, rows: u64, transaction: &mut Transaction) -> Result<()> {
        self.env().statement.progress.set_rows(rows);
        Ok(transaction.stage_large().await?)
    }

    fn tables(&self, targets: &[TargetTable]) -> Result<Vec<Arc<WritableTable>>> {
        let tables = targets.iter();
        tables
            .map(|target| self.write.env.target(&target.table.info))
            .collect()
    }

    async fn insert(&self, plan: &InsertPlan, transaction: &mut Transaction) -> Result<AttemptResult> {
        let table = self.write.env.target(&plan.table.info)?;
        let mut inserted = InsertSummary::default();
        match &plan.source {
            InsertSource::Values(rows, literals) => {
                let (literals, width) = (literals.as_deref(), plan.columns.len().max(1));
                let values = literals.map_or(&[][..], |literals| &literals.values);
                inserted.to_come = (rows.len() + values.len() / width) as u64;
                inserted.several = inserted.to_come > 1;
                // If the VALUES list has subqueries, write its rows one at a time, because each subquery must
                // see the rows that the statement has already inserted.
                let rows_per_batch = if plan.subqueries.is_empty() { WRITE_ROWS } else { 1 };
                let (mut rows, mut values) =
                    (rows.chunks(rows_per_batch), values.chunks(rows_per_batch * width));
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
        Ok(AttemptResult::Insert(inserted))
    }

    async fn insert_query(
        &self,
        plan: &InsertPlan,
        query: &QueryPlan,
        table: &WritableTable,
        transaction: &mut Transaction,
        inserted: &mut InsertSummary,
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
        // Read the whole query result first, because the query may read the target table.
        let mut queue = self.read_all(&query.root, transaction).await?;
        while let Some(rows) = queue.pop()? {
            self.env().statement.turn().await?;
            self.write_query_rows(plan, table, rows, &types, transaction, inserted)
                .await?;
            transaction.spill_large().await?;
        }
        Ok(())
    }

    async fn write_query_rows(
        &self,
        plan: &InsertPlan,
        table: &WritableTable,
        given: Vec<Row>,
        types: &[FieldType],
        transaction: &mut Transaction,
        inserted: &mut InsertSummary,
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
        inserted: &mut InsertSummary,
    ) -> Result<()> {
        if !plan.checks.is_empty() {
            let rt = self.reading(transaction);
            (rows, beyond) = self.checked(plan, table, rows, beyond, &rt).await?;
        }
        let collision = self.collision(plan, &beyond);
        write_rows(table, rows, collision, transaction, &self.write, inserted).await
    }

    pub(crate) fn collision<'p>(&'p self, plan: &'p InsertPlan, beyond: &'p [Row]) -> DuplicateKeyAction<'p> {
        match (&plan.on_duplicate, plan.replace, plan.ignore) {
            (Some(plan), ..) => DuplicateKeyAction::Update(OnDuplicate {
                plan,
                work: self,
                beyond,
            }),
            (None, true, _) => DuplicateKeyAction::Replace,
            (None, false, true) => DuplicateKeyAction::Skip,
            _ => DuplicateKeyAction::Fail,
        }
    }
}

impl AttemptContext<'_> {
    /// Enforces the target view's WITH CHECK OPTION. Returns the rows that pass, and their extra query
    /// columns from `beyond`. A failing row is an error, or is skipped with a warning under IGNORE.
    pub(crate) async fn checked(
        &self,
        plan: &InsertPlan,
        table: &WritableTable,
        rows: Vec<Row>,
        beyond: Vec<Row>,
        rt: &Runtime<'_>,
    ) -> Result<(Vec<Row>, Vec<Row>)> {
        let eval = self.write.eval;
        let needs = EvalRequirements::of(plan.checks.iter().map(|check| &check.condition));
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

impl AttemptResult {
    /// Sends the rows of a locking read and returns the statement's outcome for the client. `set` is the
    /// argument of LAST_INSERT_ID(n), if the statement called it.
    pub async fn outcome(
        self,
        env: &StatementEnv<'_>,
        warnings: u64,
        set: Option<u64>,
        sink: &mut dyn ResultSink,
    ) -> Result<StatementOutcome> {
        Ok(match self {
            AttemptResult::Insert(inserted) => {
                let told = inserted.reported_insert_id(set);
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
            AttemptResult::Update { matched, changed } => StatementOutcome {
                affected: if env.settings.found_rows { matched } else { changed },
                last_insert_id: set.unwrap_or_default(),
                info: format!("Rows matched: {matched}  Changed: {changed}  Warnings: {warnings}"),
                ..StatementOutcome::default()
            },
            AttemptResult::Delete(deleted) => StatementOutcome {
                affected: deleted,
                ..StatementOutcome::default()
            },
            AttemptResult::Locked { columns, rows, found } => {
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
