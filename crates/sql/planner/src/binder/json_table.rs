//! Binds JSON_TABLE in FROM. It is planned as a derived table, or as a lateral table if its document
//! references preceding tables.

use ilmenite_error::Result;
use ilmenite_expr::JsonTable;
use ilmenite_parser::sql;
use ilmenite_plan::{Node, NodeKind, QueryPlan, ResultColumn, SubqueryPlan, SubqueryResultMode};

use super::from::{FromTree, derived};
use crate::binder::{Binder, Clause, SourceKind, VisibleColumn};

/// The assumed number of rows that JSON_TABLE produces from one document.
const ROWS: f64 = 10.0;

impl Binder<'_> {
    pub(crate) fn table_function(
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
        let (table, columns) = JsonTable::build(path, columns)?;
        let columns: Vec<ResultColumn> = columns
            .into_iter()
            .map(|(name, mut ty)| {
                if ty.is_string() && !ty.collation.is_binary() {
                    ty.collation = self.env.options.collation;
                }
                ResultColumn::computed(name, ty)
            })
            .collect();
        // Bind the JSON_TABLE document expression like a subquery, so that its references to preceding tables
        // become outer references.
        let around = self.open_block(Some(level));
        self.blocks[around].carrier = true;
        let own = self.open_block(Some(around));
        let volatile_before = self.volatile_calls;
        let document = self.expr(own, Clause::Fields, document)?;
        self.close_block()?;
        let outer = self.close_block()?.outer;
        let plan = |kind| QueryPlan::of(Node::new(ROWS, kind), columns.clone());
        let rows = plan(NodeKind::JsonTable { document, table });
        let alias = alias.clone();
        if outer.is_empty() {
            return self.add_source(level, derived(rows, None, alias, &[])?);
        }
        let mut source = derived(plan(NodeKind::Empty), None, alias, &[])?;
        if let SourceKind::Derived { columns, .. } = source.kind {
            source.kind = SourceKind::Lateral {
                subquery: self.subqueries.len(),
                columns,
            };
        }
        self.subqueries.push(Some(SubqueryPlan {
            wanted: SubqueryResultMode::All,
            plan: rows,
            outer,
            keyed: None,
            volatile: self.volatile_calls > volatile_before,
        }));
        self.add_source(level, source)
    }
}
