//! Spilling for COUNT, SUM and AVG with DISTINCT, when the distinct values do not fit in memory.
//!
//! The aggregate states of all groups move their values into one shared deduplicator that can spill to disk,
//! and then accumulate the values that it emits. The deduplicator preserves input order, so spilling does not
//! change floating-point sums.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{AggregateCall, AggregateKind, AggregateState, Comparer, append_group_key};
use ilmenite_types::Datum;

use super::Group;
use crate::deduplication::RowDeduplicator;
use crate::result::Row;
use crate::runtime::Runtime;
use crate::statement::{LONG_BYTES, compute_blocking};

/// Returns whether the DISTINCT values of an aggregate call can be spilled to disk. That requires the rest of
/// the aggregate's state, which stays in memory, to be small.
pub(super) fn may_spill(call: &AggregateCall) -> bool {
    call.distinct
        && matches!(
            call.kind,
            AggregateKind::Count | AggregateKind::Sum | AggregateKind::Avg
        )
}

/// Returns the bytes of memory that spilling the distinct values would free.
pub(super) fn held_bytes(groups: &[Group], calls: &[AggregateCall]) -> u64 {
    let states = groups.iter().flat_map(|group| group.states.iter().zip(calls));
    let states = states.filter(|(_, call)| may_spill(call));
    states.map(|(state, _)| state.memory_bytes() as u64).sum()
}

/// The deduplicator for the values of all groups and calls. Each value is tagged with its `place`, which
/// identifies its aggregate state: `group index * number of calls + call index`.
pub(super) struct SpilledDistinctValues(RowDeduplicator);

impl SpilledDistinctValues {
    /// Creates the deduplicator and moves the values that the states have collected into it.
    pub(super) async fn of(
        groups: &mut [Group],
        calls: &[AggregateCall],
        rt: &Runtime<'_>,
    ) -> Result<SpilledDistinctValues> {
        let mut values = SpilledDistinctValues(RowDeduplicator::default());
        for (at, group) in groups.iter_mut().enumerate() {
            rt.env.statement.turn_at(at).await?;
            for (nth, state) in group.states.iter_mut().enumerate() {
                if !may_spill(&calls[nth]) {
                    continue;
                }
                let had = if state.memory_bytes() > LONG_BYTES {
                    compute_blocking(|| state.take_distinct()).await
                } else {
                    state.take_distinct()
                };
                for (count, args) in had.into_iter().enumerate() {
                    rt.env.statement.turn_at(count + 1).await?;
                    values.add(state, &calls[nth], at * calls.len() + nth, args, rt)?;
                }
            }
        }
        Ok(values)
    }

    /// Adds a row like [`AggregateState::update`], but deduplicates its arguments in the shared deduplicator.
    pub(super) fn update(
        &mut self,
        state: &mut AggregateState,
        call: &AggregateCall,
        place: usize,
        row: &[Datum],
        rt: &Runtime<'_>,
    ) -> Result<()> {
        // The aggregate state of a new group starts with its own set of DISTINCT values. Remove that set,
        // which is still empty, because the shared deduplicator removes the duplicates instead.
        state.take_distinct();
        let args = call.args.iter().map(|arg| arg.eval(row, &rt.eval));
        self.add(state, call, place, args.collect::<Result<Row>>()?, rt)
    }

    fn add(
        &mut self,
        state: &mut AggregateState,
        call: &AggregateCall,
        place: usize,
        mut args: Row,
        rt: &Runtime<'_>,
    ) -> Result<()> {
        if args.contains(&Datum::Null) {
            return Ok(());
        }
        let mut key = Vec::with_capacity(8 + 16 * args.len());
        key.extend_from_slice(&place.to_le_bytes());
        for (value, arg) in args.iter().zip(&call.args) {
            append_group_key(value, &Comparer::for_type(arg.field_type()), &rt.eval, &mut key)?;
        }
        if call.kind == AggregateKind::Count {
            // COUNT(DISTINCT) needs only the encoded deduplication key, so the argument values are not
            // stored.
            args.clear();
        }
        args.push(Datum::UInt(place as u64));
        if let Some(mut args) = self.0.first(key, args, rt)? {
            args.pop();
            state.add_row(call, args, Vec::new(), &rt.eval)?;
        }
        Ok(())
    }

    /// Adds the spilled distinct values to their aggregate states. Call this after the last input row.
    pub(super) async fn finish(
        mut self,
        groups: &mut [Group],
        calls: &[AggregateCall],
        rt: &Runtime<'_>,
    ) -> Result<()> {
        let mut batch = Vec::new();
        while self.0.rest(rt, &mut batch).await? {
            for mut args in batch.drain(..) {
                let Some(Datum::UInt(place)) = args.pop() else {
                    return Err(Error::bug(
                        "a spilled DISTINCT value has no aggregate state index",
                    ));
                };
                let (at, nth) = (place as usize / calls.len(), place as usize % calls.len());
                groups[at].states[nth].add_row(&calls[nth], args, Vec::new(), &rt.eval)?;
            }
        }
        Ok(())
    }
}
