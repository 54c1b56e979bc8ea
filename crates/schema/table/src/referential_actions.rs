//! Defines the rules for foreign key cascades that DML and replication share.

use ilmenite_catalog::{ForeignKeyBackReference, TableId, TableInfo, TableRef};
use ilmenite_types::{Datum, FieldType, TypeCode};

use crate::error::{Error, Result};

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
pub fn referencing_columns(child: &TableInfo, referral: &ForeignKeyBackReference) -> Result<Vec<usize>> {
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
