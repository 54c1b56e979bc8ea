//! Connects to the source on the server's behalf, and carries the bytes in both directions as statements.

use std::collections::HashMap;
use std::time::Duration;

use ilmenite_replica::SourceConnector;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::client::{ClientArgs, text};

const CHUNK_BYTES: usize = 256 << 10;
const QUEUED_CHUNKS: usize = 256;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

trait SourceStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> SourceStream for T {}

pub(super) struct Relay {
    pub token: String,
    server: ClientArgs,
    source: Opts,
    conn: Conn,
}

async fn connect(source: &Opts) -> std::io::Result<Box<dyn SourceStream>> {
    if let Some(path) = source.socket() {
        return Ok(Box::new(UnixStream::connect(path).await?));
    }
    let host = source.ip_or_hostname().trim_matches(['[', ']']);
    let stream =
        tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((host, source.tcp_port()))).await??;
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

impl Relay {
    pub(super) async fn open(server: &ClientArgs, url: &str) -> Result<Relay, String> {
        // The parser's own message is omitted, because it can quote a part of the password.
        let source = Opts::from_url(url).map_err(|_| {
            "--from: the URL is invalid; its form is mysql://USER:PASSWORD@HOST:PORT, with special \
             characters percent-encoded. A relayed connection does not support ssl_ca"
        })?;
        // Log in once, because the server cannot tell why a relayed connection has failed.
        let direct = mysql_async::OptsBuilder::from_opts(source.clone()).prefer_socket(Some(false));
        let checked = SourceConnector::new(direct.into(), url).connect().await;
        let checked = checked.map_err(|error| format!("--from: {}", error.message))?;
        checked.disconnect().await.map_err(text)?;
        let mut conn = server.connect(None).await?;
        let token: Option<String> = conn.query_first("ADMIN RELAY MIGRATION").await.map_err(text)?;
        Ok(Relay {
            token: token.unwrap_or_default(),
            server: server.clone(),
            source,
            conn,
        })
    }

    /// Serves the job's connections. Returns only when the server has been lost, with the reason.
    pub(super) async fn run(mut self) -> String {
        let statement = format!("ADMIN RELAY MIGRATION '{}'", self.token);
        let (mut connections, mut tasks) = (HashMap::new(), JoinSet::new());
        let reason = 'serving: loop {
            let chunks: Vec<(u64, Option<Vec<u8>>)> = match self.conn.query(&statement).await {
                Ok(chunks) => chunks,
                Err(error) => break text(error),
            };
            while let Some(ended) = tasks.try_join_next() {
                if let Ok(Err(reason)) = ended {
                    break 'serving reason;
                }
            }
            for (number, bytes) in chunks {
                match bytes {
                    None => drop(connections.remove(&number)),
                    Some(bytes) if bytes.is_empty() => {
                        let (sender, receiver) = mpsc::channel(QUEUED_CHUNKS);
                        connections.insert(number, sender);
                        let send = format!("{statement} CONNECTION {number}");
                        tasks.spawn(carry(self.server.clone(), self.source.clone(), send, receiver));
                    }
                    Some(bytes) => {
                        if let Some(sender) = connections.get(&number) {
                            // The job learns of a connection that has ended by its next read.
                            drop(sender.send(bytes).await);
                        }
                    }
                }
            }
        };
        format!(
            "the relay to the source failed ({reason}); run the same command again to continue the migration"
        )
    }
}

/// Carries one connection. `send` is the start of the statement that passes the source's bytes to the job.
/// Fails only if the server refuses the login.
async fn carry(
    server: ClientArgs,
    source: Opts,
    send: String,
    mut outgoing: mpsc::Receiver<Vec<u8>>,
) -> Result<(), String> {
    let mut conn = server.connect(None).await?;
    if let Ok(stream) = connect(&source).await {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let to_source = async {
            while let Some(bytes) = outgoing.recv().await {
                if writer.write_all(&bytes).await.is_err() {
                    break;
                }
            }
            drop(writer.shutdown().await);
        };
        let to_job = async {
            let mut buffer = vec![0; CHUNK_BYTES];
            while let Ok(length @ 1..) = reader.read(&mut buffer).await {
                let statement = format!("{send} x'{}'", hex::encode(&buffer[..length]));
                if conn.query_drop(statement).await.is_err() {
                    break;
                }
            }
            // No bytes mean the end of the connection, to which the job answers by closing its end.
            drop(conn.query_drop(format!("{send} x''")).await);
        };
        tokio::join!(to_source, to_job);
    } else {
        drop(conn.query_drop(format!("{send} x''")).await);
    }
    drop(conn.disconnect().await);
    Ok(())
}
