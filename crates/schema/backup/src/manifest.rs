//! The backup manifest, which lists the table definitions and the runs that make up a backup.
//!
//! The first backup at a destination is stored as the `document` `backup.manifest`, and each incremental backup
//! as `manifests/SNAPSHOT`. Every manifest describes a complete backup, although backups may share runs.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_catalog::file_history::{AppliedFile, files_at};
use ilmenite_catalog::{
    DatabaseProgram, EventSchedule, EventStatus, MetaReader, SchemaId, SchemaInfo, Settings,
    last_executions_at,
};
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::RunMeta;
use ilmenite_store::cluster_version::{SAFE_DEFAULTS, SHARDED_IDS};
use ilmenite_store::{StoreRef, Timestamp, Transaction, TxnMode};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::document::{self, is_missing};
use crate::error::{Error, Result};
use crate::log_archive::{ArchiveLink, LogArchive};
use crate::scope::BackupScope;
use crate::table_backup::TableBackup;

const MANIFEST: &str = "backup.manifest";
const FOLLOWING: &str = "manifests";
/// The newest manifest format. Since version 2, a run may consist of several objects. Version 3 adds stored
/// programs, FULLTEXT indexes, and geometry and vector columns.
/// Version 4 adds the keys of catalog format 5, version 5 AUTO_RANDOM, and version 6 the time zones of table
/// expressions and the history of migration files.
const FORMAT: u32 = 6;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The timestamp at which all tables were read.
    pub snapshot: Timestamp,
    pub databases: Vec<DatabaseBackup>,
    /// The sorted data files (runs) that hold all keys of the tables. They store complete keys, including the
    /// table prefix. The runs are in key order and do not overlap.
    pub runs: Vec<RunMeta>,
    /// Accounts, global variables and plan bindings, if the backup includes them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<(Settings, Vec<(String, Bytes)>)>,
    /// The archive that continues this backup, if the binary log was being archived at the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) log_archive: Option<ArchiveLink>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DatabaseBackup {
    pub info: SchemaInfo,
    pub tables: Vec<TableBackup>,
    /// The routines and events. Triggers are part of their tables' definitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub programs: Vec<DatabaseProgram>,
    /// The history of migration files, if the backup has the whole database and its release recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<Vec<AppliedFile>>,
    /// Whether the backup is known to have only some of the database's tables.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

impl Manifest {
    /// Builds a manifest from the definitions and counters in the store at `snapshot`.
    pub(crate) async fn of(
        store: &StoreRef,
        snapshot: Timestamp,
        scope: &BackupScope,
        with_settings: bool,
        runs: Vec<RunMeta>,
    ) -> Result<Manifest> {
        let reader = MetaReader::at(store, snapshot);
        let mut programs = match scope.has_whole_databases() {
            true => programs_at(store, snapshot).await?,
            false => Vec::new(),
        };
        let mut databases = Vec::new();
        for (info, found) in scope.read(store, snapshot).await? {
            let mut tables = Vec::with_capacity(found.len());
            for table in found {
                tables.push(TableBackup::read(&reader, info.id, table).await?);
            }
            let own = programs.extract_if(.., |(schema, _)| *schema == info.id);
            let programs = own.map(|(_, program)| program).collect();
            let files = match scope.has_whole_databases() {
                true => Some(files_at(store, Some(info.history_id()), snapshot).await?),
                false => None,
            };
            databases.push(DatabaseBackup {
                info,
                tables,
                programs,
                files,
                is_partial: !scope.has_whole_databases(),
            });
        }
        let mut settings = Vec::new();
        for of in Settings::ALL.into_iter().filter(|_| with_settings) {
            settings.push((of, of.read_at(store, snapshot).await?));
        }
        Ok(Manifest {
            snapshot,
            databases,
            runs,
            settings,
            log_archive: ArchiveLink::at(store, snapshot, scope).await?,
        })
    }

    pub fn tables(&self) -> impl Iterator<Item = &TableBackup> {
        self.databases.iter().flat_map(|database| &database.tables)
    }

    /// Writes the models of the tables' VECTOR indexes to the store, which must precede adding the tables.
    pub async fn save_models(&self, catalog: &ilmenite_catalog::Catalog) -> ilmenite_catalog::Result<()> {
        for model in Vec::from_iter(self.tables().flat_map(|table| table.info.vector_models())) {
            let mut txn = Transaction::begin(catalog.store(), TxnMode::Optimistic).await?;
            model.save(&mut txn)?;
            txn.commit(catalog.commit_options()?).await?;
        }
        Ok(())
    }

