//! Divides the memory of a merge among its readers, their read-ahead and its writer.
//!
//! Every reader holds one response. The read-ahead is a small pool that all readers share, because a merge
//! knows from the runs' sparse indexes which reader will need data next. A second buffer for every reader
//! would halve the size of the requests, and so double their number.

use ilmenite_objstore::ObjectStorage;
use serde::{Deserialize, Serialize};

use crate::format::BLOCK_RAW_BYTES;
use crate::run::{RunMeta, overlap};
use crate::writer::{MAX_PART_BYTES, WriterOptions};

/// The per-block overhead in a run's footer, excluding the block's first key.
const BLOCK_INFO_BYTES: u64 = 30;
/// The footer size of a full run file of typical entries, rounded up.
const TYPICAL_FOOTER_BYTES: usize = 256 << 10;

/// The properties of run files that determine a reader's memory use. Each is the maximum over a set of runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunShape {
    pub max_block_bytes: usize,
    pub footer_bytes: usize,
    pub stored_bytes: usize,
}

impl RunShape {
    pub fn from_runs<'a>(runs: impl IntoIterator<Item = &'a RunMeta>) -> RunShape {
        let shapes = runs.into_iter().map(|run| RunShape {
            max_block_bytes: run.max_block_bytes as usize,
            footer_bytes: run.footer_bytes as usize,
            stored_bytes: run.stored_bytes as usize,
        });
        shapes.fold(RunShape::default(), RunShape::covering)
    }

    /// Predicts the shape of a run file. Compression cannot be assumed, because blocks are compressed only
    /// while uploads are slower than the writer.
    pub fn for_file(file_bytes: u64, key_bytes: u64) -> RunShape {
        let blocks = file_bytes.div_ceil(BLOCK_RAW_BYTES as u64);
        RunShape {
            max_block_bytes: BLOCK_RAW_BYTES + key_bytes as usize,
            footer_bytes: (blocks * (key_bytes + BLOCK_INFO_BYTES)) as usize,
            stored_bytes: file_bytes as usize,
        }
    }

    pub(crate) fn covering(self, other: RunShape) -> RunShape {
        RunShape {
            max_block_bytes: self.max_block_bytes.max(other.max_block_bytes),
            footer_bytes: self.footer_bytes.max(other.footer_bytes),
            stored_bytes: self.stored_bytes.max(other.stored_bytes),
        }
    }

    /// Returns the memory of one reader apart from its response: one decoded block and the sparse index.
    fn reader_bytes(&self) -> usize {
        self.max_block_bytes + 3 * self.footer_bytes
    }

    /// Returns the size of the response to a request, which can be one block larger than `request_bytes`.
    fn response_bytes(&self, request_bytes: usize) -> usize {
        (request_bytes + self.max_block_bytes).min(self.stored_bytes)
    }

    /// Returns the minimum memory for reading `readers` runs concurrently.
    pub(crate) fn min_read_bytes(&self, readers: usize) -> usize {
        let responses = readers + min_read_ahead(readers);
        readers * self.reader_bytes() + responses * self.response_bytes(ReadOptions::MIN_REQUEST_BYTES)
    }

    /// Returns how many runs can be read concurrently within `budget_bytes`. The result is at least 1.
    pub(crate) fn fan_in(&self, budget_bytes: usize) -> usize {
        let (mut fits, mut fails) = (1, budget_bytes / self.reader_bytes().max(1) + 1);
        while fits + 1 < fails {
            let middle = fits.midpoint(fails);
            match self.min_read_bytes(middle) <= budget_bytes {
                true => fits = middle,
                false => fails = middle,
            }
        }
        fits
    }
}

/// Returns the number of read-ahead requests that keeps a merge of `readers` runs busy. It grows with the
/// number of runs, because their requests get smaller and so need more concurrency.
fn min_read_ahead(readers: usize) -> usize {
    readers.isqrt() + usize::from(readers > 1)
}

/// The request size and the read-ahead of a merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReadOptions {
    /// The minimum uncompressed size that one request covers, unless the object ends first.
    pub request_bytes: usize,
    /// The number of requests that all readers together may have made ahead of the responses that they are
    /// consuming.
    pub read_ahead: usize,
}

impl ReadOptions {
    /// The smallest request size.
    pub(crate) const MIN_REQUEST_BYTES: usize = 256 << 10;
    /// The maximum request size for a local scratch directory. Extra requests to a local disk cost less than
    /// the memory that larger requests would touch.
    const SCRATCH_REQUEST_BYTES: usize = 1 << 20;

    /// Returns the best options with which `readers` readers stay within the budget, or `None` if even the
    /// minimum does not fit. Memory goes to larger requests, up to whole objects, and then to more
    /// read-ahead.
    pub(crate) fn for_budget(budget_bytes: usize, readers: usize, shape: RunShape) -> Option<ReadOptions> {
        let readers = readers.max(1);
        if shape.min_read_bytes(readers) > budget_bytes {
            return None;
        }
        let responses_bytes = budget_bytes - readers * shape.reader_bytes();
        let whole_objects = responses_bytes / shape.response_bytes(MAX_PART_BYTES).max(1);
        let ahead = min_read_ahead(readers);
        Some(match whole_objects >= readers + ahead {
            true => ReadOptions {
                request_bytes: MAX_PART_BYTES,
                read_ahead: (whole_objects - readers).min(2 * readers),
            },
            false => ReadOptions {
                request_bytes: responses_bytes / (readers + ahead) - shape.max_block_bytes,
                read_ahead: ahead,
            },
        })
    }

    pub(crate) fn for_scratch(self, readers: usize) -> ReadOptions {
        ReadOptions {
            request_bytes: self.request_bytes.min(Self::SCRATCH_REQUEST_BYTES),
            read_ahead: self.read_ahead.min(readers),
        }
    }
}

/// The memory of a merge that writes its output to new runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MergeMemory {
    pub writer: WriterOptions,
    pub batch_bytes: usize,
    /// The memory for all run readers together.
    pub read_bytes: usize,
}

impl MergeMemory {
    /// Divides `budget_bytes` for merging runs of the given shape. The result exceeds the budget if that is
    /// too small for merging two runs.
    pub fn new(budget_bytes: usize, storage: &ObjectStorage, shape: RunShape) -> MergeMemory {
        let writer = WriterOptions::for_budget(budget_bytes, storage);
        let batch_bytes = (budget_bytes / 64).clamp(16 << 10, 256 << 10);
        // The output files may be larger than the input files, and a later round has to read them.
        let written = RunShape {
            max_block_bytes: BLOCK_RAW_BYTES + 4096,
            footer_bytes: TYPICAL_FOOTER_BYTES.min(writer.max_index_bytes()),
            stored_bytes: usize::MAX,
        };
        let read_bytes = budget_bytes.saturating_sub(writer.memory_bytes() + 2 * batch_bytes);
        MergeMemory {
            writer,
            batch_bytes,
            read_bytes: read_bytes.max(shape.covering(written).min_read_bytes(2)),
        }
    }

    pub fn total_bytes(&self) -> usize {
        self.writer.memory_bytes() + 2 * self.batch_bytes + self.read_bytes
    }
}

/// Returns the smallest memory budget with which a [`crate::Merge`] can read these runs.
pub fn min_merge_bytes(runs: &[RunMeta]) -> usize {
    RunShape::from_runs(runs).min_read_bytes(overlap(runs))
}
