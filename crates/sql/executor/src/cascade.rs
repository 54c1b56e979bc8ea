//! Applies the referential actions of foreign keys (CASCADE and SET NULL) when a parent row is deleted or its
//! key changes.
//!
//! The parent row is written first. That locks its key, so no other transaction can add a reference to it.
//! The child rows are then changed in batches through the same code path, so the cascade continues to their
//! own children. The search for child rows sees the statement's earlier writes.
//!
//! Foreign keys are processed in the same order as in InnoDB. A restricting foreign key does not block a
//! deletion because of child rows that an earlier foreign key's cascade has already deleted.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_catalog::{ForeignKeyBackReference, KeyPath, ReferentialAction, TableId};
use ilmenite_codec::{Handle, key};
use ilmenite_error::{Error, Result, code};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, Timestamp, Transaction};
use ilmenite_table::{
    IndexCodec, OldRow, Row, RowChange, RowOutcome, WriteOptions, cascade_order, is_char,
    referencing_columns, without_padding,
};
use ilmenite_types::{Datum, FieldType};

use crate::insert::WRITE_ROWS;
use crate::table_cache::WritableTable;
use crate::write::WriteContext;

/// The maximum number of levels that a change may cascade through, as in MySQL.
const MAX_DEPTH: usize = 15;

/// The path by which a cascade reached a table.
#[derive(Clone, Default)]
struct CascadePath {
    depth: usize,
    /// The tables that the cascade has already updated. It must not update them again.
    updated: Vec<TableId>,
}

/// The child rows that reference a deleted or updated parent row through one foreign key.
struct CascadeChildRows<'a> {
    referral: &'a ForeignKeyBackReference,
    child: Arc<WritableTable>,
    /// The codec of the index used to find the child rows, or `None` if they are found by their record keys.
    codec: Option<IndexCodec>,
    /// The offsets of the referencing columns.
    columns: Vec<usize>,
    /// The child rows found but not yet written: each row's record key and its new foreign key values, or
    /// `None` to delete the row.
    pending: Vec<(Bytes, Option<Vec<Datum>>)>,
}

/// An applied change and the previously stored value of its row.
type AppliedRowChange<'c> = (&'c RowChange<'c>, &'c Bytes);

fn changes_others(table: &WritableTable) -> bool {
    let mut referrals = table.info().foreign_keys.referred_by.iter();
    referrals.any(|r| r.on_delete.changes_rows() || r.on_update.changes_rows())
}

