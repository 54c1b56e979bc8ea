//! Reverts the newest transaction of a journal, or retries the journal's conflicts, in one transaction.
//!
//! The rows are written directly, so no trigger fires and nothing cascades. The journal has the rows that triggers and
//! cascades changed. Constraints apply to the result, and not to each row, so cycles and swapped values return:
//!
//! 1. `Attempt::write` locks the rows, and restores the columns that still have the job's values. A row whose unique key
//!    is taken leaves the table for now, which frees its own keys. The other columns are stored as conflicts.
//! 2. `Attempt::reinsert` inserts those rows again.
//! 3. `Attempt::check_references` checks the foreign keys of all written rows.
//!
//! If a constraint fails, the transaction starts again, and stores the offending rows as conflicts. Each step reads the
//! journal one page at a time, so only the keys of such rows stay in memory.

mod projection;
mod references;
mod retained;
mod row_change;
mod row_reverter;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use ahash::{AHashMap, AHashSet};
use bytes::Bytes;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_ddl::{
    ConflictKey, ConflictReason, Journal, JournalHead, JournalWrite, RowChanges, TableVersion,
};
use ilmenite_error::{Error, Result};
use ilmenite_expr::EvalContext;
use ilmenite_session::SessionContext;
use ilmenite_session::statement::{StatementTables, eval_context};
use ilmenite_session::txn::Access;
use ilmenite_store::{Timestamp, Transaction};
use ilmenite_table::{RowMoves, cancel_row_moves};

use crate::refused;
use projection::Projection;
use row_change::{Circumstances, Origin, RecordedRow};
use row_reverter::{PlannedRow, RowReverter};

/// The number of attempts after which all rows become conflicts. Each follows a chain of constraints one row further.
const MAX_ATTEMPTS: usize = 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pass {
    /// Reverts the journal's last entry, which must have rows, and the other entries of its transaction.
    Transaction,
    /// Tries the conflicts again. In the last pass, a row that has its old values is no conflict any more. Before it,
    /// those values may be an application's, which the revert of an earlier change must keep. `is_retry` is
    /// whether an earlier rollback or undo has reported them.
    Conflicts { is_last: bool, is_retry: bool },
}

/// A part of the journal that is read at one time.
#[derive(Clone)]
enum Page {
    Entry(u64),
    ConflictsAfter(Option<ConflictKey>),
}

/// The rows that must become conflicts.
#[derive(Default)]
struct Exclusions {
    rows: AHashMap<Bytes, ConflictReason>,
    /// The tables whose moved rows all stay, because the journal cannot tell which of their keys belong together.
    moved_rows: AHashSet<TableId>,
    is_everything: bool,
}

impl Exclusions {
    fn len(&self) -> usize {
        self.rows.len() + self.moved_rows.len()
    }

    fn reason(&self, table: TableId, row: &RecordedRow) -> Option<ConflictReason> {
        let is_dependent = self.is_everything || (row.origin.moves_rows && self.moved_rows.contains(&table));
        self.rows
            .get(&row.key)
            .copied()
            .or(is_dependent.then_some(ConflictReason::Dependent))
    }
}

/// The outcome of a revert whose transaction is ready to commit.
pub(crate) struct Reverted {
    pub head: JournalHead,
    /// The size of the restored rows.
    pub bytes: usize,
    /// Whether the next revert can run during the commit, because it reads the changed data only with locks.
    pub may_overlap: bool,
}

