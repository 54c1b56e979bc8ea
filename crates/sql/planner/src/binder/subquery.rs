//! Binds the subqueries in expressions.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_expr::{BoundSubquery, Expr, Op, SubqueryId, SubqueryUse};
use ilmenite_parser::sql::Query;

use super::Binder;
use super::query::QueryUse;
use crate::logical::query::{LogicalBody, LogicalQuery, Subquery};

impl Binder<'_> {
    /// Opens the block that collects the outer references of a subquery of block `level`.
    pub(super) fn open_carrier(&mut self, level: usize) -> usize {
        let carrier = self.open_block(Some(level));
        self.blocks[carrier].carrier = true;
        carrier
    }

    /// Binds a subquery that appears in block `level`.
    pub(super) fn subquery(
        &mut self,
        level: usize,
        query: &Query,
        usage: SubqueryUse,
    ) -> Result<BoundSubquery> {
        self.enter()?;
        let (id, carrier) = (self.next_subquery_id(), self.open_carrier(level));
        let (calls_before, effects_before) = (self.volatile_calls, self.effects);
        let wanted = match usage {
            SubqueryUse::Exists { .. } => QueryUse::Existence,
            _ => QueryUse::Rows,
        };
        let mut query = self.query(query, Some(carrier), wanted)?;
        // MySQL drops an order that cannot change the result, so the order need not be valid for DISTINCT.
        if let LogicalBody::Select(select) = &mut query.body
            && select.distinct
            && (query.limit.is_none() || matches!(usage, SubqueryUse::Exists { .. }))
        {
            select.order.clear();
        }
        let outer = self.close_block()?.outer;
        self.leave();
        let volatile = self.volatile_calls > calls_before;
        let items = match &query.body {
            LogicalBody::Select(select) => &select.items[..],
            _ => &[],
        };
        let constants = items
            .iter()
            .enumerate()
            .filter(|(_, item)| item.const_value().is_some());
        let bound = BoundSubquery {
            constants: constants.map(|(at, item)| (at, item.clone())).collect(),
            has_tables: !query.block.sources.is_empty(),
            id: SubqueryId(id),
            columns: query
                .columns
                .iter()
                .map(|column| (column.field_type.clone(), column.coercibility))
                .collect(),
            fixed: !volatile && outer.is_empty(),
            has_effect: volatile && self.effects > effects_before,
            // Physical planning replaces this with an estimate.
            rows: 1,
        };
        self.blocks[level].add_subquery(Subquery::new(id, query, Some(usage), volatile), outer);
        Ok(bound)
    }

    /// Adds a one-column subquery that the binder has constructed to block `level`, and returns its value.
    pub(super) fn constructed_subquery(
        &mut self,
        level: usize,
        query: LogicalQuery,
        usage: SubqueryUse,
        outer: Vec<Expr>,
        volatile: bool,
    ) -> Expr {
        let (id, ty) = (self.next_subquery_id(), query.columns[0].field_type.clone());
        let op = Op::Subquery {
            id: SubqueryId(id),
            usage,
            comparers: Arc::new([]),
            rows: 1,
            fixed: !volatile && outer.is_empty(),
            has_effect: false,
        };
        self.blocks[level].add_subquery(Subquery::new(id, query, Some(usage), volatile), outer);
        Expr::new(op, Vec::new(), ty)
    }
}
