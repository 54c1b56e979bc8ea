//! Lets a table's previous and published definitions be in use concurrently, so that the publish step needs no
//! table lock.
//!
//! Before that step, writers maintain the shadow columns and indexes for the next definition. The step swaps
//! the roles: writers then maintain the replaced columns and indexes for the previous definition, until
//! `drop_step` has removed them. `docs/internals/column-and-partition-changes.md` has the correctness argument.

use ilmenite_catalog::{
    ColumnInfo, ColumnReplacement, ColumnTransition, DefaultKind, IndexInfo, SchemaState, TableInfo,
};
use ilmenite_table::{BackConversion, newest_column};
use ilmenite_types::{DateFlags, Datum, FieldFlags, FieldType, TypeCode};

use super::expressions::condition_reads;
use super::publish::make_write_only;
use super::recompute_key_flags;
use super::subjob::SubJob;
use super::type_change::conversion_expression;
use crate::error::{DdlError, Result};

/// Makes the members that the type `new` appends to an ENUM or SET readable, without publishing them.
pub(super) fn begin_new_members(column: &mut ColumnInfo, new: &FieldType) {
    let (old, published) = (&column.field_type, member_count(&column.field_type));
    if published >= member_count(new) {
        return;
    }
    let extended = FieldType {
        elems: new.elems.clone(),
        ..old.clone()
    };
    // If the collation changes too, the old collation may confuse a new member with another one.
    let mut members = new
        .elems
        .iter()
        .flat_map(|members| members.iter())
        .zip(1..)
        .skip(published);
    let is_distinct =
        |(name, number): (&String, u64)| extended.member_number(name.as_bytes()) == Some(number);
    if old.collation == new.collation || members.all(is_distinct) {
        column.field_type = extended;
        column.transition = Some(ColumnTransition::NewMembers { published });
    }
}

fn member_count(ty: &FieldType) -> usize {
    ty.elems.as_ref().map_or(0, |members| members.len())
}

/// Returns whether a transaction on the definition `before` would falsify values of a column that is not
/// rewritten: because it cannot read new members, or because it recomputes a column that can now be assigned.
pub fn overwrites_new_values(before: &TableInfo, after: &TableInfo) -> bool {
    before.public_columns().any(|old| {
        let new = after.column_by_id(old.id).filter(|new| !new.is_generated());
        new.is_some_and(|new| {
            old.is_generated() || member_count(&old.field_type) < member_count(&new.field_type)
        })
    })
}

/// Returns the final definition `after` together with the columns and indexes that only `before` has, all
/// write-only. Returns `None` if writers could not serve both definitions, so that the job must lock the table.
/// Both definitions must have the same row keys. `zone` is the job's time zone.
pub fn with_replaced_objects(
    before: &TableInfo,
    after: &TableInfo,
    subjobs: &[SubJob],
    zone: &str,
) -> Result<Option<TableInfo>> {
    // A writer on the previous definition would recompute a default that another writer has replaced.
    if subjobs.iter().any(|subjob| subjob.fills_from_default) {
        return Ok(None);
    }
    let mut table = after.clone();
    let is_removed =
        |old: &&ColumnInfo| old.state == SchemaState::Public && after.column_by_id(old.id).is_none();
    for old in before.columns.iter().filter(is_removed) {
        let mut shadows = subjobs.iter().filter(|subjob| subjob.shadow_of == Some(old.id));
        let new = shadows.find_map(|subjob| after.column_by_id(subjob.added_column()?));
        let column = replaced_column(old, new, table.columns.len(), zone);
        if let Some(new) = new
            && (is_in_foreign_key(before, old)
                || is_in_foreign_key(after, new)
                || !can_maintain_replaced(after, &column, new)?)
        {
            return Ok(None);
        }
        table.columns.push(column);
    }
    let appended = table.columns[after.columns.len()..].iter();
    let mut names: Vec<String> = appended
        .flat_map(|column| column.generated.reads.keys().cloned())
        .collect();
    for old in &before.indexes {
        if old.state == SchemaState::Public && after.index_by_id(old.id).is_none() {
            names.extend(condition_reads(before, old)?);
            table.indexes.push(replaced_index(before, &table, old)?);
        }
    }
    recompute_key_flags(&mut table);
    // The previous expressions name their inputs, which the statement may have renamed.
    let id = |column: &ColumnInfo| column.id;
    let resolves =
        |name: &String| newest_column(&table.columns, name, None).map(id) == before.column(name).map(id);
    Ok((names.iter().all(resolves) && !repeats_dropped_key(&table)).then_some(table))
}

