//! JSON_TABLE in FROM: like a derived table, and like a LATERAL one where its document is of the tables before it.

use ilmenite_error::{Error, Result};
use ilmenite_expr::JsonTable;
use sqlparser::ast::TableFactor;

use crate::binder::{Binder, Clause, SourceKind, VisibleColumn};
use crate::from::{FromTree, derived};
use crate::{Node, NodeKind, QueryPlan, ResultColumn, SubqueryPlan};

/// Rows that a document is expected to have.
const ROWS: f64 = 10.0;

impl Binder<'_> {
    pub(crate) fn table_function(
        &mut self,
        level: usize,
        factor: &TableFactor,
    ) -> Result<(FromTree, Vec<VisibleColumn>)> {
        let TableFactor::JsonTable {
            json_expr,
            json_path,
            columns,
            alias,
        } = factor
        else {
            return Err(Error::not_supported_yet(format!("FROM {factor}")));
        };
        let alias = alias.as_ref().ok_or_else(Error::table_function_must_have_alias)?;
        if !alias.columns.is_empty() {
            return Err(Error::syntax("'('"));
        }
        let (table, columns) = JsonTable::build(&json_path.value, columns)?;
        let columns: Vec<ResultColumn> = columns
            .into_iter()
            .map(|(name, mut ty)| {
                if ty.is_string() && !ty.collation.is_binary() {
                    ty.collation = self.env.options.collation;
                }
                ResultColumn::computed(name, ty)
            })
            .collect();
        // What the document reads of the tables before it comes from outside, as in a subquery.
        let around = self.open_block(Some(level));
        self.blocks[around].carrier = true;
        let own = self.open_block(Some(around));
        let volatile_before = self.volatile_calls;
        let document = self.expr(own, Clause::Fields, json_expr)?;
        self.close_block()?;
        let outer = self.close_block()?.outer;
        let plan = |kind| QueryPlan::of(Node::new(ROWS, kind), columns.clone());
        let rows = plan(NodeKind::JsonTable { document, table });
        let alias = alias.name.value.clone();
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
            wanted: crate::Wanted::All,
            plan: rows,
            outer,
            keyed: None,
            volatile: self.volatile_calls > volatile_before,
        }));
        self.add_source(level, source)
    }
}
