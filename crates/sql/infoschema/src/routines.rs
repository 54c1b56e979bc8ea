//! Defines the `information_schema` tables that describe stored procedures and functions.

use std::sync::Arc;

use ilmenite_catalog::{ProgramContext, RoutineInfo, SchemaRef};
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_expr::SqlMode;
use ilmenite_session::SessionContext;
use ilmenite_types::{Collation, Datum, FieldType, TypeCode};

use crate::columns::{has_charset, lengths, precision};
use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text, maybe_uint, timestamp, yes_no};
use crate::objects::{TableLike, table_entries};
use crate::privileges::role_grant;
use crate::types::{type_name, type_text};

pub(crate) const TABLES: &[VirtualTableDefinition] =
    &[ROUTINES, PARAMETERS, VIEW_ROUTINE_USAGE, ROLE_ROUTINE_GRANTS];

const ROUTINES: VirtualTableDefinition = VirtualTableDefinition {
    schema: "information_schema",
    name: "ROUTINES",
    columns: "
        SPECIFIC_NAME varchar(64) not null
        ROUTINE_CATALOG varchar(64) not null
        ROUTINE_SCHEMA varchar(64) not null
        ROUTINE_NAME varchar(64) not null
        ROUTINE_TYPE enum('FUNCTION','PROCEDURE') not null
        DATA_TYPE longtext
        CHARACTER_MAXIMUM_LENGTH bigint
        CHARACTER_OCTET_LENGTH bigint
        NUMERIC_PRECISION int unsigned
        NUMERIC_SCALE int unsigned
        DATETIME_PRECISION int unsigned
        CHARACTER_SET_NAME varchar(64)
        COLLATION_NAME varchar(64)
        DTD_IDENTIFIER longtext
        ROUTINE_BODY varchar(3) not null
        ROUTINE_DEFINITION longtext
        EXTERNAL_NAME binary(0)
        EXTERNAL_LANGUAGE varchar(64) not null
        PARAMETER_STYLE varchar(3) not null
        IS_DETERMINISTIC varchar(3) not null
        SQL_DATA_ACCESS enum('CONTAINS SQL','NO SQL','READS SQL DATA','MODIFIES SQL DATA') not null
        SQL_PATH binary(0)
        SECURITY_TYPE enum('DEFAULT','INVOKER','DEFINER') not null
        CREATED timestamp not null
        LAST_ALTERED timestamp not null
        SQL_MODE varchar(1024) not null
        ROUTINE_COMMENT text not null
        DEFINER varchar(288) not null
        CHARACTER_SET_CLIENT varchar(64) not null
        COLLATION_CONNECTION varchar(64) not null
        DATABASE_COLLATION varchar(64) not null",
    source: VirtualRowSource::Memory(routines),
};

const PARAMETERS: VirtualTableDefinition = VirtualTableDefinition {
    schema: "information_schema",
    name: "PARAMETERS",
    columns: "
        SPECIFIC_CATALOG varchar(64) not null
        SPECIFIC_SCHEMA varchar(64) not null
        SPECIFIC_NAME varchar(64) not null
        ORDINAL_POSITION bigint unsigned not null
        PARAMETER_MODE varchar(5)
        PARAMETER_NAME varchar(64)
        DATA_TYPE longtext
        CHARACTER_MAXIMUM_LENGTH bigint
        CHARACTER_OCTET_LENGTH bigint
        NUMERIC_PRECISION int unsigned
        NUMERIC_SCALE bigint
        DATETIME_PRECISION int unsigned
        CHARACTER_SET_NAME varchar(64)
        COLLATION_NAME varchar(64)
        DTD_IDENTIFIER mediumtext not null
        ROUTINE_TYPE enum('FUNCTION','PROCEDURE') not null",
    source: VirtualRowSource::Memory(parameters),
};

const VIEW_ROUTINE_USAGE: VirtualTableDefinition = VirtualTableDefinition {
    schema: "information_schema",
    name: "VIEW_ROUTINE_USAGE",
    columns: "
        TABLE_CATALOG varchar(64) not null
        TABLE_SCHEMA varchar(64) not null
        TABLE_NAME varchar(64) not null
        SPECIFIC_CATALOG varchar(64) not null
        SPECIFIC_SCHEMA varchar(64) not null
        SPECIFIC_NAME varchar(64) not null",
    source: VirtualRowSource::Memory(view_routine_usage),
};

