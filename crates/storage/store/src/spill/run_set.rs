//! A sorted map of writes that is stored in runs, and that can roll back to a savepoint.
//!
//! A run holds every version of a key that a savepoint could restore, labelled with its epoch. A rollback
//! touches no file: it hides the epochs from the savepoint on in all existing runs. Runs of a similar size
//! are merged, so their number grows only with the logarithm of the total size.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::off_the_runtime;

use super::directory::SpillDir;
use super::run::{Run, RunCursor, RunWriter};
use super::write::Write;
use crate::{KeyFilter, KeyHash, KeyRange, Result};

/// The number of keys for which the filter is made, which then has 2 MiB.
const FILTER_KEYS: usize = 1_398_000;
/// The number of runs of one tier that are merged into a run of the next tier.
pub(super) const MERGE_WIDTH: usize = 16;
/// The number of bytes that are written between two chances to cancel the work.
const SLICE_BYTES: u64 = 4 << 20;

#[derive(Clone)]
struct Member {
    run: Arc<Run>,
    /// The number of merges that the run's writes have been through.
    tier: u32,
    /// The first epoch that was rolled back.
    undone_from: u64,
}

#[derive(Default)]
pub(crate) struct RunSet {
    /// The runs, oldest first.
    members: Vec<Member>,
    /// The keys that were ever added, including those that were rolled back.
    filter: Option<KeyFilter>,
}

impl RunSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns a set that also has `versions`, whose epochs must be newer than those of the same keys in this
    /// set. `oldest_savepoint` is the least epoch that can still be rolled back.
    ///
    /// This set does not change, so an error or a cancellation loses nothing.
    pub(crate) async fn with(
        &self,
        dir: &Arc<SpillDir>,
        mut versions: Vec<(Bytes, Write)>,
        oldest_savepoint: u64,
    ) -> Result<RunSet> {
        let (mut members, mut filter) = (self.members.clone(), self.filter.clone());
        off_the_runtime(|| {
            versions.sort_unstable_by(|a, b| (&a.0, a.1.epoch).cmp(&(&b.0, b.1.epoch)));
            let filter = filter.get_or_insert_with(|| KeyFilter::for_keys(FILTER_KEYS));
            versions.iter().for_each(|(key, _)| filter.add(KeyHash::of(key)));
        });
        members.push(write_run(dir, versions.into_iter().map(Ok), 0).await?);
        while let Some(first) = members.len().checked_sub(MERGE_WIDTH)
            && members[first].tier == members[members.len() - 1].tier
        {
            let inputs = members.split_off(first);
            let merged = MergedRuns::new(&inputs, &KeyRange::default(), false, oldest_savepoint)?;
            members.push(write_run(dir, merged, inputs[0].tier + 1).await?);
        }
        Ok(RunSet { members, filter })
    }

    /// Removes the writes of `epoch` and all later epochs.
    pub(crate) fn roll_back(&mut self, epoch: u64) {
        self.members.retain_mut(|member| {
            member.undone_from = member.undone_from.min(epoch);
            member.run.least_epoch < member.undone_from
        });
    }

    /// Returns the value of the key's latest write, if there is one. `Some(None)` is a deletion.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>> {
        let may_contain = |filter: &KeyFilter| filter.may_contain(KeyHash::of(key));
        if self.is_empty() || !self.filter.as_ref().is_some_and(may_contain) {
            return Ok(None);
        }
        let range = KeyRange::point(key);
        for member in self.members.iter().rev() {
            if let Some((_, write)) = Input::open(member, &range, true)?.head {
                // Copy the value, because a slice would keep its whole block in memory.
                return Ok(Some(write.value.as_deref().map(Bytes::copy_from_slice)));
            }
        }
        Ok(None)
    }

    /// Returns the latest write of each key in `range`. Later changes to the set do not affect the result.
    pub(crate) fn scan(&self, range: &KeyRange, reverse: bool) -> Result<MergedRuns> {
        MergedRuns::new(&self.members, range, reverse, u64::MAX)
    }

    #[cfg(test)]
    pub(super) fn runs(&self) -> usize {
        self.members.len()
    }
}

