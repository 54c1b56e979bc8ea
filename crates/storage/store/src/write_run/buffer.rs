//! The runs in a transaction's write buffer.
//!
//! A block that follows the newest run of its table or index extends that run, so rows in key order are never copied.
//! Other runs are merged in tiers, so their number grows only with the logarithm of the writes. Runs stay separate
//! while a savepoint lies between them, so a rollback only removes runs.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::merge::merged;
use super::{RunMerge, WriteBlock, WriteRun};
use crate::{KeyFilter, KeyHash, KeyRange};

/// The number of runs of one tier that are merged into a run of the next tier.
const MERGE_WIDTH: usize = 8;
/// The most runs of one table or index, because each read searches all of them. Only savepoints leave that many.
const MAX_RUNS: usize = 64;
/// The size below which adjacent blocks of a run are combined, so that many small statements leave few blocks.
const SMALL_BLOCK_BYTES: usize = 16 << 10;
/// The factor by which a filter is larger than its keys need when it is made.
const FILTER_GROWTH: usize = 4;

struct Member {
    run: WriteRun,
    bytes: usize,
    /// The transaction's epoch at the run's newest write.
    epoch: u64,
    /// The number of merges that the run's writes have been through.
    tier: u32,
    /// Whether the engine is staging the run, which therefore must not change.
    is_frozen: bool,
}

impl Member {
    fn new(run: WriteRun, epoch: u64, tier: u32) -> Member {
        Member {
            bytes: run.memory_bytes(),
            run,
            epoch,
            tier,
            is_frozen: false,
        }
    }

    /// Returns whether every rollback that is still possible keeps both this run and the `next`, or neither.
    fn may_join(&self, next: &Member, oldest_savepoint: u64) -> bool {
        !self.is_frozen && (self.epoch == next.epoch || next.epoch < oldest_savepoint)
    }
}

/// Returns the run with the writes of `first`, followed by those of `second`.
fn chained(first: &WriteRun, second: &WriteRun) -> WriteRun {
    let (mut blocks, mut later) = (first.blocks.to_vec(), &second.blocks[..]);
    let is_small = |block: &WriteBlock| block.memory_bytes() < SMALL_BLOCK_BYTES;
    if let Some(last) = blocks.pop_if(|last| is_small(last) && is_small(&later[0])) {
        blocks.extend_from_slice(&merged(&[last.into(), later[0].clone().into()]).blocks);
        later = &later[1..];
    }
    blocks.extend_from_slice(later);
    WriteRun {
        blocks: blocks.into(),
    }
}

/// Chains and merges the runs of one table or index.
fn compact(members: &mut Vec<Member>, oldest_savepoint: u64) {
    let joins = |pair: &[Member]| pair[0].may_join(&pair[1], oldest_savepoint);
    let ascends = |pair: &[Member]| joins(pair) && pair[0].run.last_key() < pair[1].run.first_key();
    let is_full_tier = |tier: &[Member]| {
        tier.windows(2)
            .all(|pair| joins(pair) && pair[0].tier <= pair[1].tier)
    };
    loop {
        let (at, len, joined) = if let Some(at) = members.windows(2).position(ascends) {
            let (first, second) = (&members[at], &members[at + 1]);
            let run = chained(&first.run, &second.run);
            (at, 2, Member::new(run, second.epoch, first.tier.max(second.tier)))
        } else if let Some(at) = members.windows(MERGE_WIDTH).position(is_full_tier) {
            let (tier, last) = (&members[at..at + MERGE_WIDTH], &members[at + MERGE_WIDTH - 1]);
            let run = merged(tier.iter().map(|member| &member.run));
            (at, MERGE_WIDTH, Member::new(run, last.epoch, last.tier + 1))
        } else {
            return;
        };
        members.splice(at..at + len, [joined]);
    }
}

#[derive(Default)]
pub(crate) struct RunBuffer {
    /// The runs of each table and index by its prefix, oldest first. No list is empty.
    partitions: BTreeMap<Vec<u8>, Vec<Member>>,
    /// The filters that `prepare_lookups` has made, by prefix, each with the number of further keys that it can take.
    filters: BTreeMap<Vec<u8>, (KeyFilter, usize)>,
    bytes: usize,
}

impl RunBuffer {
    pub(crate) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the size of the runs that are not being staged.
    pub(crate) fn unfrozen_bytes(&self) -> usize {
        let members = self.partitions.values().flatten();
        members
            .filter(|member| !member.is_frozen)
            .map(|member| member.bytes)
            .sum()
    }

    fn members_of(&self, key: &[u8]) -> &[Member] {
        let mut before = self
            .partitions
            .range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        let found = before.next_back().filter(|(prefix, _)| key.starts_with(prefix));
        found.map_or(&[], |(_, members)| members)
    }

    pub(crate) fn has_room_for(&self, block: &WriteBlock) -> bool {
        self.members_of(block.prefix()).len() < MAX_RUNS
    }

