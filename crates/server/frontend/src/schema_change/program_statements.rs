//! Plans the queries and DML of a stored program against the schemas before and after a change.

use std::sync::Arc;

use ilmenite_auth::UserPrivileges;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::SchemaView;
use ilmenite_error::{Error, Result};
use ilmenite_expr::SqlMode;
use ilmenite_parser::{ParsedStatement, Statement};
use ilmenite_plan::PlannedStatementKind;
use ilmenite_program::{Op, Program, VariableKind};
use ilmenite_session::SessionContext;
use ilmenite_session::program_state::{Frame, FrameLayout, Slot};
use ilmenite_session::simulation::{HypotheticalPlanner, check_written_constants};
use ilmenite_types::{Datum, FieldType, TypeCode};

/// Returns the error of the first statement that can be planned in the first schema, but not in the second.
pub(super) async fn broken_statement(
    session: &SessionContext,
    program: &Program,
    (database, mode): (&str, SqlMode),
    [before, after]: [&Arc<SchemaView>; 2],
) -> Result<Option<Error>> {
    let mut ctx = session.simulating(after.clone());
    ctx.act_as(UserPrivileges::internal());
    (ctx.database, ctx.program_state.frame) = (Some(database.to_owned()), untyped_frame(program));
    ctx.vars.set_by_name("sql_mode", &mode.to_string());
    for instruction in &program.instructions {
        let (parsed, scope, targets) = match &instruction.op {
            Op::Statement(parsed) => (parsed, instruction.scope, None),
            Op::SelectInto { query, targets } => (
                query,
                instruction.scope,
                Some((targets.len(), Error::different_column_counts())),
            ),
            Op::Fetch { cursor, slots } => {
                let cursor = &program.cursors[*cursor];
                (
                    &cursor.query,
                    cursor.scope,
                    Some((slots.len(), Error::wrong_fetch_variable_count())),
                )
            }
            _ => continue,
        };
        ctx.program_state.frame.scope = Some(scope);
        if let Some(error) = failure(&mut ctx, after, parsed, &targets).await?
            && failure(&mut ctx, before, parsed, &targets).await?.is_none()
        {
            return Ok(Some(error));
        }
    }
    Ok(None)
}

/// Returns the error with which a statement would fail. `targets` has the number of variables that receive a query's
/// row, and the error for another number of columns.
async fn failure(
    ctx: &mut SessionContext,
    schema: &Arc<SchemaView>,
    parsed: &ParsedStatement,
    targets: &Option<(usize, Error)>,
) -> Result<Option<Error>> {
    let Statement::Query(query) = &parsed.statement else {
        return Ok(None);
    };
    ctx.simulated_schema = Some(schema.clone());
    let planning = async {
        let planned = HypotheticalPlanner::new(ctx, query, true).await?.plan().await?;
        match (&planned.kind, targets) {
            (PlannedStatementKind::Query { plan, .. }, Some((count, error)))
                if plan.columns.len() != *count =>
            {
                Err(error.clone())
            }
            _ => check_written_constants(ctx, &planned),
        }
    };
    let error = planning.await.err();
    ctx.statement.check()?;
    match error {
        Some(error) if error.class() == ErrorClass::Transient => Err(error),
        error => Ok(error),
    }
}

/// Returns the program's variables without types or values, which is enough to resolve their names.
fn untyped_frame(program: &Program) -> Frame {
    let slots = program.variables.iter().map(|variable| Slot {
        row: match variable.kind {
            VariableKind::New => Some("NEW"),
            VariableKind::Old => Some("OLD"),
            _ => None,
        },
        name: variable.name.clone(),
        field_type: FieldType::new(TypeCode::Null),
        read_error: None,
        write_error: None,
    });
    let scopes = program
        .scopes
        .iter()
        .map(|scope| (scope.parent, scope.variables.clone()));
    let layout = FrameLayout {
        slots: slots.collect(),
        scopes: scopes.collect(),
        written_tables: Vec::new(),
    };
    Frame {
        layout: Some(Arc::new(layout)),
        values: vec![Datum::Null; program.variables.len()],
        ..Frame::default()
    }
}
