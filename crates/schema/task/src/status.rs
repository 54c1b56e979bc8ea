//! Computes a task's status for display, from its row and its ledgers at one snapshot.

use std::collections::BTreeMap;

use ilmenite_store::Timestamp;
use ilmenite_store::rows::{ConditionalWrite, read_at};

use crate::error::Result;
use crate::ledger::{self, LedgerEntry, StoredLedger};
use crate::rows::TaskRows;
use crate::totals::WHOLE_SUBTASK;
use crate::{
    Bottleneck, Progress, RetryStatus, Subtask, SubtaskState, Task, TaskId, TaskState, keys, upgrade,
};

/// The aggregated progress of one step of a task.
#[derive(Debug, Clone, PartialEq)]
pub struct StepProgress {
    pub name: &'static str,
    /// The number of subtasks planned so far.
    pub subtasks: u32,
    pub succeeded: u32,
    /// The number of subtasks that needed several attempts to succeed.
    pub repeated: u32,
    pub running: u32,
    /// The completed work, in units of subtasks. A running subtask counts as the fraction of its expected
    /// rows that it has processed, if that is known.
    pub done: f64,
    /// The completed fraction of the step, from 0 to 1. It does not drop when a further pass is planned.
    pub fraction: f64,
    /// The writing that this step's subtasks have done themselves instead of leaving it to later steps, in
    /// units of subtasks. See `Progress::rows_written`.
    pub written: f64,
    /// The start time of the step's first subtask.
    pub start_time_ms: Option<u64>,
    /// The time of the step's latest success.
    pub end_time_ms: Option<u64>,
    pub progress: Progress,
}

/// A task together with its progress, for display.
#[derive(Debug, Clone, PartialEq)]
pub struct TaskStatus {
    pub task: Task,
    /// All steps in order, including skipped steps and those not planned yet.
    pub steps: Vec<StepProgress>,
    /// The retry state of the task's operation that has been retried most often and is still failing. The
    /// operation may be planning, a whole subtask, or a request inside a subtask.
    pub retry: Option<RetryStatus>,
    /// The most common bottleneck among the running subtasks.
    pub bottleneck: Option<Bottleneck>,
    /// Whether the task has unfinished subtasks that no live node may run.
    pub waits_for_node: bool,
}

impl TaskStatus {
    /// Returns the reason for the wait if no live node may run the task's subtasks.
    pub fn missing_node(&self) -> Option<String> {
        self.waits_for_node.then(|| match &self.task.pinned_node {
            Some(_) => "waiting for the node that holds the job's local files".to_owned(),
            None => format!(
                "waiting for a node with service scope {}",
                self.task.service_scope
            ),
        })
    }

    /// Returns whether the task has subtasks that a node could run, but none of them runs.
    pub fn waits_for_slot(&self) -> bool {
        self.task.is_claimable()
            && !self.waits_for_node
            && self.retry.is_none()
            && self.steps.iter().any(|step| step.succeeded < step.subtasks)
            && self.steps.iter().all(|step| step.running == 0)
    }

    /// Returns the share of the subtasks that is complete, from 0 to 1.
    pub fn fraction(&self) -> f64 {
        if self.task.state == TaskState::Succeed {
            return 1.0;
        }
        let planned: u32 = self.steps.iter().map(|step| step.subtasks).sum();
        let done: f64 = self.steps.iter().map(|step| step.done).sum();
        // One more subtask accounts for a step that has not been planned yet.
        done / f64::from(planned + 1)
    }

    /// Returns the name of the current step.
    pub fn step_name(&self) -> Option<&'static str> {
        self.task
            .step
            .and_then(|step| self.steps.get(step))
            .map(|s| s.name)
    }
}

/// A task's row and its ledgers at one timestamp.
pub(crate) struct TaskSnapshot {
    pub task: Task,
    ledgers: Vec<StoredLedger>,
    ts: Timestamp,
}

impl TaskSnapshot {
    pub(crate) async fn read(rows: &TaskRows, id: TaskId) -> Result<Option<TaskSnapshot>> {
        let ts = rows.store.timestamp().await?;
        let row = read_at::<Task>(&rows.store, keys::task_key(keys::TASK, id), ts).await?;
        let Some(mut task) = row.map(|row| row.value) else {
            return Ok(None);
        };
        if !rows.load_meta(&mut task).await? {
            return Ok(None);
        }
        // The DDL owner has not indexed this task yet, so compute its totals without storing them.
        while !task.schedule.is_indexed {
            upgrade::index_page(rows, &mut task, &mut ConditionalWrite::default(), ts).await?;
        }
        let ledgers = rows.ledgers_at(&task, ts).await?;
        Ok(Some(TaskSnapshot { task, ledgers, ts }))
    }

    /// Returns the attempt that has come furthest for each running subtask.
    async fn running(&self, rows: &TaskRows) -> Result<Vec<&LedgerEntry>> {
        let mut running: BTreeMap<(usize, u32), &LedgerEntry> = BTreeMap::new();
        for entry in ledger::entries(&self.ledgers).filter(|entry| entry.is_running()) {
            let furthest = running.entry(entry.id.subtask()).or_insert(entry);
            if entry.progress.rows > furthest.progress.rows {
                *furthest = entry;
            }
        }
        // The losing attempt of a duplicated subtask stays in its ledger until it has stopped.
        let contested: Vec<_> = self
            .task
            .schedule
            .stragglers
            .iter()
            .map(|id| id.subtask())
            .collect();
        for row in rows.subtasks_at(self.task.id, &contested, self.ts).await? {
            if row.value.state != SubtaskState::Running {
                running.remove(&(row.value.step, row.value.ordinal));
            }
        }
        Ok(running.into_values().collect())
    }

