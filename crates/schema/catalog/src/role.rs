//! Distinguishes SQL nodes from workers.
//!
//! A worker runs subtasks and nothing else. It may disappear at any time, so the cluster never waits for one:
//! a worker does not become the DDL owner, confirm schema versions or answer requests from other nodes. This
//! is safe for three reasons:
//!
//! - A worker runs no DML, which is the only code that must not use a table definition two versions old.
//! - A subtask gets its table definitions from its task. An import also reads the cached schema, which
//!   `Catalog::catch_up` updates first.
//! - A worker has a lease like any node, and the store refuses its fenced commits after the lease expires.

use ilmenite_store::StoreRef;
use ilmenite_store::cluster_version::OLDEST;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::format;
use crate::meta::owner_marks;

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

/// Checks that a SQL node has initialized the store, at a version that this program supports. A worker neither initializes nor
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
    let found = format::known_at(store, ts).await?.0.version;
    match found < OLDEST.number {
        true => Err(Error::NotUpgraded {
            found,
            known: OLDEST.number,
        }),
        false => Ok(()),
    }
}
