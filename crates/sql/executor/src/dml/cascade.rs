//! Applies the referential actions of foreign keys (CASCADE and SET NULL) when a parent row is deleted or its
//! key changes.
//!
//! The parent row is written first. That locks its key, so no other transaction can add a reference to it.
//! The child rows are then changed in batches through the same code path, so the cascade continues to their
//! own children. The search for child rows sees the statement's earlier writes.
//!
//! Foreign keys are processed in the same order as in InnoDB. A restricting foreign key does not block a
//! deletion because of child rows that an earlier foreign key's cascade has already deleted.

mod child_rows;

use std::slice::from_ref;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_catalog::{ForeignKeyBackReference, TableId, TableInfo};
use ilmenite_codec::key;
use ilmenite_error::{Error, Result, code};
use ilmenite_store::{LockKind, Timestamp, Transaction};
use ilmenite_table::{
    ChildAction, ChildRowSearch, EncodedChanges, OldRow, PartialUpdate, RowChange, RowOutcome, WritableTable,
    WriteOptions, cascade_order, referenced_columns,
};
use ilmenite_types::Datum;

use super::write_context::WriteContext;
use crate::result::Row;
use child_rows::ChildRows;

/// The maximum number of levels that a change may cascade through, as in MySQL.
const MAX_DEPTH: usize = 15;

/// The path by which a cascade reached a table.
#[derive(Clone, Default)]
struct CascadePath {
    depth: usize,
    /// The tables that the cascade has already updated. It must not update them again.
    updated: Vec<TableId>,
}

/// The old values of a parent row, and its new values unless it is deleted.
type ParentChange<'c> = (&'c [Datum], Option<&'c [Datum]>);

fn changes_rows(referral: &ForeignKeyBackReference) -> bool {
    referral.on_delete.changes_rows() || referral.on_update.changes_rows()
}

pub(super) fn has_cascades(table: &TableInfo) -> bool {
    table.foreign_keys.referred_by.iter().any(changes_rows)
}

