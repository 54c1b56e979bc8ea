//! Reads the keys that the buffered events need in at most three requests, so that applying the rows one at a
//! time needs no further requests. A key that is missed here is read when it is needed.

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_binlog::RowsKind;
use ilmenite_catalog::TableId;
use ilmenite_codec::record_key;
use ilmenite_error::Result;
use ilmenite_types::Datum;

use super::event::DecodedEvent;
use super::row_writer::RowWriter;
use super::search::{Lookup, read_row};
use super::target::{TargetTable, values_at};

pub(super) async fn prefetch(writer: &mut RowWriter, events: &[DecodedEvent]) -> Result<()> {
    writer.txn.prefetch(keys_of_images(events)?).await?;

    // The entries of a nonclustered key lead to the rows.
    let mut keys = Vec::new();
    for event in events.iter().filter(|e| matches!(e.lookup, Lookup::Unique(_))) {
        for row in &event.rows {
            let id = event
                .lookup
                .row_id(&writer.txn, &event.table, &row.before)
                .await?;
            keys.extend(id.map(|id| Bytes::from(id.key())));
        }
    }
    writer.txn.prefetch(keys).await?;

    // The stored rows supply the unique values that minimal images omit.
    let mut keys = Vec::new();
    for event in events
        .iter()
        .filter(|e| e.kind != RowsKind::Insert && !e.is_full())
    {
        let table = &*event.table;
        for row in &event.rows {
            let Some(id) = event.lookup.row_id(&writer.txn, table, &row.before).await? else {
                continue;
            };
            if let Some(mut old) = read_row(&writer.txn, table, id).await? {
                push_keys(table, &old.datums, &table.stored_columns, &mut keys)?;
                for at in &event.after_columns {
                    old.datums[*at] = row.after[*at].clone();
                }
                push_keys(table, &old.datums, &table.stored_columns, &mut keys)?;
            }
        }
    }
    writer.txn.prefetch(keys).await?;
    prepare_searches(writer, events).await
}

fn keys_of_images(events: &[DecodedEvent]) -> Result<Vec<Bytes>> {
    let mut keys = Vec::new();
    for event in events {
        let table = &*event.table;
        let is_full = event.is_full();
        for row in &event.rows {
            match event.kind {
                RowsKind::Insert => push_keys(table, &row.after, &table.stored_columns, &mut keys)?,
                _ if !is_full && matches!(event.lookup, Lookup::Search(_)) => {}
                _ => push_keys(table, &row.before, &event.before_columns, &mut keys)?,
            }
            let is_changed = |at: &usize| row.before[*at] != row.after[*at];
            if event.kind == RowsKind::Update && is_full && key_columns(table).any(is_changed) {
                push_keys(
                    table,
                    &event.updated(row, &row.before)?,
                    &table.stored_columns,
                    &mut keys,
                )?;
            }
        }
    }
    Ok(keys)
}

/// Returns the offsets of the columns of the table's primary key and unique indexes.
fn key_columns(table: &TargetTable) -> impl Iterator<Item = &usize> {
    let unique = table.indexes.iter().filter(|index| index.unique);
    table
        .primary_key
        .iter()
        .chain(unique.flat_map(|index| &index.columns))
}

/// Appends the record key and the unique index keys of a row, as far as its columns `known` determine them.
fn push_keys(table: &TargetTable, datums: &[Datum], known: &[usize], keys: &mut Vec<Bytes>) -> Result<()> {
    let Some(partition) = table.partition_of(datums)? else {
        return Ok(());
    };
    let has = |columns: &[usize]| {
        columns
            .iter()
            .all(|at| known.contains(at) && !datums[*at].is_null())
    };
    if table.info().has_clustered_key() && has(&table.primary_key) {
        let handle = table.handles.handle(datums, None, None)?;
        keys.push(record_key(partition, handle.as_ref()).into());
    }
    for index in table
        .indexes
        .iter()
        .filter(|index| index.unique && has(&index.columns))
    {
        keys.push(index.prefix(partition, &values_at(datums, &index.columns))?);
    }
    Ok(())
}

/// The before images that are searched in one table.
struct SearchedImages<'a> {
    table: &'a TargetTable,
    index: Option<usize>,
    images: Vec<&'a [Datum]>,
}

/// Finds the rows of the full before images in each table without a key.
async fn prepare_searches(writer: &mut RowWriter, events: &[DecodedEvent]) -> Result<()> {
    let mut tables: BTreeMap<TableId, SearchedImages<'_>> = BTreeMap::new();
    for event in events {
        let table = &*event.table;
        if let Lookup::Search(index) = event.lookup
            && event.kind != RowsKind::Insert
            && event.before_columns.len() == table.stored_columns.len()
        {
            let images = Vec::new();
            let searched = tables.entry(table.info().id);
            let searched = searched.or_insert(SearchedImages { table, index, images });
            searched
                .images
                .extend(event.rows.iter().map(|row| &row.before[..]));
        }
    }
    for (id, SearchedImages { table, index, images }) in tables {
        let search = writer.searches.entry(id).or_default();
        search.prepare(&mut writer.txn, table, index, &images).await?;
    }
    Ok(())
}
