//! The health checks `/healthz` and `/readyz`.
//!
//! Load balancers and orchestrators call them over plain HTTP, under any host name and without a login. The
//! responses therefore contain only fixed text.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use ilmenite_session::NodeServices;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The time limit for the read that shows that the store is available. The store's client would otherwise
/// retry for much longer than a load balancer waits.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

struct Readiness {
    engine: Arc<NodeServices>,
    /// The start time and the result of the latest probe. The lock is held during a probe, so that any number
    /// of anonymous requests cause only one read from the store at a time.
    latest: Mutex<Option<(Instant, bool)>>,
}

impl Readiness {
    /// Returns the result of a probe that started after this call.
    async fn is_ready(&self) -> bool {
        let asked = Instant::now();
        let mut latest = self.latest.lock().await;
        if let Some((started, is_ready)) = *latest
            && started > asked
        {
            return is_ready;
        }
        let (started, catalog) = (Instant::now(), &self.engine.catalog);
        let read = tokio::time::timeout(PROBE_TIMEOUT, catalog.settings_mark());
        let is_ready =
            catalog.store().is_disk_working() && matches!(read.await, Ok(Ok(_))) && catalog.is_live();
        *latest = Some((started, is_ready));
        is_ready
    }
}

/// Returns the routes of a node, which is not ready from `draining` on.
pub(crate) fn node_routes(engine: Arc<NodeServices>, draining: CancellationToken) -> Router {
    let latest = Mutex::new(None);
    let readiness = Arc::new(Readiness { engine, latest });
    routes(move || {
        let (readiness, is_draining) = (readiness.clone(), draining.is_cancelled());
        async move { !is_draining && readiness.is_ready().await }
    })
}

pub(crate) fn routes<F>(is_ready: impl Fn() -> F + Clone + Send + Sync + 'static) -> Router
where
    F: Future<Output = bool> + Send,
{
    let readiness = || async move {
        match is_ready().await {
            true => respond(StatusCode::OK, "ok\n"),
            false => respond(StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
        }
    };
    Router::new()
        .route("/healthz", get(|| async { respond(StatusCode::OK, "ok\n") }))
        .route("/readyz", get(readiness))
}

fn respond(status: StatusCode, text: &'static str) -> Response {
    (status, [(header::CACHE_CONTROL, "no-store")], text).into_response()
}
