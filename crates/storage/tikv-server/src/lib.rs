//! The server behind `ilmenite store`. Serves the embedded store over the PD and TiKV gRPC protocols on one
//! port, so that several SQL nodes can share it without a TiKV cluster.
//!
//! The server is a single process without replication, and it knows nothing about SQL or table schemas. It
//! reproduces the behaviour of PD and TiKV that is visible through the protocol. It does not support async
//! commit across several requests, coprocessors or the raw key-value API, all of which are optional for
//! clients.
//!
//! The main modules are:
//! - `pd`, `tikv`, `import` and `debug_services`: the PD, transactional, SST import, debug and fault
//!   injection services.
//! - `change_feed`: the change data capture service. `admin` and `drain`: standbys and switchovers.
//! - `region_request`: the handling that all region requests share.
//! - `convert`: conversion between protocol messages and the embedded engine's types.
//! - `cluster`, `regions` and `ids`: the shared state, the region map and the ID allocator.
//! - `incoming`: connection setup and TLS.
//! - `faults` and `lock_records`: simulated failures for tests.
//! - `assertions`: the requests on which a real TiKV panics.

mod admin;
mod assertions;
mod change_feed;
mod cluster;
mod convert;
mod debug_services;
mod drain;
mod faults;
mod ids;
mod import;
mod import_files;
mod incoming;
mod keys;
mod lock_records;
mod pd;
mod region_request;
mod regions;
mod tikv;

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use ilmenite_base::background::BackgroundRuntime;
use ilmenite_base::cpu;
use ilmenite_embedded::EmbeddedStore;
use ilmenite_proto::cdcpb::change_data_server::ChangeDataServer;
use ilmenite_proto::debugpb::debug_server::DebugServer;
use ilmenite_proto::ilmenitepb::ilmenite_server::IlmeniteServer;
use ilmenite_proto::ilmenitepb::store_admin_server::StoreAdminServer;
use ilmenite_proto::import_sstpb::import_sst_server::ImportSstServer;
use ilmenite_proto::pdpb::pd_server::PdServer;
use ilmenite_proto::tikvpb::tikv_server::TikvServer;
use ilmenite_tls::ReloadableTls;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server as Transport;

use cluster::Cluster;
pub use cluster::ServerOptions;
use incoming::IncomingConnection;

/// The maximum size of a sent or received message.
const MAX_MESSAGE_BYTES: usize = 512 << 20;
/// The HTTP/2 flow control windows per stream and per connection.
const STREAM_WINDOW_BYTES: u32 = 16 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
const FRAME_BYTES: u32 = 1 << 20;
/// The maximum number of background connections waiting to be accepted by the background threads. Further
/// connections are served by the foreground threads.
const WAITING_CONNECTIONS: usize = 64;
/// The interval between checks for transactions abandoned by their clients. `ABANDONED_AGE` is the minimum
/// age of such a transaction.
const ABANDONED_INTERVAL: Duration = Duration::from_secs(60);
const ABANDONED_AGE: Duration = Duration::from_secs(300);

#[derive(Debug, Error)]
pub enum ServeError {
    #[error(transparent)]
    Store(#[from] ilmenite_store::Error),
    #[error("cannot listen on {address}: {error}")]
    Listen { address: String, error: std::io::Error },
    #[error("{0}")]
    Failed(String),
}

/// A running server. Dropping it stops it immediately, while `stop` lets in-flight requests finish.
pub struct Server {
    address: SocketAddr,
    stop: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
    cluster: Arc<Cluster>,
    _background: BackgroundRuntime,
}

impl Server {
    /// Starts serving `store`, which must have been opened with `two_phase`. `listen` is HOST:PORT, where
    /// port 0 selects a free port. If `options.address` has port 0, it is replaced by the bound port.
    pub fn start(
        store: Arc<EmbeddedStore>,
        listen: &str,
        mut options: ServerOptions,
    ) -> BoxFuture<'_, Result<Server, ServeError>> {
        Box::pin(async move {
            let failed = |error| ServeError::Listen {
                address: listen.to_owned(),
                error,
            };
            let tls = options
                .tls
                .clone()
                .map(|files| ReloadableTls::new(files, incoming::acceptor));
            let tls = tls
                .transpose()
                .map_err(|e| ServeError::Failed(format!("cannot set up TLS: {e}")))?;
            let listener = TcpListener::bind(listen).await.map_err(failed)?;
            let address = listener.local_addr().map_err(failed)?;
            if let Some(host) = options.address.strip_suffix(":0") {
                options.address = format!("{host}:{}", address.port());
            }
            let opened = tokio::task::spawn_blocking(move || Cluster::open(store, options)).await;
            let cluster = opened.map_err(|e| ServeError::Failed(e.to_string()))??;
            let cluster = Arc::new(cluster);
            tracing::info!(
                address = cluster.options.address,
                cluster_id = cluster.cluster_id,
                regions = cluster.regions.count(),
                "serving the store"
            );

            let background = BackgroundRuntime::new("store-rows", cpu::count())
                .map_err(|e| ServeError::Failed(format!("cannot start the background threads: {e}")))?;
            let (usual, for_background) = parted(incoming::connections(listener, tls));
            let (stop, stopped) = watch::channel(false);
            let tasks = vec![
                tokio::spawn(serve(cluster.clone(), usual, stopped.clone())),
                background
                    .handle()
                    .spawn(serve(cluster.clone(), for_background, stopped.clone())),
                tokio::spawn(keep_up(cluster.clone(), stopped)),
            ];
            Ok(Server {
                address,
                stop,
                tasks,
                cluster,
                _background: background,
            })
        })
    }

