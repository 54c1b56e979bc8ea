//! Binds the names of a stored program's variables, which take precedence over columns and aliases.

use ilmenite_error::Result;
use ilmenite_expr::{Coercibility, ColumnName, Expr};

use crate::context::PlanEnv;

/// Returns a reference to the variable with this name, if the statement can see one. The variable is read
/// like a `?` parameter, but it has its declared type and the coercibility of a column.
pub(super) fn program_variable(env: &PlanEnv<'_>, name: &ColumnName<'_>) -> Result<Option<Expr>> {
    // A view's names refer to its own tables, whichever program reads it.
    if name.schema.is_some() || !env.acting.borrow().is_empty() {
        return Ok(None);
    }
    let found = env.context.program_variable(name.table, name.column)?;
    Ok(found.map(|(slot, ty)| match ty.is_string() {
        true => Expr::param(slot, ty.clone()).with_coercibility(Coercibility::Implicit),
        false => Expr::param(slot, ty.clone()),
    }))
}
