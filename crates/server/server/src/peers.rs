//! HTTP requests between nodes. A node notifies another node that shared state may have changed (a wake-up),
//! or asks the DDL owner for AUTO_INCREMENT values, with a POST to that node's status port.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, header};
use ilmenite_auth::same;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{CONCURRENT_ID_REQUESTS, IdReply, IdRequest, IdTransport, WakeTransport};
use ilmenite_session::NodeServices;

pub(crate) const IDS_PATH: &str = "/auto-increment";
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const IDLE: Duration = Duration::from_secs(60);

/// Builds an HTTP client that keeps up to `idle_connections` idle connections to each node.
pub(crate) fn client(idle_connections: usize) -> Result<reqwest::Client, String> {
    ilmenite_tls::install_provider();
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

pub(crate) struct HttpPeers {
    client: reqwest::Client,
    /// The cluster secret, which authenticates this node to the other nodes.
    secret: String,
}

impl HttpPeers {
    pub(crate) fn new(secret: String) -> Result<HttpPeers, String> {
        let client = client(CONCURRENT_ID_REQUESTS)?;
        Ok(HttpPeers { client, secret })
    }
}

#[boxed_async]
impl WakeTransport for HttpPeers {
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

#[boxed_async]
impl IdTransport for HttpPeers {
    async fn request(&self, status_address: &str, request: IdRequest) -> Result<IdReply, String> {
        let body = serde_json::to_vec(&request).map_err(|e| e.to_string())?;
        let post = self.client.post(format!("http://{status_address}{IDS_PATH}"));
        let sending = post.bearer_auth(&self.secret).body(body).send();
        let receiving = async { sending.await?.error_for_status()?.bytes().await };
        serde_json::from_slice(&receiving.await.map_err(|e| e.to_string())?).map_err(|e| e.to_string())
    }
}
