//! Exports the cluster's backlog of subtasks for autoscalers. The DDL owner computes it, so it does not
//! depend on any worker being up.

use std::collections::{BTreeMap, BTreeSet};

use crate::{TaskId, metrics};

/// One task's share of the backlog.
pub(crate) struct TaskBacklog {
    pub service_scope: String,
    pub pending: u32,
    pub running: u32,
}

#[derive(Default)]
pub(crate) struct Backlog {
    tasks: BTreeMap<TaskId, TaskBacklog>,
    /// The service scopes for which backlog metrics are exported. A scope stays here after its tasks end, so
    /// that its gauges drop to 0.
    scopes: BTreeSet<String>,
}

impl Backlog {
    pub(crate) fn set(&mut self, id: TaskId, backlog: TaskBacklog) {
        self.scopes.insert(backlog.service_scope.clone());
        self.tasks.insert(id, backlog);
        self.export();
    }

    /// Drops the tasks that no longer run. `default_scope` gets a series even if it has never had a task.
    pub(crate) fn retain(&mut self, default_scope: String, is_running: impl Fn(TaskId) -> bool) {
        self.scopes.insert(default_scope);
        self.tasks.retain(|id, _| is_running(*id));
        self.export();
    }

    /// Removes all series, because this node is no longer the DDL owner.
    pub(crate) fn withdraw(&mut self) {
        self.tasks.clear();
        for scope in std::mem::take(&mut self.scopes) {
            for state in ["pending", "running"] {
                // The series is missing if another node in this process has removed it.
                drop(metrics::BACKLOG.remove_label_values(&[scope.as_str(), state]));
            }
        }
    }

    fn export(&self) {
        for scope in &self.scopes {
            let tasks = || self.tasks.values().filter(|task| task.service_scope == *scope);
            let gauge = |state: &str| metrics::BACKLOG.with_label_values(&[scope.as_str(), state]);
            gauge("pending").set(tasks().map(|task| i64::from(task.pending)).sum());
            gauge("running").set(tasks().map(|task| i64::from(task.running)).sum());
        }
    }
}
