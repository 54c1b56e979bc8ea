//! COUNT, SUM and AVG of more different values than memory holds. The states of all groups give up their values to one DISTINCT,
//! which goes on on disk, and take in what that lets through. It keeps the order, so that sums of doubles stay what they are.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{AggregateCall, AggregateKind, AggregateState, Comparer, append_group_key};
use ilmenite_types::Datum;

use super::Group;
use crate::once::Once;
use crate::result::Row;
use crate::runtime::Runtime;
use crate::statement::{LONG_BYTES, compute_aside};

/// Whether its state is small but for the different values.
pub(super) fn may_spill(call: &AggregateCall) -> bool {
    call.distinct
        && matches!(
            call.kind,
            AggregateKind::Count | AggregateKind::Sum | AggregateKind::Avg
        )
}

/// What the states would give up.
pub(super) fn held_bytes(groups: &[Group], calls: &[AggregateCall]) -> u64 {
    let states = groups.iter().flat_map(|group| group.states.iter().zip(calls));
    let states = states.filter(|(_, call)| may_spill(call));
    states.map(|(state, _)| state.memory_bytes() as u64).sum()
}

/// The values of all groups and calls, each with its *place*: the number of its state, counted through all groups.
pub(super) struct Values(Once);

impl Values {
    /// Takes over what the states have.
    pub(super) async fn of(
        groups: &mut [Group],
        calls: &[AggregateCall],
        rt: &Runtime<'_>,
    ) -> Result<Values> {
        let mut values = Values(Once::default());
        for (at, group) in groups.iter_mut().enumerate() {
            rt.env.statement.turn_at(at).await?;
            for (nth, state) in group.states.iter_mut().enumerate() {
                if !may_spill(&calls[nth]) {
                    continue;
                }
                let had = if state.memory_bytes() > LONG_BYTES {
                    compute_aside(|| state.take_distinct()).await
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

    /// As [`AggregateState::update`].
    pub(super) fn update(
        &mut self,
        state: &mut AggregateState,
        call: &AggregateCall,
        place: usize,
        row: &[Datum],
        rt: &Runtime<'_>,
    ) -> Result<()> {
        // That of a new group would tell values apart by itself. It has none yet.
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
            // To be counted, the key is enough.
            args.clear();
        }
        args.push(Datum::UInt(place as u64));
        if let Some(mut args) = self.0.first(key, args, rt)? {
            args.pop();
            state.add_row(call, args, Vec::new(), &rt.eval)?;
        }
        Ok(())
    }

    /// After the last row: the states take in what was set aside.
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
                    return Err(Error::bug("a value that was set aside has lost its place"));
                };
                let (at, nth) = (place as usize / calls.len(), place as usize % calls.len());
                groups[at].states[nth].add_row(&calls[nth], args, Vec::new(), &rt.eval)?;
            }
        }
        Ok(())
    }
}
