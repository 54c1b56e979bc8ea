//! Logs ALTER TABLE.
//!
//! Most changes become one statement. The others go through intermediate definitions, because MySQL cannot
//! make them in one statement, or would give the existing rows other values:
//!
//! - A column whose default depends on the time is added with the value that the existing rows received, and
//!   then gets its real default.
//! - A column that an undo restores is added first, then filled by row events, and then gets its indexes.
//! - A column whose conversion an undo takes back is converted, and row events then give it its exact old values.
//! - Each new FULLTEXT index gets a statement of its own, because InnoDB builds only one at a time.
//! - A foreign key is dropped while its two sides have integers of different sizes, and is added again afterwards.
//! - If MySQL's values cannot be predicted, the table is truncated, altered and filled again.

use std::sync::Arc;

use ilmenite_alter::AlterAction;
use ilmenite_alter::schema::conversion_uses_time_zone;
use ilmenite_alter::schema::rename_constraints;
use ilmenite_auth::quote::quoted;
use ilmenite_catalog::{ColumnInfo, DefaultKind, ForeignKey, SchemaView, TableInfo};
use ilmenite_ddl::Job;
use ilmenite_infoschema::default_text;
use ilmenite_infoschema::show::partition_by;
use ilmenite_table::{ExprOwner, TableExpr};
use ilmenite_types::{Collation, Datum, FieldFlags, FieldType, TypeCode, identifier, time_zone};
use jiff::tz::TimeZone;

use super::clauses::clauses;
use super::mysql_table::{MysqlTable, column_text, with_stored_spelling};
use super::{Located, Script, UTC};
use crate::schema_change::{RowSet, SchemaChange};
use crate::time_zones::{replica_zone, utc_offset};

/// The table of a replica as it goes through the logged statements.
struct ReplicaTable<'a> {
    log: &'a mut Script,
    name: &'a Located,
    definition: MysqlTable,
    /// The time zone of the statements, as a UTC offset.
    zone: String,
    /// The `sql_mode` bits that affect how the statements convert values.
    modes: u64,
}

impl ReplicaTable<'_> {
    fn run(&mut self, clauses: &str) {
        let sql = format!("ALTER TABLE {} {clauses}", self.name.quoted());
        self.log
            .run_with(&self.name.database, sql, self.modes, &self.zone);
    }

    /// Logs the statement that changes the definition to `next`, with the additional clause `extra`.
    fn change_to(&mut self, next: MysqlTable, extra: Option<String>) {
        let zone = time_zone(&self.zone).unwrap_or(TimeZone::UTC);
        let mut clauses = clauses(&self.definition, &next, &self.name.database, &zone);
        clauses.extend(extra);
        let fulltext = clauses.extract_if(.., |clause| clause.starts_with("ADD FULLTEXT"));
        let fulltext: Vec<String> = fulltext.collect();
        if !clauses.is_empty() {
            self.run(&clauses.join(", "));
        }
        for clause in fulltext {
            self.run(&clause);
        }
        self.definition = next;
    }
}

