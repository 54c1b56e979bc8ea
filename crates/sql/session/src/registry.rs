//! The registry of a node's sessions, used by SHOW PROCESSLIST and KILL.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use ahash::AHashMap;
use ilmenite_base::memory::MemoryTracker;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use ilmenite_executor::{StatementContext, StopReason};

/// The part of a session that other sessions can inspect, interrupt or kill.
pub struct SessionEntry {
    pub(crate) id: u64,
    pub user: String,
    pub(crate) host: String,
    /// The session's memory tracker.
    pub(crate) memory: Arc<MemoryTracker>,
    awaits_command: AtomicBool,
    state: Mutex<State>,
    killed: CancellationToken,
}

struct State {
    database: Option<String>,
    /// The running statement, if any.
    statement: Option<Arc<StatementContext>>,
    since: Instant,
}

/// One row of SHOW PROCESSLIST.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Process {
    pub id: u64,
    pub user: String,
    pub host: String,
    pub database: Option<String>,
    /// Either `Query` or `Sleep`.
    pub command: Cow<'static, str>,
    pub seconds: u64,
    pub memory_bytes: u64,
    pub statement: Option<String>,
    /// The progress of the running statement. Empty while the session is idle.
    pub state: String,
}

impl SessionEntry {
    pub fn new(user: String, host: String, memory: Arc<MemoryTracker>) -> Self {
        let state = State {
            database: None,
            statement: None,
            since: Instant::now(),
        };
        SessionEntry {
            id: memory.owner(),
            user,
            host,
            memory,
            awaits_command: AtomicBool::new(false),
            state: Mutex::new(state),
            killed: CancellationToken::new(),
        }
    }

    pub fn process(&self) -> Process {
        let state = self.state.lock();
        Process {
            id: self.id,
            user: self.user.clone(),
            host: self.host.clone(),
            database: state.database.clone(),
            command: if state.statement.is_some() {
                "Query".into()
            } else {
                "Sleep".into()
            },
            seconds: state.since.elapsed().as_secs(),
            memory_bytes: self.memory.used_bytes(),
            statement: state.statement.as_ref().map(|s| s.text.to_string()),
            state: state
                .statement
                .as_ref()
                .map_or_else(String::new, |s| s.progress.to_string()),
        }
    }

    pub fn statement(&self) -> Option<Arc<StatementContext>> {
        self.state.lock().statement.clone()
    }

    /// Records the start of a statement.
    pub fn begin(&self, statement: Arc<StatementContext>, database: &Option<String>) {
        let mut state = self.state.lock();
        if state.database != *database {
            state.database.clone_from(database);
        }
        state.since = statement.began();
        state.statement = Some(statement);
    }

    /// Records that the statement ended at `now`.
    pub fn end(&self, now: Instant) {
        let mut state = self.state.lock();
        state.statement = None;
        state.since = now;
    }

    /// Returns whether the session is waiting for its client to send a command.
    pub(crate) fn awaits_command(&self) -> bool {
        self.awaits_command.load(Ordering::Relaxed)
    }

    pub fn set_awaits_command(&self, awaits: bool) {
        self.awaits_command.store(awaits, Ordering::Relaxed);
    }

    /// Interrupts the running statement, if any.
    pub(crate) fn stop_statement(&self, reason: StopReason) {
        if let Some(statement) = &self.state.lock().statement {
            statement.stop(reason);
        }
    }

    /// Interrupts the running statement and closes the connection, as KILL does.
    pub fn kill(&self) {
        self.killed.cancel();
        self.stop_statement(StopReason::Killed);
    }

    pub fn killed(&self) -> CancellationToken {
        self.killed.clone()
    }
}

#[derive(Default)]
pub struct Registry {
    sessions: Mutex<AHashMap<u64, Arc<SessionEntry>>>,
}

impl Registry {
    /// Registers a session. Returns `false` if its user already has `max_of_user` sessions; 0 means
    /// unlimited.
    pub fn insert(&self, entry: Arc<SessionEntry>, max_of_user: u64) -> bool {
        let mut sessions = self.sessions.lock();
        if max_of_user > 0 {
            let of_user = sessions.values().filter(|other| other.user == entry.user);
            if of_user.count() as u64 >= max_of_user {
                return false;
            }
        }
        sessions.insert(entry.id, entry);
        true
    }

    pub fn remove(&self, id: u64) {
        self.sessions.lock().remove(&id);
    }

    pub fn get(&self, id: u64) -> Option<Arc<SessionEntry>> {
        self.sessions.lock().get(&id).cloned()
    }

    /// Returns all sessions, ordered by connection ID.
    pub fn all(&self) -> Vec<Arc<SessionEntry>> {
        let mut all: Vec<_> = self.sessions.lock().values().cloned().collect();
        all.sort_by_key(|s| s.id);
        all
    }

    pub fn count(&self) -> usize {
        self.sessions.lock().len()
    }
}
