//! Reverts the newest transaction of a journal, in one transaction.
//!
//! The rows are written directly, so no trigger fires and nothing cascades. The journal has the rows that triggers and
//! cascades changed. A row is left alone if it has been written since, or if a constraint rejects its old value.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use ilmenite_ddl::{Journal, JournalEntry, JournalHead, MAX_LISTED_ROWS, RowChanges, SkippedRow};
use ilmenite_error::{Error, Result};
use ilmenite_store::Transaction;

use super::row_restorer::{Restoration, RowRestorer};
use crate::context::SessionContext;
use crate::statement::{StatementTables, eval_context};
use crate::txn::Access;

/// The rows that are left alone: their number, and the first of them.
#[derive(Default)]
pub(super) struct SkippedRows {
    count: u64,
    listed: Vec<SkippedRow>,
}

impl SkippedRows {
    pub(super) fn add(&mut self, describe: impl FnOnce() -> SkippedRow) {
        self.count += 1;
        if self.listed.len() < MAX_LISTED_ROWS {
            self.listed.push(describe());
        }
    }
}

/// Reverts the journal's last entry, which must have rows, and the other entries of its transaction. `wait` limits
/// each wait for a row lock. Returns the new head, and the size of the writes in bytes.
pub async fn revert_transaction(
    ctx: &mut SessionContext,
    journal: &Journal,
    wait: Duration,
) -> Result<(JournalHead, usize)> {
    ctx.check_writable()?;
    ctx.txn.begin(&ctx.vars, None, false, Some(true)).await?;
    let reverting = async {
        let mut work = ctx.txn.statement(&ctx.vars, Access::Write).await?;
        let txn = work.transaction()?;
        txn.keep_in_memory();
        let head = ctx
            .statement
            .until_stopped(revert_entries(ctx, txn, journal, wait))
            .await?;
        Ok((head, txn.buffered_bytes()))
    };
    match reverting.await {
        Ok(done) => ctx.txn.commit().await.map(|()| done),
        Err(error) => ctx.txn.rollback().await.and(Err(error)),
    }
}

async fn revert_entries(
    ctx: &SessionContext,
    txn: &mut Transaction,
    journal: &Journal,
    wait: Duration,
) -> Result<JournalHead> {
    let (mut write, eval) = (journal.open().await?, eval_context(ctx, true, &[]));
    // Each table has the rows that a constraint has rejected so far.
    let mut tables: BTreeMap<_, (Option<RowRestorer>, Vec<Restoration>)> = BTreeMap::new();
    let mut skipped = SkippedRows::default();
    loop {
        let JournalEntry::Rows(changes) = journal.entry(write.head.entries - 1).await? else {
            return Err(Error::bug("a transaction in a journal has no first entry"));
        };
        write.pop(txn)?;
        let table = match tables.entry((changes.table, changes.checks_foreign_keys)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert((restorer_for(ctx, journal, &changes, wait).await?, Vec::new())),
        };
        match table {
            (Some(restorer), rejected) => {
                let rows = restorer.prepare(txn, &eval, &changes.rows, &mut skipped).await?;
                rejected.extend(restorer.write(txn, &ctx.engine.catalog, rows).await?);
            }
            // The table has been dropped or truncated since.
            _ => skipped.count += changes.rows.len() as u64,
        }
        write.head.state.rows += changes.rows.len() as u64;
        txn.spill_large().await?;
        if changes.begins_transaction {
            break;
        }
    }
    // A rejected row may depend on one that was restored later, through a foreign key or a unique key.
    let mut has_advanced = true;
    while std::mem::take(&mut has_advanced) {
        for (restorer, rejected) in tables.values_mut().filter(|(_, rejected)| !rejected.is_empty()) {
            let Some(restorer) = restorer else { continue };
            ctx.statement.turn().await?;
            let (count, mut rows) = (rejected.len(), std::mem::take(rejected));
            rows.reverse();
            *rejected = restorer.write(txn, &ctx.engine.catalog, rows).await?;
            has_advanced |= rejected.len() < count;
        }
    }
    for (restorer, rejected) in tables.values() {
        restorer
            .iter()
            .for_each(|restorer| restorer.skip_rejected(rejected, &mut skipped));
    }
    journal
        .skip_rows(&mut write, txn, skipped.count, skipped.listed)
        .await?;
    Ok(write.finish(txn)?)
}

/// Takes the metadata lock on the table of `changes`. Returns `None` if that table no longer exists.
async fn restorer_for(
    ctx: &SessionContext,
    journal: &Journal,
    changes: &RowChanges,
    wait: Duration,
) -> Result<Option<RowRestorer>> {
    let (recorded, view) = (journal.definition(changes).await?, ctx.engine.catalog.view());
    let table = view.table_by_lineage(recorded.first_id());
    let Some((schema, table)) = table.and_then(|table| Some((view.schema_of(table.id)?, table))) else {
        return Ok(None);
    };
    let mut tables = StatementTables::default();
    tables
        .add(ctx, &schema.name.original, &table.name.original, true)
        .await?;
    let mut pinned = tables.used().map(|named| &named.found.info);
    let pinned = pinned.find(|info| info.first_id() == recorded.first_id());
    let pinned = pinned.ok_or_else(Error::schema_changed)?;
    RowRestorer::new(&schema.name, &recorded, pinned, changes.checks_foreign_keys, wait).map(Some)
}
