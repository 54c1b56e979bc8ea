//! Defines the catalog's error type.

use std::sync::Arc;

use ilmenite_base::ErrorClass;
use ilmenite_store::rows::RowError;
use thiserror::Error;

#[derive(Debug, Clone, Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] ilmenite_store::Error),
    #[error(transparent)]
    Codec(#[from] ilmenite_types::Error),
    /// Stored schema metadata cannot be parsed.
    #[error("damaged schema metadata: {0}")]
    Damaged(String),
    /// The node did not renew its lease in time, so other nodes may have changed the schema without it.
    #[error("this node has lost its lease and rejects writes until it has rejoined the cluster")]
    LeaseLost,
    /// The table uses a feature that this version does not implement, or its definition is unreadable. The
    /// message is displayed after the word "Unsupported".
    #[error("use of table '{table}': {why}")]
    Unusable {
        table: String,
        why: Arc<str>,
        /// Whether the error may be transient, because the table's definition will be read again.
        passes: bool,
    },
    /// The store contains the schemas of a TiDB cluster.
    #[error(
        "this cluster belongs to a TiDB installation, and Ilmenite needs a cluster of its own; nothing was \
         written. To check TiDB's tables against their indexes without writing, run `ilmenite check --store \
         tikv://…`"
    )]
    OtherOwner,
    #[error("{0} does not exist")]
    NotFound(String),
    #[error("the table has run out of auto-increment values")]
    Exhausted,
    #[error("cancelled")]
    Cancelled,
    /// This node is no longer the DDL owner.
    #[error("this node is not the DDL owner")]
    NotOwner,
    /// The store needs a format upgrade, but running nodes of an older version would misread the upgraded
    /// data.
    #[error(
        "cannot upgrade the store from format {found} to {known} while nodes of an older version are \
         running ({nodes}); stop them, then restart this node"
    )]
    OlderNodes { found: u32, known: u32, nodes: String },
    #[error(
        "a worker cannot join this cluster, because no server has initialized it; check --store, or start \
         `ilmenite server` on the cluster first"
    )]
    NotBootstrapped,
    #[error(
        "a worker cannot join this cluster, because the store has format {found} and this version needs \
         format {known}; upgrade the servers first"
    )]
    NotUpgraded { found: u32, known: u32 },
    /// The text lists the members of the cluster that do not support the version.
    #[error("cannot finalize the upgrade to cluster version {version}; first upgrade {members}")]
    OlderMembers { version: u32, members: String },
    #[error(
        "{feature} at cluster version {found}: it needs version {needed}; upgrade every node, worker, \
         store and standby, and then run ADMIN FINALIZE UPGRADE"
    )]
    UpgradePending {
        feature: String,
        needed: u32,
        found: u32,
    },
    #[error("cannot join the cluster: it already has the maximum of {0} nodes")]
    TooManyNodes(u16),
    #[error("invariant broken: {0}")]
    Bug(String),
}

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Store(e) => e.class(),
            Error::LeaseLost | Error::Unusable { passes: true, .. } => ErrorClass::Transient,
            Error::Codec(_)
            | Error::Damaged(_)
            | Error::OtherOwner
            | Error::OlderNodes { .. }
            | Error::NotBootstrapped
            | Error::NotUpgraded { .. }
            | Error::TooManyNodes(_) => ErrorClass::Permanent,
            Error::NotFound(_)
            | Error::Exhausted
            | Error::Unusable { .. }
            | Error::OlderMembers { .. }
            | Error::UpgradePending { .. } => ErrorClass::User,
            Error::Cancelled | Error::NotOwner => ErrorClass::Cancelled,
            Error::Bug(_) => ErrorClass::Bug,
        }
    }
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl From<RowError> for Error {
    fn from(error: RowError) -> Self {
        match error {
            RowError::Store(error) => Error::Store(error),
            RowError::Damaged(row) => Error::Damaged(row),
        }
    }
}

impl From<Error> for ilmenite_error::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Store(error) => error.into(),
            Error::LeaseLost => ilmenite_error::Error::lease_lost(),
            Error::Exhausted => ilmenite_error::Error::autoinc_read_failed(),
            Error::Unusable { .. } | Error::UpgradePending { .. } => {
                ilmenite_error::Error::unsupported_ddl(error.to_string())
            }
            other => ilmenite_error::Error::other(other.class(), other.to_string()),
        }
    }
}