/// Logs the change from `old` to `new`. `reloads` is whether the rows must be logged again.
pub(super) fn alter_table(
    log: &mut Script,
    change: &SchemaChange<'_>,
    job: &Job,
    (old, new): (&Located, &Located),
    reloads: bool,
) {
    for (child, key) in keys_unknown_to_mysql(&new.table, change.after, change.before) {
        let name = identifier(&key.name.original);
        log.run(
            &child.database,
            format!("ALTER TABLE {} DROP FOREIGN KEY {name}", child.quoted()),
        );
    }
    let mut renamed = TableInfo::clone(&old.table);
    if old.quoted() != new.quoted() {
        log.run(
            &old.database,
            format!("RENAME TABLE {} TO {}", old.quoted(), new.quoted()),
        );
        renamed.name = new.table.name.clone();
        rename_constraints(&mut renamed, &old.table.name);
    }
    if reloads {
        log.run(&new.database, format!("TRUNCATE TABLE {}", new.quoted()));
    }
    let target = MysqlTable::of(&new.table, change.after);
    let converting = || utc_offset(&job.time_zone).filter(|_| uses_time_zone(&old.table, &new.table));
    let zone = replica_zone(&new.table).or_else(converting);
    let mut replica = ReplicaTable {
        log,
        name: new,
        definition: MysqlTable::of(&renamed, change.before),
        zone: zone.unwrap_or_else(|| UTC.to_owned()),
        modes: match job.truncates_fractions {
            true => ilmenite_binlog::sql_mode_bits("TIME_TRUNCATE_FRACTIONAL"),
            false => 0,
        },
    };
    // The other clauses may be invalid under the old partitioning, and the new one may depend on them.
    let [old_partitioning, new_partitioning] =
        [&replica.definition, &target].map(|table| table.partition.as_ref().map(partition_by));
    let repartitions = old_partitioning != new_partitioning;
    if repartitions && old_partitioning.is_some() {
        replica.run("REMOVE PARTITIONING");
    }
    let has_references = !new.table.foreign_keys.referred_by.is_empty();
    replica.change_to(
        with_foreign_keys_prepared(&replica.definition, &target, has_references),
        None,
    );
    if job.undoes().is_some() && !converts_differently(&old.table, &new.table, &job.time_zone) {
        restore_columns(&mut replica, &target, change);
    }
    let sets_counter = job
        .subjobs
        .iter()
        .any(|subjob| matches!(subjob.action, AlterAction::AutoIncrement(_)));
    let counter = sets_counter.then(|| format!("AUTO_INCREMENT={}", new.table.auto_inc_id as u64));
    replica.change_to(with_fixed_defaults(&replica.definition, &target), counter);
    replica.change_to(target.clone(), None);
    if let Some(partitioning) = new_partitioning.filter(|_| repartitions) {
        replica.run(&partitioning);
    }
    if reloads {
        log.insert_all(new, change.commit_ts);
    } else if is_restored_in_place(&old.table, &new.table) {
        let converted = RowSet {
            converted_to: Some(new.table.clone()),
            ..old.rows(change.commit_ts.prev())
        };
        log.change_rows(new, Some(converted), Some(new.rows(change.commit_ts)));
    }
    for (child, key) in keys_unknown_to_mysql(&old.table, change.before, change.after) {
        let clause = with_stored_spelling(key, change.after).clause(&child.database);
        log.run(
            &child.database,
            format!("ALTER TABLE {} ADD {clause}", child.quoted()),
        );
    }
}

/// Returns the other tables' foreign keys to `parent` that a replica lacks in the schema `without` and has in `with`.
/// `parent` is in the first schema, and the results are from the second.
fn keys_unknown_to_mysql<'v>(
    parent: &TableInfo,
    without: &SchemaView,
    with: &'v SchemaView,
) -> Vec<(Located, &'v ForeignKey)> {
    let children = parent.foreign_keys.referred_by.iter();
    let keys = children
        .filter(|it| it.child.table != parent.id)
        .filter_map(|it| {
            let missing = without
                .table_by_id(it.child.table)?
                .foreign_keys
                .by_id(it.foreign_key)?;
            let key = with
                .table_by_id(it.child.table)?
                .foreign_keys
                .by_id(it.foreign_key)?;
            let child = Located::by_id(with, it.child.table).ok()?;
            (missing.resized_by.is_some() && key.resized_by.is_none()).then_some((child, key))
        });
    keys.collect()
}

/// Returns the columns that both definitions have, as pairs of the old and the new column.
fn continued<'t>(
    old: &'t TableInfo,
    new: &'t TableInfo,
) -> impl Iterator<Item = (&'t ColumnInfo, &'t ColumnInfo)> {
    let earlier =
        move |column: &ColumnInfo| old.public_columns().find(|was| was.lineage() == column.lineage());
    new.public_columns()
        .filter_map(move |column| Some((earlier(column)?, column)))
}

/// Returns whether the change converts values in a way that depends on the time zone.
fn uses_time_zone(old: &TableInfo, new: &TableInfo) -> bool {
    continued(old, new).any(|(was, column)| {
        !column.is_generated() && conversion_uses_time_zone(&was.field_type, &column.field_type)
    })
}

/// Returns whether the statement could give existing rows other values on MySQL. `zone` is the job's zone.
pub(crate) fn converts_differently(old: &TableInfo, new: &TableInfo, zone: &str) -> bool {
    let is_new = |column: &ColumnInfo| old.public_columns().all(|was| was.lineage() != column.lineage());
    let is_auto_increment = |column: &ColumnInfo| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT);
    let numbers_rows = new
        .public_columns()
        .any(|column| is_auto_increment(column) && is_new(column));
    let converts = continued(old, new).any(|(was, column)| {
        // A replica does not have the exact old values that an undo restores.
        let is_restored = was.id != column.id && new.restored_from(column.id).is_some();
        // A column that becomes AUTO_INCREMENT is rewritten if its zeros and NULLs may need numbers.
        let is_numbered = was.id != column.id && is_auto_increment(column) && !is_auto_increment(was);
        is_restored
            || is_numbered
            || (!column.is_generated() && has_own_conversion(&was.field_type, &column.field_type))
    });
    // MySQL uses the statement's time zone both for conversions and for the table's expressions.
    let has_usable_zone =
        utc_offset(zone).is_some_and(|offset| replica_zone(new).is_none_or(|own| own == offset));
    numbers_rows
        || converts
        || needs_reload_to_restore(old, new)
        || (uses_time_zone(old, new) && !has_usable_zone)
}

