//! Locks of whole tables, over all nodes. They are rows of the schema, so that each version says who holds what, and
//! whoever wants one knows when everybody has heard of it.

use serde::{Deserialize, Serialize};

use crate::mdl::Pinned;
use crate::pins::{Holding, Pin};
use crate::{SchemaVersion, SchemaView, TableId};

/// Stands for every table there is, or will be.
pub const ALL_TABLES: TableId = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockMode {
    /// Nobody writes.
    Read,
    /// Only the holder uses the table.
    Write,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockHolder {
    /// A schema change, while it waits for whoever uses the table already.
    Job(i64),
    /// LOCK TABLES, or FLUSH TABLES WITH READ LOCK, of a connection.
    Session(SessionId),
}

/// A connection, among those of all nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionId {
    /// The node's id.
    pub node: String,
    pub connection_id: u64,
}

/// Whose a table is that no schema knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateTable {
    pub id: TableId,
    pub session: SessionId,
    /// Its rows are being removed: it can become nothing else any more.
    #[serde(default)]
    pub dropped: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableLock {
    /// May be `ALL_TABLES`.
    pub table_id: TableId,
    pub mode: LockMode,
    /// Several may hold it to read, one to write.
    pub holders: Vec<LockHolder>,
    /// Its holder has worked on the table as one that nobody writes to: it gives way to no writer any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub writers_gone: bool,
}

/// Who may write, on all nodes: the variables `read_only` and `super_read_only`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadOnly {
    #[default]
    Off,
    /// Only administrators write.
    Users,
    Everybody,
}

impl TableLock {
    pub fn is_held_by_session(&self, session: &SessionId) -> bool {
        let is_it = |holder: &LockHolder| matches!(holder, LockHolder::Session(other) if other == session);
        self.holders.iter().any(is_it)
    }

    /// Is whoever does not hold it kept from such a use?
    fn excludes(&self, writes: bool) -> bool {
        writes || self.mode == LockMode::Write
    }
}

/// The version by which a use of a table counts that begins now: the newest, but for a lock that gives way. Else what is
/// in the way.
pub(crate) fn admitted(
    session: &SessionId,
    holding: &Holding,
    view: &SchemaView,
    table: TableId,
    writes: bool,
) -> Result<SchemaVersion, Pinned> {
    let mut version = view.version();
    if view.locks().next().is_none() {
        return Ok(version);
    }
    for lock in of_table(view, table) {
        if lock.excludes(writes) && !lock.is_held_by_session(session) {
            version = version.min(before(lock, holding, view).ok_or(Pinned::Locked)?);
            if writes && lock.writers_gone {
                return Err(Pinned::Deadlocked);
            }
        }
    }
    Ok(version)
}

fn of_table(view: &SchemaView, table: TableId) -> impl Iterator<Item = &TableLock> {
    [view.lock(table), view.lock(ALL_TABLES)].into_iter().flatten()
}

/// A lock that is not granted yet gives way to a transaction that its holder waits for in any case, since it uses another
/// table that the same holder locks: would the one wait for the other in turn, neither came to an end.
fn before(lock: &TableLock, holding: &Holding, view: &SchemaView) -> Option<SchemaVersion> {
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

/// Does a use of a table hold up whoever waits for `tables` at `version`? Where these are locked to be read, only to write
/// them does.
pub(crate) fn is_in_the_way(
    pin: &Pin,
    view: &SchemaView,
    tables: &[TableId],
    version: SchemaVersion,
) -> bool {
    let named = tables.contains(&pin.table.id);
    let read_locked = view
        .lock(pin.table.id)
        .is_some_and(|lock| lock.mode == LockMode::Read);
    if named && !read_locked {
        return pin.version < version;
    }
    (named || tables.contains(&ALL_TABLES)) && pin.written.is_some_and(|written| written < version)
}
