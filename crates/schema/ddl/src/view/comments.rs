//! Builds the COMMENTS column of ADMIN SHOW DDL JOBS.

use ilmenite_alter::{JobId, VerifyLevel};
use ilmenite_base::ErrorClass;
use ilmenite_store::Timestamp;
use ilmenite_task::RetryStatus;

use super::BlockerRow;
use crate::job::{BuildCost, Job, JobStage, JobState};
use crate::progress::JobProgress;

const LAST_ERROR: &str = "last error";
const BLOCKED: &str = "blocked by connection";
const ERROR: &str = "error";
/// The age of a blocking transaction from which the comment says how to end it.
const ADVICE_AFTER_MS: u64 = 10_000;
/// Prefixes of the comments that can contain other users' data.
const PRIVATE_COMMENTS: [&str; 3] = [LAST_ERROR, BLOCKED, ERROR];

pub(super) fn public_comments(comments: &[String]) -> String {
    let is_public = |part: &&str| !PRIVATE_COMMENTS.iter().any(|start| part.starts_with(start));
    let public: Vec<&str> = comments.iter().map(String::as_str).filter(is_public).collect();
    public.join(", ")
}

fn describe_sort(actual: &BuildCost) -> String {
    match (actual.objects, actual.runs, actual.is_shuffled) {
        (0, 0, true) => "sorted in the nodes' memory".into(),
        (0, 0, false) => "sorted in memory".into(),
        (0, ..) => "sorted on local disk".into(),
        (objects, ..) => format!("sorted through object storage (objects: {objects})"),
    }
}

fn describe_blockers(job: &Job, blockers: &[BlockerRow], parts: &mut Vec<String>) {
    // The list of blockers was read before the job's record. If the job has finished since, the list is stale
    // and is not shown.
    let waits = job.state != JobState::Synced;
    for row in blockers.iter().filter(|b| waits && b.job_id == job.id) {
        let b = &row.blocker;
        parts.push(format!(
            "{BLOCKED} {} of node {} ({}) on {} for {} s: {}",
            b.connection_id,
            b.node,
            b.user,
            b.table,
            b.age_ms / 1000,
            b.statement
        ));
    }
    let is_long = |row: &BlockerRow| {
        row.job_id == job.id && row.blocker.connection_id != 0 && row.blocker.age_ms >= ADVICE_AFTER_MS
    };
    if job.force.is_none() && job.state == JobState::Running && blockers.iter().any(is_long) {
        parts.push(format!(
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
    blocked_by: &[JobId],
    now: Timestamp,
) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    if job.is_reorg() {
        parts.push(match (job.adds_index(), job.reorg.use_cloud_storage) {
            (false, _) => "DXF".into(),
            (true, true) => "ingest, DXF, cloud".into(),
            (true, false) => "ingest, DXF".into(),
        });
        parts.extend(
            job.actual_cost
                .as_ref()
                .filter(|actual| actual.entries > 0)
                .map(describe_sort),
        );
        if job.reorg.concurrency != 4 {
            parts.push(format!("thread={}", job.reorg.concurrency));
        }
        if job.reorg.batch_size != 256 {
            parts.push(format!("batch_size={}", job.reorg.batch_size));
        }
        if job.reorg.max_write_speed != 0 {
            parts.push(format!("max_write_speed={}", job.reorg.max_write_speed));
        }
        if !job.reorg.target_scope.is_empty() {
            parts.push(format!("service_scope={}", job.reorg.target_scope));
            if !job.reorg.use_cloud_storage && (job.builds_indexes() || job.statement.imports()) {
                parts.push("the sort ignores the scope because it uses no object storage".into());
            }
        }
        match job.reorg.verify {
            VerifyLevel::Full => {}
            VerifyLevel::Sort => parts.push("verify=sort".into()),
            VerifyLevel::Off => parts.push("verify=off".into()),
        }
    }
    if let Some(progress) = progress {
        parts.push(format!("{} {:.0}%", progress.phase, progress.percent));
    }
    if let Some(retry) = retry {
        parts.push(format!(
            "{LAST_ERROR}: {} ({}), attempt {}, next try in {} s",
            retry.error.message,
            retry.error.class.as_str(),
            retry.attempts,
            retry.next_try_ms.saturating_sub(now.millis()).div_ceil(1000)
        ));
    }
    describe_blockers(job, blockers, &mut parts);
    if !blocked_by.is_empty() {
        let ids: Vec<String> = blocked_by.iter().map(ToString::to_string).collect();
        parts.push(format!("waits for job {}", ids.join(", ")));
    }
    if job.stage == JobStage::Postponed {
        parts.push(format!(
            "built and verified, ADMIN COMPLETE DDL JOBS {} makes it visible",
            job.id
        ));
    }
    if !job.pause_reason.is_empty() {
        parts.push(job.pause_reason.clone());
    }
    if let Some(error) = &job.error {
        let class = error.class();
        let class = if class == ErrorClass::User {
            String::new()
        } else {
            format!(" ({})", class.as_str())
        };
        parts.push(format!("{ERROR} {}: {error}{class}", error.code()));
    }
    parts.extend(
        job.retried_by
            .map(|id| format!("job {id} repeats the undo without the violated rule")),
    );
    parts
}
