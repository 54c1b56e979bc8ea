//! Measures how index entries are laid out in run files, by writing a sample with the real sorter.

use ilmenite_codec::memcomparable;
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{DuplicatePolicy, RunMeta, RunSorter, SortedRun, SorterOptions};
use tokio_util::sync::CancellationToken;

use crate::data;

const ENTRIES: u64 = 100_000;
const BUDGET_BYTES: usize = 256 << 20;

/// A sample run of the index on `k`, used to extrapolate to runs of other sizes.
#[derive(Debug, Clone)]
pub(super) struct Sample {
    run: RunMeta,
}

impl Sample {
    pub(super) async fn take() -> Result<Sample, String> {
        let dir = tempfile::tempdir().map_err(|e| e.to_string())?;
        // Runs in a scratch directory are not compressed, which is the worst case for size.
        let storage = ObjectStorage::local(dir.path()).map_err(|e| e.to_string())?;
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
        Ok(Sample { run: run.clone() })
    }

    /// Returns the average size of an entry's key and value, in bytes.
    pub(super) fn entry_bytes(&self) -> f64 {
        self.run.raw_bytes() as f64 / self.run.entries() as f64
    }

    /// Returns the ratio of stored bytes to raw bytes.
    pub(super) fn stored_share(&self) -> f64 {
        self.run.stored_bytes as f64 / self.run.raw_bytes() as f64
    }
}

/// Writes the sort key of row `id` for the index on `k`.
fn entry(id: u64, key: &mut Vec<u8>) {
    key.clear();
    for value in [data::k(id, 1 << 31) as i64, id as i64] {
        key.push(3);
        key.extend_from_slice(&memcomparable::i64_bytes(value));
    }
}

#[cfg(test)]
#[tokio::test]
async fn sample_provides_entry_sizes() {
    let sample = Sample::take().await.unwrap();
    assert_eq!(sample.entry_bytes(), 19.0);
    assert!(
        (1.0..1.2).contains(&sample.stored_share()),
        "{}",
        sample.stored_share()
    );
}
