//! Stores the archived binary log under `binlog/` at a backup destination.
//!
//! The archive is a chain of immutable *segments*, each with the changes between two timestamps. One mutable
//! object, the *head*, names the end of the chain. A segment that the chain does not reach is the remainder of
//! a failed attempt.
//!
//! - `state`: the row in which a cluster records where it archives, and how far it has come.
//! - `segment` and `records`: the contents of a segment.
//! - `coverage`: finds the gaps and the restorable ranges.
//! - `recovery`: plans the restore of one point in time.
//!
//! The `source` crate writes the archive, and the `replica` crate applies its rows.

mod coverage;
mod records;
mod recovery;
mod segment;
mod state;

use ilmenite_base::json_codec;
use ilmenite_objstore::ObjectStorage;
use ilmenite_store::{StoreRef, Timestamp};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::document;
use crate::error::{Error, Result};
pub use coverage::{Coverage, RestorableRange};
pub use records::{Record, RecordReader};
pub use recovery::{RecoveryPlan, TableCopies, TableHistory};
pub use segment::{DefinitionChange, SegmentWriter};
pub(crate) use state::ArchiveLink;
pub use state::ArchiveState;

const DIRECTORY: &str = "binlog";
const HEAD: &str = "binlog/head";
/// The format version of the head and the segments.
const FORMAT: u32 = 1;

/// The identity and the end of an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveHead {
    /// The id of the only cluster that may write to the destination.
    pub cluster: String,
    /// The time at which the archive was created, which also identifies it.
    pub since: Timestamp,
    /// The end of the last segment.
    pub segments_until: Timestamp,
    /// The end of the archive. Nothing changed between `segments_until` and this time.
    pub until: Timestamp,
}

impl ArchiveHead {
    fn empty(cluster: &str, since: Timestamp) -> ArchiveHead {
        ArchiveHead {
            cluster: cluster.to_owned(),
            since,
            segments_until: since,
            until: since,
        }
    }
}

json_codec!(ArchiveHead);

/// A handle to the archive at one backup destination.
#[derive(Clone)]
pub struct LogArchive {
    storage: ObjectStorage,
    cancel: CancellationToken,
}

impl LogArchive {
    pub fn new(storage: &ObjectStorage, cancel: &CancellationToken) -> LogArchive {
        LogArchive {
            storage: storage.clone(),
            cancel: cancel.clone(),
        }
    }

    /// Returns the destination without its credentials.
    pub fn destination(&self) -> &str {
        self.storage.redacted_uri()
    }

    /// Returns the head, or `None` if the destination has no archive.
    pub async fn head(&self) -> Result<Option<ArchiveHead>> {
        document::read(&self.storage, HEAD, FORMAT, &self.cancel).await
    }

    /// Returns whether the destination has any object of an archive.
    pub async fn exists(&self) -> Result<bool> {
        Ok(matches!(self.head().await, Ok(Some(_)))
            || !self.storage.list(DIRECTORY, &self.cancel).await?.is_empty())
    }

    /// Creates an empty archive for `cluster` at `now`, and returns its head.
    pub async fn create(&self, cluster: &str, now: Timestamp) -> Result<ArchiveHead> {
        if self.exists().await? {
            return Err(Error::Refused(format!(
                "the destination already has objects under '{DIRECTORY}/'; choose another destination"
            )));
        }
        let head = ArchiveHead::empty(cluster, now);
        let created = self
            .storage
            .create(HEAD, document::encode(&head, FORMAT)?, &self.cancel);
        created.await?.then_some(head).ok_or_else(other_cluster)
    }

    /// Writes a head that the cluster has durably recorded in its state. Fails if another cluster writes to
    /// the archive.
    pub async fn publish(&self, head: &ArchiveHead) -> Result<()> {
        match self.head().await? {
            Some(stored) if stored == *head => return Ok(()),
            Some(stored) => check_precedes(&stored, head)?,
            // Only a lost head is replaced. A directory without the last segment may be an unmounted share.
            None if self
                .list_segments()
                .await?
                .keys()
                .any(|name| name.until == head.segments_until) => {}
            None => {
                return Err(Error::Refused(format!(
                    "the archive has disappeared from the destination ('{HEAD}' not found); bring it back, or run \
                     STOP BACKUP LOGS and start a new one"
                )));
            }
        }
        Ok(self
            .storage
            .put(HEAD, document::encode(head, FORMAT)?, &self.cancel)
            .await?)
    }

    /// Returns the head that this cluster has recorded for the destination's archive, if there is an archive. Fails
    /// if it belongs to another cluster, or to a copy of this cluster's store.
    pub async fn own_head(&self, store: &StoreRef, cluster: &str) -> Result<Option<ArchiveHead>> {
        let Some(stored) = self.head().await? else {
            return Ok(None);
        };
        // The state is read after the head, because it is written before it.
        let own = ArchiveState::last_head(store, stored.since)
            .await?
            .unwrap_or_else(|| ArchiveHead::empty(cluster, stored.since));
        check_precedes(
            &stored,
            &ArchiveHead {
                cluster: cluster.to_owned(),
                ..own.clone()
            },
        )?;
        Ok(Some(own))
    }

    /// Deletes the segments that end at or before `oldest_backup`.
    pub(crate) async fn expire(&self, oldest_backup: Timestamp) -> Result<()> {
        let objects = self.storage.list(DIRECTORY, &self.cancel).await?;
        let is_old =
            |path: &String| segment::parse_path(path).is_some_and(|(name, _)| name.until <= oldest_backup);
        let old: Vec<String> = objects
            .into_iter()
            .map(|object| object.path)
            .filter(is_old)
            .collect();
        Ok(self.storage.delete(&old, &self.cancel).await?)
    }
}

/// Returns whether an object at a destination belongs to the archive, and not to a backup.
pub(crate) fn is_archive_path(path: &str) -> bool {
    path.starts_with(DIRECTORY)
}

/// Fails unless the cluster whose state has the head `own` can have written `stored`.
fn check_precedes(stored: &ArchiveHead, own: &ArchiveHead) -> Result<()> {
    if stored.cluster != own.cluster || stored.since != own.since {
        return Err(other_cluster());
    }
    if stored.until >= own.until && stored != own {
        return Err(Error::Refused(
            "the archived binary log is ahead of this cluster, so a copy of the store has written to it, or the \
             store was returned to an older state; run STOP BACKUP LOGS, and choose another destination"
                .into(),
        ));
    }
    Ok(())
}

fn other_cluster() -> Error {
    Error::Refused(
        "the destination has the archived binary log of another cluster; choose another destination".into(),
    )
}
