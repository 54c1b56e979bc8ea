//! Foreign keys: the keys they need in their own table, and how a table and the one it refers to find each other's rows.

use ilmenite_catalog::{
    ColumnId, ColumnInfo, ForeignKey, IndexInfo, KeyOf, KeyPath, Name, ReferentialAction, Referral,
    SchemaState, TableInfo,
};
use ilmenite_error::Error;
use ilmenite_types::TypeCode;

use super::check_name;
use super::compare::keeps_values;
use crate::error::{DdlError, Result};
use crate::statement::{AlterAction, ForeignKeySpec, IndexPart, IndexSpec};

/// Returns whether the key can serve a foreign key on these columns.
fn begins(key: &IndexSpec, columns: &[Name]) -> bool {
    key.condition.is_none()
        && key.columns.len() >= columns.len()
        && key.columns.iter().zip(columns).all(|(part, column)| {
            let whole = part.length.is_none() && part.expression.is_none() && !part.descending;
            whole && part.column.lower == column.lower
        })
}

/// The keys as given, with one more for each foreign key whose columns none begins with, where it stands.
pub(super) fn with_needed_keys(given: &[IndexSpec], foreign: &[ForeignKeySpec]) -> Vec<IndexSpec> {
    let mut needed: Vec<(usize, IndexSpec)> = Vec::new();
    for (at, spec) in foreign.iter().enumerate() {
        let columns = &spec.columns;
        let longer = |(other_at, other): (usize, &ForeignKeySpec)| {
            let (mine, theirs) = (columns.len(), other.columns.len());
            (theirs > mine || (theirs == mine && other_at < at)) && begins(&needed_key(other), columns)
        };
        if !given.iter().any(|key| begins(key, columns)) && !foreign.iter().enumerate().any(longer) {
            needed.push((spec.keys_before, needed_key(spec)));
        }
    }
    let mut keys = given.to_vec();
    for (place, key) in needed.into_iter().rev() {
        keys.insert(place.min(keys.len()), key);
    }
    keys
}

/// The key that the foreign key has made for it.
fn needed_key(spec: &ForeignKeySpec) -> IndexSpec {
    let part = |column: &Name| IndexPart {
        column: column.clone(),
        column_id: None,
        length: None,
        expression: None,
        descending: false,
    };
    IndexSpec {
        name: spec.name.clone().or_else(|| spec.index_name.clone()),
        columns: spec.columns.iter().map(part).collect(),
        unique: false,
        primary: false,
        invisible: false,
        comment: String::new(),
        if_not_exists: false,
        condition: None,
        global: false,
        implicit: true,
    }
}

/// Returns the changes to implicit indexes that precede the action. As in MySQL, a new foreign key gets an index if it has
/// none, and an implicit index is replaced by any later index that begins with its columns.
pub(super) fn implicit_index_changes(table: &TableInfo, action: &AlterAction) -> Vec<AlterAction> {
    let replaced_by = |new: &IndexSpec| -> Vec<&IndexInfo> {
        let is_skipped = new.if_not_exists
            && new
                .name
                .as_ref()
                .is_some_and(|name| table.index(&name.lower).is_some());
        let is_covered = |index: &&IndexInfo| {
            let columns: Vec<Name> = index.columns.iter().map(|part| part.name.clone()).collect();
            index.implicit && !is_skipped && begins(new, &columns)
        };
        table.indexes.iter().filter(is_covered).collect()
    };
    let drop = |index: &IndexInfo| AlterAction::DropIndex {
        name: index.name.clone(),
        if_exists: false,
    };
    match action {
        AlterAction::AddIndex(spec) => replaced_by(spec).into_iter().map(drop).collect(),
        AlterAction::AddForeignKey(spec) => {
            let ids: Option<Vec<ColumnId>> = spec
                .columns
                .iter()
                .map(|name| Some(table.column(&name.lower)?.id))
                .collect();
            if ids.is_some_and(|ids| table.path_by(&ids).is_some()) {
                return Vec::new();
            }
            let key = needed_key(spec);
            let shorter = replaced_by(&key).into_iter().map(drop);
            shorter.chain([AlterAction::AddIndex(key.clone())]).collect()
        }
        _ => Vec::new(),
    }
}

