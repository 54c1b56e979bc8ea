//! Recursive CTEs. Runs the anchor query, then repeats the recursive member on the previous iteration's rows.

use std::sync::Arc;

use ahash::AHashSet;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_plan::RecursiveCtePlan;

use super::basic_operators::group_key;
use super::cte::{MaterializedRowReader, MaterializedRows, RowMaterializer};
use super::runtime::{Executor, MemoryGuard, Runtime};
use crate::build::build;
use crate::result::Row;

pub(crate) struct RecursiveExecutor<'p> {
    node: &'p RecursiveCtePlan,
    current: Box<dyn Executor + 'p>,
    steps: u64,
    /// The rows that the current iteration has produced, if any.
    given: Option<RowMaterializer>,
    /// The working table: the previous iteration's rows, which the current iteration reads.
    working: Option<Arc<MaterializedRows>>,
    /// The keys of the rows already emitted, for UNION DISTINCT.
    seen: AHashSet<Vec<u8>>,
    seen_memory: Option<MemoryGuard>,
}

impl<'p> RecursiveExecutor<'p> {
    pub(crate) fn new(node: &'p RecursiveCtePlan) -> Result<Self> {
        Ok(RecursiveExecutor {
            node,
            current: build(&node.seeds)?,
            steps: 0,
            given: None,
            working: None,
            seen: AHashSet::new(),
            seen_memory: None,
        })
    }

    /// Starts the next iteration on the previous iteration's rows. Returns `false` if there were none.
    fn step(&mut self, rt: &Runtime<'_>) -> Result<bool> {
        let Some(given) = self.given.take() else {
            return Ok(false);
        };
        self.steps += 1;
        if self.steps > rt.env.settings.cte_max_recursion_depth {
            return Err(Error::cte_without_end(self.steps));
        }
        let rows = Arc::new(given.finish()?);
        rt.subqueries.set_working(self.node.subquery, &rows);
        self.working = Some(rows);
        self.current = build(&self.node.step)?;
        Ok(true)
    }

    /// Removes the rows that were already emitted, if the CTE uses UNION DISTINCT.
    fn only_new(&mut self, rows: &mut Vec<Row>, rt: &Runtime<'_>) -> Result<()> {
        let Some(keys) = &self.node.distinct else {
            return Ok(());
        };
        let memory = self.seen_memory.get_or_insert_with(|| MemoryGuard::new(rt));
        let mut new = Vec::with_capacity(rows.len());
        for row in rows.drain(..) {
            let key = group_key(&row, keys, &rt.eval)?;
            let bytes = key.len() as u64 + 48;
            if self.seen.insert(key) {
                memory.grow(bytes)?;
                new.push(row);
            }
        }
        *rows = new;
        Ok(())
    }
}

#[boxed_async]
impl Executor for RecursiveExecutor<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        // As in MySQL, the rows are stored, so strict mode rejects a value that is invalid or does not fit.
        let rt = &Runtime {
            eval: rt.eval.for_stored_result(),
            ..*rt
        };
        loop {
            rt.env.statement.turn().await?;
            if !self.current.next(rt, out).await? {
                if !self.step(rt)? {
                    out.clear();
                    return Ok(false);
                }
                continue;
            }
            self.only_new(out, rt)?;
            if !out.is_empty() {
                let given = self.given.get_or_insert_with(|| RowMaterializer::new(rt));
                given.keep(out.clone(), rt).await?;
                return Ok(true);
            }
        }
    }
}

/// Scans the working table, for a recursive CTE's reference to itself.
pub(crate) struct WorkingTableScan {
    subquery: usize,
    reader: MaterializedRowReader,
}

impl WorkingTableScan {
    pub(crate) fn new(subquery: usize) -> Self {
        let reader = MaterializedRowReader::default();
        WorkingTableScan { subquery, reader }
    }
}

#[boxed_async]
impl Executor for WorkingTableScan {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        let kept = rt.subqueries.working(self.subquery)?;
        self.reader.next(&kept, rt, out).await
    }
}