    /// Returns the address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Makes new transactions wait for the next leader, and waits up to `limit` for the others to release their locks.
    pub async fn drain(&self, limit: Duration) {
        match tokio::time::timeout(limit, drain::run(&self.cluster)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot wait for the open transactions"),
            Err(_) => {
                tracing::warn!("the drain timed out; the transactions that still hold row locks will fail")
            }
        }
    }

    /// Stops accepting connections, waits up to `limit` for in-flight requests, and then aborts the rest.
    pub async fn stop(mut self, limit: Duration) {
        self.stop.send_replace(true);
        let deadline = tokio::time::Instant::now() + limit;
        for task in &mut self.tasks {
            // A timeout is needed because clients keep some streams open indefinitely, such as the timestamp
            // stream.
            if tokio::time::timeout_at(deadline, &mut *task).await.is_err() {
                task.abort();
            }
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        for task in &self.tasks {
            task.abort();
        }
        if let Some(violation) = self.cluster.failed_assertion.get()
            && !std::thread::panicking()
        {
            panic!("a real TiKV would panic on {violation}");
        }
    }
}

async fn until_stopped(mut stopped: watch::Receiver<bool>) {
    // An error means that the server was dropped, which also counts as stopped.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

/// Splits the incoming connections into a foreground and a background stream. The background stream makes
/// progress only while the foreground stream is polled.
fn parted(
    all: impl Stream<Item = io::Result<IncomingConnection>>,
) -> (
    impl Stream<Item = io::Result<IncomingConnection>>,
    impl Stream<Item = io::Result<IncomingConnection>>,
) {
    let (hand_over, for_background) = mpsc::channel(WAITING_CONNECTIONS);
    let usual = all.filter_map(move |incoming| {
        ready(
            match incoming.as_ref().is_ok_and(IncomingConnection::is_for_background) {
                true => hand_over
                    .try_send(incoming)
                    .err()
                    .map(|refused| refused.into_inner()),
                false => Some(incoming),
            },
        )
    });
    (usual, ReceiverStream::new(for_background))
}

async fn serve(
    cluster: Arc<Cluster>,
    connections: impl Stream<Item = io::Result<IncomingConnection>>,
    stopped: watch::Receiver<bool>,
) {
    macro_rules! sized {
        ($service:expr) => {
            $service
                .max_decoding_message_size(MAX_MESSAGE_BYTES)
                .max_encoding_message_size(MAX_MESSAGE_BYTES)
        };
    }
    let served = Transport::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .http2_keepalive_interval(Some(Duration::from_secs(10)))
        .http2_keepalive_timeout(Some(Duration::from_secs(20)))
        .add_service(sized!(PdServer::new(pd::PdService(cluster.clone()))))
        .add_service(sized!(TikvServer::new(region_request::TikvService(
            cluster.clone()
        ))))
        .add_service(sized!(ImportSstServer::new(import::ImportService(
            cluster.clone()
        ))))
        .add_service(sized!(ChangeDataServer::new(change_feed::ChangeDataService {
            cluster: cluster.clone(),
            stopped: stopped.clone(),
        })))
        .add_service(StoreAdminServer::new(admin::AdminService(cluster.clone())))
        .add_service(DebugServer::new(debug_services::DebugService(cluster.clone())))
        .add_service(IlmeniteServer::new(debug_services::IlmeniteService(cluster)))
        .serve_with_incoming_shutdown(connections, until_stopped(stopped))
        .await;
    if let Err(e) = served {
        tracing::error!(error = %e, "the gRPC server stopped with an error");
    }
}

/// Runs periodic maintenance: splits large regions, expires unused import files and ends abandoned
/// transactions.
async fn keep_up(cluster: Arc<Cluster>, stopped: watch::Receiver<bool>) {
    let mut split = tokio::time::interval(cluster.options.split_interval);
    let mut abandoned = tokio::time::interval(ABANDONED_INTERVAL);
    let ended = until_stopped(stopped);
    tokio::pin!(ended);
    loop {
        tokio::select! {
            () = &mut ended => return,
            _ = split.tick() => {
                let (shared, began) = (cluster.clone(), std::time::Instant::now());
                match tokio::task::spawn_blocking(move || shared.split_large()).await {
                    // The search visits every table. Keep a fruitless search to a small share of the CPU.
                    Ok(Ok(0)) => split.reset_after(cluster.options.split_interval.max(began.elapsed() * 20)),
                    Ok(Ok(_)) => {}
                    Ok(Err(e)) => tracing::warn!(error = %e, "splitting regions failed"),
                    Err(e) => tracing::error!(error = %e, "splitting regions failed"),
                }
            }
            _ = abandoned.tick() => {
                cluster.files.expire();
                if let Err(e) = cluster.txns.end_abandoned(ABANDONED_AGE).await {
                    tracing::warn!(error = %e, "cleaning up abandoned transactions failed");
                }
            }
        }
    }
}
