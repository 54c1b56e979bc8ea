//! Generated column substitution. An expression that matches an indexed generated column or an expression
//! index is replaced with a reference to that column, so that the index can be used. This module also decides
//! whether a partial index is usable.

use ilmenite_catalog::{ColumnInfo, IndexInfo, SchemaState, TableInfo};
use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, EvalContext, Expr, Op};
use ilmenite_table::{ExprOwner, TableExpr};
use ilmenite_types::{Datum, TypeCode, is_utc};

use super::Planner;
use crate::condition::split_and;

/// A generated column that is part of an index.
struct IndexedExpression {
    column: usize,
    /// The generation expression. It refers to the table's columns by position.
    expr: Expr,
}

impl Planner<'_> {
    /// Replaces indexed expressions in `conditions` with their generated columns, at any depth of AND, OR and
    /// NOT.
    pub(crate) fn read_indexed(&mut self, conditions: &mut [Expr]) -> Result<()> {
        self.find_arrays()?;
        self.each_indexed(|planner, source, indexed| {
            conditions
                .iter_mut()
                .for_each(|condition| in_condition(planner, source, indexed, condition));
        })
    }

    /// Replaces indexed expressions among the sort keys with their generated columns.
    pub(crate) fn sort_by_indexed<'e>(&mut self, keys: impl Iterator<Item = &'e mut Expr>) -> Result<()> {
        let mut keys: Vec<&mut Expr> = keys.filter(|key| !key.args.is_empty()).collect();
        if keys.is_empty() {
            return Ok(());
        }
        self.each_indexed(|planner, source, indexed| {
            keys.iter_mut()
                .for_each(|key| replace(planner, source, indexed, key));
        })
    }

    fn each_indexed(
        &mut self,
        mut use_it: impl FnMut(&mut Planner<'_>, usize, &IndexedExpression),
    ) -> Result<()> {
        for source in 0..self.block.sources.len() {
            let Some(table) = self.block.sources[source].table() else {
                continue;
            };
            let info = table.info.clone();
            for column in info.columns.iter().filter(|column| is_indexed(&info, column)) {
                let owner = ExprOwner::Column(&column.name.original);
                let made = TableExpr::new(&info, &column.generated.expression, owner)?;
                // In the NULL-extended rows of an outer join, the generated column is NULL. Substitution is
                // valid there only if the expression is also NULL for NULL inputs.
                let may_lack = self.block.optional >> source & 1 == 1;
                if made.array.is_some() || (may_lack && !is_null_of_nulls(&made.expr, info.columns.len())) {
                    continue;
                }
                if (column.generated.hidden || holds(column, &made.expr))
                    && made.agrees_with_zone(&self.env.eval.time_zone)
                {
                    let indexed = IndexedExpression {
                        column: column.offset,
                        expr: made.expr,
                    };
                    use_it(self, source, &indexed);
                }
            }
        }
        Ok(())
    }
}

fn is_null_of_nulls(expr: &Expr, columns: usize) -> bool {
    let value = expr.eval(&vec![Datum::Null; columns], &EvalContext::for_tables());
    matches!(value, Ok(Datum::Null))
}

impl Planner<'_> {
    /// Returns whether the index has an entry for every row that satisfies `conditions`. A partial index
    /// qualifies only if the predicates imply its own predicate. A multi-valued index qualifies only if a
    /// predicate searches for an array element, because an empty array has no entry.
    pub(crate) fn has_all(&self, source: usize, index: &IndexInfo, conditions: &[Expr]) -> bool {
        if index.is_multi_valued() && !self.asks_for_elements(source, index, conditions) {
            return false;
        }
        if index.condition.is_empty() {
            return true;
        }
        let Some(table) = self.block.sources[source].table() else {
            return false;
        };
        let owner = ExprOwner::Index(&index.name.original);
        let Ok(made) = TableExpr::new(&table.info, &index.condition, owner) else {
            return false;
        };
        if !made.agrees_with_zone(&self.env.eval.time_zone) {
            return false;
        }
        let mut needed = Vec::new();
        split_and(made.expr, &mut needed);
        needed.iter().all(|needed| {
            conditions
                .iter()
                .any(|given| implies(self, source, given, needed))
        })
    }
}

