//! Validates partition definitions and partitioned tables against MySQL's rules.

use std::collections::HashSet;

use ilmenite_catalog::{ColumnInfo, PartitionInfo, PartitionKind, TableInfo};
use ilmenite_error::Error as SqlError;
use ilmenite_parser::sql::{BinaryOp, Expr as Ast, UnaryOp};
use ilmenite_types::{DateFlags, Datum, FieldType, TypeCode, identifier};

use super::{PartitionMapping, Partitioner, parse_value};
use crate::error::{Error, Result};
use crate::generated_columns::{ExprOwner, TableExpr};

const MAX_PARTITIONS: usize = 8192;

/// The functions that are allowed in a partitioning expression.
const FUNCTIONS: [&str; 22] = [
    "ABS",
    "CEIL",
    "CEILING",
    "DATEDIFF",
    "DAYOFMONTH",
    "DAYOFWEEK",
    "DAYOFYEAR",
    "EXTRACT",
    "FLOOR",
    "HOUR",
    "MICROSECOND",
    "MINUTE",
    "MONTH",
    "QUARTER",
    "SECOND",
    "TIME_TO_SEC",
    "TO_DAYS",
    "TO_SECONDS",
    "UNIX_TIMESTAMP",
    "WEEKDAY",
    "YEAR",
    "YEARWEEK",
];

/// Validates a table against all partitioning rules. It is called when the table is created and whenever its
/// definition changes.
pub fn check_partitions(table: &TableInfo) -> Result<()> {
    let Some(partition) = &table.partition else {
        return Ok(());
    };
    if table.ends_with_transaction {
        return Err(SqlError::partitioned_temporary().into());
    }
    if !table.foreign_keys.is_empty() {
        return Err(SqlError::foreign_key_and_partitions().into());
    }
    if table
        .indexes
        .iter()
        .any(|index| index.is_vector() && index.is_global())
    {
        return Err(SqlError::not_supported_yet("GLOBAL VECTOR indexes").into());
    }
    if table.indexes.iter().any(|index| index.is_fulltext()) {
        return Err(SqlError::fulltext_on_partitioned_table().into());
    }
    if table
        .public_columns()
        .any(|column| column.field_type.is_geometry())
    {
        return Err(SqlError::check_not_implemented("GEOMETRY").into());
    }
    check_definitions(partition)?;
    match partition.expression.is_empty() {
        true => check_columns(table, partition)?,
        false => check_expression(table, partition)?,
    }
    let partitioner = Partitioner::new(table, partition).map_err(|error| match error {
        // A partition value does not fit the type of its column.
        Error::Value(_) => SqlError::partition_constant_out_of_domain().into(),
        other => other,
    })?;
    check_mapping(&partitioner)?;
    check_keys(table, partitioner.columns())
}

/// Checks that a partitioning that was defined for a column of the type `old` suits the column's new type.
pub fn check_retyped_column(partition: &PartitionInfo, old: &FieldType, column: &ColumnInfo) -> Result<()> {
    let new = &column.field_type;
    if !partition.expression.is_empty() {
        let tree = ilmenite_parser::parse_expression(&partition.expression)?;
        return match old.tp != new.tp && lacks_needed_part(&tree, column) {
            true => Err(SqlError::partition_function_varies().into()),
            false => Ok(()),
        };
    }
    let mut names = partition.columns.iter();
    let at = names.position(|name| name.lower == column.name.lower);
    // `check_partitions` rejects a type that no value would suit.
    let Some(at) = at.filter(|_| is_allowed_in_column_list(new) && !new.is_blob()) else {
        return Ok(());
    };
    let fits = |text: &String| match (parse_value(text, old), parse_value(text, new)) {
        (_, Ok(Datum::Null)) => true,
        _ if old.is_integer() != new.is_integer() => false,
        _ if new.is_integer() => Datum::parse_default(text, new, DateFlags::ZEROS).is_ok(),
        (Ok(Datum::Time(old)), Ok(Datum::Time(new))) => old == new,
        (_, new) => new.is_ok(),
    };
    let tuples = partition.definitions.iter();
    let tuples = tuples.flat_map(|definition| definition.in_values.iter().chain([&definition.less_than]));
    let mut values = tuples.filter_map(|tuple| tuple.get(at));
    match values.all(|text| text == "MAXVALUE" || text == "DEFAULT" || fits(text)) {
        true => Ok(()),
        false => Err(SqlError::partition_value_type().into()),
    }
}

