//! Resolves the conflict of a new row with an existing row, for REPLACE and ON DUPLICATE KEY UPDATE.

use std::time::Duration;

use ahash::AHashSet;
use bytes::Bytes;
use ilmenite_catalog::TriggerEvent::Delete;
use ilmenite_codec::Handle;
use ilmenite_codec::key::record_key;
use ilmenite_error::{Error, Result};
use ilmenite_plan::OnDuplicatePlan;
use ilmenite_store::{LockKind, LockedKeys, Timestamp};
use ilmenite_table::{RowChange, RowOutcome, WritableTable};
use ilmenite_types::Datum;

use super::assignments::{RowAssigner, RowUpdate, Validation};
use super::auto_increment::id_of;
use super::column_values::changed;
use super::context::DmlContext;
use super::summary::InsertSummary;
use super::target::{StoredRow, Target};

/// An upper bound on the conflicting rows that REPLACE deletes for one new row. Deleting one may reveal
/// another, but there is at most one per unique key.
const MAX_COLLISIONS: usize = 70;

impl Target<'_> {
    /// Locks and reads the existing row, if `outcome` is a duplicate key that the statement may resolve.
    pub(super) async fn conflicting_row(
        &mut self,
        cx: &mut DmlContext<'_>,
        outcome: &RowOutcome,
        values: &[Datum],
    ) -> Result<Option<StoredRow>> {
        let RowOutcome::Duplicate { existing, .. } = outcome else {
            return Ok(None);
        };
        // This fails if the index is not public.
        self.write.refusal(&self.table, outcome, values)?;
        let (key, mut txn, mut retries) = (Bytes::from(existing.key()), cx.txn.lock()?, None);
        loop {
            let error = match self.write.current(&mut txn, key.clone()).await {
                Ok(Some(stored)) => return StoredRow::new(key, stored).map(Some),
                Ok(None) => Error::bug("a unique index entry points to a row that does not exist"),
                Err(error) => error,
            };
            if !self
                .prepare_retry(&error, txn.mode(), retries.get_or_insert_default())
                .await?
            {
                return Err(error);
            }
        }
    }

    /// Locks and reads the rows that have these record keys, without waiting. Returns `None` if a lock is not free.
    async fn lock_rows(
        &self,
        cx: &mut DmlContext<'_>,
        keys: Vec<Option<Bytes>>,
    ) -> Result<Option<Vec<Option<StoredRow>>>> {
        let (txn, wanted) = (cx.txn.lock()?, keys.iter().flatten().cloned().collect());
        let LockedKeys { values, mut acquired } = match txn
            .lock_as(LockKind::Exclusive, wanted, Timestamp::MAX, Duration::ZERO)
            .await
        {
            Err(ilmenite_store::Error::LockNotAvailable { .. }) => return Ok(None),
            locked => locked?,
        };
        if values.contains(&None) {
            let pairs = keys.iter().flatten().zip(&values);
            let absent = AHashSet::from_iter(pairs.filter(|(_, value)| value.is_none()).map(|(key, _)| key));
            acquired.retain(|key| absent.contains(key));
            txn.locker().unlock(&acquired).await?;
        }
        let mut values = values.into_iter();
        let row = |key: Option<Bytes>| {
            let found = key.and_then(|key| Some((key, values.next()??)));
            found.map(|(key, stored)| StoredRow::new(key, stored)).transpose()
        };
        keys.into_iter().map(row).collect::<Result<_>>().map(Some)
    }

    /// Returns the existing row of each handle in an unpartitioned table, which a new row with that handle duplicates
    /// whatever its other keys are. A repeated handle gets none. See `lock_rows`.
    pub(super) async fn rows_with_handles(
        &self,
        cx: &mut DmlContext<'_>,
        handles: impl Iterator<Item = Option<&Handle>>,
    ) -> Result<Option<Vec<Option<StoredRow>>>> {
        let key = |handle: &Handle| record_key(self.table.info().id, handle.as_ref()).into();
        let mut seen = AHashSet::new();
        let keys = handles.map(|handle| handle.filter(|handle| seen.insert(*handle)).map(key));
        self.lock_rows(cx, keys.collect()).await
    }

    /// Locks and reads the existing rows of a batch's duplicates that are not `known` yet, and returns one for each
    /// outcome. A row is returned only at its first occurrence, because it may change then. See `lock_rows`.
    pub(super) async fn conflicting_rows(
        &self,
        cx: &mut DmlContext<'_>,
        outcomes: &[RowOutcome],
        mut known: Vec<Option<StoredRow>>,
    ) -> Result<Option<Vec<Option<StoredRow>>>> {
        let mut seen = AHashSet::with_capacity(outcomes.len());
        known.resize_with(outcomes.len(), || None);
        let keys = Vec::from_iter(
            outcomes
                .iter()
                .zip(&mut known)
                .map(|(outcome, known)| match outcome {
                    RowOutcome::Duplicate { existing, .. }
                        if seen.insert((existing.table, &existing.handle)) =>
                    {
                        known.is_none().then(|| existing.key().into())
                    }
                    _ => known.take().and(None),
                }),
        );
        let read = self.lock_rows(cx, keys).await?;
        Ok(read.map(|read| {
            known
                .into_iter()
                .zip(read)
                .map(|(known, read)| known.or(read))
                .collect()
        }))
    }

    /// Deletes the rows that conflict with `new`, whose insertion had `outcome`, and inserts it. Returns `false`
    /// if IGNORE skips the row.
    pub(super) async fn replace(
        &mut self,
        cx: &mut DmlContext<'_>,
        new: ilmenite_table::Row<'_>,
        mut outcome: RowOutcome,
        summary: &mut InsertSummary,
    ) -> Result<bool> {
        let is_in_place = replaces_in_place(&self.table) && !self.has_any(Delete);
        let mut options = self.write.options();
        for _ in 0..MAX_COLLISIONS {
            let Some(mut found) = self.conflicting_row(cx, &outcome, new.datums).await? else {
                return self.is_written(&outcome, new.datums);
            };
            let mut differs = true;
            if is_in_place {
                let old = self.shown(&self.decode(&found)?)?;
                differs = changed(&old, new.datums);
                // REPLACE discards the values that are retained for an undo, even if the row looks identical.
                if !differs && self.table.info().kept_columns.is_empty() {
                    return Ok(true);
                }
                options.foreign_keys &=
                    !(found.handle == *new.handle && keeps_parents(&self.table, &old, new.datums));
            }
            if self.before_delete(cx, &mut found).await? {
                let deleted = self
                    .apply(cx, &[self.deletion(&found)], self.write.options_utc())
                    .await?
                    .take()?;
                if !self.after_delete(cx, &found, deleted).await? {
                    return Ok(false);
                }
            }
            summary.affected += u64::from(differs);
            summary.duplicates += u64::from(differs);
            outcome = self
                .apply(
                    cx,
                    &[RowChange {
                        old: None,
                        new: Some(new),
                    }],
                    options,
                )
                .await?
                .take()?;
        }
        Err(Error::bug(
            "REPLACE found more conflicting rows than the table has unique keys",
        ))
    }
}

