//! Reports and raises the [cluster version](ilmenite_store::cluster_version).
//!
//! `Catalog::finalize_upgrade` works in these steps, and can be repeated after a failure in any of them:
//!
//! 1. It announces the new version in the row `i/finalizing`.
//! 2. It checks that all live nodes, the store and its standbys support that version.
//! 3. It raises the version of the store, whose log carries it to the standbys.
//! 4. It raises the version in the bootstrap row, provided that the announcement is still there.
//!
//! An older node may join meanwhile. It first writes its registry row, then deletes the announcement, and then reads
//! the bootstrap row (`admit_own_version`). So either step 2 finds the node, or step 4 fails, or the node finds the new
//! version and stops. Joining nodes write no common key, because hundreds of workers can start concurrently.

use bytes::Bytes;
use ilmenite_store::cluster_version::{self, ClusterVersion, StandbyReports, VERSIONS};
use ilmenite_store::format::Format;
use ilmenite_store::rows::{ConditionalWrite, ConditionalWriteOutcome};
use ilmenite_store::{CommitOptions, Error as StoreError, Precondition, StandbyState};

use crate::error::{Error, Result};
use crate::{Catalog, NodeRole, format, keys};

/// The maximum number of members that a message names.
const LISTED_MEMBERS: usize = 10;
/// The number of attempts to finalize an upgrade while other nodes join or do the same.
const ATTEMPTS: u32 = 5;

/// A process that reads or writes the cluster's data.
#[derive(Debug, Clone)]
struct Member {
    description: String,
    newest_version: u32,
}

#[derive(Debug, Clone)]
pub struct UpgradeStatus {
    /// The cluster version, which determines the available features.
    pub version: u32,
    /// The newest version that any member supports.
    pub target: u32,
    /// The lower of `version` and the version of the store's data directory.
    lowest: u32,
    members: Vec<Member>,
    has_standby: bool,
}

impl UpgradeStatus {
    pub fn is_pending(&self) -> bool {
        self.lowest < self.target
    }

    /// Lists the members that do not support the target version, if there are any.
    pub fn older_members(&self) -> Option<String> {
        let older = self
            .members
            .iter()
            .filter(|member| member.newest_version < self.target);
        let mut listed = Vec::from_iter(older.map(|member| member.description.as_str()));
        listed.sort_unstable();
        let rest = listed.split_off(listed.len().min(LISTED_MEMBERS)).len();
        let listed = (!listed.is_empty()).then(|| listed.join(", "))?;
        Some(if rest == 0 {
            listed
        } else {
            format!("{listed} and {rest} more")
        })
    }

    /// Lists the features that finalizing enables, as far as this program knows them.
    pub fn pending_features(&self) -> Option<String> {
        let pending = self.version + 1..=cluster_version::newest();
        let versions = VERSIONS
            .iter()
            .filter(|version| pending.contains(&version.number));
        let features = Vec::from_iter(versions.map(|version| version.enables));
        (!features.is_empty()).then(|| features.join("; "))
    }
}

/// Returns a write that deletes the announcement, and that commits only if it is still `announcement`.
fn withdrawal(announcement: Bytes) -> ConditionalWrite {
    let mut write = ConditionalWrite::default();
    write.require(Precondition {
        key: keys::FINALIZING.into(),
        value: Some(announcement),
    });
    write.delete(keys::FINALIZING.into());
    write
}

impl Catalog {
    /// Fails with `UpgradePending` if the cluster version is below `needed`, which `feature` requires.
    pub async fn require_version(&self, needed: ClusterVersion, feature: &str) -> Result<()> {
        let found = self.stored_format().await?.0.version;
        if found >= needed.number {
            return Ok(());
        }
        Err(Error::UpgradePending {
            feature: feature.to_owned(),
            needed: needed.number,
            found,
        })
    }

    pub async fn has_version(&self, needed: ClusterVersion) -> Result<bool> {
        Ok(self.stored_format().await?.0.version >= needed.number)
    }

    async fn stored_format(&self) -> Result<(Format, Bytes)> {
        format::known_at(&self.store, self.store.timestamp().await?).await
    }