/// Returns whether the expression passes `column` to a function for dates or times that its type does not
/// have.
fn lacks_needed_part(tree: &Ast, column: &ColumnInfo) -> bool {
    let is_column =
        |tree: &Ast| matches!(tree, Ast::Column(read) if read.name.to_lowercase() == column.name.lower);
    let lacks = |operand: &Ast, allowed: &[TypeCode]| match is_column(operand) {
        true => !allowed.is_empty() && !allowed.contains(&column.field_type.tp),
        false => lacks_needed_part(operand, column),
    };
    match tree {
        Ast::Parenthesized(operand) | Ast::Unary { operand, .. } => lacks(operand, &[]),
        Ast::Binary { left, right, .. } => lacks(left, &[]) || lacks(right, &[]),
        Ast::Extract { operand, .. } => {
            lacks(operand, &[TypeCode::Date, TypeCode::DateTime, TypeCode::Duration])
        }
        Ast::Function(call) => {
            let allowed: &[TypeCode] = match &*call.name.to_uppercase() {
                "ABS" | "CEIL" | "CEILING" | "FLOOR" | "UNIX_TIMESTAMP" => &[],
                "HOUR" | "MICROSECOND" | "MINUTE" | "SECOND" | "TIME_TO_SEC" => {
                    &[TypeCode::DateTime, TypeCode::Duration]
                }
                _ => &[TypeCode::Date, TypeCode::DateTime],
            };
            call.args.iter().any(|operand| lacks(operand, allowed))
        }
        _ => false,
    }
}

fn check_definitions(partition: &PartitionInfo) -> Result<()> {
    if partition.definitions.len() > MAX_PARTITIONS {
        return Err(SqlError::too_many_partitions().into());
    }
    let mut names = HashSet::new();
    for definition in &partition.definitions {
        if !names.insert(&definition.name.lower) {
            return Err(SqlError::duplicate_partition(&definition.name).into());
        }
    }
    Ok(())
}

fn check_columns(table: &TableInfo, partition: &PartitionInfo) -> Result<()> {
    for (at, name) in partition.columns.iter().enumerate() {
        let column = table
            .public_columns()
            .find(|column| column.name.lower == name.lower);
        let column = column.ok_or_else(SqlError::partition_field_missing)?;
        if partition.columns[..at]
            .iter()
            .any(|other| other.lower == name.lower)
        {
            return Err(SqlError::duplicate_partition_field(name).into());
        }
        let ty = &column.field_type;
        if ty.is_blob() || ty.tp == TypeCode::Json {
            return Err(SqlError::partition_by_blob().into());
        }
        if partition.kind != PartitionKind::Key && !is_allowed_in_column_list(ty) {
            return Err(SqlError::partition_field_type(name).into());
        }
    }
    Ok(())
}

/// Returns whether a column of this type may be used in RANGE COLUMNS or LIST COLUMNS partitioning.
pub fn is_allowed_in_column_list(ty: &FieldType) -> bool {
    let is_temporal = matches!(ty.tp, TypeCode::Date | TypeCode::DateTime | TypeCode::Duration);
    ty.is_integer() || ty.is_string() || is_temporal
}