/// Returns whether the query predicate `given` implies the partial index predicate `needed`, which refers to
/// the table's columns by position.
fn implies(planner: &Planner<'_>, source: usize, given: &Expr, needed: &Expr) -> bool {
    if is_same(planner, source, needed, given) {
        return true;
    }
    // A comparison implies IS NOT NULL on its operands, because a comparison with NULL is never true.
    let has_value = matches!(needed.op, Op::IsNull { negated: true })
        && matches!(
            given.op,
            Op::Compare(CmpOp::Eq | CmpOp::Lt | CmpOp::Le | CmpOp::Gt | CmpOp::Ge, _)
                | Op::CompareInt(CmpOp::Eq | CmpOp::Lt | CmpOp::Le | CmpOp::Gt | CmpOp::Ge)
        );
    has_value
        && given.args.iter().any(|arg| {
            is_same_column(planner, source, &needed.args[0], arg)
                || is_same(planner, source, &needed.args[0], arg)
        })
}

pub(crate) fn is_indexed(table: &TableInfo, column: &ColumnInfo) -> bool {
    column.is_generated()
        && table.indexes.iter().any(|index| {
            let mut parts = index.columns.iter();
            index.state == SchemaState::Public
                && index.has_column_keys()
                && parts.any(|part| part.offset == column.offset)
        })
}

/// Returns whether the column's type can store every value of the expression without conversion.
fn holds(column: &ColumnInfo, expr: &Expr) -> bool {
    let (to, from) = (&column.field_type, expr.field_type());
    let same_kind = to.tp == from.tp || (to.is_string() && from.is_string() && !to.is_blob());
    same_kind
        && to.is_unsigned() == from.is_unsigned()
        && to.decimal == from.decimal
        && to.collation.name() == from.collation.name()
        && (!to.is_string() || to.flen >= from.flen)
}

fn in_condition(planner: &mut Planner<'_>, source: usize, indexed: &IndexedExpression, condition: &mut Expr) {
    match condition.op {
        Op::And | Op::Or | Op::Not => {
            let args = condition.args.iter_mut();
            args.for_each(|arg| in_condition(planner, source, indexed, arg));
        }
        Op::Compare(..)
        | Op::CompareInt(_)
        | Op::Between { .. }
        | Op::In { .. }
        | Op::Like { .. }
        | Op::IsNull { .. } => {
            let args = condition.args.iter_mut();
            args.for_each(|arg| replace(planner, source, indexed, arg));
        }
        _ => {}
    }
}

fn replace(planner: &mut Planner<'_>, source: usize, indexed: &IndexedExpression, expr: &mut Expr) {
    if !expr.args.is_empty() && is_same(planner, source, &indexed.expr, expr) {
        let ty = expr.field_type().clone();
        let slot = planner.block.slot(source, indexed.column);
        *expr = Expr::column(slot, ty, &expr.to_string()).with_coercibility(expr.coercibility());
    }
}

/// Strips a COLLATE clause that directly follows a cast. A cast gets its collation from that clause or from
/// the session, and matching must treat both cases alike.
fn past_collate(expr: &Expr) -> &Expr {
    match (&expr.op, &expr.args[..]) {
        (Op::Collate, [cast]) if matches!(cast.op, Op::Cast { .. }) => cast,
        _ => expr,
    }
}

/// Returns whether the query expression `expr` computes the same value as the index expression `indexed`.
/// Literals have the session's collation, so a literal's collation is ignored unless it determines the
/// collation of the result. The caller has checked `TableExpr::agrees_with_zone`.
pub(super) fn is_same(planner: &Planner<'_>, source: usize, indexed: &Expr, expr: &Expr) -> bool {
    let types = (indexed.field_type(), expr.field_type());
    let (indexed, expr) = (past_collate(indexed), past_collate(expr));
    if let Some(column) = indexed.as_local_time() {
        return is_same_column(planner, source, column, expr);
    }
    match (&indexed.op, &expr.op) {
        (Op::Column { .. }, _) => {
            is_same_column(planner, source, indexed, expr)
                && (types.1.tp != TypeCode::Timestamp || is_utc(&planner.env.eval.time_zone))
        }
        (a, b)
            if a == b
                && expr.ignores_time_zone()
                && is_same_column(planner, source, &indexed.args[0], &expr.args[0]) =>
        {
            true
        }
        (Op::Const { value: a, .. }, Op::Const { value: b, .. }) => a == b,
        _ if expr.depends_on_settings() => false,
        (a, b) => {
            let args = indexed.args.iter().zip(&expr.args);
            a == b
                && indexed.args.len() == expr.args.len()
                && types.0 == types.1
                && args.into_iter().all(|(a, b)| is_same(planner, source, a, b))
        }
    }
}

fn is_same_column(planner: &Planner<'_>, source: usize, indexed: &Expr, expr: &Expr) -> bool {
    matches!((&indexed.op, &expr.op), (Op::Column { slot: column, .. }, Op::Column { slot, .. })
        if planner.block.owner(*slot) == Some((source, *column)))
}
