//! The tables and joins of a FROM clause.

use super::{Expr, JsonFallback, Query, Span, TableName};
use crate::ast::ddl::DataType;

#[derive(Debug, Clone, PartialEq)]
pub enum TableRef {
    /// A table, a view or a common table expression.
    Named(Box<NamedTable>),
    Derived(Box<DerivedTable>),
    JsonTable(Box<JsonTable>),
    /// A join. Parentheses leave no node, and the list `(a, b)` is an inner join without a condition.
    Join(Box<Join>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedTable {
    pub name: TableName,
    /// The position of the name.
    pub span: Span,
    pub partitions: Vec<String>,
    pub alias: Option<String>,
    pub index_hints: Vec<IndexHint>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexHint {
    pub kind: IndexHintKind,
    /// The FOR clause.
    pub scope: Option<IndexHintScope>,
    pub indexes: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexHintKind {
    Use,
    Force,
    Ignore,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexHintScope {
    Join,
    OrderBy,
    GroupBy,
}

#[derive(Debug, Clone, PartialEq)]
pub struct DerivedTable {
    pub lateral: bool,
    pub query: Box<Query>,
    pub alias: String,
    pub columns: Vec<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Join {
    pub kind: JoinKind,
    pub left: TableRef,
    pub right: TableRef,
    /// An outer join always has a condition.
    pub condition: Option<JoinCondition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinKind {
    Inner,
    Straight,
    Left,
    Right,
}

#[derive(Debug, Clone, PartialEq)]
pub enum JoinCondition {
    On(Expr),
    Using(Vec<String>),
    /// The span runs from the keyword NATURAL to the end of the right operand.
    Natural(Span),
}

#[derive(Debug, Clone, PartialEq)]
pub struct JsonTable {
    pub document: Expr,
    pub path: String,
    pub columns: Vec<JsonColumn>,
    pub alias: String,
}

#[derive(Debug, Clone, PartialEq)]
pub enum JsonColumn {
    /// `name FOR ORDINALITY`.
    Ordinality(String),
    /// `name type [EXISTS] PATH 'path' …`. A default value is an `Expr::Literal`.
    Path {
        name: String,
        data_type: DataType,
        exists: bool,
        path: String,
        on_empty: JsonFallback,
        on_error: JsonFallback,
    },
    Nested {
        path: String,
        columns: Vec<JsonColumn>,
    },
}

impl From<TableName> for NamedTable {
    fn from(name: TableName) -> NamedTable {
        NamedTable {
            name,
            span: Span::default(),
            partitions: Vec::new(),
            alias: None,
            index_hints: Vec::new(),
        }
    }
}

impl From<TableName> for TableRef {
    fn from(name: TableName) -> TableRef {
        TableRef::Named(Box::new(name.into()))
    }
}
