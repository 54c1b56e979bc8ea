//! Accepts incoming connections and performs the TLS handshake if certificates are configured. If a CA is
//! configured, clients must present a certificate signed by it. A client's initial HTTP/2 settings show
//! whether the connection is for background work.

use std::future::ready;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures::{Stream, StreamExt};
use ilmenite_proto::BACKGROUND_WINDOW_BYTES;
use ilmenite_tls::{ClientCertPolicy, PemFiles, ReloadableTls, server_config};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tonic::transport::server::{Connected, TcpIncoming};

/// The maximum number of concurrent handshakes. `HANDSHAKE_TIMEOUT` limits the duration of each.
const HANDSHAKES: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// An HTTP/2 client starts with a preface and a SETTINGS frame. Each setting is a two-byte identifier and a
/// four-byte value (RFC 9113, sections 3.4 and 6.5).
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const SETTING_BYTES: usize = 6;
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
/// A client whose SETTINGS frame exceeds this size or `SETTINGS_TIMEOUT` is served as a foreground client.
const MAX_SETTINGS_BYTES: usize = 256;
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn acceptor(files: &PemFiles) -> Result<TlsAcceptor, String> {
    let identity = files
        .identity()?
        .ok_or("a server needs a certificate and its key")?;
    let clients = files
        .authorities()?
        .map_or(ClientCertPolicy::ShowNothing, ClientCertPolicy::MustShow);
    let mut config = server_config(identity, clients)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

pub(crate) fn connections(
    listener: TcpListener,
    tls: Option<Arc<ReloadableTls<TlsAcceptor>>>,
) -> impl Stream<Item = io::Result<IncomingConnection>> {
    let come = TcpIncoming::from(listener).with_nodelay(Some(true));
    let greeted = come.map(move |tcp| greet(tcp, tls.clone()));
    greeted
        .buffer_unordered(HANDSHAKES)
        .filter_map(|incoming| ready(incoming.transpose()))
}

/// Performs the TLS handshake, if configured, and reads the client's HTTP/2 settings. Returns `None` if the
/// handshake fails.
async fn greet(
    tcp: io::Result<TcpStream>,
    tls: Option<Arc<ReloadableTls<TlsAcceptor>>>,
) -> io::Result<Option<IncomingConnection>> {
    let tcp = tcp?;
    let Some(tls) = tls else {
        return Ok(Some(IncomingConnection::of(Either::Left(tcp)).await));
    };
    let peer = tcp.peer_addr().ok();
    let shaken = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.get().accept(tcp)).await;
    match shaken.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok(secured) => Ok(Some(
            IncomingConnection::of(Either::Right(Box::new(secured))).await,
        )),
        Err(error) => {
            tracing::warn!(?peer, %error, "rejected a connection because the TLS handshake failed");
            Ok(None)
        }
    }
}

pub(crate) struct IncomingConnection {
    stream: Either<TcpStream, Box<TlsStream<TcpStream>>>,
    /// The bytes already read from the stream, which are replayed to the HTTP/2 server.
    beginning: BytesMut,
}

impl IncomingConnection {
    async fn of(mut stream: Either<TcpStream, Box<TlsStream<TcpStream>>>) -> IncomingConnection {
        let mut beginning = BytesMut::new();
        let read = async {
            // Ignore end of stream and errors here, because the HTTP/2 server will encounter them again.
            while settings(&beginning).is_none() && matches!(stream.read_buf(&mut beginning).await, Ok(1..)) {
            }
        };
        let _ = tokio::time::timeout(SETTINGS_TIMEOUT, read).await;
        IncomingConnection { stream, beginning }
    }

    /// Returns whether the client marked the connection as background work. Must be called before reading
    /// from the connection.
    pub(crate) fn is_for_background(&self) -> bool {
        settings(&self.beginning).is_some_and(ask_for_background)
    }
}

/// Returns the payload of the client's SETTINGS frame, or `None` if it has not fully arrived.
fn settings(beginning: &[u8]) -> Option<&[u8]> {
    let (header, rest) = beginning
        .get(PREFACE_BYTES..)?
        .split_at_checked(FRAME_HEADER_BYTES)?;
    let bytes = u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize;
    rest.get(..if bytes <= MAX_SETTINGS_BYTES { bytes } else { 0 })
}

fn ask_for_background(settings: &[u8]) -> bool {
    let mut all = settings.as_chunks::<SETTING_BYTES>().0.iter();
    all.any(|one| one[..2] == INITIAL_WINDOW_SIZE && one[2..] == BACKGROUND_WINDOW_BYTES.to_be_bytes())
}

impl Connected for IncomingConnection {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for IncomingConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.beginning.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let bytes = self.beginning.len().min(buf.remaining());
        buf.put_slice(&self.beginning[..bytes]);
        self.beginning.advance(bytes);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for IncomingConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
#[tokio::test]
async fn fragmented_http2_settings_are_classified_without_losing_bytes() {
    use tokio::io::AsyncWriteExt;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let with_window = |bytes: u32| {
        let header = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\x0c\x04\0\0\0\0\0";
        [
            &header[..],
            &[0, 2, 0, 0, 0, 0, 0, 4],
            &bytes.to_be_bytes(),
            b"a request",
        ]
        .concat()
    };
    let cases = [
        (with_window(BACKGROUND_WINDOW_BYTES), true),
        (with_window(4 << 20), false),
        (b"GET / HTTP/1.1\r\nHost: somewhere else\r\n\r\n".to_vec(), false),
        (b"PRI".to_vec(), false),
    ];
    for (sent, is_for_background) in cases {
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.set_nodelay(true).unwrap();
        let send = async {
            for byte in &sent {
                client.write_u8(*byte).await.unwrap();
                tokio::task::yield_now().await;
            }
            client.shutdown().await.unwrap();
        };
        let take = async { IncomingConnection::of(Either::Left(listener.accept().await.unwrap().0)).await };
        let ((), mut incoming) = tokio::join!(send, take);
        assert_eq!(incoming.is_for_background(), is_for_background);
        let mut read = Vec::new();
        incoming.read_to_end(&mut read).await.unwrap();
        assert_eq!(read, sent);
    }
}
