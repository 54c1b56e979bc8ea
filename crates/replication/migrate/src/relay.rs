//! Carries a job's connections to the source through the client that started it.
//!
//! A relay serves a source that only the client's machine can reach, and an account that may not make the
//! server open connections. The job connects to the relay's port as if it were the source. The client
//! collects the job's bytes with one statement, and delivers the source's bytes with another.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ilmenite_base::rng;
use ilmenite_error::{Error, Result};
use ilmenite_parser::RelayStatement;
use ilmenite_session::rowset::{RowSet, text_column, uint_column};
use ilmenite_session::{NodeServices, SessionContext};
use ilmenite_types::{Collation, Datum};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, lookup_host};
use tokio::sync::{Mutex as AsyncMutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::job::refused;

/// The time for which a statement waits for bytes from the job. It is below the default threshold of the
/// slow query log.
const RECEIVE_WAIT: Duration = Duration::from_millis(200);
/// A relay closes if its client has not polled it with `ADMIN RELAY MIGRATION` for this long.
const IDLE_LIMIT: Duration = Duration::from_secs(30);
const MAX_RELAYS_PER_ACCOUNT: usize = 32;
const MAX_CONNECTIONS: usize = 300;
const QUEUED_CHUNKS: usize = 64;
const CHUNK_BYTES: usize = 16 << 10;

/// A connection's number, and bytes for the source. No bytes announce the connection, and `None` ends it.
type Chunk = (u64, Option<Vec<u8>>);

struct Relay {
    account: String,
    address: SocketAddr,
    outgoing: AsyncMutex<mpsc::Receiver<Chunk>>,
    connections: Mutex<HashMap<u64, Arc<AsyncMutex<OwnedWriteHalf>>>>,
    /// The time at which the relay closes, unless its client asks for bytes again.
    deadline: Mutex<Instant>,
}

/// The relays of this process, by their random tokens.
static RELAYS: LazyLock<Mutex<HashMap<String, Arc<Relay>>>> = LazyLock::new(Mutex::default);

fn find(ctx: &SessionContext, token: &str) -> Result<Arc<Relay>> {
    let relay = RELAYS.lock().get(token).cloned();
    let relay = relay.filter(|relay| relay.account == ctx.users.account);
    relay.ok_or_else(|| refused("the relay has been closed, or is on another node"))
}

/// Returns the address at which a job reaches the source through the relay.
pub(crate) fn address(ctx: &SessionContext, token: &str) -> Result<SocketAddr> {
    Ok(find(ctx, token)?.address)
}

fn failed(error: std::io::Error) -> Error {
    refused(format!("the relay to the migration's client failed: {error}"))
}

pub(crate) async fn execute(ctx: &SessionContext, statement: &RelayStatement) -> Result<RowSet> {
    let mut bytes = text_column("BYTES", 65535);
    bytes.field_type.collation = Collation::BINARY;
    let mut rows = RowSet::new(vec![uint_column("CONNECTION"), bytes]);
    match statement {
        RelayStatement::Open => {
            rows = RowSet::new(vec![text_column("TOKEN", 32)]);
            rows.rows.push(vec![Datum::text(open(ctx).await?)]);
        }
        RelayStatement::Receive(token) => {
            let (relay, mut chunks) = (find(ctx, token)?, Vec::new());
            *relay.deadline.lock() = Instant::now() + IDLE_LIMIT;
            let mut outgoing = relay.outgoing.lock().await;
            drop(tokio::time::timeout(RECEIVE_WAIT, outgoing.recv_many(&mut chunks, QUEUED_CHUNKS)).await);
            for (number, bytes) in chunks {
                let bytes = bytes.map_or(Datum::Null, |bytes| Datum::Bytes(bytes.into()));
                rows.rows.push(vec![Datum::UInt(number), bytes]);
            }
        }
        RelayStatement::Send(token, number, bytes) => {
            let connection = find(ctx, token)?.connections.lock().get(number).cloned();
            let connection = connection.ok_or_else(|| refused("the relayed connection has been closed"))?;
            let mut connection = connection.lock().await;
            match bytes.is_empty() {
                true => connection.shutdown().await.map_err(failed)?,
                false => connection.write_all(bytes).await.map_err(failed)?,
            }
        }
    }
    Ok(rows)
}

async fn open(ctx: &SessionContext) -> Result<String> {
    // In a cluster, the job may run on another node.
    let listener = match ctx.engine.store.exclusive() {
        true => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await,
        false => {
            let own = ctx.engine.catalog.node_info().address;
            TcpListener::bind(format!(
                "{}:0",
                own.rsplit_once(':').map_or("localhost", |it| it.0)
            ))
            .await
        }
    };
    let listener = listener.map_err(failed)?;
    let (sender, receiver) = mpsc::channel(QUEUED_CHUNKS);
    let relay = Arc::new(Relay {
        account: ctx.users.account.clone(),
        address: listener.local_addr().map_err(failed)?,
        outgoing: AsyncMutex::new(receiver),
        connections: Mutex::default(),
        deadline: Mutex::new(Instant::now() + IDLE_LIMIT),
    });
    let (token, mut relays) = (rng::hex_id(), RELAYS.lock());
    if relays
        .values()
        .filter(|other| other.account == relay.account)
        .count()
        >= MAX_RELAYS_PER_ACCOUNT
    {
        return Err(refused(
            "the account has too many open relays; try again in a minute",
        ));
    }
    relays.insert(token.clone(), relay.clone());
    let (services, key) = (ctx.engine.clone(), token.clone());
    ctx.engine.control.spawn(async move {
        accept(&services, &relay, listener, sender).await;
        RELAYS.lock().remove(&key);
    });
    Ok(token)
}

/// Accepts the job's connections until the client is gone.
async fn accept(
    services: &NodeServices,
    relay: &Arc<Relay>,
    listener: TcpListener,
    sender: mpsc::Sender<Chunk>,
) {
    let (mut readers, mut number) = (JoinSet::new(), 0);
    loop {
        let deadline = *relay.deadline.lock();
        if deadline <= Instant::now() {
            return relay.connections.lock().clear();
        }
        let (stream, peer) = match tokio::time::timeout_at(deadline, listener.accept()).await {
            Ok(Ok(accepted)) => accepted,
            Ok(Err(_)) => {
                tokio::time::sleep(RECEIVE_WAIT).await;
                continue;
            }
            Err(_) => continue,
        };
        while readers.try_join_next().is_some() {}
        if readers.len() < MAX_CONNECTIONS && is_node(services, peer.ip()).await {
            drop(stream.set_nodelay(true));
            let (reader, writer) = stream.into_split();
            number += 1;
            relay
                .connections
                .lock()
                .insert(number, Arc::new(AsyncMutex::new(writer)));
            readers.spawn(forward(relay.clone(), number, reader, sender.clone()));
        }
    }
}

/// Returns whether a node of this cluster has the address, so that the relay is no way into the client's
/// network for other machines.
async fn is_node(services: &NodeServices, ip: IpAddr) -> bool {
    if ip.is_loopback() {
        return true;
    }
    for node in services.catalog.live_nodes().await.unwrap_or_default() {
        if let Ok(mut addresses) = lookup_host(&node.address).await
            && addresses.any(|address| address.ip() == ip)
        {
            return true;
        }
    }
    false
}

/// Queues the bytes that the job writes to one connection.
async fn forward(relay: Arc<Relay>, number: u64, mut reader: OwnedReadHalf, sender: mpsc::Sender<Chunk>) {
    let (mut buffer, mut length) = (vec![0; CHUNK_BYTES], 0);
    while sender
        .send((number, Some(buffer[..length].to_vec())))
        .await
        .is_ok()
    {
        length = reader.read(&mut buffer).await.unwrap_or(0);
        if length == 0 {
            break;
        }
    }
    relay.connections.lock().remove(&number);
    drop(sender.send((number, None)).await);
}
