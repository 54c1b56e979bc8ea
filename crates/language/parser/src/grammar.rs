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
//! The grammar accepts three kinds of syntax:
//!
//! 1. MySQL's.
//! 2. Extensions, which released versions executed with their evident meaning. Comments mark each of them.
//! 3. Syntax that released versions accepted but ignored. Most of it is in `legacy`. It is allowed in stored
//!    text, and in a second attempt at a statement that has failed to parse, which then raises a warning.

mod call;
mod cast;
mod dml;
mod json;
mod legacy;
mod name;
mod operand;
mod operator;
mod query;
mod rows;
mod select;
mod table;
mod window;

use ilmenite_error::Error;

use crate::cursor::Parse;
pub(crate) use dml::{starts_statement, statement};
pub(crate) use name::{alias, column_ref, variable_name};
pub(crate) use operand::{operand, value};
pub(crate) use query::{QueryOwner, query_text, starts_query};

fn unsupported<T>(what: &str) -> Parse<T> {
    Err(Error::not_supported_yet(what).into())
}
