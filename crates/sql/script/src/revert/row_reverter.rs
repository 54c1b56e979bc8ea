//! Computes and writes the restored rows of one table.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_catalog::TableRef;
use ilmenite_codec::Handle;
use ilmenite_codec::key::{decode_record_handle, decode_table_id};
use ilmenite_codec::row::{RowView, RowWriter};
use ilmenite_ddl::{ConflictReason, RowChanges};
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::EvalContext;
use ilmenite_session::SessionContext;
use ilmenite_session::journal::{ShortImages, ValueDigest};
use ilmenite_store::{Check, KeyChange, Timestamp, Transaction};
use ilmenite_table::{
    DuplicateHandling, OldRow, Row, RowChange, RowOutcome, TableCodec, TableWriter, WritableTable,
    WriteOptions, is_same_value,
};
use ilmenite_types::Datum;

use super::retained::{RetainedChange, RetainedColumns};
use super::row_change::{Change, Circumstances, OmittedValues, Origin, RecordedRow};

pub(super) struct PlannedRow {
    pub key: Bytes,
    handle: Handle,
    /// The committed row, as it is stored and as values.
    pub present: Option<Bytes>,
    pub before: Option<Vec<Datum>>,
    /// Whether the committed row is replaced with `after`, or deleted if that is `None`.
    pub is_written: bool,
    pub after: Option<Vec<Datum>>,
    /// The retained values that return with `after`.
    restored_retained: Vec<RetainedChange>,
    conflict: Option<(Change, ConflictReason)>,
    retained: Vec<RetainedChange>,
    omitted: Vec<(usize, ValueDigest)>,
    pub origin: Origin,
}

impl PlannedRow {
    fn change(&self, removes: bool, inserts: bool) -> RowChange<'_> {
        RowChange {
            old: self.present.as_ref().filter(|_| removes).map(|stored| OldRow {
                table: decode_table_id(&self.key).unwrap_or_default(),
                handle: &self.handle,
                stored: Some(stored),
            }),
            new: self.after.as_ref().filter(|_| inserts).map(|datums| Row {
                handle: &self.handle,
                datums,
            }),
        }
    }
}

pub(super) struct RowReverter {
    table: WritableTable,
    codec: TableCodec,
    retained: RetainedColumns,
    short_images: Option<ShortImages>,
    wait: Duration,
}

impl RowReverter {
    pub(super) fn new(table: &TableRef, wait: Duration) -> Result<Self> {
        Ok(RowReverter {
            table: WritableTable::new(table)?,
            codec: TableCodec::new(table)?,
            retained: RetainedColumns::new(table)?,
            short_images: ShortImages::new(table)?,
            wait,
        })
    }

    pub(super) fn writer(&self) -> &TableWriter {
        &self.table.writer
    }

    pub(super) fn table(&self) -> &TableRef {
        self.writer().table()
    }

