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
    pub fn for_parent_change(
        parent: &TableInfo,
        back_reference: &ForeignKeyBackReference,
        old: &[Datum],
        new: Option<&[Datum]>,
    ) -> Option<Self> {
        let action = new.map_or(back_reference.on_delete, |_| back_reference.on_update);
        let columns = || referenced_columns(parent, back_reference);
        // InnoDB compares bytes, so a change of letter case also cascades.
        let is_unchanged = new.is_some_and(|new| columns().all(|at| new[at] == old[at]));
        if !action.changes_rows() || is_unchanged || columns().any(|at| old[at].is_null()) {
            return None;
        }
        let key_of = |row: &[Datum]| columns().map(|at| row[at].clone()).collect();
        let values = match action {
            ReferentialAction::Cascade => new.map(key_of),
            _ => Some(vec![Datum::Null; back_reference.columns.len()]),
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
    back_reference: &ForeignKeyBackReference,
) -> impl Iterator<Item = usize> {
    back_reference
        .columns
        .iter()
        .filter_map(|id| Some(parent.column_by_id(*id)?.offset))
}

/// Returns the order in which InnoDB processes the foreign keys that reference `parent`, as indexes into
/// `referred_by`. Foreign keys that reference the primary key come first, and ties are ordered by name.
pub fn cascade_order(parent: &TableInfo, child_of: &dyn Fn(TableId) -> Option<TableRef>) -> Vec<usize> {
    let back_references = &parent.foreign_keys.referred_by;
    let first_primary_column = || Some(&parent.columns[parent.primary_index()?.columns.first()?.offset]);
    let primary = parent
        .handle_column()
        .or_else(first_primary_column)
        .map(|column| column.id);
    let mut order: Vec<usize> = (0..back_references.len()).collect();
    order.sort_by_cached_key(|at| {
        let back_reference = &back_references[*at];
        let child = child_of(back_reference.child.table);
        let key = child
            .as_ref()
            .and_then(|child| child.foreign_keys.by_id(back_reference.foreign_key));
        (
            back_reference.columns.first().copied() != primary,
            key.map(|key| key.name.original.clone()),
        )
    });
    order
}

/// Returns the offsets of a foreign key's columns in the child table.
pub(crate) fn referencing_columns(
    child: &TableInfo,
    back_reference: &ForeignKeyBackReference,
) -> Result<Vec<usize>> {
    let key = child.foreign_keys.by_id(back_reference.foreign_key);
    let names = key.map_or(&[][..], |key| &key.columns);
    let columns: Vec<usize> = names
        .iter()
        .filter_map(|name| child.column(&name.original).map(|column| column.offset))
        .collect();
    if columns.len() != back_reference.columns.len() {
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
