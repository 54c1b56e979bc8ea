//! Binds JSON_TABLE in FROM. It is planned as a derived table, or as a lateral table if its document
//! references preceding tables.

use ilmenite_error::Result;
use ilmenite_expr::JsonTable;
use ilmenite_parser::sql;
use ilmenite_plan::ResultColumn;

use super::{Binder, Clause, VisibleColumn};
use crate::logical::join_tree::FromTree;
use crate::logical::query::{LogicalBody, LogicalQuery};

impl Binder<'_> {
    pub(super) fn table_function(
        &mut self,
        level: usize,
        table: &sql::JsonTable,
    ) -> Result<(FromTree, Vec<VisibleColumn>)> {
        let sql::JsonTable {
            document,
            path,
            columns,
            alias,
        } = table;
        let (table, columns) = JsonTable::build(path, columns, &self.env.options)?;
        let columns: Vec<ResultColumn> = columns
            .into_iter()
            .map(|(name, ty)| ResultColumn::computed(name, ty))
            .collect();
        let source = self.lateral(level, alias, &[], |binder, carrier| {
            let own = binder.open_block(Some(carrier));
            let document = binder.expr(own, Clause::Fields, document)?;
            let body = LogicalBody::JsonTable { document, table };
            Ok(LogicalQuery::new(
                binder.close_block()?.bound,
                body,
                columns.into(),
            ))
        })?;
        self.add_source(level, source)
    }
}
