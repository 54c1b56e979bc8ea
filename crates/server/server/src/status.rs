//! The HTTP routes of the status port: the web console, `/status` (JSON), `/metrics` (Prometheus text
//! format), the health checks, and the internal endpoints `/wake`, `/shuffle` and
//! `/auto-increment` for other nodes.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::map_request;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use ilmenite_console::ConsoleConfig;
use ilmenite_session::NodeServices;
use tokio_util::sync::CancellationToken;

use crate::peers::{IDS_PATH, is_of_a_node};
use crate::status_listener::{RequestPeer, StatusListener, with_peer};
use crate::{health, shuffle};

/// Serves the status port of a SQL node, which is not ready from `draining` on.
pub(crate) async fn serve(door: StatusListener, config: ConsoleConfig, draining: CancellationToken) {
    let (engine, stop) = (config.engine.clone(), config.stop.clone());
    let console = ilmenite_console::router(config, monitoring_routes().with_state(engine.clone()));
    let shuffle = Router::new()
        .route(shuffle::PATH, post(shuffle::receive))
        .with_state(shuffle::ShuffleEndpoint::new(engine.clone()));
    let ids = Router::new()
        .route(IDS_PATH, post(serve_ids))
        .with_state(engine.clone());
    let routes = console.layer(map_request(with_peer)).merge(shuffle).merge(ids);
    serve_routes(door, routes, engine, draining, stop).await;
}

/// Serves the status port of a worker, which has no console, no job routes and no `/shuffle`.
pub(crate) async fn serve_for_worker(
    door: StatusListener,
    engine: Arc<NodeServices>,
    hosts: Vec<String>,
    metrics_token: Option<String>,
    stop: CancellationToken,
) {
    let monitoring = monitoring_routes().with_state(engine.clone());
    let routes = ilmenite_console::monitoring_router(hosts, metrics_token, monitoring);
    serve_routes(
        door,
        routes.layer(map_request(with_peer)),
        engine,
        stop.clone(),
        stop,
    )
    .await;
}

fn monitoring_routes() -> Router<Arc<NodeServices>> {
    Router::new()
        .route("/status", get(status))
        .route("/metrics", get(metrics))
}

/// Serves `routes`, the health checks and `/wake` until `stop` fires.
async fn serve_routes(
    door: StatusListener,
    routes: Router,
    engine: Arc<NodeServices>,
    draining: CancellationToken,
    stop: CancellationToken,
) {
    let wake = Router::new()
        .route("/wake/{topics}", post(woken))
        .with_state(engine.clone());
    serve_app(
        door,
        routes.merge(wake).merge(health::node_routes(engine, draining)),
        stop,
    )
    .await;
}

pub(crate) async fn serve_app(door: StatusListener, app: Router, stop: CancellationToken) {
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

async fn serve_ids(State(engine): State<Arc<NodeServices>>, headers: HeaderMap, body: Bytes) -> Response {
    if !is_of_a_node(&engine, &headers) {
        return StatusCode::UNAUTHORIZED.into_response();
    }
    match serde_json::from_slice(&body) {
        Ok(request) => Json(engine.catalog.serve_ids(request).await).into_response(),
        Err(error) => failure(StatusCode::BAD_REQUEST, error),
    }
}

async fn metrics(State(engine): State<Arc<NodeServices>>) -> Response {
    metrics_response(crate::metrics::render(&engine))
}

pub(crate) fn metrics_response(text: prometheus::Result<String>) -> Response {
    match text {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(e) => failure(StatusCode::INTERNAL_SERVER_ERROR, e),
    }
}

fn failure(status: StatusCode, error: impl std::fmt::Display) -> Response {
    (status, Json(serde_json::json!({ "error": error.to_string() }))).into_response()
}
