//! Selectivity and cardinality estimation from table statistics. For tables without statistics, `cost`
//! provides default estimates.

use std::borrow::Cow;

use ilmenite_catalog::ColumnId;
use ilmenite_codec::RowDecoder;
use ilmenite_codec::key::decode_record_handle;
use ilmenite_expr::{CmpOp, Expr, Op};
use ilmenite_plan::expr_analysis::{is_fixed, walk};
use ilmenite_plan::{ColumnBound, Interval, ProbedRange, ResolvedTable, Slot, part_within};
use ilmenite_stats::{ColumnStatistics, RetainedRow, TableStatistics};
use ilmenite_table::{handle_layout, row_column};
use ilmenite_types::Datum;

use super::Planner;
use crate::condition::is_volatile;
use crate::condition::range_analysis::match_condition;
use crate::context::PlanEnv;
use crate::logical::source::Source;
use crate::physical::cost;

const SAMPLED_BRANCHES: usize = 16;
/// The row sample is evaluated in this many interleaved parts, so that a common predicate needs only some.
const SAMPLE_PARTS: usize = 4;
/// The number of matching rows that give a selectivity within about a quarter of the true one.
const ENOUGH_MATCHES: f64 = 16.0;

/// A selectivity estimator for one table that has statistics.
pub(crate) struct SelectivityEstimator<'a> {
    source: &'a Source,
    table: &'a ResolvedTable,
    statistics: &'a TableStatistics,
    env: &'a PlanEnv<'a>,
}

impl<'a> SelectivityEstimator<'a> {
    pub(crate) fn new(source: &'a Source, env: &'a PlanEnv<'a>) -> Option<Self> {
        let table = source.table()?;
        Some(SelectivityEstimator {
            source,
            table,
            statistics: table.statistics_of_use()?,
            env,
        })
    }

