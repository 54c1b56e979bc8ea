//! Decides between a cached generic plan, which suits any parameter values, and a custom plan for the values
//! of one execution.
//!
//! If the generic plan reads many rows, the actual values may allow a far better plan, for example when
//! `status = ?` selects a rare status, or when one of two ranges is much narrower. Planning is then cheap
//! compared with execution. The design follows PostgreSQL's custom and generic plans.

use ilmenite_codec::key::RECORD_PREFIX_LEN;
use ilmenite_expr::{EvalContext, Expr};

use crate::expr_analysis::is_fixed;
use crate::selectivity::part_within;
use crate::{AccessPath, BytesRange, PlannedStatement, TableScan};

/// The estimated number of rows read per table above which replanning is worthwhile. Planning for one table
/// takes about a tenth of the time needed to read this many rows.
const WORTH_PLANNING_ROWS: f64 = 2_000.0;

impl PlannedStatement {
    /// Returns whether the cached plan is expected to read enough rows to justify replanning for the actual
    /// parameter values, which `eval` supplies. Without `eval`, the estimate is for arbitrary values, and
    /// `false` means that no execution needs replanning.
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
        self.needs_values || rows > WORTH_PLANNING_ROWS * tables
    }
}

impl TableScan {
    /// Estimates the number of rows in the scan's key ranges for the parameter values in `eval`. Returns
    /// `None` if the ranges depend on other rows. For an integer primary key, the result is an upper bound.
    /// Otherwise it is estimated from the statistics of the most selective column.
    pub fn rows_in_ranges(&self, eval: &EvalContext) -> Option<f64> {
        let is_known =
            |value: &Expr| is_fixed(value) && !value.has_outer() && !value.may_wait() && !value.may_be_long();
        if self.index().is_some_and(|index| index.is_spatial())
            || !self.bound_exprs().into_iter().all(is_known)
        {
            return None;
        }
        let bounds = self.path.bounds();
        if self.table.pk_is_handle && matches!(self.path, AccessPath::Table { .. }) {
            // Discard warnings and errors from evaluating the range bounds, because the executor evaluates
            // the bounds again and reports them.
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

/// Returns the number of integer handles in a key range, or `None` if the range extends to the end of the
/// table.
fn handles_within(range: &BytesRange) -> Option<f64> {
    let (prefix, start) = range.start.split_at_checked(RECORD_PREFIX_LEN)?;
    let end = range.end.strip_prefix(prefix)?;
    // An end key may be truncated after its last significant byte, so pad it with zeros.
    let number = |bytes: &[u8]| {
        let bytes = bytes.iter().chain(std::iter::repeat(&0)).take(8);
        bytes.fold(0, |number: u64, byte| number << 8 | u64::from(*byte))
    };
    Some(number(end).saturating_sub(number(start)) as f64)
}
