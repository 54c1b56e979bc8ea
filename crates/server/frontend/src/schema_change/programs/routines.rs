//! Translates CREATE and ALTER of procedures and functions.

use ilmenite_alter::ProgramAction;
use ilmenite_catalog::{
    DataAccess, Name, ParameterMode, RoutineInfo, RoutineKind, RoutineParameter, RoutineResult, ViewSecurity,
};
use ilmenite_error::{Error, Result};
use ilmenite_infoschema::declared_type_text;
use ilmenite_parser::{self as parser, CreateRoutine, ProgramKind, RoutineCharacteristics};
use ilmenite_session::SessionContext;

use super::definition::{check_comment, context, database_collation, new_name, variable_type};

const MAX_COMMENT_CHARS: usize = 65_535;

/// Converts the kind of a statement that the parser accepts only for a procedure or function.
pub(crate) fn routine_kind(kind: ProgramKind) -> RoutineKind {
    match kind {
        ProgramKind::Function => RoutineKind::Function,
        _ => RoutineKind::Procedure,
    }
}

pub(super) fn create(
    ctx: &mut SessionContext,
    database: &str,
    create: &CreateRoutine,
) -> Result<ProgramAction> {
    let (name, kind) = (new_name(&create.name.name)?, routine_kind(create.kind()));
    let options = &create.characteristics;
    check_comment(
        "routine",
        &name.original,
        options.comment.as_deref(),
        MAX_COMMENT_CHARS,
    )?;
    let (collation, utf8mb4) = (database_collation(ctx, database)?, ctx.vars.utf8mb4_collation);
    let parameter = |parameter: &parser::RoutineParameter| -> Result<RoutineParameter> {
        Ok(RoutineParameter {
            name: Name::new(&parameter.name),
            mode: match parameter.mode {
                parser::ParameterMode::In => ParameterMode::In,
                parser::ParameterMode::Out => ParameterMode::Out,
                parser::ParameterMode::InOut => ParameterMode::InOut,
            },
            field_type: variable_type(&parameter.name, &parameter.data_type, collation, utf8mb4)?,
        })
    };
    let returns = create.returns.as_ref();
    let returns = returns.map(|data_type| variable_type("", data_type, collation, utf8mb4));
    let routine = RoutineInfo {
        id: 0,
        kind,
        parameters: create.parameters.iter().map(parameter).collect::<Result<_>>()?,
        parameters_text: create.parameters_text.clone(),
        returns: returns.transpose()?.map(|field_type| RoutineResult {
            text: declared_type_text(&field_type, utf8mb4),
            field_type,
        }),
        body: create.body.text.clone(),
        deterministic: options.deterministic.unwrap_or(false),
        data_access: data_access(options).unwrap_or(DataAccess::ContainsSql),
        security: security(options).unwrap_or(ViewSecurity::Definer),
        comment: options.comment.clone().unwrap_or_default(),
        context: context(ctx, database, create.definer.as_ref(), Some(&create.body))?,
        name,
    };
    if kind == RoutineKind::Function && ilmenite_expr::hides_stored_function(&routine.name.lower) {
        ctx.warnings.note(&Error::native_function_name(&routine.name));
    }
    Ok(ProgramAction::CreateRoutine {
        routine,
        if_not_exists: create.if_not_exists,
    })
}

pub(super) fn alter(
    kind: RoutineKind,
    name: &str,
    options: &RoutineCharacteristics,
) -> Result<ProgramAction> {
    check_comment("routine", name, options.comment.as_deref(), MAX_COMMENT_CHARS)?;
    Ok(ProgramAction::AlterRoutine {
        kind,
        name: Name::new(name),
        comment: options.comment.clone(),
        data_access: data_access(options),
        security: security(options),
    })
}

fn data_access(options: &RoutineCharacteristics) -> Option<DataAccess> {
    options.data_access.map(|access| match access {
        parser::DataAccess::ContainsSql => DataAccess::ContainsSql,
        parser::DataAccess::NoSql => DataAccess::NoSql,
        parser::DataAccess::ReadsSqlData => DataAccess::ReadsSqlData,
        parser::DataAccess::ModifiesSqlData => DataAccess::ModifiesSqlData,
    })
}

fn security(options: &RoutineCharacteristics) -> Option<ViewSecurity> {
    options.invoker.map(|is_invoker| match is_invoker {
        true => ViewSecurity::Invoker,
        false => ViewSecurity::Definer,
    })
}
