//! Compares a table's old and new definitions to determine how a schema change affects the values in existing
//! rows.

use std::collections::BTreeSet;

use ilmenite_catalog::{ColumnId, ColumnInfo, IndexInfo, SchemaState, TableInfo};
use ilmenite_codec::ColumnCodec;
use ilmenite_table::{ExprOwner, TableExpr, handle_layout, is_in_handle};
use ilmenite_types::{FieldFlags, FieldType, TypeCode};

use super::expressions::condition_reads;
use super::leaves_clustered_key;
use crate::error::Result;

/// The work needed to change one column from its old definition to its new one.
pub(super) struct ColumnDiff<'t> {
    pub old: ColumnInfo,
    pub new: &'t ColumnInfo,
    /// Whether existing rows must be validated, because some old values may not fit the new type.
    pub needs_validation: bool,
    /// Whether the new values must be written to a hidden replacement (shadow) column, because they are
    /// encoded differently in rows or index keys, or must be recomputed.
    pub needs_shadow: bool,
}

pub(super) struct TableColumnDiff<'t> {
    /// One entry per existing column that the table keeps.
    pub changes: Vec<ColumnDiff<'t>>,
    /// The names of the columns whose values may evaluate differently in expressions after the schema change,
    /// for example because of a new type.
    pub differing: BTreeSet<String>,
}

/// Compares the table's current columns with its final columns, regardless of which actions cause the
/// differences.
pub(super) fn compare<'t>(before: &TableInfo, after: &'t TableInfo) -> Result<TableColumnDiff<'t>> {
    let pairs: Vec<_> = after
        .columns
        .iter()
        .filter_map(|new| Some((public_predecessor(before, new)?, new)))
        .collect();
    let numbered = before.row_numbering.map(|numbering| numbering.column);
    let gets_new_values = |id| numbered == Some(id) || before.restored_from(id).is_some();
    let differing = differing_columns(after, &pairs, &gets_new_values);
    let read = &names_read(before)? | &names_read(after)?;
    let leaves_key = leaves_clustered_key(before, after);
    let handle = handle_layout(before)?;
    let mut changes = Vec::with_capacity(pairs.len());
    for (old, new) in pairs {
        let mut parts = before.indexes.iter().flat_map(|index| &index.columns);
        let is_indexed = parts.any(|part| part.offset == old.offset);
        let is_read = read.contains(&old.name.lower);
        let has_dependents = is_indexed || is_read;
        if new.is_virtual() && !has_dependents {
            changes.push(ColumnDiff {
                needs_validation: false,
                needs_shadow: may_become_invalid(old, new) || differing.affects(after, new),
                old: old.clone(),
                new,
            });
            continue;
        }
        let (old_type, new_type) = (&old.field_type, &new.field_type);
        let (old_codec, new_codec) = (ColumnCodec::new(old_type)?, ColumnCodec::new(new_type)?);
        // An integer primary key that serves as the row handle needs no rewrite for another integer type. It
        // is stored in the row key rather than in the row value, with the same bits whether signed or
        // unsigned.
        let is_key = before.handle_column().is_some_and(|key| key.id == old.id) && new_type.is_integer();
        let rewrites = !is_key && (!keeps_values(old_type, new_type) || !new_codec.has_cells_of(&old_codec));
        let needs_validation =
            (new_type.is_not_null() && !old_type.is_not_null()) || !new_type.holds_all_of(old_type);
        let differs = differing.all.contains(&new.name.lower);
        changes.push(ColumnDiff {
            needs_validation,
            needs_shadow: rewrites
                || gets_new_values(old.id)
                || changes_key_prefix(before, after, old)
                || (is_indexed && !new_codec.has_keys_of(&old_codec))
                || (differs
                    && (is_read
                        || new.is_generated()
                        || (is_indexed && !are_values_alike(old_type, new_type))))
                || (needs_validation && new.is_virtual())
                || (leaves_key && is_in_handle(&handle, old)?),
            old: old.clone(),
            new,
        });
    }
    let differing = differing.all;
    Ok(TableColumnDiff { changes, differing })
}

/// Returns whether a virtual column's own new type can make its value too large for the column.
/// A new expression alone is validated on request, which a strict SQL mode makes.
fn may_become_invalid(old: &ColumnInfo, new: &ColumnInfo) -> bool {
    let (old_type, new_type) = (&old.field_type, &new.field_type);
    let has_new_expression = old.generated.expression != new.generated.expression;
    (new_type.is_not_null() && !old_type.is_not_null())
        || !new_type.holds_all_of(old_type)
        || (has_new_expression && !old_type.holds_all_of(new_type))
}

