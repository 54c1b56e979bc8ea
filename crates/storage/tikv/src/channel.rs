//! Creates gRPC connections to PD and the stores, with or without TLS, and classifies connection errors.

use std::error::Error as StdError;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use ilmenite_base::background::BackgroundRuntime;
use ilmenite_base::cpu;
use ilmenite_proto::BACKGROUND_WINDOW_BYTES;
use ilmenite_store::{Error, Result};
use ilmenite_tls::{PemFiles, ReloadableTls, client_config};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::transport::{Endpoint, Uri};
use tonic::{ConnectError, Status};
use tower::{Service, service_fn};

use crate::options::TikvOptions;
use crate::store_message::readable;
use crate::transport::{Channel, InProcessTransport};

/// The maximum size of a sent or received message. TiKV limits a Raft entry to 8 MiB, and scans and batches
/// are split far below this limit.
pub(crate) const MAX_MESSAGE_BYTES: usize = 128 << 20;
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// The maximum HTTP/2 frame size. Each frame costs a system call at both ends, and the default of 16 KiB
/// holds only an eighth of a batch.
const FRAME_BYTES: u32 = 256 << 10;
/// The number of CPUs for each thread that serves the gRPC connections of background work. Transferring rows
/// takes much less CPU than processing them.
const PROCESSORS_A_THREAD: usize = 4;
/// The timeout for the TCP connection. It applies a second time to the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval of keepalive pings. Pings are sent only while calls are in flight, because TiKV and PD
/// disconnect clients that ping idle connections.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens connections to the PD members and stores of the cluster.
#[derive(Clone)]
pub(crate) struct Dialer {
    tls: Option<Arc<ReloadableTls<TlsConnector>>>,
    /// The runtime on which the dialer was created, which serves all foreground connections. A connection is
    /// served by the runtime that creates it, and the first caller to need a connection may be on a
    /// background thread or a short-lived runtime.
    usual: Handle,
    background: Arc<BackgroundRuntime>,
    in_process: Option<Arc<dyn InProcessTransport>>,
}

fn connector(files: &PemFiles) -> std::result::Result<TlsConnector, String> {
    let trusted = files
        .authorities()?
        .ok_or("no CA certificate is configured; set cluster-ssl-ca")?;
    let mut config = client_config(trusted, files.identity()?)?;
    // TiKV's server requires HTTP/2 to be negotiated through ALPN.
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(TlsConnector::from(Arc::new(config)))
}

type TlsConnectResult = std::result::Result<TokioIo<TlsStream<TcpStream>>, Box<dyn StdError + Send + Sync>>;

async fn connect_secured(
    tls: Arc<ReloadableTls<TlsConnector>>,
    mut tcp: HttpConnector,
    to: Uri,
) -> TlsConnectResult {
    let host = to.host().unwrap_or_default().trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned())?;
    let stream = tcp.call(to).await?.into_inner();
    let handshake = tokio::time::timeout(CONNECT_TIMEOUT, tls.get().connect(name, stream));
    let secured = handshake.await.map_err(|_| "the TLS handshake timed out")??;
    Ok(TokioIo::new(secured))
}

impl Dialer {
    /// Creates a dialer. Fails if TLS files are given and cannot be loaded, or if the background threads
    /// cannot be started.
    pub(crate) fn new(options: &TikvOptions) -> Result<Self> {
        let tls = options
            .tls
            .clone()
            .map(|files| ReloadableTls::new(files, connector))
            .transpose();
        let tls =
            tls.map_err(|e| Error::Invalid(format!("cannot set up TLS for cluster connections: {e}")))?;

        let background = BackgroundRuntime::new("store-rows", cpu::count().div_ceil(PROCESSORS_A_THREAD))
            .map_err(|e| {
                Error::Unavailable(format!("cannot start the threads for cluster connections: {e}"))
            })?;
        Ok(Dialer {
            tls,
            usual: Handle::current(),
            background: Arc::new(background),
            in_process: options.transport.clone(),
        })
    }

