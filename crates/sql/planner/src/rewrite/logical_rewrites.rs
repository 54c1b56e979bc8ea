//! Logical rewrites that reduce the data a SELECT reads: predicate pushdown from the outer query and from
//! HAVING, derived table merging, and outer join elimination.

use ilmenite_expr::{Expr, Op};
use ilmenite_types::FieldType;

use crate::binder::Binder;
use crate::condition::relevance::sole_relevance;
use crate::condition::{keeps_groups, over_columns};
use crate::optimizer_switch::Optimization;
use crate::select::clauses::BoundSelect;

impl Binder<'_> {
    /// Applies the logical rewrites to `clauses`. `asked` holds the outer query's predicates on the result
    /// columns.
    pub(crate) fn narrow(&mut self, level: usize, clauses: &mut BoundSelect, asked: &[Expr]) {
        let Some(mut tree) = clauses.tree.take() else {
            return;
        };
        if !self.blocks[level].rollup && self.env.may(Optimization::DerivedPushdown) {
            let pushed: Vec<Expr> = asked
                .iter()
                .filter_map(|condition| of_rows_read(clauses, condition))
                .collect();
            clauses.conditions.extend(pushed);
            // Push down the HAVING predicates that reference only grouping keys.
            let key = |_, column: &Expr| clauses.keys.contains(column).then(|| column.clone());
            let of_keys = clauses
                .having
                .iter()
                .filter(|having| !clauses.keys.is_empty() && keeps_groups(having) && !having.is_volatile());
            clauses
                .conditions
                .extend(of_keys.filter_map(|having| over_columns(having, &key)));
            // `SELECT MATCH … AS score … HAVING score > 0` is a common way to write a search only once.
            if !clauses.grouped {
                let of_relevance = clauses
                    .having
                    .extract_if(.., |having| sole_relevance(having).is_some());
                clauses.conditions.extend(of_relevance);
            }
        }
        if self.env.may(Optimization::DerivedMerge) {
            self.blocks[level].merge_derived(&mut tree, &mut clauses.conditions);
        }
        if self.blocks[level].outer_joins
            && self.env.may(Optimization::TableElimination)
            && clauses.windows.is_empty()
            && !self.is_lateral(level, &tree)
        {
            let calls = self.blocks[level].aggregates.iter();
            let exprs = calls
                .flat_map(|call| call.args.iter().chain(call.order_by.iter().map(|(expr, _)| expr)))
                .chain(clauses.items.iter().map(|item| &item.expr))
                .chain(clauses.order.iter().map(|(expr, _)| expr))
                .chain(&clauses.conditions)
                .chain(&clauses.keys)
                .chain(&clauses.having);
            let read = exprs.fold(0, |read, expr| read | self.sources_of(level, expr));
            self.drop_unused(level, &mut tree, read);
        }
        clauses.tree = Some(tree);
    }
}

/// Rewrites a predicate on the result columns as a WHERE predicate. Returns `None` unless it accepts or
/// rejects each group and each window partition as a whole.
fn of_rows_read(clauses: &BoundSelect, condition: &Expr) -> Option<Expr> {
    if !clauses.one_by_one() && !keeps_groups(condition) {
        return None;
    }
    over_columns(condition, &|at, column| {
        let selected = &clauses.items.get(at)?.expr;
        let fits = matches!(selected.op, Op::Column { .. } | Op::Relevance)
            && has_same_values(selected.field_type(), column.field_type())
            && (!clauses.grouped || clauses.keys.contains(selected))
            && clauses
                .windows
                .iter()
                .all(|call| call.partition.contains(selected));
        fits.then(|| selected.clone())
    })
}

/// Returns whether converting from `own` to `shown` leaves values unchanged. The types can differ because the
/// columns of a UNION branch are converted to a common type.
fn has_same_values(own: &FieldType, shown: &FieldType) -> bool {
    let is_plain_int =
        |ty: &FieldType| ty.is_integer() && !ty.flags.has(ilmenite_types::FieldFlags::ZEROFILL);
    own == shown
        || (is_plain_int(own) && is_plain_int(shown) && own.is_unsigned() == shown.is_unsigned())
        || (own.is_string() && shown.is_string() && own.collation == shown.collation)
        || (own.is_time() && own.tp == shown.tp && own.decimal.max(0) == shown.decimal.max(0))
}
