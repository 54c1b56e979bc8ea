//! Decides which statements PREPARE accepts.

use std::ops::ControlFlow;

use ilmenite_error::{Error, Result};
use ilmenite_parser::sql::{Expr, walk_expressions};
use ilmenite_parser::{CreateTable, Ddl, Statement, Statements};

/// Fails unless the text has exactly one statement, of a kind that can be prepared.
pub(crate) fn check_preparable(statements: &Statements) -> Result<()> {
    if statements.iter().skip(1).any(|next| !next.is_comment()) {
        return Err(Error::syntax(format!("near '{}' at line 1", statements[1].text)));
    }
    match &statements[0].statement {
        Statement::Prepare { .. }
        | Statement::Execute { .. }
        | Statement::Deallocate { .. }
        | Statement::Use(_)
        | Statement::LoadData(_)
        | Statement::ImportInto(_) => Err(Error::unsupported_in_prepare()),
        Statement::Ddl(ddl) => match &**ddl {
            // A table's definition cannot store the value of a parameter.
            Ddl::CreateTable(create) if statements[0].params > parameters_of_query(create) => {
                Err(Error::unsupported_in_prepare())
            }
            _ => Ok(()),
        },
        Statement::Batch(_) | Statement::Export(_) if statements[0].params > 0 => {
            Err(Error::unsupported_in_prepare())
        }
        _ => Ok(()),
    }
}

/// Returns the number of distinct parameters in the query of CREATE TABLE … SELECT.
fn parameters_of_query(create: &CreateTable) -> usize {
    let mut found = std::collections::BTreeSet::new();
    if let Some(select) = &create.select {
        walk_expressions(select.query(), &mut |expr| {
            if let Expr::Parameter(index) = expr {
                found.insert(*index);
            }
            ControlFlow::Continue(())
        });
    }
    found.len()
}