    pub(super) fn options<'c>(&self, ctx: &'c SessionContext) -> WriteOptions<'c> {
        WriteOptions {
            for_update_ts: Timestamp::MAX,
            wait: self.wait,
            zone: None,
            foreign_keys: false,
            duplicates: DuplicateHandling::Ignore,
            partitions: None,
            catalog: Some(&ctx.engine.catalog),
            locks_gaps: true,
            has_locked_old_rows: true,
            updated: None,
        }
    }

    pub(super) async fn plan(
        &self,
        mut row: RecordedRow,
        present: Option<Bytes>,
        circumstances: Circumstances,
        eval: &EvalContext,
    ) -> Result<PlannedRow> {
        let handle = decode_record_handle(&row.key)?.to_owned();
        let before = present
            .as_ref()
            .map(|stored| self.table.decode(handle.as_ref(), stored, None))
            .transpose()?;
        if let Some(present) = &present
            && self.retained.is_overwritten(&row.retained, present)?
        {
            row.hold.get_or_insert(ConflictReason::Converted);
        }
        let omitted = match present.as_ref().zip(before.as_ref()) {
            Some((stored, values)) => self.fill_omitted(&mut row, stored, values)?,
            None => OmittedValues::Unknown,
        };
        let mut verdict = row.judge(self.table(), (before.as_deref(), omitted), circumstances);
        let mut restored_retained = row.retained.clone();
        if let (Some(Some(values)), Some(old)) = (&verdict.restored, &row.change.old) {
            restored_retained.retain(|change| self.retained.is_restored(change, values, old));
        }
        if let Some(Some(values)) = &mut verdict.restored {
            match self.complete(values, before.as_deref(), eval).await {
                Err(error) if error.code == code::check_violated => {
                    (verdict.restored, verdict.conflict) = (None, Some((row.change, ConflictReason::Check)));
                }
                result => result?,
            }
        }
        Ok(PlannedRow {
            handle,
            key: row.key,
            present,
            before,
            is_written: verdict.restored.is_some(),
            after: verdict.restored.flatten(),
            conflict: verdict.conflict,
            restored_retained,
            retained: row.retained,
            omitted: row.omitted,
            origin: row.origin,
        })
    }

    /// Gives the omitted columns of `row` the values of the present row, and compares their digests.
    fn fill_omitted(&self, row: &mut RecordedRow, stored: &Bytes, values: &[Datum]) -> Result<OmittedValues> {
        let (stored, mut result) = (RowView::new(stored)?, OmittedValues::Equal);
        for &(at, digest) in &row.omitted {
            for image in [&mut row.change.old, &mut row.change.new].into_iter().flatten() {
                image[at] = values[at].clone();
            }
            let images = self
                .short_images
                .as_ref()
                .filter(|_| digest != ValueDigest::UNKNOWN);
            let present = images.map(|images| images.digest(&stored, self.table().columns[at].id));
            result = result.max(match present.transpose()?.flatten() {
                None => OmittedValues::Unknown,
                Some(present) if present == digest => OmittedValues::Equal,
                Some(_) => OmittedValues::Changed,
            });
        }
        Ok(result)
    }

    /// Adds the values of the hidden and the generated columns.
    async fn complete(
        &self,
        values: &mut Vec<Datum>,
        before: Option<&[Datum]>,
        eval: &EvalContext,
    ) -> Result<()> {
        if let Some(before) = before {
            values.extend_from_slice(&before[values.len()..]);
            return Ok(self.writer().derive_updated(values, before, eval)?);
        }
        self.writer().complete(None, values)?;
        if self.writer().has_row_defaults() {
            self.writer().fill_row_defaults(values, eval).await?;
        }
        Ok(self.writer().derive(values, None, eval)?)
    }

    /// Encodes a row with the old states of `changes`, and the other retained values of the stored row `base`.
    fn encode(
        &self,
        (row, values): (&PlannedRow, &[Datum]),
        base: Option<&Bytes>,
        changes: &[RetainedChange],
    ) -> Result<Bytes> {
        let (mut stored, base) = (Vec::new(), base.map(|base| (row.handle.as_ref(), base)));
        self.codec
            .encode_row(values, base, None, &mut RowWriter::default(), &mut stored)?;
        Ok(self.retained.with_old_states(stored, changes)?.into())
    }

    /// Returns the journal entry for the part of the row's change that stays in effect.
    pub(super) fn conflict(&self, row: &PlannedRow) -> Result<Option<RowChanges>> {
        let Some((change, reason)) = &row.conflict else {
            return Ok(None);
        };
        // Without the job's row, a present one is another row.
        let base = row.present.as_ref().filter(|_| change.new.is_some());
        let image = |values: &Option<Vec<Datum>>, retained| {
            let Some(mut values) = values.clone() else {
                return Ok(None);
            };
            self.writer().complete(None, &mut values)?;
            self.encode((row, &values), base, retained).map(Some)
        };
        let mut rows = vec![KeyChange {
            key: row.key.clone(),
            old: image(&change.old, &row.retained)?,
            new: image(&change.new, &[])?,
        }];
        if let Some(images) = self.short_images.as_ref().filter(|_| !row.omitted.is_empty()) {
            let known = row
                .omitted
                .iter()
                .map(|(at, digest)| (self.table().columns[*at].id, *digest));
            images.shorten(&mut rows, &Vec::from_iter(known))?;
        }
        Ok(Some(RowChanges {
            row_moves: row.origin.row_moves,
            times: row.origin.times,
            moves_rows: row.origin.moves_rows,
            conflict: Some(*reason),
            rows,
            ..RowChanges::new(self.table(), row.origin.checks_foreign_keys)
        }))
    }

    /// Writes the rows. Those whose unique keys are taken are removed instead, and their keys are returned.
    pub(super) async fn write(
        &self,
        txn: &mut Transaction,
        ctx: &SessionContext,
        mut rows: Vec<&PlannedRow>,
        rejected: &mut Vec<(Bytes, ConflictReason)>,
    ) -> Result<Vec<Bytes>> {
        // Deletions come first and insertions last, so that most unique keys are free when they are needed.
        rows.sort_by_key(|row| (row.after.is_some(), row.present.is_none()));
        let displaced = self.apply(txn, ctx, &rows, true, rejected).await?;
        let removals = displaced.iter().filter(|row| row.present.is_some());
        let removals = Vec::from_iter(removals.map(|row| row.change(true, false)));
        self.writer().apply(txn, &removals, self.options(ctx)).await?;
        Ok(displaced.iter().map(|row| row.key.clone()).collect())
    }

    /// Inserts the rows that `write` has removed.
    pub(super) async fn reinsert(
        &self,
        txn: &mut Transaction,
        ctx: &SessionContext,
        rows: &[&PlannedRow],
        rejected: &mut Vec<(Bytes, ConflictReason)>,
    ) -> Result<()> {
        let duplicates = self.apply(txn, ctx, rows, false, rejected).await?;
        rejected.extend(
            duplicates
                .iter()
                .map(|row| (row.key.clone(), ConflictReason::Duplicate)),
        );
        Ok(())
    }

    /// Writes the rows, in place of the committed ones if `replaces` is set. Returns the duplicates.
    async fn apply<'r>(
        &self,
        txn: &mut Transaction,
        ctx: &SessionContext,
        rows: &[&'r PlannedRow],
        replaces: bool,
        rejected: &mut Vec<(Bytes, ConflictReason)>,
    ) -> Result<Vec<&'r PlannedRow>> {
        let changes = Vec::from_iter(rows.iter().map(|row| row.change(replaces, true)));
        let updated = match self.updated_columns(rows).filter(|_| replaces) {
            Some(columns) => self.table.partial_update(&columns)?,
            None => None,
        };
        let options = WriteOptions {
            updated: updated.as_deref(),
            ..self.options(ctx)
        };
        let (outcomes, mut duplicates) = (self.writer().apply(txn, &changes, options).await?, Vec::new());
        for (row, outcome) in rows.iter().zip(outcomes) {
            match outcome {
                RowOutcome::Written => self.restore_retained(txn, row, replaces)?,
                RowOutcome::Duplicate { .. } => duplicates.push(*row),
                RowOutcome::Misplaced(_) => rejected.push((row.key.clone(), ConflictReason::NoPartition)),
                other => return Err(Error::bug(format!("a locked row cannot be restored: {other:?}"))),
            }
        }
        Ok(duplicates)
    }

    /// Returns the positions of the columns that change in any of the rows, unless one is inserted or deleted.
    fn updated_columns(&self, rows: &[&PlannedRow]) -> Option<Vec<usize>> {
        let mut are_changed = vec![false; self.table().columns.len()];
        for row in rows {
            let values = row.before.as_ref()?.iter().zip(row.after.as_ref()?);
            for (is_changed, (before, after)) in are_changed.iter_mut().zip(values) {
                *is_changed = *is_changed || !is_same_value(before, after);
            }
        }
        Some((0..are_changed.len()).filter(|at| are_changed[*at]).collect())
    }

    /// Gives a written row the values that it had retained, so that the undo of another change stays exact.
    fn restore_retained(&self, txn: &mut Transaction, row: &PlannedRow, is_replaced: bool) -> Result<()> {
        if let Some(values) = &row.after
            && (!row.restored_retained.is_empty() || (row.present.is_some() && !is_replaced))
            && !self.table().kept_columns.is_empty()
            && self.table().repartition_target.is_none()
            && txn.buffered(&row.key).flatten().is_some()
        {
            txn.put(
                row.key.clone(),
                self.encode((row, values), row.present.as_ref(), &row.restored_retained)?,
                Check::None,
            )?;
        }
        Ok(())
    }
}
