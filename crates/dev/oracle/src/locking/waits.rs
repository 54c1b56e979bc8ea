//! Reads a server's lock waits from `performance_schema`.

use std::collections::BTreeMap;

use super::session::ScriptSession;
use crate::client::Row;

const WAITING_LOCKS: &str = "SELECT THREAD_ID, ENGINE_TRANSACTION_ID, OBJECT_NAME, INDEX_NAME, LOCK_MODE, \
                             LOCK_DATA FROM performance_schema.data_locks WHERE LOCK_STATUS = 'WAITING'";
/// This query uses transaction IDs, because MySQL attributes an implicit lock to the thread that found it.
const WAIT_EDGES: &str = "SELECT REQUESTING_ENGINE_TRANSACTION_ID, BLOCKING_ENGINE_TRANSACTION_ID \
                          FROM performance_schema.data_lock_waits";
pub(super) const OWN_THREAD: &str =
    "SELECT THREAD_ID FROM performance_schema.threads WHERE PROCESSLIST_ID = CONNECTION_ID()";

#[derive(Debug, Clone, PartialEq)]
pub(super) struct AwaitedLock {
    pub table: String,
    pub index: String,
    pub mode: String,
    pub data: String,
}

impl AwaitedLock {
    pub(super) fn is_gap(&self) -> bool {
        self.mode.contains("INSERT_INTENTION")
    }
}

#[derive(Debug, PartialEq)]
pub(super) struct WaitListing {
    /// The lock for which each step waits.
    pub locks: BTreeMap<usize, AwaitedLock>,
    /// Whether every wait has a blocker and none is part of a cycle. Otherwise the server is probably about
    /// to grant a lock or to abort a transaction.
    pub is_stable: bool,
}

/// Lists the waits of the running steps, whose thread IDs are given. Returns `None` unless all of them wait.
pub(super) async fn list_waits(
    observer: &mut ScriptSession,
    running: &BTreeMap<usize, String>,
) -> Result<Option<WaitListing>, String> {
    let rows = observer.require(WAITING_LOCKS).await?;
    let (mut locks, mut transactions) = (BTreeMap::new(), Vec::new());
    for (step, thread) in running {
        let Some(row) = rows.iter().find(|row| row[0].as_ref() == Some(thread)) else {
            return Ok(None);
        };
        let [table, index, mode, data] = [2, 3, 4, 5].map(|at| row[at].clone().unwrap_or_default());
        locks.insert(
            *step,
            AwaitedLock {
                table,
                index,
                mode,
                data,
            },
        );
        transactions.push(&row[1]);
    }
    let edges = observer.require(WAIT_EDGES).await?;
    let have_blockers = transactions
        .iter()
        .all(|id| edges.iter().any(|edge| edge[0] == **id));
    Ok(Some(WaitListing {
        locks,
        is_stable: have_blockers && !has_cycle(edges),
    }))
}

fn has_cycle(mut edges: Vec<Row>) -> bool {
    while let Some(last) = edges
        .iter()
        .position(|edge| edges.iter().all(|next| next[0] != edge[1]))
    {
        edges.swap_remove(last);
    }
    !edges.is_empty()
}
