//! Defines the task framework's Prometheus metrics.

use std::sync::LazyLock;

use ilmenite_base::metrics::{self, Histogram, IntCounter, IntCounterVec, IntGauge, IntGaugeVec};

pub(crate) static SUBTASKS_RUNNING: LazyLock<IntGauge> = LazyLock::new(|| {
    metrics::gauge(
        "ilmenite_task_subtasks_running",
        "Number of subtasks currently running on this node.",
    )
});

pub(crate) static SUBTASKS_ENDED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    metrics::counters(
        "ilmenite_task_subtasks_ended_total",
        "Subtask attempts that ended on this node, by outcome: succeed, or the error class.",
        &["outcome"],
    )
});

pub(crate) static SUBTASK_RETRIES: LazyLock<IntCounter> = LazyLock::new(|| {
    metrics::counter(
        "ilmenite_task_subtask_retries_total",
        "Subtasks requeued after a transient error.",
    )
});

pub(crate) static SUBTASK_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    metrics::histogram(
        "ilmenite_task_subtask_seconds",
        "Duration of subtask attempts.",
        vec![0.001, 0.01, 0.1, 1.0, 10.0, 60.0, 600.0],
    )
});

pub(crate) static TASKS_ENDED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    metrics::counters(
        "ilmenite_task_tasks_ended_total",
        "Tasks that ended, by final state.",
        &["state"],
    )
});

pub(crate) static PLAN_FAILURES: LazyLock<IntCounterVec> = LazyLock::new(|| {
    metrics::counters(
        "ilmenite_task_plan_failures_total",
        "Attempts to plan a step that failed, by the error's class.",
        &["class"],
    )
});

pub(crate) static BACKLOG: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    metrics::gauges(
        "ilmenite_task_backlog_subtasks",
        "Pending and running subtasks in the cluster, by service scope. Only the DDL owner exports it.",
        &["service_scope", "state"],
    )
});

pub(crate) static SUBTASK_DUPLICATES: LazyLock<IntCounter> = LazyLock::new(|| {
    metrics::counter(
        "ilmenite_task_subtask_duplicates_total",
        "Attempts that this node started because the subtask was a straggler on another node.",
    )
});
