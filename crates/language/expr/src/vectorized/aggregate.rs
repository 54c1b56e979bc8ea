//! Vectorized aggregation: the accumulators of one aggregate call for all groups.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_types::column::Values as Of;
use ilmenite_types::{Column, Datum, Decimal};

use super::{Batch, BatchValues};
use crate::agg::call::{AggregateCall, AggregateKind};
use crate::agg::results::total;
use crate::agg::state::AggregateState;
use crate::node::Expr;

/// The accumulators of one aggregate, indexed by group number.
pub struct GroupedStates(GroupAccumulators);

enum GroupAccumulators {
    Count(Vec<i64>),
    /// SUM or AVG over integers or decimals. Each group has its sum multiplied by 10^`scale`, and its value
    /// count.
    Sums {
        sums: Vec<(i128, u64)>,
        scale: u8,
        /// An upper bound on the absolute value of every sum. As long as the bound fits in an `i128`, no sum
        /// can overflow.
        bound: i128,
    },
    Each(Vec<AggregateState>),
}

impl GroupedStates {
    pub fn new(call: &AggregateCall) -> GroupedStates {
        let plain = !call.distinct && call.args.len() < 2;
        GroupedStates(match call.kind {
            AggregateKind::Count if plain => GroupAccumulators::Count(Vec::new()),
            AggregateKind::Sum | AggregateKind::Avg if plain => {
                match types::eval_type(call.args[0].field_type()) {
                    EvalType::Int | EvalType::Decimal => GroupAccumulators::Sums {
                        sums: Vec::new(),
                        scale: 0,
                        bound: 0,
                    },
                    _ => GroupAccumulators::Each(Vec::new()),
                }
            }
            _ => GroupAccumulators::Each(Vec::new()),
        })
    }

    /// Extends the accumulators to `count` groups.
    fn grow(&mut self, call: &AggregateCall, count: usize) {
        match &mut self.0 {
            GroupAccumulators::Count(counts) => counts.resize(count, 0),
            GroupAccumulators::Sums { sums, .. } => sums.resize(count, (0, 0)),
            GroupAccumulators::Each(states) => states.resize_with(count, || call.new_state()),
        }
    }

    /// Adds each selected row to its group. `groups` holds the group number of each row, and `count` is the
    /// current number of groups.
    pub fn update(
        &mut self,
        call: &AggregateCall,
        (groups, count): (&[u32], usize),
        batch: &Batch,
        rows: &[u32],
        ctx: &EvalContext,
    ) -> Result<()> {
        self.grow(call, count);
        if let GroupAccumulators::Each(states) = &mut self.0
            && (call.distinct || call.args.len() != 1 || !call.order_by.is_empty())
        {
            let columns = |exprs: &mut dyn Iterator<Item = &Expr>| -> Result<Vec<Arc<Column>>> {
                exprs.map(|expr| expr.eval_column(batch, rows, ctx)).collect()
            };
            let args = columns(&mut call.args.iter())?;
            let keys = columns(&mut call.order_by.iter().map(|(expr, _)| expr))?;
            for (at, group) in groups.iter().enumerate() {
                let datums =
                    |columns: &[Arc<Column>]| columns.iter().map(|column| column.datum(at)).collect();
                states[*group as usize].add_row(call, datums(&args), datums(&keys), ctx)?;
            }
            return Ok(());
        }
        let [arg] = &call.args[..] else {
            // Only `COUNT(*)` has no argument.
            if let GroupAccumulators::Count(counts) = &mut self.0 {
                groups.iter().for_each(|group| counts[*group as usize] += 1);
            }
            return Ok(());
        };
        let values = arg.values(batch, rows, ctx)?;
        match &mut self.0 {
            GroupAccumulators::Count(counts) => {
                for (at, group) in groups.iter().enumerate() {
                    counts[*group as usize] += i64::from(!values.is_null(at));
                }
                return Ok(());
            }
            GroupAccumulators::Sums { sums, scale, bound } => {
                if let BatchValues::Each(column) = &values
                    && add_up(sums, (scale, bound), column, groups)
                {
                    return Ok(());
                }
                self.make_each(call)?;
            }
            GroupAccumulators::Each(_) => {}
        }
        if let GroupAccumulators::Each(states) = &mut self.0 {
            for (at, group) in groups.iter().enumerate() {
                states[*group as usize].add_value(call, &values.datum(at), ctx)?;
            }
        }
        Ok(())
    }

    /// Converts the specialized sums to general per-group accumulators. This is the fallback for sums that
    /// could overflow and for other value types.
    fn make_each(&mut self, call: &AggregateCall) -> Result<()> {
        if let GroupAccumulators::Sums { sums, scale, .. } = &self.0 {
            let state = |(sum, count): &(i128, u64)| AggregateState::of_sum(call, (*sum, *scale), *count);
            self.0 = GroupAccumulators::Each(sums.iter().map(state).collect::<Result<_>>()?);
        }
        Ok(())
    }

