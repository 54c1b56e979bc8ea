//! A cost model for index builds of any size. To decide subtask and file sizes, it calls the real build
//! planner's functions with run metadata that is extrapolated from a measured `Sample`.

use ilmenite_ddl::sizing::{MIN_INGEST_BYTES, ingest_target_bytes, part_bytes};
use ilmenite_embedded::EmbeddedOptions;
use ilmenite_sort::TARGET_RUN_BYTES;

use super::sample::Sample;

/// S3 list prices (us-east-1, September 2025): per PUT, COPY, POST or LIST request, per GET request, and for
/// storage (listed per GB-month). Deletes and traffic within the region are free.
const DOLLARS_PER_PUT: f64 = 0.005 / 1000.0;
const DOLLARS_PER_GET: f64 = 0.0004 / 1000.0;
const DOLLARS_PER_BYTE_HOUR: f64 = 0.023 / 1e9 / (30.0 * 24.0);
/// The number of requests per second that S3 allows under one prefix before it throttles.
const PUTS_PER_S: f64 = 3500.0;
const GETS_PER_S: f64 = 5500.0;
/// The size of a ranged GET when a merge reads the maximum number of runs concurrently. With fewer runs, each
/// GET is up to eight times larger.
const GET_BYTES: u64 = 1 << 20;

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

/// The inputs of the cost model that do not depend on the table size.
#[derive(Debug, Clone)]
pub(super) struct BuildCostModel {
    pub sample: Sample,
    pub slot_bytes: u64,
    part_bytes: u64,
    buffered_entries: u64,
}

/// The modelled sizes, subtask counts and request counts of one index build.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ModelledBuild {
    pub raw_bytes: u64,
    pub stored_bytes: u64,
    pub read_subtasks: u64,
    /// The number of run files that the read-index step writes. `object_bytes` is the size of each file.
    pub objects: u64,
    pub object_bytes: u64,
    /// The number of sorted runs whose key ranges overlap at any one key. The next field, `fan_in`, is the
    /// maximum number of runs that can be read concurrently.
    pub overlap: u64,
    pub fan_in: u64,
    /// The number of merge-sort subtasks. Zero means that the step is skipped.
    pub merges: u64,
    pub merged_objects: u64,
    /// Whether the build would need a second merge-sort pass, which the planner does not support.
    pub too_many: bool,
    pub ingests: u64,
    pub puts: u64,
    pub gets: u64,
    /// The size in bytes of the transaction that stores the subtasks of the merge-sort step.
    /// `ingest_plan_bytes` is the same for the write&ingest step, which loads the sorted entries into the
    /// store.
    pub merge_plan_bytes: u64,
    pub ingest_plan_bytes: u64,
}

impl BuildCostModel {
    pub(super) fn new(sample: Sample, slot_bytes: u64) -> Result<BuildCostModel, String> {
        Ok(BuildCostModel {
            part_bytes: Sample::part_bytes(slot_bytes)?,
            buffered_entries: sample.buffered_entries(slot_bytes)?.max(1),
            sample,
            slot_bytes,
        })
    }

    /// Returns the number of PUT requests needed to upload a run file.
    fn puts(&self, file_bytes: u64) -> u64 {
        file_bytes / self.part_bytes + 1
    }

