//! Applies the rows of one event, in strict or in idempotent mode.

use ilmenite_binlog::{Row, RowsKind};
use ilmenite_error::{Error, Result};
use ilmenite_table::value_text;
use ilmenite_types::{Datum, FieldType};

use super::cascade::{cascade, is_in_cycle};
use super::event::DecodedEvent;
use super::row_writer::RowWriter;
use super::search::{Lookup, json_key, read_row};
use super::target::{StoredRow, TargetTable};
use crate::ApplyMode;

pub(super) async fn apply_event(writer: &mut RowWriter, event: &DecodedEvent) -> Result<()> {
    if !writer.deferred.is_empty() && (event.cascades || writer.position != event.position) {
        writer.insert_deferred(false).await?;
    }
    writer.position = event.position.clone();
    match (event.mode, event.kind) {
        (ApplyMode::Idempotent, _) => apply_idempotent(writer, event).await,
        (ApplyMode::Strict, RowsKind::Insert) => {
            let rows: Vec<&[Datum]> = event.rows.iter().map(|row| &row.after[..]).collect();
            let conflict = writer.insert(&event.table, &rows).await?;
            writer.refuse(conflict)
        }
        (ApplyMode::Strict, RowsKind::Update | RowsKind::Delete) => {
            for row in &event.rows {
                apply_strict(writer, event, row).await?;
            }
            Ok(())
        }
    }
}

/// Updates or deletes a row, which must exist and match its before image.
async fn apply_strict(writer: &mut RowWriter, event: &DecodedEvent, row: &Row) -> Result<()> {
    let (table, known) = (&*event.table, &event.before_columns[..]);
    let mut old = find_row(writer, event, row).await?;
    if old.is_none() && !writer.deferred.is_empty() {
        writer.insert_deferred(false).await?;
        old = find_row(writer, event, row).await?;
    }
    if let Some(problem) = mismatch(event, row, old.as_ref())
        && !may_be_stale(writer, event)
    {
        return Err(table.row_mismatch(&row.before, known, &problem));
    }
    let Some(old) = old else {
        return Ok(());
    };
    let new = match event.kind {
        RowsKind::Update => Some(event.updated(row, &old.datums)?),
        _ => None,
    };
    let mut conflict = writer.change(table, &old, new.as_deref()).await?;
    // An Ilmenite source logs each row's net change in key order, so a value may reach its new row before it
    // has left the old one. It splits such updates only for the unique indexes that it has itself.
    if !event.cascades && conflict.as_ref().is_some_and(|it| it.violation.is_some()) {
        conflict = writer.change(table, &old, None).await?;
        (writer.deferred).extend(new.clone().map(|new| (event.table.clone(), new)));
    }
    writer.refuse(conflict)?;
    if event.cascades && !table.info().foreign_keys.referred_by.is_empty() {
        cascade(writer, table, &old.datums, new.as_deref(), 0).await?;
    }
    Ok(())
}

async fn find_row(writer: &mut RowWriter, event: &DecodedEvent, row: &Row) -> Result<Option<StoredRow>> {
    let (table, known) = (&*event.table, &event.before_columns[..]);
    match event.lookup {
        Lookup::Search(index) => {
            let search = writer.searches.entry(table.info().id).or_default();
            search.find(&writer.txn, table, index, &row.before, known).await
        }
        lookup => read_by_key(writer, table, lookup, &row.before).await,
    }
}

/// Describes how the stored row differs from the before image of `row`, if it does.
fn mismatch(event: &DecodedEvent, row: &Row, stored: Option<&StoredRow>) -> Option<String> {
    let Some(stored) = stored else {
        return Some(match event.kind {
            RowsKind::Delete => "that the source deleted does not exist".into(),
            _ => "that the source updated does not exist".into(),
        });
    };
    for at in &event.before_columns {
        let column = &event.table.info().columns[*at];
        let (ty, ours, theirs) = (&column.field_type, &stored.datums[*at], &row.before[*at]);
        if !is_same_value(ty, ours, theirs) {
            let (name, ours, theirs) = (&column.name, exact_text(ty, ours), exact_text(ty, theirs));
            return Some(format!(
                "differs in column '{name}': the source had {theirs}, the replica has {ours}"
            ));
        }
    }
    None
}

