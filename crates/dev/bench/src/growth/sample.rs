//! Measures how index entries are laid out in run files, by writing a sample with the real sorter.

use std::path::Path;

use ilmenite_codec::memcomparable;
use ilmenite_ddl::sizing;
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{DuplicatePolicy, RunMeta, RunSorter, SortedRun, SorterOptions, WriterOptions};
use tokio_util::sync::CancellationToken;

use crate::data;

/// The sample size, which is large enough to fill a run's histogram.
const ENTRIES: u64 = 1_000_000;
const BUDGET_BYTES: usize = 256 << 20;

/// A sample run of the index on `k`, used to extrapolate to runs of other sizes.
#[derive(Debug, Clone)]
pub(super) struct Sample {
    pub run: RunMeta,
    /// The size in bytes of a sorted run's metadata, as stored in the record of the subtask that wrote the
    /// run. `planned_bytes` is the size of the same metadata in the plan of a later step, which omits the
    /// run's histogram.
    pub described_bytes: u64,
    pub planned_bytes: u64,
}

impl Sample {
    pub(super) async fn take() -> Result<Sample, String> {
        let dir = tempfile::tempdir().map_err(|e| e.to_string())?;
        let storage = uncompressed(dir.path())?;
        let cancel = CancellationToken::new();
        let options = SorterOptions {
            budget_bytes: BUDGET_BYTES,
            prefix: "1".into(),
            duplicates: DuplicatePolicy::Allow,
            in_memory_allowed: false,
        };
        let mut sorter = RunSorter::new(&storage, options, &cancel).map_err(|e| e.to_string())?;
        let mut key = Vec::new();
        for id in 1..=ENTRIES {
            entry(id, &mut key);
            if !sorter.push(&key, b"0").map_err(|e| e.to_string())? {
                return Err("the sample entries exceed the sorter's memory budget".into());
            }
        }
        let sorted = sorter.finish().await.map_err(|e| e.to_string())?;
        let SortedRun::Stored(runs) = sorted.run else {
            return Err("the sorter did not write the sample run to storage".into());
        };
        let [run] = &runs[..] else {
            return Err(format!(
                "expected the sample run to be one object, but the sorter wrote {}",
                runs.len()
            ));
        };
        Sample::of(run.clone())
    }

    pub(super) fn of(run: RunMeta) -> Result<Sample, String> {
        let bytes = |run: &RunMeta| {
            let text = serde_json::to_vec(run).map_err(|e| e.to_string())?;
            Ok::<u64, String>(text.len() as u64)
        };
        let bare = RunMeta {
            histogram: Vec::new(),
            ..run.clone()
        };
        Ok(Sample {
            described_bytes: bytes(&run)?,
            planned_bytes: bytes(&bare)?,
            run,
        })
    }

    /// Returns the average size of an entry's key and value, in bytes.
    pub(super) fn entry_bytes(&self) -> f64 {
        self.run.raw_bytes() as f64 / self.run.entries() as f64
    }

    /// Returns the ratio of stored bytes to raw bytes.
    pub(super) fn stored_share(&self) -> f64 {
        self.run.stored_bytes as f64 / self.run.raw_bytes() as f64
    }

    /// Returns the sample's run metadata scaled to `stored_bytes`, without the histogram.
    pub(super) fn run_of(&self, stored_bytes: u64) -> RunMeta {
        let times = stored_bytes as f64 / self.run.stored_bytes as f64;
        let scaled = |n: u64| (n as f64 * times).ceil() as u64;
        let mut run = self.run.clone();
        run.histogram.clear();
        run.digest.entries = scaled(run.digest.entries);
        run.digest.bytes = scaled(run.digest.bytes);
        run.blocks = scaled(u64::from(run.blocks)) as u32;
        run.footer_bytes = scaled(run.footer_bytes);
        run.stored_bytes = stored_bytes;
        run
    }

