//! Backfills new indexes from a snapshot of the table while DML continues.
//!
//! Once the index is *write-only* on every node, the job takes a single snapshot timestamp S. Rows are
//! scanned at S, and their index entries are ingested *with commit timestamp S*. Later DML writes to the
//! index have newer timestamps, so under ordinary MVCC rules they supersede the ingested entries. Ingesting
//! the same entries again at S changes nothing. As a result there is no temporary index and no phase that
//! merges concurrent changes, and every subtask can be retried. Garbage collection is held at S until the job
//! ends. Otherwise a tombstone newer than S could be collected before the entry that it hides is ingested.
//!
//! A non-unique entry contains its row's handle, so a non-unique index is correct once all entries are
//! ingested. A **unique** index needs one more step. DML cannot see rows whose entries have not been ingested
//! yet, so it may add a second row with the same key without noticing. DML also never removes an entry that
//! belongs to another row (see `ilmenite_table`). During the build, DML therefore records a *note* with the
//! key and the row handle of every unique entry that it writes or removes. After the last ingest, each noted
//! key is *reconciled*: while holding the key's lock, the job finds the rows that really have the key among
//! the candidates (the row that the key's entry pointed to at S, and the rows in the key's notes). The entry
//! is then pointed at the only such row or removed. A true duplicate fails the job with error 1062.
//!
//! One pass over the notes is sufficient, for these reasons:
//!
//! 1. A *barrier* separates ingest from reconciliation. The barrier is a schema version that changes nothing
//!    and that the job waits for like any other. After the barrier, every transaction that checked uniqueness
//!    before the last entry was ingested has ended, and its notes are visible. (Without the barrier, a
//!    transaction could check a key early and commit its row and its note after the pass, and the duplicate
//!    row would remain.)
//! 2. A key that has no note by then is correct: its entry is the ingested one, and the sort has already
//!    detected any duplicates at S. From then on uniqueness checks on that key are reliable, and ordinary DML
//!    keeps the key correct.
//! 3. A key that has a note by then, and that more than one row has had, is reconciled under its lock. A
//!    transaction that writes or removes the key holds the lock from its uniqueness check until its commit.
//!    The transaction therefore runs either entirely before the reconciliation (its row and its note are
//!    seen, because candidates are read under the lock) or entirely after it (it checks a correct key). So
//!    each key stays correct once it is reconciled, regardless of the order in which keys are processed.
//!
//! On TiKV, a key that is locked but not written would also hide the older version that is ingested for it.
//! Transactions therefore write such keys while a job runs; see `ilmenite_table::write_locked_keys`.
//!
//! If nothing was ingested (the table was empty at S), every existing row was written with the index in
//! write-only state. All uniqueness checks were then reliable, so the barrier and the reconciliation are
//! skipped.
//!
//! A build runs two kinds of task: `backfill` (read-index → merge-sort → write&ingest) and, after the
//! barrier, `finish` (reconcile → verify). Planning depends only on persisted rows, and any step may be
//! planned with zero subtasks. If the entries fit in memory, the first task does not write sorted runs; see
//! `shuffle`.

mod backfill_task;
mod conflict;
mod conflict_resolution;
pub(crate) mod conflicts_table;
pub(crate) mod distinct_counts;
mod finish_task;
mod ingest;
pub(crate) mod meta;
mod ordered_ingest;
mod plan;
mod read;
mod reconcile;
pub(crate) mod shuffle;
pub mod sizing;
mod statistics;
mod verify;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ilmenite_alter::{DdlError, JobId, Result};
use ilmenite_catalog::Catalog;
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{MemoryBudget, MemoryGrant};
use ilmenite_store::{PendingIngests, StoreRef};
use ilmenite_table::ByteRateLimiter;
use ilmenite_task::{Bottleneck, SubtaskContext, TaskError};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::import::RowSource;
use crate::job::JobStore;
use meta::BuildMeta;
use shuffle::{Inboxes, ShuffleTransport};

pub(crate) use backfill_task::BackfillKind;
pub(crate) use conflict::duplicate_under;
pub(crate) use finish_task::FinishKind;
pub(crate) use ingest::IngestWriter;
pub(crate) use plan::{file_groups, plan_read};
#[cfg(test)]
pub(crate) use reconcile::Reconciler;