    /// Returns the status. `names` are the names of the task's steps.
    pub(crate) async fn status(self, rows: &TaskRows, names: &[&'static str]) -> Result<TaskStatus> {
        let task = &self.task;
        let mut totals = ledger::totals(task, &self.ledgers);
        let mut running = self.running(rows).await?;
        for entry in &running {
            let progress = entry.recorded.at_least(entry.progress);
            totals
                .step_mut(entry.id.step)
                .record_progress(entry.recorded, progress);
        }
        // A paused task can still list the attempts of dead nodes.
        running.retain(|_| task.state != TaskState::Paused);
        let progress_of = |(step, name): (usize, &&'static str)| {
            let step_totals = totals.step(step);
            let done = step_totals.done as f64 / WHOLE_SUBTASK as f64;
            StepProgress {
                name,
                subtasks: step_totals.planned,
                succeeded: step_totals.succeeded,
                repeated: step_totals.repeated,
                running: running.iter().filter(|entry| entry.id.step == step).count() as u32,
                done,
                fraction: fraction(task, step, done),
                written: step_totals.written as f64 / WHOLE_SUBTASK as f64,
                start_time_ms: step_totals.start_time_ms,
                end_time_ms: step_totals.end_time_ms,
                progress: step_totals.progress,
            }
        };
        let steps: Vec<StepProgress> = names.iter().enumerate().map(progress_of).collect();
        let retries = ledger::entries(&self.ledgers).flat_map(|entry| [&entry.retry, &entry.retrying]);
        let retry = retries
            .chain([&task.retry])
            .flatten()
            .max_by_key(|retry| retry.attempts);
        let retry = retry.cloned();
        let bottlenecks: Vec<_> = running.iter().filter_map(|entry| entry.bottleneck).collect();
        let is_restricted = !task.service_scope.is_empty() || task.pinned_node.is_some();
        let has_work = steps.iter().any(|step| step.succeeded < step.subtasks);
        let mut waits_for_node = is_restricted && task.is_claimable() && has_work && running.is_empty();
        if waits_for_node {
            let nodes = rows.live_nodes().await?;
            waits_for_node = !nodes
                .iter()
                .any(|node| task.may_run_on(&node.service_scope, &node.local_id));
        }
        Ok(TaskStatus {
            task: self.task,
            steps,
            retry,
            bottleneck: Bottleneck::most_frequent(&bottlenecks),
            waits_for_node,
        })
    }

    /// Returns the first `limit` subtasks of each step, and all others that are running, waiting for a retry
    /// or failed. The subtasks have neither parameters nor outputs.
    pub(crate) async fn subtasks(&self, rows: &TaskRows, limit: u32) -> Result<Vec<Subtask>> {
        let (task, mut subtasks) = (&self.task, BTreeMap::new());
        let mut add = |mut subtask: Subtask| {
            (subtask.meta, subtask.output) = Default::default();
            subtasks.insert((subtask.step, subtask.ordinal), subtask);
        };
        for step in 0..task.step.map_or(0, |step| step + 1) {
            let mut ordinals = 0..task.planned(step).min(limit);
            while !ordinals.is_empty() {
                let range = keys::subtask_range(keys::SUBTASK, task.id, step, &ordinals);
                let page = rows.page::<Subtask>(range, self.ts).await?;
                ordinals.start = page.last().map_or(ordinals.end, |last| last.value.ordinal + 1);
                page.into_iter().for_each(|row| add(row.value));
            }
        }
        let active = ledger::entries(&self.ledgers).map(|entry| entry.id.subtask());
        let active: Vec<_> = active.filter(|(_, ordinal)| *ordinal >= limit).collect();
        for row in rows.subtasks_at(task.id, &active, self.ts).await? {
            add(row.value);
        }
        for entry in ledger::entries(&self.ledgers) {
            let subtask = subtasks.get_mut(&entry.id.subtask());
            if let Some(subtask) = subtask.filter(|subtask| subtask.is_claimed_by(entry.id.number)) {
                subtask.progress = subtask.progress.at_least(entry.progress);
                subtask.retrying = entry.retrying.clone();
                subtask.bottleneck = entry.bottleneck;
            }
        }
        let shown = |mut subtask: Subtask| {
            let state = shown_state(task.state, subtask.state);
            if state != subtask.state {
                (subtask.state, subtask.node) = (state, None);
            }
            subtask
        };
        Ok(subtasks.into_values().map(shown).collect())
    }
}

/// Returns the completed fraction of a step in which `done` subtasks are done. The number of passes is not
/// known in advance, so each pass except the last counts as half of the remaining work.
fn fraction(task: &Task, step: usize, done: f64) -> f64 {
    let (schedule, planned) = (&task.schedule, task.planned(step));
    if task.step != Some(step) {
        return done / f64::from(planned.max(1));
    }
    let first = schedule.pass.first_ordinal;
    let pass_fraction = (done - f64::from(first)) / f64::from((planned - first).max(1));
    let share = if schedule.next_step == step { 0.5 } else { 1.0 };
    let remaining = 0.5f64.powi(schedule.pass.number as i32);
    1.0 - remaining + remaining * share * pass_fraction
}

/// Returns the state that users see for a subtask that is stored as `stored`.
fn shown_state(task: TaskState, stored: SubtaskState) -> SubtaskState {
    use SubtaskState::{Canceled, Paused, Pending, Running};
    match (task, stored) {
        (TaskState::Pausing, Pending) | (TaskState::Paused, Pending | Running) => Paused,
        (TaskState::Reverting, Pending) | (TaskState::Reverted | TaskState::Failed, Pending | Running) => {
            Canceled
        }
        _ => stored,
    }
}
