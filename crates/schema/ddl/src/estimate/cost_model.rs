//! The cost model that predicts a build's duration from its sort strategy and the available workers.

use ilmenite_alter::VerifyLevel;
use ilmenite_sort::SortCostEstimate;

use super::build_history::{BuildHistory, StepSeconds};
use crate::job::BuildCost;
use ilmenite_backfill::meta::{INGEST_STEP, READ_STEP};
use ilmenite_backfill::shuffle::ShuffleNode;

/// The CPU time to scan one row, in nanoseconds. Rows are scanned for the build and again for verification.
/// The constants in this file were measured on one machine, and except for tiny builds only their ratios
/// matter.
const ROW_NANOS: f64 = 100.0;
const ROW_BYTE_NANOS: f64 = 0.5;
/// The CPU time per byte of a row that an import parses from text.
const PARSED_BYTE_NANOS: f64 = 5.0;
/// The CPU time to sort entries. This pair and the following pairs give the time per entry and the time per
/// byte.
const SORTED_NANOS: (f64, f64) = (220.0, 4.0);
const INGESTED_NANOS: (f64, f64) = (550.0, 2.0);
const VERIFIED_NANOS: (f64, f64) = (50.0, 1.5);
/// The CPU time to send shuffled entries. They are sorted on the node that ingests them (`SHUFFLED_NANOS`)
/// and need no merge.
const PUSHED_NANOS: (f64, f64) = (90.0, 1.5);
const SHUFFLED_NANOS: (f64, f64) = (400.0, 2.5);
/// The CPU time per byte to compress sorted runs for object storage.
const COMPRESS_BYTE_NANOS: f64 = 2.5;
const DECOMPRESS_BYTE_NANOS: f64 = 1.0;
/// The assumed fraction of a unique index's keys that concurrent DML writes during the build, and that must
/// therefore be reconciled, when statements use all the CPU.
const RECONCILED_SHARE: f64 = 0.1;
/// The minimum fraction of the CPU that a build gets, regardless of the statement load.
const MIN_CPU_SHARE: f64 = 0.15;

/// The nodes and threads available to a job.
pub(crate) struct AvailableWorkers {
    pub nodes: u32,
    pub slots: u32,
    pub threads: u32,
    /// The highest thread count of any single node.
    pub max_node_threads: u32,
    pub sorters: Vec<ShuffleNode>,
}

/// The predicted execution strategy of a build.
pub(crate) struct BuildStrategy {
    /// The number of read-index subtasks. `ranges` is the number of write&ingest subtasks.
    pub reads: u64,
    pub ranges: u64,
    pub parsed_bytes: u64,
    pub sorted: SortCostEstimate,
    pub through_storage: bool,
    pub is_shuffled: bool,
    pub is_unique: bool,
    pub verify: VerifyLevel,
}

impl BuildStrategy {
    /// Fills in the predicted times of `cost`. Returns the number of earlier builds on which the prediction
    /// is based.
    pub(crate) fn predict_cost(
        &self,
        cost: &mut BuildCost,
        workers: &AvailableWorkers,
        history: &BuildHistory,
    ) -> usize {
        cost.writing_nodes = u64::from(workers.nodes).min(self.writers()) as u32;
        cost.free_seconds = self.work_seconds(cost, workers);
        cost.supposed_seconds = self.by_steps(cost.free_seconds);
        let Some((steps, overhead)) = history.predict(self.through_storage, cost) else {
            return 0;
        };
        for (work, seconds) in cost.free_seconds.iter_mut().enumerate() {
            let step = self.step_of(work);
            if *seconds > 0.0 {
                *seconds *= steps[step] / cost.supposed_seconds[step];
            }
        }
        cost.step_seconds = self.by_steps(cost.planned_seconds());
        cost.seconds = cost.step_seconds.iter().sum::<f64>() + overhead;
        history.comparable_count(self.through_storage, cost)
    }

    /// Returns the step that actually performs the work normally done by step `work`. A read-index subtask
    /// that sorts in memory also ingests its entries.
    fn step_of(&self, work: usize) -> usize {
        match work {
            INGEST_STEP if self.readers_ingest() => READ_STEP,
            _ => work,
        }
    }

    fn readers_ingest(&self) -> bool {
        self.sorted.objects == 0 && !self.is_shuffled
    }

    fn by_steps(&self, work_seconds: StepSeconds) -> StepSeconds {
        let mut steps = StepSeconds::default();
        for (work, seconds) in work_seconds.into_iter().enumerate() {
            steps[self.step_of(work)] += seconds;
        }
        steps
    }

    /// Returns the number of subtasks that ingest entries.
    fn writers(&self) -> u64 {
        match self.readers_ingest() {
            true => self.reads,
            false => self.ranges,
        }
    }

