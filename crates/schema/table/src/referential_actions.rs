//! Defines the rules for foreign key cascades that DML and replication share.

use ilmenite_catalog::{ForeignKeyBackReference, ReferentialAction, TableId, TableInfo, TableRef};
use ilmenite_types::{Datum, FieldType, TypeCode};

use crate::error::{Error, Result};

/// The effect of a parent row's change on its child rows under one foreign key.
pub struct ChildAction {
    /// The parent's old values in the referenced columns.
    pub key: Vec<Datum>,
    /// The values that the children get, or `None` if they are deleted.
    pub values: Option<Vec<Datum>>,
}

impl ChildAction {
    /// Returns the action for a row of `parent` that has changed from `old` to `new` or was deleted, or `None`
    /// if its children stay as they are.
    pub fn of(
        parent: &TableInfo,
        referral: &ForeignKeyBackReference,
        old: &[Datum],
        new: Option<&[Datum]>,
    ) -> Option<Self> {
        let action = new.map_or(referral.on_delete, |_| referral.on_update);
        let columns = || referenced_columns(parent, referral);
        // InnoDB compares bytes, so a change of letter case also cascades.
        let is_unchanged = new.is_some_and(|new| columns().all(|at| new[at] == old[at]));
        if !action.changes_rows() || is_unchanged || columns().any(|at| old[at].is_null()) {
            return None;
        }
        let key_of = |row: &[Datum]| columns().map(|at| row[at].clone()).collect();
        let values = match action {
            ReferentialAction::Cascade => new.map(key_of),
            _ => Some(vec![Datum::Null; referral.columns.len()]),
        };
        Some(ChildAction {
            key: key_of(old),
            values,
        })
    }
}

/// Iterates over the offsets of a foreign key's columns in the parent table.
pub fn referenced_columns(
    parent: &TableInfo,
    referral: &ForeignKeyBackReference,
) -> impl Iterator<Item = usize> {
    referral
        .columns
        .iter()
        .filter_map(|id| Some(parent.column_by_id(*id)?.offset))
}

/// Returns the order in which InnoDB processes the foreign keys that reference `parent`, as indexes into
/// `referred_by`. Foreign keys that reference the primary key come first, and ties are ordered by name.
pub fn cascade_order(parent: &TableInfo, child_of: &dyn Fn(TableId) -> Option<TableRef>) -> Vec<usize> {
    let referrals = &parent.foreign_keys.referred_by;
    let of_index = || Some(&parent.columns[parent.primary_index()?.columns.first()?.offset]);
    let primary = parent.handle_column().or_else(of_index).map(|column| column.id);
    let mut order: Vec<usize> = (0..referrals.len()).collect();
    order.sort_by_cached_key(|at| {
        let referral = &referrals[*at];
        let child = child_of(referral.child.table);
        let key = child
            .as_ref()
            .and_then(|child| child.foreign_keys.by_id(referral.foreign_key));
        (
            referral.columns.first().copied() != primary,
            key.map(|key| key.name.original.clone()),
        )
    });
    order
}

/// Returns the offsets of a foreign key's columns in the child table.
pub(crate) fn referencing_columns(
    child: &TableInfo,
    referral: &ForeignKeyBackReference,
) -> Result<Vec<usize>> {
    let key = child.foreign_keys.by_id(referral.foreign_key);
    let names = key.map_or(&[][..], |key| &key.columns);
    let columns: Vec<usize> = names
        .iter()
        .filter_map(|name| child.column(&name.original).map(|column| column.offset))
        .collect();
    if columns.len() != referral.columns.len() {
        return Err(Error::Bug(format!(
            "a foreign key of table {} or one of its columns is missing",
            child.name
        )));
    }
    Ok(columns)
}

/// Returns whether the type is CHAR, as opposed to BINARY or a string of variable length.
pub fn is_char(ty: &FieldType) -> bool {
    ty.tp == TypeCode::String && !ty.is_binary_string()
}

/// Strips trailing spaces for a CHAR column, which does not store them even if the referenced VARCHAR column
/// does.
pub fn without_padding(ty: &FieldType, value: Datum) -> Datum {
    match value {
        Datum::Bytes(text) if is_char(ty) => {
            let blanks = text.iter().rev().take_while(|byte| **byte == b' ').count();
            Datum::Bytes(text.slice(..text.len() - blanks))
        }
        value => value,
    }
}
