//! Records which connections are reading the binary log, for the process list and SHOW REPLICAS, and so that
//! a replica's new connection can end its previous one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

/// The identity of a client that reads the binary log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DumpClient {
    pub server_id: u32,
    /// The value of `@replica_uuid`, or an empty string if the client has not set it.
    pub uuid: String,
}

impl DumpClient {
    /// Returns whether both identities belong to one replica. As in MySQL, the UUID decides if there is one,
    /// and any number of clients may use server ID 0.
    fn is_same(&self, other: &DumpClient) -> bool {
        self.uuid == other.uuid
            && (!self.uuid.is_empty() || (self.server_id != 0 && self.server_id == other.server_id))
    }
}

/// A replica's description of itself in `COM_REGISTER_SLAVE`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RegisteredReplica {
    pub client: DumpClient,
    pub host: String,
    pub port: u16,
}

/// A running dump.
pub struct ActiveDump {
    client: DumpClient,
    by_gtid: bool,
    is_waiting: AtomicBool,
    /// Cancelled when the same replica starts another dump.
    pub superseded: CancellationToken,
}

impl ActiveDump {
    /// Records whether the dump has reached the end of the log.
    pub fn set_waiting(&self, is_waiting: bool) {
        self.is_waiting.store(is_waiting, Ordering::Relaxed);
    }

    /// Returns the command and the state for the process list. Monitoring tools match MySQL's wording.
    pub(crate) fn description(&self) -> (&'static str, &'static str) {
        let command = match self.by_gtid {
            true => "Binlog Dump GTID",
            false => "Binlog Dump",
        };
        let state = match self.is_waiting.load(Ordering::Relaxed) {
            true => "Source has sent all binlog to replica; waiting for more updates",
            false => "Sending binlog event to replica",
        };
        (command, state)
    }
}

/// The replication state of one connection.
#[derive(Default)]
pub struct DumpSlot {
    replica: Mutex<Option<RegisteredReplica>>,
    active: Mutex<Weak<ActiveDump>>,
}

impl DumpSlot {
    pub fn register(&self, replica: RegisteredReplica) {
        *self.replica.lock() = Some(replica);
    }

    pub(crate) fn replica(&self) -> Option<RegisteredReplica> {
        self.replica.lock().clone()
    }

    /// Marks the connection as dumping until the result is dropped.
    pub fn begin(&self, client: DumpClient, by_gtid: bool) -> Arc<ActiveDump> {
        let dump = Arc::new(ActiveDump {
            client,
            by_gtid,
            is_waiting: AtomicBool::new(false),
            superseded: CancellationToken::new(),
        });
        *self.active.lock() = Arc::downgrade(&dump);
        dump
    }

    pub(crate) fn active(&self) -> Option<Arc<ActiveDump>> {
        self.active.lock().upgrade()
    }

    /// Ends the connection's dump if it belongs to `client`.
    pub(crate) fn supersede(&self, client: &DumpClient) {
        if let Some(dump) = self.active().filter(|dump| dump.client.is_same(client)) {
            dump.superseded.cancel();
        }
    }
}