async fn write_run(
    dir: &Arc<SpillDir>,
    mut versions: impl Iterator<Item = Result<(Bytes, Write)>>,
    tier: u32,
) -> Result<Member> {
    let mut writer = RunWriter::new(dir)?;
    while off_the_runtime(|| write_slice(&mut writer, &mut versions))? {
        tokio::task::yield_now().await;
    }
    Ok(Member {
        run: Arc::new(writer.finish()?),
        tier,
        undone_from: u64::MAX,
    })
}

/// Writes about `SLICE_BYTES`. Returns whether `versions` may have more.
fn write_slice(
    writer: &mut RunWriter,
    versions: &mut impl Iterator<Item = Result<(Bytes, Write)>>,
) -> Result<bool> {
    let end = writer.bytes() + SLICE_BYTES;
    while writer.bytes() < end {
        let Some((key, write)) = versions.next().transpose()? else {
            return Ok(false);
        };
        writer.push(&key, &write)?;
    }
    Ok(true)
}

/// One run of a merge, with its next version that was not rolled back.
struct Input {
    cursor: RunCursor,
    undone_from: u64,
    head: Option<(Bytes, Write)>,
}

impl Input {
    fn open(member: &Member, range: &KeyRange, reverse: bool) -> Result<Input> {
        let mut input = Input {
            cursor: RunCursor::new(member.run.clone(), range.clone(), reverse),
            undone_from: member.undone_from,
            head: None,
        };
        input.advance()?;
        Ok(input)
    }

    /// Moves to the next version, and returns the previous head.
    fn advance(&mut self) -> Result<Option<(Bytes, Write)>> {
        loop {
            let next = self.cursor.read()?;
            if next
                .as_ref()
                .is_none_or(|(_, write)| write.epoch < self.undone_from)
            {
                return Ok(std::mem::replace(&mut self.head, next));
            }
        }
    }
}

/// Iterates over several runs in the order of key and epoch.
pub(crate) struct MergedRuns {
    inputs: Vec<Input>,
    reverse: bool,
    /// The position of the input that has the next version.
    least: Option<usize>,
    /// The versions of a key that precede this epoch are combined into one.
    separate_from: u64,
}

impl MergedRuns {
    fn new(members: &[Member], range: &KeyRange, reverse: bool, separate_from: u64) -> Result<Self> {
        let mut inputs = Vec::new();
        for member in members {
            inputs.extend(Some(Input::open(member, range, reverse)?).filter(|input| input.head.is_some()));
        }
        let mut merged = MergedRuns {
            inputs,
            reverse,
            least: None,
            separate_from,
        };
        merged.find_least();
        Ok(merged)
    }

    /// Returns whether no write remains.
    pub(crate) fn is_finished(&self) -> bool {
        self.least.is_none()
    }

    fn find_least(&mut self) {
        let heads = self.inputs.iter().enumerate().filter_map(|(at, input)| {
            let (key, write) = input.head.as_ref()?;
            Some((key, write.epoch, at))
        });
        let next = if self.reverse { heads.max() } else { heads.min() };
        self.least = next.map(|(.., at)| at);
    }

    /// Removes and returns the next version if it satisfies `wanted`.
    fn pop_if(&mut self, wanted: impl Fn(&Bytes, &Write) -> bool) -> Result<Option<(Bytes, Write)>> {
        let Some(at) = self.least else {
            return Ok(None);
        };
        let input = &mut self.inputs[at];
        if !input.head.as_ref().is_some_and(|(key, write)| wanted(key, write)) {
            return Ok(None);
        }
        let version = input.advance()?;
        self.find_least();
        Ok(version)
    }

    fn read(&mut self) -> Result<Option<(Bytes, Write)>> {
        let Some((key, mut write)) = self.pop_if(|_, _| true)? else {
            return Ok(None);
        };
        let separate_from = self.separate_from;
        while let Some((_, other)) = self.pop_if(|next, other| *next == key && other.epoch < separate_from)? {
            write = match self.reverse {
                true => write.after(&other),
                false => other.after(&write),
            };
        }
        Ok(Some((key, write)))
    }
}

impl Iterator for MergedRuns {
    type Item = Result<(Bytes, Write)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().transpose()
    }
}
