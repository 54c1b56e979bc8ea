//! Vectorized CASE.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_kernel::context::EvalContext;
use ilmenite_types::Column;
use ilmenite_types::column::{ChunkRowIndex, NO_ROW};

use super::{Batch, BatchValues};
use crate::node::Expr;

impl Expr {
    /// Evaluates a CASE over a batch. Each branch is evaluated only for the rows that reach it.
    pub(super) fn case_columns<'a>(
        &'a self,
        batch: &Batch,
        rows: &[u32],
        ctx: &'a EvalContext,
    ) -> Result<BatchValues<'a>> {
        let mut pieces: Vec<Arc<Column>> = Vec::new();
        let mut places = vec![NO_ROW; rows.len()];
        let mut add = |result: &'a Expr, left: &[usize], places: &mut Vec<ChunkRowIndex>| -> Result<()> {
            if left.is_empty() {
                return Ok(());
            }
            let named: Vec<u32> = left.iter().map(|at| rows[*at]).collect();
            let piece = pieces.len() as u32;
            let values = result.values(batch, &named, ctx)?;
            let one = matches!(values, BatchValues::One(_));
            pieces.push(values.into_column(if one { 1 } else { named.len() }));
            for (nth, at) in left.iter().enumerate() {
                places[*at] = (piece, if one { 0 } else { nth as u32 });
            }
            Ok(())
        };
        let mut left: Vec<usize> = (0..rows.len()).collect();
        let (branches, otherwise) = self.args.as_chunks::<2>();
        for branch in branches {
            if left.is_empty() {
                continue;
            }
            let named: Vec<u32> = left.iter().map(|at| rows[*at]).collect();
            let truths = branch[0].truths(batch, &named, ctx)?;
            let (mut met, mut others) = (Vec::new(), Vec::new());
            for (at, truth) in left.into_iter().zip(truths) {
                if truth == Some(true) {
                    met.push(at);
                } else {
                    others.push(at);
                }
            }
            add(&branch[1], &met, &mut places)?;
            left = others;
        }
        if let [otherwise] = otherwise {
            add(otherwise, &left, &mut places)?;
        }
        let pieces: Vec<&Column> = pieces.iter().map(|piece| &**piece).collect();
        Ok(BatchValues::Each(Arc::new(Column::gather(&pieces, &places))))
    }
}
