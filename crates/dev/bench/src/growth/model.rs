//! A cost model for index builds of any size. It calls the build planner's own sizing rules and cost model,
//! with entry sizes from a measured `Sample`.

use ilmenite_ddl::sizing::{merge_resources, scan_bytes, sorters};
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{RunSorter, SortWorkload};

use super::sample::Sample;

/// S3 list prices (us-east-1, September 2025): per PUT, COPY, POST or LIST request, per GET request, and for
/// storage (listed per GB-month). Deletes and traffic within the region are free.
const DOLLARS_PER_PUT: f64 = 0.005 / 1000.0;
const DOLLARS_PER_GET: f64 = 0.0004 / 1000.0;
const DOLLARS_PER_BYTE_HOUR: f64 = 0.023 / 1e9 / (30.0 * 24.0);
/// The number of requests per second that S3 allows under one prefix before it throttles.
const PUTS_PER_S: f64 = 3500.0;
const GETS_PER_S: f64 = 5500.0;

/// The size of the modelled index and the cluster that builds it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct BuildScenario {
    pub entries: u64,
    /// The stored size of the table per index entry, in bytes.
    pub row_bytes: u64,
    pub nodes: u64,
    pub slots_per_node: u64,
    pub slot_bytes: u64,
}

/// The modelled sizes, subtask counts and request counts of one index build.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ModelledBuild {
    pub stored_bytes: u64,
    pub read_subtasks: u64,
    /// The number of merge passes, and the number of their subtasks.
    pub passes: u32,
    pub merges: u64,
    pub ingests: u64,
    pub puts: u64,
    pub gets: u64,
}

impl BuildScenario {
    pub(super) fn build(&self, sample: &Sample) -> Result<ModelledBuild, String> {
        // The model asks the storage only for its kind, and writes nothing.
        let dir = tempfile::tempdir().map_err(|e| e.to_string())?;
        let uri = format!("file://{}", dir.path().display());
        let storage = ObjectStorage::from_uri(&uri).map_err(|e| e.to_string())?;
        let slots = (self.nodes * self.slots_per_node) as u32;
        let bytes = (self.entries as f64 * sample.entry_bytes()) as u64;
        let table_bytes = self.entries * self.row_bytes;
        let read_subtasks = table_bytes.div_ceil(scan_bytes(table_bytes, slots)).max(1);
        let least_bytes = RunSorter::min_budget_bytes(&storage) as u64;
        let workload = SortWorkload {
            entries: self.entries,
            bytes,
            sorters: read_subtasks,
            sorter_bytes: sorters(self.slot_bytes, 1, least_bytes).1 as usize,
            in_memory_allowed: true,
            merging: merge_resources(bytes, slots, self.slot_bytes, true),
            stored_share: sample.stored_share(),
        };
        let cost = workload.forecast(&storage);
        Ok(ModelledBuild {
            stored_bytes: cost.stored_bytes,
            read_subtasks,
            passes: cost.passes,
            merges: cost.merges,
            ingests: cost.ranges,
            puts: cost.objects,
            gets: cost.requests - cost.objects,
        })
    }
}

impl ModelledBuild {
    pub(super) fn request_dollars(&self) -> f64 {
        self.puts as f64 * DOLLARS_PER_PUT + self.gets as f64 * DOLLARS_PER_GET
    }

    /// Returns the cost in dollars of storing the build's run files for `hours`. A merge-sort step doubles
    /// the stored data, because its input files are retained until its output has been recorded.
    pub(super) fn storage_dollars(&self, hours: f64) -> f64 {
        let copies = if self.merges > 0 { 2.0 } else { 1.0 };
        copies * self.stored_bytes as f64 * hours * DOLLARS_PER_BYTE_HOUR
    }

    /// Returns the minimum time, in seconds, that S3's per-prefix rate limit imposes on the build, regardless
    /// of the number of nodes.
    pub(super) fn request_seconds(&self) -> f64 {
        (self.puts as f64 / PUTS_PER_S).max(self.gets as f64 / GETS_PER_S)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETUP: BuildScenario = BuildScenario {
        entries: 1_000_000,
        row_bytes: 200,
        nodes: 1,
        slots_per_node: 2,
        slot_bytes: 512 << 20,
    };

    #[tokio::test]
    async fn small_build_matches_manual_calculation() {
        let sample = Sample::take().await.unwrap();
        let build = SETUP.build(&sample).unwrap();
        // The 200 MB of rows are divided among two task slots with four subtasks each. Each subtask writes one
        // sorted run as a single object.
        assert_eq!((build.read_subtasks, build.puts), (8, 8));
        // The 19 MB of index entries are below the minimum size of an ingest subtask, so one subtask ingests
        // them all. It reads a footer and an object of each run.
        assert_eq!((build.merges, build.ingests, build.gets), (0, 1, 16));
        let dollars = 8.0 * 0.000005 + 16.0 * 0.0000004;
        assert!((build.request_dollars() - dollars).abs() < 1e-12);
        // A table that is too small for two subtasks is sorted in memory.
        let entries = 1000;
        let little = BuildScenario { entries, ..SETUP }.build(&sample).unwrap();
        assert_eq!((little.puts, little.gets), (0, 0));
    }

    #[tokio::test]
    async fn larger_index_gets_merge_passes_and_proportional_requests() {
        let sample = Sample::take().await.unwrap();
        let at = |entries| BuildScenario { entries, ..SETUP }.build(&sample).unwrap();
        let (small, large) = (at(100_000_000), at(10_000_000_000_000));
        assert!(small.passes == 0 && large.passes >= 2, "{small:?} {large:?}");
        assert!(
            large.read_subtasks <= 16_385 && large.ingests <= 16_385,
            "{large:?}"
        );
        assert!(large.puts + large.gets < 400_000 * (small.puts + small.gets));
        assert!(large.storage_dollars(10.0) > 199_000.0 * small.storage_dollars(10.0));
    }
}
