//! The registry of a node's sessions, used by SHOW PROCESSLIST, SHOW STATUS and KILL.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ahash::AHashMap;
use ilmenite_base::memory::MemoryTracker;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use ilmenite_catalog::TableId;
use ilmenite_executor::{StatementContext, StopReason};

use crate::dump::{DumpSlot, RegisteredReplica};
use crate::status::StatusCounters;

/// The maximum total size of the connection attributes that are retained for one session.
const ATTRIBUTE_BYTES_MAX: usize = 2 << 10;

/// The part of a session that other sessions can inspect, interrupt or kill.
pub struct SessionEntry {
    pub id: u64,
    pub user: String,
    pub(crate) host: String,
    /// The session's memory tracker.
    pub(crate) memory: Arc<MemoryTracker>,
    /// The connection attributes from the client's handshake, as names and values.
    pub attributes: Vec<(String, String)>,
    pub counters: StatusCounters,
    pub dump: DumpSlot,
    pub awaited_table: Mutex<Option<AwaitedTable>>,
    /// Whether a job runs its statements in the session. Only the job's driver stops them for a shutdown, because any
    /// other interruption fails the job.
    pub belongs_to_job: bool,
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
    /// `Query`, `Sleep`, `Binlog Dump` or `Binlog Dump GTID`.
    pub command: Cow<'static, str>,
    pub seconds: u64,
    pub memory_bytes: u64,
    pub statement: Option<String>,
    /// The progress of the running statement. Empty while the session is idle.
    pub state: String,
    #[serde(default)]
    pub replica: Option<RegisteredReplica>,
}

/// The locked table for which a statement is waiting.
#[derive(Debug, Clone, Copy)]
pub struct AwaitedTable {
    pub table: TableId,
    pub writes: bool,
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
            attributes: Vec::new(),
            counters: StatusCounters::default(),
            awaited_table: Mutex::default(),
            dump: DumpSlot::default(),
            belongs_to_job: false,
            awaits_command: AtomicBool::new(false),
            state: Mutex::new(state),
            killed: CancellationToken::new(),
        }
    }

    /// Sets the connection attributes. As in MySQL, those beyond the size limit are replaced by the attribute
    /// `_truncated`, which holds the number of bytes lost.
    pub fn with_attributes(mut self, attributes: Vec<(String, String)>) -> Self {
        let (mut bytes, mut lost) = (0, 0);
        for (name, value) in attributes {
            // The two length prefixes are included, so that the number of empty attributes is limited too.
            let size = name.len() + value.len() + 2;
            bytes += size;
            match bytes <= ATTRIBUTE_BYTES_MAX {
                true => self.attributes.push((name, value)),
                false => lost += size,
            }
        }
        if lost > 0 {
            self.attributes.push(("_truncated".into(), lost.to_string()));
        }
        self
    }

    pub fn process(&self) -> Process {
        let (dump, replica) = (self.dump.active(), self.dump.replica());
        let state = self.state.lock();
        let (command, progress, statement) = match (dump, &state.statement) {
            (Some(dump), _) => {
                let (command, progress) = dump.description();
                (command, progress.to_owned(), None)
            }
            (None, Some(running)) => (
                "Query",
                running.progress.to_string(),
                Some(running.text.to_string()),
            ),
            (None, None) => ("Sleep", String::new(), None),
        };
        Process {
            id: self.id,
            user: self.user.clone(),
            host: self.host.clone(),
            database: state.database.clone(),
            command: command.into(),
            seconds: state.since.elapsed().as_secs(),
            memory_bytes: self.memory.used_bytes(),
            statement,
            state: progress,
            replica,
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
    /// The counts that belong to no open session: those of closed sessions, those that FLUSH STATUS took from
    /// open sessions, and those of the node itself.
    pub counters: StatusCounters,
    /// The highest number of sessions since the start or the last FLUSH STATUS.
    max_used: AtomicUsize,
    status_flushed: Mutex<Option<Instant>>,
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
        self.max_used.fetch_max(sessions.len(), Ordering::Relaxed);
        true
    }

    pub fn remove(&self, id: u64) {
        // The lock is held while the counts move, so that `totals` sees each of them exactly once.
        let mut sessions = self.sessions.lock();
        if let Some(session) = sessions.remove(&id) {
            session.counters.move_to(&self.counters);
        }
    }

    /// Returns the node's status counters, including those of all open sessions.
    pub fn totals(&self) -> StatusCounters {
        let (sessions, totals) = (self.sessions.lock(), StatusCounters::default());
        self.counters.add_to(&totals);
        for session in sessions.values() {
            session.counters.add_to(&totals);
        }
        totals
    }

    /// Runs FLUSH STATUS, which resets the counters of all sessions and leaves the totals unchanged.
    pub fn flush_status(&self) {
        let sessions = self.sessions.lock();
        for session in sessions.values() {
            session.counters.move_to(&self.counters);
        }
        self.max_used.store(sessions.len(), Ordering::Relaxed);
        *self.status_flushed.lock() = Some(Instant::now());
    }

    /// Returns the time since the last FLUSH STATUS, if there has been one.
    pub fn since_status_flush(&self) -> Option<Duration> {
        self.status_flushed.lock().map(|flushed| flushed.elapsed())
    }

    pub fn max_used(&self) -> usize {
        self.max_used.load(Ordering::Relaxed)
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
