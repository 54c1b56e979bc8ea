//! Builds and inspects the common shapes of queries.

use super::{Expr, NamedTable, Query, Select, SelectItem, TableName, TableRef};

impl Query {
    /// Builds `SELECT values [FROM table]`, for a result whose column names do not matter.
    pub fn of_values(values: impl IntoIterator<Item = Expr>, table: Option<TableName>) -> Query {
        let item = |expr| SelectItem::Expr {
            expr,
            alias: Some("value".into()),
        };
        Query::from(Select {
            items: values.into_iter().map(item).collect(),
            from: table.into_iter().map(TableRef::from).collect(),
            ..Select::default()
        })
    }
}

impl TableRef {
    /// Returns the named tables that a FROM clause joins, from left to right, without those of its subqueries.
    pub fn named_tables(from: &[TableRef]) -> impl Iterator<Item = &NamedTable> {
        let mut pending: Vec<&TableRef> = from.iter().rev().collect();
        std::iter::from_fn(move || {
            loop {
                match pending.pop()? {
                    TableRef::Named(table) => return Some(&**table),
                    TableRef::Join(join) => pending.extend([&join.right, &join.left]),
                    TableRef::Derived(_) | TableRef::JsonTable(_) => {}
                }
            }
        })
    }
}
