//! Opens the status port of a process without a SQL engine: a standby, or `ilmenite store`. It serves the health
//! checks, `/metrics` and `/status`.

use std::sync::Arc;

use axum::middleware::map_request;
use axum::routing::get;
use axum::{Json, Router};
use futures::future::BoxFuture;
use ilmenite_tls::PemFiles;
use prometheus::TextEncoder;
use serde_json::Value;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use crate::listeners::{ServerError, listen_on_tcp};
use crate::status_listener::{StatusListener, with_peer};
use crate::tls::{self, Acceptors};
use crate::{health, status};

/// The status port of a process that has no console.
#[derive(Clone)]
pub struct StatusPortConfig {
    pub host: String,
    /// The status port. 0 selects any free port.
    pub status_port: u16,
    /// The TLS certificate and key files. Replaced files take effect for new connections.
    pub tls: PemFiles,
    /// The address at which other nodes reach this node. Defaults to `host`.
    pub advertise_address: Option<String>,
    /// A token that lets remote clients read `/metrics` and `/status`.
    pub metrics_token: Option<String>,
}

/// The process that a status port describes.
pub trait StatusSource: Send + Sync {
    /// Returns the body of `/status`, and brings the process's metrics up to date.
    fn status(&self) -> Value;
    /// Returns whether the process can serve requests.
    fn is_ready(&self) -> BoxFuture<'_, bool>;
}

/// An open status port. Dropping it closes the port soon.
pub struct StoreStatusServer {
    task: AbortOnDropHandle<()>,
    stop: DropGuard,
}

impl StoreStatusServer {
    pub fn start(
        source: Arc<dyn StatusSource>,
        config: StatusPortConfig,
    ) -> BoxFuture<'static, Result<StoreStatusServer, ServerError>> {
        Box::pin(async move {
            let tls = Acceptors::new(config.tls, tls::acceptor).map_err(ServerError::Tls)?;
            let (listener, address) = listen_on_tcp(&config.host, config.status_port).await?;
            let (for_status, for_metrics) = (source.clone(), source.clone());
            let metrics = || async move {
                for_metrics.status();
                status::metrics_response(TextEncoder::new().encode_to_string(&prometheus::gather()))
            };
            let monitoring = Router::new()
                .route("/status", get(|| async move { Json(for_status.status()) }))
                .route("/metrics", get(metrics));
            let hosts = std::iter::once(config.host)
                .chain(config.advertise_address)
                .collect();
            let app = ilmenite_console::monitoring_router(hosts, config.metrics_token, monitoring)
                .layer(map_request(with_peer))
                .merge(health::routes(move || {
                    let source = source.clone();
                    async move { source.is_ready().await }
                }));
            let stop = CancellationToken::new();
            let serving = status::serve_app(StatusListener::new(listener, tls), app, stop.clone());
            tracing::info!(%address, "the status port is open");
            Ok(StoreStatusServer {
                task: AbortOnDropHandle::new(tokio::spawn(serving)),
                stop: stop.drop_guard(),
            })
        })
    }

    /// Closes the port, so that it can be opened again immediately.
    pub async fn close(self) {
        drop(self.stop);
        self.task.abort();
        // The error only confirms the abort.
        let _ = self.task.await;
    }
}
