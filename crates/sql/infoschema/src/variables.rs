//! Defines the tables of session and global variables, and SQL_FEATURES, which lists how each MySQL feature
//! is supported.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_expr::SqlMode;
use ilmenite_parser::{Support, all_features};
use ilmenite_session::{SessionContext, is_gtid_variable};
use ilmenite_types::Datum;
use ilmenite_vars::{Scope, VARIABLES, VariableEffect, VariableKind, VariableScopes};

use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text, yes_no};

pub(crate) const VARIABLE: &str = "
    VARIABLE_NAME varchar(64) not null
    VARIABLE_VALUE varchar(1024)";

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "information_schema",
        name: "SQL_FEATURES",
        columns: "
            FEATURE varchar(64) not null
            KIND varchar(16) not null
            SUPPORT varchar(8) not null
            CODE int unsigned
            EXAMPLE varchar(256)",
        source: VirtualRowSource::Memory(|_, _| Ok(features())),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "VARIABLES_INFO",
        columns: "
            VARIABLE_NAME varchar(64) not null
            VARIABLE_SCOPE varchar(64) not null
            DEFAULT_VALUE varchar(1024) not null
            CURRENT_VALUE varchar(1024) not null
            MIN_VALUE varchar(64)
            MAX_VALUE varchar(64)
            POSSIBLE_VALUES varchar(256)
            IS_NOOP varchar(3) not null
            SUPPORT varchar(8) not null",
        source: VirtualRowSource::Store(|ctx, filter| Box::pin(variables_info(ctx, filter))),
    },
    VirtualTableDefinition {
        schema: "performance_schema",
        name: "session_variables",
        columns: VARIABLE,
        source: VirtualRowSource::Store(|ctx, filter| Box::pin(table(ctx, filter, Scope::Any))),
    },
    VirtualTableDefinition {
        schema: "performance_schema",
        name: "global_variables",
        columns: VARIABLE,
        source: VirtualRowSource::Store(|ctx, filter| Box::pin(table(ctx, filter, Scope::Global))),
    },
];

async fn table(ctx: &SessionContext, filter: &VirtualFilter, scope: Scope) -> Result<Vec<Row>> {
    let mut rows = variables(ctx, filter, scope)?;
    fill_gtids(ctx, &mut rows).await?;
    Ok(rows)
}

/// Reads the values that `variables` leaves empty. They may have to wait for the binary log, so a caller
/// first removes the rows that it does not need.
pub(crate) async fn fill_gtids(ctx: &SessionContext, rows: &mut [Row]) -> Result<()> {
    for row in rows {
        if let [Datum::Bytes(name), value] = &mut row[..]
            && let Ok(name) = std::str::from_utf8(name)
            && is_gtid_variable(name)
        {
            *value = Datum::text(&*ctx.gtid_variable(name).await?);
        }
    }
    Ok(())
}

/// Returns the name and value of each variable, except the values that `fill_gtids` adds.
pub(crate) fn variables(ctx: &SessionContext, filter: &VirtualFilter, scope: Scope) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for def in VARIABLES.iter() {
        if !filter.admits("VARIABLE_NAME", def.name) || (scope == Scope::Global && !def.has_global()) {
            continue;
        }
        let value = match ctx.computed(def.name, scope) {
            _ if is_gtid_variable(def.name) => Datum::text(""),
            Ok(Some(text)) => Datum::text(text),
            Ok(None) => Datum::text(&*ctx.variable(def.name, scope)?),
            // The variable has no value in this scope.
            Err(_) => continue,
        };
        rows.push(vec![Datum::text(def.name), value]);
    }
    Ok(rows)
}

/// Lists whether each statement, clause, hint and `sql_mode` is supported, rejected or accepted with a
/// warning.
fn features() -> Vec<Row> {
    let row = |name: &str, kind: &str, support: Support, example: Datum| {
        let (support, code) = match support {
            Support::Done => ("done", Datum::Null),
            Support::Refused(code) => ("refused", Datum::UInt(code.into())),
            Support::Warned(code) => ("warned", Datum::UInt(code.into())),
        };
        vec![
            Datum::text(name),
            Datum::text(kind),
            Datum::text(support),
            code,
            example,
        ]
    };
    let written = all_features().map(|feature| {
        row(
            feature.name,
            feature.kind.as_str(),
            feature.support,
            Datum::text(feature.example()),
        )
    });
    let modes = SqlMode::names().map(|mode| {
        let support = match SqlMode::parse(mode) {
            Ok(_) => Support::Done,
            Err(error) => Support::Refused(error.code),
        };
        let example = format!("SET SESSION sql_mode = '{mode}'");
        row(mode, "sql_mode", support, Datum::text(example))
    });
    written.chain(modes).collect()
}

/// Returns the rows of VARIABLES_INFO. The SUPPORT column shows whether a non-default value takes effect, is
/// rejected or only causes a warning.
async fn variables_info(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (at, def) in VARIABLES.iter().enumerate() {
        if !filter.admits("VARIABLE_NAME", def.name) {
            continue;
        }
        let scope = match def.scopes {
            _ if def.read_only => "NONE",
            VariableScopes::Global => "GLOBAL",
            VariableScopes::Session => "SESSION",
            VariableScopes::Both => "SESSION,GLOBAL",
        };
        let (low, high, possible) = match def.kind {
            VariableKind::Bool => (None, None, Some("OFF,ON".to_owned())),
            VariableKind::Enum(names) => (None, None, Some(names.join(","))),
            VariableKind::Int { min, max } => (Some(min.to_string()), Some(max.to_string()), None),
            VariableKind::UInt { min, max } | VariableKind::Bytes { min, max } => {
                (Some(min.to_string()), Some(max.to_string()), None)
            }
            VariableKind::UIntOrMinusOne { max } => (Some("-1".to_owned()), Some(max.to_string()), None),
            VariableKind::Double { min, max } => (Some(min.to_string()), Some(max.to_string()), None),
            _ => (None, None, None),
        };
        let support = match def.effect {
            _ if def.read_only => "refused",
            VariableEffect::Done | VariableEffect::Holds => "done",
            VariableEffect::Fixed => "refused",
            VariableEffect::None => "warned",
        };
        let current: Arc<str> = match is_gtid_variable(def.name) {
            true => ctx.gtid_variable(def.name).await?,
            false => ctx.variable(def.name, Scope::Any)?,
        };
        rows.push(vec![
            Datum::text(def.name),
            Datum::text(scope),
            Datum::text(&*ctx.engine.globals.default_of(at)),
            Datum::text(&*current),
            maybe_text(low),
            maybe_text(high),
            maybe_text(possible),
            yes_no(def.effect == VariableEffect::None),
            Datum::text(support),
        ]);
    }
    Ok(rows)
}