/// Returns whether an index has a prefix of the column before the change, and the whole column after it.
fn changes_key_prefix(before: &TableInfo, after: &TableInfo, column: &ColumnInfo) -> bool {
    let length = |table: &TableInfo, index: &IndexInfo| {
        let mut parts = index.columns.iter();
        let part = parts.find(|part| table.columns[part.offset].id == column.id);
        part.map(|part| part.length)
    };
    before.indexes.iter().any(|old| {
        // Match the primary key by its `primary` flag as well as by index id, because the schema change may
        // have given a clustered primary key a new id.
        let new = after
            .indexes
            .iter()
            .find(|new| new.id == old.id || (new.primary && old.primary));
        let lengths = length(before, old).zip(new.and_then(|new| length(after, new)));
        lengths.is_some_and(|(old, new)| old != new)
    })
}

/// Returns the columns whose values the change rounds, truncates or replaces without an error.
pub fn lossy_columns<'t>(before: &TableInfo, after: &'t TableInfo) -> Vec<&'t ColumnInfo> {
    let is_lossy = |new: &&ColumnInfo| {
        let old = public_predecessor(before, new).filter(|old| !old.is_generated());
        old.is_some_and(|old| new.is_generated() || loses_precision(&old.field_type, &new.field_type))
    };
    after.public_columns().filter(is_lossy).collect()
}

fn loses_precision(old: &FieldType, new: &FieldType) -> bool {
    use TypeCode as T;
    // The number of digits after the decimal point, or `None` if it is not fixed.
    let scale = |ty: &FieldType| match ty.tp {
        T::Float | T::Double => u32::try_from(ty.decimal).ok(),
        T::NewDecimal | T::DateTime | T::Timestamp | T::Duration => Some(ty.decimal.max(0).unsigned_abs()),
        T::Date | T::Year | T::Bit => Some(0),
        _ => ty.is_integer().then_some(0),
    };
    let loses_part = match (old.tp, new.tp) {
        (T::DateTime | T::Timestamp, T::Date | T::Duration | T::Year) | (T::Date, T::Duration | T::Year) => {
            true
        }
        (T::Duration, T::Date | T::Year) => true,
        (T::Float | T::Tiny | T::Short | T::Int24 | T::Year, T::Float) => false,
        (T::LongLong, T::Double) | (_, T::Float) => true,
        (T::NewDecimal, T::Double) => old.flen > 15,
        // The text of a FLOAT has six digits, and JSON holds fractions as doubles.
        (T::Float, _) => new.is_string(),
        (_, T::Json) => old.is_string(),
        (T::Enum | T::Set, T::Enum | T::Set) => replaces_members(old, new),
        _ => false,
    };
    let has_digits = !matches!(old.tp, T::Enum | T::Set);
    loses_part || (has_digits && scale(new).is_some_and(|new| scale(old).is_none_or(|old| old > new)))
}

/// Returns whether a member that the new ENUM or SET type lacks is converted to another value instead of being
/// rejected. The new collation may equate it with another member, or its text may be a member's position.
fn replaces_members(old: &FieldType, new: &FieldType) -> bool {
    let key = |member: &String| {
        let mut key = Vec::new();
        new.collation.sort_key(member.as_bytes(), &mut key);
        key
    };
    let kept = BTreeSet::from_iter(new.elems.iter().flat_map(|members| members.iter()));
    let kept_keys = BTreeSet::from_iter(kept.iter().copied().map(key));
    let is_position = |member: &String| {
        member.trim().parse::<u64>().is_ok_and(|number| match new.tp {
            TypeCode::Set => number.checked_shr(kept.len() as u32).unwrap_or(0) == 0,
            _ => number <= kept.len() as u64,
        })
    };
    let is_empty_set = |member: &String| member.is_empty() && new.tp == TypeCode::Set;
    let members = old.elems.iter().flat_map(|members| members.iter());
    members
        .filter(|member| !kept.contains(member))
        .any(|member| kept_keys.contains(&key(member)) || is_position(member) || is_empty_set(member))
}

fn public_predecessor<'t>(before: &'t TableInfo, new: &ColumnInfo) -> Option<&'t ColumnInfo> {
    let old = before.column_by_id(new.id);
    old.filter(|old| old.state == SchemaState::Public)
}

/// Returns the names of the columns that generated columns, CHECK constraints and partial index conditions
/// depend on.
fn names_read(table: &TableInfo) -> Result<BTreeSet<String>> {
    let columns = table
        .columns
        .iter()
        .flat_map(|column| column.generated.reads.keys().cloned());
    let checks = table.checks.list.iter().flat_map(|check| &check.columns);
    let mut read: BTreeSet<String> = columns.chain(checks.map(|name| name.lower.clone())).collect();
    for index in &table.indexes {
        read.extend(condition_reads(table, index)?);
    }
    Ok(read)
}

/// The names of the columns that may evaluate differently after a change.
#[derive(Default)]
struct DifferingColumns {
    all: BTreeSet<String>,
    /// Those that differ in more than their collation.
    by_value: BTreeSet<String>,
}

