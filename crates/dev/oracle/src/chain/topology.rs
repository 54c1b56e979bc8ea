//! Starts, connects, kills and drains the servers of a replication chain.

use std::path::Path;
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row as DriverRow};

use super::ChainSettings;
use crate::client::{Client, Outcome, Row, ServerEndpoint};
use crate::generator::Dialect;
use crate::server::{PeerMode, Server, StoreKind};

/// The time that a server may take to restart, or the chain to drain. It only guards against a hang.
pub(super) const PATIENCE: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(200);
/// The errors of a server that is starting or of a statement that was interrupted by a restart.
const TRANSIENT: [u16; 4] = [1053, 1205, 1213, 1317];
const LOG_LINES: usize = 40;

#[derive(Clone)]
pub(super) struct Endpoints {
    pub source: ServerEndpoint,
    /// The source's dialect.
    pub dialect: Dialect,
    /// The node that the replica at the end of the chain reads from.
    pub middle: ServerEndpoint,
    pub replica: ServerEndpoint,
}

pub(super) struct Topology {
    pub endpoints: Endpoints,
    /// The source, the nodes in the middle, and the replica.
    servers: Vec<Server>,
    /// The `ilmenite store` process of the nodes in the middle, which stops when it is dropped.
    _store: Vec<Server>,
}

impl Topology {
    pub(super) async fn start(settings: &ChainSettings) -> Result<Topology, String> {
        let program = &settings.server;
        let end = async |peer: Option<&Path>| match peer {
            Some(_) => Server::peer_with(peer, PeerMode::Replicating).await,
            None => Ok((Server::with_binary_log(program, None).await?, Dialect::Ilmenite)),
        };
        let ((source, dialect), (replica, _)) =
            tokio::try_join!(end(settings.source.as_deref()), end(settings.replica.as_deref()))?;
        let (store, url) = match &settings.store {
            StoreKind::Embedded => (Vec::new(), None),
            StoreKind::Cluster(url) => (Vec::new(), Some(url.clone())),
            StoreKind::Process => {
                let store = Server::cluster(program, 0).await?;
                let url = format!("tikv://127.0.0.1:{}", store[0].place.port()?);
                (store, Some(url))
            }
        };
        let mut servers = vec![source];
        for _ in 0..if url.is_some() { 2 } else { 1 } {
            servers.push(Server::with_binary_log(program, url.as_deref()).await?);
        }
        let endpoints = Endpoints {
            source: servers[0].place.clone(),
            dialect,
            middle: servers[servers.len() - 1].place.clone(),
            replica: replica.place.clone(),
        };
        servers.push(replica);
        follow(&endpoints.middle, &endpoints.source).await?;
        follow(&endpoints.replica, &endpoints.middle).await?;
        let marker = "CREATE TABLE chain.marker (id int PRIMARY KEY, version bigint)";
        for sql in [
            "CREATE DATABASE chain",
            marker,
            "INSERT INTO chain.marker VALUES (1, 0)",
        ] {
            rows(&endpoints.source, sql).await?;
        }
        Ok(Topology {
            endpoints,
            servers,
            _store: store,
        })
    }

    /// Kills and restarts the server whose turn it is.
    pub(super) async fn kill(&mut self, turn: usize) -> Result<(), String> {
        let count = self.servers.len();
        self.servers[turn % count].restart_in_place().await
    }

    /// Returns the last lines of each server's log.
    pub(super) fn log_tails(&self) -> String {
        let tail = |server: &Server| {
            let log = server.log();
            let lines: Vec<&str> = log.lines().collect();
            let lines = &lines[lines.len().saturating_sub(LOG_LINES)..];
            format!("--- the log of {:?}\n{}\n", server.place, lines.join("\n"))
        };
        self.servers.iter().map(tail).collect()
    }
}

impl Endpoints {
    /// Waits until everything that the source has committed has reached the end of the chain.
    pub(super) async fn drain(&self) -> Result<(), String> {
        const VERSION: &str = "SELECT version FROM chain.marker";
        rows(&self.source, "UPDATE chain.marker SET version = version + 1").await?;
        let wanted = rows(&self.source, VERSION).await?;
        let deadline = Instant::now() + PATIENCE;
        let mut replica = Client::new(self.replica.clone());
        while !matches!(replica.run(VERSION).await, Outcome::Rows(found) if found == wanted) {
            let mut errors = Vec::new();
            for (name, place) in [("Ilmenite", &self.middle), ("the replica", &self.replica)] {
                // A server that does not answer is restarting.
                if let Ok(Some((has_stopped, error))) = last_error(place).await {
                    if has_stopped {
                        return Err(format!("{name} has stopped: {error}"));
                    }
                    errors.push(format!("{name}: {error}"));
                }
            }
            if Instant::now() > deadline {
                return Err(format!("the chain did not catch up; last errors: {errors:?}"));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }
}

async fn follow(replica: &ServerEndpoint, source: &ServerEndpoint) -> Result<(), String> {
    let change = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {}, SOURCE_USER = 'root', \
         SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 86400",
        source.port()?
    );
    rows(replica, &change).await?;
    rows(replica, "START REPLICA").await.map(drop)
}

/// Returns whether an error has stopped the replica, and the error. Returns `None` if there is no error.
async fn last_error(place: &ServerEndpoint) -> Result<Option<(bool, String)>, mysql_async::Error> {
    let mut conn = Conn::new(place.options()).await?;
    let row: Option<DriverRow> = conn.query_first("SHOW REPLICA STATUS").await?;
    conn.disconnect().await?;
    let column = |name: String| row.as_ref()?.get_opt::<String, _>(name.as_str())?.ok();
    Ok(["SQL", "IO"].into_iter().find_map(|thread| {
        let error = column(format!("Last_{thread}_Error")).filter(|error| !error.is_empty())?;
        Some((column(format!("Replica_{thread}_Running"))? == "No", error))
    }))
}

/// Runs a statement that must succeed and can be repeated. Retries while the server restarts.
pub(super) async fn rows(place: &ServerEndpoint, sql: &str) -> Result<Vec<Row>, String> {
    let mut client = Client::new(place.clone()).with_patience(PATIENCE);
    client.greet(vec!["SET NAMES utf8mb4, time_zone = '+00:00'".into()]);
    let deadline = Instant::now() + PATIENCE;
    loop {
        let problem = match client.run(sql).await {
            Outcome::Rows(rows) => return Ok(rows),
            Outcome::Done { .. } => return Ok(Vec::new()),
            Outcome::Error { code, text } if !TRANSIENT.contains(&code) => {
                return Err(format!("{sql} on {place:?}: {code} {text}"));
            }
            Outcome::Error { text, .. } | Outcome::Broken(text) => text,
        };
        if Instant::now() > deadline {
            return Err(format!("{sql} on {place:?}: {problem}"));
        }
        tokio::time::sleep(POLL).await;
    }
}
