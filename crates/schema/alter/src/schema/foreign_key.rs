//! Validates foreign keys, creates the implicit indexes that they need, and determines the keys by which
//! child and parent rows are looked up.

use ilmenite_catalog::{
    ColumnId, ColumnInfo, ForeignKey, ForeignKeyBackReference, ForeignKeyTarget, IndexInfo, KeyPath, Name,
    ReferentialAction, SchemaState, SchemaView, TableInfo,
};
use ilmenite_error::Error;
use ilmenite_types::TypeCode;

use super::check_name;
use super::column_diff::keeps_values;
use crate::JobId;
use crate::error::{DdlError, Result};
use crate::statement::{AlterAction, ForeignKeySpec, IndexPart, IndexSpec};

/// Returns whether the index starts with `columns`, so that it can support a foreign key on them.
pub(super) fn starts_with_columns(key: &IndexSpec, columns: &[Name]) -> bool {
    key.condition.is_none()
        && key.fulltext.is_none()
        && key.vector.is_none()
        && key.columns.len() >= columns.len()
        && key.columns.iter().zip(columns).all(|(part, column)| {
            let whole = part.length.is_none() && part.expression.is_none() && !part.descending;
            whole && part.column.lower == column.lower
        })
}

/// Returns the given indexes plus an implicit index for each foreign key that no index supports. Each
/// implicit index is inserted at the position of its foreign key in the statement.
pub(super) fn with_implicit_indexes(declared: &[IndexSpec], foreign: &[ForeignKeySpec]) -> Vec<IndexSpec> {
    let mut needed: Vec<(usize, IndexSpec)> = Vec::new();
    for (at, spec) in foreign.iter().enumerate() {
        let columns = &spec.columns;
        let longer = |(other_at, other): (usize, &ForeignKeySpec)| {
            let (mine, theirs) = (columns.len(), other.columns.len());
            (theirs > mine || (theirs == mine && other_at < at))
                && starts_with_columns(&implicit_index_spec(other), columns)
        };
        if !declared.iter().any(|key| starts_with_columns(key, columns))
            && !foreign.iter().enumerate().any(longer)
        {
            needed.push((spec.keys_before, implicit_index_spec(spec)));
        }
    }
    let mut keys = declared.to_vec();
    for (position, key) in needed.into_iter().rev() {
        keys.insert(position.min(keys.len()), key);
    }
    keys
}

/// Returns the specification of the implicit index for a foreign key.
fn implicit_index_spec(spec: &ForeignKeySpec) -> IndexSpec {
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
        implicit: true,
        ..IndexSpec::default()
    }
}

