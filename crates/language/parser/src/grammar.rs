//! The recursive-descent grammar of queries, DML statements and expressions, which builds the tree in `sql`.
//!
//! - `dml` parses INSERT, UPDATE and DELETE, and `rows` their VALUES lists.
//! - `query` parses WITH, set operations and the trailing clauses, `select` one query block, and `table` FROM.
//! - `operator` parses operators by precedence, and `operand` the expressions between them.
//! - `call`, `cast`, `json` and `window` parse function calls, and `name` parses names.
//!
//! No rule backtracks. An opening parenthesis may begin a query, an expression or a join, so its content is
//! parsed first, and the token after the first operand decides whether a query continues.
//!
//! The grammar accepts MySQL's syntax, and a few extensions that comments mark. `old_syntax` has the rules that apply
//! only while `stored_text` migrates the text of an earlier release.

mod call;
mod cast;
mod dml;
mod json;
mod name;
pub(crate) mod old_syntax;
mod operand;
mod operator;
mod query;
mod rows;
mod select;
mod table;
mod window;

use crate::cursor::{Cursor, Parse};
use crate::respelling::respelled;
use crate::sql::{ColumnRef, Expr, Statement};
pub(crate) use dml::starts_statement;
pub(crate) use name::{alias, variable_name};
pub(crate) use query::{QueryOwner, query_text, starts_query};

/// Parses a query or a DML statement. The variables of an INTO clause are left in `c.facts`.
pub(crate) fn statement(c: &mut Cursor) -> Parse<Box<Statement>> {
    respelled(c, dml::statement)
}

/// Parses the value of an assignment: an expression or DEFAULT.
pub(crate) fn value(c: &mut Cursor) -> Parse<Expr> {
    respelled(c, operand::value)
}

pub(crate) fn operand(c: &mut Cursor) -> Parse<Expr> {
    respelled(c, operand::operand)
}

pub(crate) fn column_ref(c: &mut Cursor) -> Parse<ColumnRef> {
    respelled(c, name::column_ref)
}

impl Cursor<'_> {
    /// Parses an expression in a statement other than a query or DML.
    pub(crate) fn expr(&mut self) -> Parse<Expr> {
        respelled(self, operator::expr)
    }
}