    pub async fn upgrade_status(&self, reports: StandbyReports) -> Result<UpgradeStatus> {
        let version = self.stored_format().await?.0.version;
        let (store, mut members) = (self.store.cluster_versions(reports).await?, Vec::new());
        let mut add = |description, newest_version| {
            members.push(Member {
                description,
                newest_version,
            })
        };
        for node in self.live_nodes().await? {
            let kind = match node.role {
                NodeRole::Sql => "node",
                NodeRole::Worker => "worker",
            };
            add(format!("{kind} {}", node.address), node.newest_version);
        }
        if let Some(store) = store.as_ref().filter(|_| !self.store.exclusive()) {
            add("the store".into(), store.newest);
        }
        for standby in store.iter().flat_map(|store| &store.standbys) {
            let description = match standby.state {
                StandbyState::Missing => format!(
                    "standby {} (missing; if it is retired, delete standbys/{} from the log archive)",
                    standby.name, standby.id
                ),
                _ => format!("standby {}", standby.name),
            };
            add(description, standby.newest_version);
        }
        let supported = members.iter().map(|member| member.newest_version);
        Ok(UpgradeStatus {
            version,
            target: supported.fold(self.config.newest_version, u32::max),
            lowest: store.as_ref().map_or(version, |store| store.current.min(version)),
            has_standby: store.is_some_and(|store| !store.standbys.is_empty()),
            members,
        })
    }

    /// Raises the cluster version to the newest one that any member supports, and returns the new status. Fails with
    /// `OlderMembers`, and raises nothing, unless all members support that version.
    pub async fn finalize_upgrade(&self) -> Result<UpgradeStatus> {
        for _ in 0..ATTEMPTS {
            let status = self.upgrade_status(StandbyReports::Latest).await?;
            if !status.is_pending() {
                return Ok(status);
            }
            check_members(&status)?;
            let attempt = async {
                self.raise_version(status.target, self.announce_version(status.target).await?)
                    .await
            };
            match attempt.await {
                Err(Error::Store(StoreError::WriteConflict { .. })) => {}
                attempt => attempt?,
            }
        }
        let reason = "cannot finalize the upgrade, because the cluster's members keep changing; try again";
        Err(StoreError::Unavailable(reason.into()).into())
    }

    /// Announces the version, checks the members, and returns the announcement. A refusal leaves it behind, where it
    /// has no effect.
    pub(crate) async fn announce_version(&self, version: u32) -> Result<Bytes> {
        // The id distinguishes concurrent announcements.
        let program = ilmenite_base::rng::hex_id();
        let (announcement, mut write) = (Format { version, program }.encode(), ConditionalWrite::default());
        write.put(keys::FINALIZING.into(), announcement.clone());
        let _unconditional = write.commit(&self.store, self.commit_options()?).await?;
        check_members(&self.upgrade_status(StandbyReports::Latest).await?)?;
        Ok(announcement)
    }

    /// Raises the store's version, and then the catalog's unless another node has changed the announcement.
    pub(crate) async fn raise_version(&self, version: u32, announcement: Bytes) -> Result<()> {
        self.store.raise_cluster_version(version).await?;
        let mut raising = withdrawal(announcement);
        let (found, raw) = self.stored_format().await?;
        raising.require(Precondition {
            key: keys::BOOTSTRAP.into(),
            value: Some(raw),
        });
        if found.version < version {
            raising.put(keys::BOOTSTRAP.into(), Format::of_this_program(version).encode());
        }
        if raising.commit(&self.store, self.commit_options()?).await? == ConditionalWriteOutcome::Written {
            tracing::warn!(
                version,
                "finalized the upgrade; older releases can no longer start"
            );
        }
        Ok(())
    }

    /// Ensures that the cluster stays at a version that this node supports for as long as its lease lasts. The node
    /// must have written its registry row. Fails with the store's `NewerFormat` error.
    pub(crate) async fn admit_own_version(&self) -> Result<()> {
        if self.config.alone {
            return Ok(());
        }
        if let Some(announcement) = self.store.newest(keys::FINALIZING).await?
            && Format::decode("the row i/finalizing", &announcement)?.version > self.config.newest_version
        {
            // If the announcement has changed, the upgrade has either been finalized or will find this node.
            let _either = withdrawal(announcement)
                .commit(&self.store, CommitOptions::default())
                .await?;
        }
        Ok(self
            .stored_format()
            .await?
            .0
            .check("the store", self.config.newest_version)?)
    }

    /// Logs a pending upgrade. With `finalizes`, finalizes it instead unless the store has a standby.
    pub async fn review_upgrade(&self, finalizes: bool) -> Result<()> {
        let status = self.upgrade_status(StandbyReports::Cached).await?;
        if !status.is_pending() {
            return Ok(());
        }
        if finalizes && !self.upgrade_status(StandbyReports::Latest).await?.has_standby {
            return self.finalize_upgrade().await.map(drop);
        }
        tracing::warn!(
            version = status.version,
            target = status.target,
            "an upgrade is pending; run ADMIN FINALIZE UPGRADE when every node, worker, store and standby is upgraded"
        );
        Ok(())
    }
}

fn check_members(status: &UpgradeStatus) -> Result<()> {
    status.older_members().map_or(Ok(()), |members| {
        Err(Error::OlderMembers {
            version: status.target,
            members,
        })
    })
}