    /// Returns the modelled time of each step, like `BuildCost::supposed_seconds`, except that ingestion is
    /// always attributed to write&ingest.
    fn work_seconds(&self, cost: &BuildCost, workers: &AvailableWorkers) -> StepSeconds {
        let read = cost.rows as f64 * ROW_NANOS + cost.row_bytes as f64 * ROW_BYTE_NANOS;
        let entry_nanos = |(each, byte): (f64, f64)| cost.entries as f64 * each + cost.bytes as f64 * byte;
        let compressed_bytes = match self.through_storage && self.sorted.objects > 0 {
            true => cost.bytes as f64,
            false => 0.0,
        };
        let (sorting, ingesting) = match self.is_shuffled {
            true => (PUSHED_NANOS, SHUFFLED_NANOS),
            false => (SORTED_NANOS, INGESTED_NANOS),
        };
        let sorted = entry_nanos(sorting) + compressed_bytes * COMPRESS_BYTE_NANOS;
        let decompression = compressed_bytes * DECOMPRESS_BYTE_NANOS;
        let ingested = entry_nanos(ingesting) + decompression;
        // Computes the effective parallelism. The last wave of subtasks takes as long as a full wave, however
        // few subtasks it has.
        let parallelism = |subtasks: u64| {
            let subtasks = subtasks.max(1);
            subtasks as f64 / subtasks.div_ceil(u64::from(workers.threads)) as f64
        };
        let seconds = |nanos: f64, threads: f64| nanos / workers.effective_cpus(threads, cost) / 1e9;
        let parsing = self.parsed_bytes as f64 * PARSED_BYTE_NANOS;
        let reading = seconds(read + parsing + sorted, parallelism(self.reads));
        // The store uses one extra writer thread for each ingesting subtask.
        let ingesting = seconds(ingested, 2.0 * parallelism(self.writers()));
        let merging = match self.sorted.merges {
            0 => 0.0,
            merges => {
                let passes = self.sorted.passes.max(1);
                f64::from(passes) * seconds(decompression + sorted, parallelism(merges / u64::from(passes)))
            }
        };
        let reconciling = match self.is_unique {
            true => seconds(RECONCILED_SHARE * cost.load * ingested, 1.0),
            false => 0.0,
        };
        let verifying = match self.verify {
            VerifyLevel::Full => seconds(read + entry_nanos(VERIFIED_NANOS), parallelism(self.reads)),
            VerifyLevel::Sort | VerifyLevel::Off => 0.0,
        };
        [reading, merging, ingesting, reconciling, verifying]
    }
}

impl AvailableWorkers {
    /// Returns the average number of CPUs that `threads` build threads get. With a thread for every CPU, the
    /// build gets the capacity that statements leave idle. A single thread waits only while statements occupy
    /// all CPUs.
    fn effective_cpus(&self, threads: f64, cost: &BuildCost) -> f64 {
        let slots = f64::from(self.slots);
        let threads = threads.min(slots);
        let allowed_cpus = f64::from(cost.processors * self.nodes.max(1));
        // Restricting a build to some CPUs does not reserve them for it. The kernel treats a CPU that runs
        // only idle-priority build threads as idle, so it schedules statements there as on any other CPU.
        let (usable, free) = match cost.processors {
            0 => (threads, 1.0 - cost.load.powf(slots / threads)),
            _ => (threads.min(allowed_cpus), 1.0 - cost.load),
        };
        (usable * free.max(MIN_CPU_SHARE)).min(threads * cost.share)
    }
}

#[cfg(test)]
#[test]
fn step_times_reflect_parallelism_load_and_throttling() {
    let workers = AvailableWorkers {
        nodes: 1,
        slots: 2,
        threads: 2,
        max_node_threads: 2,
        sorters: Vec::new(),
    };
    // The single-CPU times in milliseconds are 480 to scan and sort, 630 to ingest, 210 to verify, 100 to
    // compress and 40 to decompress.
    let supposed = |reads: u64, through_storage: bool, load: f64, share: f64| {
        let cost = BuildCost {
            rows: 1_000_000,
            entries: 1_000_000,
            bytes: 40_000_000,
            load,
            share,
            ..BuildCost::default()
        };
        let way = BuildStrategy {
            reads,
            parsed_bytes: 0,
            ranges: 1,
            sorted: SortCostEstimate {
                objects: reads - 1,
                ..SortCostEstimate::default()
            },
            through_storage,
            is_shuffled: false,
            is_unique: true,
            verify: VerifyLevel::Full,
        };
        let seconds = way.by_steps(way.work_seconds(&cost, &workers));
        seconds.map(|seconds| (seconds * 1000.0).round() as u64)
    };
    assert_eq!(supposed(1, true, 0.0, 1.0), [795, 0, 0, 0, 210], "in memory");
    assert_eq!(supposed(4, false, 0.0, 1.0), [240, 0, 315, 0, 105]);
    assert_eq!(supposed(3, false, 0.0, 1.0), [320, 0, 315, 0, 140], "two rounds");
    assert_eq!(supposed(4, true, 0.0, 1.0), [290, 0, 335, 0, 105]);
    assert_eq!(supposed(4, false, 0.5, 1.0), [480, 0, 630, 42, 210]);
    assert_eq!(supposed(1, false, 0.5, 1.0), [1270, 0, 0, 42, 280], "one thread");
    assert_eq!(supposed(4, false, 0.5, 0.25), [960, 0, 1260, 126, 420]);
    let aside = BuildCost {
        load: 0.5,
        share: 1.0,
        processors: 1,
        ..BuildCost::default()
    };
    assert_eq!(
        workers.effective_cpus(2.0, &aside),
        0.5,
        "half of the one they keep to"
    );
    let mut two = workers;
    (two.nodes, two.slots) = (2, 4);
    assert_eq!(two.effective_cpus(4.0, &aside), 1.0, "on each node");
}
