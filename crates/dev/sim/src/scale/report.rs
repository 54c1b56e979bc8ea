//! The figures of a simulated large build, and their comparison between two sizes.

use std::fmt;
use std::time::Duration;

use super::{NODE, SLOWDOWN, ScaleSettings};
use crate::data_model::{
    CHECKPOINT_INTERVAL, ENTRY_BYTES, REGION_BYTES, REQUEST_TIME, ROW_BYTES, SLOT_BYTES_PER_SECOND,
    StepRecord, Work,
};
use crate::link::StoreUsage;

#[derive(Debug, Clone)]
pub struct ScaleReport {
    pub settings: ScaleSettings,
    /// The virtual time from the job's submission to its end.
    pub elapsed: Duration,
    pub steps: Vec<StepRecord>,
    /// The DDL owner's use of the store, from the job's submission until its subtasks are deleted.
    pub owner_usage: StoreUsage,
    /// The part of the owner's operations that also occurs without a job.
    pub owner_idle_operations_per_second: f64,
    pub worker_usage: StoreUsage,
    /// The highest heap use of any owner and of any worker. The model allocates no sort buffers.
    pub owner_peak_bytes: u64,
    pub worker_peak_bytes: u64,
    /// The highest heap use of all tasks together that could not be attributed to a node.
    pub unattributed_peak_bytes: u64,
}

impl ScaleReport {
    pub fn work(&self) -> Work {
        let mut work = Work::default();
        self.steps.iter().for_each(|step| work.add(&step.work));
        work
    }

    /// Returns how long the planned subtasks would take if every slot were always busy at full speed, and
    /// nothing were repeated.
    pub fn ideal_seconds(&self) -> f64 {
        self.work().seconds() / self.settings.slots() as f64
    }

    pub fn efficiency(&self) -> f64 {
        self.ideal_seconds() / self.elapsed.as_secs_f64()
    }

    fn per_subtask(&self, count: u64) -> f64 {
        count as f64 / self.work().subtasks as f64
    }

    fn write_setup(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.settings;
        writeln!(
            f,
            "SIMULATION of a {} TB index on {} workers with {} slots and {} GiB each (seed {})",
            settings.index_bytes as f64 / 1e12,
            settings.workers,
            NODE.slots,
            NODE.memory_bytes >> 30,
            settings.seed
        )?;
        writeln!(
            f,
            "  model: rows of {ROW_BYTES} B, entries of {ENTRY_BYTES} B, regions of {} GiB, {} MB/s per \
             slot, {REQUEST_TIME:?} per object request, checkpoints every {CHECKPOINT_INTERVAL:?}",
            REGION_BYTES >> 30,
            SLOT_BYTES_PER_SECOND / 1_000_000
        )?;
        writeln!(
            f,
            "  intervals: lease {:?}, task poll {:?}, heartbeat {:?}, schema poll {:?}",
            NODE.lease, NODE.poll, NODE.heartbeat, NODE.follow
        )?;
        writeln!(
            f,
            "  faults: {0} workers killed, {0} stopped, {1} slower by a factor of {SLOWDOWN}, DDL owner \
             killed",
            settings.failures(),
            settings.stragglers()
        )
    }

    fn write_steps(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "  step          subtasks attempts  TB moved        gets        puts inputs  ideal s  actual s"
        )?;
        for step in &self.steps {
            let work = &step.work;
            writeln!(
                f,
                "  {:<13} {:>8} {:>8} {:>9.2} {:>11} {:>11} {:>6} {:>8.0} {:>9.0}",
                step.name,
                work.subtasks,
                step.attempts,
                work.bytes as f64 / 1e12,
                work.gets,
                work.puts,
                work.inputs / work.subtasks.max(1),
                work.seconds() / self.settings.slots() as f64,
                (step.time.end - step.time.start).as_secs_f64()
            )?;
        }
        Ok(())
    }

    fn write_usage(&self, f: &mut fmt::Formatter<'_>, who: &str, usage: &StoreUsage) -> fmt::Result {
        writeln!(
            f,
            "  {who} per subtask: {:.1} store operations ({:.1} requests, {:.1} rows read, {:.1} delete \
             markers skipped, {:.1} rows written); {:.1} regions listed",
            self.per_subtask(usage.operations),
            self.per_subtask(usage.requests),
            self.per_subtask(usage.rows_read),
            self.per_subtask(usage.rows_skipped),
            self.per_subtask(usage.rows_written),
            self.per_subtask(usage.regions)
        )
    }
}

impl fmt::Display for ScaleReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_setup(f)?;
        self.write_steps(f)?;
        let work = self.work();
        writeln!(
            f,
            "  time: {:.0} s, ideal {:.0} s, efficiency {:.1} %",
            self.elapsed.as_secs_f64(),
            self.ideal_seconds(),
            self.efficiency() * 100.0
        )?;
        writeln!(f, "  object requests: {} gets, {} puts", work.gets, work.puts)?;
        self.write_usage(f, "owner", &self.owner_usage)?;
        self.write_usage(f, "workers", &self.worker_usage)?;
        let idle = self.owner_idle_operations_per_second;
        writeln!(f, "  owner without a job: {idle:.1} store operations per second")?;
        writeln!(
            f,
            "  peak heap without sort buffers: owner {} KiB, worker {} KiB, unattributed {} KiB in all",
            self.owner_peak_bytes >> 10,
            self.worker_peak_bytes >> 10,
            self.unattributed_peak_bytes >> 10
        )
    }
}

/// The factors by which the costs that should not depend on the size grow from one build to another.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Growth {
    pub owner_operations_per_subtask: f64,
    pub owner_memory: f64,
    pub worker_memory: f64,
}

impl Growth {
    pub const LIMIT: f64 = 1.5;

    pub fn between(small: &ScaleReport, large: &ScaleReport) -> Growth {
        let operations = |report: &ScaleReport| report.per_subtask(report.owner_usage.operations);
        Growth {
            owner_operations_per_subtask: operations(large) / operations(small),
            owner_memory: large.owner_peak_bytes as f64 / small.owner_peak_bytes as f64,
            worker_memory: large.worker_peak_bytes as f64 / small.worker_peak_bytes as f64,
        }
    }

    pub fn is_within_limit(&self) -> bool {
        let factors = [
            self.owner_operations_per_subtask,
            self.owner_memory,
            self.worker_memory,
        ];
        factors.iter().all(|factor| *factor <= Growth::LIMIT)
    }
}

impl fmt::Display for Growth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "growth (limit {}): owner's store operations per subtask {:.2}, owner's memory {:.2}, workers' \
             memory {:.2}",
            Growth::LIMIT,
            self.owner_operations_per_subtask,
            self.owner_memory,
            self.worker_memory
        )
    }
}
