//! Serves `/api/ddl/jobs[/ID]`, and converts jobs to JSON for those routes and for webhooks.
//!
//! Local clients may use the routes without a login. Error messages can quote row values, such as a duplicate
//! key, and comments quote the statements of blocking transactions. Both are therefore hidden unless the
//! request has logged in.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use ilmenite_console::ProcessPrivilege;
use ilmenite_ddl::{BuildCost, JobRow};
use ilmenite_session::NodeServices;
use serde_json::json;

/// The number of finished jobs listed in addition to all active jobs, as in ADMIN SHOW DDL JOBS.
const HISTORY_JOBS: usize = 100;
const HIDDEN_ERROR: &str = "(hidden because it may contain row values; log in as an account with PROCESS)";

type Viewer = Option<Extension<ProcessPrivilege>>;

pub(crate) fn routes() -> Router<Arc<NodeServices>> {
    Router::new()
        .route("/api/ddl/jobs", get(jobs))
        .route("/api/ddl/jobs/{id}", get(job))
}

async fn jobs(State(engine): State<Arc<NodeServices>>, viewer: Viewer) -> Response {
    match engine.ddl.jobs(HISTORY_JOBS).await {
        Ok(jobs) => Json(
            jobs.into_iter()
                .map(|job| shown_to(viewer, job))
                .collect::<Vec<_>>(),
        )
        .into_response(),
        Err(e) => failure(StatusCode::INTERNAL_SERVER_ERROR, e),
    }
}

async fn job(State(engine): State<Arc<NodeServices>>, Path(id): Path<i64>, viewer: Viewer) -> Response {
    match engine.ddl.job(id).await {
        Ok(Some(job)) => Json(shown_to(viewer, job)).into_response(),
        Ok(None) => failure(StatusCode::NOT_FOUND, format!("DDL job {id} does not exist")),
        Err(e) => failure(StatusCode::INTERNAL_SERVER_ERROR, e),
    }
}

fn shown_to(viewer: Viewer, mut job: JobRow) -> serde_json::Value {
    if viewer.is_none() {
        job.comments = std::mem::take(&mut job.public_comments);
        let retry_error = job.retry.iter_mut().map(|retry| &mut retry.error.message);
        for error in job.error.iter_mut().chain(retry_error) {
            HIDDEN_ERROR.clone_into(error);
        }
    }
    job_json(&job)
}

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

pub(crate) fn failure(status: StatusCode, error: impl std::fmt::Display) -> Response {
    (status, Json(json!({ "error": error.to_string() }))).into_response()
}
