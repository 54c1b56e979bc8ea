//! Builds the COMMENTS column of ADMIN SHOW DDL JOBS.

use ilmenite_alter::VerifyLevel;
use ilmenite_base::ErrorClass;
use ilmenite_store::Timestamp;
use ilmenite_task::RetryStatus;

use super::BlockerRow;
use super::waits::QueueWait;
use crate::job::{BuildCost, Job, JobStage, JobState, SLOTS};
use crate::progress::JobProgress;
use CommentKind::{Blocker, Error, Note, Summary};

/// The age of a blocking transaction from which the comment says how to end it.
const ADVICE_AFTER_MS: u64 = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CommentKind {
    /// No other column has the information.
    Note,
    /// The comment repeats another column.
    Summary,
    /// Like `Summary`, but the comment can contain the values of rows.
    Error,
    /// Like `Summary`, but the comment can contain another user's statement.
    Blocker,
}

#[derive(Default)]
pub(super) struct Comments(Vec<(CommentKind, String)>);

impl Comments {
    pub(super) fn add(&mut self, kind: CommentKind, text: impl Into<Option<String>>) {
        self.0.extend(text.into().map(|text| (kind, text)));
    }

    pub(super) fn note(&mut self, text: impl Into<Option<String>>) {
        self.add(Note, text);
    }

    pub(super) fn has(&self, kind: CommentKind) -> bool {
        self.0.iter().any(|(known, _)| *known == kind)
    }

    pub(super) fn join(&self, kinds: &[CommentKind]) -> String {
        let wanted = self.0.iter().filter(|(kind, _)| kinds.contains(kind));
        Vec::from_iter(wanted.map(|(_, text)| text.as_str())).join(", ")
    }
}

fn describe_sort(actual: &BuildCost) -> String {
    match (actual.objects, actual.runs, actual.is_shuffled) {
        (0, 0, true) => "sorted in the nodes' memory".into(),
        (0, 0, false) => "sorted in memory".into(),
        (0, ..) => "sorted on local disk".into(),
        (objects, ..) => format!("sorted through object storage (objects: {objects})"),
    }
}

fn describe_blockers(job: &Job, blockers: &[BlockerRow], parts: &mut Comments) {
    // The list of blockers was read before the job's record. If the job has finished since, the list is stale
    // and is not shown.
    let waits = job.state != JobState::Synced;
    for row in blockers.iter().filter(|b| waits && b.job_id == job.id) {
        let b = &row.blocker;
        parts.add(
            Blocker,
            format!(
                "blocked by connection {} of node {} ({}) on {} for {} s: {}",
                b.connection_id,
                b.node,
                b.user,
                b.table,
                b.age_ms / 1000,
                b.statement
            ),
        );
    }
    let is_long = |row: &BlockerRow| {
        row.job_id == job.id && row.blocker.connection_id != 0 && row.blocker.age_ms >= ADVICE_AFTER_MS
    };
    if job.force.is_none() && job.state == JobState::Running && blockers.iter().any(is_long) {
        parts.note(format!(
            "ADMIN FORCE DDL JOBS {} ends the blocking transactions",
            job.id
        ));
    }
}

/// Returns the parts of a job's comment: first the tokens that TiDB also prints, then the job's progress,
/// waits and errors.
pub(super) fn comments(
    job: &Job,
    progress: Option<&JobProgress>,
    retry: Option<&RetryStatus>,
    blockers: &[BlockerRow],
    wait: &QueueWait,
    now: Timestamp,
) -> Comments {
    let mut parts = Comments::default();
    if job.statement.script().is_some() {
        let speed = job.reorg.max_write_speed;
        parts.note((speed != 0).then(|| format!("max_write_speed={speed}")));
    } else if job.is_reorg() {
        parts.add(
            Summary,
            match (job.adds_index(), job.reorg.use_cloud_storage) {
                (false, _) => "DXF".to_owned(),
                (true, true) => "ingest, DXF, cloud".into(),
                (true, false) => "ingest, DXF".into(),
            },
        );
        parts.note(
            job.actual_cost
                .as_ref()
                .filter(|actual| actual.entries > 0)
                .map(describe_sort),
        );
        if job.reorg.concurrency != 4 {
            parts.note(format!("thread={}", job.reorg.concurrency));
        }
        if job.reorg.batch_size != 256 {
            parts.note(format!("batch_size={}", job.reorg.batch_size));
        }
        if job.reorg.max_write_speed != 0 {
            parts.note(format!("max_write_speed={}", job.reorg.max_write_speed));
        }
        if !job.reorg.target_scope.is_empty() {
            parts.note(format!("service_scope={}", job.reorg.target_scope));
            if !job.reorg.use_cloud_storage && (job.builds_indexes() || job.statement.imports()) {
                parts.note("the sort ignores the scope because it uses no object storage".to_owned());
            }
        }
        match job.reorg.verify {
            VerifyLevel::Full => {}
            VerifyLevel::Sort => parts.note("verify=sort".to_owned()),
            VerifyLevel::Off => parts.note("verify=off".to_owned()),
        }
    }
    if let Some(progress) = progress {
        parts.add(Summary, format!("{} {:.0}%", progress.phase, progress.percent));
    }
    if let Some(retry) = retry {
        parts.add(
            Error,
            format!(
                "last error: {} ({}), attempt {}, next try in {} s",
                retry.error.message,
                retry.error.class.as_str(),
                retry.attempts,
                retry.next_try_ms.saturating_sub(now.millis()).div_ceil(1000)
            ),
        );
    }
    describe_blockers(job, blockers, &mut parts);
    if wait.lacks_slot {
        parts.note(format!(
            "waits until one of the {SLOTS} working jobs of its kind ends or is paused"
        ));
    }
    if !wait.jobs.is_empty() {
        let ids: Vec<String> = wait.jobs.iter().map(ToString::to_string).collect();
        parts.add(Summary, format!("waits for job {}", ids.join(", ")));
    }
    if job.stage == JobStage::Postponed {
        parts.note(format!(
            "built and verified, ADMIN COMPLETE DDL JOBS {} makes it visible",
            job.id
        ));
    }
    if !job.pause_reason.is_empty() {
        parts.note(job.pause_reason.clone());
    }
    if let Some(error) = &job.error {
        let class = error.class();
        let class = if class == ErrorClass::User {
            String::new()
        } else {
            format!(" ({})", class.as_str())
        };
        parts.add(Error, format!("error {}: {error}{class}", error.code()));
    }
    parts.note(
        job.retried_by
            .map(|id| format!("job {id} repeats the undo without the violated rule")),
    );
    parts.note(job.is_purged().then(|| "purged".to_owned()));
    parts
}