fn check_expression(table: &TableInfo, partition: &PartitionInfo) -> Result<()> {
    let tree = ilmenite_parser::parse_expression(&partition.expression)?;
    check_calls(&tree)?;
    let compiled = TableExpr::new(table, &partition.expression, ExprOwner::Partitions)?;
    if compiled.reads.is_empty() || compiled.expr.depends_on_session(&["UNIX_TIMESTAMP"]).is_some() {
        return Err(SqlError::partition_function_varies().into());
    }
    let ty = compiled.expr.field_type();
    if compiled.is_column() {
        return match ty.is_integer() || ty.tp == TypeCode::Year {
            true => Ok(()),
            false => Err(SqlError::partition_field_type(&table.columns[compiled.reads[0]].name).into()),
        };
    }
    // The result must not depend on the time zone. A TIMESTAMP may therefore appear only inside
    // `UNIX_TIMESTAMP`, and a DATETIME only outside it.
    let text = partition.expression.to_lowercase();
    for at in &compiled.reads {
        let column = &table.columns[*at];
        let name = identifier(&column.name.lower);
        let seconds = text.matches(&format!("unix_timestamp({name})")).count();
        let allowed = match column.field_type.tp {
            TypeCode::Timestamp => text.matches(&name).count(),
            _ => 0,
        };
        if seconds != allowed {
            return Err(SqlError::partition_function_varies().into());
        }
    }
    let is_integral = ty.is_integer() || (ty.tp == TypeCode::NewDecimal && ty.decimal == 0);
    if !is_integral {
        return Err(SqlError::partition_function_type("PARTITION").into());
    }
    let negative = partition.definitions.iter().any(|definition| {
        let mut values = definition
            .less_than
            .iter()
            .chain(definition.in_values.iter().flatten());
        values.any(|value| value.starts_with('-'))
    });
    match negative && ty.is_unsigned() {
        true => Err(SqlError::partition_constant_out_of_domain().into()),
        false => Ok(()),
    }
}

/// Checks that a partitioning expression contains only columns, literals, and the operators and functions
/// that MySQL allows.
fn check_calls(tree: &Ast) -> Result<()> {
    use BinaryOp::{Add, IntegerDivide, Modulo, Multiply, Subtract};
    match tree {
        Ast::Column(_) | Ast::Literal(_) | Ast::UserVariable(_) | Ast::SystemVariable { .. } => Ok(()),
        Ast::Parenthesized(operand)
        | Ast::Extract { operand, .. }
        | Ast::Unary {
            op: UnaryOp::Minus | UnaryOp::Plus,
            operand,
        } => check_calls(operand),
        Ast::Binary {
            left,
            op: Add | Subtract | Multiply | Modulo | IntegerDivide,
            right,
        } => check_calls(left).and_then(|()| check_calls(right)),
        Ast::Function(call) if call.database.is_none() && FUNCTIONS.contains(&&*call.name.to_uppercase()) => {
            call.args.iter().try_for_each(check_calls)
        }
        _ => Err(SqlError::partition_function_not_allowed().into()),
    }
}

/// Checks that range bounds are strictly increasing and that no list value appears twice.
fn check_mapping(partitioner: &Partitioner) -> Result<()> {
    match &partitioner.mapping {
        PartitionMapping::RangeBounds(ends) => match ends.is_sorted_by(|a, b| a < b) {
            true => Ok(()),
            false => Err(SqlError::partition_ranges_not_increasing().into()),
        },
        PartitionMapping::ListValues(values, _) => match values.is_sorted_by(|a, b| a.0 < b.0) {
            true => Ok(()),
            false => Err(SqlError::partition_value_twice().into()),
        },
        PartitionMapping::Modulo => Ok(()),
    }
}

/// Checks that every unique key includes all partitioning columns, because each partition enforces uniqueness
/// only for its own rows. Global indexes are exempt.
fn check_keys(table: &TableInfo, columns: &[usize]) -> Result<()> {
    if let Some(handle) = table.handle_column()
        && columns.iter().any(|column| *column != handle.offset)
    {
        return Err(SqlError::key_without_partition_columns("PRIMARY KEY").into());
    }
    for index in table
        .indexes
        .iter()
        .filter(|index| index.unique && !index.is_global())
    {
        let has = |column: &usize| {
            let mut parts = index.columns.iter();
            parts.any(|part| part.offset == *column && part.length < 0)
        };
        if !columns.iter().all(has) {
            let what = match index.primary {
                true => "PRIMARY KEY",
                false => "UNIQUE INDEX",
            };
            return Err(SqlError::key_without_partition_columns(what).into());
        }
    }
    Ok(())
}
