//! Describes the old server that replicates from this cluster after a migration's cut-over. The description is
//! part of the binary log's record, so a schema change is ordered against the start and the end of the stream.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::TableId;

/// The properties of the old server that decide which changes it can apply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReverseStream {
    /// The databases in the old server's replication filter, as that server spells them.
    pub databases: Vec<String>,
    pub dialect: ReplicaDialect,
    pub version: (u16, u16, u16),
    /// The user names and hosts of the accounts that the old server is known to have.
    pub accounts: BTreeSet<(String, String)>,
    /// The old server's collations and functions, or `None` until the server has been reached.
    pub features: Option<ReplicaFeatures>,
    /// The tables that the old server does not store in InnoDB's DYNAMIC row format.
    pub storage: BTreeMap<TableId, ReplicaStorage>,
    /// The number of the oldest log file that the old server may still read.
    pub needed_file: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplicaDialect {
    MySql,
    MariaDb,
    Ilmenite,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaFeatures {
    /// The collations of Ilmenite that the old server lacks.
    pub missing_collations: BTreeSet<String>,
    /// The built-in functions of Ilmenite that the old server lacks, in upper case.
    pub missing_functions: BTreeSet<String>,
    pub has_case_sensitive_names: bool,
}

/// The engine or row format of a table on the old server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaStorage {
    /// InnoDB with the row format COMPACT or REDUNDANT.
    Compact,
    Memory,
    /// MyISAM, or another non-transactional engine.
    MyIsam,
}

impl ReverseStream {
    /// Returns whether the old server replicates the database.
    pub fn covers(&self, database: &str) -> bool {
        let lower = database.to_lowercase();
        self.databases.iter().any(|name| name.to_lowercase() == lower)
    }

    pub fn is_transactional(&self, table: TableId) -> bool {
        matches!(self.storage.get(&table), None | Some(ReplicaStorage::Compact))
    }

    /// Returns the message for a statement that is refused because of `problem`.
    pub fn refusal(problem: &str) -> String {
        format!(
            "change while a migration can fall back to the old server: {problem}. To give up the fall-back \
             instead, run 'ilmenite migrate cancel'"
        )
    }
}
