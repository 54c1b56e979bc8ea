//! Finds the key ranges whose real size must be checked before a plan runs.
//!
//! Statistics know nothing of the rows that were written after the last analysis. A new value is therefore estimated
//! at about one row, which makes its index look best, even if thousands of rows have it by now. The session reads the
//! beginning of such a range, and plans the statement again if the estimate was far too low.

use ilmenite_catalog::TableId;
use ilmenite_expr::{EvalContext, Expr, Op};

use crate::column_bound::ColumnBound;
use crate::expr_analysis::{is_fixed, walk};
use crate::key_ranges::{BytesRange, KeyBuilder};
use crate::node::{AccessPath, NodeKind, TableScan};
use crate::statement::PlannedStatement;
use crate::traversal::visit;

/// The most key ranges of a path that is probed, because each costs a seek.
const MAX_RANGES: usize = 8;

/// A scan on whose estimated size a plan depends.
pub struct IndexProbe<'p>(&'p TableScan);

/// The number of entries that a probe has found within the bounds of an access path.
#[derive(Debug)]
pub struct ProbedRange {
    pub table: TableId,
    pub bounds: Vec<ColumnBound>,
    pub entries: usize,
    /// Whether there are no more entries.
    pub is_complete: bool,
}

impl PlannedStatement {
    /// Returns the scans on whose size the plan depends, and that are estimated at no more than `max_rows`.
    pub fn index_probes<'p>(&'p self, max_rows: f64) -> Vec<IndexProbe<'p>> {
        let mut probes = Vec::new();
        let subqueries = self.subqueries().iter().map(|subquery| &subquery.plan.root);
        for root in self.input().into_iter().chain(subqueries) {
            visit(root, &mut |node| {
                if let NodeKind::Table(scan) = &node.kind
                    && scan.forecast.rivals.is_some()
                    && scan.scan_rows <= max_rows
                {
                    probes.push(IndexProbe(scan));
                }
            });
        }
        probes
    }
}

impl<'p> IndexProbe<'p> {
    pub fn estimate(&self) -> f64 {
        self.0.scan_rows
    }

    /// Returns the chosen access path, followed by its rivals.
    pub fn paths(&self) -> impl Iterator<Item = &'p AccessPath> + use<'p> {
        std::iter::once(&self.0.path).chain(self.0.forecast.rivals.iter().flatten())
    }

    /// Returns the key ranges of one of the `paths`, unless they are too many, or depend on more than constants and,
    /// with `uses_parameters`, the values of parameters.
    pub fn ranges(
        &self,
        path: &AccessPath,
        uses_parameters: bool,
        eval: &EvalContext,
    ) -> Option<Vec<BytesRange>> {
        let (table, mut values) = (&self.0.table, Vec::new());
        path.bounds().iter().for_each(|bound| bound.exprs(&mut values));
        if values.len() > 2 * MAX_RANGES || !values.into_iter().all(|value| is_known(value, uses_parameters))
        {
            return None;
        }
        let (keys, partitions) = match path {
            AccessPath::Table { .. } => (KeyBuilder::for_rows(table), self.0.partitions.as_ref()),
            AccessPath::Index { index, .. } => {
                let index = table
                    .index_by_id(*index)
                    .filter(|index| index.has_column_keys())?;
                let partitions = self.0.partitions.as_ref().filter(|_| !index.is_global());
                (KeyBuilder::for_index(table, index), partitions)
            }
        };
        // The executor evaluates the bounds again, and reports their errors and warnings.
        let warnings = eval.warnings.mark();
        let mut ranges = keys.and_then(|keys| keys.ranges(path.bounds(), &[], eval));
        if let Some(partitions) = partitions {
            ranges = ranges.and_then(|ranges| partitions.spread(ranges, &[], eval));
        }
        eval.warnings.back_to(&warnings);
        ranges.ok().filter(|ranges| ranges.len() <= 8 * MAX_RANGES)
    }

    /// Describes the outcome of reading `entries` entries of a path's ranges.
    pub fn outcome(&self, path: &AccessPath, entries: usize, is_complete: bool) -> ProbedRange {
        ProbedRange {
            table: self.0.table.id,
            bounds: path.bounds().to_vec(),
            entries,
            is_complete: is_complete && self.0.table.partition.is_none(),
        }
    }
}

fn is_known(value: &Expr, uses_parameters: bool) -> bool {
    let mut known = is_fixed(value) && !value.may_be_long();
    walk(value, &mut |node| {
        known &= match node.op {
            Op::Param(_) => uses_parameters,
            Op::Outer { .. } | Op::UserVariable { .. } | Op::SystemVariable { .. } => false,
            _ => true,
        }
    });
    known
}

impl ProbedRange {
    /// Corrects `estimate`, the number of rows of `table` within `bounds`, with the probes' counts.
    pub fn correct(probed: &[ProbedRange], table: TableId, bounds: &[ColumnBound], mut estimate: f64) -> f64 {
        for probe in probed.iter().filter(|probe| probe.table == table) {
            // Fewer bounds allow at least as many rows.
            if bounds.iter().all(|bound| probe.bounds.contains(bound)) {
                if probe.is_complete && probe.bounds.len() == bounds.len() {
                    return (probe.entries as f64).max(1.0);
                }
                estimate = estimate.max(probe.entries as f64);
            }
        }
        estimate
    }
}
