//! Derives all of the framework's intervals from the two that are configured.

use std::time::Duration;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    /// See `TasksConfig::poll`.
    pub poll: Duration,
    /// See `TasksConfig::heartbeat`.
    pub heartbeat: Duration,
}

impl Timing {
    /// Returns the time until the next heartbeat of a node that has worked on a step for `age`. The first
    /// heartbeats come sooner, so that short steps also show progress.
    pub(crate) fn heartbeat_after(&self, age: Duration) -> Duration {
        (age / 10).clamp(self.heartbeat / 10, self.heartbeat)
    }

    /// Returns the shortest interval at which the DDL owner reads the ledgers without being woken.
    pub(crate) fn review_interval(&self) -> Duration {
        self.poll.max(self.heartbeat)
    }

    /// Returns the interval at which the DDL owner looks for dead nodes and stragglers. It grows with the
    /// mean duration of a subtask, so that long subtasks do not cost the owner more than short ones.
    pub(crate) fn review_interval_for(&self, mean_ms: Option<u64>) -> Duration {
        let mean = Duration::from_millis(mean_ms.unwrap_or(0));
        (mean / 16).clamp(self.review_interval(), self.review_interval() * 16)
    }

    /// Returns the shortest delay that makes a subtask a straggler. An attempt that lost against a duplicate
    /// also gets this long to stop before it is dropped.
    pub(crate) fn min_straggler_delay(&self) -> Duration {
        (self.poll * 10).max(self.heartbeat * 2)
    }
}