impl DifferingColumns {
    /// Returns whether the change of its inputs can change the value of a generated column of `table`.
    fn affects(&self, table: &TableInfo, column: &ColumnInfo) -> bool {
        let reads_any =
            |names: &BTreeSet<String>| column.generated.reads.keys().any(|name| names.contains(name));
        // Recomputing such a column would only reject the rows that `INSERT IGNORE` stored with a clipped value.
        let keeps_its_values = || {
            let owner = ExprOwner::Column(&column.name.original);
            column.is_virtual()
                && TableExpr::new(table, &column.generated.expression, owner)
                    .is_ok_and(|compiled| compiled.expr.ignores_collations())
        };
        reads_any(&self.by_value) || (reads_any(&self.all) && !keeps_its_values())
    }
}

/// Finds the columns whose new type behaves differently in expressions, generated columns with a new expression
/// or a wider type, columns whose values the job numbers or restores, and all columns computed from these.
fn differing_columns(
    after: &TableInfo,
    pairs: &[(&ColumnInfo, &ColumnInfo)],
    gets_new_values: &dyn Fn(ColumnId) -> bool,
) -> DifferingColumns {
    let mut differing = DifferingColumns::default();
    loop {
        let previous_counts = (differing.all.len(), differing.by_value.len());
        for (old, new) in pairs {
            let (old_type, new_type) = (&old.field_type, &new.field_type);
            let is_alike = evaluates_alike(old_type, new_type);
            let differs_by_value = !(is_alike || differs_only_in_collation(old_type, new_type))
                || gets_new_values(old.id)
                || (new.is_generated() && old.generated.expression != new.generated.expression)
                || (new.is_generated() && accepts_more_values(old_type, new_type))
                || (new.is_generated() && old_type.rounds_differently(new_type))
                || differing.affects(after, new);
            if differs_by_value {
                differing.by_value.insert(new.name.lower.clone());
            }
            if differs_by_value || !is_alike {
                differing.all.insert(new.name.lower.clone());
            }
        }
        if (differing.all.len(), differing.by_value.len()) == previous_counts {
            return differing;
        }
    }
}

fn differs_only_in_collation(old: &FieldType, new: &FieldType) -> bool {
    let mut recollated = old.clone();
    recollated.collation = new.collation;
    old.is_string()
        && old.fixed_binary() == new.fixed_binary()
        && old.charset().name == new.charset().name
        && evaluates_alike(&recollated, new)
}

/// Returns whether a generated column's new type accepts values that its old type clipped, so that
/// recomputing the column may give different values.
fn accepts_more_values(old: &FieldType, new: &FieldType) -> bool {
    !old.holds_all_of(new) || (old.is_not_null() && !new.is_not_null())
}

/// Returns whether expressions give the same result for a value under both types.
pub(super) fn evaluates_alike(old: &FieldType, new: &FieldType) -> bool {
    // A ZEROFILL or BIT value is padded to the column's width when it is converted to a string, so a change
    // of width changes the results of expressions.
    let width =
        |ty: &FieldType| (ty.flags.has(FieldFlags::ZEROFILL) || ty.tp == TypeCode::Bit).then_some(ty.flen);
    width(old) == width(new) && are_values_alike(old, new)
}

fn are_values_alike(old: &FieldType, new: &FieldType) -> bool {
    if old.is_integer() && new.is_integer() {
        return old.is_unsigned() == new.is_unsigned();
    }
    keeps_values(old, new)
        && old.collation.name() == new.collation.name()
        && old.is_geometry() == new.is_geometry()
        && old.is_unsigned() == new.is_unsigned()
        && (old.is_string() || old.decimal == new.decimal)
}

/// Returns whether a value that fits both types stays unchanged when it is converted from the old type to the
/// new one.
pub(super) fn keeps_values(old: &FieldType, new: &FieldType) -> bool {
    if old.is_integer() && new.is_integer() {
        return true;
    }
    // Text such as `[1,2]` is converted to the bytes of a vector.
    if new.is_vector() && !old.is_binary_string() {
        return false;
    }
    if old.fixed_binary() != new.fixed_binary() {
        return false;
    }
    if old.is_string() && new.is_string() {
        // Changing a string type can alter values that fit, because BINARY(n) pads values to n bytes and
        // CHAR(n) strips trailing spaces.
        let is_padded = new.is_binary_string() && old.flen != new.flen;
        return new.tp != TypeCode::String || (old.tp == new.tp && !is_padded);
    }
    match (&old.elems, &new.elems) {
        _ if old.tp != new.tp => false,
        _ if new.tp == TypeCode::Double && old.rounds_differently(new) => false,
        // ENUM and SET members are stored by position, so values are preserved only if one member list is a
        // prefix of the other.
        (Some(before), Some(after)) => {
            after.starts_with(before) || (before.starts_with(after) && !replaces_members(old, new))
        }
        // A FLOAT or DOUBLE with a different number of decimals rounds its values.
        _ => {
            !matches!(new.tp, TypeCode::Float | TypeCode::Double)
                || new.decimal < 0
                || new.decimal == old.decimal
        }
    }
}
