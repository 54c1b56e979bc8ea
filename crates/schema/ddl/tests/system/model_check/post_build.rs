//! Model-checks the states of an index after its build: postponed and completed publication, retention after
//! a drop, and undo of the drop.
//!
//! None of these transitions scans rows, so the index must be consistent in every one of these states. The
//! proof is by induction: starting from any consistent state, two concurrent transactions on adjacent schema
//! versions leave the index consistent in either commit order.

use ilmenite_catalog::TableInfo;
use ilmenite_store::Timestamp;
use ilmenite_table::TableWriter;

use super::memory_store::State;
use super::{HANDLES, ModelChecker, S, Statement, now};

impl ModelChecker {
    /// Checks every pair of adjacent schema versions in `versions`, which must be in chronological order.
    /// Returns the number of transaction pairs in which both transactions committed.
    pub(super) fn afterwards(&mut self, versions: &[TableInfo]) -> Result<u64, String> {
        let writer = |table: &TableInfo| TableWriter::new(table.clone().into()).unwrap();
        let writers: Vec<TableWriter> = versions.iter().map(writer).collect();
        let meet = (1..writers.len()).flat_map(|at| [(at - 1, at), (at, at - 1)]);
        // Handles are symmetric, so the first transaction uses one fixed row, and the second uses the same
        // row or one other row.
        let firsts = self.statements_about(HANDLES[0]);
        let seconds = [firsts.clone(), self.statements_about(HANDLES[1])].concat();
        let pairs: Vec<_> = firsts
            .iter()
            .flat_map(|a| seconds.iter().map(move |b| (*a, *b)))
            .collect();
        let mut committed = 0;
        for state in self.exact_states() {
            for (one, other) in meet.clone() {
                for (&(first, second), in_order) in
                    pairs.iter().flat_map(|pair| [(pair, true), (pair, false)])
                {
                    *self.memory.state.lock() = state.clone();
                    let both = [(&writers[one], first), (&writers[other], second)];
                    committed += u64::from(self.run_concurrently(both, in_order)? == 2);
                    let way = format_args!("{first:?} in version {one}, {second:?} in version {other}");
                    self.exact().map_err(|e| format!("{e}\nafter {way}"))?;
                }
            }
        }
        Ok(committed)
    }

    /// Returns every consistent state of up to two rows with their index entries, over all value combinations
    /// that the index allows.
    fn exact_states(&mut self) -> Vec<State> {
        let choices = [None].into_iter().chain(self.model.values().map(Some));
        let mut states = Vec::new();
        for values in choices.clone().flat_map(|a| choices.clone().map(move |b| [a, b])) {
            let rows = HANDLES.into_iter().zip(values);
            let rows: Vec<_> = rows
                .filter_map(|(handle, value)| Some((handle, value?)))
                .collect();
            if let Some(mut world) = self.start(&rows) {
                for (key, value) in world.pending {
                    world.state.memory.put(key, Timestamp(S), Some(value));
                }
                states.push(world.state);
            }
        }
        states
    }

    /// Runs two transactions concurrently and returns how many committed. A transaction that is blocked by
    /// the other, or that changes nothing, is rolled back.
    fn run_concurrently(
        &self,
        both: [(&TableWriter, Statement); 2],
        in_order: bool,
    ) -> Result<usize, String> {
        let mut open = Vec::new();
        for (writer, statement) in both {
            let mut txn = self.resume(None);
            match self.statement(writer, &mut txn, statement) {
                Some(true) => open.push(txn),
                _ => now(txn.rollback()).unwrap(),
            }
        }
        if !in_order {
            open.reverse();
        }
        let count = open.len();
        for txn in open {
            now(txn.commit(Default::default())).map_err(|e| format!("commit failed: {e}"))?;
        }
        Ok(count)
    }
}
