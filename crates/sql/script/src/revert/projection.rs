//! Converts journaled rows to the present definition of their table, which may have changed since.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_catalog::{ColumnId, ColumnInfo, TableInfo, TableRef};
use ilmenite_codec::key::{decode_record_handle, decode_table_id, record_key};
use ilmenite_codec::row::RowDecoder;
use ilmenite_ddl::{ConflictReason, RowChanges};
use ilmenite_error::{Error, Result};
use ilmenite_session::journal::{ShortImages, ValueDigest, decode_image};
use ilmenite_table::{
    HandleMaker, Partitioner, TableWriter, convert_to_column, handle_layout, is_same_value, missing_value,
    row_column,
};
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};

use super::retained::RetainedProjection;
use super::row_change::{Change, Origin, RecordedRow};
use crate::refused;

/// The origin of a present column's values in the recorded rows.
enum Source {
    /// A position in the decoded row, and its type if the value must be converted.
    Recorded(usize, Option<FieldType>),
    /// The value of a column that was added later, or NULL for a generated one.
    Constant(Datum),
    /// A column that was added later, and that a rewrite of the table may have computed for each row.
    Unknown,
}

pub(super) struct Projection {
    table: TableRef,
    decoder: RowDecoder,
    sources: Vec<Source>,
    /// The position and the name of each recorded column that has been dropped but could return, with its job.
    dropped: Vec<(usize, String, i64)>,
    /// The means to compute the rows' handles, if the recorded ones no longer apply.
    new_handles: Option<HandleMaker>,
    partitioner: Option<Arc<Partitioner>>,
    retained: RetainedProjection,
    short_images: Option<ShortImages>,
    /// The present position of each recorded column that still exists, and whether its values are stored as they were.
    positions: BTreeMap<ColumnId, (usize, bool)>,
    /// Whether the rows have had other handles meanwhile, under which a change of their keys was no move.
    is_rekeyed: bool,
}

/// Returns whether a value of `recorded` is valid in `present`, unless it is NULL.
pub(super) fn has_same_type(recorded: &ColumnInfo, present: &ColumnInfo) -> bool {
    let (a, b) = (&recorded.field_type, &present.field_type);
    (a.tp, a.decimal, a.collation, a.is_unsigned(), &a.elems)
        == (b.tp, b.decimal, b.collation, b.is_unsigned(), &b.elems)
        && (a.flen <= b.flen || a.is_integer())
}

fn present_positions(recorded: &TableInfo, table: &TableInfo) -> BTreeMap<ColumnId, (usize, bool)> {
    let position = |old: &ColumnInfo| {
        let column = table
            .public_columns()
            .find(|column| column.lineage() == old.lineage())?;
        Some((old.id, (column.offset, has_same_type(old, column))))
    };
    recorded.public_columns().filter_map(position).collect()
}

fn changed_since(table: &TableInfo, what: impl std::fmt::Display) -> Error {
    refused(format!(
        "cannot restore the rows of table {}, because {what}; undo that change first",
        table.name
    ))
}

fn has_new_key(table: &TableInfo, column: &ColumnInfo) -> Error {
    changed_since(
        table,
        format_args!("its primary key has the new column {}", column.name),
    )
}