/// Returns whether an undo restores the exact values of converted columns, and a replica can keep its rows meanwhile.
/// Its own conversion must then be predictable, and must not cause a duplicate.
pub(super) fn is_restored_in_place(old: &TableInfo, new: &TableInfo) -> bool {
    let lineages = |table: &TableInfo| Vec::from_iter(table.public_columns().map(ColumnInfo::lineage));
    let converted = Vec::from_iter(continued(old, new).filter(|(was, column)| was.id != column.id));
    let is_simple = |(was, column): &(&ColumnInfo, &ColumnInfo)| {
        let mut keys = new
            .indexes
            .iter()
            .filter(|index| index.unique)
            .flat_map(|index| &index.columns);
        !has_own_conversion(&was.field_type, &column.field_type)
            && !column.field_type.flags.has(FieldFlags::PRI_KEY)
            && !column.field_type.flags.has(FieldFlags::AUTO_INCREMENT)
            && keys.all(|part| part.offset != column.offset)
    };
    let has_primary_key = new
        .public_columns()
        .any(|column| column.field_type.flags.has(FieldFlags::PRI_KEY));
    converted.iter().any(|(_, column)| new.restored_from(column.id).is_some())
        && converted.iter().all(is_simple)
        && lineages(old) == lineages(new)
        && !uses_time_zone(old, new)
        // Without a key, a replica finds a row by all its values, of which the generated ones are not predicted.
        && (has_primary_key || new.public_columns().all(|column| !column.is_generated()))
}

/// Returns whether an undo restores columns that `restore_columns` cannot fill. Its updates need an intermediate
/// definition in which the other columns and the primary key are unchanged.
fn needs_reload_to_restore(old: &TableInfo, new: &TableInfo) -> bool {
    let is_restored = |column: &&ColumnInfo| {
        old.kept_column(column.id).is_some()
            && old.public_columns().all(|was| was.lineage() != column.lineage())
    };
    let restored = new.public_columns().filter(is_restored).count();
    if restored == 0 {
        return false;
    }
    let text = |column: &ColumnInfo| column_text(column, &TimeZone::UTC);
    let key = |table: &TableInfo| {
        let columns = table
            .public_columns()
            .filter(|column| column.field_type.flags.has(FieldFlags::PRI_KEY));
        Vec::from_iter(columns.map(ColumnInfo::lineage))
    };
    let unchanged = continued(old, new)
        .filter(|(was, column)| text(was) == text(column))
        .count();
    let adds_generated = unchanged + restored < new.public_columns().count();
    unchanged < old.public_columns().count() || adds_generated || key(old) != key(new)
}

/// Returns whether MySQL converts some values between the types differently.
fn has_own_conversion(old: &FieldType, new: &FieldType) -> bool {
    match (old.tp, new.tp) {
        // MySQL combines a TIME with the current date.
        (TypeCode::Duration, TypeCode::Date | TypeCode::DateTime | TypeCode::Timestamp) => true,
        // It prints and parses floating-point numbers with other digits.
        (TypeCode::Float | TypeCode::Double, _) => new.is_string(),
        // It rejects most values whose text is not a JSON document, and warns about `true` as a year.
        (TypeCode::Json, new) => new == TypeCode::Year,
        (_, TypeCode::Json) => true,
        (_, TypeCode::Bit) => old.is_string(),
        // It copies a SET through its text, which loses a member that is the empty string.
        (TypeCode::Set, TypeCode::Set) => {
            let has_empty = old
                .elems
                .iter()
                .any(|members| members.iter().any(String::is_empty));
            has_empty && (old.collation != new.collation || old.elems != new.elems)
        }
        // It keeps the padding of a CHAR that becomes BINARY.
        (TypeCode::String, TypeCode::String) => {
            old.collation != new.collation && new.collation == Collation::BINARY
        }
        _ => false,
    }
}

