//! Adaptive decorrelation of subqueries that are correlated through equality on a key.
//!
//! Running such a subquery for one outer row is cheap. Materializing its rows for all keys is expensive, but
//! makes every later lookup nearly free. The subquery therefore runs per row until the accumulated cost
//! equals the cost of materializing it. The total is never more than twice the cost of the better strategy.
//!
//! The module also evaluates IN subqueries lazily: their rows are stored by key, and their final filter is
//! evaluated only for the values that are looked up.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use ahash::AHashMap;
use ilmenite_plan::{CorrelationKey, DecorrelatedPlan, EvalRequirements, Node};
use ilmenite_types::Datum;
use tokio::sync::OnceCell;

use super::runtime::{MemoryGuard, Runtime, collect, holds, holds_now};
use crate::result::Row;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op, append_group_key};

/// The execution state of one subquery that is correlated with its outer query by equality predicates.
#[derive(Default)]
pub(crate) struct DecorrelatedSubquery {
    runs: AtomicU64,
    /// The materialized rows, or `None` inside the cell if materialization failed.
    rows: OnceCell<Option<KeyedRows>>,
}

struct KeyedRows {
    rows: Vec<Row>,
    by_key: AHashMap<Vec<u8>, Vec<u32>>,
    _memory: MemoryGuard,
}

/// The result of looking up an outer row in the materialized subquery.
pub(crate) enum SubqueryLookup {
    Rows(Vec<Row>),
    /// No subquery row matches the outer row, so the result is that of the subquery's aggregates over an
    /// empty input. That result is the same for all such outer rows.
    OfNothing,
    Unknown,
}

impl DecorrelatedSubquery {
    pub(crate) async fn answer(
        &self,
        plan: &DecorrelatedPlan,
        outer: &[Datum],
        most: usize,
        rt: &Runtime<'_>,
    ) -> Result<SubqueryLookup> {
        // Reading the whole subquery would lock rows that no outer row asks for.
        if self.runs.fetch_add(1, Ordering::Relaxed) < plan.break_even_runs
            || rt.locks_within(&plan.plan.root)
        {
            return Ok(SubqueryLookup::Unknown);
        }
        let rows = self.rows.get_or_init(|| async {
            // Abandon materialization if memory runs out or any subquery row raises an error or a warning.
            // That row may match no outer row, in which case the client must not see its error or warning.
            let warnings = &rt.eval.warnings;
            let before = warnings.mark();
            let rows = KeyedRows::of(&plan.plan.root, &plan.keys, rt).await.ok();
            if warnings.count() == before.1 {
                return rows;
            }
            warnings.back_to(&before);
            None
        });
        match rows.await {
            Some(rows) => rows.answer(plan, outer, most, rt),
            None => Ok(SubqueryLookup::Unknown),
        }
    }
}

/// The state of a lazily evaluated IN subquery (see `SubqueryResultMode::OnDemand`), whose final filter runs
/// only on rows that equal a probed value. The filter is evaluated at most once per row, so this never costs
/// much more than evaluating the whole subquery.
#[derive(Default)]
pub(crate) struct LazyInSubquery {
    /// The unfiltered rows and cached results, or `None` inside the cell if materialization failed.
    kept: OnceCell<Option<(KeyedRows, MembershipCache)>>,
}

/// Whether each probed value is in the subquery's result, cached at the index of the first subquery row with
/// that value.
type MembershipCache = Vec<OnceLock<bool>>;