    /// Returns whether the archive that was created at `since` continues this backup.
    pub fn is_continued_by(&self, since: Timestamp) -> bool {
        self.log_archive
            .as_ref()
            .is_some_and(|link| link.archive == since)
    }

    /// Returns the total stored size of the backup's runs, in bytes.
    pub fn stored_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.stored_bytes).sum()
    }

    /// Writes the manifest. `follows` is true for an incremental backup. Fails with `Exists` if a different
    /// backup conflicts with this one (see `is_taken`).
    pub(crate) async fn write(
        &self,
        storage: &ObjectStorage,
        follows: bool,
        cluster_version: u32,
        cancel: &CancellationToken,
    ) -> Result<()> {
        let path = path_of(self.snapshot, follows);
        // An existing manifest is not necessarily a conflict, because an earlier attempt of this subtask may
        // have written the same manifest.
        if Manifest::is_taken(storage, self.snapshot, follows, cancel).await? {
            let is_own = Manifest::read_object(storage, &path, cancel)
                .await
                .is_ok_and(|there| there.runs == self.runs && there.snapshot == self.snapshot);
            return is_own.then_some(()).ok_or(Error::Exists);
        }
        let encoded = document::encode(self, format_at(cluster_version))?;
        Ok(storage.put(&path, encoded, cancel).await?)
    }

    /// Returns whether a conflicting manifest exists. A full backup conflicts with any manifest. An
    /// incremental backup (`follows`) conflicts only with a manifest of the same snapshot.
    pub(crate) async fn is_taken(
        storage: &ObjectStorage,
        snapshot: Timestamp,
        follows: bool,
        cancel: &CancellationToken,
    ) -> Result<bool> {
        let (path, there) = (
            path_of(snapshot, follows),
            Manifest::paths(storage, cancel).await?,
        );
        Ok(there.iter().any(|other| *other == path || !follows))
    }

    /// Returns the paths of all run objects that any manifest at the destination refers to.
    pub(crate) async fn runs_in(
        storage: &ObjectStorage,
        cancel: &CancellationToken,
    ) -> Result<BTreeSet<String>> {
        Manifest::runs_of(storage, &Manifest::paths(storage, cancel).await?, cancel).await
    }

    async fn runs_of(
        storage: &ObjectStorage,
        paths: &[String],
        cancel: &CancellationToken,
    ) -> Result<BTreeSet<String>> {
        let mut all = BTreeSet::new();
        for path in paths {
            let runs = Manifest::read_object(storage, path, cancel).await?.runs;
            all.extend(runs.iter().flat_map(RunMeta::objects));
        }
        Ok(all)
    }

    /// Returns the paths of all manifests at the destination, oldest first.
    pub(crate) async fn paths(storage: &ObjectStorage, cancel: &CancellationToken) -> Result<Vec<String>> {
        let following = storage
            .list(FOLLOWING, cancel)
            .await?
            .into_iter()
            .map(|object| object.path);
        let mut paths: Vec<String> = following.filter(|path| snapshot_in(path).is_some()).collect();
        paths.sort_unstable();
        match storage.get_tail(MANIFEST, 1, |_, _| Ok(()), cancel).await {
            Err(error) if is_missing(&error) => {}
            found => paths.insert(0, found.map(|()| MANIFEST.to_owned())?),
        }
        Ok(paths)
    }

    pub(crate) async fn read_object(
        storage: &ObjectStorage,
        path: &str,
        cancel: &CancellationToken,
    ) -> Result<Manifest> {
        document::read(storage, path, FORMAT, cancel)
            .await?
            .ok_or(Error::Missing)
    }

    /// Reads the newest manifest or, with `at`, the newest one whose snapshot is not later than `at`. Fails
    /// with `Missing`, `Unknown`, `Damaged` or `Newer`.
    pub fn read<'a>(
        storage: &'a ObjectStorage,
        at: Option<Timestamp>,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<Manifest>> {
        Box::pin(async move {
            let (paths, at) = (
                Manifest::paths(storage, cancel).await?,
                at.unwrap_or(Timestamp::MAX),
            );
            let path = paths.iter().rfind(|path| is_no_later(path, at));
            let manifest =
                Manifest::read_object(storage, path.or(paths.first()).ok_or(Error::Missing)?, cancel).await?;
            match manifest.snapshot <= at {
                true => Ok(manifest),
                false => Err(Error::Unknown(format!(
                    "backup at or before timestamp {at}; the oldest backup is at {}",
                    manifest.snapshot
                ))),
            }
        })
    }

    /// Deletes all but the newest `keep` backups, including the runs that only the deleted backups use. A
    /// backup that is being restored is retained, together with all later backups. Each manifest is deleted
    /// before its runs. The archived binary log is deleted up to the oldest remaining backup.
    pub(crate) async fn expire(
        storage: &ObjectStorage,
        keep: usize,
        cancel: &CancellationToken,
    ) -> Result<()> {
        let paths = Manifest::paths(storage, cancel).await?;
        let pinned = ilmenite_ship::pinned_since(storage).await?;
        let first_needed = paths.iter().rposition(|path| is_no_later(path, pinned));
        let too_many = paths.len().saturating_sub(keep.max(1));
        let (old, kept) = paths.split_at(too_many.min(first_needed.unwrap_or(0)));
        let needed = Manifest::runs_of(storage, kept, cancel).await?;
        for path in old {
            let runs = Manifest::read_object(storage, path, cancel).await?.runs;
            let objects = runs.iter().flat_map(RunMeta::objects);
            let gone: Vec<String> = objects.filter(|path| !needed.contains(path)).collect();
            storage.delete(std::slice::from_ref(path), cancel).await?;
            storage.delete(&gone, cancel).await?;
        }
        if let Some(oldest) = kept.first().and_then(|path| snapshot_in(path)) {
            LogArchive::new(storage, cancel).expire(oldest).await?;
        }
        Ok(())
    }
}