const ROLE_ROUTINE_GRANTS: VirtualTableDefinition = VirtualTableDefinition {
    schema: "information_schema",
    name: "ROLE_ROUTINE_GRANTS",
    columns: "
        GRANTOR varchar(97)
        GRANTOR_HOST varchar(256)
        GRANTEE char(32) not null
        GRANTEE_HOST char(255) not null
        SPECIFIC_CATALOG varchar(3) not null
        SPECIFIC_SCHEMA char(64) not null
        SPECIFIC_NAME char(64) not null
        ROUTINE_CATALOG varchar(3) not null
        ROUTINE_SCHEMA char(64) not null
        ROUTINE_NAME char(64) not null
        PRIVILEGE_TYPE varchar(64) not null
        IS_GRANTABLE varchar(3) not null",
    source: VirtualRowSource::Memory(role_routine_grants),
};

/// Formats a type as it follows RETURNS. COLLATE is omitted only if the character set implies the same
/// collation both here and in MySQL. `utf8mb4_default` is the value of `default_collation_for_utf8mb4`.
pub fn declared_type_text(field_type: &FieldType, utf8mb4_default: Collation) -> String {
    let (mut text, collation) = (type_text(field_type), field_type.collation);
    if !has_charset(field_type) {
        return text;
    }
    text += &format!(" CHARSET {}", collation.charset().name);
    let is_implied_here = collation == collation.charset().collation_beside(utf8mb4_default);
    if !is_implied_here || collation.is_bin() || collation == Collation::UTF8MB4_GENERAL_CI {
        text += &format!(" COLLATE {}", collation.name());
    }
    text
}

pub(crate) fn definer(context: &ProgramContext) -> Datum {
    Datum::text(format!("{}@{}", context.definer.user, context.definer.host))
}

pub(crate) fn sql_mode(context: &ProgramContext) -> Datum {
    Datum::text(SqlMode(context.sql_mode).to_string())
}

/// Returns the times at which the program was created and last altered.
pub(crate) fn times(ctx: &SessionContext, context: &ProgramContext) -> [Datum; 2] {
    [context.created_micros, context.altered_micros]
        .map(|micros| timestamp(ctx, micros as u64 / 1_000_000 * 1000))
}

/// Returns the client's character set, the connection's collation and the database's collation.
pub(crate) fn collations(context: &ProgramContext) -> [Datum; 3] {
    let names = [
        &context.client_charset,
        &context.connection_collation,
        &context.database_collation,
    ];
    names.map(Datum::text)
}

/// Returns the routines that the user may see, sorted by database, kind and name.
fn visible_routines(
    ctx: &SessionContext,
    filter: &VirtualFilter,
    schema_column: &str,
) -> Vec<(SchemaRef, Arc<RoutineInfo>)> {
    let (view, mut found) = (ctx.schema(), Vec::new());
    for schema in view.schemas() {
        if !filter.admits(schema_column, &schema.name.original) {
            continue;
        }
        let routines = view.routines(&schema.name.lower);
        let routines = routines.filter(|routine| {
            filter.admits("ROUTINE_TYPE", routine.kind.as_str())
                && ctx.privileges.sees_routine(&schema.name.lower, routine)
        });
        found.extend(routines.map(|routine| (schema.clone(), routine.clone())));
    }
    found
}