    pub(super) fn build(&self, setup: &BuildScenario) -> ModelledBuild {
        let sample = &self.sample;
        let slots = setup.nodes * setup.slots_per_node;
        let stored =
            |entries: u64| (entries as f64 * sample.entry_bytes() * sample.stored_share()).ceil() as u64;
        let raw_bytes = (setup.entries as f64 * sample.entry_bytes()) as u64;
        let stored_bytes = stored(setup.entries);

        let table_bytes = setup.entries * setup.row_bytes;
        let target = part_bytes(table_bytes, slots as u32);
        let read_subtasks = table_bytes.div_ceil(target).max(1);
        let entries_each = setup.entries.div_ceil(read_subtasks);
        // Each full sort buffer becomes a separate run that spans the index's whole key range.
        let spills = entries_each.div_ceil(self.buffered_entries).max(1);
        let overlap = read_subtasks * spills;
        let run_bytes = stored(entries_each.div_ceil(spills));
        let objects_each = run_bytes.div_ceil(TARGET_RUN_BYTES).max(1);
        let object_bytes = run_bytes.div_ceil(objects_each);
        // If the whole index fits in one subtask's memory, it is ingested directly and no objects are
        // written.
        let objects = if overlap == 1 { 0 } else { overlap * objects_each };
        let mut puts = objects * self.puts(object_bytes);
        let mut gets = 0;

        let fan_in = sample.fan_in(object_bytes.max(1), self.slot_bytes);
        let (mut merges, mut merged_objects, mut too_many) = (0, 0, false);
        // A chain is a sequence of non-overlapping run files that spans the whole key range. The write&ingest
        // step, which loads the sorted entries into the store, reads all chains concurrently.
        let (mut chains, mut objects_in_chain) = (overlap, objects_each);
        if overlap > fan_in {
            let at_once = sample.merge_fan_in(object_bytes.max(1), self.slot_bytes).max(2);
            merges = overlap.div_ceil(at_once);
            let chain_bytes = stored_bytes.div_ceil(merges);
            objects_in_chain = chain_bytes.div_ceil(TARGET_RUN_BYTES).max(1);
            let chain_object_bytes = chain_bytes.div_ceil(objects_in_chain);
            merged_objects = merges * objects_in_chain;
            gets += objects * (1 + object_bytes.div_ceil(GET_BYTES));
            puts += merged_objects * self.puts(chain_object_bytes);
            chains = merges;
            too_many = chains > sample.fan_in(chain_object_bytes.max(1), self.slot_bytes);
        }

        let target = ingest_target_bytes(raw_bytes, slots as u32, MIN_INGEST_BYTES);
        let ingests = raw_bytes.div_ceil(target).max(1);
        let mut pieces = 0;
        if objects > 0 {
            // The stored plan of the write&ingest step lists each (run file, ingest range) pair that
            // overlaps. Within one sequence of non-overlapping files, every file boundary and every range
            // boundary adds one pair.
            pieces = chains * (objects_in_chain + ingests - 1);
            let range_bytes = stored_bytes / chains / ingests;
            gets += pieces + chains * ingests * range_bytes.div_ceil(GET_BYTES).max(1);
        }
        ModelledBuild {
            raw_bytes,
            stored_bytes,
            read_subtasks,
            objects,
            object_bytes,
            overlap,
            fan_in,
            merges,
            merged_objects,
            too_many,
            ingests,
            puts,
            gets,
            merge_plan_bytes: if merges > 0 {
                objects * sample.planned_bytes
            } else {
                0
            },
            ingest_plan_bytes: pieces * sample.planned_bytes,
        }
    }

    /// Returns the scaling limits that the modelled index build would exceed, without duplicates.
    pub(super) fn obstacles(&self, build: &ModelledBuild) -> Vec<ScalingLimit> {
        let most = EmbeddedOptions::default().max_transaction_bytes as u64;
        let mut found = Vec::new();
        if build.merge_plan_bytes > most {
            found.push(ScalingLimit::MergePlan);
        }
        if build.ingest_plan_bytes > most {
            found.push(ScalingLimit::IngestPlan);
        }
        if build.too_many {
            found.push(ScalingLimit::SecondMerge);
        }
        found
    }

