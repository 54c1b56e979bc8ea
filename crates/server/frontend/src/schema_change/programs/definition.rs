//! The checks and settings that the definitions of all stored programs have in common.

use ilmenite_catalog::{Name, ProgramContext};
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::declared_type::{CollationDefaults, field_type};
use ilmenite_parser::{AccountName, DataType, ProgramBody, ProgramDdl};
use ilmenite_program::{References, VariableKind, compile};
use ilmenite_session::SessionContext;
use ilmenite_types::{Collation, FieldType};
use ilmenite_vars::Scope;

use crate::schema_change::definer::{accept_definer, named_definer};

const MAX_NAME_CHARS: usize = 64;

/// Returns the type of a parameter, local variable or function result. A string type that specifies no
/// character set inherits `database_collation`.
pub(super) fn variable_type(
    name: &str,
    data_type: &DataType,
    database_collation: Collation,
    utf8mb4_default: Collation,
) -> Result<FieldType> {
    let defaults = CollationDefaults {
        inherited: database_collation,
        utf8mb4: utf8mb4_default,
    };
    field_type(name, data_type, defaults)
}

/// Returns the database's default collation. Fails with error 1049 if the database does not exist.
pub(super) fn database_collation(ctx: &SessionContext, database: &str) -> Result<Collation> {
    let view = ctx.schema();
    let schema = view.schema(database);
    let schema = schema.ok_or_else(|| Error::unknown_database(database))?;
    Ok(Collation::stored(&schema.charset, &schema.collate))
}

/// Compiles the statement's body, if it has one, and returns the names that the body uses.
pub(super) fn check_body(
    ctx: &SessionContext,
    database: &str,
    ddl: &ProgramDdl,
) -> Result<Option<References>> {
    let Some(program) = compile(ddl)? else {
        return Ok(None);
    };
    let collation = database_collation(ctx, database)?;
    for variable in &program.variables {
        if let VariableKind::Local(data_type) = &variable.kind {
            variable_type(&variable.name, data_type, collation, ctx.vars.utf8mb4_collation)?;
        }
    }
    let references = program.references();
    // An assignment to an undeclared local variable is parsed as one to a system variable. A replication
    // source has already made this check against its own variables.
    for name in references.system_variables.iter().filter(|_| !ctx.is_replicating) {
        match ctx.variable(name, Scope::Any) {
            Err(error) if error.code == code::unknown_system_variable => return Err(error),
            _ => {}
        }
    }
    Ok(Some(references))
}

/// Validates the name of a new program.
pub(super) fn new_name(name: &str) -> Result<Name> {
    if name.is_empty() || name.ends_with(' ') {
        return Err(Error::wrong_routine_name(name));
    }
    match name.chars().count() <= MAX_NAME_CHARS {
        true => Ok(Name::new(name)),
        false => Err(Error::identifier_too_long(name)),
    }
}

/// Fails with error 3511 if a program's comment has more than `max_chars` characters.
pub(super) fn check_comment(kind: &str, name: &str, comment: Option<&str>, max_chars: usize) -> Result<()> {
    match comment.is_some_and(|comment| comment.chars().count() > max_chars) {
        true => Err(Error::program_comment_too_long(kind, name, max_chars)),
        false => Ok(()),
    }
}

/// Captures the definer and the session's settings for a program in `database`.
pub(super) fn context(
    ctx: &mut SessionContext,
    database: &str,
    definer: Option<&AccountName>,
    body: Option<&ProgramBody>,
) -> Result<ProgramContext> {
    let definer = named_definer(ctx, definer);
    // A MySQL replica would stop at a name that is too long.
    crate::accounts::check_name(&definer.user)?;
    let definer = accept_definer(ctx, definer)?;
    // The text is stored as UTF-8. A dump writes it unchanged, under the character set that is recorded here.
    let is_ascii = ctx.statement.text.is_ascii() && body.is_none_or(|body| body.text.is_ascii());
    let client_charset = match ctx.lex_mode().charset.is_some() && !is_ascii {
        true => "utf8mb4",
        false => ctx.vars.client_charset.name,
    };
    let now_micros = ctx.now().as_microsecond();
    Ok(ProgramContext {
        definer,
        sql_mode: ctx.vars.sql_mode.0,
        client_charset: client_charset.to_owned(),
        connection_collation: ctx.vars.collation_connection.name().to_owned(),
        has_current_syntax: true,
        utf8mb4_collation: Some(ctx.vars.utf8mb4_collation.name().to_owned()),
        database_collation: database_collation(ctx, database)?.name().to_owned(),
        created_micros: now_micros,
        altered_micros: now_micros,
    })
}