/// Runs `pass` in a new transaction, which the caller must commit. `wait` limits each wait for a row lock. `committing` is
/// the head of an earlier revert that has not committed yet.
pub(crate) async fn revert(
    ctx: &mut SessionContext,
    journal: &Journal,
    pass: Pass,
    (wait, committing): (Duration, Option<&JournalHead>),
) -> Result<Reverted> {
    ctx.check_writable()?;
    let mut excluded = Exclusions::default();
    for attempts in 1..=MAX_ATTEMPTS + 1 {
        excluded.is_everything = attempts > MAX_ATTEMPTS;
        ctx.txn.begin(&ctx.vars, None, false, Some(true)).await?;
        let reverting = async {
            let mut work = ctx.txn.statement(&ctx.vars, Access::Write).await?;
            let mut attempt = Attempt {
                eval: eval_context(ctx, true, &[]),
                write: match committing {
                    Some(head) => journal.open_after(head)?,
                    None => journal.open().await?,
                },
                ctx,
                journal,
                pass,
                wait,
                excluded: &mut excluded,
                reverters: BTreeMap::new(),
                projections: BTreeMap::new(),
                has_conflicts: false,
                moving: BTreeMap::new(),
                has_references: false,
                bytes: 0,
            };
            let txn = work.transaction()?;
            let is_valid = attempt.ctx.statement.until_stopped(attempt.run(txn)).await?;
            if !is_valid {
                return Ok(None);
            }
            let head = attempt.write.finish(txn)?;
            Ok(Some(Reverted {
                may_overlap: head.conflicts == 0 && attempt.moving.is_empty() && !attempt.has_references,
                head,
                bytes: attempt.bytes,
            }))
        };
        match reverting.await {
            Ok(Some(reverted)) => return Ok(reverted),
            Ok(None) => ctx.txn.rollback().await?,
            Err(error) => return ctx.txn.rollback().await.and(Err(error)),
        }
    }
    Err(Error::bug(
        "a revert that writes no rows has violated a constraint",
    ))
}

struct Attempt<'a> {
    ctx: &'a SessionContext,
    journal: &'a Journal,
    write: JournalWrite,
    eval: EvalContext,
    pass: Pass,
    wait: Duration,
    excluded: &'a mut Exclusions,
    /// The reverter of each table that still exists, by the table's first id.
    reverters: BTreeMap<TableId, RowReverter>,
    /// The projection of each recorded definition onto its table, or `None` if that table is gone.
    projections: BTreeMap<TableVersion, Option<Projection>>,
    /// Whether the journal had conflicts before this transaction.
    has_conflicts: bool,
    /// The tables whose rows the reverted transaction has moved, each with that transaction's start.
    moving: BTreeMap<TableId, Timestamp>,
    /// Whether a row has changed a foreign key or a referenced key.
    has_references: bool,
    bytes: usize,
}

/// The rows of a page, by their tables' first ids.
type PlannedPage = BTreeMap<TableId, Vec<PlannedRow>>;

