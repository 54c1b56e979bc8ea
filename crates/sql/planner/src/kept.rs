//! Plans that are kept are made for any values of `?`. Here: what one comes to with the values of a run.
//!
//! Where such a plan reads much, the values may allow a far better one (`status = ?` of a rare status, the narrower of two ranges),
//! and beside much reading, planning costs little. PostgreSQL's custom and generic plans are the model.

use ilmenite_codec::key::RECORD_PREFIX_LEN;
use ilmenite_expr::{EvalContext, Expr};

use crate::condition::is_fixed;
use crate::estimate::part_within;
use crate::{BytesRange, Path, Planned, TableScan};

/// To plan for a table takes a tenth of the time of reading so many of its rows, about.
const WORTH_PLANNING_ROWS: f64 = 2_000.0;

impl Planned {
    /// Whether it is expected to read so much that a plan for the values of one run is worth making. `eval` has those; without it
    /// the answer is of any values, and a no holds for all.
    pub fn is_worth_planning_again(&self, eval: Option<&EvalContext>) -> bool {
        let (mut rows, mut tables) = (0.0, 0.0);
        self.outline(&mut |step| {
            let scan = step.scan.iter();
            let limit = scan
                .clone()
                .filter(|scan| scan.filter.is_empty())
                .filter_map(|scan| scan.limit);
            let by_key = scan.clone().filter_map(|scan| scan.rows_in_ranges(eval?));
            rows += limit
                .map(|limit| limit as f64)
                .chain(by_key)
                .fold(step.rows_read, f64::min);
            tables += scan.len() as f64;
        });
        rows > WORTH_PLANNING_ROWS * tables
    }
}

impl TableScan {
    /// How many rows its ranges have with the values of `eval`, where they depend on no row: at most, if they are of an integer primary
    /// key; else about, by statistics, and by the column that leaves the fewest.
    pub fn rows_in_ranges(&self, eval: &EvalContext) -> Option<f64> {
        let is_known =
            |value: &Expr| is_fixed(value) && !value.has_outer() && !value.may_wait() && !value.may_be_long();
        if !self.bound_exprs().into_iter().all(is_known) {
            return None;
        }
        let bounds = self.path.bounds();
        if self.table.pk_is_handle && matches!(self.path, Path::Table { .. }) {
            // Whoever reads the rows computes the values again, and is told then what is wrong with them.
            let warnings = eval.warnings.mark();
            let ranges = self.readers.keys.ranges(bounds, &[], eval);
            eval.warnings.back_to(&warnings);
            return ranges.ok()?.iter().map(handles_within).sum();
        }
        let (statistics, rows) = self.statistics.as_ref()?;
        let parts = bounds.iter().filter_map(|bound| {
            part_within(
                (statistics, *rows),
                &self.table.columns[bound.column],
                bound,
                eval,
            )
        });
        Some(rows * parts.reduce(f64::min)?)
    }
}

/// `None`: it goes on to the end of the table.
fn handles_within(range: &BytesRange) -> Option<f64> {
    let (prefix, start) = range.start.split_at_checked(RECORD_PREFIX_LEN)?;
    let end = range.end.strip_prefix(prefix)?;
    // An end is cut behind the last byte that counts.
    let number = |bytes: &[u8]| {
        let bytes = bytes.iter().chain(std::iter::repeat(&0)).take(8);
        bytes.fold(0, |number: u64, byte| number << 8 | u64::from(*byte))
    };
    Some(number(end).saturating_sub(number(start)) as f64)
}
