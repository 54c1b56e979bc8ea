//! Defines the counters from which a task's progress is computed without reading its subtasks.

use serde::{Deserialize, Serialize};

/// The progress counters that a subtask reports while it runs and when it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Progress {
    pub rows: u64,
    pub bytes: u64,
    /// The expected final value of `rows`, or 0 if unknown.
    pub rows_expected: u64,
    pub object_requests: u64,
    pub object_bytes: u64,
    /// The number of rows written by a subtask that both reads and writes data, instead of leaving the
    /// writing to a later step. Written data is not included in `rows` and `bytes`.
    #[serde(default)]
    pub rows_written: u64,
    #[serde(default)]
    pub bytes_written: u64,
    /// The expected final value of `rows_written`, if the subtask writes its data itself instead of leaving
    /// that to a later step.
    #[serde(default)]
    pub writes_expected: u64,
}

impl Progress {
    /// Returns the field-wise maximum, so that displayed progress does not decrease when work is repeated.
    pub(crate) fn at_least(self, other: Progress) -> Progress {
        Progress {
            rows: self.rows.max(other.rows),
            bytes: self.bytes.max(other.bytes),
            rows_expected: self.rows_expected.max(other.rows_expected),
            object_requests: self.object_requests.max(other.object_requests),
            object_bytes: self.object_bytes.max(other.object_bytes),
            rows_written: self.rows_written.max(other.rows_written),
            bytes_written: self.bytes_written.max(other.bytes_written),
            writes_expected: self.writes_expected.max(other.writes_expected),
        }
    }

    /// Returns the field-wise growth since `earlier`.
    pub(crate) fn since(self, earlier: Progress) -> Progress {
        Progress {
            rows: self.rows.saturating_sub(earlier.rows),
            bytes: self.bytes.saturating_sub(earlier.bytes),
            rows_expected: self.rows_expected.saturating_sub(earlier.rows_expected),
            object_requests: self.object_requests.saturating_sub(earlier.object_requests),
            object_bytes: self.object_bytes.saturating_sub(earlier.object_bytes),
            rows_written: self.rows_written.saturating_sub(earlier.rows_written),
            bytes_written: self.bytes_written.saturating_sub(earlier.bytes_written),
            writes_expected: self.writes_expected.saturating_sub(earlier.writes_expected),
        }
    }

    pub(crate) fn is_zero(&self) -> bool {
        *self == Progress::default()
    }

    /// Returns the completed fraction of an unfinished subtask, from 0 to 1.
    pub(crate) fn done(&self) -> f64 {
        match self.rows_expected {
            // A subtask starts writing only after it has read all its rows.
            _ if self.rows_written > 0 => 1.0,
            0 => 0.0,
            expected => (self.rows as f64 / expected as f64).min(1.0),
        }
    }

    /// Returns the completed fraction of a subtask's writes, from 0 to 1. The expected number of writes is
    /// scaled to the number of rows actually read.
    pub(crate) fn written(&self) -> f64 {
        let expected_writes =
            self.writes_expected as f64 * self.rows as f64 / self.rows_expected.max(1) as f64;
        match expected_writes > 0.0 {
            true => (self.rows_written as f64 / expected_writes).min(1.0),
            false => 0.0,
        }
    }
}

impl std::ops::AddAssign for Progress {
    fn add_assign(&mut self, other: Progress) {
        self.rows += other.rows;
        self.bytes += other.bytes;
        self.rows_expected += other.rows_expected;
        self.object_requests += other.object_requests;
        self.object_bytes += other.object_bytes;
        self.rows_written += other.rows_written;
        self.bytes_written += other.bytes_written;
        self.writes_expected += other.writes_expected;
    }
}

/// The unit of the fractions in `StepTotals`. They are integers, so that a million updates add no rounding
/// error.
pub(crate) const WHOLE_SUBTASK: i64 = 1_000_000;

/// The sums over the subtasks of one step, or one node's share of those sums.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct StepTotals {
    pub planned: u32,
    pub succeeded: u32,
    /// The number of subtasks that needed several attempts to succeed.
    pub repeated: u32,
    pub progress: Progress,
    /// The sum of `Progress::done`, in units of `WHOLE_SUBTASK`.
    pub done: i64,
    /// The sum of `Progress::written`, in units of `WHOLE_SUBTASK`.
    pub written: i64,
    /// The total duration of the attempts that have ended.
    pub busy_ms: u64,
    pub start_time_ms: Option<u64>,
    pub end_time_ms: Option<u64>,
}

fn to_subtask_units(fraction: f64) -> i64 {
    (fraction * WHOLE_SUBTASK as f64).round() as i64
}

impl StepTotals {
    /// Records that the progress of a subtask has grown from `before` to `after`.
    pub(crate) fn record_progress(&mut self, before: Progress, after: Progress) {
        self.progress += after.since(before);
        self.done += to_subtask_units(after.done()) - to_subtask_units(before.done());
        self.written += to_subtask_units(after.written()) - to_subtask_units(before.written());
    }

    /// Records the success of a subtask whose final `progress` has already been recorded.
    pub(crate) fn record_success(&mut self, progress: Progress, is_repeated: bool, end_time_ms: Option<u64>) {
        self.succeeded += 1;
        self.repeated += u32::from(is_repeated);
        self.done += WHOLE_SUBTASK - to_subtask_units(progress.done());
        self.end_time_ms = self.end_time_ms.max(end_time_ms);
    }

    pub(crate) fn record_start(&mut self, start_time_ms: Option<u64>) {
        self.start_time_ms = self.start_time_ms.into_iter().chain(start_time_ms).min();
    }

    /// Returns the mean time that a subtask has needed, or `None` if none has succeeded.
    pub(crate) fn mean_ms(&self) -> Option<u64> {
        self.busy_ms.checked_div(self.succeeded.into())
    }
}

/// The totals of each step, by step index.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct TaskTotals(Vec<StepTotals>);

impl TaskTotals {
    pub(crate) fn step(&self, step: usize) -> StepTotals {
        self.0.get(step).copied().unwrap_or_default()
    }

    pub(crate) fn step_mut(&mut self, step: usize) -> &mut StepTotals {
        if self.0.len() <= step {
            self.0.resize(step + 1, StepTotals::default());
        }
        &mut self.0[step]
    }

    pub(crate) fn add(&mut self, other: &TaskTotals) {
        for (step, other) in other.0.iter().enumerate() {
            let sum = self.step_mut(step);
            sum.planned += other.planned;
            sum.succeeded += other.succeeded;
            sum.repeated += other.repeated;
            sum.progress += other.progress;
            sum.done += other.done;
            sum.written += other.written;
            sum.busy_ms += other.busy_ms;
            sum.record_start(other.start_time_ms);
            sum.end_time_ms = sum.end_time_ms.max(other.end_time_ms);
        }
    }
}
