//! Decides whether a build can use an in-memory shuffle, and assigns key ranges to nodes. The layout is a
//! pure function of a sample and of the nodes' resources.

use bytes::Bytes;
use ilmenite_catalog::IndexId;
use ilmenite_sort::{ShuffleBatch, split_points};
use ilmenite_store::key_order::order;
use serde::{Deserialize, Serialize};

use crate::sizing::shuffle_reader_bytes;

/// The maximum memory of one range, in bytes. Sorting a range cannot be interrupted, and this size takes a
/// few seconds.
const MAX_RANGE_BYTES: u64 = 512 << 20;
/// The maximum number of key ranges in a shuffle. It is limited because each read-index subtask buffers one
/// batch per range and stores one entry count per range in its output.
const MAX_RANGES: usize = 1024;
/// A node's buffers for shuffled entries are planned to use at most `1 / BUDGET_DIVISOR` of the memory budget
/// that its read-index subtasks leave. The rest is headroom for other builds and for sampling error.
const BUDGET_DIVISOR: u64 = 2;

/// A node that is available to sort shuffle ranges.
#[derive(Debug, Clone)]
pub struct ShuffleNode {
    pub owner: RangeOwner,
    /// The number of subtasks that the node runs concurrently.
    pub threads: u32,
    pub budget_bytes: u64,
    /// The part of `budget_bytes` that the node already uses to buffer the shuffled entries of other builds.
    pub held_bytes: u64,
}

/// The estimated size of an index and a sample of its keys. The keys have no index prefix, as during sorting.
pub struct SampledIndex<'a> {
    pub id: IndexId,
    pub entries: u64,
    pub bytes: u64,
    pub keys: Vec<&'a [u8]>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RangeOwner {
    pub node_id: String,
    pub status_address: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShuffledRange {
    pub index_id: IndexId,
    /// The range's first key, which is empty for the first range of an index. A range ends where the next
    /// range starts.
    pub start: Bytes,
    /// The position of the range's owner in `ShuffleLayout::owners`.
    pub owner: usize,
}

/// The assignment of key ranges to nodes for a shuffle. A range is identified by its position in `ranges`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShuffleLayout {
    pub owners: Vec<RangeOwner>,
    /// The ranges, grouped by index and sorted by key within each index.
    pub ranges: Vec<ShuffledRange>,
}

impl ShuffleLayout {
    /// Computes the layout for a table that is read by `parts` subtasks. An error gives the reason why the
    /// build must use sorted runs instead.
    pub fn new(
        indexes: Vec<SampledIndex<'_>>,
        sorters: &[ShuffleNode],
        parts: u64,
    ) -> Result<ShuffleLayout, String> {
        // Assign ranges to one thread of each node in turn, so that even a small number of ranges is spread
        // over the nodes.
        let rounds = 0..sorters.iter().map(|sorter| sorter.threads).max().unwrap_or(0);
        let nodes_in_round = |round| (0..sorters.len()).filter(move |at| sorters[*at].threads > round);
        let threads: Vec<usize> = rounds.flat_map(nodes_in_round).collect();
        if threads.is_empty() {
            return Err("no node is available to sort the index entries".into());
        }
        let parallelism = parts.clamp(1, threads.len() as u64);
        let (mut ranges, mut held_bytes) = (Vec::new(), vec![0; sorters.len()]);
        for mut index in indexes {
            let bytes = index.bytes + index.entries * ShuffleBatch::ENTRY_BYTES as u64;
            let wanted = bytes
                .div_ceil(MAX_RANGE_BYTES)
                .max(1)
                .next_multiple_of(parallelism);
            index.keys.sort_unstable();
            let points = split_points(&index.keys, wanted.min(MAX_RANGES as u64) as usize);
            let range_bytes = bytes / (points.len() as u64 + 1);
            if range_bytes > MAX_RANGE_BYTES || ranges.len() + points.len() >= MAX_RANGES {
                return Err("the index entries are too large to sort in memory".into());
            }
            for start in std::iter::once(Bytes::new()).chain(points) {
                let (index_id, owner) = (index.id, threads[ranges.len() % threads.len()]);
                held_bytes[owner] += range_bytes;
                ranges.push(ShuffledRange {
                    index_id,
                    start,
                    owner,
                });
            }
        }
        for (sorter, bytes) in sorters.iter().zip(held_bytes) {
            let readers_bytes = parts.min(sorter.threads.into()) * shuffle_reader_bytes(ranges.len());
            let free_bytes = sorter
                .budget_bytes
                .saturating_sub(sorter.held_bytes + readers_bytes);
            if bytes > free_bytes / BUDGET_DIVISOR {
                let (mib, free_mib) = (bytes.div_ceil(1 << 20), free_bytes >> 20);
                return Err(format!(
                    "a node would hold {mib} MiB of index entries, more than half of the {free_mib} MiB \
                     available in its ilmenite_ddl_memory_budget"
                ));
            }
        }
        let owners = sorters.iter().map(|sorter| sorter.owner.clone()).collect();
        Ok(ShuffleLayout { owners, ranges })
    }

