//! Reads several runs of one table or index as one.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::LoserTree;

use super::block::BlockBuilder;
use super::{WriteBlock, WriteRun};
use crate::KeyRange;
use crate::key_order::order;

/// The size of the keys and values at which a merged block ends.
const BLOCK_BYTES: usize = 256 << 10;

/// The remaining writes of one run.
struct Cursor {
    run: WriteRun,
    /// The present block, its index in the run, and the index of its present write.
    block: Arc<WriteBlock>,
    block_at: usize,
    at: usize,
    remaining: usize,
}

impl Cursor {
    fn new(run: &WriteRun, range: &KeyRange, reverse: bool) -> Option<Cursor> {
        let (start, end) = run.span(range);
        let whole: usize = run.blocks[start.0..end.0].iter().map(|block| block.len()).sum();
        let (block_at, at) = run.first_of((start, end), reverse)?;
        Some(Cursor {
            run: run.clone(),
            block: run.blocks[block_at].clone(),
            block_at,
            at,
            remaining: whole + end.1 - start.1,
        })
    }

    #[inline]
    fn advance(&mut self, reverse: bool) {
        self.remaining -= 1;
        match reverse {
            _ if self.remaining == 0 => {}
            false if self.at + 1 < self.block.len() => self.at += 1,
            true if self.at > 0 => self.at -= 1,
            false => {
                self.block_at += 1;
                (self.block, self.at) = (self.run.blocks[self.block_at].clone(), 0);
            }
            true => {
                self.block_at -= 1;
                self.block = self.run.blocks[self.block_at].clone();
                self.at = self.block.len() - 1;
            }
        }
    }
}

/// The newest write of each key in a range of some runs, in scan order.
pub struct RunMerge {
    /// The cursors of the runs, oldest first.
    cursors: Vec<Cursor>,
    tree: LoserTree,
    prefix_len: usize,
    reverse: bool,
    /// The cursor whose present write `next` has returned.
    returned: Option<usize>,
    /// The key of the last returned write, without its prefix.
    last_key: Vec<u8>,
}

impl RunMerge {
    /// Merges `runs`, which must be oldest first.
    pub fn new<'r>(
        runs: impl IntoIterator<Item = &'r WriteRun>,
        range: &KeyRange,
        reverse: bool,
    ) -> RunMerge {
        let cursors = Vec::from_iter(
            runs.into_iter()
                .filter_map(|run| Cursor::new(run, range, reverse)),
        );
        let prefix_len = cursors
            .iter()
            .map(|cursor| cursor.run.prefix().len())
            .min()
            .unwrap_or(0);
        // The runs of several tables or indexes differ in their prefixes.
        let is_one = cursors
            .iter()
            .all(|cursor| cursor.run.prefix() == cursors[0].run.prefix());
        let (prefix_len, mut tree) = (if is_one { prefix_len } else { 0 }, LoserTree::default());
        tree.rebuild(cursors.len(), |a, b| {
            precedes(&cursors, (a, b), prefix_len, reverse)
        });
        RunMerge {
            cursors,
            tree,
            prefix_len,
            reverse,
            returned: None,
            last_key: Vec::new(),
        }
    }

    /// Merges the whole of `runs` in ascending order.
    pub fn of_all<'r>(runs: impl IntoIterator<Item = &'r WriteRun>) -> RunMerge {
        RunMerge::new(runs, &KeyRange::default(), false)
    }

    /// Returns an upper bound on the number of remaining writes.
    pub fn max_len(&self) -> usize {
        self.cursors.iter().map(|cursor| cursor.remaining).sum()
    }

    /// Returns the next write, as its block and its index there.
    #[inline]
    pub fn next_write(&mut self) -> Option<(&WriteBlock, usize)> {
        let (prefix_len, reverse, is_alone) = (self.prefix_len, self.reverse, self.cursors.len() == 1);
        loop {
            let passed = self.returned;
            if let Some(passed) = passed {
                self.cursors[passed].advance(reverse);
                let cursors = &self.cursors;
                self.tree
                    .replay(|a, b| precedes(cursors, (a, b), prefix_len, reverse));
            }
            let winner = self.tree.winner();
            self.returned = self
                .cursors
                .get(winner)
                .filter(|cursor| cursor.remaining > 0)
                .map(|_| winner);
            let cursor = &self.cursors[self.returned?];
            if is_alone {
                break;
            }
            let key = &cursor.block.key(cursor.at)[prefix_len..];
            if passed.is_none() || order(key, &self.last_key).is_ne() {
                self.last_key.clear();
                self.last_key.extend_from_slice(key);
                break;
            }
        }
        let cursor = &self.cursors[self.returned?];
        Some((&cursor.block, cursor.at))
    }

    /// Returns the key and the new value of the next write.
    pub fn next_change(&mut self) -> Option<(Bytes, Option<Bytes>)> {
        self.next_write()
            .map(|(block, at)| (block.key_bytes(at), block.value_bytes(at)))
    }
}

/// Returns whether the present write of cursor `a` comes before that of `b`. The newest write of a key is first.
#[inline]
fn precedes(cursors: &[Cursor], (a, b): (usize, usize), prefix_len: usize, reverse: bool) -> bool {
    let (first, second) = (&cursors[a], &cursors[b]);
    if first.remaining == 0 || second.remaining == 0 {
        return (first.remaining == 0, b) < (second.remaining == 0, a);
    }
    let (x, y) = (first.block.key(first.at), second.block.key(second.at));
    match order(&x[prefix_len..], &y[prefix_len..]) {
        std::cmp::Ordering::Equal => a > b,
        ordering => ordering.is_lt() != reverse,
    }
}

/// Merges runs of one table or index, which must be oldest first, into one.
pub(super) fn merged<'r>(runs: impl IntoIterator<Item = &'r WriteRun> + Clone) -> WriteRun {
    let bytes: usize = runs
        .clone()
        .into_iter()
        .flat_map(WriteRun::blocks)
        .map(|block| block.bytes())
        .sum();
    let (mut merge, mut blocks) = (RunMerge::of_all(runs), Vec::new());
    let (prefix_len, block_bytes) = (merge.prefix_len, bytes.div_ceil(bytes.div_ceil(BLOCK_BYTES)));
    let block_writes = merge.max_len().div_ceil(bytes / block_bytes);
    let empty = || BlockBuilder::with_capacity(block_writes, block_bytes);
    let mut builder = empty();
    while let Some((block, at)) = merge.next_write() {
        let write = block.write(at);
        if !builder.fits(write) {
            blocks.extend(
                std::mem::replace(&mut builder, empty())
                    .finish(prefix_len)
                    .map(Arc::new),
            );
        }
        builder.push(write);
    }
    blocks.extend(builder.finish(prefix_len).map(Arc::new));
    WriteRun {
        blocks: blocks.into(),
    }
}
