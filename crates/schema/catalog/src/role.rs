//! Distinguishes SQL nodes from workers, and chooses the nodes that run a task.
//!
//! A worker runs subtasks and nothing else. It may disappear at any time, so the cluster never waits for one:
//! a worker does not become the DDL owner, confirm schema versions or answer requests from other nodes. This
//! is safe for three reasons:
//!
//! - A worker runs no DML, which is the only code that must not use a table definition two versions old.
//! - A subtask gets its table definitions from its task. An import also reads the cached schema, which
//!   [`Catalog::catch_up`] updates first.
//! - A worker has a lease like any node, and the store refuses its fenced commits after the lease expires.

use ilmenite_store::StoreRef;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::meta::owner_marks;
use crate::{Catalog, format};

/// The function of a node in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    /// The node serves clients, may become the DDL owner, and runs subtasks.
    #[default]
    Sql,
    /// The node only runs subtasks.
    Worker,
}

impl NodeRole {
    pub fn as_str(self) -> &'static str {
        match self {
            NodeRole::Sql => "sql",
            NodeRole::Worker => "worker",
        }
    }
}

/// Checks that a SQL node of this version has initialized the store. A worker neither initializes nor
/// upgrades a store, because an autoscaler may start it with a wrong address or a newer version.
pub(crate) async fn check_store_for_worker(store: &StoreRef) -> Result<()> {
    let ts = store.timestamp().await?;
    let marks = store.batch_get(&owner_marks(), ts).await?;
    if marks[0].is_none() {
        return Err(match marks.iter().any(Option::is_some) {
            true => Error::OtherOwner,
            false => Error::NotBootstrapped,
        });
    }
    let known = format::newest(format::UPGRADES);
    let found = format::known_at(store, ts, known).await?.0.version;
    match found < known {
        true => Err(Error::NotUpgraded { found, known }),
        false => Ok(()),
    }
}

impl Catalog {
    pub fn role(&self) -> NodeRole {
        self.config.role
    }

    /// Prepares a worker for running a subtask: waits until the worker has started, and loads the newest
    /// schema version. The DDL owner did not wait for workers when it changed the schema for the subtask's
    /// job. On a SQL node, the call returns immediately.
    pub async fn catch_up(&self) -> Result<()> {
        if self.role() == NodeRole::Sql {
            return Ok(());
        }
        let mut is_starting = self.is_starting.subscribe();
        // The wait cannot fail, because `self` holds the sender.
        let _ = is_starting.wait_for(|is_starting| !is_starting).await;
        self.refresh().await
    }

    /// Makes `catch_up` wait while `is_starting` is true. A worker claims subtasks as soon as it has joined,
    /// but they must not run before the process has applied the global variables and can reach other nodes.
    pub fn set_starting(&self, is_starting: bool) {
        self.is_starting.send_replace(is_starting);
    }

    /// Returns the service scope of the nodes that run the tasks submitted on this node. An empty scope means
    /// all nodes.
    pub fn task_scope(&self) -> String {
        let chosen = self.task_scope.lock().clone();
        match chosen.is_empty() {
            true => self.service_scope(),
            false => chosen,
        }
    }

    /// Sets the result of `task_scope`. With an empty `scope`, tasks use this node's own service scope.
    pub fn set_task_scope(&self, scope: &str) {
        scope.clone_into(&mut self.task_scope.lock());
    }
}
