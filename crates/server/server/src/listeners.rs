//! The server's listening sockets: the MySQL port, the status port, and the optional Unix socket.

use std::fmt;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ilmenite_tls::PemFiles;
use socket2::{SockRef, Socket, TcpKeepalive};
use thiserror::Error as ThisError;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream};

use crate::stream::Stream;
use crate::tls;

/// The TCP keepalive idle time. With the probes that follow, a dead peer is detected after about two and a
/// half minutes at Linux's default of 9 probes.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The listen backlog: the number of connections that the kernel queues until they are accepted. It is large
/// so that a burst of clients can connect.
const BACKLOG: u32 = 4096;
/// As in MySQL, every local user may connect to the Unix socket and must then log in. The permissions of the
/// socket's directory can restrict access.
const SOCKET_MODE: u32 = 0o777;

#[derive(Debug, ThisError)]
pub enum ServerError {
    #[error("cannot listen on {address}: {source}")]
    Bind { address: String, source: io::Error },
    #[error("TLS: {0}")]
    Tls(String),
    #[error("cannot create the HTTP client for requests to other nodes: {0}")]
    Wake(String),
}

/// The addresses on which the server accepts clients, and the certificates that it presents to them.
pub struct ListenConfig {
    pub host: String,
    /// The MySQL protocol port. 0 selects any free port.
    pub port: u16,
    pub status_port: u16,
    /// The path of a Unix socket for the MySQL protocol.
    pub socket: Option<PathBuf>,
    /// The TLS certificate and key files. Replaced files take effect for new connections.
    pub tls: PemFiles,
}

impl ListenConfig {
    /// Checks that the TLS files can be loaded.
    pub fn check_tls(&self) -> Result<(), ServerError> {
        tls::acceptor(&self.tls).map(drop).map_err(ServerError::Tls)
    }

    /// Checks that no other process uses the addresses. It does not listen on them, so clients are still
    /// refused until the server starts.
    pub async fn check_addresses(&self) -> Result<(), ServerError> {
        for port in [self.port, self.status_port] {
            with_bound_socket(&self.host, port, Ok).await?;
        }
        if let Some(path) = &self.socket {
            is_stale_socket(path).await.map_err(|e| socket_error(path, e))?;
        }
        Ok(())
    }
}

/// Listens on a TCP port. Returns the listener and its address, which has the actual port if `port` is 0.
pub(crate) async fn listen_on_tcp(host: &str, port: u16) -> Result<(TcpListener, SocketAddr), ServerError> {
    with_bound_socket(host, port, |socket| {
        let listener = socket.listen(BACKLOG)?;
        let address = listener.local_addr()?;
        Ok((listener, address))
    })
    .await
}

/// Binds a socket to the first usable address of `host`, and passes it to `then`.
async fn with_bound_socket<T>(
    host: &str,
    port: u16,
    then: fn(TcpSocket) -> io::Result<T>,
) -> Result<T, ServerError> {
    let bound = async {
        let mut refused = ErrorKind::AddrNotAvailable.into();
        for address in tokio::net::lookup_host((host, port)).await? {
            match bind(address).and_then(then) {
                Ok(bound) => return Ok(bound),
                Err(e) => refused = e,
            }
        }
        Err(refused)
    };
    bound.await.map_err(|source| ServerError::Bind {
        address: format!("{host}:{port}"),
        source,
    })
}

fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }?;
    socket.set_reuseaddr(true)?;
    // The accepted sockets inherit these options.
    socket.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(&socket).set_tcp_keepalive(&keepalive)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Listens on a Unix socket, and replaces the socket file of a server that crashed.
pub(crate) async fn listen_on_socket(path: &Path) -> Result<(UnixListener, SocketFile), ServerError> {
    let listen = async {
        if is_stale_socket(path).await? {
            fs::remove_file(path)?;
        }
        let listener = UnixListener::bind(path)?;
        let file = SocketFile {
            path: path.to_owned(),
            inode: fs::symlink_metadata(path)?.ino(),
        };
        fs::set_permissions(path, Permissions::from_mode(SOCKET_MODE))?;
        Ok((listener, file))
    };
    listen.await.map_err(|e| socket_error(path, e))
}

/// Returns whether `path` is a socket on which no process listens, and `false` if `path` does not exist.
/// Fails if the path is a live socket or another kind of file.
async fn is_stale_socket(path: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(path) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(false),
        Err(e) => Err(e),
        Ok(file) if !file.file_type().is_socket() => {
            Err(io::Error::other("the file exists and is not a socket"))
        }
        Ok(_) => match UnixStream::connect(path).await {
            Err(e) if e.kind() == ErrorKind::ConnectionRefused => Ok(true),
            Err(e) => Err(e),
            Ok(_) => Err(io::Error::other("another process is listening on this socket")),
        },
    }
}

fn socket_error(path: &Path, source: io::Error) -> ServerError {
    let address = path.display().to_string();
    ServerError::Bind { address, source }
}

/// The file of a Unix socket that this server created.
pub(crate) struct SocketFile {
    path: PathBuf,
    inode: u64,
}

impl SocketFile {
    /// Removes the file, unless another server has replaced it. Call this while the listener is still open,
    /// because the inode number can be reused afterwards.
    pub(crate) fn remove(self) {
        let is_ours = fs::symlink_metadata(&self.path).is_ok_and(|file| file.ino() == self.inode);
        if is_ours && let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(socket = %self.path.display(), %error, "cannot remove the socket file");
        }
    }
}

/// A listener for MySQL clients.
pub(crate) enum ClientListener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl ClientListener {
    pub(crate) async fn accept(&self) -> io::Result<(Socket, ClientAddress)> {
        match self {
            ClientListener::Tcp(listener) => {
                let (tcp, address) = listener.accept().await?;
                Ok((tcp.into_std()?.into(), ClientAddress::Tcp(address)))
            }
            ClientListener::Unix(listener) => {
                let (unix, _) = listener.accept().await?;
                Ok((unix.into_std()?.into(), ClientAddress::UnixSocket))
            }
        }
    }
}

/// Opens a stream on a duplicate of an accepted socket. The current runtime handles the stream's I/O events,
/// so call this on the runtime that serves the connection.
pub(crate) fn open_stream(socket: &Socket, peer: ClientAddress) -> io::Result<Stream> {
    let socket = socket.try_clone()?;
    match peer {
        ClientAddress::Tcp(_) => TcpStream::from_std(socket.into()).map(Stream::Plain),
        ClientAddress::UnixSocket => UnixStream::from_std(socket.into()).map(Stream::Unix),
    }
}

/// The origin of a MySQL connection.
#[derive(Clone, Copy)]
pub(crate) enum ClientAddress {
    Tcp(SocketAddr),
    UnixSocket,
}

impl ClientAddress {
    /// Returns the client's IP address. A client on the Unix socket counts as the loopback address.
    pub(crate) fn ip(self) -> IpAddr {
        match self {
            ClientAddress::Tcp(address) => address.ip(),
            ClientAddress::UnixSocket => Ipv4Addr::LOCALHOST.into(),
        }
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientAddress::Tcp(address) => write!(f, "{address}"),
            ClientAddress::UnixSocket => f.write_str("localhost"),
        }
    }
}
