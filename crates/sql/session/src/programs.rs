//! The interface between running statements and the interpreter of triggers and stored functions.
//!
//! A statement that needs a program does not borrow its session. It puts a request into its
//! `calls::ProgramCalls` and waits. The session then runs the program, whose statements use the session like
//! any others, and resumes the statement with the result. `statement::with_programs` drives this, and
//! `txn::nesting` lends the transaction.

pub(crate) mod calls;

use ilmenite_error::{Error, code};

use crate::context::SessionContext;

pub use crate::context::{StoredPrograms, TriggerFiring};

impl SessionContext {
    /// Returns whether a trigger or stored function is running, or a procedure that one of them has called.
    pub fn is_nested(&self) -> bool {
        self.txn.is_nested()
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