    /// Returns how many sorted runs of `run_bytes` each the build planner allows a task slot with
    /// `slot_bytes` of memory to read concurrently.
    pub(super) fn fan_in(&self, run_bytes: u64, slot_bytes: u64) -> u64 {
        let budget = sizing::merge_budget_bytes(slot_bytes);
        let run = self.run_of(run_bytes);
        most(|n| !ilmenite_sort::needs_merge(&vec![run.clone(); n], budget).merge)
    }

    /// Returns how many sorted runs of `run_bytes` each one merge-sort subtask can merge with `slot_bytes` of
    /// memory.
    pub(super) fn merge_fan_in(&self, run_bytes: u64, slot_bytes: u64) -> u64 {
        let run = self.run_of(run_bytes);
        most(|n| ilmenite_sort::merge_groups(&vec![run.clone(); n], slot_bytes as usize).len() <= 1)
    }

    /// Returns the part size for the multipart upload of a run.
    pub(super) fn part_bytes(slot_bytes: u64) -> Result<u64, String> {
        let dir = tempfile::tempdir().map_err(|e| e.to_string())?;
        let storage = uncompressed(dir.path())?;
        Ok(WriterOptions::for_budget(slot_bytes as usize, &storage).part_bytes as u64)
    }

    /// Returns the number of entries that fit in a sorter's buffer, allowing 24 bytes of overhead per entry.
    pub(super) fn buffered_entries(&self, slot_bytes: u64) -> Result<u64, String> {
        let dir = tempfile::tempdir().map_err(|e| e.to_string())?;
        let storage = uncompressed(dir.path())?;
        let writer = WriterOptions::for_budget(slot_bytes as usize, &storage).memory_bytes() as u64;
        let buffer = slot_bytes.saturating_sub(writer) as f64;
        Ok((buffer / (self.entry_bytes() + 24.0)) as u64)
    }
}

/// Opens an object storage that writes sorted runs uncompressed, which is the worst case for size. With other
/// kinds of storage, blocks are compressed whenever the storage is slower than the sorter.
fn uncompressed(path: &Path) -> Result<ObjectStorage, String> {
    ObjectStorage::local(path).map_err(|e| e.to_string())
}

/// Writes the sort key of row `id` for the index on `k`.
fn entry(id: u64, key: &mut Vec<u8>) {
    key.clear();
    for value in [data::k(id, 1 << 31) as i64, id as i64] {
        key.push(3);
        key.extend_from_slice(&memcomparable::i64_bytes(value));
    }
}

/// Returns the largest `n` below 65,536 for which `fits(n)` holds. `fits` must be true up to some value and
/// false above it.
fn most(fits: impl Fn(usize) -> bool) -> u64 {
    const MOST: usize = 1 << 16;
    let (mut yes, mut no) = (1, 2);
    while no < MOST && fits(no) {
        (yes, no) = (no, no * 2);
    }
    while no - yes > 1 {
        let middle = (yes + no) / 2;
        if fits(middle) {
            yes = middle;
        } else {
            no = middle;
        }
    }
    yes as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_finds_the_largest_value_that_fits() {
        for wanted in [1, 2, 3, 7, 8, 9, 1000] {
            assert_eq!(most(|n| n <= wanted), wanted as u64);
        }
        assert_eq!(most(|_| true), (1 << 16) - 1);
    }

    #[tokio::test]
    async fn sample_provides_entry_sizes_and_fan_in() {
        let sample = Sample::take().await.unwrap();
        assert_eq!(sample.entry_bytes(), 19.0);
        assert!(
            (1.0..1.2).contains(&sample.stored_share()),
            "{}",
            sample.stored_share()
        );
        assert!(sample.planned_bytes < sample.described_bytes);
        let (little, much) = (
            sample.fan_in(64 << 20, 256 << 20),
            sample.fan_in(64 << 20, 1 << 30),
        );
        assert!(little > 10 && much > 3 * little, "{little}, {much}");
        let merging = sample.merge_fan_in(64 << 20, 1 << 30);
        assert!((much / 2..=much).contains(&merging), "{merging}");
    }
}
