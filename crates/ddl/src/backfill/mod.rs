//! Building indexes in the past.
//!
//! Once *write-only* holds on every node, the job takes one timestamp S. Rows are scanned at S and their entries
//! ingested *with commit timestamp S*. What DML writes to the index afterwards has a later timestamp and lies above, by
//! the ordinary rules of versions; the same entries ingested again at the same S change nothing. So there is no second
//! index, no merging of changes, and every subtask can be run again. Garbage collection is held at S until the job ends:
//! otherwise a delete marker newer than S could be collected before the entry it hides arrives.
//!
//! Non-unique entries carry their row's handle, so the index is exact once all are ingested. A **unique** index needs
//! one thing more. DML cannot see rows whose entries are not ingested yet, so it may put a second row under a key
//! without noticing, and (see `ilmenite_table`) it leaves an entry of another row alone. After the last ingest each key that
//! DML noted is *reconciled*: under the key's lock, the rows that really hold it are found among its candidates (every
//! handle in the key's versions since S, and in its notes); the entry is set to the only one, or removed, or a true
//! duplicate ends the job with 1062.
//!
//! Why one pass over the notes is enough:
//!
//! 1. Between ingest and reconcile lies a *barrier*: a schema version that changes nothing, waited for like any other.
//!    After it every transaction that made a uniqueness check before the last entry was ingested has ended, and its
//!    notes can be seen. (Without the barrier a transaction could check a key early, commit its row and its note after
//!    the pass, and the second row under the key would stay.)
//! 2. A key nobody noted by then is exact: what is there is what was ingested, and equal keys at S were found by the
//!    sort. Checks made on it from then on are exact, and ordinary DML keeps it so.
//! 3. A key noted by then that more than one row has had is reconciled under its lock. A transaction that writes or leaves the key locks it from its
//!    check to its commit, so it comes wholly before (its row and its note are seen: candidates are read under the lock)
//!    or wholly after (it checks an exact key). So from its reconciling on the key is exact, whatever the order of keys.
//!
//! On TiKV, a key that is locked but not written would also hide the version ingested below it. Transactions therefore
//! write such keys while a job runs: see `ilmenite_table::write_locked_keys`.
//!
//! When nothing was ingested (an empty table) every row there is has been written under write-only, checks were exact
//! all along, and barrier and reconciling are left out.
//!
//! Two kinds of task: `backfill` (read-index → merge-sort → write&ingest), and, behind the barrier, `finish` (reconcile →
//! verify). Planning looks at durable rows alone; zero subtasks are an ordinary plan of every step. Where entries fit in
//! memory, the first does without runs: see `shuffle`.

pub(crate) mod captured;
mod conflict;
pub(crate) mod distinct;
mod finish;
mod in_order;
mod ingest;
mod kind;
pub(crate) mod meta;
mod plan;
mod read;
mod reconcile;
mod resolve;
pub(crate) mod shuffle;
pub mod sizing;
mod statistics;
mod verify;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ilmenite_base::ErrorClass;
use ilmenite_catalog::Catalog;
use ilmenite_sort::{MemoryBudget, MemoryGrant, ObjectStorage};
use ilmenite_store::{PendingIngests, StoreRef};
use ilmenite_table::Limiter;
use ilmenite_task::{Bottleneck, SubtaskContext, TaskError};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use conflict::duplicate_under;
pub(crate) use finish::FinishKind;
pub(crate) use ingest::Ingesting;
pub(crate) use kind::BackfillKind;
pub(crate) use plan::{file_groups, plan_read};
#[cfg(test)]
pub(crate) use reconcile::Reconciler;

use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::import::{FileText, MakeRows, SourceFile};
use crate::job::Rows;
use meta::BuildMeta;
use shuffle::{Inboxes, ShuffleTransport};

/// How often a running subtask looks whether ADMIN ALTER DDL JOBS changed something.
const MAX_SETTINGS_AGE: Duration = Duration::from_secs(1);

/// What this node needs to run subtasks of builds.
pub struct BackfillConfig {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    /// Subtasks at once: one per core.
    pub slots: u32,
    /// `ilmenite_ddl_memory_budget`: shared by all builds of the node.
    pub memory: MemoryBudget,
    /// Where runs go without a storage URI.
    pub scratch_directory: PathBuf,
    /// Names this cluster's objects apart from those of others in the same bucket.
    pub cluster_id: String,
    /// Opens the object storage of a build instead of `StorageAt::open`: for tests that inject faults.
    pub open_storage: Option<OpenStorage>,
}