/// Describes a value for a message, so that different values do not look the same.
fn exact_text(ty: &FieldType, value: &Datum) -> String {
    match value {
        Datum::Enum(number) | Datum::Set(number) => format!("{} (number {number})", value_text(ty, value)),
        _ => value_text(ty, value),
    }
}

/// Returns whether a delete may have an outdated before image. MySQL 9.6 logs a deleted row after the rows of
/// its cascade, with its values from before the cascade. If the cascade leads back to that row, the log has
/// therefore already changed or deleted the row.
fn may_be_stale(writer: &RowWriter, event: &DecodedEvent) -> bool {
    event.has_logged_cascades
        && event.kind == RowsKind::Delete
        && !matches!(event.lookup, Lookup::Search(_))
        && is_in_cycle(&writer.tables.catalog.view(), event.table.info().id)
}

async fn read_by_key(
    writer: &mut RowWriter,
    table: &TargetTable,
    lookup: Lookup,
    image: &[Datum],
) -> Result<Option<StoredRow>> {
    match lookup.row_id(&writer.txn, table, image).await? {
        Some(id) => read_row(&writer.txn, table, id).await,
        None => Ok(None),
    }
}

/// Returns whether a stored value matches a before image. A replica is often loaded from SQL text, which
/// rounds a FLOAT or DOUBLE(M,D) and loses the types inside a JSON document, so those may match as text.
fn is_same_value(ty: &FieldType, ours: &Datum, theirs: &Datum) -> bool {
    ours == theirs
        || match ours {
            Datum::Float(_) | Datum::Double(_) => ours.to_text(ty) == theirs.to_text(ty),
            Datum::Json(_) => json_key(ty, ours) == json_key(ty, theirs),
            _ => false,
        }
}

/// Makes the rows equal to the after images, without checking old rows. This replays the log over a copy that
/// was taken during the replayed transactions. Nothing cascades, because the children may be newer than the
/// event.
async fn apply_idempotent(writer: &mut RowWriter, event: &DecodedEvent) -> Result<()> {
    let table = &*event.table;
    let refused = |detail| Err(Error::replica_table_mismatch(table.name(), detail));
    if !event.is_full() {
        return refused("catching up after a copy needs binlog_row_image = FULL");
    }
    let lookup = Lookup::choose(table, &table.stored_columns);
    match lookup {
        Lookup::Clustered => {}
        Lookup::Unique(at) if !table.indexes[at].local => {}
        _ => return refused("catching up after a copy needs a primary key"),
    }
    for row in &event.rows {
        let (image, new) = match event.kind {
            RowsKind::Insert => (&row.after, Some(row.after.clone())),
            RowsKind::Update => (&row.before, Some(event.updated(row, &row.before)?)),
            RowsKind::Delete => (&row.before, None),
        };
        let old = read_by_key(writer, table, lookup, image).await?;
        put(writer, table, old.as_ref(), new.as_deref()).await?;
    }
    Ok(())
}

/// Writes a change, and first deletes the rows that have one of the new row's unique values. Such a row was
/// copied after the event, so a later event writes it again.
async fn put(
    writer: &mut RowWriter,
    table: &TargetTable,
    old: Option<&StoredRow>,
    new: Option<&[Datum]>,
) -> Result<()> {
    loop {
        let conflict = match (old, new) {
            (Some(old), _) => writer.change(table, old, new).await?,
            (None, Some(new)) => writer.insert(table, &[new]).await?,
            (None, None) => None,
        };
        let conflict = match conflict {
            Some(conflict) if conflict.violation.is_none() => conflict,
            other => return writer.refuse(other),
        };
        let existing = read_row(&writer.txn, table, conflict.existing).await?;
        let existing = existing.ok_or(conflict.error)?;
        let conflict = writer.change(table, &existing, None).await?;
        writer.refuse(conflict)?;
    }
}
