//! Runtime filters. After a hash join has built its right side, the scan that produces the left keys drops
//! the rows that have no match. It does so before decoding their other columns and before any intermediate
//! join.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_expr::vectorized::{Batch, KeyTable, NO_KEY};
use ilmenite_expr::{Comparer, EvalContext, Expr, Op};
use ilmenite_plan::{Join, Slot};
use ilmenite_types::Column;

/// The number of rows of each batch on which a runtime filter is tested first. If most of them pass, the
/// batch is left unfiltered, because filtering would save the join little work.
const SAMPLE_ROWS: usize = 64;

#[derive(Clone)]
pub(super) struct RuntimeFilter {
    pub slots: Vec<Slot>,
    table: Arc<KeyTable>,
}

impl RuntimeFilter {
    /// Creates the runtime filter for a hash join. Returns `None` if the join emits unmatched left rows, or
    /// if a left key is not a plain column or is converted to another type for the comparison.
    pub(super) fn new(
        join: &Join,
        keys: &[(Expr, Expr, Comparer)],
        table: &Arc<KeyTable>,
    ) -> Option<RuntimeFilter> {
        let slot = |(left, _, comparer): &(Expr, Expr, Comparer)| match left.op {
            Op::Column { slot, .. } if Comparer::for_type(left.field_type()) == *comparer => Some(slot),
            _ => None,
        };
        let slots: Option<Vec<Slot>> = keys.iter().map(slot).collect();
        let (slots, table) = (slots.filter(|_| !join.kind.gives_left(false))?, table.clone());
        Some(RuntimeFilter { slots, table })
    }

    /// Creates a filter that passes the rows whose values in `slots` form a key of `table`.
    pub(super) fn of(slots: Vec<Slot>, table: KeyTable) -> RuntimeFilter {
        let table = Arc::new(table);
        RuntimeFilter { slots, table }
    }

    /// Returns the filters that read only slots for which `has` returns true.
    pub(super) fn within(filters: &[RuntimeFilter], has: impl Fn(&Slot) -> bool) -> Vec<RuntimeFilter> {
        let within = filters.iter().filter(|filter| filter.slots.iter().all(&has));
        within.cloned().collect()
    }

    /// Returns the indexes of the rows that pass, or `None` if the batch should be left unfiltered. The
    /// decision depends only on the batch, so it is the same on every worker.
    pub(super) fn rows_of(&self, batch: &Batch, eval: &EvalContext) -> Result<Option<Vec<u32>>> {
        let columns = self.slots.iter().map(|slot| batch.columns[*slot].as_deref());
        let Some(columns) = columns.collect::<Option<Vec<&Column>>>() else {
            return Ok(None);
        };
        let passing = |columns: &[&Column], rows: usize| -> Result<Vec<u32>> {
            let mut numbers = self.table.find(columns, rows, eval)?;
            // Collect the indexes of the passing rows by overwriting the hash table's lookup results in
            // place, without branching.
            let mut kept = 0;
            for row in 0..rows {
                let passes = numbers[row] != NO_KEY;
                numbers[kept] = row as u32;
                kept += usize::from(passes);
            }
            numbers.truncate(kept);
            Ok(numbers)
        };
        let sample = Vec::from_iter((0..batch.rows as u32).step_by(batch.rows.div_ceil(SAMPLE_ROWS).max(1)));
        let sampled = Vec::from_iter(columns.iter().map(|column| column.take(&sample)));
        if 2 * passing(&Vec::from_iter(&sampled), sample.len())?.len() > sample.len() {
            return Ok(None);
        }
        passing(&columns, batch.rows).map(Some)
    }
}
