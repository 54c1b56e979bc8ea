//! Estimates the selectivity of a column bound from statistics, at planning time or for the parameter values
//! of one execution.

use ilmenite_catalog::ColumnInfo;
use ilmenite_expr::EvalContext;
use ilmenite_stats::{TableStatistics, ValueRange};

use crate::column_bound::ColumnBound;
use crate::key_ranges;

/// Returns the selectivity of a column bound whose values are known, for a table that currently has `rows`
/// rows. Returns `None` if evaluating the values fails. The error is not lost, because the executor evaluates
/// the values again and reports it.
pub fn part_within(
    (statistics, rows): (&TableStatistics, f64),
    info: &ColumnInfo,
    bound: &ColumnBound,
    eval: &EvalContext,
) -> Option<f64> {
    let column = statistics.column(info.id).filter(|column| column.has_values())?;
    let warnings = eval.warnings.mark();
    let spans = key_ranges::values_within(info, bound, eval);
    eval.warnings.back_to(&warnings);
    let spans = spans.ok()?;
    let ranges = spans.iter().map(|span| ValueRange {
        start: &span.start,
        end: &span.end,
        point: span.point,
    });
    Some(statistics.part_within(column, ranges, rows))
}