/// The number in a name that was made for a constraint of this table; `kind`: `ibfk` or `chk`.
fn made_number(table: &Name, kind: &str, name: &Name) -> Option<u64> {
    name.lower
        .strip_prefix(&format!("{}_{kind}_", table.lower))?
        .parse()
        .ok()
}

/// The greatest number that a name was made with.
pub(super) fn last_made_number(table: &TableInfo) -> u64 {
    let names = table.foreign_keys.own.iter().map(|key| &key.name);
    names
        .filter_map(|name| made_number(&table.name, "ibfk", name))
        .max()
        .unwrap_or_default()
}

/// Names of constraints that were made follow their table's, which was `from`.
pub fn rename_constraints(table: &mut TableInfo, from: &Name) {
    let keys = table
        .foreign_keys
        .own
        .iter_mut()
        .map(|key| ("ibfk", &mut key.name));
    let checks = table.checks.list.iter_mut().map(|check| ("chk", &mut check.name));
    for (kind, name) in keys.chain(checks) {
        if let Some(number) = made_number(from, kind, name) {
            *name = Name::new(format!("{}_{kind}_{number}", table.name));
        }
    }
}

/// Gives the table one more foreign key, tied to no other table yet. Returns its id. `made`: the last number that a name
/// was made with.
pub(super) fn add_foreign_key(
    table: &mut TableInfo,
    spec: &ForeignKeySpec,
    state: SchemaState,
    made: &mut u64,
) -> Result<i64> {
    let name = spec.name.clone().unwrap_or_else(|| {
        *made += 1;
        Name::new(format!("{}_ibfk_{made}", table.name))
    });
    check_name(&name.original, |name| DdlError::WrongIndexName { name })?;
    let foreign = &mut table.foreign_keys;
    if foreign.own.iter().any(|key| key.name.lower == name.lower) {
        return Err(DdlError::DuplicateForeignKey { name: name.original });
    }
    foreign.max_id += 1;
    let key = foreign_key_of(spec, foreign.max_id, name, state);
    own_columns(table, &key)?;
    let id = key.id;
    table.foreign_keys.own.push(key);
    Ok(id)
}

pub(super) fn foreign_key_of(spec: &ForeignKeySpec, id: i64, name: Name, state: SchemaState) -> ForeignKey {
    ForeignKey {
        id,
        name,
        ref_schema: spec.ref_schema.clone(),
        ref_table: spec.ref_table.clone(),
        ref_columns: spec.ref_columns.clone(),
        columns: spec.columns.clone(),
        on_delete: spec.on_delete,
        on_update: spec.on_update,
        state,
        version: 1,
        parent: None,
        column_ids: Vec::new(),
        unknown: Default::default(),
    }
}

/// The columns that refer, if they are as the foreign key needs them.
fn own_columns<'t>(table: &'t TableInfo, key: &ForeignKey) -> Result<Vec<&'t ColumnInfo>> {
    let sets_null = [key.on_delete, key.on_update].contains(&ReferentialAction::SetNull);
    let find = |name: &Name| {
        let missing = || DdlError::KeyColumnMissing {
            column: name.original.clone(),
        };
        let column = public_column(table, name).ok_or_else(missing)?;
        if sets_null && column.field_type.is_not_null() {
            return Err(DdlError::ForeignKeyNotNull {
                column: column.name.original.clone(),
                name: key.name.original.clone(),
            });
        }
        if column.is_generated() && (sets_null || key.on_update == ReferentialAction::Cascade) {
            return Err(Error::unsupported_on_generated_column("A foreign key that sets its columns").into());
        }
        Ok(column)
    };
    key.columns.iter().map(find).collect()
}

fn public_column<'t>(table: &'t TableInfo, name: &Name) -> Option<&'t ColumnInfo> {
    table.public_columns().find(|c| c.name.lower == name.lower)
}

