//! The part of a session that a running program can use.

use ilmenite_parser::ProgramKind;
use ilmenite_session::SessionContext;

use crate::session::Session;

pub(super) enum Connection<'a> {
    /// A procedure or event that runs its own statements, which may commit and use dynamic SQL.
    Session(&'a mut Session),
    /// A trigger or function, or a procedure that one of them calls. It runs inside another statement.
    /// The kind is that of the innermost trigger or function.
    Nested(&'a mut SessionContext, ProgramKind),
}

impl Connection<'_> {
    pub(super) fn ctx(&self) -> &SessionContext {
        match self {
            Connection::Session(session) => &session.ctx,
            Connection::Nested(ctx, _) => ctx,
        }
    }

    pub(super) fn ctx_mut(&mut self) -> &mut SessionContext {
        match self {
            Connection::Session(session) => &mut session.ctx,
            Connection::Nested(ctx, _) => ctx,
        }
    }

    pub(super) fn reborrow(&mut self) -> Connection<'_> {
        match self {
            Connection::Session(session) => Connection::Session(session),
            Connection::Nested(ctx, kind) => Connection::Nested(ctx, *kind),
        }
    }
}
