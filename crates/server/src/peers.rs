//! How a node speaks to others, and wakes them: a POST to their status ports.

use std::time::Duration;

use async_trait::async_trait;
use axum::http::{HeaderMap, HeaderValue, header};
use ilmenite_catalog::WakeTransport;
use ilmenite_session::{Engine, same};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const IDLE: Duration = Duration::from_secs(60);

/// It keeps so many connections to each node.
pub(crate) fn client(idle_connections: usize) -> Result<reqwest::Client, String> {
    // The client wants a provider of TLS even for plain HTTP; an error says that there is one already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    reqwest::Client::builder()
        // Nodes talk to each other directly, whatever the environment says about proxies.
        .no_proxy()
        .tcp_nodelay(true)
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE)
        .pool_max_idle_per_host(idle_connections)
        .build()
        .map_err(|e| e.to_string())
}

/// Does a request show the cluster's secret?
pub(crate) fn is_of_a_node(engine: &Engine, headers: &HeaderMap) -> bool {
    let shown = headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
    let secret = shown.and_then(|shown| shown.strip_prefix(b"Bearer "));
    secret.is_some_and(|secret| same(secret, engine.secret().as_bytes()))
}

pub(crate) struct HttpWake {
    client: reqwest::Client,
    /// By which the others know that it is one of them.
    secret: String,
}

impl HttpWake {
    pub(crate) fn new(secret: String) -> Result<HttpWake, String> {
        let client = client(1)?;
        Ok(HttpWake { client, secret })
    }
}

#[async_trait]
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