    /// Returns the selectivity of the conjunction of `conditions`.
    pub(crate) fn left<'e>(&self, conditions: impl IntoIterator<Item = &'e Expr>) -> f64 {
        let conditions: Vec<&Expr> = conditions.into_iter().collect();
        let apart = self.left_if_independent(&conditions);
        let mut slots = Vec::new();
        let is_outdated = (self.env.probed.iter()).any(|probe| probe.table == self.table.info.id);
        if conditions.len() < 2
            || is_outdated
            || !conditions
                .iter()
                .all(|condition| self.reads_only(condition, &mut slots))
            || slots.len() < 2
            || !self.is_worth_sampling(&conditions)
        {
            return apart;
        }
        // The columns may be correlated. Prefer the selectivity measured on the row sample if it differs from
        // the independence estimate by more than sampling error can explain.
        let (kept, together) = (
            self.statistics.kept.len() as f64,
            self.left_of_sample(&conditions, &slots, f64::INFINITY),
        );
        let is_telling = |together: &f64| (together - apart).abs() * kept > 2.0 + 3.0 * (apart * kept).sqrt();
        together.filter(is_telling).unwrap_or(apart)
    }

    /// Returns whether to look for a correlation between the predicates, of which two must reject rows. If one matches
    /// fewer table rows than the sample has, reading them costs less than evaluating the sample.
    fn is_worth_sampling(&self, conditions: &[&Expr]) -> bool {
        let (kept, mut rejecting) = (self.statistics.kept.len() as f64, 0);
        for condition in conditions {
            let (part, others) = self.told([*condition]);
            if part * self.table.rows < kept {
                return false;
            }
            rejecting += usize::from(part < 0.99 || !others.is_empty());
        }
        rejecting > 1
    }

    fn left_if_independent(&self, conditions: &[&Expr]) -> f64 {
        let (part, others) = self.told(conditions.iter().copied());
        let mut slots = Vec::new();
        let others = others.into_iter();
        let (own, others): (Vec<&Expr>, Vec<&Expr>) =
            others.partition(|condition| self.reads_only(condition, &mut slots));
        let of_own = match own.is_empty() {
            true => Some(1.0),
            false => self.left_of_sample(&own, &slots, ENOUGH_MATCHES),
        };
        part * of_own.unwrap_or_else(|| cost::selectivity(own)) * cost::selectivity(others)
    }

    /// Returns the combined selectivity of the predicates that per-column statistics can estimate, and the
    /// list of remaining predicates.
    fn told<'e>(&self, conditions: impl IntoIterator<Item = &'e Expr>) -> (f64, Vec<&'e Expr>) {
        let mut bounds: Vec<ColumnBound> = Vec::new();
        let (mut part, mut others) = (1.0, Vec::new());
        for condition in conditions {
            let Some(bound) = self.bound(condition) else {
                match self.estimate_from_operands(condition) {
                    Some(of_condition) => part *= of_condition,
                    None => others.push(condition),
                }
                continue;
            };
            match bounds.iter_mut().find(|known| known.column == bound.column) {
                Some(known) => known.all.extend(bound.all),
                None => bounds.push(bound),
            }
        }
        (part * self.within(&bounds), others)
    }

    /// Returns the selectivity of an AND, OR or negation, if per-column statistics can estimate all of its
    /// operands.
    fn estimate_from_operands(&self, condition: &Expr) -> Option<f64> {
        let told = |conditions: &[Expr]| {
            let (part, others) = self.told(conditions);
            others.is_empty().then_some(part)
        };
        match &condition.op {
            Op::Or => {
                // A long list is estimated from a sample of its branches.
                let step = condition.args.len().div_ceil(SAMPLED_BRANCHES);
                let sample = condition.args.iter().step_by(step);
                let scale = condition.args.len() as f64 / sample.len() as f64;
                let left_out = sample.map(|branch| Some(1.0 - told(std::slice::from_ref(branch))?));
                Some(1.0 - left_out.product::<Option<f64>>()?.powf(scale))
            }
            Op::And => told(&condition.args),
            Op::Not => Some(1.0 - told(&condition.args)?),
            _ => self.left_by_opposite(condition),
        }
    }

    /// Returns the selectivity of the predicates as measured on the row sample. `slots` are the slots that
    /// the predicates read. It may stop after `enough` matches. Returns `None` if there is no sample or evaluation fails.
    fn left_of_sample(&self, conditions: &[&Expr], slots: &[Slot], enough: f64) -> Option<f64> {
        let kept = &self.statistics.kept;
        if kept.is_empty() {
            return None;
        }
        let info = &self.table.info;
        let columns = slots.iter().map(|slot| {
            let column = &info.columns[self.source.column_at(*slot)?];
            // A virtual generated column is not stored in the sampled rows.
            if column.is_virtual() {
                None
            } else {
                row_column(column).ok()
            }
        });
        let columns = columns.collect::<Option<Vec<_>>>()?;
        let decoder = RowDecoder::new(&columns, &handle_layout(info).ok()?).ok()?;
        let eval = &self.env.eval;
        let warnings = eval.warnings.mark();
        let mut row = vec![Datum::Null; slots.iter().max().map_or(0, |slot| slot + 1)];
        let mut values = Vec::new();
        let mut is_left = |kept: &RetainedRow| {
            let handle = decode_record_handle(&kept.key).ok()?;
            values.clear();
            decoder
                .decode(&kept.row, handle, Some(&eval.time_zone), &mut values)
                .ok()?;
            slots
                .iter()
                .zip(values.drain(..))
                .for_each(|(slot, value)| row[*slot] = value);
            for condition in conditions {
                if condition.eval_bool(&row, eval).ok()? != Some(true) {
                    return Some(0.0);
                }
            }
            Some(1.0)
        };
        let (mut left, mut examined) = (Some(0.0), 0);
        for first in 0..SAMPLE_PARTS {
            let Some(before) = left.filter(|left| *left < enough) else {
                break;
            };
            let part = kept.iter().skip(first).step_by(SAMPLE_PARTS);
            examined += part.len();
            left = part
                .map(&mut is_left)
                .sum::<Option<f64>>()
                .map(|more| before + more);
        }
        eval.warnings.back_to(&warnings);
        // If no sampled row matches, assume half a row, because a sample twice as large might contain one
        // match.
        Some(left?.max(0.5) / examined as f64)
    }

    /// Returns whether the predicate can be evaluated at planning time from this table's columns alone. If
    /// so, adds the slots that it reads to `slots`.
    fn reads_only(&self, condition: &Expr, slots: &mut Vec<Slot>) -> bool {
        // Without hashing, a long OR costs too much to evaluate on the sample.
        let is_long_or = condition.is_long_list() && matches!(condition.op, Op::Or);
        let mut only = !is_long_or
            && !is_volatile(condition)
            && !condition.has_outer()
            && !condition.may_wait()
            && !condition.may_be_long()
            && self.has_values(condition);
        let mut read = Vec::new();
        walk(condition, &mut |node| match &node.op {
            Op::Column { slot, .. } => {
                only &= self.source.column_at(*slot).is_some();
                read.push(*slot);
            }
            Op::Aggregate { .. } | Op::Window { .. } | Op::Subquery { .. } => only = false,
            _ => {}
        });
        if only {
            read.retain(|slot| !slots.contains(slot));
            slots.extend(read);
        }
        only
    }

    /// Returns the combined selectivity of `bounds`, each of which applies to a different column.
    pub(crate) fn within(&self, bounds: &[ColumnBound]) -> f64 {
        let mut part = 1.0;
        let mut pinned = Vec::new();
        for bound in bounds {
            let of_column = self.corrected(std::slice::from_ref(bound), self.part_of(bound));
            match bound.pinned() {
                Some(_) => pinned.push((self.table.info.columns[bound.column].id, of_column)),
                None => part *= of_column,
            }
        }
        self.corrected(bounds, part * self.pinned_together(&pinned))
    }

    /// Corrects the selectivity of `bounds` by the key ranges that have been probed.
    fn corrected(&self, bounds: &[ColumnBound], part: f64) -> f64 {
        if self.env.probed.is_empty() || bounds.is_empty() {
            return part;
        }
        let rows = self.table.rows.max(1.0);
        (ProbedRange::correct(self.env.probed, self.table.info.id, bounds, part * rows) / rows).min(1.0)
    }

    /// Returns the combined selectivity of equality predicates on several columns, given the selectivity of
    /// each predicate.
    fn pinned_together(&self, pinned: &[(ColumnId, f64)]) -> f64 {
        let ids: Vec<ColumnId> = pinned.iter().map(|(id, _)| *id).collect();
        let Some((columns, together)) = self.statistics.together(&ids) else {
            return pinned.iter().map(|(_, part)| part).product();
        };
        // Use the distinct count of an index over these columns, because they may be correlated. Correlated
        // columns have fewer combinations of values than independent columns, and each combination has more
        // rows.
        let (mut part, mut least, mut others) = (1.0 / together, 1.0f64, 1.0);
        for (id, of_column) in pinned {
            match self.statistics.column(*id) {
                _ if !columns.contains(id) => others *= of_column,
                Some(column) => {
                    part *= of_column * column.distinct.max(1) as f64;
                    least = least.min(*of_column);
                }
                None => {}
            }
        }
        part.min(least) * others
    }

    /// Converts the predicate to a bound on a single column, if it is a range predicate.
    fn bound(&self, condition: &Expr) -> Option<ColumnBound> {
        // Do not estimate OR, `<>` and NOT BETWEEN as ranges. They are estimated more accurately from their
        // operands or from their negation.
        if matches!(
            condition.op,
            Op::Or
                | Op::CompareInt(CmpOp::Ne)
                | Op::Compare(CmpOp::Ne, _)
                | Op::Between { negated: true, .. }
        ) {
            return None;
        }
        let mut columns = Vec::new();
        walk(condition, &mut |node| {
            if let Op::Column { slot, .. } = &node.op
                && let Some(column) = self.source.column_at(*slot)
                && !columns.contains(&(column, *slot))
            {
                columns.push((column, *slot));
            }
        });
        let given = |value: &Expr| {
            let mut given = true;
            walk(value, &mut |node| {
                given &= !matches!(&node.op, Op::Column { slot, .. } if columns.iter().any(|(_, own)| own == slot));
            });
            given
        };
        columns.iter().find_map(|(column, slot)| {
            let ty = &self.table.info.columns[*column].field_type;
            let matched = match_condition(condition, *slot, ty, &given, &self.env.eval)?;
            Some(ColumnBound {
                column: *column,
                all: vec![matched.union],
            })
        })
    }

    /// Returns the selectivity of a negated predicate such as `<>` or NOT IN: the non-NULL fraction minus the
    /// selectivity of the positive form.
    fn left_by_opposite(&self, condition: &Expr) -> Option<f64> {
        let mut opposite = condition.clone();
        match &mut opposite.op {
            Op::CompareInt(op @ CmpOp::Ne) | Op::Compare(op @ CmpOp::Ne, _) => *op = CmpOp::Eq,
            Op::Between { negated, .. } | Op::In { negated, .. } | Op::Like { negated, .. } if *negated => {
                *negated = false;
            }
            _ => return None,
        }
        let bound = self.bound(&opposite)?;
        let column = self.statistics.column(self.table.info.columns[bound.column].id)?;
        Some((self.not_null(column) - self.part_of(&bound)).max(0.0))
    }

    fn part_of(&self, bound: &ColumnBound) -> f64 {
        let info = &self.table.info.columns[bound.column];
        let Some(column) = self.statistics.column(info.id) else {
            return bound.all.iter().map(|union| cost::part_of(union)).product();
        };
        let is_known = |union: &&Vec<Interval>| {
            let mut values = Vec::new();
            union.iter().for_each(|interval| interval.exprs(&mut values));
            column.has_values() && values.into_iter().all(|value| self.is_known(value))
        };
        let unknown: Vec<&Vec<Interval>> = bound.all.iter().filter(|union| !is_known(union)).collect();
        let known = match unknown.len() {
            0 => Some(Cow::Borrowed(bound)),
            all if all == bound.all.len() => None,
            _ => Some(Cow::Owned(ColumnBound {
                column: bound.column,
                all: bound.all.iter().filter(is_known).cloned().collect(),
            })),
        };
        let unknown = unknown.into_iter().map(|union| self.part_unknown(union, column));
        let known = known.map(|bound| self.part_known(&bound, column));
        unknown.chain(known).product()
    }

    /// Returns the selectivity of a bound whose values are known at planning time.
    fn part_known(&self, bound: &ColumnBound, column: &ColumnStatistics) -> f64 {
        let (info, eval) = (&self.table.info.columns[bound.column], &self.env.eval);
        part_within((self.statistics, self.table.rows), info, bound, eval).unwrap_or_else(|| {
            let unknown = bound.all.iter().map(|union| self.part_unknown(union, column));
            unknown.product()
        })
    }

    /// Returns the average selectivity of intervals whose values are unknown at planning time, such as
    /// another table's columns or the `?` parameters of a cached plan.
    fn part_unknown(&self, union: &[Interval], column: &ColumnStatistics) -> f64 {
        let not_null = self.not_null(column);
        let parts = union.iter().map(|interval| match interval {
            Interval::Point { .. } => not_null / column.distinct.max(1) as f64,
            Interval::Null => 1.0 - not_null,
            Interval::Selected { count, .. } => not_null * *count as f64 / column.distinct.max(1) as f64,
            Interval::Prefix { .. }
            | Interval::Between { .. }
            | Interval::Elements { .. }
            | Interval::Cells(_) => not_null * cost::part_of(std::slice::from_ref(interval)),
        });
        parts.sum::<f64>().min(1.0)
    }

    fn not_null(&self, column: &ColumnStatistics) -> f64 {
        1.0 - column.nulls as f64 / self.statistics.rows.max(1) as f64
    }

    fn is_known(&self, value: &Expr) -> bool {
        is_fixed(value)
            && !value.has_outer()
            && !value.may_wait()
            && !value.may_be_long()
            && self.has_values(value)
    }

    /// Returns whether all parameters and variables in `expr` have usable values at planning time. Variables
    /// get their values only after planning, and a cached plan must suit any parameter values.
    fn has_values(&self, expr: &Expr) -> bool {
        let for_any = self.env.mode.keep || self.env.mode.describing;
        let mut has = true;
        walk(expr, &mut |node| {
            has &= match &node.op {
                Op::Param(_) => !for_any,
                Op::UserVariable { .. } | Op::SystemVariable { .. } => false,
                _ => true,
            }
        });
        has
    }
}

