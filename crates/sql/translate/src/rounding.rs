//! Gives two `DOUBLE(M,D)` columns the same rounding method before a foreign key or EXCHANGE PARTITION pairs them.
//!
//! The columns of version 0.1.0 round by another method than new ones, so the same number can differ in its last
//! bit. A key lookup from one column into the other would then miss rows. A column that the statement defines
//! takes its partner's method. An existing column is converted by a job of its own, before the statement's job.

use ilmenite_alter::{
    AlterAction as Action, DdlStatement, ForeignKeySpec, JobRequest, JobSettings, PartitionChange, TableName,
};
use ilmenite_catalog::{ColumnInfo, Name, SchemaView, TableInfo};
use ilmenite_infoschema::show::column_line;
use ilmenite_types::{FieldFlags, FieldType, TypeCode, identifier};
use jiff::tz::TimeZone;

/// Gives `column` the rounding method of `partner`, and returns whether that changed the column.
fn adopt(column: &mut ColumnInfo, partner: Option<&FieldType>) -> bool {
    let own = &mut column.field_type;
    let is_double = |ty: &FieldType| ty.tp == TypeCode::Double;
    let Some(partner) = partner.filter(|ty| is_double(own) && is_double(ty) && own.rounds_differently(ty))
    else {
        return false;
    };
    let is_scaled = partner.flags.has(FieldFlags::ROUNDS_SCALED);
    own.flags.set(FieldFlags::ROUNDS_SCALED, is_scaled);
    own.flags.set(FieldFlags::ROUNDS_FRACTION, !is_scaled);
    true
}

fn type_of<'t>(table: &'t TableInfo, column: &Name) -> Option<&'t FieldType> {
    Some(&table.column(&column.lower)?.field_type)
}

/// Returns the name that has the same position in `to` as `column` has in `from`.
fn counterpart<'n>(column: &Name, from: &[Name], to: &'n [Name]) -> Option<&'n Name> {
    to.get(from.iter().position(|name| name.lower == column.lower)?)
}

/// Returns the type of the column that `column` references through one of the new `keys`.
fn parent_type<'v>(view: &'v SchemaView, keys: &[ForeignKeySpec], column: &Name) -> Option<&'v FieldType> {
    keys.iter().find_map(|key| {
        let parent = view.table(&key.ref_schema.original, &key.ref_table.original)?;
        type_of(parent, counterpart(column, &key.columns, &key.ref_columns)?)
    })
}

/// Returns the type of an existing column whose foreign key names `column` of the table.
fn child_type<'v>(
    view: &'v SchemaView,
    (schema, table): (&Name, &Name),
    column: &Name,
) -> Option<&'v FieldType> {
    view.tables_referencing(schema, table).find_map(|child| {
        let child = view.table_by_id(child)?;
        let keys = child.foreign_keys.own.iter();
        keys.filter(|key| key.ref_schema.lower == schema.lower && key.ref_table.lower == table.lower)
            .find_map(|key| type_of(child, counterpart(column, &key.ref_columns, &key.columns)?))
    })
}

fn is_in_foreign_key(table: &TableInfo, column: &ColumnInfo) -> bool {
    let keys = &table.foreign_keys;
    let mut own = keys.own.iter().flat_map(|key| &key.columns);
    own.any(|name| name.lower == column.name.lower)
        || keys
            .referred_by
            .iter()
            .any(|key| key.columns.contains(&column.id))
}

fn find<'v>(view: &'v SchemaView, name: &TableName) -> Option<&'v TableInfo> {
    let found = view.table(&name.schema.original, &name.table.original);
    found.map(|table| &**table)
}

fn new_keys(actions: &[Action]) -> Vec<ForeignKeySpec> {
    Vec::from_iter(actions.iter().filter_map(|action| match action {
        Action::AddForeignKey(key) => Some(ForeignKeySpec::clone(key)),
        _ => None,
    }))
}

/// Gives the columns that the statement defines the method of their partners in foreign keys.
pub(crate) fn align_defined_columns(view: &SchemaView, statement: &mut DdlStatement) {
    match statement {
        DdlStatement::CreateTable(new) => {
            let columns = new.table.columns.iter_mut();
            for column in columns.filter(|column| column.field_type.is_rounded_float()) {
                let partner = parent_type(view, &new.foreign_keys, &column.name)
                    .or_else(|| child_type(view, (&new.schema, &new.table.name), &column.name));
                adopt(column, partner);
            }
        }
        DdlStatement::AlterTable { table, actions } => {
            if let Some(table) = find(view, table) {
                align_actions(view, table, actions);
            }
        }
        _ => {}
    }
}

/// Returns the job that must convert existing columns before the request's job can run.
pub fn preceding_conversion(view: &SchemaView, request: &JobRequest, zone: &TimeZone) -> Option<JobRequest> {
    let (name, converted) = match &request.statement {
        DdlStatement::AlterTable { table, actions } => {
            let keys = new_keys(actions);
            let convert = |column: &ColumnInfo| {
                let partner = parent_type(view, &keys, &column.name)?;
                let mut column = column.clone();
                adopt(&mut column, Some(partner)).then_some(column)
            };
            (
                table,
                Vec::from_iter(find(view, table)?.public_columns().filter_map(convert)),
            )
        }
        DdlStatement::AlterPartitions {
            table,
            change: PartitionChange::Exchange { partition, with, .. },
            ..
        } => {
            let (partitioned, mut other) = (find(view, table)?, find(view, with)?.clone());
            let converted = Vec::from_iter(other.columns.iter_mut().filter_map(|column| {
                adopt(column, type_of(partitioned, &column.name)).then(|| column.clone())
            }));
            // A table that cannot be exchanged anyway stays as it is.
            ilmenite_alter::schema::check_exchange(partitioned, partition, &other).ok()?;
            (with, converted)
        }
        _ => return None,
    };
    let clause = |column| format!("MODIFY {}", column_line(column, None, zone).trim_start());
    let clauses = Vec::from_iter(converted.iter().map(clause)).join(", ");
    let modify = |column: ColumnInfo| Action::ModifyColumn {
        name: column.name.clone(),
        column: Box::new(ColumnInfo { id: 0, ..column }),
        position: None,
    };
    let [schema, table] = [&name.schema, &name.table].map(|name| identifier(&name.original));
    (!converted.is_empty()).then(|| JobRequest {
        query: format!("ALTER TABLE {schema}.{table} {clauses}"),
        settings: JobSettings {
            postpones: false,
            session_settings: None,
            ..request.settings.clone()
        },
        statement: DdlStatement::AlterTable {
            table: name.clone(),
            actions: converted.into_iter().map(modify).collect(),
        },
    })
}

fn align_actions(view: &SchemaView, table: &TableInfo, actions: &mut [Action]) {
    let keys = new_keys(actions);
    for action in actions {
        match action {
            Action::AddColumn { column, .. } => adopt(column, parent_type(view, &keys, &column.name)),
            Action::ModifyColumn { name, column, .. } => {
                // A column of a foreign key keeps its method, because its values cannot be converted.
                let linked = table
                    .column(&name.lower)
                    .filter(|old| is_in_foreign_key(table, old));
                let partner = linked.map(|old| &old.field_type);
                adopt(column, partner.or_else(|| parent_type(view, &keys, &column.name)))
            }
            _ => false,
        };
    }
}
