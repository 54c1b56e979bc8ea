//! The status port's listener. It accepts both plain HTTP and HTTPS, and tells them apart by the client's
//! first byte.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, Request};
use axum::serve::{IncomingStream, Listener};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use ilmenite_console::Peer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::admission::{ConnectionSlot, UnauthenticatedConnections};
use crate::stream::Stream;
use crate::tls::{self, Acceptors};

const CONNECTIONS_MAX: usize = 2048;
/// The time limit for a new connection to send its first byte and to complete any TLS handshake.
const SILENT: Duration = Duration::from_secs(5);
/// A connection is closed if no response bytes could be written to it for this long. That happens if the
/// client sends no request, never finishes its request, or does not read.
const UNANSWERED: Duration = Duration::from_secs(120);
/// The first byte of a TLS handshake. No HTTP request starts with this byte.
const TLS_HANDSHAKE: u8 = 22;

type AcceptedStatusConnection = Option<(StatusConnection, Peer)>;

/// A status port connection. Its reads and writes fail once it is evicted by newer connections, or once no
/// response bytes have been written to it for the duration `UNANSWERED`.
pub(crate) struct StatusConnection {
    stream: Stream,
    _place: ConnectionSlot,
    displaced: Pin<Box<WaitForCancellationFutureOwned>>,
    unanswered: Pin<Box<Sleep>>,
}

impl StatusConnection {
    fn stream(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut Stream>> {
        match self.displaced.as_mut().poll(cx).is_ready() || self.unanswered.as_mut().poll(cx).is_ready() {
            true => Err(io::ErrorKind::TimedOut.into()),
            false => Ok(Pin::new(&mut self.stream)),
        }
    }
}

impl AsyncRead for StatusConnection {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream(cx)?.poll_read(cx, buf)
    }
}

impl AsyncWrite for StatusConnection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = ready!(this.stream(cx)?.poll_write(cx, buf));
        this.unanswered.as_mut().reset(Instant::now() + UNANSWERED);
        Poll::Ready(written)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream(cx)?.poll_shutdown(cx)
    }
}

/// The peer of a request, in the form that axum's `ConnectInfo` requires.
#[derive(Clone)]
pub(crate) struct RequestPeer(Peer);

impl Connected<IncomingStream<'_, StatusListener>> for RequestPeer {
    fn connect_info(stream: IncomingStream<'_, StatusListener>) -> RequestPeer {
        RequestPeer(stream.remote_addr().clone())
    }
}

/// Copies the peer into the request's extensions, where the console reads it.
pub(crate) async fn with_peer(
    ConnectInfo(RequestPeer(peer)): ConnectInfo<RequestPeer>,
    mut request: Request,
) -> Request {
    request.extensions_mut().insert(peer);
    request
}

pub(crate) struct StatusListener {
    listener: TcpListener,
    tls: Arc<Acceptors>,
    strangers: UnauthenticatedConnections,
    opening: FuturesUnordered<BoxFuture<'static, AcceptedStatusConnection>>,
}

impl StatusListener {
    pub(crate) fn new(listener: TcpListener, tls: Arc<Acceptors>) -> StatusListener {
        StatusListener {
            listener,
            tls,
            strangers: UnauthenticatedConnections::at_most(CONNECTIONS_MAX),
            opening: FuturesUnordered::new(),
        }
    }
}

async fn admit(
    place: ConnectionSlot,
    tcp: TcpStream,
    address: SocketAddr,
    tls: Arc<Acceptors>,
) -> AcceptedStatusConnection {
    let opened = tokio::time::timeout(SILENT, open(tcp, address, tls));
    let (stream, peer) = place.displaced.run_until_cancelled(opened).await?.ok()?.ok()?;
    let admitted = StatusConnection {
        stream,
        displaced: Box::pin(place.displaced.clone().cancelled_owned()),
        _place: place,
        unanswered: Box::pin(tokio::time::sleep(UNANSWERED)),
    };
    Some((admitted, peer))
}

async fn open(tcp: TcpStream, address: SocketAddr, tls: Arc<Acceptors>) -> io::Result<(Stream, Peer)> {
    tcp.set_nodelay(true)?;
    let mut first = [0];
    let read = tcp.peek(&mut first).await?;
    let mut stream = Stream::Plain(tcp);
    if read > 0 && first[0] == TLS_HANDSHAKE {
        stream = stream.start_tls(Bytes::new(), &tls.get()).await?;
    }
    let peer = Peer {
        address: address.ip().to_canonical(),
        tls: stream.tls().map(tls::client),
    };
    Ok((stream, peer))
}

impl Listener for StatusListener {
    type Io = StatusConnection;
    type Addr = Peer;

    async fn accept(&mut self) -> (StatusConnection, Peer) {
        loop {
            tokio::select! {
                // Poll pending connections first, so that evicted ones are closed before more are accepted.
                biased;
                Some(opened) = self.opening.next() => {
                    if let Some(opened) = opened {
                        return opened;
                    }
                }
                accepted = self.listener.accept() => match accepted {
                    Ok((tcp, address)) => {
                        let opened = admit(self.strangers.admit(), tcp, address, self.tls.clone());
                        self.opening.push(Box::pin(opened));
                    }
                    Err(e) => {
                        tracing::warn!(error = %e, "the status port cannot accept a connection");
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                },
            }
        }
    }

    fn local_addr(&self) -> io::Result<Peer> {
        let address = self.listener.local_addr()?.ip();
        Ok(Peer { address, tls: None })
    }
}
