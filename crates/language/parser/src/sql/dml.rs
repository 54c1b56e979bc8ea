//! INSERT, REPLACE, UPDATE and DELETE.

use super::{ColumnRef, Expr, NamedTable, OrderItem, PackedRows, Query, TableName, TableRef, With};

/// INSERT or REPLACE. The form `SET a = 1` is parsed as `(a) VALUES (1)`.
#[derive(Debug, Clone, PartialEq)]
pub struct Insert {
    pub replace: bool,
    pub ignore: bool,
    /// The target, which has neither an alias nor index hints.
    pub table: NamedTable,
    pub columns: Vec<ColumnRef>,
    pub source: InsertSource,
    pub row_alias: Option<RowAlias>,
    /// The assignments of ON DUPLICATE KEY UPDATE.
    pub on_duplicate: Vec<Assignment>,
    pub returning: Vec<super::SelectItem>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum InsertSource {
    /// A VALUES list, in which the `packed` rows follow `rows`. `rows` is not empty, and each packed row has as
    /// many values as the last of `rows`.
    Rows {
        rows: Vec<Vec<Expr>>,
        packed: Option<PackedRows>,
    },
    Query(Box<Query>),
}

/// `AS name [(columns)]` after the rows of an INSERT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowAlias {
    pub name: String,
    pub columns: Vec<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Assignment {
    pub column: ColumnRef,
    pub value: Expr,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Update {
    pub with: Option<With>,
    pub hints: Vec<String>,
    pub ignore: bool,
    pub tables: Vec<TableRef>,
    pub assignments: Vec<Assignment>,
    pub filter: Option<Expr>,
    pub order_by: Vec<OrderItem>,
    pub limit: Option<Expr>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Delete {
    pub with: Option<With>,
    pub hints: Vec<String>,
    pub ignore: bool,
    /// The names or aliases of the tables from which a multi-table DELETE removes rows. If the list is empty,
    /// `tables` is one named table.
    pub targets: Vec<TableName>,
    pub tables: Vec<TableRef>,
    pub filter: Option<Expr>,
    pub order_by: Vec<OrderItem>,
    pub limit: Option<Expr>,
    pub returning: Vec<super::SelectItem>,
}

impl Insert {
    /// Builds `INSERT INTO table (columns) source`.
    pub fn new(table: TableName, columns: Vec<ColumnRef>, source: InsertSource) -> Insert {
        Insert {
            replace: false,
            ignore: false,
            table: table.into(),
            columns,
            source,
            row_alias: None,
            on_duplicate: Vec::new(),
            returning: Vec::new(),
        }
    }
}
