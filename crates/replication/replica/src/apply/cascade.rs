//! Repeats the referential actions (CASCADE and SET NULL) that InnoDB ran on the source without logging them.
//!
//! The child rows are changed one at a time and depth first, as in InnoDB. Only the foreign key's columns
//! change, so ON UPDATE CURRENT_TIMESTAMP does not apply. Nothing is checked, because the source's statement
//! succeeded.

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_catalog::{ForeignKeyBackReference, KeyPath, ReferentialAction, SchemaView, TableId, TableInfo};
use ilmenite_codec::{record_key, record_prefix};
use ilmenite_error::{Error, Result};
use ilmenite_store::KeyRange;
use ilmenite_table::{HandleMaker, cascade_order, is_char, referencing_columns, without_padding};
use ilmenite_types::{Datum, FieldType};

use super::row_writer::RowWriter;
use super::search::{RowScan, read_row};
use super::target::{TargetIndex, TargetTable, values_at};

/// The maximum depth of a cascade. InnoDB's limit is 15, so only different data can reach this one.
const MAX_DEPTH: usize = 20;

/// The action of one foreign key on the children of a changed parent row.
struct CascadeAction<'a> {
    referral: &'a ForeignKeyBackReference,
    /// The offsets of the referenced columns in the parent.
    columns: Vec<usize>,
    /// The values that the children get, or `None` if the children are deleted.
    values: Option<Vec<Datum>>,
}

impl<'a> CascadeAction<'a> {
    fn of(
        parent: &TableInfo,
        referral: &'a ForeignKeyBackReference,
        old: &[Datum],
        new: Option<&[Datum]>,
    ) -> Option<Self> {
        let action = new.map_or(referral.on_delete, |_| referral.on_update);
        if !action.changes_rows() {
            return None;
        }
        let columns = referral.columns.iter().filter_map(|id| parent.column_by_id(*id));
        let columns: Vec<usize> = columns.map(|column| column.offset).collect();
        // InnoDB compares bytes, so a change of letter case also cascades.
        let is_unchanged = new.is_some_and(|new| columns.iter().all(|at| new[*at] == old[*at]));
        if is_unchanged || columns.iter().any(|at| old[*at].is_null()) {
            return None;
        }
        let values = match action {
            ReferentialAction::Cascade => new.map(|new| values_at(new, &columns)),
            _ => Some(vec![Datum::Null; columns.len()]),
        };
        Some(CascadeAction {
            referral,
            columns,
            values,
        })
    }
}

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
            actions.push(match CascadeAction::of(info, referral, old, new) {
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
                change_children(writer, (info, old), action, child, depth).await?;
            }
        }
        Ok(())
    })
}

async fn change_children(
    writer: &mut RowWriter,
    (parent, old): (&TableInfo, &[Datum]),
    action: &CascadeAction<'_>,
    child: &TargetTable,
    depth: usize,
) -> Result<()> {
    let columns = referencing_columns(child.info(), action.referral)?;
    let type_of = |at: usize| &child.info().columns[at].field_type;
    let as_child = |values: &[Datum]| -> Vec<Datum> {
        let parts = values.iter().zip(action.columns.iter().zip(&columns));
        parts
            .map(|(value, (from, to))| padded(&parent.columns[*from].field_type, type_of(*to), value))
            .collect()
    };
    let key = as_child(&values_at(old, &action.columns));
    let values = action.values.as_deref().map(as_child);
    let (index, prefix) = children_range(child, action.referral.child.path, &columns, &key)?;
    let mut scan = RowScan::new(&writer.txn, child, index, KeyRange::prefix(&prefix))?;
    while let Some(rows) = scan.next_rows(&writer.txn).await? {
        let keys = rows.iter().map(|row| row.id.key().into()).collect();
        writer.txn.prefetch(keys).await?;
        for row in rows {
            // The cascade from an earlier row may have changed or deleted this row.
            let Some(row) = read_row(&writer.txn, child, row.id).await? else {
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
        writer.txn.stage_large().await?;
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

/// Returns the index that finds the child rows with the foreign key values `key`, or `None` for the record
/// keys, and the prefix of their keys.
fn children_range<'c>(
    child: &'c TargetTable,
    path: KeyPath,
    columns: &[usize],
    key: &[Datum],
) -> Result<(Option<&'c TargetIndex>, Bytes)> {
    let table = child.info().id;
    let mut indexes = child.indexes.iter();
    match (path, &child.handles) {
        (KeyPath::Unique(id) | KeyPath::Index(id), _) => {
            let index = indexes
                .find(|index| index.id == id)
                .ok_or_else(Error::schema_changed)?;
            Ok((Some(index), index.prefix(table, key)?))
        }
        (_, HandleMaker::Columns(_, encoder)) => {
            let mut prefix = record_prefix(table).to_vec();
            encoder.encode_prefix(key, None, &mut prefix)?;
            Ok((None, prefix.into()))
        }
        (_, handles) => {
            let mut row = vec![Datum::Null; child.info().columns.len()];
            for (at, value) in columns.iter().zip(key) {
                row[*at] = value.clone();
            }
            let handle = handles.handle(&row, None, None)?;
            Ok((None, record_key(table, handle.as_ref()).into()))
        }
    }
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
