//! Runtime filters: once the right side of a join is kept, the scan that the left keys come from leaves out the rows that will find
//! nothing there, before their other columns are read and before any join on their way.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_expr::columns::{Batch, KeyTable, NO_KEY};
use ilmenite_expr::{Comparer, EvalContext, Expr, Op};
use ilmenite_planner::{Join, Slot};
use ilmenite_types::Column;

/// Rows of a batch that are tried first: where most of them pass, the join does as well by itself.
const SAMPLE_ROWS: usize = 64;

#[derive(Clone)]
pub(super) struct RuntimeFilter {
    pub slots: Vec<Slot>,
    table: Arc<KeyTable>,
}

impl RuntimeFilter {
    /// `None`: left rows come without a match, too, or their keys are more than columns as they are.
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

    /// Lets pass the rows whose values in these slots are a key of the table.
    pub(super) fn of(slots: Vec<Slot>, table: KeyTable) -> RuntimeFilter {
        let table = Arc::new(table);
        RuntimeFilter { slots, table }
    }

    /// Those that read nothing but slots of which `has` holds.
    pub(super) fn within(filters: &[RuntimeFilter], has: impl Fn(&Slot) -> bool) -> Vec<RuntimeFilter> {
        let within = filters.iter().filter(|filter| filter.slots.iter().all(&has));
        within.cloned().collect()
    }

    /// The rows that pass; `None`: all may go on. It depends on nothing but the batch, so not on who works on it.
    pub(super) fn rows_of(&self, batch: &Batch, eval: &EvalContext) -> Result<Option<Vec<u32>>> {
        let columns = self.slots.iter().map(|slot| batch.columns[*slot].as_deref());
        let Some(columns) = columns.collect::<Option<Vec<&Column>>>() else {
            return Ok(None);
        };
        let passing = |columns: &[&Column], rows: usize| -> Result<Vec<u32>> {
            let mut numbers = self.table.find(columns, rows, eval)?;
            // The rows take the place of their numbers, without a branch.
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
