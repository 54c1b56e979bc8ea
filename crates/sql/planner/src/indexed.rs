//! Indexes on expressions: who asks for such an expression reads the column that the index has of it.

use ilmenite_catalog::{ColumnInfo, IndexInfo, SchemaState, TableInfo};
use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, EvalContext, Expr, Op};
use ilmenite_table::{Owner, TableExpr};
use ilmenite_types::{Datum, TypeCode};
use jiff::tz::TimeZone;

use super::binder::{Binder, Block};
use super::condition::split_and;

/// A column that is computed and indexed.
struct Indexed {
    column: usize,
    /// Over the table's columns by position.
    expr: Expr,
}

impl Binder<'_> {
    /// Replaces what an index has computed, in predicates at any depth of AND and OR.
    pub(super) fn read_indexed(&mut self, level: usize, conditions: &mut [Expr]) -> Result<()> {
        self.find_arrays(level)?;
        self.each_indexed(level, |block, source, indexed| {
            conditions
                .iter_mut()
                .for_each(|condition| in_condition(block, source, indexed, condition));
        })
    }

    /// The same for what rows are sorted by.
    pub(super) fn sort_by_indexed<'e>(
        &mut self,
        level: usize,
        keys: impl Iterator<Item = &'e mut Expr>,
    ) -> Result<()> {
        let mut keys: Vec<&mut Expr> = keys.filter(|key| !key.args.is_empty()).collect();
        if keys.is_empty() {
            return Ok(());
        }
        self.each_indexed(level, |block, source, indexed| {
            keys.iter_mut()
                .for_each(|key| replace(block, source, indexed, key));
        })
    }

    fn each_indexed(
        &mut self,
        level: usize,
        mut use_it: impl FnMut(&mut Block, usize, &Indexed),
    ) -> Result<()> {
        let block = &mut self.blocks[level];
        for source in 0..block.sources.len() {
            let Some(table) = block.sources[source].table() else {
                continue;
            };
            let info = table.info.clone();
            for column in info.columns.iter().filter(|column| is_indexed(&info, column)) {
                let owner = Owner::Column(&column.name.original);
                let made = TableExpr::new(&info.columns, &column.generated.expression, owner)?;
                // Where an outer join finds no row the column is NULL, and so must the expression be.
                let may_lack = block.optional >> source & 1 == 1;
                if made.array.is_some() || (may_lack && !is_null_of_nulls(&made.expr, info.columns.len())) {
                    continue;
                }
                if column.generated.hidden || holds(column, &made.expr) {
                    let indexed = Indexed {
                        column: column.offset,
                        expr: made.expr,
                    };
                    use_it(block, source, &indexed);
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

impl Block {
    /// Has the index an entry of every row that the conditions leave? Those of some of the rows only where a condition says
    /// what theirs says, and those of arrays where one asks for an element: an empty one has no entry.
    pub(super) fn has_all(&self, source: usize, index: &IndexInfo, conditions: &[Expr]) -> bool {
        if index.multi_valued && !self.asks_for_elements(source, index, conditions) {
            return false;
        }
        if index.condition.is_empty() {
            return true;
        }
        let Some(table) = self.sources[source].table() else {
            return false;
        };
        let owner = Owner::Index(&index.name.original);
        let Ok(made) = TableExpr::new(&table.info.columns, &index.condition, owner) else {
            return false;
        };
        let mut needed = Vec::new();
        split_and(made.expr, &mut needed);
        needed.iter().all(|needed| {
            conditions
                .iter()
                .any(|given| implies(self, source, given, needed))
        })
    }
}

/// Is `needed`, over the table's columns, true wherever `given` is?
fn implies(block: &Block, source: usize, given: &Expr, needed: &Expr) -> bool {
    if is_same(block, source, needed, given) {
        return true;
    }
    // NULL compares to nothing.
    let has_value = matches!(needed.op, Op::IsNull { negated: true })
        && matches!(
            given.op,
            Op::Compare(CmpOp::Eq | CmpOp::Lt | CmpOp::Le | CmpOp::Gt | CmpOp::Ge, _)
                | Op::CompareInt(CmpOp::Eq | CmpOp::Lt | CmpOp::Le | CmpOp::Gt | CmpOp::Ge)
        );
    has_value
        && given.args.iter().any(|arg| {
            is_same_column(block, source, &needed.args[0], arg)
                || is_same(block, source, &needed.args[0], arg)
        })
}

pub(super) fn is_indexed(table: &TableInfo, column: &ColumnInfo) -> bool {
    column.is_generated()
        && table.indexes.iter().any(|index| {
            let mut parts = index.columns.iter();
            index.state == SchemaState::Public && parts.any(|part| part.offset == column.offset)
        })
}

/// Has the column every value of the expression as it is?
fn holds(column: &ColumnInfo, expr: &Expr) -> bool {
    let (to, from) = (&column.field_type, expr.field_type());
    let same_kind = to.tp == from.tp || (to.is_string() && from.is_string() && !to.is_blob());
    same_kind
        && to.is_unsigned() == from.is_unsigned()
        && to.decimal == from.decimal
        && to.collation.name() == from.collation.name()
        && (!to.is_string() || to.flen >= from.flen)
}

fn in_condition(block: &mut Block, source: usize, indexed: &Indexed, condition: &mut Expr) {
    match condition.op {
        Op::And | Op::Or | Op::Not => {
            let args = condition.args.iter_mut();
            args.for_each(|arg| in_condition(block, source, indexed, arg));
        }
        Op::Compare(..)
        | Op::CompareInt(_)
        | Op::Between { .. }
        | Op::In { .. }
        | Op::Like { .. }
        | Op::IsNull { .. } => {
            let args = condition.args.iter_mut();
            args.for_each(|arg| replace(block, source, indexed, arg));
        }
        _ => {}
    }
}

fn replace(block: &mut Block, source: usize, indexed: &Indexed, expr: &mut Expr) {
    if !expr.args.is_empty() && is_same(block, source, &indexed.expr, expr) {
        let ty = expr.field_type().clone();
        let slot = block.slot(source, indexed.column);
        *expr = Expr::column(slot, ty, &expr.to_string()).with_coercibility(expr.coercibility());
    }
}

/// A cast has the collation that is said behind it, or else the session's: which of them is of no account.
fn past_collate(expr: &Expr) -> &Expr {
    match (&expr.op, &expr.args[..]) {
        (Op::Collate, [cast]) if matches!(cast.op, Op::Cast { .. }) => cast,
        _ => expr,
    }
}

/// Is it the same computation? Literals are of the session's collation, which matters where it decides the result's alone.
pub(super) fn is_same(block: &Block, source: usize, indexed: &Expr, expr: &Expr) -> bool {
    let types = (indexed.field_type(), expr.field_type());
    let (indexed, expr) = (past_collate(indexed), past_collate(expr));
    match (&indexed.op, &expr.op) {
        (Op::Column { .. }, _) => {
            is_same_column(block, source, indexed, expr)
                && (block.in_utc || types.1.tp != TypeCode::Timestamp)
        }
        (a, b)
            if a == b
                && expr.ignores_time_zone()
                && is_same_column(block, source, &indexed.args[0], &expr.args[0]) =>
        {
            true
        }
        (Op::Const { value: a, .. }, Op::Const { value: b, .. }) => a == b,
        _ if expr.goes_by_settings() => false,
        (a, b) => {
            let args = indexed.args.iter().zip(&expr.args);
            a == b
                && indexed.args.len() == expr.args.len()
                && types.0 == types.1
                && args.into_iter().all(|(a, b)| is_same(block, source, a, b))
        }
    }
}

fn is_same_column(block: &Block, source: usize, indexed: &Expr, expr: &Expr) -> bool {
    matches!((&indexed.op, &expr.op), (Op::Column { slot: column, .. }, Op::Column { slot, .. })
        if block.owner(*slot) == Some((source, *column)))
}

pub(super) fn is_utc(zone: &TimeZone) -> bool {
    let epoch = jiff::Timestamp::UNIX_EPOCH;
    zone.to_offset(epoch).is_zero() && zone.following(epoch).next().is_none()
}
