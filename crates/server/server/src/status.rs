//! The HTTP routes of the status port: the web console, `/status` (JSON), `/metrics` (Prometheus text
//! format), `/api/ddl/jobs[/ID]` (JSON), and the internal endpoints `/wake` and `/shuffle` for other nodes.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::map_request;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use ilmenite_console::ConsoleConfig;
use ilmenite_ddl::{BuildCost, JobRow};
use ilmenite_session::NodeServices;
use prometheus::TextEncoder;
use serde_json::json;

use crate::peers::is_of_a_node;
use crate::shuffle;
use crate::status_listener::{RequestPeer, StatusListener, with_peer};

/// The number of finished jobs listed in addition to all active jobs, as in ADMIN SHOW DDL JOBS.
const HISTORY_JOBS: usize = 100;

pub(crate) async fn serve(door: StatusListener, config: ConsoleConfig) {
    let (engine, stop) = (config.engine.clone(), config.stop.clone());
    let figures = Router::new()
        .route("/status", get(status))
        .route("/metrics", get(metrics))
        .route("/api/ddl/jobs", get(jobs))
        .route("/api/ddl/jobs/{id}", get(job))
        .with_state(engine.clone());
    let of_nodes = Router::new()
        .route(shuffle::PATH, post(shuffle::receive))
        .with_state(shuffle::ShuffleEndpoint::new(engine.clone()))
        .route("/wake/{topics}", post(woken))
        .with_state(engine);
    let console = ilmenite_console::router(config, figures);
    let app = console.layer(map_request(with_peer)).merge(of_nodes);
    let served = axum::serve(door, app.into_make_service_with_connect_info::<RequestPeer>())
        .with_graceful_shutdown(async move { stop.cancelled().await })
        .await;
    if let Err(e) = served {
        tracing::error!(error = %e, "the status port has stopped");
    }
}

async fn status(State(engine): State<Arc<NodeServices>>) -> Response {
    Json(engine.status_json().await).into_response()
}

/// Handles another node's notification that shared state may have changed. The notification is only a hint,
/// but it triggers reads from the store, so it requires the cluster secret.
async fn woken(
    State(engine): State<Arc<NodeServices>>,
    Path(topics): Path<u8>,
    headers: HeaderMap,
) -> StatusCode {
    if !is_of_a_node(&engine, &headers) {
        return StatusCode::UNAUTHORIZED;
    }
    engine.catalog.woken(topics);
    StatusCode::NO_CONTENT
}

async fn metrics() -> Response {
    match TextEncoder::new().encode_to_string(&prometheus::gather()) {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(e) => failure(e),
    }
}

async fn jobs(State(engine): State<Arc<NodeServices>>) -> Response {
    match engine.ddl.jobs(HISTORY_JOBS).await {
        Ok(jobs) => Json(jobs.iter().map(job_json).collect::<Vec<_>>()).into_response(),
        Err(e) => failure(e),
    }
}

async fn job(State(engine): State<Arc<NodeServices>>, Path(id): Path<i64>) -> Response {
    match engine.ddl.job(id).await {
        Ok(Some(job)) => Json(job_json(&job)).into_response(),
        Ok(None) => (
            StatusCode::NOT_FOUND,
            Json(json!({ "error": format!("DDL job {id} does not exist") })),
        )
            .into_response(),
        Err(e) => failure(e),
    }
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
        "taken": job.taken.as_ref().map(cost_json),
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

fn failure(e: impl std::fmt::Display) -> Response {
    (
        StatusCode::INTERNAL_SERVER_ERROR,
        Json(json!({ "error": e.to_string() })),
    )
        .into_response()
}