/// Returns the write-only form of a column that is replaced by `new`, or dropped.
fn replaced_column(old: &ColumnInfo, new: Option<&ColumnInfo>, offset: usize, zone: &str) -> ColumnInfo {
    let transition = match new {
        _ if old.is_generated() => Some(ColumnTransition::ReplacedGenerated),
        Some(new) => Some(ColumnTransition::Replaced(Box::new(ColumnReplacement {
            new_column: new.id,
            forward: conversion_expression(old, &new.field_type, zone),
            backward: conversion_expression(new, &old.field_type, zone),
        }))),
        None => None,
    };
    let mut column = ColumnInfo {
        offset,
        transition,
        changing_type: None,
        changing_name: None,
        ..old.clone()
    };
    make_write_only(&mut column);
    if new.is_some() {
        for flag in [FieldFlags::AUTO_INCREMENT, FieldFlags::ON_UPDATE_NOW] {
            column.field_type.flags.set(flag, false);
        }
    }
    column
}

fn replaced_index(before: &TableInfo, table: &TableInfo, old: &IndexInfo) -> Result<IndexInfo> {
    let mut index = old.clone();
    index.state = SchemaState::WriteOnly;
    for part in &mut index.columns {
        let missing = || DdlError::bug(format!("a column of the replaced index {} is missing", old.name));
        let column = table
            .column_by_id(before.columns[part.offset].id)
            .ok_or_else(missing)?;
        (part.offset, part.name) = (column.offset, column.name.clone());
    }
    Ok(index)
}

/// Returns whether a foreign key compares the column's values. The two definitions could then disagree about
/// which parent row a child row references.
fn is_in_foreign_key(table: &TableInfo, column: &ColumnInfo) -> bool {
    let keys = &table.foreign_keys;
    let mut own = keys.own.iter().filter_map(|key| key.columns_in(table)).flatten();
    own.any(|part| part.id == column.id)
        || keys
            .referred_by
            .iter()
            .any(|key| key.columns.contains(&column.id))
}

/// Returns whether writers can compute the replaced column `old` for the writes that both definitions accept.
fn can_maintain_replaced(after: &TableInfo, old: &ColumnInfo, new: &ColumnInfo) -> Result<bool> {
    if old.is_generated() || new.is_generated() {
        return Ok(old.is_generated() && new.is_generated());
    }
    if !converts_back(&old.field_type, &new.field_type) {
        return Ok(false);
    }
    // An INSERT that omits the column must succeed, so the old type must accept the new default.
    Ok(match new.default_kind() {
        DefaultKind::None | DefaultKind::CurrentTimestamp => true,
        DefaultKind::Expression(_) => old.default == new.default,
        DefaultKind::Literal(text) => {
            let default = Datum::parse_default(text, &new.field_type, DateFlags::ANY).ok();
            let pair = BackConversion::for_column(after, old)?.zip(default);
            pair.is_some_and(|(conversion, default)| conversion.convert(&default).is_some())
        }
    })
}

/// Returns whether a value that both types accept can be converted from its new form back to the old type.
fn converts_back(old: &FieldType, new: &FieldType) -> bool {
    use TypeCode as T;
    let is_number = |ty: &FieldType| ty.is_integer() || matches!(ty.tp, T::NewDecimal | T::Float | T::Double);
    let has_members = |ty: &FieldType| matches!(ty.tp, T::Enum | T::Set);
    let is_numbered = |ty: &FieldType| ty.is_integer() || has_members(ty);
    let is_bits = |ty: &FieldType| ty.is_integer() || ty.tp == T::Bit;
    let are_both = |kind: &dyn Fn(&FieldType) -> bool| kind(old) && kind(new);
    if old.subtype.is_some() || new.subtype.is_some() {
        return are_both(&FieldType::is_geometry) || are_both(&FieldType::is_vector);
    }
    if old.fixed_binary() != new.fixed_binary() {
        return false;
    }
    if new.is_string() {
        return old.tp != T::Bit;
    }
    if old.is_string() {
        // The canonical text of a value can be longer than the text that was assigned.
        let holds =
            |chars: i32| old.is_blob() || old.flen >= chars + new.decimal.max(0) + i32::from(new.decimal > 0);
        return match new.tp {
            T::Json => old.is_blob() && old.tp != T::TinyBlob,
            T::Date | T::Duration => holds(10),
            T::DateTime | T::Timestamp => holds(19),
            T::Year => holds(4),
            _ => is_number(new) || has_members(new),
        };
    }
    old.tp == new.tp
        || are_both(&is_number)
        || are_both(&is_numbered)
        || are_both(&is_bits)
        || are_both(&FieldType::is_time)
}

/// Returns whether a unique index that is being dropped has a dropped column for which all new rows store the same
/// value. The second such row would be rejected as a duplicate for as long as writers maintain the index.
pub fn repeats_dropped_key(published: &TableInfo) -> bool {
    let dropped = published
        .indexes
        .iter()
        .filter(|index| index.unique && index.state == SchemaState::WriteOnly);
    dropped.flat_map(|index| &index.columns).any(|part| {
        let column = &published.columns[part.offset];
        column.state == SchemaState::WriteOnly
            && !column.is_replaced()
            && !column.is_generated()
            && (column.field_type.is_not_null()
                || column.default.is_some()
                || column.origin_default.is_some())
    })
}
