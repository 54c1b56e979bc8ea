//! The syntax tree of queries, DML statements and expressions.
//!
//! - `expr`, `literal`, `function`, `query`, `table` and `dml` define the nodes.
//! - `packed_rows` stores the literal rows of a long INSERT compactly.
//! - `walk` traverses a tree, and `display` prints it as SQL that parses to an equal tree.
//!
//! Names have no quotes and keep their case, unless a field says otherwise. Different spellings of one
//! construct share a node, so `POSITION(a IN b)` is a call of LOCATE. A parsed tree is at most about 500 levels deep:
//! chains of AND, OR and set operators are lists.

pub(crate) mod display;
mod dml;
mod expr;
mod function;
mod literal;
mod packed_rows;
mod query;
mod shortcuts;
mod table;
mod walk;

use std::ops::Range;

pub use crate::ast::name::TableName;
pub use {dml::*, expr::*, function::*, literal::*, packed_rows::*, query::*, table::*, walk::*};

/// A query or a DML statement.
#[derive(Debug, Clone, PartialEq)]
pub enum Statement {
    Query(Box<Query>),
    /// INSERT or REPLACE.
    Insert(Box<Insert>),
    Update(Box<Update>),
    Delete(Box<Delete>),
}

impl Statement {
    pub fn has_result_set(&self) -> bool {
        match self {
            Statement::Query(_) => true,
            Statement::Insert(insert) => !insert.returning.is_empty(),
            Statement::Update(_) => false,
            Statement::Delete(delete) => !delete.returning.is_empty(),
        }
    }
}

/// A range of bytes in the parsed text. All spans are equal, so that trees are compared by meaning. A node
/// that was not parsed has the default span.
#[derive(Debug, Clone, Copy, Default, Eq)]
pub struct Span {
    pub start: usize,
    pub end: usize,
}

impl Span {
    pub fn range(self) -> Range<usize> {
        self.start..self.end
    }
}

impl PartialEq for Span {
    fn eq(&self, _: &Span) -> bool {
        true
    }
}

/// A query inside another statement, with its source text. It has no INTO clause.
#[derive(Debug, Clone, PartialEq)]
pub struct QueryText {
    /// Always a [`Statement::Query`]. It is shared, because statements that contain it are cloned.
    pub statement: std::sync::Arc<Statement>,
    pub text: String,
    /// The position of `text`. Subtracting its start from a span in the tree gives an offset in `text`.
    pub span: Span,
}

impl QueryText {
    pub fn query(&self) -> &Query {
        match &*self.statement {
            Statement::Query(query) => query,
            _ => unreachable!("the parser stores only queries in a QueryText"),
        }
    }
}

/// Clones a tree on a stack that is large enough for the deepest tree that the parser accepts.
pub fn deep_clone<T: Clone>(tree: &T) -> T {
    const BYTES: usize = if cfg!(debug_assertions) {
        2 << 20
    } else {
        512 << 10
    };
    stacker::maybe_grow(BYTES, BYTES, || tree.clone())
}

/// Runs one level of a recursion over a tree, on a new stack segment if the current one is nearly full.
pub(crate) fn with_stack<T>(level: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(128 << 10, 2 << 20, level)
}
