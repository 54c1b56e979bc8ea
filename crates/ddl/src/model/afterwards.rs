//! What becomes of an index that is built: its publish is postponed and completed, it is dropped and kept, the drop is undone.
//!
//! None of these goes through rows, so the index has to be exact in all of them. That is shown by induction: from every exact state,
//! two transactions at once, of two schema versions that can meet, leave it exact in whichever order they commit.

use ilmenite_catalog::TableInfo;
use ilmenite_store::Timestamp;
use ilmenite_table::TableWriter;

use super::memory::State;
use super::{HANDLES, S, Search, Statement, now};

impl Search {
    /// `versions`: in the order in which they come. Tells how many pairs of transactions have both committed.
    pub(super) fn afterwards(&mut self, versions: &[TableInfo]) -> Result<u64, String> {
        let writer = |table: &TableInfo| TableWriter::new(table.clone().into()).unwrap();
        let writers: Vec<TableWriter> = versions.iter().map(writer).collect();
        let meet = (1..writers.len()).flat_map(|at| [(at - 1, at), (at, at - 1)]);
        // The handles are alike: the first transaction is about one row, the second about that or another.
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
                    committed += u64::from(self.at_once(both, in_order)? == 2);
                    let way = format_args!("{first:?} in version {one}, {second:?} in version {other}");
                    self.exact().map_err(|e| format!("{e}\nafter {way}"))?;
                }
            }
        }
        Ok(committed)
    }

    /// Two rows with all values that the index bears, and their entries.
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

    /// Tells how many have committed: one that has to wait for the other, or changes nothing, does not.
    fn at_once(&self, both: [(&TableWriter, Statement); 2], in_order: bool) -> Result<usize, String> {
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