/// How often a running subtask reloads the job's settings, which `ADMIN ALTER DDL JOBS` can change.
const MAX_SETTINGS_AGE: Duration = Duration::from_secs(1);

/// The resources and settings that this node needs to run backfill subtasks.
pub struct BackfillConfig {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    /// The number of subtasks that run concurrently: one per core.
    pub slots: u32,
    /// The memory budget (`ilmenite_ddl_memory_budget`) shared by all index builds on this node.
    pub memory: MemoryBudget,
    /// The local directory for the sorted runs of jobs that have no storage URI.
    pub scratch_directory: PathBuf,
    /// The cluster id. It is part of every object path, so that several clusters can share a bucket.
    pub cluster_id: String,
    /// An optional replacement for `StorageLocation::open`, the function that opens a build's object storage.
    /// Tests use it to inject faults.
    pub open_storage: Option<OpenStorage>,
    /// The source of the rows that imports add. Without one, this node cannot run imports.
    pub row_source: Option<Arc<dyn RowSource>>,
}

pub type OpenStorage =
    Arc<dyn Fn(StorageLocation<'_>) -> ilmenite_objstore::Result<ObjectStorage> + Send + Sync>;

/// The location where a build writes its sorted runs.
#[derive(Debug, Clone, Copy)]
pub enum StorageLocation<'a> {
    Uri(&'a str),
    /// A local directory that only this node can access.
    Scratch(&'a Path),
}

impl StorageLocation<'_> {
    pub fn open(self) -> ilmenite_objstore::Result<ObjectStorage> {
        match self {
            StorageLocation::Uri(uri) => ObjectStorage::from_uri(uri),
            StorageLocation::Scratch(directory) => ObjectStorage::local(directory),
        }
    }
}

/// The per-node backfill engine, which holds the state shared by all index builds and imports on the node.
pub struct Backfill {
    pub(crate) config: BackfillConfig,
    rows: JobStore,
    limiters: Mutex<HashMap<JobId, Arc<LiveSettings>>>,
    pub(crate) transport: OnceLock<Arc<dyn ShuffleTransport>>,
    pub(crate) inboxes: Inboxes,
}

/// The state that a job's subtasks share on one node, including the settings that can change while the job
/// runs.
pub(crate) struct LiveSettings {
    pub limiter: ByteRateLimiter,
    claims: ordered_ingest::ClaimedKeyRanges,
    state: Mutex<SettingsState>,
}

#[derive(Clone, Copy)]
struct SettingsState {
    batch_size: u32,
    read_at: Option<Instant>,
}

impl Backfill {
    pub fn new(config: BackfillConfig) -> Arc<Backfill> {
        let rows = JobStore::new(config.store.clone());
        Arc::new(Backfill {
            inboxes: Inboxes::new(config.memory.clone()),
            transport: OnceLock::new(),
            config,
            rows,
            limiters: Mutex::default(),
        })
    }

    pub(crate) fn row_source(&self) -> Result<&dyn RowSource> {
        let lacking =
            || DdlError::permanent("cannot run the import: this node has no source of imported rows");
        self.config.row_source.as_deref().ok_or_else(lacking)
    }

    /// Returns the URI of the job's import files. The URI contains credentials, so it is stored apart from
    /// the job's record. It is read from the store on every call.
    pub(crate) async fn source_uri(&self, job: JobId) -> Result<String> {
        let missing = || {
            DdlError::permanent(
                "cannot read the import files: the job's source URI is missing from the store",
            )
        };
        self.rows.source_uri(job).await?.ok_or_else(missing)
    }

    pub(crate) fn store(&self) -> &StoreRef {
        &self.config.store
    }

    /// Returns the store's interface for ingesting data that stays invisible until it is published. An
    /// in-place import, which adds rows directly to a table in use, needs this interface. Fails if the store
    /// does not support it.
    pub(crate) fn pending_ingests(&self) -> Result<&dyn PendingIngests> {
        let lacking = || {
            DdlError::permanent(
                "cannot continue the import: it was started in place, but this store does not support in-place \
             imports",
            )
        };
        self.config.store.pending_ingests().ok_or_else(lacking)
    }

    pub(crate) fn catalog(&self) -> &Catalog {
        &self.config.catalog
    }

    /// Returns the memory budget of one slot, in bytes. A slot runs one subtask at a time.
    pub(crate) fn slot_budget_bytes(&self) -> u64 {
        self.config.memory.share(self.config.slots as usize)
    }

    /// Reserves `bytes` from the node's memory budget, waiting until that much is available.
    pub(crate) async fn take_memory(
        &self,
        bytes: u64,
        context: &SubtaskContext,
    ) -> std::result::Result<MemoryGrant, TaskError> {
        let taken = self.config.memory.acquire(bytes, &context.cancel);
        let taken = context.report.waiting_for(Bottleneck::MemoryBudget, taken);
        taken.await.map_err(meta::sort_error)
    }

    /// Opens the object storage that holds a build's sorted runs. The storage URI contains credentials, so it
    /// is stored apart from the job's record. It is read from the store on every call and is never cached on
    /// a node.
    pub(crate) async fn storage(&self, meta: &BuildMeta) -> Result<ObjectStorage> {
        if !meta.use_cloud_storage {
            return self.scratch();
        }
        let uri = self.rows.storage_uri(meta.job_id).await?;
        let missing = || {
            DdlError::permanent(
                "cannot open the job's object storage: its storage URI is missing from the store",
            )
        };
        self.open_storage(StorageLocation::Uri(&uri.ok_or_else(missing)?))
    }

    pub(crate) fn open_storage(&self, at: StorageLocation<'_>) -> Result<ObjectStorage> {
        Ok(match &self.config.open_storage {
            Some(open) => open(at)?,
            None => at.open()?,
        })
    }

    /// Returns the path prefix of all objects of this cluster.
    pub(crate) fn cluster_prefix(&self) -> String {
        format!("ilmenite/{}", self.config.cluster_id)
    }

    /// Returns the path prefix of all objects of a task.
    pub(crate) fn task_prefix(&self, task_id: u64) -> String {
        format!("{}/{task_id}", self.cluster_prefix())
    }

    /// Returns the path prefix for one attempt of a subtask. Each attempt has its own prefix, so two attempts
    /// never write the same object.
    pub(crate) fn run_prefix(&self, task_id: u64, step: usize, ordinal: u32, attempt: u32) -> String {
        format!("{}/{step}/{ordinal}/{attempt}", self.task_prefix(task_id))
    }

    /// Returns the job's current settings and its scan batch size. The values are cached for at most one
    /// second.
    pub(crate) async fn settings(&self, job: JobId) -> Result<(Arc<LiveSettings>, u32)> {
        let live = self
            .limiters
            .lock()
            .entry(job)
            .or_insert_with(|| Arc::new(LiveSettings::new()))
            .clone();
        let state = *live.state.lock();
        if state.read_at.is_none_or(|at| at.elapsed() > MAX_SETTINGS_AGE)
            && let Some(stored) = self.rows.job(job).await?
        {
            let reorg = &stored.value.reorg;
            live.limiter.set_rate(reorg.max_write_speed);
            let fresh = SettingsState {
                batch_size: reorg.batch_size,
                read_at: Some(Instant::now()),
            };
            *live.state.lock() = fresh;
            return Ok((live, fresh.batch_size));
        }
        Ok((live, state.batch_size))
    }

    pub(crate) fn forget_settings(&self, job: JobId) {
        self.limiters.lock().remove(&job);
    }

    pub(crate) fn scratch(&self) -> Result<ObjectStorage> {
        self.open_storage(StorageLocation::Scratch(&self.config.scratch_directory))
    }

    /// Returns the ids of this cluster's tasks that have objects in `storage`.
    pub(crate) async fn tasks_with_objects(&self, storage: &ObjectStorage) -> Result<Vec<u64>> {
        let names = storage
            .list_directories(&self.cluster_prefix(), &CancellationToken::new())
            .await?;
        Ok(names
            .iter()
            .filter_map(|name| name.trim_end_matches('/').rsplit('/').next()?.parse().ok())
            .collect())
    }

    pub(crate) async fn delete_objects(&self, storage: &ObjectStorage, task_id: u64) -> Result<u64> {
        Ok(storage
            .delete_prefix(&self.task_prefix(task_id), &CancellationToken::new())
            .await?)
    }
}

impl LiveSettings {
    fn new() -> Self {
        LiveSettings {
            limiter: ByteRateLimiter::default(),
            claims: Default::default(),
            state: Mutex::new(SettingsState {
                batch_size: 256,
                read_at: None,
            }),
        }
    }
}
