//! Repeats the referential actions (CASCADE and SET NULL) that InnoDB ran on the source without logging them.
//!
//! The child rows are changed one at a time and depth first, as in InnoDB. Only the foreign key's columns
//! change, so ON UPDATE CURRENT_TIMESTAMP does not apply. Nothing is checked, because the source's statement
//! succeeded.

use futures::future::BoxFuture;
use ilmenite_catalog::{SchemaView, TableId};
use ilmenite_codec::key::decode_record_handle;
use ilmenite_error::{Error, Result};
use ilmenite_table::{
    ChildAction, ChildRowSearch, RowId, cascade_order, is_char, referenced_columns, without_padding,
};
use ilmenite_types::{Datum, FieldType};

use super::row_writer::RowWriter;
use super::search::read_row;
use super::target::TargetTable;

/// The maximum depth of a cascade. InnoDB's limit is 15, so only different data can reach this one.
const MAX_DEPTH: usize = 20;
/// The number of child rows that are read together.
const FETCHED_ROWS: usize = 128;

/// Changes the children of a row of `parent` that has been changed from `old` to `new`, or deleted.
pub(super) fn cascade<'a>(
    writer: &'a mut RowWriter,
    parent: &'a TargetTable,
    old: &'a [Datum],
    new: Option<&'a [Datum]>,
    depth: usize,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let info = parent.info();
        let mut actions = Vec::new();
        for referral in &info.foreign_keys.referred_by {
            actions.push(match ChildAction::for_parent_change(info, referral, old, new) {
                Some(action) => Some((action, writer.tables.child(referral.child.table).await?)),
                None => None,
            });
        }
        if actions.iter().all(Option::is_none) {
            return Ok(());
        }
        if depth >= MAX_DEPTH {
            return Err(Error::foreign_key_depth(MAX_DEPTH));
        }
        let order = cascade_order(info, &|child| writer.tables.pins.pinned(child));
        for at in order {
            if let Some((action, child)) = &actions[at] {
                change_children(writer, (parent, at), action, child, depth).await?;
            }
        }
        Ok(())
    })
}

async fn change_children(
    writer: &mut RowWriter,
    (parent, referral): (&TargetTable, usize),
    action: &ChildAction,
    child: &TargetTable,
    depth: usize,
) -> Result<()> {
    let search = ChildRowSearch::new(&parent.writer, referral, child.info())?;
    let (parent, columns) = (parent.info(), &search.columns);
    let referral = &parent.foreign_keys.referred_by[referral];
    let type_of = |at: usize| &child.info().columns[at].field_type;
    let as_child = |values: &[Datum]| -> Vec<Datum> {
        let parts = values
            .iter()
            .zip(referenced_columns(parent, referral).zip(columns));
        parts
            .map(|(value, (from, to))| padded(&parent.columns[from].field_type, type_of(*to), value))
            .collect()
    };
    let key = as_child(&action.key);
    let values = action.values.as_deref().map(as_child);
    let mut scan = search.scan(&writer.txn, &key, writer.txn.start_ts(), false)?;
    while let Some(keys) = scan.next_keys().await? {
        for (number, row_key) in keys.iter().enumerate() {
            if number % FETCHED_ROWS == 0 {
                tokio::task::yield_now().await;
                writer.txn.stage_large().await?;
                let next = keys[number..].iter().take(FETCHED_ROWS);
                writer.txn.prefetch(next.cloned().collect()).await?;
            }
            let id = RowId {
                table: child.info().id,
                handle: decode_record_handle(row_key)?.to_owned(),
            };
            // The cascade from an earlier row may have changed or deleted this row.
            let Some(row) = read_row(&writer.txn, child, id).await? else {
                continue;
            };
            let is_equal = |(at, value): (&usize, &Datum)| {
                let order = row.datums[*at].compare_same_type(value, type_of(*at).collation);
                order.is_eq()
            };
            if !columns.iter().zip(&key).all(is_equal) {
                continue;
            }
            let mut new = None;
            if let Some(values) = &values {
                let datums = new.insert(row.datums.clone());
                for (at, value) in columns.iter().zip(values) {
                    datums[*at] = without_padding(type_of(*at), value.clone());
                }
                child.derive(datums, &[])?;
            }
            let conflict = writer.change(child, &row, new.as_deref()).await?;
            writer.refuse(conflict)?;
            cascade(writer, child, &row.datums, new.as_deref(), depth + 1).await?;
        }
    }
    Ok(())
}

/// Returns whether deleting a row of `table` can cascade to the same table.
pub(super) fn is_in_cycle(view: &SchemaView, table: TableId) -> bool {
    let (mut reached, mut pending) = (Vec::new(), vec![table]);
    while let Some(parent) = pending.pop() {
        let parent = view.table_by_id(parent).into_iter();
        for referral in parent.flat_map(|parent| &parent.foreign_keys.referred_by) {
            if referral.on_delete.changes_rows() && !reached.contains(&referral.child.table) {
                reached.push(referral.child.table);
                pending.push(referral.child.table);
            }
        }
    }
    reached.contains(&table)
}

/// Returns a parent's value as InnoDB compares and stores it in the child. InnoDB pads a CHAR(n) value with
/// spaces to n units of its character set, and a VARCHAR child keeps those spaces.
fn padded(parent: &FieldType, child: &FieldType, value: &Datum) -> Datum {
    match value {
        Datum::Bytes(text) if is_char(parent) && !is_char(child) => {
            let units = match parent.charset().is_kept() {
                true => text.len(),
                false => String::from_utf8_lossy(text).chars().count(),
            };
            let spaces = usize::try_from(parent.flen).unwrap_or(1).saturating_sub(units);
            let mut text = text.to_vec();
            text.resize(text.len() + spaces, b' ');
            Datum::Bytes(text.into())
        }
        value => value.clone(),
    }
}
