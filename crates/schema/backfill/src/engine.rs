//! Holds the state that all index builds and imports on one node share.

use std::collections::BTreeMap;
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

use crate::import::RowSource;
use crate::job_rows;
use crate::meta::{BuildMeta, sort_error};
use crate::ordered_ingest::ClaimedKeyRanges;
use crate::shuffle::{Inboxes, ShuffleTransport};

/// The time after which a running subtask records its position, and so about the most work that an
/// interruption loses. A checkpoint ends the current run file or ingest, so it must not be frequent.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(30);

/// The time after which a node may drop the settings of a job that it has not worked on. Only the DDL owner
/// learns that a task has ended.
const IDLE_SETTINGS_AGE: Duration = Duration::from_secs(60);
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

/// Replacements for thresholds, with which tests reach checkpoints and merge passes on small tables.
#[derive(Debug, Clone, Copy, Default)]
pub struct BackfillTuning {
    /// Replaces `CHECKPOINT_INTERVAL`.
    pub checkpoint_interval: Option<Duration>,
    /// The maximum number of overlapping runs that the planner gives to one subtask.
    pub max_fan_in: Option<u64>,
    /// The size of merge and ingest subtasks, in bytes.
    pub range_bytes: Option<u64>,
    /// Whether the caller's thread blocks while a VECTOR index is trained. A simulation needs that, because its
    /// virtual time would otherwise advance for as long as the training really takes.
    pub blocks_during_training: bool,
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
    pub config: BackfillConfig,
    job_settings: Mutex<BTreeMap<JobId, Arc<LiveSettings>>>,
    tuning: Mutex<BackfillTuning>,
    pub transport: OnceLock<Arc<dyn ShuffleTransport>>,
    pub inboxes: Inboxes,
}

/// The state that a job's subtasks share on one node, including the settings that can change while the job
/// runs.
pub(crate) struct LiveSettings {
    pub limiter: ByteRateLimiter,
    pub claims: ClaimedKeyRanges,
    state: Mutex<SettingsState>,
}

#[derive(Clone, Copy)]
struct SettingsState {
    batch_size: u32,
    read_at: Option<Instant>,
}

impl Backfill {
    pub fn new(config: BackfillConfig) -> Arc<Backfill> {
        Arc::new(Backfill {
            inboxes: Inboxes::new(config.memory.clone()),
            transport: OnceLock::new(),
            config,
            job_settings: Mutex::default(),
            tuning: Mutex::default(),
        })
    }

    pub fn set_tuning(&self, tuning: BackfillTuning) {
        *self.tuning.lock() = tuning;
    }

    pub(crate) fn tuning(&self) -> BackfillTuning {
        *self.tuning.lock()
    }

    pub(crate) fn row_source(&self) -> Result<&dyn RowSource> {
        let missing =
            || DdlError::permanent("cannot run the import: this node has no source of imported rows");
        self.config.row_source.as_deref().ok_or_else(missing)
    }

    /// Returns the URI of the job's import files. The URI contains credentials, so it is stored apart from
    /// the job's record. It is read from the store on every call.
    pub(crate) async fn source_uri(&self, job: JobId) -> Result<String> {
        let missing = || {
            DdlError::permanent(
                "cannot read the import files: the job's source URI is missing from the store",
            )
        };
        job_rows::source_uri(self.store(), job).await?.ok_or_else(missing)
    }

    /// Loads the models of the build's VECTOR indexes, which the task's metadata only names.
    pub(crate) async fn load_models(&self, meta: &BuildMeta) -> Result<()> {
        Ok(ilmenite_catalog::vector_models::load(self.store(), &meta.table).await?)
    }

    pub(crate) fn store(&self) -> &StoreRef {
        &self.config.store
    }

    /// Returns the store's interface for ingesting data that stays invisible until it is published. An
    /// in-place import, which adds rows directly to a table in use, needs this interface. Fails if the store
    /// does not support it.
    pub(crate) fn pending_ingests(&self) -> Result<&dyn PendingIngests> {
        let missing = || {
            DdlError::permanent(
                "cannot continue the import: it was started in place, but this store does not support in-place \
             imports",
            )
        };
        self.config.store.pending_ingests().ok_or_else(missing)
    }

    pub(crate) fn catalog(&self) -> &Catalog {
        &self.config.catalog
    }

    /// Returns the memory budget of one slot, in bytes. A slot runs one subtask at a time.
    pub fn slot_budget_bytes(&self) -> u64 {
        self.config.memory.share(self.config.slots as usize)
    }

    /// Reserves `bytes` from the node's memory budget, waiting until that much is available.
    pub(crate) async fn acquire_memory(
        &self,
        bytes: u64,
        context: &SubtaskContext,
    ) -> std::result::Result<MemoryGrant, TaskError> {
        let grant = self.config.memory.acquire(bytes, &context.cancel);
        let grant = context.report.waiting_for(Bottleneck::MemoryBudget, grant);
        grant.await.map_err(sort_error)
    }

    /// Opens the object storage that holds a build's sorted runs. The storage URI contains credentials, so it
    /// is stored apart from the job's record. It is read from the store on every call and is never cached on
    /// a node.
    pub(crate) async fn storage(&self, meta: &BuildMeta) -> Result<ObjectStorage> {
        if !meta.use_cloud_storage {
            return self.scratch();
        }
        let uri = job_rows::storage_uri(self.store(), meta.job_id).await?;
        let missing = || {
            DdlError::permanent(
                "cannot open the job's object storage: its storage URI is missing from the store",
            )
        };
        self.open_storage(StorageLocation::Uri(&uri.ok_or_else(missing)?))
    }

    pub fn open_storage(&self, location: StorageLocation<'_>) -> Result<ObjectStorage> {
        Ok(match &self.config.open_storage {
            Some(open) => open(location)?,
            None => location.open()?,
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
    pub(crate) fn run_prefix(&self, context: &SubtaskContext) -> String {
        let (task, subtask) = (self.task_prefix(context.task.id), &context.subtask);
        format!("{task}/{}/{}/{}", subtask.step, subtask.ordinal, subtask.attempt)
    }

    /// Returns the job's current settings and its scan batch size. The values are cached for at most one
    /// second.
    pub(crate) async fn settings(&self, job: JobId) -> Result<(Arc<LiveSettings>, u32)> {
        let live = {
            let mut all = self.job_settings.lock();
            all.retain(|id, live| *id == job || Arc::strong_count(live) > 1 || !live.is_idle());
            all.entry(job)
                .or_insert_with(|| Arc::new(LiveSettings::new()))
                .clone()
        };
        let state = *live.state.lock();
        if state.read_at.is_none_or(|at| at.elapsed() > MAX_SETTINGS_AGE)
            && let Some(reorg) = job_rows::settings(self.store(), job).await?
        {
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
        self.job_settings.lock().remove(&job);
    }

    /// Returns the number of jobs whose settings this node has cached.
    pub fn cached_jobs(&self) -> usize {
        self.job_settings.lock().len()
    }

    pub fn scratch(&self) -> Result<ObjectStorage> {
        self.open_storage(StorageLocation::Scratch(&self.config.scratch_directory))
    }
}

impl LiveSettings {
    fn is_idle(&self) -> bool {
        let read_at = self.state.lock().read_at;
        read_at.is_none_or(|at| at.elapsed() > IDLE_SETTINGS_AGE)
    }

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