/// How `child`'s foreign key and the table it refers to find each other's rows. The one place that says whether two tables
/// may be tied so: when one is made, and after every change of either.
pub fn tie(child: &TableInfo, key: &ForeignKey, parent: &TableInfo) -> Result<(KeyOf, Referral)> {
    // Nobody but one transaction would see what is referred to.
    if child.ends_with_transaction || parent.ends_with_transaction {
        return Err(Error::cannot_add_foreign_key().into());
    }
    if parent.partition.is_some() {
        return Err(Error::foreign_key_and_partitions().into());
    }
    let name = || key.name.original.clone();
    let columns = own_columns(child, key)?;
    let mut ref_columns = Vec::with_capacity(columns.len());
    for (column, ref_name) in columns.iter().zip(&key.ref_columns) {
        let missing = || DdlError::ForeignKeyColumnMissing {
            column: ref_name.original.clone(),
            name: name(),
            table: parent.name.original.clone(),
        };
        let ref_column = public_column(parent, ref_name).ok_or_else(missing)?;
        if !compare_alike(column, ref_column) {
            return Err(DdlError::ForeignKeyIncompatible {
                column: column.name.original.clone(),
                ref_column: ref_column.name.original.clone(),
                name: name(),
            });
        }
        ref_columns.push(ref_column.id);
    }
    let path = parent
        .path_by(&ref_columns)
        .ok_or_else(|| DdlError::ForeignKeyNoParentIndex {
            name: name(),
            table: parent.name.original.clone(),
        })?;
    let child_path = own_path(child, key)?;
    // Rows are changed by it only once it stays for certain.
    let is_public = child.state == SchemaState::Public && key.state == SchemaState::Public;
    let action = |action| match is_public {
        true => action,
        false => ReferentialAction::Restrict,
    };
    let referral = Referral {
        child: KeyOf {
            table: child.id,
            path: child_path,
        },
        foreign_key: key.id,
        columns: ref_columns,
        on_delete: action(key.on_delete),
        on_update: action(key.on_update),
    };
    let parent = KeyOf {
        table: parent.id,
        path,
    };
    Ok((parent, referral))
}

/// By what the rows that refer are found. There is such a key even while there is nothing to refer to.
pub fn own_path(table: &TableInfo, key: &ForeignKey) -> Result<KeyPath> {
    let columns: Vec<ColumnId> = own_columns(table, key)?.iter().map(|c| c.id).collect();
    let missing = || DdlError::ForeignKeyNeedsIndex {
        index: key.name.original.clone(),
    };
    table.path_by(&columns).ok_or_else(missing)
}

/// Values that are converted, or rounded, in one of two tables may refer to other rows than before, or to none.
pub(crate) fn check_tied_values(before: &TableInfo, after: &TableInfo) -> Result<()> {
    let keys = &before.foreign_keys;
    let own = keys
        .own
        .iter()
        .filter(|key| after.foreign_keys.by_id(key.id).is_some());
    let own = own
        .flat_map(|key| &key.columns)
        .filter_map(|name| public_column(before, name));
    let referred = after
        .foreign_keys
        .referred_by
        .iter()
        .flat_map(|referral| &referral.columns);
    for old in own.chain(referred.filter_map(|id| before.column_by_id(*id))) {
        let Some(new) = after.column_by_id(old.id) else {
            continue;
        };
        let (was, is) = (&old.field_type, &new.field_type);
        let is_rounded = !is.is_string() && !is.is_integer() && (0..was.decimal).contains(&is.decimal.max(0));
        if is_rounded || !keeps_values(was, is) {
            let what = format!(
                "changing the values of column '{}' of a foreign key: drop the key first",
                old.name
            );
            return Err(DdlError::unsupported(what));
        }
    }
    Ok(())
}

/// Have equal values of both columns the same key? Rows of one table are looked up by the keys of the other.
fn compare_alike(a: &ColumnInfo, b: &ColumnInfo) -> bool {
    let (a, b) = (&a.field_type, &b.field_type);
    if a.is_string() && b.is_string() {
        let fixed = |tp| tp == TypeCode::String;
        // BINARY is padded with bytes that count.
        return a.collation == b.collation
            && (!a.is_binary_string() || (fixed(a.tp) == fixed(b.tp) && (!fixed(a.tp) || a.flen == b.flen)));
    }
    a.tp == b.tp
        && (!a.is_integer() || a.is_unsigned() == b.is_unsigned())
        && (a.tp != TypeCode::NewDecimal || a.decimal_shape() == b.decimal_shape())
}