/// Returns the columns from DATA_TYPE to DTD_IDENTIFIER. `number` converts the numeric scale, whose signedness
/// differs between the tables.
fn type_columns(field_type: &FieldType, number: fn(u64) -> Datum) -> [Datum; 9] {
    let (chars, octets) = lengths(field_type).unzip();
    let (digits, scale) = precision(field_type);
    let has_fraction = matches!(
        field_type.tp,
        TypeCode::DateTime | TypeCode::Timestamp | TypeCode::Duration
    );
    let collation = has_charset(field_type).then_some(field_type.collation);
    [
        Datum::text(type_name(field_type)),
        chars.map_or(Datum::Null, Datum::Int),
        octets.map_or(Datum::Null, Datum::Int),
        maybe_uint(digits),
        digits.map_or(Datum::Null, |_| number(scale.unwrap_or(0))),
        maybe_uint(has_fraction.then_some(field_type.decimal.max(0) as u64)),
        maybe_text(collation.map(|collation| collation.charset().name)),
        maybe_text(collation.map(Collation::name)),
        Datum::text(type_text(field_type)),
    ]
}

fn routines(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (schema, routine) in visible_routines(ctx, filter, "ROUTINE_SCHEMA") {
        let name = routine.name.original.as_str();
        let names = [name, "def", &schema.name.original, name, routine.kind.as_str()];
        let mut row: Row = names.map(Datum::text).into();
        match &routine.returns {
            Some(result) => row.extend(type_columns(&result.field_type, Datum::UInt)),
            None => row.extend([Datum::text("")].into_iter().chain([const { Datum::Null }; 8])),
        }
        row.extend([
            Datum::text("SQL"),
            maybe_text(
                ctx.privileges
                    .sees_routine_body(&routine)
                    .then_some(&routine.body),
            ),
            Datum::Null,
            Datum::text("SQL"),
            Datum::text("SQL"),
            yes_no(routine.deterministic),
            Datum::text(routine.data_access.as_str()),
            Datum::Null,
            Datum::text(routine.security.as_str()),
        ]);
        let context = &routine.context;
        row.extend(times(ctx, context));
        row.extend([sql_mode(context), Datum::text(&routine.comment), definer(context)]);
        row.extend(collations(context));
        rows.push(row);
    }
    Ok(rows)
}

fn parameters(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (schema, routine) in visible_routines(ctx, filter, "SPECIFIC_SCHEMA") {
        // A function's result is listed as a nameless parameter at position 0.
        let result = routine.returns.iter().map(|result| (0, None, &result.field_type));
        let parameters = (1..).zip(&routine.parameters);
        let parameters =
            parameters.map(|(position, parameter)| (position, Some(parameter), &parameter.field_type));
        for (position, parameter, field_type) in result.chain(parameters) {
            let mut row = vec![
                Datum::text("def"),
                Datum::text(&schema.name.original),
                Datum::text(&routine.name.original),
                Datum::UInt(position),
                maybe_text(parameter.map(|parameter| parameter.mode.as_str())),
                maybe_text(parameter.map(|parameter| &parameter.name.original)),
            ];
            row.extend(type_columns(field_type, |scale| Datum::Int(scale as i64)));
            row.push(Datum::text(routine.kind.as_str()));
            rows.push(row);
        }
    }
    Ok(rows)
}

fn view_routine_usage(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let (catalog, mut rows) = (ctx.schema(), Vec::new());
    for entry in table_entries(ctx, filter, "TABLE_SCHEMA", "TABLE_NAME") {
        let TableLike::View(schema, table) = &entry else {
            continue;
        };
        ctx.statement.check()?;
        // An invalid view is skipped, as it is in COLUMNS.
        let ids = ctx
            .functions_of_view(&schema.name.original, table)
            .unwrap_or_default();
        for (database, program) in ids.into_iter().filter_map(|id| catalog.program_by_id(id)) {
            let routine = program.as_routine();
            if routine.is_some_and(|routine| ctx.privileges.sees_routine(&database.name.lower, routine)) {
                let names = [
                    "def",
                    entry.schema(),
                    entry.name(),
                    "def",
                    &database.name.original,
                    &program.name().original,
                ];
                rows.push(names.map(Datum::text).into());
            }
        }
    }
    Ok(rows)
}

fn role_routine_grants(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let (accounts, mut rows) = (ctx.engine.accounts(), Vec::new());
    for role in accounts.reach(&ctx.privileges.roles) {
        for (database, _, name, set) in role.grants.each_routine() {
            rows.push(role_grant(role, &[database, name, "def", database, name], set));
        }
    }
    Ok(rows)
}