/// Returns whether REPLACE leaves an identical existing row in place. It does if the table has only one
/// unique key and no foreign key references the table.
fn replaces_in_place(table: &WritableTable) -> bool {
    let info = table.info();
    let keys = info.indexes.iter().filter(|index| index.unique).count() + usize::from(info.pk_is_handle);
    keys == 1 && info.foreign_keys.referred_by.is_empty()
}

/// Returns whether a row that is replaced in place keeps its parents. MySQL treats that as an UPDATE, and so
/// neither checks nor locks them.
fn keeps_parents(table: &WritableTable, old: &[Datum], new: &[Datum]) -> bool {
    let info = table.info();
    let is_kept = |at: usize| old.get(at) == Some(&new[at]);
    info.foreign_keys.own.iter().all(|key| {
        key.columns_in(info)
            .is_some_and(|columns| columns.iter().all(|column| is_kept(column.offset)))
    })
}

/// The ON DUPLICATE KEY UPDATE clause of a running statement.
pub(crate) struct DuplicateUpdate<'p> {
    assigner: RowAssigner<'p>,
    /// The number of slots in the row on which the clause is evaluated.
    width: usize,
    /// The updates that are computed but not yet written.
    pending: Vec<RowUpdate>,
}

impl<'p> DuplicateUpdate<'p> {
    /// Outside strict mode, MySQL lets the clause assign NULL only if there are several rows of VALUES.
    pub(super) fn new(
        target: &Target<'_>,
        plan: &'p OnDuplicatePlan,
        has_several_values: bool,
    ) -> Result<Self> {
        let mut assigner = RowAssigner::new(target, &plan.assignments, &plan.checks, 0)?;
        (assigner.nulls.refuses_null, assigner.nulls.warns_once) = (!has_several_values, has_several_values);
        if !plan.checks.is_empty() {
            assigner.slots = (0..target.table.public).map(|column| (column, column)).collect();
        }
        Ok(DuplicateUpdate {
            assigner,
            width: plan.width,
            pending: Vec::new(),
        })
    }

