//! Decides which statements PREPARE accepts.

use ilmenite_error::{Error, Result};
use ilmenite_parser::{Statement, Statements};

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
        Statement::Ddl(ddl)
            if statements[0].params > 0 && matches!(**ddl, ilmenite_parser::Ddl::CreateTable(_)) =>
        {
            Err(Error::unsupported_in_prepare())
        }
        Statement::Export(_) if statements[0].params > 0 => Err(Error::unsupported_in_prepare()),
        _ => Ok(()),
    }
}
