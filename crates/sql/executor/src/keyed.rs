//! Correlated subqueries whose rows are found by a key. Each run by itself costs a little; all their rows at once cost much, and
//! then nearly nothing. So they are run by row until that has cost as much as all at once would: whatever comes, it never costs
//! more than twice the better of both.
//!
//! Likewise by a key are kept the rows of a subquery of IN whose last conditions are decided on demand.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use ahash::AHashMap;
use ilmenite_planner::{KeyOfRows, KeyedPlan, Needs, Node};
use ilmenite_types::Datum;
use tokio::sync::OnceCell;

use super::runtime::{MemoryGuard, Runtime, collect, holds, holds_now};
use crate::result::Row;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op, append_group_key};

/// One such subquery.
#[derive(Default)]
pub(crate) struct Keyed {
    runs: AtomicU64,
    /// `None`: they cannot be had at once.
    rows: OnceCell<Option<KeyedRows>>,
}

struct KeyedRows {
    rows: Vec<Row>,
    by_key: AHashMap<Vec<u8>, Vec<u32>>,
    _memory: MemoryGuard,
}

/// What is known of the rows for an outer row.
pub(crate) enum Answer {
    Rows(Vec<Row>),
    /// That of aggregates over no rows, the same each time.
    OfNothing,
    Unknown,
}

impl Keyed {
    pub(crate) async fn answer(
        &self,
        plan: &KeyedPlan,
        outer: &[Datum],
        most: usize,
        rt: &Runtime<'_>,
    ) -> Result<Answer> {
        if self.runs.fetch_add(1, Ordering::Relaxed) < plan.worth_after {
            return Ok(Answer::Unknown);
        }
        let rows = self.rows.get_or_init(|| async {
            // Too many for the memory there is, or an error or a warning that only some of them give: who asks for none of
            // those is to see neither.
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
            None => Ok(Answer::Unknown),
        }
    }
}

/// See `Wanted::OnDemand`. No row is held against the conditions twice, so it never costs much more than all members would.
#[derive(Default)]
pub(crate) struct OnDemand {
    /// `None`: they cannot be kept.
    kept: OnceCell<Option<(KeyedRows, Decided)>>,
}

/// Whether a value is a member, at the first row that has it.
type Decided = Vec<OnceLock<bool>>;

impl OnDemand {
    /// The outer row, which is one value, if that is a member of the subquery `whole`.
    pub(crate) async fn rows(
        &self,
        whole: usize,
        key: &KeyOfRows,
        outer: &[Datum],
        rt: &Runtime<'_>,
    ) -> Result<Vec<Row>> {
        let answer = |is_member: bool| Vec::from_iter(is_member.then(|| outer.to_vec()));
        if outer[0] == Datum::Null {
            return Ok(Vec::new());
        }
        let last = rt.subqueries.plan(whole)?.plan.last_filter();
        let (input, conditions, _) = last.ok_or_else(|| Error::bug("no conditions to decide on demand"))?;
        let kept = self.kept.get_or_init(|| async {
            let rows = KeyedRows::of(input, std::slice::from_ref(key), rt).await.ok();
            rows.map(|rows| {
                let known = vec![OnceLock::new(); rows.rows.len()];
                (rows, known)
            })
        });
        let Some((kept, known)) = kept.await else {
            // The members alone take less memory; any other error comes again.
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
        let (needs, mut is_member) = (Needs::of(conditions), false);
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
    async fn of(root: &Node, keys: &[KeyOfRows], rt: &Runtime<'_>) -> Result<KeyedRows> {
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

    fn answer(&self, plan: &KeyedPlan, outer: &[Datum], most: usize, rt: &Runtime<'_>) -> Result<Answer> {
        let nothing = || match plan.groups_all {
            true => Answer::OfNothing,
            false => Answer::Rows(Vec::new()),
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
        Ok(Answer::Rows(rows))
    }
}

/// The rows of aggregates over nothing, once somebody has computed them.
pub(crate) type OfNothing = OnceCell<Arc<Vec<Row>>>;