    /// Returns the largest number of index entries that can be built without exceeding the scaling limit
    /// `obstacle`, accurate to 2 %. Returns `None` if even `most` entries stay within that limit.
    pub(super) fn reach(&self, setup: &BuildScenario, obstacle: ScalingLimit, most: u64) -> Option<u64> {
        let meets = |entries: u64| {
            let build = self.build(&BuildScenario { entries, ..*setup });
            self.obstacles(&build).contains(&obstacle)
        };
        let mut bad = 1 << 20;
        while !meets(bad) {
            if bad >= most {
                return None;
            }
            bad = (bad * 2).min(most);
        }
        let mut good = bad / 2;
        while bad - good > bad / 50 {
            let middle = good + (bad - good) / 2;
            if meets(middle) {
                bad = middle;
            } else {
                good = middle;
            }
        }
        Some(good)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ScalingLimit {
    MergePlan,
    IngestPlan,
    SecondMerge,
}

impl ScalingLimit {
    pub(super) const ALL: [ScalingLimit; 3] = [
        ScalingLimit::MergePlan,
        ScalingLimit::IngestPlan,
        ScalingLimit::SecondMerge,
    ];

    pub(super) fn text(self) -> &'static str {
        match self {
            ScalingLimit::MergePlan => "the merge-sort plan exceeds the transaction size limit",
            ScalingLimit::IngestPlan => "the write&ingest plan exceeds the transaction size limit",
            ScalingLimit::SecondMerge => {
                "one merge-sort pass is not enough (the build pauses until it is given more memory)"
            }
        }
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

    async fn machinery() -> BuildCostModel {
        BuildCostModel::new(Sample::take().await.unwrap(), SETUP.slot_bytes).unwrap()
    }

    #[tokio::test]
    async fn small_build_matches_manual_calculation() {
        let machinery = machinery().await;
        let build = machinery.build(&SETUP);
        // The 200 MB of rows are divided among two task slots with four subtasks each, which gives 25 MB per
        // subtask. Each subtask writes one sorted run as a single object.
        assert_eq!(build.read_subtasks, 8);
        assert_eq!((build.overlap, build.objects), (8, 8));
        assert_eq!(build.raw_bytes, 19_000_000);
        // The 19 MB of index entries are below the minimum size of an ingest subtask, so one subtask ingests
        // them all.
        assert_eq!((build.merges, build.ingests), (0, 1));
        assert_eq!(build.puts, 8);
        let got = build.gets;
        let each = (build.stored_bytes / 8).div_ceil(1 << 20);
        assert_eq!(got, 8 * (1 + each));
        assert_eq!(build.ingest_plan_bytes, 8 * machinery.sample.planned_bytes);
        assert!(machinery.obstacles(&build).is_empty());
        // A table that is too small for two subtasks is sorted in memory.
        let little = machinery.build(&BuildScenario {
            entries: 1000,
            ..SETUP
        });
        assert_eq!((little.objects, little.puts, little.gets), (0, 0, 0));
        let dollars = 8.0 * 0.000005 + got as f64 * 0.0000004;
        assert!((build.request_dollars() - dollars).abs() < 1e-12);
    }

    /// Checks how the modelled costs grow with index size, and that `reach` finds the size at which each
    /// limit is first exceeded.
    #[tokio::test]
    async fn costs_grow_with_index_size_until_a_limit_is_reached() {
        let machinery = machinery().await;
        let at = |entries| machinery.build(&BuildScenario { entries, ..SETUP });
        let (small, large) = (at(1_000_000_000), at(100_000_000_000));
        assert_eq!(small.read_subtasks, 187);
        assert!(large.merges > 0 && large.objects > 90 * small.objects);
        assert!(large.object_bytes <= TARGET_RUN_BYTES && large.puts > 50 * small.puts);
        assert!(large.storage_dollars(10.0) > 99.0 * small.storage_dollars(10.0));
        for obstacle in ScalingLimit::ALL {
            let Some(reach) = machinery.reach(&SETUP, obstacle, 10_000_000_000_000) else {
                panic!("{obstacle:?} is never met");
            };
            assert!(!machinery.obstacles(&at(reach)).contains(&obstacle));
            let beyond = machinery.obstacles(&at(reach + reach / 20));
            assert!(beyond.contains(&obstacle), "{obstacle:?} at {reach}");
        }
        assert_eq!(machinery.reach(&SETUP, ScalingLimit::SecondMerge, 1 << 21), None);
    }
}
