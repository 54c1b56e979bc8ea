//! The rows of a subquery of IN, gathered in a hash table; for a semi join in a file, if they are too many for that.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, SubqueryId};
use ilmenite_planner::{Node, SemiJoin, Wanted};

use super::runs::Run;
use super::{MemoryGuard, Runtime, SubqueryRunner, build, detach, row_bytes};
use crate::cte::KeptRows;
use crate::members::Members;
use crate::spill::SpillWriter;

impl SubqueryRunner<'_> {
    /// Of a subquery of IN that reads nothing of the rows around it.
    pub(crate) async fn members(&self, rt: &Runtime<'_>, id: usize) -> Result<Arc<Members>> {
        let id = SubqueryId(id);
        self.prepare(rt, &[id], &[]).await?;
        self.ready(id)?;
        self.rows
            .members(id)
            .ok_or_else(|| Error::bug("a semi join without members"))
    }

    /// `members`, or `None`: they do not fit, and are [`kept`](Self::kept) like the rows of a CTE, some of them more than once.
    pub(crate) async fn members_that_fit(
        &self,
        rt: &Runtime<'_>,
        join: &SemiJoin,
    ) -> Result<Option<Arc<Members>>> {
        let (id, plan) = (join.subquery, self.plan(join.subquery)?);
        if self.kept[id].initialized() {
            return Ok(None);
        }
        // A row that is NULL in part may equal one of any part.
        let may_be_parted = !plan.volatile && (!join.negated || join.left.len() == 1);
        let has_run = self.caches.lock()[id].runs.values().any(|run| run.rows.is_ok());
        if let (Wanted::Members(comparers), true) = (&plan.wanted, may_be_parted && !has_run) {
            let (run, rest) = members(&plan.plan.root, comparers, true, rt).await?;
            if let Some(mut file) = rest {
                let first = run.rows.clone()?;
                for (at, row) in first.iter().enumerate() {
                    rt.env.statement.turn_at(at).await?;
                    file.write(row)?;
                }
                self.keep(id, KeptRows::File(file.keep()?))?;
                return Ok(None);
            }
            self.caches.lock()[id].keep(Vec::new(), run);
        }
        self.members(rt, id).await.map(Some)
    }
}

/// Runs the node to its end. `may_spill`: once memory is refused, rows that are not among the members yet go to the file.
pub(super) async fn members(
    node: &Node,
    comparers: &[Comparer],
    may_spill: bool,
    rt: &Runtime<'_>,
) -> Result<(Run, Option<SpillWriter>)> {
    let (mut executor, mut batch, mut memory) = (build(node)?, Vec::new(), MemoryGuard::new(rt));
    let mut members = Members::new(comparers);
    let mut rest: Option<SpillWriter> = None;
    while executor.next(rt, &mut batch).await? {
        rt.env.statement.turn().await?;
        for row in batch.drain(..) {
            if let Some(file) = &mut rest {
                if !members.keeps(&row, &rt.eval)? {
                    file.write(&row)?;
                }
            } else if let Some(kept) = members.add(row, &rt.eval)? {
                detach(kept);
                // Its key takes as much again.
                let bytes = 2 * row_bytes(kept);
                if !may_spill {
                    memory.grow(bytes)?;
                } else if !memory.take(bytes) {
                    rest = Some(SpillWriter::new(rt.env.spill_dir)?);
                }
            }
        }
    }
    let run = Run {
        rows: Ok(members.rows.clone()),
        members: Some(Arc::new(members)),
        memory: Some(Arc::new(memory)),
        warnings: None,
    };
    Ok((run, rest))
}
