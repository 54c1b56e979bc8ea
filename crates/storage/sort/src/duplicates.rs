//! Detects, counts and samples duplicate keys in a sorted stream. Every removed entry is accounted for.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::run::hex_bytes;
use ilmenite_store::EntryDigest;

/// The maximum number of duplicates whose keys and values are retained. Further duplicates are only counted.
pub const MAX_DUPLICATE_SAMPLES: usize = 100;

/// The maximum total size of the retained samples.
const MAX_SAMPLE_BYTES: usize = 4 << 20;

/// The policy for entries with equal keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DuplicatePolicy {
    /// All entries are kept.
    Allow,
    /// Only the first entry for a key is kept, and later entries are reported as conflicts. With
    /// `collapse_equal`, a later entry with the same value is treated as the same entry read twice and is not
    /// a conflict.
    Detect { collapse_equal: bool },
}

/// Two entries with the same key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Duplicate {
    #[serde(with = "hex_bytes")]
    pub key: Bytes,
    /// The value of the entry that was kept.
    #[serde(with = "hex_bytes")]
    pub first: Bytes,
    #[serde(with = "hex_bytes")]
    pub second: Bytes,
}

/// The entries removed from a sorted stream. The invariant is: input = output + `conflicting` + `collapsed`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Duplicates {
    /// A sample of the duplicate key conflicts: the first ones found.
    pub samples: Vec<Duplicate>,
    /// The digest (count, size and checksum) of all entries reported as duplicate key conflicts.
    pub conflicting: EntryDigest,
    /// The digest (count, size and checksum) of the entries that were removed because an identical entry
    /// preceded them.
    pub collapsed: EntryDigest,
}

impl Duplicates {
    pub fn is_empty(&self) -> bool {
        self.conflicting.entries == 0
    }

    pub fn count(&self) -> u64 {
        self.conflicting.entries
    }

    pub fn merge(&mut self, other: Duplicates) {
        self.conflicting.merge(&other.conflicting);
        self.collapsed.merge(&other.collapsed);
        for sample in other.samples {
            self.add_sample(sample);
        }
    }

    fn add_sample(&mut self, sample: Duplicate) {
        if self.samples.len() < MAX_DUPLICATE_SAMPLES {
            let held: usize = self.samples.iter().map(Duplicate::bytes).sum();
            // Always keep one sample, so that the error message can show the duplicate key.
            if self.samples.is_empty() || held + sample.bytes() <= MAX_SAMPLE_BYTES {
                self.samples.push(sample);
            }
        }
    }
}

impl Duplicate {
    fn bytes(&self) -> usize {
        self.key.len() + self.first.len() + self.second.len()
    }
}

/// Applies a duplicate policy to adjacent entries of a sorted stream.
#[derive(Debug)]
pub(crate) struct DuplicateFilter {
    policy: DuplicatePolicy,
    pub found: Duplicates,
}

impl DuplicateFilter {
    pub(crate) fn new(policy: DuplicatePolicy) -> Self {
        DuplicateFilter {
            policy,
            found: Duplicates::default(),
        }
    }

    /// Returns whether the policy requires comparing adjacent keys.
    #[inline]
    pub(crate) fn detects_duplicates(&self) -> bool {
        self.policy != DuplicatePolicy::Allow
    }

    /// Handles an entry whose key equals that of the last kept entry. Returns whether to keep this entry too.
    #[cold]
    pub(crate) fn keeps_duplicate(&mut self, key: &[u8], first: &[u8], second: &[u8]) -> bool {
        let DuplicatePolicy::Detect { collapse_equal } = self.policy else {
            return true;
        };
        if collapse_equal && first == second {
            self.found.collapsed.add(key, second);
            return false;
        }
        self.found.conflicting.add(key, second);
        if self.found.samples.len() < MAX_DUPLICATE_SAMPLES {
            self.found.add_sample(Duplicate {
                key: Bytes::copy_from_slice(key),
                first: Bytes::copy_from_slice(first),
                second: Bytes::copy_from_slice(second),
            });
        }
        false
    }
}