impl LazyInSubquery {
    /// Tests whether the single value in `outer` is in the result of the subquery with ID `whole`. Returns
    /// `outer` as the only row if it is, and no rows otherwise.
    pub(crate) async fn rows(
        &self,
        whole: usize,
        key: &CorrelationKey,
        outer: &[Datum],
        rt: &Runtime<'_>,
    ) -> Result<Vec<Row>> {
        let answer = |is_member: bool| Vec::from_iter(is_member.then(|| outer.to_vec()));
        if outer[0] == Datum::Null {
            return Ok(Vec::new());
        }
        let last = rt.subqueries.plan(whole)?.plan.last_filter();
        let (input, conditions, _) =
            last.ok_or_else(|| Error::bug("a lazily evaluated IN subquery has no filter"))?;
        let kept = self.kept.get_or_init(|| async {
            // The error of a lock request must not be discarded.
            if rt.locks_within(input) {
                return None;
            }
            let rows = KeyedRows::of(input, std::slice::from_ref(key), rt).await.ok();
            rows.map(|rows| {
                let known = vec![OnceLock::new(); rows.rows.len()];
                (rows, known)
            })
        });
        let Some((kept, known)) = kept.await else {
            // Materializing the unfiltered rows failed, so evaluate the whole subquery with its filter, which
            // needs less memory. If the failure was not caused by lack of memory, this evaluation raises the
            // error again.
            let members = rt.subqueries.members(rt, whole).await?;
            return Ok(answer(members.has(outer, &rt.eval)? == Some(true)));
        };
        let mut value = Vec::new();
        append_group_key(&outer[0], &key.comparer, &rt.eval, &mut value)?;
        let Some(found) = kept.by_key.get(&value) else {
            return Ok(Vec::new());
        };
        let known = &known[found[0] as usize];
        if let Some(is_member) = known.get() {
            return Ok(answer(*is_member));
        }
        let (needs, mut is_member) = (EvalRequirements::of(conditions), false);
        for (tried, at) in found.iter().enumerate() {
            rt.env.statement.turn_at(tried).await?;
            is_member = holds(conditions, &needs, &kept.rows[*at as usize], rt).await?;
            if is_member {
                break;
            }
        }
        Ok(answer(*known.get_or_init(|| is_member)))
    }
}

impl KeyedRows {
    async fn of(root: &Node, keys: &[CorrelationKey], rt: &Runtime<'_>) -> Result<KeyedRows> {
        let (rows, mut memory) = collect(root, rt, usize::MAX).await?;
        let mut by_key: AHashMap<Vec<u8>, Vec<u32>> = AHashMap::new();
        let mut key = Vec::new();
        'rows: for (at, row) in rows.iter().enumerate() {
            rt.env.statement.turn_at(at).await?;
            key.clear();
            for part in keys {
                if row[part.at] == Datum::Null {
                    continue 'rows;
                }
                append_group_key(&row[part.at], &part.comparer, &rt.eval, &mut key)?;
            }
            match by_key.get_mut(&key) {
                Some(found) => found.push(at as u32),
                None => {
                    memory.grow(key.len() as u64 + 64)?;
                    by_key.insert(key.clone(), vec![at as u32]);
                }
            }
        }
        Ok(KeyedRows {
            rows,
            by_key,
            _memory: memory,
        })
    }

    fn answer(
        &self,
        plan: &DecorrelatedPlan,
        outer: &[Datum],
        most: usize,
        rt: &Runtime<'_>,
    ) -> Result<SubqueryLookup> {
        let nothing = || match plan.groups_all {
            true => SubqueryLookup::OfNothing,
            false => SubqueryLookup::Rows(Vec::new()),
        };
        let computes = |expr: &Expr| !matches!(expr.op, Op::Outer { .. });
        let around = if !plan.conditions.is_empty() || plan.keys.iter().any(|part| computes(&part.outer)) {
            Some(rt.eval.with_outer(outer))
        } else {
            None
        };
        let eval = around.as_ref().unwrap_or(&rt.eval);
        let mut key = Vec::new();
        for part in &plan.keys {
            let value = match &part.outer.op {
                Op::Outer { slot, .. } => outer[*slot].clone(),
                _ => part.outer.eval(&[], eval)?,
            };
            if value == Datum::Null {
                return Ok(nothing());
            }
            append_group_key(&value, &part.comparer, eval, &mut key)?;
        }
        let Some(found) = self.by_key.get(&key) else {
            return Ok(nothing());
        };
        let mut rows = Vec::with_capacity(found.len().min(most));
        for at in found {
            if rows.len() == most {
                break;
            }
            let row = &self.rows[*at as usize];
            if plan.conditions.is_empty() || holds_now(&plan.conditions, row, eval)? {
                rows.push(row[..plan.width].to_vec());
            }
        }
        Ok(SubqueryLookup::Rows(rows))
    }
}

/// The cached result of a subquery's aggregates over an empty input.
pub(crate) type EmptyAggregateCache = OnceCell<Arc<Vec<Row>>>;
