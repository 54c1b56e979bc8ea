//! Defines the row in which a cluster records the destination and the progress of its archive.

use bytes::Bytes;
use ilmenite_base::json_codec;
use ilmenite_catalog::MetaReader;
use ilmenite_objstore::ObjectStorage;
use ilmenite_store::rows::{self, StoredMetadataRow};
use ilmenite_store::{Check, CommitOptions, StoreRef, Timestamp, run_txn};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::{ArchiveHead, LogArchive};
use crate::error::{Error, Result};
use crate::location::path_in;
use crate::scope::BackupScope;

const KEY: &[u8] = b"i/binlog/archive";

/// The state of the cluster's archive. The row exists from BACKUP LOGS until STOP BACKUP LOGS.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveState {
    /// The storage URI, including its credentials.
    pub uri: String,
    /// The storage URI without credentials.
    pub destination: String,
    /// The head that the archive has, or is about to get.
    pub head: ArchiveHead,
    /// The `BinaryLogInfo::since` of the binary log that continues the archive.
    pub log: Timestamp,
    /// The reason why the changes after the head cannot be archived. The archive resumes after a gap.
    pub interruption: Option<String>,
    /// The error of the last attempt to extend the archive.
    pub error: Option<String>,
}

json_codec!(ArchiveState);

impl ArchiveState {
    pub async fn read(store: &StoreRef) -> Result<Option<StoredMetadataRow<ArchiveState>>> {
        Ok(rows::read(store, Bytes::from_static(KEY)).await?)
    }

    /// Stores this state. If the cluster already archives to the same destination, only replaces the URI,
    /// which renews the credentials.
    pub async fn create(&self, store: &StoreRef, options: CommitOptions) -> Result<()> {
        run_txn(store, options, |txn| {
            let mut new = self.clone();
            Box::pin(async move {
                if let Some(raw) = txn.get(KEY).await? {
                    let old: ArchiveState = rows::decode(KEY, &raw)?;
                    old.check_destination(&new.destination)?;
                    (new.head, new.log, new.interruption) = (old.head, old.log, old.interruption);
                }
                Ok::<_, Error>(txn.put(KEY, rows::encode(&new)?, Check::Unchanged)?)
            })
        })
        .await
    }

    /// Deletes the state. Its head is retained, because it proves that this store may continue the archive.
    pub async fn delete(store: &StoreRef, options: CommitOptions) -> Result<()> {
        run_txn(store, options, |txn| {
            Box::pin(async move {
                if let Some(raw) = txn.get(KEY).await? {
                    let head = rows::decode::<ArchiveState>(KEY, &raw)?.head;
                    txn.put(stopped_key(head.since), rows::encode(&head)?, Check::None)?;
                    txn.delete(KEY, Check::Unchanged)?;
                }
                Ok::<_, Error>(())
            })
        })
        .await
    }

    /// Returns the last head that this store has recorded for the archive that was created at `since`.
    pub(super) async fn last_head(store: &StoreRef, since: Timestamp) -> Result<Option<ArchiveHead>> {
        match ArchiveState::read(store).await? {
            Some(state) if state.value.head.since == since => Ok(Some(state.value.head)),
            _ => Ok(rows::read(store, stopped_key(since)).await?.map(|row| row.value)),
        }
    }

    /// Fails unless `destination` is the location of this archive.
    pub fn check_destination(&self, destination: &str) -> Result<()> {
        match path_in(&self.destination) == path_in(destination) {
            true => Ok(()),
            false => Err(Error::Refused(format!(
                "the binary log is already archived to '{}'; run STOP BACKUP LOGS first",
                self.destination
            ))),
        }
    }

    /// Returns whether the binary log that started at `log` continues the archive without a gap.
    pub fn follows(&self, log: Timestamp) -> bool {
        self.log == log && self.interruption.is_none()
    }

    pub fn open(&self, cancel: &CancellationToken) -> Result<LogArchive> {
        Ok(LogArchive::new(&ObjectStorage::reopen(&self.uri)?, cancel))
    }
}

fn stopped_key(since: Timestamp) -> Bytes {
    format!("i/binlog/stopped_archive/{since}").into()
}

/// The part of a manifest that makes the backup a starting point for an archive.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ArchiveLink {
    /// The `ArchiveHead::since` of the archive.
    pub archive: Timestamp,
    /// The objects that the backup selected.
    pub scope: BackupScope,
}

impl ArchiveLink {
    /// Returns the link for a backup at `snapshot`, or `None` if the log was not being archived then.
    pub(crate) async fn at(
        store: &StoreRef,
        snapshot: Timestamp,
        scope: &BackupScope,
    ) -> Result<Option<ArchiveLink>> {
        let Some(log) = MetaReader::at(store, snapshot).binary_log().await? else {
            return Ok(None);
        };
        let state = rows::read_at::<ArchiveState>(store, Bytes::from_static(KEY), snapshot).await?;
        let state = state.filter(|state| state.value.follows(log.since));
        Ok(state.map(|state| ArchiveLink {
            archive: state.value.head.since,
            scope: scope.clone(),
        }))
    }
}
