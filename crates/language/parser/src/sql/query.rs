//! Queries and their clauses.

use std::sync::Arc;

use super::{Expr, Span, TableName, TableRef, Window};

#[derive(Debug, Clone, PartialEq)]
pub struct Query {
    pub with: Option<With>,
    pub body: QueryBody,
    pub order_by: Vec<OrderItem>,
    pub limit: Option<Box<Limit>>,
    pub locks: Vec<Lock>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum QueryBody {
    /// SELECT, or `TABLE t` as `SELECT * FROM t`.
    Select(Box<Select>),
    /// `VALUES ROW(…), …`.
    Values(Vec<Vec<Expr>>),
    Parenthesized(Box<Query>),
    /// Set operations, which apply from left to right. `rest` is not empty, and may be very long. Because
    /// INTERSECT binds more tightly, a chain has either only INTERSECT, or only UNION and EXCEPT.
    Compound {
        first: Box<QueryBody>,
        rest: Vec<SetOperation>,
    },
}

/// A set operator with its right operand.
#[derive(Debug, Clone, PartialEq)]
pub struct SetOperation {
    pub op: SetOp,
    pub all: bool,
    pub operand: QueryBody,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetOp {
    Union,
    Except,
    Intersect,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct Select {
    /// The content of each comment `/*+ … */`, which [`crate::hints`] splits into hints.
    pub hints: Vec<String>,
    pub distinct: bool,
    pub straight_join: bool,
    pub calc_found_rows: bool,
    pub items: Vec<SelectItem>,
    /// The comma-separated tables. The list is empty for `FROM DUAL`.
    pub from: Vec<TableRef>,
    /// The WHERE clause.
    pub filter: Option<Expr>,
    pub group_by: Vec<Expr>,
    pub rollup: bool,
    pub having: Option<Expr>,
    /// The WINDOW clause.
    pub windows: Vec<(String, Window)>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum SelectItem {
    /// `*` or `table.*`. The span covers the whole item, or the keyword of `TABLE t`.
    Star { table: Option<TableName>, span: Span },
    /// As in MySQL, the parser names an expression after its source text, so only a column can lack an alias.
    Expr { expr: Expr, alias: Option<String> },
}

#[derive(Debug, Clone, PartialEq)]
pub struct With {
    pub recursive: bool,
    pub ctes: Vec<Cte>,
}

/// A common table expression.
#[derive(Debug, Clone, PartialEq)]
pub struct Cte {
    pub name: String,
    pub columns: Vec<String>,
    /// The query, which the binder retains until its first use.
    pub query: Arc<Query>,
    /// The position from the name to the closing parenthesis.
    pub span: Span,
}

#[derive(Debug, Clone, PartialEq)]
pub struct OrderItem {
    pub expr: Expr,
    pub descending: bool,
    /// NULLS FIRST or NULLS LAST, if specified.
    pub nulls_first: Option<bool>,
}

/// A LIMIT clause. Each value is a number that fits in a `u64`, a parameter, or an unqualified `Expr::Column`
/// that must name a variable of a stored program.
#[derive(Debug, Clone, PartialEq)]
pub struct Limit {
    pub count: Expr,
    pub offset: Option<Expr>,
}

/// FOR UPDATE, FOR SHARE or LOCK IN SHARE MODE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lock {
    pub for_update: bool,
    /// The tables after OF. An empty list means all tables.
    pub tables: Vec<TableName>,
    pub wait: LockWait,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockWait {
    Wait,
    Nowait,
    SkipLocked,
}

impl Query {
    /// Returns whether the query has no clauses outside its body.
    pub fn is_bare(&self) -> bool {
        self.with.is_none() && self.order_by.is_empty() && self.limit.is_none() && self.locks.is_empty()
    }
}

impl From<QueryBody> for Query {
    fn from(body: QueryBody) -> Query {
        Query {
            with: None,
            body,
            order_by: Vec::new(),
            limit: None,
            locks: Vec::new(),
        }
    }
}

impl From<Select> for Query {
    fn from(select: Select) -> Query {
        QueryBody::Select(Box::new(select)).into()
    }
}