/// Returns the routines and events of all databases. A one-time event that has already started is disabled,
/// because a restored event has no last execution and would run again.
async fn programs_at(store: &StoreRef, snapshot: Timestamp) -> Result<Vec<(SchemaId, DatabaseProgram)>> {
    let mut programs = MetaReader::at(store, snapshot).programs().await?;
    let last_executions = last_executions_at(store, snapshot).await?;
    for (_, program) in &mut programs {
        if let DatabaseProgram::Event(event) = program
            && let EventSchedule::Once { at_seconds } = event.schedule
            && last_executions
                .get(&event.id)
                .is_some_and(|last| *last >= at_seconds)
        {
            Arc::make_mut(event).status = EventStatus::Disabled;
        }
    }
    Ok(programs)
}

fn path_of(snapshot: Timestamp, follows: bool) -> String {
    match follows {
        true => format!("{FOLLOWING}/{:020}", snapshot.0),
        false => MANIFEST.to_owned(),
    }
}

/// Returns the format that the releases of a cluster version read, so that a backup remains usable after a pending
/// upgrade is rolled back.
fn format_at(cluster_version: u32) -> u32 {
    match cluster_version {
        version if version >= SAFE_DEFAULTS.number => FORMAT,
        version if version >= SHARDED_IDS.number => 5,
        _ => 4,
    }
}

fn snapshot_in(path: &str) -> Option<Timestamp> {
    path.strip_prefix(FOLLOWING)?
        .strip_prefix('/')?
        .parse()
        .ok()
        .map(Timestamp)
}

/// Returns whether the manifest's snapshot is not later than `than`. This is assumed for the first backup at
/// a destination, because its file name contains no timestamp.
fn is_no_later(path: &str, than: Timestamp) -> bool {
    snapshot_in(path).is_none_or(|snapshot| snapshot <= than)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::BEGIN;

    fn decode(data: &[u8]) -> Result<Manifest> {
        document::decode(data, MANIFEST, FORMAT)
    }

    #[test]
    fn corrupt_or_truncated_manifest_is_rejected() {
        let manifest = Manifest {
            snapshot: Timestamp(7),
            databases: Vec::new(),
            runs: Vec::new(),
            settings: Vec::new(),
            log_archive: None,
        };
        let whole = document::encode(&manifest, FORMAT).unwrap().to_vec();
        assert_eq!(decode(&whole).unwrap(), manifest);
        for at in 0..whole.len() {
            let mut data = whole.clone();
            // The lowest bit of the version would turn it into another valid version.
            data[at] ^= if at == BEGIN.len() { 8 } else { 1 };
            assert!(decode(&data).is_err(), "byte {at}");
            assert!(decode(&whole[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn newer_manifest_format_is_reported_with_its_version() {
        let text = format!("{BEGIN}7 0000000000000000\n{{}}");
        let error = decode(text.as_bytes()).unwrap_err();
        assert!(matches!(error, Error::Newer { found: 7, known: 6 }), "{error}");
    }
}
