//! Decides whether a history of transactions on growing lists and sets is serializable.
//!
//! Every element is unique, so a read shows which transactions came before the reader and which came after
//! it. The final state of a list also gives the order of its writers. The history is serializable if the
//! graph of these dependencies has no cycle.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Object {
    /// One row, which holds its elements in the order of their writers.
    List(u64),
    /// The rows that match a predicate.
    Set(u64),
}

/// The elements that one transaction saw and added.
#[derive(Debug, Default)]
pub(super) struct Record {
    pub reads: Vec<(Object, Vec<u64>)>,
    pub writes: Vec<(Object, u64)>,
}

#[derive(Default)]
pub(super) struct History {
    pub committed: Vec<Record>,
    /// The final elements of each object.
    pub last: BTreeMap<Object, Vec<u64>>,
}

impl History {
    /// Describes an anomaly, or returns `None` if the history is serializable.
    pub(super) fn anomaly(&self) -> Option<String> {
        let cycle = match self.dependencies() {
            Ok(edges) => find_cycle(edges)?,
            Err(anomaly) => return Some(anomaly),
        };
        let records: Vec<&Record> = cycle.iter().map(|at| &self.committed[*at]).collect();
        Some(format!("a cycle of dependencies: {records:?}"))
    }

    /// Returns the pairs of transactions of which the first must precede the second.
    fn dependencies(&self) -> Result<BTreeSet<(usize, usize)>, String> {
        let mut writers = BTreeMap::new();
        for (at, record) in self.committed.iter().enumerate() {
            for (object, element) in &record.writes {
                if !self.last[object].contains(element) {
                    return Err(format!("a lost update: {object:?} lacks the committed {element}"));
                }
                writers.insert(*element, at);
            }
        }
        if let Some(element) = self.last.values().flatten().find(|e| !writers.contains_key(*e)) {
            return Err(format!("{element} was stored by a transaction that failed"));
        }
        let mut edges = BTreeSet::new();
        for (object, last) in &self.last {
            if matches!(object, Object::List(_)) {
                edges.extend(last.windows(2).map(|pair| (writers[&pair[0]], writers[&pair[1]])));
            }
        }
        for (at, record) in self.committed.iter().enumerate() {
            for (object, seen) in &record.reads {
                let last = &self.last[object];
                let has_existed = match object {
                    Object::List(_) => last.starts_with(seen),
                    Object::Set(_) => seen.iter().all(|element| last.contains(element)),
                };
                if !has_existed {
                    return Err(format!("{object:?} was read as {seen:?}, but ended as {last:?}"));
                }
                edges.extend(last.iter().map(|element| match seen.contains(element) {
                    true => (writers[element], at),
                    false => (at, writers[element]),
                }));
            }
        }
        edges.retain(|(from, to)| from != to);
        Ok(edges)
    }
}

fn find_cycle(mut edges: BTreeSet<(usize, usize)>) -> Option<Vec<usize>> {
    // Remove the edges that lead to a transaction without successors. Every path of the rest is endless.
    loop {
        let (count, sources) = (edges.len(), edges.iter().map(|(from, _)| *from));
        let sources: BTreeSet<usize> = sources.collect();
        edges.retain(|(_, to)| sources.contains(to));
        if edges.len() == count {
            break;
        }
    }
    let mut path = vec![edges.first()?.0];
    loop {
        let next = edges.range((*path.last()?, 0)..).next()?.1;
        if let Some(start) = path.iter().position(|at| *at == next) {
            return Some(path.split_off(start));
        }
        path.push(next);
    }
}
