//! Queries that read much, and of which few rows are asked for: the subquery of an IN, and one in FROM behind an outer join. Each is
//! planned again for the values of one row, and runs for each.

use ilmenite_error::Result;
use ilmenite_expr::{CmpOp, Expr, Op, SubqueryId, SubqueryUse};
use ilmenite_types::{FieldType, TypeCode};

use super::method::{Sides, has_subquery};
use super::unit::Unit;
use crate::binder::{Binder, Origin, SourceKind};
use crate::condition::{equality, is_compared_as_itself, is_volatile};
use crate::from::FromTree;
use crate::guard::work;
use crate::{SubqueryPlan, Wanted, cost};

/// Runs must be thought so many times cheaper than the whole: there may be more rows than is thought.
const MARGIN: f64 = 4.0;

/// A column of a query's result, what it is compared with in the rows around, and how.
struct Tie {
    op: Op,
    column: Expr,
    value: Expr,
}

impl Binder<'_> {
    /// The subquery that gives the right side's rows for one of the left, if that is a query in FROM and runs cost less.
    pub(super) fn derived_by_row(
        &mut self,
        level: usize,
        sides: &Sides,
        right: &Unit,
    ) -> Result<Option<usize>> {
        let FromTree::Source(at) = right.tree else {
            return Ok(None);
        };
        let tie = |on: &Expr| {
            let (value, own) = equality(on, sides.left_set, right.sources, |side| {
                self.sources_of(level, side)
            })?;
            let Op::Column { slot, .. } = own.op else {
                return None;
            };
            let column = self.blocks[level].sources[at].column_at(slot)?;
            (!has_subquery(value) && !is_volatile(value)).then(|| Tie {
                op: on.op.clone(),
                column: Expr::column(column, own.field_type().clone(), ""),
                value: value.clone(),
            })
        };
        let ties: Vec<Tie> = sides.on.iter().filter_map(tie).collect();
        let SourceKind::Derived {
            plan: Some(plan),
            origin,
            ..
        } = &mut self.blocks[level].sources[at].kind
        else {
            return Ok(None);
        };
        let whole = work(&plan.root);
        // One that may read rows around it has other values under the numbers that these would get.
        let Some(mut taken) = origin.take_if(|origin| origin.around.is_none()) else {
            return Ok(None);
        };
        let subquery = self.for_each(&mut taken, ties, Wanted::All, (sides.left.rows, whole));
        if let SourceKind::Derived { origin, .. } = &mut self.blocks[level].sources[at].kind {
            *origin = Some(taken);
        }
        subquery
    }

    /// Within ANDs and ORs of WHERE it is all one whether `x IN (SELECT …)` is false or NULL: the rows that equal `x` decide it.
    /// `plain`: the conditions without subqueries.
    pub(super) fn members_by_row(
        &mut self,
        level: usize,
        condition: &mut Expr,
        plain: &[Expr],
    ) -> Result<()> {
        if matches!(condition.op, Op::And | Op::Or) {
            return condition
                .args
                .iter_mut()
                .try_for_each(|part| self.members_by_row(level, part, plain));
        }
        let (
            Op::Subquery {
                id,
                usage: SubqueryUse::In { negated: false },
                comparers,
                fixed,
                ..
            },
            [x],
        ) = (&mut condition.op, &condition.args[..])
        else {
            return Ok(());
        };
        let Some(Some(whole)) = self
            .subqueries
            .get(id.0)
            .filter(|_| self.origins.contains_key(&id.0))
        else {
            return Ok(());
        };
        let (op, column) = (
            Op::Compare(CmpOp::Eq, comparers[0].clone()),
            whole.plan.columns[0].value(0),
        );
        let (whole, tie) = (
            work(&whole.plan.root),
            Tie {
                op,
                column,
                value: x.clone(),
            },
        );
        let is_alike = is_compared_as_itself(&tie.condition(0), &tie.column)
            && is_compared_as_itself(&tie.condition(0), x);
        let Some(rows) = self.rows_that_ask(level, x, plain)?.filter(|_| is_alike) else {
            return Ok(());
        };
        let Some(mut origin) = self.origins.remove(&id.0) else {
            return Ok(());
        };
        // As a subquery, which it was, with nothing around it.
        let carrier = self.open_block(None);
        (self.blocks[carrier].carrier, origin.around) = (true, Some(carrier));
        let by_row = self.for_each(
            &mut origin,
            vec![tie],
            Wanted::Members(comparers.to_vec()),
            (rows, whole),
        )?;
        self.close_block()?;
        // Under another number: copies of the condition may stand elsewhere.
        if let Some(by_row) = by_row {
            (*id, *fixed) = (SubqueryId(by_row), false);
        }
        Ok(())
    }

    /// The query as a subquery for one row, where so many runs cost less than the whole.
    fn for_each(
        &mut self,
        origin: &mut Origin,
        ties: Vec<Tie>,
        wanted: Wanted,
        (runs, whole): (f64, f64),
    ) -> Result<Option<usize>> {
        let is_cheaper = |of_run: f64| MARGIN * runs * (cost::RUN + of_run) < whole;
        if ties.is_empty() || !is_cheaper(0.0) || self.keying.is_some() {
            return Ok(None);
        }
        let conditions = Vec::from_iter(ties.iter().enumerate().map(|(at, tie)| tie.condition(at)));
        let Some(plan) = self
            .plan_again(origin, &conditions)?
            .filter(|plan| is_cheaper(work(&plan.root)))
        else {
            return Ok(None);
        };
        self.subqueries.push(Some(SubqueryPlan {
            plan,
            outer: ties.into_iter().map(|tie| tie.value).collect(),
            keyed: None,
            wanted,
            volatile: false,
        }));
        Ok(Some(self.subqueries.len() - 1))
    }
}

impl Tie {
    /// Within the subquery, where the value is the so manieth of the row around.
    fn condition(&self, at: usize) -> Expr {
        let value = Expr::outer(at, self.value.field_type().clone(), &self.value.to_string());
        Expr::new(
            self.op.clone(),
            vec![self.column.clone(), value],
            FieldType::new(TypeCode::LongLong),
        )
    }
}