impl WriteContext<'_> {
    /// Returns whether IGNORE may skip a row because of its cascade. Such a row must be applied alone.
    pub(super) fn may_undo_cascades(&self, table: &WritableTable) -> bool {
        self.eval.ignores() && self.env.settings.foreign_key_checks && has_cascades(table.info())
    }

    /// Applies the changes like `TableWriter::apply_into` and cascades them to child tables. Under IGNORE, a row
    /// whose cascade violates a constraint is skipped with a warning, and reported as `Missing`.
    pub(super) async fn apply(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        (changes, encoded): (&[RowChange<'_>], Option<Box<EncodedChanges>>),
        options: WriteOptions<'_>,
        outcomes: &mut Vec<RowOutcome>,
    ) -> Result<()> {
        let is_parent = options.foreign_keys
            && !table.info().foreign_keys.referred_by.is_empty()
            && options.updated.is_none_or(PartialUpdate::has_foreign_keys);
        if !is_parent || changes.iter().all(|change| change.old.is_none()) {
            return Ok(table
                .writer
                .apply_into(txn, (changes, encoded), options, outcomes)
                .await?);
        }
        if !has_cascades(table.info()) {
            return Box::pin(self.apply_alone(table, txn, (changes, encoded), options, outcomes)).await;
        }
        let savepoint = self.may_undo_cascades(table).then(|| txn.savepoint());
        let applied = self
            .apply_cascading(table, txn, changes, options, CascadePath::default(), outcomes)
            .await;
        match (applied, savepoint) {
            (Ok(()), Some(savepoint)) if matches!(outcomes[..], [RowOutcome::Referenced { .. }]) => {
                txn.rollback_to(savepoint)
            }
            (Err(error), Some(savepoint)) if breaks_rule(&error) => {
                txn.rollback_to(savepoint);
                self.eval.warn(error);
                outcomes.push(RowOutcome::Missing);
            }
            (applied, _) => applied?,
        }
        Ok(())
    }

    /// Applies the changes without their cascades. For a row that is still referenced, it waits for a shared lock on a
    /// child's index entry, which an uncommitted transaction may have deleted. If that commits, the statement is retried.
    async fn apply_alone(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        (changes, encoded): (&[RowChange<'_>], Option<Box<EncodedChanges>>),
        options: WriteOptions<'_>,
        outcomes: &mut Vec<RowOutcome>,
    ) -> Result<()> {
        let mut unconfirmed = Vec::with_capacity(changes.len());
        let applied = table
            .writer
            .apply_into(txn, (changes, encoded), options, &mut unconfirmed)
            .await;
        for (change, outcome) in changes.iter().zip(unconfirmed) {
            let mut referrals = table.info().foreign_keys.referred_by.iter();
            if let RowOutcome::Referenced { child, foreign_key } = outcome
                && let Some(at) =
                    referrals.position(|r| (r.child.table, r.foreign_key) == (child, foreign_key))
                && let Some(old) = self.old_values(table, txn, change).await?
                && let Some((key, ts)) = self.first_child(table, txn, at, &old).await?
            {
                txn.lock_as(
                    LockKind::Shared,
                    vec![key],
                    ts,
                    self.env.settings.lock_wait_timeout,
                )
                .await?;
            }
            outcomes.push(outcome);
        }
        Ok(applied?)
    }

    /// Decodes the row that a change replaces, if it exists.
    async fn old_values(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        change: &RowChange<'_>,
    ) -> Result<Option<Row>> {
        let Some(old) = change.old else { return Ok(None) };
        let stored = match old.stored {
            Some(stored) => Some(stored.clone()),
            None => {
                self.current(txn, key::record_key(old.table, old.handle.as_ref()).into())
                    .await?
            }
        };
        stored
            .map(|stored| table.decode(old.handle.as_ref(), &stored, None))
            .transpose()
    }

    /// Returns the index entry of a row that references `parent` through the foreign key at position `at` of the
    /// table's `referred_by`, and the timestamp at which it was found.
    async fn first_child(
        &self,
        table: &WritableTable,
        txn: &Transaction,
        at: usize,
        parent: &[Datum],
    ) -> Result<Option<(Bytes, Timestamp)>> {
        let referral = &table.info().foreign_keys.referred_by[at];
        let key = Vec::from_iter(referenced_columns(table.info(), referral).map(|at| parent[at].clone()));
        // A child that is not pinned is still being recovered, so no transaction can be deleting its rows.
        if key.iter().any(Datum::is_null) || self.env.pins.pinned(referral.child.table).is_none() {
            return Ok(None);
        }
        let search = ChildRowSearch::new(&table.writer, at, self.child_table(referral)?.info())?;
        let ts = self.env.store.timestamp().await?;
        let entry = search.scan(txn, &key, ts, true)?.first_entry().await?;
        Ok(entry.zip(Some(ts)))
    }

    fn apply_cascading<'f>(
        &'f self,
        table: &'f WritableTable,
        txn: &'f mut Transaction,
        changes: &'f [RowChange<'f>],
        options: WriteOptions<'f>,
        mut path: CascadePath,
        outcomes: &'f mut Vec<RowOutcome>,
    ) -> BoxFuture<'f, Result<()>> {
        Box::pin(async move {
            if path.depth >= MAX_DEPTH {
                return Err(Error::foreign_key_depth(MAX_DEPTH));
            }
            self.env.statement.turn().await?;
            if !has_cascades(table.info()) {
                return self
                    .apply_alone(table, txn, (changes, None), options, outcomes)
                    .await;
            }
            if changes.iter().any(|change| change.new.is_some()) {
                path.updated.push(table.info().id);
            }
            if self.are_independent(table, txn, changes).await? {
                outcomes.extend(self.apply_together(table, txn, changes, options, &path).await?);
                return Ok(());
            }
            let is_in_cycle = self.reached_tables(table, false).contains(&table.info().id);
            for &(mut change) in changes {
                self.env.statement.turn().await?;
                if is_in_cycle && change.new.is_none() {
                    // The cascade from an earlier row may have changed or deleted this row.
                    change.old = change.old.map(|old| OldRow { stored: None, ..old });
                }
                outcomes.extend(
                    self.apply_together(table, txn, from_ref(&change), options, &path)
                        .await?,
                );
                if !matches!(outcomes.last(), Some(RowOutcome::Written | RowOutcome::Missing)) {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Returns whether the cascade of one change cannot affect another change or its cascade.
    async fn are_independent(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        changes: &[RowChange<'_>],
    ) -> Result<bool> {
        let (info, mut reached) = (table.info(), self.reached_tables(table, true));
        reached.push(info.id);
        reached.sort_unstable();
        let is_tree = reached.is_sorted_by(|a, b| a < b);
        if changes.iter().any(|change| change.new.is_none()) {
            return Ok(is_tree);
        }
        // If the referenced key is not unique, an update can move children to a parent that is updated later.
        let is_unique = |referral: &ForeignKeyBackReference| {
            let child = self.env.pins.pinned(referral.child.table);
            child.is_some_and(|child| {
                child
                    .foreign_keys
                    .by_id(referral.foreign_key)
                    .is_some_and(|key| key.parent_key().path.is_exact())
            })
        };
        let referrals = &info.foreign_keys.referred_by;
        if is_tree && referrals.iter().all(is_unique) {
            return Ok(true);
        }
        for change in changes {
            let new = change.new.map(|new| new.datums);
            if let Some(old) = self.old_values(table, txn, change).await?
                && referrals
                    .iter()
                    .any(|referral| ChildAction::for_parent_change(info, referral, &old, new).is_some())
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Lists the child table of each foreign key that a cascade from `table` can follow. With `with_checked`, it
    /// includes the foreign keys that are only checked.
    fn reached_tables(&self, table: &WritableTable, with_checked: bool) -> Vec<TableId> {
        let (mut reached, mut pending) = (Vec::new(), vec![table.writer.table().clone()]);
        while let Some(parent) = pending.pop() {
            for referral in parent
                .foreign_keys
                .referred_by
                .iter()
                .filter(|r| with_checked || changes_rows(r))
            {
                if changes_rows(referral) && !reached.contains(&referral.child.table) {
                    pending.extend(self.env.pins.pinned(referral.child.table));
                }
                reached.push(referral.child.table);
            }
        }
        reached
    }

    /// Writes the parent rows, and then their cascades up to the first row that is refused.
    async fn apply_together(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
        path: &CascadePath,
    ) -> Result<Vec<RowOutcome>> {
        let (mut olds, mut outcomes) = (Vec::with_capacity(changes.len()), Vec::new());
        for change in changes {
            olds.push(self.old_values(table, txn, change).await?);
        }
        self.apply_alone(table, txn, (changes, None), options, &mut outcomes)
            .await?;
        let order = cascade_order(table.info(), &|child| self.env.pins.pinned(child));
        let mut written = Vec::with_capacity(changes.len());
        for ((change, old), outcome) in changes.iter().zip(&olds).zip(&mut outcomes) {
            let Some(old) = old else { continue };
            // A row that is still referenced may become deletable if its foreign keys are cascaded one at a
            // time. Do not try that if the cascade leads back to this table, because the cascade would reach
            // the same row again, which has not been deleted yet.
            if change.new.is_none()
                && matches!(outcome, RowOutcome::Referenced { .. })
                && !self.reached_tables(table, false).contains(&table.info().id)
            {
                self.cascade(table, txn, &order, &std::mem::take(&mut written), path)
                    .await?;
                *outcome = self
                    .delete_children_first(table, txn, &order, (change, old), options, path)
                    .await?;
            }
            match outcome {
                RowOutcome::Written => written.push((&old[..], change.new.map(|new| new.datums))),
                RowOutcome::Missing => {}
                _ => break,
            }
        }
        self.cascade(table, txn, &order, &written, path).await?;
        Ok(outcomes)
    }

    /// Tries to delete a row that is currently referenced, by processing its foreign keys one at a time. If the
    /// row cannot be deleted, the caller must roll back. Otherwise it must run the cascade again, because other
    /// transactions could add child rows until the deletion locked the parent row.
    async fn delete_children_first(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        order: &[usize],
        (change, old): (&RowChange<'_>, &[Datum]),
        options: WriteOptions<'_>,
        path: &CascadePath,
    ) -> Result<RowOutcome> {
        for &at in order {
            let referral = &table.info().foreign_keys.referred_by[at];
            if referral.on_delete.changes_rows() {
                self.cascade(table, txn, &[at], &[(old, None)], path).await?;
            } else if self.first_child(table, txn, at, old).await?.is_some() {
                return Ok(RowOutcome::Referenced {
                    child: referral.child.table,
                    foreign_key: referral.foreign_key,
                });
            }
        }
        let mut outcomes = Vec::new();
        self.apply_alone(table, txn, (from_ref(change), None), options, &mut outcomes)
            .await?;
        outcomes
            .pop()
            .ok_or_else(|| Error::bug("the table writer returned no outcome for a row"))
    }

    /// Applies the actions of the foreign keys at the positions `order` to the children of the changed rows.
    async fn cascade(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        order: &[usize],
        parents: &[ParentChange<'_>],
        path: &CascadePath,
    ) -> Result<()> {
        for &at in order {
            let referral = &table.info().foreign_keys.referred_by[at];
            let actions = parents.iter().filter_map(|(old, new)| {
                Some((
                    ChildAction::for_parent_change(table.info(), referral, old, *new)?,
                    new.is_some(),
                ))
            });
            let actions = Vec::from_iter(actions);
            if actions.is_empty() {
                continue;
            }
            let child = self.child_table(referral)?;
            let search = ChildRowSearch::new(&table.writer, at, child.info())?;
            let mut rows = ChildRows::new(self, &child, &search.columns, path);
            let ts = self.env.store.timestamp().await?;
            for (action, is_update) in &actions {
                self.env.statement.turn().await?;
                let mut scan = search.scan(txn, &action.key, ts, false)?;
                while let Some(keys) = scan.next_keys().await? {
                    if (*is_update && path.updated.contains(&child.info().id)) || !rows.can_store(action) {
                        let outcome = RowOutcome::Referenced {
                            child: child.info().id,
                            foreign_key: referral.foreign_key,
                        };
                        let error = self.refusal(&child, &outcome, &[])?;
                        return Err(
                            error.unwrap_or_else(|| Error::bug("a rejected cascade produced no error"))
                        );
                    }
                    for key in keys {
                        rows.push(txn, key, action).await?;
                    }
                }
            }
            rows.flush(txn).await?;
        }
        Ok(())
    }

    /// Returns a foreign key's child table, in the schema version that the transaction has pinned.
    fn child_table(&self, referral: &ForeignKeyBackReference) -> Result<Arc<WritableTable>> {
        let table = referral.child.table;
        let unpinned = || Error::bug(format!("the transaction has not pinned the child table {table}"));
        self.env
            .tables
            .writable(&self.env.pins.pinned(table).ok_or_else(unpinned)?)
    }
}

/// Returns whether the error is a constraint violation that IGNORE turns into a warning.
fn breaks_rule(error: &Error) -> bool {
    [
        code::row_is_referenced,
        code::no_referenced_row,
        code::duplicate_entry,
    ]
    .contains(&error.code)
}