    /// Adds a block as the newest writes. `oldest_savepoint` is the least epoch that can still be rolled back.
    pub(crate) fn add(&mut self, block: Arc<WriteBlock>, epoch: u64, oldest_savepoint: u64) {
        match self.filters.get_mut(block.prefix()) {
            Some((filter, room)) if *room >= block.len() => {
                block.keys().for_each(|key| filter.add(KeyHash::of(key)));
                *room -= block.len();
            }
            _ => drop(self.filters.remove(block.prefix())),
        }
        let members = self.partitions.entry(block.prefix().to_vec()).or_default();
        let size = |members: &[Member]| members.iter().map(|member| member.bytes).sum::<usize>();
        self.bytes -= size(members);
        members.push(Member::new(block.into(), epoch, 0));
        compact(members, oldest_savepoint);
        self.bytes += size(members);
    }

    /// Returns the newest write of `key`, if there is one. `Some(None)` is a deletion.
    #[inline]
    pub(crate) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        if self.is_empty() {
            return None;
        }
        let members = self.members_of(key);
        if let Some((filter, _)) = self.filters.get(members.first()?.run.prefix())
            && !filter.may_contain(KeyHash::of(key))
        {
            return None;
        }
        let (block, at) = members.iter().rev().find_map(|member| member.run.find(key))?;
        Some(block.value_bytes(at))
    }

    /// Makes `get` cheap for the absent keys of a table or index, if it has several runs to search.
    pub(crate) fn prepare_lookups(&mut self, prefix: &[u8]) {
        let members = self.members_of(prefix);
        if members.len() > 1 && !self.filters.contains_key(prefix) {
            let blocks = members.iter().flat_map(|member| member.run.blocks());
            let keys: usize = blocks.clone().map(|block| block.len()).sum();
            let mut filter = KeyFilter::for_keys(FILTER_GROWTH * keys);
            blocks
                .flat_map(|block| block.keys())
                .for_each(|key| filter.add(KeyHash::of(key)));
            self.filters
                .insert(prefix.to_vec(), (filter, (FILTER_GROWTH - 1) * keys));
        }
    }

    /// Returns `false` only if no run has a key of `block`.
    pub(crate) fn may_intersect(&self, block: &WriteBlock) -> bool {
        let members = self.members_of(block.prefix());
        members.iter().any(|member| member.run.may_intersect(block))
    }

    /// Returns the writes in `range`, or `None` if there are none.
    pub(crate) fn scan(&self, range: &KeyRange, reverse: bool) -> Option<RunMerge> {
        if self.is_empty() || range.is_empty() {
            return None;
        }
        let later = self
            .partitions
            .range::<[u8], _>((Bound::Excluded(&range.start[..]), Bound::Unbounded));
        let later = later.take_while(|(prefix, _)| range.contains(prefix));
        let members = self
            .members_of(&range.start)
            .iter()
            .chain(later.flat_map(|(_, members)| members));
        let merge = RunMerge::new(members.map(|member| &member.run), range, reverse);
        (merge.max_len() > 0).then_some(merge)
    }

    /// Returns all runs in the order of their prefixes, and oldest first for each.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &WriteRun> {
        self.partitions.values().flatten().map(|member| &member.run)
    }

    fn remove(&mut self, mut is_removed: impl FnMut(&Member) -> bool) -> Vec<WriteRun> {
        let mut removed = Vec::new();
        self.partitions.retain(|prefix, members| {
            for member in members.extract_if(.., |member| is_removed(member)) {
                self.filters.remove(prefix);
                self.bytes -= member.bytes;
                removed.push(member.run);
            }
            !members.is_empty()
        });
        removed
    }

    /// Removes and returns the runs that were written from `epoch` on.
    pub(crate) fn roll_back(&mut self, epoch: u64) -> Vec<WriteRun> {
        self.remove(|member| member.epoch >= epoch)
    }

    /// Removes and returns the runs that `freeze` has returned.
    pub(crate) fn remove_frozen(&mut self) -> Vec<WriteRun> {
        self.remove(|member| member.is_frozen)
    }

    /// Returns whether `freeze` would return any run.
    pub(crate) fn has(&self, selection: RunSelection) -> bool {
        self.partitions
            .values()
            .any(|members| !selection.of(members).is_empty())
    }

    /// Marks the selected runs as being staged, and returns them in the order of `runs`. No run may be frozen yet.
    pub(crate) fn freeze(&mut self, selection: RunSelection) -> Vec<WriteRun> {
        let mut frozen = Vec::new();
        for members in self.partitions.values_mut() {
            let selected = selection.of(members);
            for member in &mut members[selected] {
                member.is_frozen = true;
                frozen.push(member.run.clone());
            }
        }
        frozen
    }
}

/// A choice of runs to stage. It never has a run without the older runs of the same table or index.
#[derive(Clone, Copy)]
pub(crate) enum RunSelection {
    /// The runs that were written before this epoch.
    Before(u64),
    /// The runs of at least this size that overlap no other run of their table or index. Their files do not overlap
    /// either, so readers gain nothing if such a run stays in memory.
    Ascending(usize),
}

impl RunSelection {
    pub(crate) const ALL: RunSelection = RunSelection::Before(u64::MAX);

    fn of(self, members: &[Member]) -> std::ops::Range<usize> {
        let first = members.partition_point(|member| member.is_frozen);
        match (self, &members[first..]) {
            (RunSelection::Before(epoch), rest) => first..first + rest.partition_point(|it| it.epoch < epoch),
            (RunSelection::Ascending(bytes), [only]) if only.tier == 0 && only.bytes >= bytes => {
                first..first + 1
            }
            (RunSelection::Ascending(_), _) => first..first,
        }
    }
}