impl WriteContext<'_> {
    /// Applies the changes like `TableWriter::apply` and cascades them to child tables. Under IGNORE, a row
    /// whose cascade violates a constraint is skipped and reported as `Missing`.
    pub(crate) async fn apply(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
    ) -> Result<Vec<RowOutcome>> {
        if !options.foreign_keys || !changes_others(table) {
            return self.apply_alone(table, txn, changes, options).await;
        }
        if !self.eval.ignores() {
            return self
                .apply_with_foreign_keys(table, txn, changes, options, CascadePath::default())
                .await;
        }
        let mut outcomes = Vec::with_capacity(changes.len());
        for change in changes {
            // A skipped row must be rolled back together with all its cascaded changes.
            let before = txn.savepoint();
            let one = std::slice::from_ref(change);
            match self
                .apply_with_foreign_keys(table, txn, one, options, CascadePath::default())
                .await
            {
                Ok(one) => {
                    if matches!(one[..], [RowOutcome::Referenced { .. }]) {
                        txn.rollback_to(before);
                    }
                    outcomes.extend(one);
                }
                Err(error) if breaks_rule(&error) => {
                    txn.rollback_to(before);
                    self.eval.warn(error);
                    outcomes.push(RowOutcome::Missing);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(outcomes)
    }

    async fn apply_alone(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
    ) -> Result<Vec<RowOutcome>> {
        let outcomes = table.writer.apply(txn, changes, options).await?;
        for (change, outcome) in changes.iter().zip(&outcomes) {
            if let (Some(old), RowOutcome::Referenced { child, foreign_key }) = (change.old, outcome) {
                self.wait_for_follower(table, txn, old, (*child, *foreign_key))
                    .await?;
            }
        }
        Ok(outcomes)
    }

    /// Waits for the lock on a child row that references the parent row `old`, because an uncommitted
    /// transaction may have deleted that child row. If that transaction commits, the statement is retried.
    async fn wait_for_follower(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        old: OldRow<'_>,
        by: (TableId, i64),
    ) -> Result<()> {
        let mut referrals = table.info().foreign_keys.referred_by.iter();
        let found = referrals.position(|r| (r.child.table, r.foreign_key) == by);
        let (Some(at), Some(stored)) = (found, old.stored) else {
            return Ok(());
        };
        let ts = self.env.store.timestamp().await?;
        if let Some(key) = self
            .first_follower(table, txn, at, (old.handle, stored), ts)
            .await?
        {
            txn.lock(vec![key], ts, self.env.settings.lock_wait_timeout)
                .await?;
        }
        Ok(())
    }

    /// Returns the record key of a child row that references the given row through the foreign key at index
    /// `at` of the table's `referred_by`.
    async fn first_follower(
        &self,
        table: &WritableTable,
        txn: &Transaction,
        at: usize,
        (handle, stored): (&Handle, &Bytes),
        ts: Timestamp,
    ) -> Result<Option<Bytes>> {
        let Some(begins) = table.writer.followers_of(at)?.of(handle, stored)? else {
            return Ok(None);
        };
        let followers = self.followers(&table.info().foreign_keys.referred_by[at])?;
        let options = ScanOptions {
            limit: 1,
            ..ScanOptions::default()
        };
        let mut scan = txn.scan_at(KeyRange::prefix(&begins), ts, options)?;
        let mut batch = KvBatch::new();
        scan.next_batch(&mut batch).await?;
        let first = batch.iter().next();
        let key = first.map(|(entry, value)| followers.row_key(entry, &Bytes::copy_from_slice(value)));
        key.transpose()
    }

    fn apply_with_foreign_keys<'f>(
        &'f self,
        table: &'f WritableTable,
        txn: &'f mut Transaction,
        changes: &'f [RowChange<'f>],
        options: WriteOptions<'f>,
        way: CascadePath,
    ) -> BoxFuture<'f, Result<Vec<RowOutcome>>> {
        Box::pin(async move {
            if way.depth >= MAX_DEPTH {
                return Err(Error::foreign_key_depth(MAX_DEPTH));
            }
            if !self.comes_back(table)? {
                return self.apply_piece(table, txn, changes, options, &way).await;
            }
            // The cascade from one row may affect the next row in the batch, so apply the changes one at a
            // time.
            let mut outcomes = Vec::with_capacity(changes.len());
            for change in changes {
                let one = [match (change.old, change.new) {
                    (Some(old), None) => RowChange {
                        old: Some(OldRow { stored: None, ..old }),
                        new: None,
                    },
                    _ => *change,
                }];
                outcomes.extend(self.apply_piece(table, txn, &one, options, &way).await?);
            }
            Ok(outcomes)
        })
    }

    async fn apply_piece(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
        way: &CascadePath,
    ) -> Result<Vec<RowOutcome>> {
        self.env.statement.turn().await?;
        // Save the old row values first, because child rows are looked up by them.
        let mut olds = Vec::with_capacity(changes.len());
        for change in changes {
            olds.push(match change.old {
                Some(OldRow {
                    stored: None,
                    table,
                    handle,
                }) => {
                    let key = key::record_key(table, handle.as_ref()).into();
                    self.current(txn, key).await?
                }
                Some(old) => old.stored.cloned(),
                None => None,
            });
        }
        let mut outcomes = self.apply_alone(table, txn, changes, options).await?;
        let turns = cascade_order(table.info(), &|child| self.env.pins.pinned(child));
        let mut written: Vec<AppliedRowChange<'_>> = Vec::with_capacity(changes.len());
        for ((change, stored), outcome) in changes.iter().zip(&olds).zip(&mut outcomes) {
            let Some(stored) = stored else { continue };
            let is_kept = change.new.is_none() && matches!(outcome, RowOutcome::Referenced { .. });
            // A row that is still referenced may become deletable if its foreign keys are cascaded one at a
            // time. Do not try that if the cascade leads back to this table, because the cascade would reach
            // the same row again, which has not been deleted yet.
            if is_kept && turns.len() > 1 && !self.comes_back(table)? {
                self.follow(table, txn, &turns, &std::mem::take(&mut written), way)
                    .await?;
                let in_turns = self.delete_in_turns(table, txn, &turns, (change, stored), options, way);
                *outcome = in_turns.await?;
            } else if *outcome == RowOutcome::Written {
                written.push((change, stored));
            }
        }
        self.follow(table, txn, &turns, &written, way).await?;
        Ok(outcomes)
    }

    /// Tries to delete a row that is currently referenced, by processing its foreign keys one at a time in
    /// the order `turns`. If the row cannot be deleted, the caller must roll back the changes cascaded so
    /// far.
    async fn delete_in_turns(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        turns: &[usize],
        (change, stored): AppliedRowChange<'_>,
        options: WriteOptions<'_>,
        way: &CascadePath,
    ) -> Result<RowOutcome> {
        let old = change
            .old
            .ok_or_else(|| Error::bug("a cascading delete has no old row"))?;
        for &at in turns {
            let referral = &table.info().foreign_keys.referred_by[at];
            if referral.on_delete.changes_rows() {
                self.follow(table, txn, &[at], &[(change, stored)], way).await?;
                continue;
            }
            let ts = self.env.store.timestamp().await?;
            if self
                .first_follower(table, txn, at, (old.handle, stored), ts)
                .await?
                .is_some()
            {
                return Ok(RowOutcome::Referenced {
                    child: referral.child.table,
                    foreign_key: referral.foreign_key,
                });
            }
        }
        let outcome = self.apply_alone(table, txn, &[*change], options).await?.pop();
        if outcome == Some(RowOutcome::Written) {
            // Run the cascade again, because other transactions could have added child rows before the
            // deletion locked the parent row.
            self.follow(table, txn, turns, &[(change, stored)], way).await?;
        }
        outcome.ok_or_else(|| Error::bug("the table writer returned no outcome for a row change"))
    }

    /// Applies the referential actions (CASCADE or SET NULL) of the foreign keys listed in `turns` to the
    /// child rows of the `changed` parent rows.
    async fn follow(
        &self,
        table: &WritableTable,
        txn: &mut Transaction,
        turns: &[usize],
        changed: &[AppliedRowChange<'_>],
        way: &CascadePath,
    ) -> Result<()> {
        for &at in turns {
            let referral = &table.info().foreign_keys.referred_by[at];
            if !referral.on_delete.changes_rows() && !referral.on_update.changes_rows() {
                continue;
            }
            let mut followers = self.followers(referral)?;
            let mut begins = table.writer.followers_of(at)?;
            for &(change, stored) in changed {
                let action = match change.new {
                    Some(_) => referral.on_update,
                    None => referral.on_delete,
                };
                let Some(old) = change.old.filter(|_| action.changes_rows()) else {
                    continue;
                };
                let Some(begins) = begins.of(old.handle, stored)? else {
                    continue;
                };
                let set = match change.new {
                    None if action == ReferentialAction::Cascade => None,
                    Some(new) => {
                        let news = referred_values(table, referral, new.datums);
                        let before = table.decode(old.handle.as_ref(), stored, None)?;
                        if news == referred_values(table, referral, &before) {
                            continue;
                        }
                        Some(match action {
                            ReferentialAction::Cascade => news,
                            _ => vec![Datum::Null; referral.columns.len()],
                        })
                    }
                    None => Some(vec![Datum::Null; referral.columns.len()]),
                };
                let updates = change.new.is_some();
                self.find_followers(&mut followers, txn, begins, set, updates, way)
                    .await?;
            }
            self.write_followers(&mut followers, txn, way).await?;
        }
        Ok(())
    }

    fn followers<'a>(&self, referral: &'a ForeignKeyBackReference) -> Result<CascadeChildRows<'a>> {
        let child = self.tied(referral.child.table)?;
        let info = child.info();
        let codec = match referral.child.path {
            KeyPath::Unique(id) | KeyPath::Index(id) => {
                let missing = || Error::bug(format!("table {} has no index {id}", info.name));
                Some(IndexCodec::new(info, info.index_by_id(id).ok_or_else(missing)?)?)
            }
            _ => None,
        };
        let columns = referencing_columns(info, referral)?;
        Ok(CascadeChildRows {
            referral,
            codec,
            columns,
            child,
            pending: Vec::new(),
        })
    }

    /// Returns a table that a foreign key links to the written table, in the schema version that the
    /// transaction has pinned.
    fn tied(&self, table: TableId) -> Result<Arc<WritableTable>> {
        let pinned = self.env.pins.pinned(table);
        let info = pinned.ok_or_else(|| {
            Error::bug(format!(
                "child table {table} of a foreign key is not pinned by the transaction"
            ))
        })?;
        self.env.tables.writable(&info)
    }

    /// Returns whether a cascade that starts at this table can lead back to the same table.
    fn comes_back(&self, table: &WritableTable) -> Result<bool> {
        let mut seen = Vec::new();
        let mut next = vec![table.writer.table().clone()];
        while let Some(info) = next.pop() {
            for referral in &info.foreign_keys.referred_by {
                let child = referral.child.table;
                if !(referral.on_delete.changes_rows() || referral.on_update.changes_rows()) {
                    continue;
                }
                if child == table.info().id {
                    return Ok(true);
                }
                if !seen.contains(&child) {
                    seen.push(child);
                    next.extend(self.env.pins.pinned(child));
                }
            }
        }
        Ok(false)
    }

    /// Finds the child rows whose index or record keys start with `begins`, and queues their changes. `set`
    /// holds their new foreign key values, or is `None` to delete them.
    async fn find_followers(
        &self,
        followers: &mut CascadeChildRows<'_>,
        txn: &mut Transaction,
        begins: Bytes,
        set: Option<Vec<Datum>>,
        updates: bool,
        way: &CascadePath,
    ) -> Result<()> {
        let ts = self.env.store.timestamp().await?;
        let mut scan = txn.scan_at(KeyRange::prefix(&begins), ts, ScanOptions::default())?;
        let mut batch = KvBatch::new();
        while scan.next_batch(&mut batch).await? {
            let forbidden = updates && way.updated.contains(&followers.child.info().id);
            let fits = set.as_ref().is_none_or(|values| followers.take(values));
            if forbidden || !fits {
                let outcome = RowOutcome::Referenced {
                    child: followers.child.info().id,
                    foreign_key: followers.referral.foreign_key,
                };
                let refusal = self.refusal(&followers.child, &outcome, &[])?;
                return Err(
                    refusal.unwrap_or_else(|| Error::bug("a rejected foreign key cascade produced no error"))
                );
            }
            let entries: Vec<(Bytes, Bytes)> = batch
                .iter()
                .map(|(key, value)| (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)))
                .collect();
            for (entry, value) in entries {
                let key = followers.row_key(&entry, &value)?;
                followers.pending.push((key, set.clone()));
                if followers.pending.len() >= WRITE_ROWS {
                    self.write_followers(followers, txn, way).await?;
                }
            }
        }
        Ok(())
    }

    async fn write_followers(
        &self,
        followers: &mut CascadeChildRows<'_>,
        txn: &mut Transaction,
        way: &CascadePath,
    ) -> Result<()> {
        let mut pending = std::mem::take(&mut followers.pending);
        // If the referenced key is not unique, a child row can be found through several parents. Only the
        // first parent's action applies.
        let mut met = BTreeSet::new();
        pending.retain(|(key, _)| met.insert(key.clone()));
        if pending.is_empty() {
            return Ok(());
        }
        let child = &followers.child;
        self.env.pins.check_not_followed(child.info())?;
        let keys: Vec<Bytes> = pending.iter().map(|(key, _)| key.clone()).collect();
        let wait = self.env.settings.lock_wait_timeout;
        let stored = txn.lock(keys, self.for_update_ts, wait).await?;
        let mut way = CascadePath {
            depth: way.depth + 1,
            updated: way.updated.clone(),
        };
        // A child row's handle and stored value, and its new handle and values unless it is deleted.
        type ChildRowChange = (Handle, Bytes, Option<(Handle, Vec<Datum>)>);
        let mut rows: Vec<ChildRowChange> = Vec::with_capacity(pending.len());
        for ((key, set), stored) in pending.into_iter().zip(stored) {
            // Another cascade path may already have deleted the row.
            let Some(stored) = stored else { continue };
            let handle = key::decode_record_handle(&key)?.to_owned();
            let new = match set {
                None => None,
                Some(values) => {
                    let old = child.decode(handle.as_ref(), &stored, None)?;
                    let mut new = old.clone();
                    for (column, value) in followers.columns.iter().zip(values) {
                        new[*column] = without_padding(&child.info().columns[*column].field_type, value);
                    }
                    child.writer.derive_updated(&mut new, &old, self.eval)?;
                    let to = match child.generates_handles() {
                        true => handle.clone(),
                        false => child.handle(&new, None, None)?,
                    };
                    Some((to, new))
                }
            };
            if new.is_some() && !way.updated.contains(&child.info().id) {
                way.updated.push(child.info().id);
            }
            rows.push((handle, stored, new));
        }
        let changes: Vec<RowChange<'_>> = rows
            .iter()
            .map(|(handle, stored, new)| RowChange {
                old: Some(OldRow {
                    table: child.info().id,
                    handle,
                    stored: Some(stored),
                }),
                new: new.as_ref().map(|(handle, datums)| Row { handle, datums }),
            })
            .collect();
        let outcomes = self
            .apply_with_foreign_keys(child, txn, &changes, self.options_utc(), way)
            .await?;
        for (outcome, (_, _, new)) in outcomes.iter().zip(&rows) {
            let datums = new.as_ref().map_or(&[][..], |(_, datums)| datums);
            if let Some(error) = self.refusal(child, outcome, datums)? {
                return Err(error);
            }
        }
        // Under IGNORE the cascade may be rolled back to a savepoint, which staging would invalidate.
        match self.eval.ignores() {
            true => txn.spill_large().await?,
            false => txn.stage_large().await?,
        }
        Ok(())
    }
}

