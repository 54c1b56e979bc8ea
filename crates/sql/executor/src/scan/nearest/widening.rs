//! Repeats a join of a vector search with ever more of the nearest rows, until enough of them pass the join.

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_plan::{Limit, Node};

use crate::basic_operators::limit_values;
use crate::build::build;
use crate::result::Row;
use crate::runtime::{Executor, MemoryGuard, Runtime, Widening, row_bytes};

const GROWTH: usize = 4;

/// The input of a top-N sort for which `Node::has_joined_search` holds.
pub(crate) struct WideningExecutor<'p> {
    input: &'p Node,
    limit: &'p Limit,
    /// The run that has given enough rows.
    chosen: Option<(Box<dyn Executor + 'p>, Widening)>,
}

impl<'p> WideningExecutor<'p> {
    pub(crate) fn new(input: &'p Node, limit: &'p Limit) -> Self {
        WideningExecutor {
            input,
            limit,
            chosen: None,
        }
    }
}

fn with_widening<'r>(rt: &Runtime<'r>, widening: &'r Widening) -> Runtime<'r> {
    Runtime {
        eval: rt.eval.clone(),
        widening: Some(widening),
        ..*rt
    }
}

#[boxed_async]
impl Executor for WideningExecutor<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        if let Some((run, widening)) = &mut self.chosen {
            return run.next(&with_widening(rt, widening), out).await;
        }
        let (count, offset) = limit_values(self.limit, &rt.eval)?;
        let (wanted, mut batch) = (count.saturating_add(offset).max(1) as usize, Vec::new());
        let (mut rows, warnings) = (wanted, rt.eval.warnings.mark());
        loop {
            let widening = Widening::new(rows);
            let (mut run, mut memory) = (build(self.input)?, MemoryGuard::new(rt));
            let has_more_rows = || widening.has_more_rows();
            out.clear();
            // The rows of an exact scan need not be counted, because it cannot be widened.
            let mut has_ended = false;
            while !has_ended && out.len() < wanted && (out.is_empty() || has_more_rows()) {
                has_ended = !run.next(&with_widening(rt, &widening), &mut batch).await?;
                if !has_ended {
                    memory.grow(batch.iter().map(|row| row_bytes(row)).sum())?;
                    out.append(&mut batch);
                }
            }
            if !has_ended || !has_more_rows() {
                let rest: Box<dyn Executor> = if has_ended {
                    Box::new(crate::basic_operators::Empty)
                } else {
                    run
                };
                self.chosen = Some((rest, widening));
                return Ok(!out.is_empty());
            }
            rt.eval.warnings.back_to(&warnings);
            rows = rows.saturating_mul(GROWTH);
        }
    }
}
