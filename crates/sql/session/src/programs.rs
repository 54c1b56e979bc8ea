//! The interface between running statements and the interpreter of triggers and stored functions.
//!
//! A statement that needs a program does not borrow its session. It puts a request into its
//! `calls::ProgramCalls` and waits. The session then runs the program, whose statements use the session like
//! any others, and resumes the statement with the result. `statement::with_programs` drives this, and
//! `txn::nesting` lends the transaction.

pub(crate) mod calls;

use ilmenite_error::{Error, Result, code};
use ilmenite_parser::{SetItem, Statement, TransactionStatement};

use crate::context::SessionContext;

pub use crate::context::{StoredPrograms, TriggerFiring};

impl SessionContext {
    /// Returns whether a trigger or stored function is running, or a procedure that one of them has called.
    pub fn is_nested(&self) -> bool {
        self.txn.is_nested()
    }

    /// Fails if a trigger or stored function is running and `statement` would send rows to the client, end
    /// the transaction or run dynamic SQL. CREATE refuses such statements, but CALL can still reach them.
    pub fn check_allowed_when_nested(&self, statement: &Statement) -> Result<()> {
        use TransactionStatement::{ReleaseSavepoint, RollbackTo, Savepoint};
        let Some(kind) = self.txn.program_kind() else {
            return Ok(());
        };
        let is_autocommit = |item: &SetItem| matches!(item, SetItem::Variable { name, .. } if name.eq_ignore_ascii_case("autocommit"));
        match statement {
            Statement::Query(query) if !matches!(**query, ilmenite_parser::sql::Statement::Query(_)) => {
                Ok(())
            }
            Statement::Set(items) if items.iter().any(is_autocommit) => {
                Err(Error::autocommit_in_function_or_trigger())
            }
            Statement::Ddl(ddl) if ddl.is_temporary() => Ok(()),
            Statement::QueryInto { .. }
            | Statement::Set(_)
            | Statement::Do(_)
            | Statement::Call(_)
            | Statement::Signal(_)
            | Statement::GetDiagnostics(_)
            | Statement::Kill { .. }
            | Statement::Unreadable(_)
            | Statement::Transaction(Savepoint(_) | RollbackTo(_) | ReleaseSavepoint(_)) => Ok(()),
            Statement::Query(_) | Statement::Show(_) | Statement::Explain(_) | Statement::Maintain { .. } => {
                Err(Error::no_result_set_allowed(kind))
            }
            Statement::Prepare { .. } | Statement::Execute { .. } | Statement::Deallocate { .. } => {
                Err(Error::not_allowed_in_function_or_trigger("Dynamic SQL"))
            }
            Statement::Flush(_) | Statement::FlushWithReadLock(_) | Statement::FlushStatistics(..) => {
                Err(Error::not_allowed_in_function_or_trigger("FLUSH"))
            }
            _ => Err(Error::commit_in_function_or_trigger()),
        }
    }

    /// Returns whether a handler may catch `error`. Inside a trigger or stored function, conflicts with other
    /// transactions must reach the outermost statement, which is retried or rolls the transaction back.
    pub fn may_handle(&self, error: &Error) -> bool {
        let is_conflict = matches!(
            error.code,
            code::deadlock | code::write_conflict | code::lease_lost
        );
        !self.is_nested() || !is_conflict || error.is_signalled()
    }
}
