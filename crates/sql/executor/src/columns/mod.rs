//! Parts of plans that read much, run in columns and on all cores.
//!
//! `suits` says which parts: scans with what filters, joins by hash or by an index, groups and projects their rows. `open` makes a pipeline of
//! such a part: a source (`scan`: ranges of a table; or rows that are there already) whose pieces, the *morsels*, each worker
//! takes in turn, and the steps their rows go through (`join`, `lookup`, `semi`; a `runtime_filter` goes the other way, from a join to its source). `stream` runs it and hands over what each morsel gave (`parts`) *in
//! the order of the morsels*, so that the result does not depend on how many worked. `groups` are the groups of one morsel, or of
//! all: sums of doubles, too, come out the same each time. `by_key` chooses between lookups and a scan once the left rows are `kept`.
//!
//! Short statements, and those whose transaction has written, go row by row; so does all that `suits` leaves out, above parts
//! that run in columns. Where memory does not suffice the operators of rows take over, which go on on disk.

mod by_key;
mod groups;
mod join;
mod kept;
mod lookup;
mod needed;
mod open;
mod parts;
mod runtime_filter;
mod scan;
mod semi;
mod stream;
mod suits;

use async_trait::async_trait;
use ilmenite_error::Result;
use ilmenite_expr::columns::Batch;
use ilmenite_planner::Node;

use super::runtime::{BATCH_ROWS, Executor, Runtime, build_rows};
use crate::result::Row;
use stream::Stream;

/// Makes the executor of a node, if its part of the plan is one to run in columns.
pub(crate) fn build(node: &Node) -> Option<Box<dyn Executor + '_>> {
    let read_rows = suits::rows_read(node)?;
    Some(Box::new(Columns {
        node,
        read_rows,
        state: State::New,
    }))
}

/// A part of a plan as an operator of rows.
struct Columns<'p> {
    node: &'p Node,
    read_rows: f64,
    state: State<'p>,
}

enum State<'p> {
    New,
    ByRow(Box<dyn Executor + 'p>),
    /// And the batch at work, with how many of its rows are gone.
    Running(Stream, Batch, usize),
}

/// Begins, up to the first rows.
async fn start(node: &Node, rt: &Runtime<'_>) -> Result<(Stream, Batch)> {
    let mut stream = open::stream(node, rt).await?;
    let first = stream.next_batch(rt).await?;
    Ok((stream, first.unwrap_or_default()))
}

impl Columns<'_> {
    /// Columns cost a change of threads, to those of long statements; and they see nothing of what the transaction has written.
    fn is_better_by_row(&self, rt: &Runtime<'_>) -> bool {
        let has_written = rt.view.txn.is_some_and(|txn| !txn.is_read_only());
        let are_few = |rows: f64| rows < rt.env.settings.columns_min_rows as f64;
        // A plan that is kept has only guessed what `id BETWEEN ? AND ?` reads.
        let by_values = || {
            let scan = suits::only_scan(self.node)?;
            Some(suits::cost_rows(scan, scan.rows_in_ranges(&rt.eval)?))
        };
        has_written || are_few(self.read_rows) || by_values().is_some_and(are_few)
    }
}

#[async_trait]
impl Executor for Columns<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        if let State::New = self.state {
            self.state = if self.is_better_by_row(rt) {
                State::ByRow(build_rows(self.node)?)
            } else {
                let warned = rt.eval.warnings.mark();
                match kept::unless_too_large(start(self.node, rt).await, rt)? {
                    Some((stream, first)) => State::Running(stream, first, 0),
                    None => {
                        kept::take_back_warnings(&warned, rt);
                        State::ByRow(build_rows(self.node)?)
                    }
                }
            };
        }
        match &mut self.state {
            State::New => Ok(false),
            State::ByRow(rows) => rows.next(rt, out).await,
            State::Running(stream, batch, gone) => {
                if *gone == batch.rows {
                    *gone = 0;
                    // At the end an empty one, however often this is asked again.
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
