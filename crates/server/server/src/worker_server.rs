//! Opens the status port of a worker. It is the worker's only port, and serves the health checks, `/metrics`,
//! `/status` and the wakeups from other nodes.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_session::NodeServices;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::listeners::{ServerError, listen_on_tcp};
use crate::server::register_transports;
use crate::status;
use crate::status_listener::StatusListener;
use crate::store_status::StatusPortConfig;
use crate::tls::{self, Acceptors};

/// A worker's open status port. Dropping it closes the port.
pub struct WorkerServer {
    status_address: SocketAddr,
    _stop: DropGuard,
}

impl WorkerServer {
    /// Opens the port, and then lets the worker run the subtasks that it has claimed.
    pub fn start(
        engine: Arc<NodeServices>,
        config: StatusPortConfig,
    ) -> BoxFuture<'static, Result<WorkerServer, ServerError>> {
        Box::pin(async move {
            let tls = Acceptors::new(config.tls, tls::acceptor).map_err(ServerError::Tls)?;
            let (listener, status_address) = listen_on_tcp(&config.host, config.status_port).await?;
            register_transports(&engine)?;
            let advertised = config.advertise_address.unwrap_or_else(|| config.host.clone());
            let address = format!("{advertised}:{}", status_address.port());
            let stop = CancellationToken::new();
            tokio::spawn(status::serve_for_worker(
                StatusListener::new(listener, tls),
                engine.clone(),
                vec![config.host, advertised],
                config.metrics_token,
                stop.clone(),
            ));
            engine.catalog.set_addresses(&address, &address);
            engine.catalog.set_starting(false);
            tracing::info!(%status_address, node = engine.catalog.node_id(), "worker is ready for subtasks");
            Ok(WorkerServer {
                status_address,
                _stop: stop.drop_guard(),
            })
        })
    }

    pub fn status_address(&self) -> SocketAddr {
        self.status_address
    }
}