    /// Merges `other`, whose rows come after the rows already added. Group `n` of `other` maps to group
    /// `groups[n]` here, and `count` is the total number of groups.
    pub fn merge(
        &mut self,
        call: &AggregateCall,
        mut other: GroupedStates,
        (groups, count): (&[u32], usize),
        ctx: &EvalContext,
    ) -> Result<()> {
        self.grow(call, count);
        other.grow(call, groups.len());
        match (&mut self.0, &other.0) {
            (GroupAccumulators::Count(counts), GroupAccumulators::Count(others)) => {
                for (group, other) in groups.iter().zip(others) {
                    counts[*group as usize] += other;
                }
                return Ok(());
            }
            (
                GroupAccumulators::Sums { sums, scale, bound },
                GroupAccumulators::Sums {
                    sums: others,
                    scale: of_others,
                    bound: more,
                },
            ) => {
                if others.iter().all(|(_, count)| *count == 0) {
                    return Ok(());
                }
                if sums.iter().all(|(_, count)| *count == 0) {
                    *scale = *of_others;
                }
                if let Some(both) = bound.checked_add(*more).filter(|_| *scale == *of_others) {
                    *bound = both;
                    for (group, (other, count)) in groups.iter().zip(others) {
                        let (sum, of) = &mut sums[*group as usize];
                        *sum += other;
                        *of += count;
                    }
                    return Ok(());
                }
            }
            _ => {}
        }
        self.make_each(call)?;
        other.make_each(call)?;
        if let (GroupAccumulators::Each(states), GroupAccumulators::Each(others)) = (&mut self.0, other.0) {
            for (group, other) in groups.iter().zip(others) {
                states[*group as usize].merge(other, call, ctx)?;
            }
        }
        Ok(())
    }

    /// Returns the results of all `count` groups as a column.
    pub fn finish(mut self, call: &AggregateCall, count: usize, ctx: &EvalContext) -> Result<Column> {
        self.grow(call, count);
        let datums = match self.0 {
            GroupAccumulators::Count(counts) => return Ok(Column::new(Of::Int(counts))),
            GroupAccumulators::Sums { sums, scale, .. }
                if call.kind == AggregateKind::Sum
                    && i32::from(scale) == call.field_type().decimal
                    && sums.iter().all(|(_, count)| *count > 0) =>
            {
                let unscaled = sums.iter().map(|(sum, _)| *sum).collect();
                return Ok(Column::new(Of::Decimal { unscaled, scale }));
            }
            GroupAccumulators::Sums { sums, scale, .. } => {
                let result = |(sum, count)| match count {
                    0 => Ok(Datum::Null),
                    _ => total(Decimal::try_from((sum, scale))?, count, call),
                };
                sums.into_iter().map(result).collect::<Result<Vec<_>>>()?
            }
            GroupAccumulators::Each(states) => {
                let results = states.into_iter().map(|state| state.finish(call, ctx));
                results.collect::<Result<Vec<_>>>()?
            }
        };
        Ok(Column::of_datums(datums))
    }

    pub fn memory_bytes(&self) -> usize {
        match &self.0 {
            GroupAccumulators::Count(counts) => counts.len() * 8,
            GroupAccumulators::Sums { sums, .. } => sums.len() * 32,
            GroupAccumulators::Each(states) => {
                let bytes = states.iter().map(AggregateState::memory_bytes).sum::<usize>();
                bytes + states.len() * std::mem::size_of::<AggregateState>()
            }
        }
    }
}

/// Adds a column of integers or decimals to the per-group sums. Returns `false` without adding anything if
/// the column has another type or scale, or if a sum could overflow.
fn add_up(
    sums: &mut [(i128, u64)],
    (scale, bound): (&mut u8, &mut i128),
    column: &Column,
    groups: &[u32],
) -> bool {
    let (of_column, largest) = match &column.values {
        Of::Decimal { unscaled, scale } => {
            // Compute an upper bound on the values' magnitudes by ORing their bits. The XOR complements a
            // negative number, which gives its magnitude minus one.
            let bits = unscaled
                .iter()
                .fold(0, |bits, value| bits | (value ^ (value >> 127)));
            (*scale, bits as u128 + 1)
        }
        Of::Int(_) | Of::UInt(_) => (0, u128::from(u64::MAX)),
        _ => return false,
    };
    if sums.iter().all(|(_, count)| *count == 0) {
        *scale = of_column;
    }
    let more = largest.checked_mul(groups.len() as u128);
    match more.and_then(|more| bound.checked_add_unsigned(more)) {
        Some(both) if *scale == of_column => *bound = both,
        _ => return false,
    }
    match &column.values {
        Of::Decimal { unscaled, .. } => add_each(sums, groups, unscaled, column.nulls()),
        Of::Int(values) => add_each(sums, groups, values, column.nulls()),
        Of::UInt(values) => add_each(sums, groups, values, column.nulls()),
        _ => {}
    }
    true
}

// Adds each non-NULL value to its group's sum and count. The function is not inlined, so that the loop's
// variables stay in registers.
#[inline(never)]
fn add_each<T: Copy + Into<i128>>(sums: &mut [(i128, u64)], groups: &[u32], values: &[T], nulls: &[bool]) {
    let add = |(group, value): (&u32, &T)| {
        let (sum, count) = &mut sums[*group as usize];
        *sum += (*value).into();
        *count += 1;
    };
    let rows = groups.iter().zip(values);
    if nulls.is_empty() {
        return rows.for_each(add);
    }
    let given = rows.zip(nulls).filter(|(_, null)| !**null);
    given.map(|(row, _)| row).for_each(add);
}