impl CascadeChildRows<'_> {
    /// Returns the record key of the row that a scanned entry belongs to.
    fn row_key(&self, entry: &[u8], value: &Bytes) -> Result<Bytes> {
        Ok(match &self.codec {
            Some(codec) => {
                let handle = codec.handle_of(entry, value)?;
                key::record_key_beside(entry, handle.as_ref()).into()
            }
            None => Bytes::copy_from_slice(entry),
        })
    }

    /// Returns whether the child table's foreign key columns can store the parent's new key values. If they
    /// cannot, the parent's update is rejected, as in InnoDB.
    fn take(&self, values: &[Datum]) -> bool {
        let columns = self
            .columns
            .iter()
            .map(|at| &self.child.info().columns[*at].field_type);
        columns.zip(values).all(|(ty, value)| holds(ty, value))
    }
}

fn holds(ty: &FieldType, value: &Datum) -> bool {
    match value {
        Datum::Null => !ty.is_not_null(),
        Datum::Bytes(text) if ty.is_string() && !ty.is_blob() && ty.flen >= 0 => {
            let chars = match ty.is_binary_string() {
                true => text.len(),
                false => String::from_utf8_lossy(text).chars().count(),
            };
            let is_another = is_char(ty) && text.ends_with(b" ") && !ty.collation.is_pad_space();
            // The parent has another character set while the tables are converted one after the other.
            let is_representable = ty.charset().keeps_all() || ty.charset().narrow(text)[..] == text[..];
            chars <= ty.flen as usize && !is_another && is_representable
        }
        _ => true,
    }
}

/// Returns a parent row's values in the referenced columns.
fn referred_values(
    table: &WritableTable,
    referral: &ForeignKeyBackReference,
    datums: &[Datum],
) -> Vec<Datum> {
    let columns = referral
        .columns
        .iter()
        .filter_map(|id| table.info().column_by_id(*id));
    columns.map(|column| datums[column.offset].clone()).collect()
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
