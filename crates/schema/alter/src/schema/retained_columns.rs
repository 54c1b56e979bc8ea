//! Decides which column values are retained for an undo, and which an undo restores; see `RetainedColumn`.

use ilmenite_catalog::{ColumnId, ColumnInfo, RetainedColumn, TableInfo};
use ilmenite_table::{default_value_at, has_row_default, is_only_in_key, lacks_default};
use ilmenite_types::{FieldFlags, FieldType, TypeCode};

use super::column::implicit_default;
use super::column_diff::keeps_values;
use super::row_keys::requested_numbering;
use super::subjob::SubJob;
use crate::ids::JobId;
use crate::statement::AlterAction;

fn new_retained_column(column: &ColumnInfo, job: JobId) -> RetainedColumn {
    RetainedColumn {
        column: column.clone(),
        fill: None,
        job,
        until_ms: u64::MAX,
        is_converted: false,
        is_pending: false,
        marker: None,
        eviction_marker: None,
        restored_as: None,
    }
}

fn new_marker(table: &mut TableInfo) -> ColumnId {
    table.max_col_id += 1;
    table.max_col_id
}

/// Announces, in a job's first step, the retained columns that writers must know before the change is
/// published. They then preserve the marks that writers of the next schema version set, and they store key
/// columns in the rows. `before` and `after` are the definitions before and after the job.
pub fn begin_retention(
    table: &mut TableInfo,
    (before, after): (&TableInfo, &TableInfo),
    subjobs: &[SubJob],
    job: JobId,
) {
    let numbered = requested_numbering(subjobs).map(|(id, _)| id);
    // The values of a generated column need not be retained, because an undo computes them again.
    for old in before.public_columns().filter(|column| !column.is_generated()) {
        let is_shadow = |subjob: &SubJob| subjob.shadow_of == Some(old.id) && subjob.added_column().is_some();
        let mut shadows = subjobs
            .iter()
            .filter(|subjob| is_shadow(subjob))
            .filter_map(SubJob::added_column);
        let restores = shadows.any(|shadow| table.restored_from(shadow).is_some());
        let is_lossy = |new: &ColumnInfo| {
            // An undo that restores values within one type replaces the present values.
            let replaces = restores && is_reversible(&new.field_type, &old.field_type);
            new.is_generated()
                || replaces
                || numbered == Some(old.id)
                || !is_reversible(&old.field_type, &new.field_type)
        };
        let new = after.column_by_id(old.id);
        let is_converted = subjobs.iter().any(is_shadow) && new.is_some_and(is_lossy);
        if is_converted || (new.is_none() && is_only_in_key(before, old)) {
            let marker = is_converted.then(|| new_marker(table));
            table.kept_columns.push(RetainedColumn {
                is_converted,
                is_pending: true,
                marker,
                ..new_retained_column(old, job)
            });
        }
    }
}

/// Returns whether converting to `new` and back certainly gives every value that fits again.
fn is_reversible(old: &FieldType, new: &FieldType) -> bool {
    if old.is_integer() {
        return new.is_integer() || new.tp == TypeCode::NewDecimal;
    }
    let is_text = |ty: &FieldType| ty.is_string() && !ty.is_binary_string();
    if is_text(old) && is_text(new) {
        // A shorter type cuts off trailing spaces.
        return keeps_values(old, new) && keeps_values(new, old) && new.flen >= old.flen;
    }
    let mut same = new.clone();
    for flag in [
        FieldFlags::PRI_KEY,
        FieldFlags::UNIQUE_KEY,
        FieldFlags::MULTIPLE_KEY,
        FieldFlags::NOT_NULL,
    ] {
        same.flags.set(flag, old.flags.has(flag));
    }
    same == *old
}

/// Removes the announced columns of a job that rolls back or cannot be undone, and ends an unpublished
/// rebuild.
pub fn abandon_retention(table: &mut TableInfo) {
    table.lineage.erasing_columns = None;
    table.kept_columns.retain(|retained| !retained.is_pending);
}