    /// Returns the runtime that serves the connections of `connect_lazy`.
    pub(crate) fn runtime(&self) -> Handle {
        self.usual.clone()
    }

    /// Returns a channel that connects on first use and reconnects after a failure. `address` is HOST:PORT,
    /// with or without a scheme.
    pub(crate) fn connect_lazy(&self, address: &str) -> Result<Channel> {
        self.connect_with(address, STREAM_WINDOW_BYTES, &self.usual)
    }

    /// Like `connect_lazy`, but for the bulk data of background work. Background threads serve the
    /// connection, both in this process and in an `ilmenite store` server.
    pub(crate) fn connect_background(&self, address: &str) -> Result<Channel> {
        self.connect_with(address, BACKGROUND_WINDOW_BYTES, &self.background.handle())
    }

    fn connect_with(&self, address: &str, stream_window_bytes: u32, runtime: &Handle) -> Result<Channel> {
        if let Some(transport) = &self.in_process {
            return Ok(Channel::InProcess(transport.clone(), bare(address).into()));
        }
        let _served_there = runtime.enter();
        if address.starts_with("https://") && self.tls.is_none() {
            return Err(Error::Invalid(format!(
                "{address} requires TLS; set cluster-ssl-ca to the cluster's CA certificate"
            )));
        }
        let scheme = self.tls.as_ref().map_or("http", |_| "https");
        let endpoint = Endpoint::from_shared(format!("{scheme}://{}", bare(address)))
            .map_err(|e| Error::Unavailable(format!("{address:?} is not a valid address: {e}")))?
            .tcp_nodelay(true)
            .tcp_keepalive(Some(KEEPALIVE_INTERVAL))
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(false)
            .max_frame_size(FRAME_BYTES)
            .initial_stream_window_size(stream_window_bytes)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let Some(tls) = self.tls.clone() else {
            return Ok(Channel::Network(
                endpoint.connect_timeout(CONNECT_TIMEOUT).connect_lazy(),
            ));
        };
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(KEEPALIVE_INTERVAL));
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connect = move |to| connect_secured(tls.clone(), tcp.clone(), to);
        Ok(Channel::Network(
            endpoint.connect_with_connector_lazy(service_fn(connect)),
        ))
    }
}

/// Returns the HOST:PORT part of an address.
pub(crate) fn bare(address: &str) -> &str {
    let place = address.split_once("://").map_or(address, |(_, place)| place);
    place.trim_end_matches('/')
}

fn sources(status: &Status) -> impl Iterator<Item = &(dyn StdError + 'static)> {
    std::iter::successors(status.source(), |&error| error.source())
}

/// Returns whether the call failed while connecting, before the request was sent.
pub(crate) fn is_connect_error(status: &Status) -> bool {
    sources(status).any(|error| error.is::<ConnectError>())
}

/// Formats a gRPC status for users, as its message followed by its root cause.
pub(crate) fn text(status: &Status) -> String {
    let cause = sources(status)
        .last()
        .map(ToString::to_string)
        .unwrap_or_default();
    match status.message() {
        "" if cause.is_empty() => status.code().to_string(),
        "" => cause,
        message if cause.is_empty() => readable(message),
        message if message.contains(&cause) => message.to_owned(),
        message => format!("{message}: {cause}"),
    }
}

#[cfg(test)]
#[test]
fn connections_do_not_run_on_the_first_callers_runtime() {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all();
    let (own, other) = (builder.build().unwrap(), builder.build().unwrap());
    let dialer = own
        .block_on(async { Dialer::new(&TikvOptions::default()) })
        .unwrap();
    let _asking = other.enter();
    let _usual = dialer.connect_lazy("127.0.0.1:1").unwrap();
    let _for_rows = dialer.connect_background("127.0.0.1:1").unwrap();
    assert_eq!(own.metrics().num_alive_tasks(), 1);
    assert_eq!(other.metrics().num_alive_tasks(), 0);
}
