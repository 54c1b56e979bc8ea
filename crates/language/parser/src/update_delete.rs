//! Stores the clauses of UPDATE and DELETE that sqlparser's tree has no field for. DELETE IGNORE is stored as
//! a pseudo-hint. A leading WITH clause is stored in the RETURNING field, which MySQL does not use.

use ilmenite_error::{Error, Result};
use sqlparser::ast::{
    Delete, Expr, OptimizerHint, OptimizerHintStyle, SelectItem, SetExpr, Statement, Update, Values, With,
};

fn ignores() -> OptimizerHint {
    OptimizerHint {
        prefix: "IGNORE".into(),
        text: String::new(),
        style: OptimizerHintStyle::MultiLine,
    }
}

pub(crate) fn set_ignores(delete: &mut Delete) {
    delete.optimizer_hints.push(ignores());
}

/// Returns whether the statement is DELETE IGNORE, which skips undeletable rows with a warning.
pub fn is_delete_ignore(delete: &Delete) -> bool {
    delete.optimizer_hints.contains(&ignores())
}

/// Unwraps `WITH … {UPDATE | DELETE} …`, which sqlparser parses as a query, into the UPDATE or DELETE
/// statement. Rejects RETURNING.
pub(crate) fn behind_with(mut statement: Statement) -> Result<Statement> {
    let mut with = None;
    if let Statement::Query(query) = &mut statement
        && matches!(&*query.body, SetExpr::Update(_) | SetExpr::Delete(_))
    {
        let nothing = SetExpr::Values(Values {
            explicit_row: false,
            value_keyword: false,
            rows: Vec::new(),
        });
        if let SetExpr::Update(change) | SetExpr::Delete(change) =
            std::mem::replace(&mut *query.body, nothing)
            && let Statement::Query(query) = std::mem::replace(&mut statement, change)
        {
            with = Some(vec![SelectItem::UnnamedExpr(Expr::Subquery(query))]);
        }
    }
    if let Statement::Update(Update { returning, .. }) | Statement::Delete(Delete { returning, .. }) =
        &mut statement
    {
        if returning.is_some() {
            return Err(Error::not_supported_yet("RETURNING"));
        }
        *returning = with;
    }
    Ok(statement)
}

/// Returns the WITH clause of an UPDATE or DELETE, given its `returning` field.
pub fn with_before(returning: &Option<Vec<SelectItem>>) -> Option<&With> {
    match returning.as_deref() {
        Some([SelectItem::UnnamedExpr(Expr::Subquery(query))]) => query.with.as_ref(),
        _ => None,
    }
}
