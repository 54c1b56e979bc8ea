//! Keeps a node without a lease from describing its cached schema, because the other nodes no longer wait for it.

use ilmenite_error::{Error, Result};
use ilmenite_parser::ShowTarget;
use ilmenite_session::SessionContext;

/// The tables of `information_schema` that describe definitions. The others must work while the store is down.
const DEFINITION_TABLES: [&str; 20] = [
    "CHECK_CONSTRAINTS",
    "COLUMNS",
    "EVENTS",
    "INNODB_FOREIGN",
    "INNODB_FOREIGN_COLS",
    "KEY_COLUMN_USAGE",
    "PARAMETERS",
    "PARTITIONS",
    "REFERENTIAL_CONSTRAINTS",
    "ROUTINES",
    "SCHEMATA",
    "SEQUENCES",
    "STATISTICS",
    "ST_GEOMETRY_COLUMNS",
    "TABLES",
    "TABLE_CONSTRAINTS",
    "TIDB_INDEXES",
    "TRIGGERS",
    "VIEWS",
    "VIEW_ROUTINE_USAGE",
];

pub(crate) fn check_table(ctx: &SessionContext, name: &str) -> Result<()> {
    match !ctx.engine.catalog.is_live() && DEFINITION_TABLES.contains(&name) {
        true => Err(Error::lease_lost()),
        false => Ok(()),
    }
}

pub(crate) fn check_show(ctx: &SessionContext, target: &ShowTarget) -> Result<()> {
    use ShowTarget as S;
    match target {
        S::Databases
        | S::Tables { .. }
        | S::TableStatus { .. }
        | S::Columns { .. }
        | S::Indexes { .. }
        | S::CreateTable(_)
        | S::CreateView(_)
        | S::CreateSequence(_)
        | S::CreateDatabase { .. }
        | S::CreateProgram { .. }
        | S::RoutineStatus(_)
        | S::Triggers { .. }
        | S::Events { .. }
            if !ctx.engine.catalog.is_live() =>
        {
            Err(Error::lease_lost())
        }
        _ => Ok(()),
    }
}