/// Returns the definition after the changes to foreign keys that MySQL accepts only in a statement of their
/// own: dropping a key whose name is reused, and renaming columns while the table is copied.
fn with_foreign_keys_prepared(old: &MysqlTable, new: &MysqlTable, has_references: bool) -> MysqlTable {
    let mut next = old.clone();
    let is_replaced = |id: i64, name: &str| {
        new.foreign_keys
            .iter()
            .any(|key| key.id != id && key.name.lower == name)
    };
    next.foreign_keys
        .retain(|key| !is_replaced(key.id, &key.name.lower));
    for column in next
        .columns
        .iter_mut()
        .filter(|_| has_references || !old.foreign_keys.is_empty())
    {
        let is_free = |new: &&ColumnInfo| old.columns.iter().all(|other| other.name.lower != new.name.lower);
        let is_read = old
            .checks
            .iter()
            .flat_map(|check| &check.columns)
            .any(|name| name.lower == column.name.lower)
            || old
                .columns
                .iter()
                .any(|other| other.generated.reads.contains_key(&column.name.lower));
        if let Some(renamed) = new.column(column.lineage()).filter(is_free).filter(|_| !is_read) {
            column.name = renamed.name.clone();
        }
    }
    next
}

/// Returns `new` with a constant default for each added column whose default depends on the time or session.
fn with_fixed_defaults(old: &MysqlTable, new: &MysqlTable) -> MysqlTable {
    let mut next = new.clone();
    for column in next
        .columns
        .iter_mut()
        .filter(|column| old.column(column.lineage()).is_none())
    {
        let Some(text) = column.default.as_deref().filter(|_| column.default_is_expr) else {
            continue;
        };
        let is_instant = column.field_type.tp == TypeCode::Timestamp;
        let table = TableInfo {
            columns: new.columns.clone(),
            ..TableInfo::default()
        };
        let compiled = TableExpr::define(&table, text, ExprOwner::Default(&column.name.original));
        let is_repeatable = compiled.is_ok_and(|made| {
            !made.reads.is_empty() || (!is_instant && made.expr.depends_on_session(&[]).is_none())
        });
        if is_repeatable && column.default_kind() != DefaultKind::CurrentTimestamp {
            continue;
        }
        (column.default, column.default_is_expr) = (column.origin_default.clone(), false);
        // These types accept a default only in the form of an expression.
        let needs_expression = column.field_type.is_blob() || column.field_type.tp == TypeCode::Json;
        if let Some(value) = default_text(column, &TimeZone::UTC).filter(|_| needs_expression) {
            let is_hexadecimal = column.default.as_ref() != Some(&value);
            column.default = Some(if is_hexadecimal { value } else { quoted(&value) });
            column.default_is_expr = true;
        }
    }
    next
}

/// Logs the columns that an undo restores, and the updates that give the rows their retained values.
fn restore_columns(replica: &mut ReplicaTable<'_>, target: &MysqlTable, change: &SchemaChange<'_>) {
    let is_restored =
        |column: &ColumnInfo| !column.is_generated() && replica.definition.column(column.lineage()).is_none();
    if !target.columns.iter().any(is_restored) {
        return;
    }
    let mut added = MysqlTable {
        columns: target.columns.clone(),
        ..replica.definition.clone()
    };
    for column in added.columns.iter_mut().filter(|column| is_restored(column)) {
        (column.default, column.default_is_expr) = (None, false);
        // A NOT NULL geometry or vector cannot be added to existing rows. A later statement restores NOT NULL.
        if !column.field_type.has_implicit_default() {
            column.field_type.flags.set(FieldFlags::NOT_NULL, false);
        }
    }
    // In this definition, the restored columns have ids that no row has, so they read as on the replica.
    let mut unfilled = TableInfo::clone(&replica.name.table);
    for column in unfilled
        .columns
        .iter_mut()
        .filter(|column| column.is_shown() && is_restored(column))
    {
        unfilled.max_col_id += 1;
        column.id = unfilled.max_col_id;
        let ty = &column.field_type;
        column.origin_default = Datum::implicit_default(ty)
            .to_default(ty)
            .filter(|_| ty.is_not_null() && ty.has_implicit_default());
    }
    replica.change_to(added, None);
    let filled = replica.name.rows(change.commit_ts);
    let unfilled = RowSet {
        table: Arc::new(unfilled),
        ..replica.name.rows(change.commit_ts)
    };
    replica
        .log
        .change_rows(replica.name, Some(unfilled), Some(filled));
}
