//! Vectorized semi-join for `left [NOT] IN (subquery)`.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::vectorized::Batch;
use ilmenite_expr::{EvalContext, Expr};
use ilmenite_plan::SemiJoin;
use ilmenite_types::Datum;

use super::scan::all;
use crate::runtime::Runtime;
use crate::value_set::SubqueryValueSet;

pub(super) struct SemiStep {
    left: Vec<Expr>,

    negated: bool,
    members: Arc<SubqueryValueSet>,
}

impl SemiStep {
    pub(super) async fn new(join: &SemiJoin, rt: &Runtime<'_>) -> Result<SemiStep> {
        let members = rt.subqueries.members_that_fit(rt, join).await?;
        // If the subquery's rows do not fit in memory, an out-of-memory error makes execution fall back to
        // the row-based semi-join, which reads the spilled rows from disk.
        let too_many = || Error::query_memory_exceeded(rt.env.settings.connection_id);
        Ok(SemiStep {
            left: join.left.clone(),

            negated: join.negated,
            members: members.ok_or_else(too_many)?,
        })
    }

    pub(super) fn apply(&self, batch: Batch, eval: &EvalContext) -> Result<Batch> {
        let rows = all(batch.rows);
        let columns = self.left.iter().map(|left| left.eval_column(&batch, &rows, eval));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let mut kept = Vec::new();
        let mut left = Vec::with_capacity(columns.len());
        for row in rows {
            left.clear();
            left.extend(columns.iter().map(|column| column.datum(row as usize)));
            let left: &[Datum] = &left;
            if self.members.has(left, eval)? == Some(!self.negated) {
                kept.push(row);
            }
        }
        Ok(batch.take(&kept))
    }
}
