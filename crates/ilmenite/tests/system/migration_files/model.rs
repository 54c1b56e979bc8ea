//! A model of a rollback. It sees the rows before the file, after the file and after the application's writes, but not
//! the journal.

use std::collections::{BTreeMap, BTreeSet};

pub(super) const TABLES: [&str; 2] = ["teams", "users"];

/// A table's position in `TABLES`, and a primary key.
pub(super) type RowId = (usize, i64);
/// A reference to the other table, a unique value, and two ordinary columns.
pub(super) type Values = [Option<i64>; 4];
pub(super) type State = BTreeMap<RowId, Values>;

const REFERENCE: usize = 0;
const UNIQUE: usize = 1;

pub(super) struct Rollback {
    /// The result for the rows without a conflict.
    pub state: State,
    pub conflicts: BTreeSet<RowId>,
}

/// `moved` has the former keys of the rows that the application has moved. A row that a constraint blocks can
/// stop at any of the file's statements, so `result` supplies its values, on which its relatives depend.
pub(super) fn roll_back(
    [before, applied, written, result]: [&State; 4],
    moved: &BTreeSet<RowId>,
) -> Rollback {
    let (mut state, mut conflicts) = (written.clone(), BTreeSet::new());
    for id in BTreeSet::from_iter(before.keys().chain(applied.keys())) {
        match (before.get(id), applied.get(id), written.get(id)) {
            (old, new, present) if old == new || (old.is_some() && old == present) => {}
            (_, Some(_), _) if moved.contains(id) => drop(conflicts.insert(*id)),
            (_, Some(_), None) => {}
            (Some(old), None, None) => drop(state.insert(*id, *old)),
            (None, new, present) if new == present => drop(state.remove(id)),
            (Some(old), Some(new), Some(present)) => {
                for at in (0..old.len()).filter(|at| old[*at] != new[*at] && old[*at] != present[*at]) {
                    match present[at] == new[at] {
                        true => state.get_mut(id).unwrap()[at] = old[at],
                        false => drop(conflicts.insert(*id)),
                    }
                }
            }
            _ => drop(conflicts.insert(*id)),
        }
    }
    let mut blocked = BTreeSet::new();
    while let Some(id) = offender(&state, written, &blocked) {
        assert!(blocked.insert(id), "{id:?} violates a constraint in {result:?}");
        match result.get(&id) {
            Some(present) => state.insert(id, *present),
            None => state.remove(&id),
        };
        conflicts.insert(id);
    }
    Rollback { state, conflicts }
}

/// Returns a restored row because of which `state` violates a constraint. `written` violates none.
fn offender(state: &State, written: &State, blocked: &BTreeSet<RowId>) -> Option<RowId> {
    let is_restored = |id: &RowId, at: usize| {
        !blocked.contains(id) && written.get(id).is_none_or(|present| present[at] != state[id][at])
    };
    for (id, values) in state {
        let has_same_value = |(other, theirs): (&RowId, &Values)| {
            other.0 == id.0 && other != id && theirs[UNIQUE] == values[UNIQUE]
        };
        if is_restored(id, UNIQUE) && state.iter().any(has_same_value) {
            return Some(*id);
        }
        match values[REFERENCE].map(|key| (1 - id.0, key)) {
            Some(parent) if !state.contains_key(&parent) => {
                return Some(if is_restored(id, REFERENCE) { *id } else { parent });
            }
            _ => {}
        }
    }
    None
}