    /// Returns whether the outcomes of inserting a batch stay the same if its duplicates are updated in between.
    pub(super) fn keeps_outcomes(&self, target: &Target<'_>) -> bool {
        target.write.is_pessimistic && !target.write.eval.ignores() && self.assigner.are_rows_independent()
    }

    /// Writes the updates that `apply` has deferred.
    pub(super) async fn flush(&mut self, cx: &mut DmlContext<'_>, target: &mut Target<'_>) -> Result<()> {
        let updates = std::mem::take(&mut self.pending);
        if updates.is_empty() {
            return Ok(());
        }
        let changes = Vec::from_iter(
            updates
                .iter()
                .map(|update| update.as_change(&update.found.handle)),
        );
        let options = target.options_for_found(cx, self.assigner.partial.as_deref());
        let mut outcomes = target.apply(cx, &changes, options).await?;
        for update in &updates {
            target.is_written(&outcomes.take()?, &update.new)?;
        }
        Ok(())
    }

    /// Updates the row `found`, given the new row's values and the extra columns of the query's row. Returns
    /// whether the row changes. `defers` leaves the write to `flush`, and requires `keeps_outcomes`.
    pub(super) async fn apply(
        &mut self,
        cx: &mut DmlContext<'_>,
        target: &mut Target<'_>,
        (found, defers): (StoredRow, bool),
        (values, extra): (&[Datum], &[Datum]),
        summary: &mut InsertSummary,
    ) -> Result<bool> {
        let old = target.decode(&found)?;
        let mut update = RowUpdate::new(found, old);
        let mut input = target.shown(&update.old)?;
        input.extend(values[..target.table.public].iter().chain(extra).cloned());
        input.resize(self.width.max(input.len()), Datum::Null);
        if !self.assigner.compute(cx, target, &mut update, &mut input).await? {
            return Ok(false);
        }
        summary.last_id = id_of(&target.table, &update.new);
        match self.assigner.validate(cx, target, &mut update).await? {
            Validation::Missing | Validation::Skipped => Ok(false),
            Validation::Unchanged => {
                // MySQL counts one row if a trigger or a replaced NULL reverts the statement's change.
                summary.affected += u64::from(update.is_stamped) + u64::from(cx.env().settings.found_rows);
                cx.return_row(|| target.shown(&update.old)).await.map(|()| false)
            }
            Validation::Changed(_) if defers => {
                cx.return_row(|| target.shown(&update.new)).await?;
                self.pending.push(update);
                Ok(true)
            }
            Validation::Changed(handle) => {
                let options = target.options_for_found(cx, self.assigner.partial.as_deref());
                let outcome = target
                    .apply(cx, &[update.as_change(&handle)], options)
                    .await?
                    .take()?;
                let is_updated = target.after_update(cx, &update, outcome).await?;
                if is_updated {
                    cx.return_row(|| target.shown(&update.new)).await?;
                }
                Ok(is_updated)
            }
        }
    }
}
