//! Converts jobs to JSON for webhooks.

use ilmenite_ddl::{BuildCost, JobRow};
use serde_json::json;

/// Converts a job to JSON. Times are in milliseconds since the Unix epoch, and field names follow
/// `information_schema.ddl_jobs`.
pub(crate) fn job_json(job: &JobRow) -> serde_json::Value {
    json!({
        "job_id": job.job_id,
        "db_name": job.db_name,
        "table_name": job.table_name,
        "job_type": job.job_type,
        "schema_state": job.schema_state,
        "schema_id": job.schema_id,
        "table_id": job.table_id,
        "row_count": job.row_count,
        "create_time_ms": job.create_time.millis(),
        "start_time_ms": job.start_time.map(|t| t.millis()),
        "end_time_ms": job.end_time.map(|t| t.millis()),
        "state": job.state,
        "comments": job.comments,
        "query": job.query,
        "error": job.error,
        "bottleneck": job.bottleneck,
        "verified": job.verified,
        "is_subjob": job.is_subjob,
        "estimated": job.estimated.as_ref().map(cost_json),
        "taken": job.actual_cost.as_ref().map(cost_json),
        "progress": job.progress.as_ref().map(|p| json!({
            "phase": p.phase,
            "percent": p.percent,
            "rows": p.rows,
            "rows_per_second": p.rows_per_second,
            "bytes": p.bytes,
            "object_requests": p.object_requests,
            "eta_seconds": p.eta_seconds,
            "subtasks": p.subtasks,
            "subtasks_done": p.subtasks_done,
        })),
        "retry": job.retry.as_ref().map(|r| json!({
            "error": r.error.message,
            "class": r.error.class.as_str(),
            "attempts": r.attempts,
            "next_try_ms": r.next_try_ms,
        })),
    })
}

fn cost_json(cost: &BuildCost) -> serde_json::Value {
    json!({
        "rows": cost.rows,
        "index_bytes": cost.bytes,
        "objects": cost.objects,
        "object_requests": cost.requests,
        "object_bytes": cost.object_bytes,
        "step_seconds": cost.step_seconds,
        "seconds": Some(cost.seconds).filter(|seconds| *seconds > 0.0),
    })
}