impl Planner<'_> {
    /// Returns the fraction of rows in which `expr` is not NULL, or 1 if no statistics are available.
    pub(crate) fn not_null(&self, expr: &Expr) -> f64 {
        let known = || {
            let (source, column) = self.column_of(expr)?;
            let table = self.block.sources[source].table()?;
            let statistics = table.statistics.as_ref()?;
            let column = statistics.column(table.info.columns[column].id)?;
            Some(1.0 - column.nulls as f64 / statistics.rows.max(1) as f64)
        };
        known().unwrap_or(1.0)
    }

    /// Returns the source index and column index if `expr` is a column, ignoring implicit casts.
    fn column_of(&self, mut expr: &Expr) -> Option<(usize, usize)> {
        while let (Op::Cast { implicit: true, .. }, [inner]) = (&expr.op, &expr.args[..]) {
            expr = inner;
        }
        match &expr.op {
            Op::Column { slot, .. } => self.block.owner(*slot),
            _ => None,
        }
    }

    /// Estimates the number of distinct value combinations of `exprs`. Returns `None` if an expression is not
    /// a column or its table has no statistics.
    pub(crate) fn distinct<'e>(&self, exprs: impl Iterator<Item = &'e Expr>) -> Option<f64> {
        let block = &self.block;
        let mut tables: Vec<(usize, Vec<ColumnId>)> = Vec::new();
        for expr in exprs {
            let (source, column) = self.column_of(expr)?;
            let id = block.sources[source].table()?.info.columns[column].id;
            match tables.iter_mut().find(|(known, _)| *known == source) {
                Some((_, columns)) => columns.push(id),
                None => tables.push((source, vec![id])),
            }
        }
        let distinct = tables.into_iter().map(|(source, columns)| {
            let statistics = block.sources[source].table()?.statistics.as_ref()?;
            statistics.distinct(&columns)
        });
        distinct.product()
    }
}