impl Attempt<'_> {
    /// Returns whether the result satisfies all constraints. Otherwise it has added exclusions.
    async fn run(&mut self, txn: &mut Transaction) -> Result<bool> {
        self.has_conflicts = self.write.head.conflicts > 0;
        let (mut displaced, mut with_references) = (Vec::new(), Vec::new());
        let (known, mut rejected) = (self.excluded.len(), Vec::new());
        let mut next = Some(match self.pass {
            Pass::Transaction => Page::Entry(self.write.head.entries - 1),
            Pass::Conflicts { .. } => {
                self.write.head.conflicts = 0;
                Page::ConflictsAfter(None)
            }
        });
        while let Some(page) = next {
            let planned;
            (planned, next) = self.plan(&page, Some(txn)).await?;
            let (keys, has_references) = self.write(txn, planned, &mut rejected).await?;
            displaced.extend((!keys.is_empty()).then(|| (page.clone(), keys)));
            with_references.extend(has_references.then_some(page));
            txn.stage_large().await?;
        }
        for (page, keys) in displaced {
            self.reinsert(txn, &page, &keys, &mut rejected).await?;
            txn.stage_large().await?;
        }
        self.has_references = !with_references.is_empty();
        // A row that is missing from its table would make its relatives fail too.
        if rejected.is_empty() {
            for page in &with_references {
                self.check_references(txn, page, &mut rejected).await?;
            }
        }
        self.excluded.rows.extend(rejected);
        // The job's earlier changes must not take its own moves for an application's.
        for (table, started) in &self.moving {
            if !self.excluded.is_everything && !self.excluded.moved_rows.contains(table) {
                cancel_row_moves(txn, self.reverters[table].table(), *started).await?;
            }
        }
        Ok(self.excluded.len() == known)
    }

    /// Writes the rows and the conflicts of a page. Returns the keys of the rows that `reinsert` must write, and whether
    /// a row has changed a foreign key or a referenced key.
    async fn write(
        &mut self,
        txn: &mut Transaction,
        planned: PlannedPage,
        rejected: &mut Vec<(Bytes, ConflictReason)>,
    ) -> Result<(AHashSet<Bytes>, bool)> {
        let (mut displaced, mut has_references) = (AHashSet::new(), false);
        for (table, rows) in planned {
            let reverter = &self.reverters[&table];
            for row in &rows {
                self.bytes += row.key.len() + row.present.as_ref().map_or(0, Bytes::len);
                if let Some(conflict) = reverter.conflict(row)? {
                    if conflict.moves_rows && !self.excluded.is_everything {
                        self.excluded.moved_rows.insert(table);
                    }
                    self.write.put_conflict(txn, reverter.table(), conflict)?;
                }
            }
            let written = Vec::from_iter(rows.iter().filter(|row| row.is_written));
            has_references |= references::are_changed(reverter.table(), &rows);
            displaced.extend(reverter.write(txn, self.ctx, written, rejected).await?);
        }
        Ok((displaced, has_references))
    }

    async fn reinsert(
        &mut self,
        txn: &mut Transaction,
        page: &Page,
        keys: &AHashSet<Bytes>,
        rejected: &mut Vec<(Bytes, ConflictReason)>,
    ) -> Result<()> {
        for (table, rows) in self.plan(page, None).await?.0 {
            let rows = Vec::from_iter(rows.iter().filter(|row| keys.contains(&row.key)));
            self.reverters[&table]
                .reinsert(txn, self.ctx, &rows, rejected)
                .await?;
        }
        Ok(())
    }

    async fn check_references(
        &mut self,
        txn: &mut Transaction,
        page: &Page,
        rejected: &mut Vec<(Bytes, ConflictReason)>,
    ) -> Result<()> {
        for (table, rows) in self.plan(page, None).await?.0 {
            references::check(txn, self.ctx, &self.reverters[&table], &rows, rejected).await?;
        }
        Ok(())
    }

    /// Decides what happens to the rows of a page, and returns the next page. The first visit passes its transaction,
    /// which locks the rows and consumes the page. Later visits find the same committed values, and so the same plan.
    async fn plan(
        &mut self,
        page: &Page,
        mut txn: Option<&mut Transaction>,
    ) -> Result<(PlannedPage, Option<Page>)> {
        self.ctx.statement.turn().await?;
        let (entries, next) = match page {
            Page::Entry(number) => {
                let entry = self.journal.entry(*number).await?.into_rows()?;
                if let Some(txn) = &mut txn {
                    self.write.pop(txn)?;
                    self.write.head.state.rows += entry.rows.len() as u64;
                }
                let next = number.checked_sub(1).filter(|_| !entry.begins_transaction);
                (vec![entry], next.map(Page::Entry))
            }
            Page::ConflictsAfter(key) => {
                let conflicts = self.journal.conflicts_after(key.as_ref()).await?;
                let next = conflicts
                    .last()
                    .map(|(key, _)| Page::ConflictsAfter(Some(key.clone())));
                if let Some(txn) = &mut txn {
                    // The count was reset, and only the conflicts that remain add to it.
                    let remaining = self.write.head.conflicts;
                    conflicts
                        .iter()
                        .try_for_each(|(key, _)| self.write.remove_conflict(txn, key))?;
                    self.write.head.conflicts = remaining;
                }
                (
                    conflicts.into_iter().map(|(_, conflict)| conflict).collect(),
                    next,
                )
            }
        };
        let mut tables: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in entries {
            if let Some((table, rows)) = self.project(entry).await? {
                tables.entry(table).or_default().extend(rows);
            }
        }
        let mut planned = PlannedPage::new();
        for (table, mut rows) in tables {
            if self.has_conflicts && self.pass == Pass::Transaction {
                self.merge_conflicts(table, &mut rows, txn.as_deref_mut()).await?;
            }
            planned.insert(table, self.compare(table, rows, txn.as_deref_mut()).await?);
        }
        Ok((planned, next))
    }

    /// Combines each row with the conflict that the revert of a later transaction has left for it.
    async fn merge_conflicts(
        &mut self,
        table: TableId,
        rows: &mut [RecordedRow],
        mut txn: Option<&mut Transaction>,
    ) -> Result<()> {
        let keys = Vec::from_iter(rows.iter().map(|row| (table, row.key.clone())));
        let conflicts = self.journal.conflicts_of(&keys).await?;
        for ((row, key), conflict) in rows.iter_mut().zip(&keys).zip(conflicts) {
            let Some(conflict) = conflict else { continue };
            if let Some(txn) = &mut txn {
                self.write.remove_conflict(txn, key)?;
            }
            for later in self
                .project(conflict)
                .await?
                .into_iter()
                .flat_map(|(_, rows)| rows)
            {
                row.merge(later);
            }
        }
        Ok(())
    }

    /// Compares recorded rows with the committed ones.
    async fn compare(
        &self,
        table: TableId,
        rows: Vec<RecordedRow>,
        txn: Option<&mut Transaction>,
    ) -> Result<Vec<PlannedRow>> {
        let (reverter, store) = (&self.reverters[&table], &self.ctx.engine.store);
        let keys = Vec::from_iter(rows.iter().map(|row| row.key.clone()));
        let stored = match txn {
            Some(txn) => txn.lock(keys, Timestamp::MAX, self.wait).await?,
            None => store.batch_get(&keys, store.timestamp().await?).await?,
        };
        let (moves, mut moved_keys) = (RowMoves::read(store, reverter.table()).await?, BTreeMap::new());
        let mut planned = Vec::with_capacity(rows.len());
        for (row, present) in rows.into_iter().zip(stored) {
            let Origin { row_moves, times, .. } = row.origin;
            let since = times.map_or(Timestamp::MAX, |(_, recorded)| recorded);
            let moved = moved_keys
                .entry((row_moves, since))
                .or_insert_with(|| moves.keys_moved_since(row_moves?, since));
            let circumstances = Circumstances {
                has_moved: moved.as_ref().map(|keys| keys.contains(&row.key)),
                is_retry: matches!(self.pass, Pass::Conflicts { is_retry: true, .. }),
                accepts_old_values: matches!(self.pass, Pass::Conflicts { is_last: true, .. }),
                exclusion: self.excluded.reason(table, &row),
            };
            planned.push(reverter.plan(row, present, circumstances, &self.eval).await?);
        }
        Ok(planned)
    }

    /// Converts the rows of an entry to the present definition of their table. Returns `None` if that table is gone.
    async fn project(&mut self, entry: RowChanges) -> Result<Option<(TableId, Vec<RecordedRow>)>> {
        if !self.projections.contains_key(&entry.table) {
            let recorded = self.journal.definition(entry.table).await?;
            let reverter = self.reverter_of(&recorded, entry.conflict.is_some()).await?;
            let projection = reverter
                .map(|reverter| Projection::new(&recorded, reverter.table()))
                .transpose()?;
            self.projections.insert(entry.table, projection);
        }
        let Some(projection) = &self.projections[&entry.table] else {
            return Ok(None);
        };
        let table = projection.table().first_id();
        if let Some((started, _)) = entry
            .times
            .filter(|_| entry.moves_rows && entry.conflict.is_none())
        {
            self.moving.insert(table, started);
        }
        Ok(Some((
            table,
            projection.rows(entry, self.reverters[&table].writer())?,
        )))
    }

    /// Takes the metadata lock on the table that had the definition `recorded`. Returns `None` if it no longer exists.
    async fn reverter_of(&mut self, recorded: &TableInfo, is_conflict: bool) -> Result<Option<&RowReverter>> {
        let (ctx, id) = (self.ctx, recorded.first_id());
        let new = match self.reverters.entry(id) {
            Entry::Occupied(known) => return Ok(Some(known.into_mut())),
            Entry::Vacant(new) => new,
        };
        let view = ctx.engine.catalog.view();
        let table = view.table_by_lineage(id);
        let Some((schema, table)) = table.and_then(|table| Some((view.schema_of(table.id)?, table))) else {
            // A conflict outlives its table if the rollback itself drops that.
            return match ctx.engine.ddl.dropping_job(id).await?.filter(|_| !is_conflict) {
                None => Ok(None),
                Some(job) => Err(refused(format!(
                    "cannot restore the rows of table {}, because job {job} has dropped or truncated it; recover the \
                     table, or make that final with ADMIN PURGE DDL JOBS {job}",
                    recorded.name
                ))),
            };
        };
        let mut tables = StatementTables::default();
        tables
            .add(ctx, &schema.name.original, &table.name.original, true)
            .await?;
        let pinned = tables
            .used()
            .map(|named| &named.found.info)
            .find(|info| info.first_id() == id);
        Ok(Some(new.insert(RowReverter::new(
            pinned.ok_or_else(Error::schema_changed)?,
            self.wait,
        )?)))
    }
}
