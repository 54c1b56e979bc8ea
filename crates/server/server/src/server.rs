//! The server's lifecycle: it binds the ports, accepts clients, and shuts down.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_base::lanes::Lanes;
use ilmenite_console::ConsoleConfig;
use ilmenite_session::NodeServices;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::admission::Admission;
use crate::client::{self, SharedServerState};
use crate::listeners::{
    ClientListener, ListenConfig, ServerError, SocketFile, listen_on_socket, listen_on_tcp,
};
use crate::password_key::PasswordKey;
use crate::peers::HttpPeers;
use crate::shuffle::HttpShuffle;
use crate::status_listener::StatusListener;
use crate::tls::{self, Acceptors};
use crate::{status, webhook};

/// The time for a connection to send its last response and close.
const CLOSING: Duration = Duration::from_secs(1);
const DRAIN_POLL: Duration = Duration::from_millis(2);

pub struct ServerConfig {
    pub listen: ListenConfig,
    /// The address at which other nodes and clients reach this node. Defaults to the host that it listens on.
    pub advertise_address: Option<String>,
    /// A token that grants access to `/metrics` and `/status` without an account.
    pub metrics_token: Option<String>,
    /// The runtimes that serve connections and run statements. They are separate from the runtime that starts
    /// the server, because accepting connections, renewing leases, the status port and schema changes must
    /// not wait for threads that statements occupy.
    pub statements: Lanes,
}

/// A running server.
pub struct Server {
    engine: Arc<NodeServices>,
    address: SocketAddr,
    status_address: SocketAddr,
    socket_file: Mutex<Option<SocketFile>>,
    stop: CancellationToken,
    /// Cancelled when the grace period after `stop` has ended.
    drained: CancellationToken,
    connections: TaskTracker,
}

impl Server {
    pub fn start(
        engine: Arc<NodeServices>,
        config: ServerConfig,
    ) -> BoxFuture<'static, Result<Server, ServerError>> {
        Box::pin(async move {
            let listen = config.listen;
            let tls = Acceptors::new(listen.tls, tls::acceptor).map_err(ServerError::Tls)?;
            let (listener, address) = listen_on_tcp(&listen.host, listen.port).await?;
            let (status_listener, status_address) = listen_on_tcp(&listen.host, listen.status_port).await?;
            let (socket_listener, socket_file) = match &listen.socket {
                Some(path) => Some(listen_on_socket(path).await?),
                None => None,
            }
            .unzip();
            engine.listens_at(address);
            let (stop, drained) = (CancellationToken::new(), CancellationToken::new());
            let connections = TaskTracker::new();
            let shared = Arc::new(SharedServerState {
                engine: engine.clone(),
                tls: tls.clone(),
                key: PasswordKey::default(),
                stop: stop.clone(),
                drained: drained.clone(),
                admission: Admission::default(),
                clients: Arc::default(),
            });
            engine.on_reload_tls(Box::new(move || tls.reload()));
            tokio::spawn(shared.clients.clone().watch(engine.clone(), drained.clone()));
            let advertised = config.advertise_address.unwrap_or_else(|| listen.host.clone());
            let console = ConsoleConfig {
                engine: engine.clone(),
                statements: config.statements.clone(),
                hosts: vec![listen.host, advertised.clone()],
                metrics_token: config.metrics_token,
                stop: drained.clone(),
            };
            let door = StatusListener::new(status_listener, shared.tls.clone());
            tokio::spawn(status::serve(door, console, stop.clone()));
            webhook::start(&engine, &stop);
            engine.catalog.set_addresses(
                &format!("{advertised}:{}", address.port()),
                &format!("{advertised}:{}", status_address.port()),
            );
            // A node with exclusive access to its store has no other nodes to contact.
            if !engine.store.exclusive() {
                register_transports(&engine)?;
            }
            let socket_listener = socket_listener.map(ClientListener::Unix);
            for listener in [ClientListener::Tcp(listener)].into_iter().chain(socket_listener) {
                let statements = config.statements.clone();
                tokio::spawn(accept(listener, shared.clone(), connections.clone(), statements));
            }
            tracing::info!(%address, %status_address, "server is ready for connections");
            Ok(Server {
                engine,
                address,
                status_address,
                socket_file: Mutex::new(socket_file),
                stop,
                drained,
                connections,
            })
        })
    }

    /// Returns the address of the MySQL protocol listener.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn status_address(&self) -> SocketAddr {
        self.status_address
    }

    /// Turns unready, stops accepting connections, and closes each connection once it has no statement and no
    /// transaction. After `timeout`, it interrupts the statements and closes the remaining connections.
    pub async fn shutdown(&self, timeout: Duration) {
        let socket_file = self.socket_file.lock().take();
        if let Some(file) = socket_file {
            file.remove();
        }
        self.stop.cancel();
        let is_drained = self.wait_for_connections(timeout).await;
        self.drained.cancel();
        if !is_drained {
            tracing::warn!(
                "the shutdown timeout expired; interrupting the statements and transactions that are still running"
            );
            self.engine.interrupt_all();
            self.wait_for_connections(CLOSING).await;
        }
    }

    /// Gives the connection that has requested a switchover time to report its outcome.
    pub async fn finish_switchover(&self) {
        self.connections.close();
        // A client that does not read its result loses it.
        let _ = tokio::time::timeout(CLOSING, self.connections.wait()).await;
    }

    /// Returns whether all connections end within `timeout`, except for one that waits for a switchover.
    async fn wait_for_connections(&self, timeout: Duration) -> bool {
        let spared = || usize::from(self.engine.switchover_connection.load(Ordering::SeqCst) != 0);
        let waiting = async {
            while self.connections.len() > spared() {
                tokio::time::sleep(DRAIN_POLL).await;
            }
        };
        tokio::time::timeout(timeout, waiting).await.is_ok()
    }
}

/// Lets the node send wakeups, requests for ids and shuffled index entries to other nodes.
pub(crate) fn register_transports(engine: &NodeServices) -> Result<(), ServerError> {
    let peers = Arc::new(HttpPeers::new(engine.secret().to_owned()).map_err(ServerError::Wake)?);
    engine.catalog.set_wake_transport(peers.clone());
    engine.catalog.set_id_transport(peers);
    let transport = HttpShuffle::new(engine).map_err(ServerError::Wake)?;
    engine.ddl.set_shuffle_transport(Arc::new(transport));
    Ok(())
}

async fn accept(
    listener: ClientListener,
    shared: Arc<SharedServerState>,
    connections: TaskTracker,
    statements: Lanes,
) {
    loop {
        let accepted = tokio::select! {
            _ = shared.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((socket, peer)) => {
                let shared = shared.clone();
                let connection = async move { client::serve(&shared, socket, peer).await };
                connections.spawn_on(statements.clone().run(connection), &statements.short);
            }
            Err(e) => {
                // The likely cause is file descriptor exhaustion, so wait for some descriptors to be
                // released.
                tracing::warn!(error = %e, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}