impl Projection {
    pub(super) fn new(recorded: &TableInfo, table: &TableRef) -> Result<Projection> {
        // A rollback can bring back a column that the job had dropped before it recorded the rows.
        let retained = recorded
            .kept_columns
            .iter()
            .filter(|kept| !kept.is_converted && !kept.is_pending);
        let stored = recorded.public_columns().chain(retained.map(|kept| &kept.column));
        let stored = Vec::from_iter(stored.filter(|column| !column.is_virtual()));
        let public = recorded
            .public_columns()
            .filter(|column| !column.is_virtual())
            .count();
        let source = |column: &ColumnInfo| {
            Ok(
                match stored.iter().position(|old| old.lineage() == column.lineage()) {
                    _ if column.is_generated() => Source::Constant(Datum::Null),
                    Some(at) => Source::Recorded(
                        at,
                        (!has_same_type(stored[at], column)).then(|| stored[at].field_type.clone()),
                    ),
                    None if table.rows_since != recorded.rows_since => Source::Unknown,
                    None => Source::Constant(missing_value(column)?),
                },
            )
        };
        let dropped = table
            .kept_columns
            .iter()
            .filter(|kept| !kept.is_converted && !kept.is_pending);
        let dropped = dropped.filter_map(|kept| {
            let at = stored[..public]
                .iter()
                .position(|old| old.lineage() == kept.column.lineage() && !old.is_generated())?;
            Some((at, kept.column.name.original.clone(), kept.job))
        });
        let is_rekeyed = table.lineage.handles_since != recorded.lineage.handles_since;
        let has_same_handles = match (table.has_clustered_key(), recorded.has_clustered_key()) {
            (false, false) if is_rekeyed => {
                return Err(refused(format!(
                    "cannot restore the rows of table {}, because it had no clustered primary key, and its rows have been \
                     renumbered since; restore them from a backup, or accept them with ADMIN PURGE DDL JOBS",
                    table.name
                )));
            }
            (true, _) => table.id == recorded.id && recorded.has_clustered_key(),
            (false, false) if table.has_common_row_ids() == recorded.has_common_row_ids() => true,
            (false, _) => {
                return Err(changed_since(
                    table,
                    match recorded.has_clustered_key() {
                        true => "its primary key has been changed or dropped",
                        false => "its rows have been renumbered",
                    },
                ));
            }
        };
        let is_new = |column: &&ColumnInfo| {
            !column.is_generated() && stored.iter().all(|old| old.lineage() != column.lineage())
        };
        let is_key =
            |column: &&ColumnInfo| !has_same_handles && column.field_type.flags.has(FieldFlags::PRI_KEY);
        if let Some(column) = table.public_columns().filter(is_key).find(is_new) {
            return Err(has_new_key(table, column));
        }
        let columns = stored
            .iter()
            .map(|column| row_column(column))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(Projection {
            decoder: RowDecoder::new(&columns, &handle_layout(recorded)?)?,
            sources: table.public_columns().map(source).collect::<Result<_>>()?,
            dropped: dropped.collect(),
            new_handles: (!has_same_handles).then(|| HandleMaker::new(table)).transpose()?,
            partitioner: Partitioner::for_table(table)?,
            retained: RetainedProjection::new(recorded, &stored[..public], table)?,
            short_images: ShortImages::new(recorded)?,
            positions: present_positions(recorded, table),
            is_rekeyed,
            table: table.clone(),
        })
    }

    pub(super) fn table(&self) -> &TableRef {
        &self.table
    }

    pub(super) fn rows(&self, entry: RowChanges, writer: &TableWriter) -> Result<Vec<RecordedRow>> {
        let mut rows = Vec::with_capacity(entry.rows.len());
        // A conversion can round the job's value and the application's to the same one.
        let converts = self
            .sources
            .iter()
            .any(|source| matches!(source, Source::Recorded(_, Some(_))));
        let hold = match entry.conflict {
            Some(ConflictReason::Overwritten) => converts.then_some(ConflictReason::Converted),
            reason => reason.filter(|reason| *reason == ConflictReason::Converted),
        };
        for row in entry.rows {
            let decoded = |image: &Option<Bytes>| {
                image
                    .as_ref()
                    .map(|image| decode_image(&self.decoder, &row.key, image))
                    .transpose()
            };
            let (old, new) = (decoded(&row.old)?, decoded(&row.new)?);
            let images = [
                row.old.as_ref().zip(old.as_ref()),
                row.new.as_ref().zip(new.as_ref()),
            ];
            let retained = self.retained.changes(&self.table, images)?;
            let mut change = self.change(old, new, entry.conflict.is_some())?;
            for (image, values) in [(&row.old, &mut change.old), (&row.new, &mut change.new)] {
                if let Some((image, values)) = image.as_ref().zip(values.as_mut()) {
                    self.retained.take_returned(image, values)?;
                }
            }
            let omitted = self.omitted(row.new.as_deref())?;
            let key = self.present_key(&row.key, &change, writer, omitted.is_empty())?;
            let is_relocated = self.table.id == entry.table.0 && key != row.key;
            let origin = Origin {
                checks_foreign_keys: entry.checks_foreign_keys,
                // The row ids of an exchanged partition belong to other rows.
                row_moves: entry
                    .row_moves
                    .filter(|_| !is_relocated || self.table.has_clustered_key()),
                times: entry.times,
                moves_rows: entry.moves_rows,
            };
            rows.push(RecordedRow {
                may_be_elsewhere: is_relocated
                    || self.is_rekeyed
                    || entry.conflict == Some(ConflictReason::Moved),
                hold,
                retained,
                omitted,
                key,
                change,
                origin,
            });
        }
        Ok(rows)
    }

    /// Returns the present positions of the columns that a new image omits, with their digests.
    fn omitted(&self, image: Option<&[u8]>) -> Result<Vec<(usize, ValueDigest)>> {
        let Some((images, image)) = self.short_images.as_ref().zip(image) else {
            return Ok(Vec::new());
        };
        let present = |(id, digest)| {
            let (at, is_same) = *self.positions.get(&id)?;
            Some((at, if is_same { digest } else { ValueDigest::UNKNOWN }))
        };
        let omitted = Vec::from_iter(images.omitted(image)?.into_iter().filter_map(present));
        let is_unknown_key = |column: &&ColumnInfo| {
            column.field_type.flags.has(FieldFlags::PRI_KEY)
                && omitted
                    .iter()
                    .any(|(at, _)| *at == column.offset || column.is_generated())
        };
        match self
            .new_handles
            .as_ref()
            .and_then(|_| self.table.public_columns().find(is_unknown_key))
        {
            Some(column) => Err(has_new_key(&self.table, column)),
            None => Ok(omitted),
        }
    }

