//! Compares Ilmenite's row locks with InnoDB's.
//!
//! An *interleaving* ([`case`]) is a list of statements that several sessions issue in a fixed order.
//!
//! 1. [`script`] and [`json_cases`] read interleavings from files. [`generator`] derives them from a seed, on
//!    the tables of [`schema`].
//! 2. [`runner`] runs one on a server, and produces a [`trace`]. It uses [`session`] for statements,
//!    [`waits`] to detect lock waits, and [`database`] to reset the tables.
//! 3. [`scripted`] compares a trace with recorded expectations. [`random`] compares it with MySQL's trace:
//!    [`divergence`] assigns a [`verdict`] to the first difference, with the help of [`lock_model`].
//! 4. If a difference is permitted, [`serial`] checks that the outcome equals a serial execution.
//!
//! [`workloads`] runs application patterns concurrently instead, and checks their invariants.

mod case;
mod database;
mod divergence;
mod generator;
mod json_cases;
mod lock_model;
mod random;
mod runner;
mod schema;
mod script;
mod scripted;
mod serial;
mod session;
mod trace;
mod verdict;
mod waits;
mod workloads;

use std::path::PathBuf;

use crate::client::ServerEndpoint;
use crate::server::{PeerMode, Server, StoreKind};

pub use random::random_interleavings;
pub use scripted::{record_interleavings, scripted_interleavings};
pub use workloads::lock_workloads;

/// The servers of a test of row locks.
pub struct LockingSettings {
    /// The path of the `ilmenite` binary. With `None`, MySQL takes its place, which tests the checks.
    pub server: Option<PathBuf>,
    pub store: StoreKind,
    /// The path of MySQL's `mysqld`.
    pub mysqld: Option<PathBuf>,
}

/// The running servers, which are killed on drop.
struct LockingServers {
    tested: ServerEndpoint,
    mysql: Option<ServerEndpoint>,
    /// Whether the tested server validates ranges instead of locking them.
    is_remote: bool,
    processes: Vec<Server>,
}

impl LockingServers {
    async fn start(settings: &LockingSettings) -> Result<Self, String> {
        let mut processes = Vec::new();
        if let Some(mysqld) = &settings.mysqld {
            processes.push(Server::peer_with(Some(mysqld), PeerMode::ListingLocks).await?.0);
        }
        let mysql = processes.last().map(|server| server.place.clone());
        if let Some(program) = &settings.server {
            // One node serves all sessions, because `data_lock_waits` lists only the blockers on its node.
            processes.extend(Server::start(program, &settings.store, 1).await?);
        }
        Ok(LockingServers {
            tested: processes.last().ok_or(NEEDS_MYSQL)?.place.clone(),
            mysql,
            is_remote: !matches!(settings.store, StoreKind::Embedded),
            processes,
        })
    }

    async fn restart_mysql(&mut self, settings: &LockingSettings) -> Result<(), String> {
        let mysqld = settings.mysqld.as_ref().ok_or(NEEDS_MYSQL)?;
        self.processes[0] = Server::peer_with(Some(mysqld), PeerMode::ListingLocks).await?.0;
        self.mysql = Some(self.processes[0].place.clone());
        Ok(())
    }
}

const NEEDS_MYSQL: &str = "this mode needs MySQL; specify its mysqld with --peer";