/// Retains the values of the columns that the publish step from `before` to `table` drops or converts. `zone`
/// is the session's time zone, and `now_ms` is the time of the step.
pub fn retain_columns(
    before: &TableInfo,
    table: &mut TableInfo,
    subjobs: &[SubJob],
    (job, until_ms): (JobId, u64),
    (zone, now_ms): (&str, u64),
) {
    for retained_column in table
        .kept_columns
        .iter_mut()
        .filter(|retained_column| retained_column.is_pending && retained_column.is_converted)
    {
        (retained_column.is_pending, retained_column.until_ms) = (false, until_ms);
    }
    abandon_retention(table);
    let zone = ilmenite_types::time_zone(zone).unwrap_or(jiff::tz::TimeZone::UTC);
    let now = jiff::Timestamp::from_millisecond(now_ms as i64).unwrap_or_default();
    let dropped = subjobs
        .iter()
        .filter_map(|subjob| before.column_by_id(subjob.dropped_column()?));
    for column in dropped.filter(|column| !column.is_generated()) {
        // A job that an earlier release began has not saved the key's values.
        if is_only_in_key(before, column) && before.kept_column(column.id).is_none() {
            continue;
        }
        let (ty, default) = (&column.field_type, default_value_at(column, before, now, &zone));
        let needs_marker = default.is_err() || has_row_default(before, column) || lacks_default(column);
        let marker = needs_marker.then(|| new_marker(table));
        // NULL identifies the rows that an undo must number, because 0 can be an old value.
        let is_numbered = ty.flags.has(FieldFlags::AUTO_INCREMENT);
        let has_zero = ty.is_not_null() && !is_numbered && ty.has_implicit_default();
        let fill = default
            .unwrap_or_default()
            .or_else(|| implicit_default(ty).filter(|_| has_zero));
        table.kept_columns.push(RetainedColumn {
            fill,
            until_ms,
            marker,
            ..new_retained_column(column, job)
        });
    }
}

/// Lets writers evict the long values that `job` has just retained, for a store that limits the size of a
/// row. Shorter types fit the store's reserve, and their undo needs no scan.
pub fn allow_eviction(table: &mut TableInfo, job: JobId) {
    for at in 0..table.kept_columns.len() {
        let retained = &table.kept_columns[at];
        let ty = &retained.column.field_type;
        let is_long = matches!(ty.tp, TypeCode::MediumBlob | TypeCode::LongBlob | TypeCode::Json);
        if retained.job == job && (is_long || ty.is_geometry()) {
            table.kept_columns[at].eviction_marker = Some(new_marker(table));
        }
    }
}

/// Records which retained values the subjobs restore. An undo names them by the id in its column definitions.
pub(super) fn begin_restoring(table: &mut TableInfo, subjobs: &mut [SubJob]) {
    // A finished undo leaves its old values, because writers of its previous schema version still read them.
    let ids: Vec<ColumnId> = table.public_columns().map(|column| column.id).collect();
    table
        .kept_columns
        .retain(|retained| retained.restored_as.is_none_or(|id| !ids.contains(&id)));
    for retained in &mut table.kept_columns {
        let restores = |subjob: &&mut SubJob| match &subjob.action {
            AlterAction::AddColumn { column, .. } => column.id == retained.column.id,
            AlterAction::ModifyColumn { column, .. } => {
                // A change in place keeps the id, so a later job may have retained another type under it.
                let (old, new) = (&retained.column.field_type, &column.field_type);
                let shape =
                    |ty: &FieldType| (ty.tp, ty.flen, ty.decimal, ty.is_unsigned(), ty.charset().name);
                let fits = shape(old) == shape(new) && old.elems == new.elems;
                column.id == retained.column.id && retained.is_converted && fits && !column.is_generated()
            }
            _ => false,
        };
        retained.restored_as = subjobs.iter_mut().find(restores).and_then(|subjob| {
            subjob.fills_newer_rows = !retained.is_converted && retained.marker.is_some();
            subjob.column_id
        });
    }
}

/// Directs the values that an undo restores for the column `original` to its shadow column.
pub(super) fn restore_into_shadow(table: &mut TableInfo, original: ColumnId, shadow: ColumnId) {
    for retained in table
        .kept_columns
        .iter_mut()
        .filter(|retained| retained.restored_as == Some(original))
    {
        retained.restored_as = Some(shadow);
    }
}
