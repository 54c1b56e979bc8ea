//! Defines the *cluster version*: one number that determines which stored formats and protocols every node, worker,
//! store and standby of a cluster may use.
//!
//! A program supports every version in [`VERSIONS`], and writes only the current one's formats. It can therefore run
//! together with an older program, and be replaced by one. `ADMIN FINALIZE UPGRADE` raises the version once all
//! members support it, and older programs then refuse to start.
//!
//! The number is stored in the catalog's bootstrap row, and in the format row of each data directory. The directories
//! are raised first, so a version in the catalog implies that the store supports it.

use serde::{Deserialize, Serialize};

use crate::StandbyStatus;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterVersion {
    pub number: u32,
    /// The features that need this version, as `ADMIN SHOW UPGRADE` lists them.
    pub enables: &'static str,
}

/// The oldest version at which this program runs. Lower numbers are the formats of earlier releases, which are
/// upgraded at startup and only while no other node is running.
pub const OLDEST: ClusterVersion = ClusterVersion {
    number: 6,
    enables: "rolling upgrades",
};

pub const SHARDED_IDS: ClusterVersion = ClusterVersion {
    number: 7,
    enables: "AUTO_RANDOM and SHARD_ROW_ID_BITS; AUTO_INCREMENT from memory; BATCH and migration files; MariaDB's collations, UUID, INET4 and INET6",
};

pub const SCRIPT_JOBS: ClusterVersion = SHARDED_IDS;
pub const MARIADB_TYPES: ClusterVersion = SHARDED_IDS;

pub const SAFE_DEFAULTS: ClusterVersion = ClusterVersion {
    number: 8,
    enables: "table expressions and type changes in a time zone other than UTC; LINEAR partitioning, and MySQL's placement of rows in \
              HASH and KEY partitions; validating the foreign keys of recovered and restored tables; erasing values from \
              row keys; parallel backfills; TTL; BACKUP, RESTORE and EXPORT as jobs; backup format 6",
};

pub const ROW_EXPIRY: ClusterVersion = SAFE_DEFAULTS;
pub const REGISTERED_JOBS: ClusterVersion = SAFE_DEFAULTS;

/// All versions at which this program runs, in order and without gaps.
pub const VERSIONS: &[ClusterVersion] = &[OLDEST, SHARDED_IDS, SAFE_DEFAULTS];

/// Returns the number of the newest version that this program supports.
pub fn newest() -> u32 {
    let newest = VERSIONS[VERSIONS.len() - 1].number;
    fail::fail_point!("store::newest_version::before", |_| newest - 1);
    newest
}

/// The versions of a store that has a data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreVersions {
    /// The cluster version of the data directory.
    pub current: u32,
    /// The newest cluster version that the store's program supports.
    pub newest: u32,
    pub standbys: Vec<StandbyStatus>,
}

/// The required age of a store's knowledge about its standbys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StandbyReports {
    /// The reports that the store reads every few seconds.
    Cached,
    /// The reports that are in the log archive now.
    Latest,
}

#[cfg(test)]
#[test]
fn versions_are_consecutive() {
    let numbers = Vec::from_iter(VERSIONS.iter().map(|version| version.number));
    assert_eq!(numbers, Vec::from_iter(OLDEST.number..=newest()));
}