    fn change(&self, old: Option<Vec<Datum>>, new: Option<Vec<Datum>>, is_conflict: bool) -> Result<Change> {
        let is_changed = |at: usize| match (&old, &new) {
            (Some(old), Some(new)) => !is_same_value(&old[at], &new[at]),
            _ => true,
        };
        let is_update = old.is_some() && new.is_some();
        if let Some((_, name, job)) = self
            .dropped
            .iter()
            .find(|(at, ..)| is_update && !is_conflict && is_changed(*at))
        {
            return Err(changed_since(
                &self.table,
                format_args!("job {job} has dropped column {name}"),
            ));
        }
        let is_own =
            |(at, source): (usize, &Source)| matches!(source, Source::Recorded(own, None) if *own == at);
        let fits = |old: &Vec<Datum>| {
            let is_valid = |at: usize| {
                !(old[at].is_null() && self.table.columns[at].field_type.is_not_null() && is_changed(at))
            };
            old.len() == self.sources.len() && (0..old.len()).all(is_valid)
        };
        if self.sources.iter().enumerate().all(is_own) && old.as_ref().is_some_and(fits) {
            return Ok(Change { old, new });
        }
        let project = |row: &Vec<Datum>, is_old: bool| -> Result<Vec<Datum>> {
            let value = |(column, source): (&ColumnInfo, &Source)| {
                let (at, value) = match source {
                    Source::Constant(value) => return Ok(value.clone()),
                    Source::Unknown if is_old && !is_update => {
                        let what = format_args!(
                            "column {} has been added, and the deleted rows have no value for it",
                            column.name
                        );
                        return Err(changed_since(&self.table, what));
                    }
                    Source::Unknown => return Ok(missing_value(column)?),
                    // The conversion has used a time zone that is not known any more.
                    Source::Recorded(at, Some(from))
                        if !row[*at].is_null()
                            && (from.tp == TypeCode::Timestamp)
                                != (column.field_type.tp == TypeCode::Timestamp) =>
                    {
                        (*at, None)
                    }
                    Source::Recorded(at, Some(from)) if !row[*at].is_null() => {
                        (*at, convert_to_column(&row[*at], from, column))
                    }
                    Source::Recorded(at, _) => (*at, Some(row[*at].clone())),
                };
                let unfit = |what| {
                    Err(changed_since(
                        &self.table,
                        format_args!("column {} has {what}", column.name),
                    ))
                };
                match value {
                    _ if !is_old || !is_changed(at) => Ok(value.unwrap_or(Datum::Null)),
                    None => unfit("a type to which an old value cannot be converted exactly"),
                    Some(Datum::Null) if column.field_type.is_not_null() => unfit("become NOT NULL"),
                    Some(value) => Ok(value),
                }
            };
            self.table
                .public_columns()
                .zip(&self.sources)
                .map(value)
                .collect()
        };
        Ok(Change {
            old: old.as_ref().map(|row| project(row, true)).transpose()?,
            new: new.as_ref().map(|row| project(row, false)).transpose()?,
        })
    }

    /// Returns the key that a journaled row has now. A copy of the table can have changed it.
    fn present_key(
        &self,
        key: &Bytes,
        change: &Change,
        writer: &TableWriter,
        is_whole: bool,
    ) -> Result<Bytes> {
        let (partitioner, id) = (
            self.partitioner.as_ref(),
            decode_table_id(key).unwrap_or_default(),
        );
        let is_in_place = partitioner.map_or(self.table.id == id, |partitions| {
            partitions.position_of(id).is_some()
        });
        if is_in_place && self.new_handles.is_none() {
            return Ok(key.clone());
        }
        let mut values = change
            .new
            .as_ref()
            .or(change.old.as_ref())
            .cloned()
            .unwrap_or_default();
        writer.complete(None, &mut values)?;
        if is_whole {
            writer.derive_missing(&mut values, &|_| true)?;
        }
        let id = match partitioner {
            Some(partitions) => partitions.ids()[partitions.locate(&values, None)?.unwrap_or(0)],
            None => self.table.id,
        };
        let handle = match &self.new_handles {
            Some(handles) => handles.handle(&values, None, None)?,
            None => decode_record_handle(key)?.to_owned(),
        };
        Ok(record_key(id, handle.as_ref()).into())
    }
}
