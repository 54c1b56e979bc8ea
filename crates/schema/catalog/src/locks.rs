//! Implements cluster-wide table locks. The locks are part of the schema metadata, so each schema version
//! records their holders, and a requester can wait until every node has seen its lock.

use ilmenite_base::json_codec;
use serde::{Deserialize, Serialize};

use crate::mdl::PinOutcome;
use crate::pins::{HeldPins, Pin};
use crate::{SchemaVersion, SchemaView, TableId};

/// The table id that stands for all tables, including those created later.
pub const ALL_TABLES: TableId = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockMode {
    /// No session may write to the table.
    Read,
    /// Only the lock holder may read or write the table.
    Write,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockHolder {
    /// A DDL job, which blocks new transactions from using the table while it waits for those already using
    /// it to finish.
    Job(i64),
    /// A connection that ran LOCK TABLES or FLUSH TABLES WITH READ LOCK.
    Session(SessionId),
}

/// A cluster-wide identifier of a connection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionId {
    /// The node's id.
    pub node: String,
    pub connection_id: u64,
}

/// The ownership record of a session temporary table, which is not part of any schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemporaryTableRecord {
    pub id: TableId,
    pub session: SessionId,
    /// The job that fills the table. The table then lasts as long as that job, and not as long as `session`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<i64>,
    /// Whether the table's rows are being deleted. The table can then no longer be converted into a regular
    /// table.
    #[serde(default)]
    pub dropped: bool,
}

json_codec!(TemporaryTableRecord);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableLock {
    /// The locked table, or `ALL_TABLES`.
    pub table_id: TableId,
    pub mode: LockMode,
    /// The lock's holders. A read lock may have several, and a write lock has one.
    pub holders: Vec<LockHolder>,
    /// Whether the lock's holder has already acted on the assumption that the table has no writers. Until
    /// then, a transaction that the holder is waiting for may still write to the table, to avoid a deadlock.
    /// Afterwards none may.
    #[serde(rename = "writers_gone", default, skip_serializing_if = "std::ops::Not::not")]
    pub writers_drained: bool,
}

json_codec!(TableLock);

/// The cluster-wide read-only mode, set by the variables `read_only` and `super_read_only`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadOnly {
    #[default]
    Off,
    /// Only administrators may write.
    Users,
    Everybody,
}

json_codec!(ReadOnly);

impl TableLock {
    pub fn is_held_by_session(&self, session: &SessionId) -> bool {
        let is_it = |holder: &LockHolder| matches!(holder, LockHolder::Session(other) if other == session);
        self.holders.iter().any(is_it)
    }

    /// Returns whether this lock blocks a non-holder from writing (if `writes`) or reading the table.
    fn excludes(&self, writes: bool) -> bool {
        writes || self.mode == LockMode::Write
    }
}

/// Checks whether table locks allow a transaction to start using `table`, and returns the schema version to
/// record in its metadata lock. This is normally the newest version. It is an older one if a lock's holder is
/// already waiting for the transaction, which is then admitted to avoid a deadlock (see `before`). Returns
/// `Locked` or `Deadlocked` if a lock blocks the use.
pub(crate) fn admitted(
    session: &SessionId,
    holding: &HeldPins,
    view: &SchemaView,
    table: TableId,
    writes: bool,
) -> Result<SchemaVersion, PinOutcome> {
    let mut version = view.version();
    if view.locks().next().is_none() {
        return Ok(version);
    }
    for lock in of_table(view, table) {
        if lock.excludes(writes) && !lock.is_held_by_session(session) {
            version = version.min(before(lock, holding, view).ok_or(PinOutcome::Locked)?);
            if writes && lock.writers_drained {
                return Err(PinOutcome::Deadlocked);
            }
        }
    }
    Ok(version)
}

fn of_table(view: &SchemaView, table: TableId) -> impl Iterator<Item = &TableLock> {
    [view.lock(table), view.lock(ALL_TABLES)].into_iter().flatten()
}

/// Decides whether a transaction may use a locked table, to avoid a deadlock. It may if the lock's holder is
/// already waiting for it to release another table that the holder has locked. Returns the oldest schema
/// version at which the transaction started using such a table, or `None` if the transaction must wait.
fn before(lock: &TableLock, holding: &HeldPins, view: &SchemaView) -> Option<SchemaVersion> {
    let same_holder = |other: &TableLock| other.holders.iter().any(|h| lock.holders.contains(h));
    let waited_for = |pin: &&Pin| {
        of_table(view, pin.table.id).any(|other| other.excludes(pin.written.is_some()) && same_holder(other))
    };
    holding
        .pins
        .iter()
        .filter(waited_for)
        .map(|pin| pin.version)
        .min()
}

/// Returns whether the metadata lock `pin` blocks a DDL job that waits for all transactions to use `tables`
/// at schema version `version` or later. If the tables are read-locked, only writers block the job.
pub(crate) fn is_blocker(pin: &Pin, view: &SchemaView, tables: &[TableId], version: SchemaVersion) -> bool {
    let named = tables.contains(&pin.table.id);
    let read_locked = view
        .lock(pin.table.id)
        .is_some_and(|lock| lock.mode == LockMode::Read);
    if named && !read_locked {
        return pin.version < version;
    }
    (named || tables.contains(&ALL_TABLES)) && pin.written.is_some_and(|written| written < version)
}
