//! Detects clients that disconnect while their statement is running. One task polls the sockets of all busy
//! clients, because a CPU-bound statement cannot watch its own socket.

use std::collections::HashMap;
use std::mem::MaybeUninit;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ilmenite_session::NodeServices;
use parking_lot::Mutex;
use socket2::Socket;
use tokio_util::sync::CancellationToken;

/// The interval between checks for disconnected clients.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct DisconnectMonitor {
    known: Mutex<HashMap<u64, Weak<MonitoredClient>>>,
}

pub(crate) struct MonitoredClient {
    /// A non-blocking duplicate of the connection's socket.
    socket: Arc<Socket>,
    /// Whether the client has a statement running.
    busy: AtomicBool,
}

/// A guard that marks a client as running a statement until it is dropped.
pub(crate) struct BusyClientGuard<'a>(&'a MonitoredClient);

impl MonitoredClient {
    pub(crate) fn busy(&self) -> BusyClientGuard<'_> {
        self.busy.store(true, Ordering::Release);
        BusyClientGuard(self)
    }

    fn has_gone(&self) -> bool {
        match self.socket.peek(&mut [MaybeUninit::uninit()]) {
            Ok(n) => n == 0,
            // `WouldBlock` means that the client is still connected and waiting for its result.
            Err(e) => e.kind() != std::io::ErrorKind::WouldBlock,
        }
    }
}

impl Drop for BusyClientGuard<'_> {
    fn drop(&mut self) {
        self.0.busy.store(false, Ordering::Release);
    }
}

impl DisconnectMonitor {
    pub(crate) fn add(&self, id: u64, socket: Arc<Socket>) -> Arc<MonitoredClient> {
        let client = Arc::new(MonitoredClient {
            socket,
            busy: AtomicBool::new(false),
        });
        self.known.lock().insert(id, Arc::downgrade(&client));
        client
    }

    /// Interrupts the statements of disconnected clients. Runs until the server stops.
    pub(crate) async fn watch(self: Arc<Self>, engine: Arc<NodeServices>, stop: CancellationToken) {
        while stop
            .run_until_cancelled(tokio::time::sleep(POLL_INTERVAL))
            .await
            .is_some()
        {
            let mut busy = Vec::new();
            self.known.lock().retain(|id, client| {
                let client = client.upgrade();
                let computing = client.clone().filter(|c| c.busy.load(Ordering::Acquire));
                busy.extend(computing.map(|client| (*id, client)));
                client.is_some()
            });
            for (id, client) in busy {
                if client.has_gone() {
                    engine.client_gone(id);
                }
            }
        }
    }
}