pub type OpenStorage = Arc<dyn Fn(StorageAt<'_>) -> ilmenite_sort::Result<ObjectStorage> + Send + Sync>;

/// Where a build's runs are to go.
#[derive(Debug, Clone, Copy)]
pub enum StorageAt<'a> {
    Uri(&'a str),
    /// Of this node alone.
    Scratch(&'a Path),
}

impl StorageAt<'_> {
    pub fn open(self) -> ilmenite_sort::Result<ObjectStorage> {
        match self {
            StorageAt::Uri(uri) => ObjectStorage::from_uri(uri),
            StorageAt::Scratch(directory) => ObjectStorage::local(directory),
        }
    }
}

/// One node's means of building indexes.
pub struct Backfill {
    pub(crate) config: BackfillConfig,
    rows: Rows,
    limiters: Mutex<HashMap<JobId, Arc<LiveSettings>>>,
    /// Brought by the crates above, once they have started.
    row_maker: OnceLock<Arc<dyn MakeRows>>,
    pub(crate) transport: OnceLock<Arc<dyn ShuffleTransport>>,
    pub(crate) inboxes: Inboxes,
}

/// Settings of a running job that may change while it runs.
pub(crate) struct LiveSettings {
    pub limiter: Limiter,
    claims: in_order::Claims,
    state: Mutex<SettingsState>,
}

#[derive(Clone, Copy)]
struct SettingsState {
    batch_size: u32,
    read_at: Option<Instant>,
}

impl Backfill {
    pub fn new(config: BackfillConfig) -> Arc<Backfill> {
        let rows = Rows::new(config.store.clone());
        Arc::new(Backfill {
            inboxes: Inboxes::new(config.memory.clone()),
            transport: OnceLock::new(),
            config,
            rows,
            limiters: Mutex::default(),
            row_maker: OnceLock::new(),
        })
    }

    /// From now on this node imports files.
    pub(crate) fn make_rows_by(&self, maker: Arc<dyn MakeRows>) {
        // The first one stays: there is no other.
        let _known = self.row_maker.set(maker);
    }

    pub(crate) fn row_maker(&self) -> Result<Arc<dyn MakeRows>> {
        let starting = || DdlError::Internal {
            class: ErrorClass::Transient,
            message: "the server is starting".into(),
        };
        self.row_maker.get().cloned().ok_or_else(starting)
    }

    /// What is in one of the files that the job imports. Their URI is read from its own row each time, as that of the storage.
    pub(crate) async fn text_of(
        &self,
        job: JobId,
        file: &SourceFile,
        part: std::ops::Range<u64>,
        cancel: &CancellationToken,
    ) -> Result<FileText> {
        let uri = self.rows.source_uri(job).await?;
        let missing = || DdlError::permanent("the URI of the job's files is gone");
        FileText::open(&uri.ok_or_else(missing)?, file, part, cancel).await
    }

    pub(crate) fn store(&self) -> &StoreRef {
        &self.config.store
    }

    /// For an import in place.
    pub(crate) fn pending_ingests(&self) -> Result<&dyn PendingIngests> {
        let lacking = || DdlError::permanent("the import was begun in place, which this store cannot do");
        self.config.store.pending_ingests().ok_or_else(lacking)
    }

    pub(crate) fn catalog(&self) -> &Catalog {
        &self.config.catalog
    }

    /// The memory of one slot.
    pub(crate) fn slot_budget_bytes(&self) -> u64 {
        self.config.memory.share(self.config.slots as usize)
    }

    /// Of the budget, as soon as it has so much.
    pub(crate) async fn take_memory(
        &self,
        bytes: u64,
        context: &SubtaskContext,
    ) -> std::result::Result<MemoryGrant, TaskError> {
        let taken = self.config.memory.acquire(bytes, &context.cancel);
        let taken = context.report.waiting_for(Bottleneck::MemoryBudget, taken);
        taken.await.map_err(meta::sort_error)
    }

    /// Where a build's runs are. The URI is read from its own row each time: no node remembers it.
    pub(crate) async fn storage(&self, meta: &BuildMeta) -> Result<ObjectStorage> {
        if !meta.use_cloud_storage {
            return self.scratch();
        }
        let uri = self.rows.storage_uri(meta.job_id).await?;
        let missing = || DdlError::permanent("the storage URI of the job is gone");
        self.open_storage(StorageAt::Uri(&uri.ok_or_else(missing)?))
    }

    pub(crate) fn open_storage(&self, at: StorageAt<'_>) -> Result<ObjectStorage> {
        Ok(match &self.config.open_storage {
            Some(open) => open(at)?,
            None => at.open()?,
        })
    }

    /// What all objects of this cluster are under.
    pub(crate) fn cluster_prefix(&self) -> String {
        format!("ilmenite/{}", self.config.cluster_id)
    }

    /// What all objects of a task are under.
    pub(crate) fn task_prefix(&self, task_id: u64) -> String {
        format!("{}/{task_id}", self.cluster_prefix())
    }

    /// Where one attempt at a subtask writes. No two attempts write to one name.
    pub(crate) fn run_prefix(&self, task_id: u64, step: usize, ordinal: u32, attempt: u32) -> String {
        format!("{}/{step}/{ordinal}/{attempt}", self.task_prefix(task_id))
    }

    /// The job's settings as they are now, at most a second old.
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
        self.open_storage(StorageAt::Scratch(&self.config.scratch_directory))
    }

    /// Tasks of this cluster that have objects there.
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
            limiter: Limiter::default(),
            claims: Default::default(),
            state: Mutex::new(SettingsState {
                batch_size: 256,
                read_at: None,
            }),
        }
    }
}
