//! The server's lifecycle: it binds the ports, accepts and authenticates clients, serves them, and shuts
//! down.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_base::lanes::Lanes;
use ilmenite_console::ConsoleConfig;
use ilmenite_error::Error;
use ilmenite_frontend::{ConnectionInfo, Session};
use ilmenite_session::{Caller, NodeServices};
use ilmenite_tls::PemFiles;
use mysql_common::constants::CapabilityFlags;
use thiserror::Error as ThisError;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::admission::{Admission, AuthenticatedConnectionGuard};
use crate::connection::{CommandLoopExit, Connection};
use crate::disconnect_monitor::DisconnectMonitor;
use crate::handshake::{self, AuthResponse, ClientHello, HandshakeError, NONCE_BYTES};
use crate::packet::{PacketIo, ReadError};
use crate::password_key::PasswordKey;
use crate::peers::HttpWake;
use crate::reply::put_error;
use crate::shuffle::HttpShuffle;
use crate::status_listener::StatusListener;
use crate::stream::Stream;
use crate::tls::{self, Acceptors};
use crate::{status, webhook};

/// The TCP keepalive idle time. With the probes that follow, a dead peer is detected after about two and a
/// half minutes at Linux's default of 9 probes.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The listen backlog: the number of connections that the kernel queues until they are accepted. It is large
/// so that a burst of clients can connect.
const BACKLOG: u32 = 4096;
/// The maximum packet size before the client has authenticated.
const HANDSHAKE_PACKET_MAX: usize = 64 << 10;

pub struct ServerConfig {
    pub host: String,
    /// The address at which other nodes and clients reach this node. Defaults to `host`.
    pub advertise_address: Option<String>,
    /// The MySQL protocol port. 0 selects any free port.
    pub port: u16,
    pub status_port: u16,
    /// A token that grants access to `/metrics` and `/status` without an account.
    pub metrics_token: Option<String>,
    /// The runtimes that serve connections and run statements. They are separate from the runtime that starts
    /// the server, because accepting connections, renewing leases, the status port and schema changes must
    /// not wait for threads that statements occupy.
    pub statements: Lanes,
    /// The TLS certificate and key files. Replaced files take effect for new connections.
    pub tls: PemFiles,
}

#[derive(Debug, ThisError)]
pub enum ServerError {
    #[error("cannot listen on {address}: {source}")]
    Bind { address: String, source: std::io::Error },
    #[error("TLS: {0}")]
    Tls(String),
    #[error("cannot create the HTTP client for requests to other nodes: {0}")]
    Wake(String),
}

/// A running server.
pub struct Server {
    engine: Arc<NodeServices>,
    address: SocketAddr,
    status_address: SocketAddr,
    stop: CancellationToken,
    connections: TaskTracker,
}

struct SharedServerState {
    engine: Arc<NodeServices>,
    tls: Arc<Acceptors>,
    key: Arc<PasswordKey>,
    stop: CancellationToken,
    admission: Admission,
    clients: Arc<DisconnectMonitor>,
}

