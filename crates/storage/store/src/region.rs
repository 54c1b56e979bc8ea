//! Describes how a store divides its keys into regions, and their sizes.

use crate::KeyRange;

/// A contiguous key range that is the unit of data placement. Regions guide planning only, and correctness
/// never depends on them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Region {
    pub id: u64,
    pub range: KeyRange,
    /// The estimated stored size, including all MVCC versions.
    pub approximate_bytes: u64,
    pub approximate_keys: u64,
    /// The placement of the region, if the engine has several stores.
    pub replicas: Option<RegionReplicas>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegionReplicas {
    pub leader_peer: u64,
    pub leader_store: u64,
    pub peers: Vec<u64>,
}

/// The outcome of `Store::split_regions`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RegionSplit {
    /// The number of new regions.
    pub regions: usize,
    /// The number of new regions that have reached their final stores.
    pub scattered: usize,
}

/// The estimated size of a key range, including all MVCC versions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RangeSize {
    pub keys: u64,
    pub bytes: u64,
}

impl RangeSize {
    pub fn of(regions: &[Region]) -> RangeSize {
        RangeSize {
            keys: regions.iter().map(|region| region.approximate_keys).sum(),
            bytes: regions.iter().map(|region| region.approximate_bytes).sum(),
        }
    }
}