/// Returns the additions and removals of implicit foreign key indexes that must run before an ALTER TABLE
/// action. As in MySQL, a new foreign key gets an index if it has none, and an implicit index is replaced by
/// any later index that begins with its columns.
pub(super) fn implicit_index_changes(table: &TableInfo, action: &AlterAction) -> Vec<AlterAction> {
    let replaced_by = |new: &IndexSpec| -> Vec<&IndexInfo> {
        let is_skipped = new.if_not_exists
            && new
                .name
                .as_ref()
                .is_some_and(|name| table.index(&name.lower).is_some());
        let is_covered = |index: &&IndexInfo| {
            let columns: Vec<Name> = index.columns.iter().map(|part| part.name.clone()).collect();
            index.implicit && !is_skipped && starts_with_columns(new, &columns)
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
            let key = implicit_index_spec(spec);
            if ids
                .and_then(|ids| table.path_by(&ids))
                .is_some_and(|path| spec.is_restored || !is_misnamed(table, path, &key))
            {
                return Vec::new();
            }
            let shorter = replaced_by(&key).into_iter().map(drop);
            shorter.chain([AlterAction::AddIndex(key.clone())]).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns whether `path` is an implicit index that MySQL would replace with `new`, which differs only in its name.
fn is_misnamed(table: &TableInfo, path: KeyPath, new: &IndexSpec) -> bool {
    let (KeyPath::Index(id), Some(name)) = (path, &new.name) else {
        return false;
    };
    let is_equal = |index: &IndexInfo| index.implicit && index.columns.len() == new.columns.len();
    table.index_by_id(id).is_some_and(is_equal) && table.index(&name.lower).is_none()
}

/// Returns the number in a generated constraint name of the form `<table>_<kind>_<number>`, where `kind` is
/// `ibfk` or `chk`.
pub(super) fn generated_name_number(table: &Name, kind: &str, name: &Name) -> Option<u64> {
    name.lower
        .strip_prefix(&format!("{}_{kind}_", table.lower))?
        .parse()
        .ok()
}

/// Returns the highest number used in the table's generated foreign key names, or 0 if there are none.
pub(super) fn last_generated_name_number(table: &TableInfo) -> u64 {
    let names = table.foreign_keys.own.iter().map(|key| &key.name);
    names
        .filter_map(|name| generated_name_number(&table.name, "ibfk", name))
        .max()
        .unwrap_or_default()
}

/// Updates generated constraint names after a table is renamed. `from` is the table's old name.
pub fn rename_constraints(table: &mut TableInfo, from: &Name) {
    let keys = table
        .foreign_keys
        .own
        .iter_mut()
        .map(|key| ("ibfk", &mut key.name));
    let checks = table.checks.list.iter_mut().map(|check| ("chk", &mut check.name));
    for (kind, name) in keys.chain(checks) {
        if let Some(number) = generated_name_number(from, kind, name) {
            *name = Name::new(format!("{}_{kind}_{number}", table.name));
        }
    }
}

/// Adds a foreign key that is not yet linked to its parent table, and returns its id. `last_number` is the
/// last number used in a generated name, and is incremented if a name is generated.
pub(super) fn add_foreign_key(
    table: &mut TableInfo,
    spec: &ForeignKeySpec,
    state: SchemaState,
    last_number: &mut u64,
) -> Result<i64> {
    let name = spec.name.clone().unwrap_or_else(|| {
        // If the suffix of generated foreign key names has reached the maximum integer, it is reused, and the
        // name is later rejected as a duplicate.
        *last_number = last_number.saturating_add(1);
        Name::new(format!("{}_ibfk_{last_number}", table.name))
    });
    check_name(&name.original, |name| DdlError::WrongIndexName { name })?;
    let foreign = &mut table.foreign_keys;
    if foreign.own.iter().any(|key| key.name.lower == name.lower) {
        return Err(DdlError::DuplicateForeignKey { name: name.original });
    }
    foreign.max_id += 1;
    let key = foreign_key_from_spec(spec, foreign.max_id, name, state);
    child_columns(table, &key)?;
    let id = key.id;
    table.foreign_keys.own.push(key);
    Ok(id)
}

pub(super) fn foreign_key_from_spec(
    spec: &ForeignKeySpec,
    id: i64,
    name: Name,
    state: SchemaState,
) -> ForeignKey {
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
        parent_types: Vec::new(),
        resized_by: None,
        unknown: Default::default(),
    }
}

/// Returns the referencing columns of a foreign key, after checking that they exist and permit its
/// referential actions.
fn child_columns<'t>(table: &'t TableInfo, key: &ForeignKey) -> Result<Vec<&'t ColumnInfo>> {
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

/// The differences that a job may create between the two sides of a foreign key. Existing ones may always remain.
#[derive(Debug, Clone, Copy, Default)]
pub struct AllowedDifferences {
    /// Whether string columns may get different collations.
    pub collations: bool,
    /// The migration file's job, if integer columns may get different sizes until that file ends.
    pub sizes_during: Option<JobId>,
}

/// Links a foreign key of `child` to `parent`, and returns the linked key and the parent's record of
/// it. This is the only place that decides whether a foreign key between two tables is valid. It runs when
/// the foreign key is created and after every change to either table.
pub fn link_foreign_key(
    child: &TableInfo,
    key: &ForeignKey,
    parent: &TableInfo,
    allowed: AllowedDifferences,
) -> Result<(ForeignKey, ForeignKeyBackReference)> {
    // Reject foreign keys that involve a global temporary table, because its rows are visible to only one
    // transaction.
    if child.ends_with_transaction || parent.ends_with_transaction {
        return Err(Error::cannot_add_foreign_key().into());
    }
    if parent.partition.is_some() {
        return Err(Error::foreign_key_and_partitions().into());
    }
    let name = || key.name.original.clone();
    let columns = child_columns(child, key)?;
    let (mut ref_columns, mut resized_by) = (Vec::with_capacity(columns.len()), None);
    for (column, ref_name) in columns.iter().zip(&key.ref_columns) {
        let missing = || DdlError::ForeignKeyColumnMissing {
            column: ref_name.original.clone(),
            name: name(),
            table: parent.name.original.clone(),
        };
        let ref_column = public_column(parent, ref_name).ok_or_else(missing)?;
        let is_text =
            |column: &ColumnInfo| column.field_type.is_string() && !column.field_type.is_binary_string();
        // The two versions of `latin1_bin` have different keys, but agree on which strings are equal.
        let is_latin1_bin = |column: &ColumnInfo| {
            column.field_type.collation.id() == ilmenite_types::Collation::LATIN1_BIN.id()
        };
        let may_differ = (allowed.collations
            || (is_latin1_bin(column) && is_latin1_bin(ref_column))
            || !key.parent_types.is_empty())
            && is_text(column)
            && is_text(ref_column);
        let has_other_size =
            column.field_type.is_integer() && column.field_type.tp != ref_column.field_type.tp;
        if has_other_size {
            resized_by = key.resized_by.or(allowed.sizes_during);
        }
        if (!may_differ && !have_same_key_encoding(column, ref_column))
            || (has_other_size && resized_by.is_none())
        {
            return Err(DdlError::ForeignKeyIncompatible {
                column: column.name.original.clone(),
                ref_column: ref_column.name.original.clone(),
                name: name(),
            });
        }
        ref_columns.push(ref_column);
    }
    let pairs = || columns.iter().zip(&ref_columns);
    let (child_types, parent_types) = match pairs().all(|(own, other)| have_same_key_encoding(own, other)) {
        true => (Vec::new(), Vec::new()),
        false => pairs()
            .map(|(own, other)| (own.field_type.clone(), other.field_type.clone()))
            .unzip(),
    };
    let ref_columns: Vec<ColumnId> = ref_columns.iter().map(|column| column.id).collect();
    let path = parent
        .path_by(&ref_columns)
        .ok_or_else(|| DdlError::ForeignKeyNoParentIndex {
            name: name(),
            table: parent.name.original.clone(),
        })?;
    let child_path = child_key_path(child, key)?;
    // Cascading actions apply only once the foreign key is public and can no longer be rolled back.
    let is_public = child.state == SchemaState::Public && key.state == SchemaState::Public;
    let action = |action| match is_public {
        true => action,
        false => ReferentialAction::Restrict,
    };
    let back_reference = ForeignKeyBackReference {
        child: ForeignKeyTarget {
            table: child.id,
            path: child_path,
        },
        foreign_key: key.id,
        columns: ref_columns,
        child_types,
        on_delete: action(key.on_delete),
        on_update: action(key.on_update),
    };
    let parent = ForeignKeyTarget {
        table: parent.id,
        path,
    };
    let linked = ForeignKey {
        parent: Some(parent),
        parent_types,
        resized_by,
        ..key.clone()
    };
    Ok((linked, back_reference))
}

/// Returns the error for a recovered or restored table whose foreign key has lost its parent table.
pub fn missing_parent(child: &TableInfo, key: &ForeignKey) -> Error {
    let mut error = Error::foreign_key_no_parent(format!("{}.{}", key.ref_schema, key.ref_table));
    error.message += &format!(
        " of table '{}'; bring that table back first, or set foreign_key_checks = 0",
        child.name
    );
    error
}

/// Fails if the migration file of `job` has left the two sides of a foreign key with integers of different sizes.
pub fn check_equal_sizes(view: &SchemaView, job: JobId) -> Result<(), Error> {
    for child in view.all_tables() {
        for key in child
            .foreign_keys
            .own
            .iter()
            .filter(|key| key.resized_by == Some(job))
        {
            let Some(parent) = key.parent.and_then(|parent| view.table_by_id(parent.table)) else {
                continue;
            };
            let key = ForeignKey {
                resized_by: None,
                ..key.clone()
            };
            link_foreign_key(child, &key, parent, AllowedDifferences::default()).map_err(|error| {
                let mut error = Error::from(error);
                error.message += &format!(
                    " Change the tables {} and {} in the same file.",
                    child.name, parent.name
                );
                error
            })?;
        }
    }
    Ok(())
}

/// Returns the index or primary key through which the child rows of a foreign key are looked up. The child
/// table needs one even if the parent table does not exist.
pub fn child_key_path(table: &TableInfo, key: &ForeignKey) -> Result<KeyPath> {
    let columns: Vec<ColumnId> = child_columns(table, key)?.iter().map(|c| c.id).collect();
    let missing = || DdlError::ForeignKeyNeedsIndex {
        index: key.name.original.clone(),
    };
    table.path_by(&columns).ok_or_else(missing)
}

/// Rejects a change that converts or rounds the values of a foreign key's child or parent column. Rows could
/// otherwise end up referencing different rows, or none.
pub fn check_foreign_key_values(before: &TableInfo, after: &TableInfo) -> Result<()> {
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
        .flat_map(|back_reference| &back_reference.columns);
    for old in own.chain(referred.filter_map(|id| before.column_by_id(*id))) {
        let Some(new) = after.column_by_id(old.id) else {
            continue;
        };
        let (old_type, new_type) = (&old.field_type, &new.field_type);
        let is_rounded = !new_type.is_string()
            && !new_type.is_integer()
            && (0..old_type.decimal).contains(&new_type.decimal.max(0));
        if is_rounded || !keeps_values(old_type, new_type) {
            let what = format!(
                "type change that converts the values of foreign key column '{}': drop the foreign key first",
                old.name
            );
            return Err(DdlError::unsupported(what));
        }
    }
    Ok(())
}

/// Returns whether equal values in both columns have the same key encoding. This is required because each
/// table's rows are looked up with key values from the other table.
fn have_same_key_encoding(a: &ColumnInfo, b: &ColumnInfo) -> bool {
    let (a, b) = (&a.field_type, &b.field_type);
    if a.is_string() && b.is_string() {
        let fixed = |tp| tp == TypeCode::String;
        // Two BINARY(n) columns compare alike only if they are padded alike, because the padding bytes are
        // significant in comparisons.
        return a.collation == b.collation
            && (!a.is_binary_string() || (fixed(a.tp) == fixed(b.tp) && (!fixed(a.tp) || a.flen == b.flen)));
    }
    if a.is_integer() && b.is_integer() {
        return a.is_unsigned() == b.is_unsigned();
    }
    a.tp == b.tp
        && (a.tp != TypeCode::Double || !a.rounds_differently(b))
        && (a.tp != TypeCode::NewDecimal || a.decimal_shape() == b.decimal_shape())
}

/// Rejects a CHECK constraint on a column that a referential action sets, unless the table had both `before`.
pub fn check_referential_actions(before: &TableInfo, after: &TableInfo) -> Result<()> {
    use ReferentialAction::{Cascade, SetDefault, SetNull};
    let sets_columns = |key: &&ForeignKey| {
        matches!(key.on_delete, SetNull | SetDefault)
            || matches!(key.on_update, Cascade | SetNull | SetDefault)
    };
    for key in after.foreign_keys.own.iter().filter(sets_columns) {
        let is_old_key = before.foreign_keys.by_id(key.id).is_some();
        for check in &after.checks.list {
            if is_old_key && before.checks.list.iter().any(|old| old.id == check.id) {
                continue;
            }
            let is_read = |name: &&Name| check.columns.iter().any(|read| read.lower == name.lower);
            if let Some(column) = key.columns.iter().find(is_read) {
                return Err(Error::check_on_foreign_key_action(column, &check.name, &key.name).into());
            }
        }
    }
    Ok(())
}