impl Server {
    pub fn start(
        engine: Arc<NodeServices>,
        config: ServerConfig,
    ) -> BoxFuture<'static, Result<Server, ServerError>> {
        Box::pin(async move {
            let tls = Arc::new(Acceptors::new(config.tls, tls::acceptor).map_err(ServerError::Tls)?);
            let listener = bind(&config.host, config.port).await?;
            let status_listener = bind(&config.host, config.status_port).await?;
            let of = |listener: &TcpListener| {
                listener.local_addr().map_err(|source| ServerError::Bind {
                    address: config.host.clone(),
                    source,
                })
            };
            let (address, status_address) = (of(&listener)?, of(&status_listener)?);
            engine.listens_at(address);
            let stop = CancellationToken::new();
            let connections = TaskTracker::new();
            let shared = Arc::new(SharedServerState {
                engine: engine.clone(),
                tls: tls.clone(),
                key: Arc::default(),
                stop: stop.clone(),
                admission: Admission::default(),
                clients: Arc::default(),
            });
            engine.on_reload_tls(Box::new(move || tls.reload()));
            tokio::spawn(shared.clients.clone().watch(engine.clone(), stop.clone()));
            let advertised = config.advertise_address.unwrap_or_else(|| config.host.clone());
            let console = ConsoleConfig {
                engine: engine.clone(),
                statements: config.statements.clone(),
                hosts: vec![config.host, advertised.clone()],
                metrics_token: config.metrics_token,
                stop: stop.clone(),
            };
            let door = StatusListener::new(status_listener, shared.tls.clone());
            tokio::spawn(status::serve(door, console));
            tokio::spawn(webhook::run(engine.clone(), stop.clone()));
            tokio::spawn(accept(
                listener,
                shared,
                connections.clone(),
                config.statements.clone(),
            ));
            engine.catalog.set_addresses(
                &format!("{advertised}:{}", address.port()),
                &format!("{advertised}:{}", status_address.port()),
            );
            // A node with exclusive access to its store has no other nodes to contact.
            if !engine.store.exclusive() {
                let transport = HttpWake::new(engine.secret().to_owned()).map_err(ServerError::Wake)?;
                engine.catalog.set_wake_transport(Arc::new(transport));
                let transport = HttpShuffle::new(&engine).map_err(ServerError::Wake)?;
                engine.ddl.shuffle_by(Arc::new(transport));
            }
            tracing::info!(%address, %status_address, "server is ready for connections");
            Ok(Server {
                engine,
                address,
                status_address,
                stop,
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

    /// Stops accepting connections and closes idle connections immediately. Busy connections close after
    /// their current statement, which is interrupted if it is still running after `timeout`.
    pub async fn shutdown(&self, timeout: Duration) {
        self.stop.cancel();
        self.connections.close();
        if tokio::time::timeout(timeout, self.connections.wait())
            .await
            .is_err()
        {
            tracing::warn!(
                "the shutdown timeout expired; interrupting the statements that are still running"
            );
            self.engine.interrupt_all();
            let _ = tokio::time::timeout(Duration::from_secs(1), self.connections.wait()).await;
        }
    }
}

async fn bind(host: &str, port: u16) -> Result<TcpListener, ServerError> {
    let listen = async {
        let mut refused = std::io::ErrorKind::AddrNotAvailable.into();
        for address in tokio::net::lookup_host((host, port)).await? {
            match listen_at(address) {
                Ok(listener) => return Ok(listener),
                Err(e) => refused = e,
            }
        }
        Err(refused)
    };
    listen.await.map_err(|source| ServerError::Bind {
        address: format!("{host}:{port}"),
        source,
    })
}

fn listen_at(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

async fn accept(
    listener: TcpListener,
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
            Ok((tcp, peer)) => {
                let shared = shared.clone();
                let connection = async move {
                    match serve(&shared, tcp, peer).await {
                        Ok(()) => {}
                        // This is usually a load balancer's TCP health check.
                        Err(HandshakeError::Read(ReadError::Closed)) => {
                            tracing::debug!(%peer, "the client disconnected before the handshake");
                        }
                        Err(e) => tracing::info!(%peer, error = %e, "handshake failed"),
                    }
                };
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

async fn serve(
    shared: &Arc<SharedServerState>,
    tcp: TcpStream,
    peer: SocketAddr,
) -> Result<(), HandshakeError> {
    tcp.set_nodelay(true)?;
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL);
    socket2::SockRef::from(&tcp).set_tcp_keepalive(&keepalive)?;
    let std = tcp.into_std()?;
    let socket = std.try_clone()?;
    let mut io = PacketIo::new(Stream::Plain(TcpStream::from_std(std)?), HANDSHAKE_PACKET_MAX);

    let id = shared.engine.next_connection_id();
    if shared
        .admission
        .is_full(Session::max_connections(&shared.engine, None))
    {
        // Send the "too many connections" error instead of the greeting. The client reports it as the reason
        // why the connection failed.
        let error = Error::too_many_connections();
        io.put(|out| put_error(out, &error, Default::default(), None));
        io.shutdown().await;
        return Ok(());
    }
    let nonce = handshake::nonce();
    let half_open = shared.admission.half_open.admit();
    let greet = async {
        let version = shared.engine.version();
        let (mut io, hello) = handshake::greet(io, version, id, &nonce, Some(&shared.tls.get())).await?;
        let session = authenticate(shared, &mut io, &hello, &nonce, id, peer).await?;
        Ok::<_, HandshakeError>((io, hello, session))
    };
    let greeted = tokio::select! {
        greeted = tokio::time::timeout(shared.engine.connect_timeout(), greet) => greeted,
        _ = half_open.displaced.cancelled() => {
            tracing::info!(%peer, "closed a connection during its handshake: too many handshakes are in progress");
            return Ok(());
        }
    };
    drop(half_open);
    let (mut io, hello, session) = match greeted {
        Ok(greeted) => greeted?,
        Err(_) => return Ok(()),
    };
    let Some(session) = session else { return Ok(()) };
    let Some(_open) = enter(shared, &session) else {
        refuse(&mut io, &Error::too_many_connections(), hello.capabilities).await;
        return Ok(());
    };
    let client = shared.clients.add(id, socket.try_clone()?);
    let mut connection = Connection::new(io, session, hello.capabilities, client, shared.stop.clone());
    connection.put_ok(&Default::default());
    connection.io.flush().await?;
    if let Some(compression) = hello.compression()? {
        connection.io.compress(compression);
    }
    loop {
        match connection.serve().await {
            CommandLoopExit::Closed => {
                // Close the session first, so that its locks are released even if the client is not reading.
                connection.session.close().await;
                connection.io.shutdown().await;
                return Ok(());
            }
            CommandLoopExit::ChangeUser(payload) => {
                connection.session.close().await;
                let hello = handshake::parse_change_user(payload, connection.capabilities)?;
                let nonce = handshake::nonce();
                // The client computed the password scramble in `COM_CHANGE_USER` from the nonce of its
                // earlier login. Always force an authentication switch, so that the client must answer a new
                // nonce.
                let hello = ClientHello {
                    plugin: "none".into(),
                    ..hello
                };
                match authenticate(shared, &mut connection.io, &hello, &nonce, id, peer).await? {
                    Some(session) => {
                        connection.client = shared.clients.add(id, socket.try_clone()?);
                        connection.session = session;
                    }
                    None => return Ok(()),
                }
                connection.put_ok(&Default::default());
                connection.io.flush().await?;
            }
        }
    }
}

/// Authenticates a client and opens its session. Returns `None` if the client was rejected, after sending it
/// the error.
async fn authenticate(
    shared: &Arc<SharedServerState>,
    io: &mut PacketIo,
    hello: &ClientHello,
    nonce: &[u8; NONCE_BYTES],
    id: u64,
    peer: SocketAddr,
) -> Result<Option<Session>, HandshakeError> {
    match try_authenticate(shared, io, hello, nonce, id, peer).await? {
        Ok(session) => Ok(Some(session)),
        Err(error) => {
            refuse(io, &error, hello.capabilities).await;
            Ok(None)
        }
    }
}

/// Sends `error` instead of the OK packet that would complete the handshake, and closes the connection.
async fn refuse(io: &mut PacketIo, error: &Error, capabilities: CapabilityFlags) {
    io.put(|out| put_error(out, error, capabilities, None));
    io.shutdown().await;
}

fn enter<'a>(shared: &'a SharedServerState, session: &Session) -> Option<AuthenticatedConnectionGuard<'a>> {
    shared
        .admission
        .enter(Session::max_connections(&shared.engine, Some(session)))
}

async fn try_authenticate(
    shared: &Arc<SharedServerState>,
    io: &mut PacketIo,
    hello: &ClientHello,
    nonce: &[u8; NONCE_BYTES],
    id: u64,
    peer: SocketAddr,
) -> Result<Result<Session, Error>, HandshakeError> {
    let tls = io.tls().map(tls::client);
    let caller = Caller {
        user: &hello.user,
        address: peer.ip(),
        tls: tls.as_ref(),
    };
    let login = match shared.engine.begin_login(caller).await {
        Ok(login) => login,
        Err(e) => return Ok(Err(e)),
    };
    let knows_plugins = hello.capabilities.contains(CapabilityFlags::CLIENT_PLUGIN_AUTH);
    if login.plugin() == handshake::CACHING_SHA2 && !knows_plugins {
        return Ok(Err(Error::client_too_old_for_plugin()));
    }
    let proof = handshake::prove(io, hello, login.plugin(), nonce).await?;
    let with_password = !matches!(proof, AuthResponse::Empty);
    let proved = match proof {
        AuthResponse::Empty => login.is_passwordless(),
        AuthResponse::Scramble {
            plugin: handshake::NATIVE,
            response,
        } => login.verify_native(nonce, &response),
        AuthResponse::Scramble { response, .. } if login.verify_fast(nonce, &response) => {
            handshake::put_fast_auth_ok(io);
            true
        }
        AuthResponse::Scramble { .. } => {
            let password = handshake::full_auth(io, nonce, &shared.key).await?;
            login.verify_password(&password).await
        }
    };
    if let Err(e) = shared.engine.end_login(caller, &login, proved, with_password) {
        return Ok(Err(e));
    }
    let info = ConnectionInfo {
        id,
        user: hello.user.clone(),
        host: peer.ip().to_string(),
        account: login,
        database: hello.database.clone(),
        collation: hello.collation,
        changes_expired_password: hello
            .capabilities
            .contains(CapabilityFlags::CLIENT_CAN_HANDLE_EXPIRED_PASSWORDS),
        found_rows: hello.capabilities.contains(CapabilityFlags::CLIENT_FOUND_ROWS),
        interactive: hello.capabilities.contains(CapabilityFlags::CLIENT_INTERACTIVE),
        attributes: hello.attributes.clone(),
        tls,
    };
    Ok(Session::open(&shared.engine, info).await)
}
