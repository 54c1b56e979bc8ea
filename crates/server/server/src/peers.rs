//! HTTP requests between nodes. A node notifies another node that shared state may have changed (a wake-up)
//! with a POST to that node's status port.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, header};
use ilmenite_auth::same;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::WakeTransport;
use ilmenite_session::NodeServices;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const IDLE: Duration = Duration::from_secs(60);

/// Builds an HTTP client that keeps up to `idle_connections` idle connections to each node.
pub(crate) fn client(idle_connections: usize) -> Result<reqwest::Client, String> {
    // reqwest needs a TLS provider even for plain HTTP. Installing one fails only if a provider is already
    // installed, so the error is ignored.
    let _ = rustls::crypto::ring::default_provider().install_default();
    reqwest::Client::builder()
        // Nodes connect to each other directly, regardless of proxy environment variables.
        .no_proxy()
        .tcp_nodelay(true)
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE)
        .pool_max_idle_per_host(idle_connections)
        .build()
        .map_err(|e| e.to_string())
}

/// Returns whether the request carries the cluster secret, which proves that a node sent it.
pub(crate) fn is_of_a_node(engine: &NodeServices, headers: &HeaderMap) -> bool {
    let shown = headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
    let secret = shown.and_then(|shown| shown.strip_prefix(b"Bearer "));
    secret.is_some_and(|secret| same(secret, engine.secret().as_bytes()))
}

pub(crate) struct HttpWake {
    client: reqwest::Client,
    /// The cluster secret, which authenticates this node to the other nodes.
    secret: String,
}

impl HttpWake {
    pub(crate) fn new(secret: String) -> Result<HttpWake, String> {
        let client = client(1)?;
        Ok(HttpWake { client, secret })
    }
}

#[boxed_async]
impl WakeTransport for HttpWake {
    async fn wake(&self, status_address: &str, topics: u8) -> Result<(), String> {
        let answer = self
            .client
            .post(format!("http://{status_address}/wake/{topics}"))
            .bearer_auth(&self.secret)
            .send()
            .await;
        answer
            .and_then(reqwest::Response::error_for_status)
            .map(drop)
            .map_err(|e| e.to_string())
    }
}
