//! Reads the versions of single keys. It searches a sorted run only when its `summary` admits that it has the next version.

use std::sync::Arc;

use fjall::{Database, Keyspace, Snapshot};
use ilmenite_store::{KeyHash, Timestamp};
use lsm_tree::{AnyTree, Memtable, Result, SeqNo};

use super::sorted_run::Blocks;
use super::source::Source;
use super::{ReadBounds, Run, RunSummaries, SstVersionTracker};
use crate::entry_key::{SUFFIX_LEN, split};

enum Origin {
    Memtable(Arc<Memtable>),
    /// A sorted run, its index among the runs, and the index of its first SST that does not end before the present key.
    Run(Run, usize, usize),
}

#[derive(Clone, Copy, PartialEq)]
enum InputState {
    /// The input has not been searched for the present key. No version of it is newer than this.
    Unsearched(Timestamp),
    /// The input is at the version with this timestamp.
    At(Timestamp),
    /// The search has found no further version.
    Exhausted,
    Skipped,
}

struct Input {
    origin: Origin,
    /// The iterator, from the first search on. The inner value is `None` if there were no entries left then.
    source: Option<Option<Source>>,
    state: InputState,
}

/// A reader of ascending keys. After a `seek`, it returns the same entries as `SstIter`, as long as they belong to that key.
pub struct PointReader {
    tree: AnyTree,
    seqno: SeqNo,
    summaries: RunSummaries,
    inputs: Vec<Input>,
    /// The entry key of the last `seek`.
    place: Vec<u8>,
    end: Option<Vec<u8>>,
    is_long: bool,
    /// The input of the entry that `advance` has returned.
    lead: Option<usize>,
}

impl PointReader {
    /// Opens a reader and seeks `reach.from`. See `SstIter::open` for `None`.
    pub fn open(
        db: &Database,
        keyspace: &Keyspace,
        seen: &SstVersionTracker,
        snapshot: &Snapshot,
        reach: ReadBounds<'_>,
    ) -> Option<PointReader> {
        let (memtable, runs, summaries) = seen.contents(db, keyspace, snapshot.seqno())?;
        let runs = runs
            .into_iter()
            .enumerate()
            .map(|(at, run)| Origin::Run(run, at, 0));
        let input = |origin| Input {
            origin,
            source: None,
            state: InputState::Skipped,
        };
        let mut reader = PointReader {
            tree: keyspace.tree.clone(),
            seqno: snapshot.seqno(),
            summaries,
            inputs: [Origin::Memtable(memtable)]
                .into_iter()
                .chain(runs)
                .map(input)
                .collect(),
            place: Vec::new(),
            end: reach.end.map(<[u8]>::to_vec),
            is_long: reach.is_long,
            lead: None,
        };
        reader.seek(reach.from);
        Some(reader)
    }

    /// Makes `advance` find the versions of the key of the entry `to`, from that entry on.
    pub fn seek(&mut self, to: &[u8]) {
        to.clone_into(&mut self.place);
        self.lead = None;
        let key = &to[..to.len().saturating_sub(SUFFIX_LEN)];
        let hash = KeyHash::of(key);
        for input in &mut self.inputs {
            let newest = match &mut input.origin {
                Origin::Memtable(_) => Some(Timestamp::MAX),
                Origin::Run(run, number, first) => {
                    *first += run[*first..].partition_point(|table| **table.metadata.key_range.max() < *to);
                    // The versions of a key can continue in the next SST.
                    let begins_in_time = |at: &usize| {
                        let least = run[*at].metadata.key_range.min();
                        **least <= *to || least.starts_with(key)
                    };
                    let tables = (*first..run.len()).take_while(begins_in_time);
                    tables
                        .filter_map(|at| self.summaries[*number][at].newest_of(hash))
                        .max()
                }
            };
            input.state = newest.map_or(InputState::Skipped, InputState::Unsearched);
        }
    }

    /// Moves to the next version of the key. Returns `false` at the end.
    pub fn advance(&mut self) -> fjall::Result<bool> {
        let is_first = self.lead.is_none();
        loop {
            if let Some(lead) = self.lead {
                self.leave(self.inputs[lead].state)?;
            }
            self.lead = self.find_lead()?;
            if self.lead_source().is_none_or(|lead| !lead.is_tombstone()) {
                break;
            }
        }
        if is_first {
            self.note_vain_searches();
        }
        Ok(self.lead.is_some())
    }

    pub fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.lead_source().map(|lead| (lead.key(), lead.value()))
    }

    #[cfg(test)]
    pub(super) fn searched_runs(&self) -> usize {
        self.inputs[1..]
            .iter()
            .filter(|input| input.source.is_some())
            .count()
    }

    fn lead_source(&self) -> Option<&Source> {
        self.inputs[self.lead?].source.as_ref()?.as_ref()
    }

    /// Advances the inputs that are at the version which has been returned.
    fn leave(&mut self, version: InputState) -> Result<()> {
        for input in self.inputs.iter_mut().filter(|input| input.state == version) {
            if let Some(Some(source)) = &mut input.source {
                source.advance()?;
            }
            input.note_position(&self.place);
        }
        Ok(())
    }

    /// Returns the input with the newest entry of the newest remaining version.
    fn find_lead(&mut self) -> Result<Option<usize>> {
        loop {
            // An unsearched input comes first among equal timestamps, because it may have that version's tombstone.
            let rank = |(at, input): (usize, &Input)| match (input.state, &input.source) {
                (InputState::Unsearched(ts), _) => Some((ts, SeqNo::MAX, at)),
                (InputState::At(ts), Some(Some(source))) => Some((ts, source.seqno(), at)),
                _ => None,
            };
            match self.inputs.iter().enumerate().filter_map(rank).max() {
                Some((_, SeqNo::MAX, at)) => self.search(at)?,
                found => return Ok(found.map(|(_, _, at)| at)),
            }
        }
    }

    fn search(&mut self, at: usize) -> Result<()> {
        let reach = ReadBounds {
            end: self.end.as_deref(),
            is_long: self.is_long,
            ..ReadBounds::onward(&self.place)
        };
        let input = &mut self.inputs[at];
        match (&mut input.source, &input.origin) {
            (Some(Some(source)), _) => source.seek(&self.place)?,
            (Some(None), _) => {}
            (source, Origin::Memtable(memtable)) => {
                *source = Some(Source::of_memtable(memtable.clone(), reach, self.seqno)?)
            }
            (source, Origin::Run(run, ..)) => {
                let blocks = Blocks::new(run.clone(), &self.tree, reach, || None);
                *source = Some(blocks.map_or(Ok(None), |blocks| Source::of_tables(blocks, self.seqno))?);
            }
        }
        input.note_position(&self.place);
        Ok(())
    }

    fn note_vain_searches(&self) {
        for (at, input) in self.inputs.iter().enumerate() {
            if let (Origin::Run(run, number, first), InputState::At(_) | InputState::Exhausted) =
                (&input.origin, input.state)
                && Some(at) != self.lead
            {
                self.summaries[*number][*first].note_vain_search(&self.tree, &run[*first]);
            }
        }
    }
}

impl Input {
    fn note_position(&mut self, place: &[u8]) {
        let source = self.source.iter().flatten().find(|source| !source.has_ended());
        self.state = match source.and_then(|source| split(source.key())) {
            Some((key, ts)) if split(place).is_some_and(|(wanted, _)| wanted == key) => InputState::At(ts),
            _ => InputState::Exhausted,
        };
    }
}