    pub(crate) fn owner_of(&self, range: usize) -> &RangeOwner {
        &self.owners[self.ranges[range].owner]
    }

    /// Returns the positions of an index's ranges in `ranges`.
    pub(crate) fn index_ranges(&self, id: IndexId) -> std::ops::Range<usize> {
        let first = self
            .ranges
            .iter()
            .take_while(|range| range.index_id != id)
            .count();
        let matching = self.ranges[first..]
            .iter()
            .take_while(|range| range.index_id == id);
        first..first + matching.count()
    }

    /// Returns the position of the range that contains `key`, among the ranges of one index.
    #[inline]
    pub(crate) fn find(&self, index_ranges: &std::ops::Range<usize>, key: &[u8]) -> usize {
        let others = &self.ranges[index_ranges.start + 1..index_ranges.end];
        index_ranges.start + others.partition_point(|range| order(&range.start, key).is_le())
    }

    /// Returns a human-readable summary of the layout.
    pub fn describe(&self) -> String {
        let owns = |at: &usize| self.ranges.iter().any(|range| range.owner == *at);
        match ((0..self.owners.len()).filter(owns).count(), self.ranges.len()) {
            (1, 1) => "the index entries fit in the memory of one node".into(),
            (1, ranges) => format!("the index entries fit in the memory of one node, in {ranges} ranges"),
            (nodes, ranges) => {
                format!("the index entries fit in the memory of {nodes} nodes, in {ranges} ranges")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(mib: u64, threads: &[u32], budget_mib: u64, parts: u64) -> Result<ShuffleLayout, String> {
        let keys: Vec<[u8; 2]> = (0..8192u16).rev().map(u16::to_be_bytes).collect();
        let index = |id| SampledIndex {
            id,
            entries: 0,
            bytes: mib << 20,
            keys: keys.iter().map(|key| &key[..]).collect(),
        };
        let sorter = |threads: &u32| ShuffleNode {
            owner: RangeOwner {
                node_id: String::new(),
                status_address: String::new(),
            },
            threads: *threads,
            budget_bytes: budget_mib << 20,
            held_bytes: 10 << 20,
        };
        let sorters: Vec<ShuffleNode> = threads.iter().map(sorter).collect();
        ShuffleLayout::new(vec![index(7), index(3)], &sorters, parts)
    }

    fn owners(layout: Result<ShuffleLayout, String>) -> Vec<usize> {
        layout.unwrap().ranges.iter().map(|range| range.owner).collect()
    }

    #[test]
    fn ranges_are_spread_over_threads_and_large_indexes_get_more() {
        assert_eq!(owners(layout(30, &[2, 1], 1000, 99)), [0, 1, 0, 0, 1, 0]);
        assert_eq!(owners(layout(30, &[4, 4, 4], 1000, 2)), [0, 1, 2, 0]);
        assert_eq!(owners(layout(1100, &[1, 1], 9000, 99)), [0, 1, 0, 1, 0, 1, 0, 1]);
    }

    #[test]
    fn index_that_exceeds_the_memory_budget_is_not_shuffled() {
        assert!(layout(100, &[1, 1], 216, 9).is_ok());
        let why = layout(101, &[1, 1], 216, 9).unwrap_err();
        assert!(why.contains("101 MiB") && why.contains("200 MiB"), "{why}");
        assert!(layout(1 << 20, &[1], 1 << 30, 9).is_err());
        assert!(layout(1, &[16], 128, 99).is_err(), "its readers take all");
        assert!(layout(1, &[], 100, 9).is_err());
    }

    #[test]
    fn each_key_maps_to_one_range_of_its_index() {
        let layout = layout(30, &[4], 1000, 9).unwrap();
        assert_eq!((layout.index_ranges(7), layout.index_ranges(3)), (0..4, 4..8));
        let keys: [&[u8]; 5] = [b"", &[7, 255, 255], &[8], &[16, 0], &[255]];
        assert_eq!(keys.map(|key| layout.find(&(4..8), key)), [4, 4, 5, 6, 7]);
    }
}
