//! Checks the foreign keys of restored rows, after all rows of their transaction have been written.
//!
//! No key's action applies: a child that an application has added blocks the removal of its parent.

use bytes::Bytes;
use ilmenite_catalog::{ForeignKey, TableInfo};
use ilmenite_ddl::ConflictReason;
use ilmenite_error::{Error, Result};
use ilmenite_executor::PinnedTables;
use ilmenite_session::SessionContext;
use ilmenite_store::Transaction;
use ilmenite_table::{ChildRowSearch, TableWriter, is_same_value, referenced_columns};
use ilmenite_types::Datum;

use super::row_reverter::{PlannedRow, RowReverter};

fn own_columns(table: &TableInfo, key: &ForeignKey) -> Vec<usize> {
    key.columns_in(table)
        .iter()
        .flatten()
        .map(|column| column.offset)
        .collect()
}

/// Returns the values that a written row gains in `columns`, or else those that it loses, unless one is NULL.
fn changed_key(row: &PlannedRow, columns: &[usize], is_gained: bool) -> Option<Vec<Datum>> {
    let (with, without) = if is_gained {
        (&row.after, &row.before)
    } else {
        (&row.before, &row.after)
    };
    let with = with
        .as_ref()
        .filter(|_| row.is_written && row.origin.checks_foreign_keys)?;
    let is_kept = without
        .as_ref()
        .is_some_and(|other| columns.iter().all(|at| is_same_value(&with[*at], &other[*at])));
    let has_null = columns.iter().any(|at| with[*at].is_null());
    (!is_kept && !has_null).then(|| columns.iter().map(|at| with[*at].clone()).collect())
}

fn changed_keys<'r>(
    rows: &'r [PlannedRow],
    columns: &[usize],
    is_gained: bool,
) -> (Vec<&'r PlannedRow>, Vec<Vec<Datum>>) {
    rows.iter()
        .filter_map(|row| Some((row, changed_key(row, columns, is_gained)?)))
        .unzip()
}

/// Returns whether `check` has anything to do for these rows.
pub(super) fn are_changed(table: &TableInfo, rows: &[PlannedRow]) -> bool {
    let keys = &table.foreign_keys;
    let own = keys.own.iter().map(|key| (own_columns(table, key), true));
    let referenced = keys
        .referred_by
        .iter()
        .map(|key| (referenced_columns(table, key).collect(), false));
    own.chain(referenced).any(|(columns, is_gained)| {
        rows.iter()
            .any(|row| changed_key(row, &columns, is_gained).is_some())
    })
}

/// Adds the rows that violate a foreign key to `rejected`.
pub(super) async fn check(
    txn: &mut Transaction,
    ctx: &SessionContext,
    reverter: &RowReverter,
    rows: &[PlannedRow],
    rejected: &mut Vec<(Bytes, ConflictReason)>,
) -> Result<()> {
    let (table, writer, options) = (reverter.table(), reverter.writer(), reverter.options(ctx));
    for key in &table.foreign_keys.own {
        let (children, values) = changed_keys(rows, &own_columns(table, key), true);
        if !values.is_empty() {
            let found = writer.find_parents(txn, key.id, &values, options).await?;
            let view = ctx.engine.catalog.view();
            let parent = view.table(&key.ref_schema.lower, &key.ref_table.lower);
            for ((child, values), _) in children
                .into_iter()
                .zip(&values)
                .zip(found)
                .filter(|(_, has_parent)| !has_parent)
            {
                // A row that was an orphan before the job returns as one. A changed parent may have other keys now.
                let recorded = child.origin.times.map(|(_, recorded)| recorded);
                let was_orphan =
                    match recorded.filter(|ts| parent.is_some_and(|parent| parent.update_ts < ts.0)) {
                        Some(ts) => writer.lacked_parent(txn.store(), key.id, values, ts).await?,
                        None => false,
                    };
                rejected.extend((!was_orphan).then(|| (child.key.clone(), ConflictReason::NoParent)));
            }
        }
    }
    for (at, key) in table.foreign_keys.referred_by.iter().enumerate() {
        let (parents, values) = changed_keys(rows, &Vec::from_iter(referenced_columns(table, key)), false);
        if values.is_empty() {
            continue;
        }
        let known = || ctx.engine.catalog.view().table_by_id(key.child.table).cloned();
        let child = ctx
            .txn
            .pinned(key.child.table)
            .or_else(known)
            .ok_or_else(Error::schema_changed)?;
        let search = ChildRowSearch::new(writer, at, &child)?;
        search.lock_removed(txn, &values, options.wait).await?;
        let (ts, mut referenced) = (txn.store().timestamp().await?, (Vec::new(), Vec::new()));
        for (parent, values) in parents.into_iter().zip(values) {
            let children = search.scan(txn, &values, ts, true)?.next_keys().await?;
            if children.is_some_and(|keys| !keys.is_empty()) {
                referenced.extend([(parent, values)]);
            }
        }
        if !referenced.0.is_empty() {
            // Another restored row can have the key now.
            let found = TableWriter::new(child)?
                .find_parents(txn, key.foreign_key, &referenced.1, options)
                .await?;
            let lost = referenced
                .0
                .into_iter()
                .zip(found)
                .filter(|(_, has_parent)| !has_parent);
            rejected.extend(lost.map(|(parent, _)| (parent.key.clone(), ConflictReason::Referenced)));
        }
    }
    Ok(())
}
