//! The life of one client connection: admission, login, the command loop, and further logins with
//! `COM_CHANGE_USER`.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_error::Error;
use ilmenite_frontend::Session;
use ilmenite_session::{Counter, NodeServices};
use mysql_common::constants::CapabilityFlags;
use socket2::Socket;
use tokio_util::sync::CancellationToken;

use crate::admission::{Admission, AuthenticatedConnectionGuard};
use crate::authentication::Authentication;
use crate::connection::{CommandLoopExit, Connection};
use crate::disconnect_monitor::DisconnectMonitor;
use crate::handshake::{self, HandshakeError};
use crate::listeners::{ClientAddress, open_stream};
use crate::packet::{PacketIo, ReadError};
use crate::password_key::PasswordKey;
use crate::reply::put_error;
use crate::tls::Acceptors;

/// The maximum packet size before the client has authenticated.
const HANDSHAKE_PACKET_MAX: usize = 64 << 10;

pub(crate) struct SharedServerState {
    pub engine: Arc<NodeServices>,
    pub tls: Arc<Acceptors>,
    pub key: PasswordKey,
    pub stop: CancellationToken,
    /// Cancelled when the grace period after `stop` has ended.
    pub drained: CancellationToken,
    pub admission: Admission,
    pub clients: Arc<DisconnectMonitor>,
}

struct Client<'a> {
    shared: &'a SharedServerState,
    socket: Arc<Socket>,
    peer: ClientAddress,
    id: u64,
}

/// Serves an accepted socket until the connection ends.
pub(crate) async fn serve(shared: &SharedServerState, socket: Socket, peer: ClientAddress) {
    let counters = &shared.engine.registry.counters;
    counters.increment(Counter::Connections);
    let client = Client {
        shared,
        socket: Arc::new(socket),
        peer,
        id: shared.engine.next_connection_id(),
    };
    let (mut connection, _admitted) = match client.log_in().await {
        Ok(logged_in) => logged_in,
        Err(e) => return client.record_failed_login(&e),
    };
    loop {
        let exit = connection.serve().await;
        // Close the session first, so that its locks are released even if the client is not reading.
        connection.session.close().await;
        match exit {
            CommandLoopExit::Quit => break,
            CommandLoopExit::Aborted => {
                counters.increment(Counter::Aborted_clients);
                break;
            }
            CommandLoopExit::ChangeUser(payload) => {
                if let Err(e) = client.change_user(&mut connection, payload).await {
                    return client.record_failed_login(&e);
                }
            }
        }
    }
    connection.io.shutdown().await;
}

impl<'a> Client<'a> {
    async fn log_in(&self) -> Result<(Connection, AuthenticatedConnectionGuard<'a>), HandshakeError> {
        let shared = self.shared;
        let (engine, admission) = (&shared.engine, &shared.admission);
        let mut io = PacketIo::new(open_stream(&self.socket, self.peer)?, HANDSHAKE_PACKET_MAX);
        if admission.is_full(Session::max_connections(engine, None)) {
            // The error replaces the greeting. The client reports it as the reason why the connection failed.
            return Err(self.refuse_as_full(&mut io, CapabilityFlags::empty()).await);
        }
        let nonce = handshake::nonce();
        let half_open = admission.half_open.admit();
        let greet = async {
            let tls = shared.tls.get();
            let (mut io, hello) = handshake::greet(
                io,
                handshake::ServerIdentity::of(engine),
                self.id,
                &nonce,
                Some(&tls),
            )
            .await?;
            if io.tls().is_some() {
                engine.registry.counters.increment(Counter::Ssl_accepts);
            }
            let session = self.authenticate(&mut io, &hello, &nonce).await?;
            Ok((io, hello, session))
        };
        let (mut io, hello, session) = tokio::select! {
            greeted = self.within_connect_timeout(greet) => greeted?,
            () = half_open.displaced.cancelled() => return Err(HandshakeError::Displaced),
        };
        drop(half_open);
        let Some(admitted) = admission.enter(Session::max_connections(engine, Some(&session))) else {
            return Err(self.refuse_as_full(&mut io, hello.capabilities).await);
        };
        let monitored = shared.clients.add(self.id, self.socket.clone());
        let mut connection = Connection::new(io, session, hello.capabilities, monitored, shared);
        connection.confirm_login().await?;
        if let Some(compression) = hello.compression()? {
            connection.io.compress(compression);
        }
        Ok((connection, admitted))
    }

    /// Replaces the connection's closed session with one for the user in `COM_CHANGE_USER`. The limits of the
    /// first login apply again, because the client is no longer authenticated.
    async fn change_user(&self, connection: &mut Connection, payload: Bytes) -> Result<(), HandshakeError> {
        let hello = handshake::parse_change_user(payload, connection.capabilities)?;
        let nonce = handshake::nonce();
        connection.io.max_allowed_packet = HANDSHAKE_PACKET_MAX;
        let login = self.authenticate(&mut connection.io, &hello, &nonce);
        connection.session = self.within_connect_timeout(login).await?;
        connection.client = self.shared.clients.add(self.id, self.socket.clone());
        Ok(connection.confirm_login().await?)
    }

    async fn within_connect_timeout<T>(
        &self,
        login: impl Future<Output = Result<T, HandshakeError>>,
    ) -> Result<T, HandshakeError> {
        let timed = tokio::time::timeout(self.shared.engine.connect_timeout(), login).await;
        timed.unwrap_or(Err(HandshakeError::TimedOut))
    }

    /// Authenticates the client and opens its session. A refused client receives the error.
    async fn authenticate(
        &self,
        io: &mut PacketIo,
        hello: &handshake::ClientHello,
        nonce: &handshake::Nonce,
    ) -> Result<Session, HandshakeError> {
        let authentication = Authentication {
            engine: &self.shared.engine,
            key: &self.shared.key,
            hello,
            nonce,
        };
        match authentication.open_session(io, self.id, self.peer).await {
            Err(HandshakeError::Refused(error)) => Err(refuse(io, error, hello.capabilities).await),
            opened => opened,
        }
    }

    async fn refuse_as_full(&self, io: &mut PacketIo, capabilities: CapabilityFlags) -> HandshakeError {
        let counters = &self.shared.engine.registry.counters;
        counters.increment(Counter::Connection_errors_max_connections);
        refuse(io, Error::too_many_connections(), capabilities).await
    }

    fn record_failed_login(&self, error: &HandshakeError) {
        let (counters, peer) = (&self.shared.engine.registry.counters, self.peer);
        counters.increment(Counter::Aborted_connects);
        match error {
            // A closed connection is usually a load balancer's TCP health check. The audit log records
            // refused logins.
            HandshakeError::Read(ReadError::Closed)
            | HandshakeError::Refused(_)
            | HandshakeError::TimedOut => {
                tracing::debug!(%peer, %error, "the client did not log in");
            }
            _ => tracing::info!(%peer, %error, "handshake failed"),
        }
    }
}

/// Sends `error` instead of the packet that would continue the handshake, and closes the connection.
async fn refuse(io: &mut PacketIo, error: Error, capabilities: CapabilityFlags) -> HandshakeError {
    io.put(|out| put_error(out, &error, capabilities, None));
    io.shutdown().await;
    HandshakeError::Refused(error)
}
