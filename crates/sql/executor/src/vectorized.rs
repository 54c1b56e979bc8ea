//! Vectorized, parallel execution of plan fragments that read many rows.
//!
//! 1. `eligibility` selects the fragments: scans with their filters, hash joins, index joins,
//!    aggregations and projections.
//! 2. `pipeline_builder` turns a fragment into a pipeline, which is a source followed by steps. The source is
//!    a table (`scan`) or materialized rows (`materialize`). It is split into units of work called *morsels*,
//!    which the workers take in order. The steps include `join`, `lookup` and `semi_join`. A `runtime_filter`
//!    is pushed in the opposite direction, from a join down to its source.
//! 3. `stream` runs the pipeline and delivers the output of each morsel (through the queues of
//!    `output_queue`) *in morsel order*, so the result does not depend on the number of workers.
//! 4. `groups` aggregates each morsel and merges the partial results in that order, so even floating-point
//!    sums are reproducible.
//!
//! `adaptive_join` chooses between index lookups and a table scan after it has materialized the left rows.
//!
//! Short statements, and statements whose transaction has uncommitted writes, run row by row. Operators that
//! are not eligible also run row by row, on top of the vectorized fragments. When memory is insufficient,
//! execution falls back to the row-based operators, which can spill to disk.

mod adaptive_join;
mod column_pruning;
mod eligibility;
mod groups;
mod join;
mod lookup;
mod materialize;
mod output_queue;
mod pipeline_builder;
mod runtime_filter;
mod scan;
mod semi_join;
mod stream;

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_expr::vectorized::Batch;
use ilmenite_plan::Node;

use super::runtime::{BATCH_ROWS, Executor, Runtime};
use crate::build::build_rows;
use crate::result::Row;
use stream::Stream;

/// Builds a vectorized executor for `node`, or returns `None` if the node is not eligible.
pub(crate) fn build(node: &Node) -> Option<Box<dyn Executor + '_>> {
    let read_rows = eligibility::rows_read(node)?;
    Some(Box::new(VectorizedExecutor {
        node,
        read_rows,
        state: State::New,
        wanted: None,
    }))
}

/// Presents a vectorized plan fragment as a row-based operator.
struct VectorizedExecutor<'p> {
    node: &'p Node,
    read_rows: f64,
    state: State<'p>,
    wanted: Option<usize>,
}

enum State<'p> {
    New,
    ByRow(Box<dyn Executor + 'p>),
    /// The running stream, its current batch, and the number of rows already returned from that batch.
    Running(Stream, Batch, usize),
}

/// Starts the pipeline and waits for its first batch.
async fn start(node: &Node, rt: &Runtime<'_>) -> Result<(Stream, Batch)> {
    let mut stream = pipeline_builder::stream(node, rt).await?;
    let first = stream.next_batch(rt).await?;
    Ok((stream, first.unwrap_or_default()))
}

impl VectorizedExecutor<'_> {
    /// Returns whether to run the plan fragment row by row instead of vectorized. That is the case if it
    /// reads too few rows to justify switching to the threads for long-running statements, or if the
    /// transaction has uncommitted writes, which vectorized execution cannot see, or if it takes locks.
    fn is_better_by_row(&self, rt: &Runtime<'_>) -> bool {
        let has_written = rt.view.shared.is_some() || rt.view.txn.is_some_and(|txn| !txn.is_read_only());
        let are_few = |rows: f64| rows < rt.env.settings.columns_min_rows as f64;
        // A cached plan has only a generic estimate for `id BETWEEN ? AND ?`, so estimate again with the
        // actual values.
        let by_values = || {
            let scan = eligibility::only_scan(self.node)?;
            Some(eligibility::cost_rows(scan, scan.rows_in_ranges(&rt.eval)?))
        };
        has_written
            || rt.locks_within(self.node)
            || are_few(self.read_rows)
            || by_values().is_some_and(are_few)
    }
}

#[boxed_async]
impl Executor for VectorizedExecutor<'_> {
    fn want(&mut self, rows: usize) {
        self.wanted = Some(rows);
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        if let State::New = self.state {
            self.state = if self.is_better_by_row(rt) {
                State::ByRow(build_rows(self.node)?)
            } else {
                let warned = rt.eval.warnings.mark();
                match materialize::unless_too_large(start(self.node, rt).await, rt)? {
                    Some((stream, first)) => State::Running(stream, first, 0),
                    None => {
                        materialize::retract_warnings(&warned, rt);
                        State::ByRow(build_rows(self.node)?)
                    }
                }
            };
        }
        match &mut self.state {
            State::New => Ok(false),
            State::ByRow(rows) => {
                self.wanted.into_iter().for_each(|wanted| rows.want(wanted));
                rows.next(rt, out).await
            }
            State::Running(stream, batch, gone) => {
                if *gone == batch.rows {
                    *gone = 0;
                    // After the stream has ended, this yields an empty batch on every call.
                    *batch = stream.next_batch(rt).await?.unwrap_or_default();
                }
                let end = batch.rows.min(*gone + BATCH_ROWS);
                out.extend((*gone..end).map(|at| batch.row(at)));
                *gone = end;
                Ok(!out.is_empty())
            }
        }
    }
}
