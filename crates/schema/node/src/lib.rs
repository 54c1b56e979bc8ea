//! Assembles a node: the services that run without any client connection.
//!
//! A node consists of the catalog with its lease, the task framework, the DDL worker and backups, all on one
//! store. Servers add SQL sessions on top. `ilmenite worker` runs the same node with `NodeRole::Worker`, so
//! that it never becomes the DDL owner. Simulations and tests open nodes on their own stores and object
//! stores. The `identity` module provides the cluster's id and secrets, and the id of the node's local
//! directory.

// Hash iteration order is random, and a simulation must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod identity;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_backup::{Backups, BackupsConfig};
use ilmenite_base::RetryPolicy;
use ilmenite_catalog::{Catalog, CatalogConfig, Error};
use ilmenite_ddl::{Backfill, BackfillConfig, Ddl, DdlConfig, OpenStorage, RowSource, task_kinds};
use ilmenite_sort::MemoryBudget;
use ilmenite_store::StoreRef;
use ilmenite_task::{DEFAULT_RETRY, SubtaskPlacement, TaskKind, Tasks, TasksConfig};

use identity::cluster_id;
pub use identity::{become_another_cluster, cluster_secret, local_id, shuffle_secret};

/// A hook that can wrap or replace the task kinds before the task framework starts.
pub type TaskKindWrapper = Box<dyn FnOnce(Vec<Arc<dyn TaskKind>>) -> Vec<Arc<dyn TaskKind>> + Send>;

pub struct NodeConfig {
    /// The store, and the node's addresses and other registration details.
    pub catalog: CatalogConfig,
    /// The id that distinguishes this cluster from others sharing an object store. `None` uses the id
    /// recorded in the store.
    pub cluster_id: Option<String>,
    /// The memory budget for index builds and backups.
    pub memory: MemoryBudget,
    /// The directory for sorting when no object storage is configured.
    pub scratch_directory: PathBuf,
    /// A custom function for opening object storage. `None` opens the storage that the URI specifies.
    pub open_storage: Option<OpenStorage>,
    /// The source of the rows that imports add. Without one, the node cannot run imports.
    pub row_source: Option<Arc<dyn RowSource>>,
    /// The retry policy for subtasks and DDL job steps.
    pub retry: RetryPolicy,
    /// The fallback polling interval, which covers lost wakeups.
    pub poll: Duration,
    /// See `TasksConfig::heartbeat`.
    pub heartbeat: Duration,
    /// Whether subtasks run on background threads or on the caller's runtime.
    pub place: SubtaskPlacement,
    /// How long a paused index build retains its snapshot. After a longer pause, the build must restart.
    pub pause_hold: Duration,
    /// Additional task kinds that the caller provides.
    pub more_kinds: Vec<Arc<dyn TaskKind>>,
    /// A hook for simulations that inject faults into a task kind.
    pub wrap_kinds: Option<TaskKindWrapper>,
}

impl NodeConfig {
    pub const PAUSE_HOLD: Duration = Duration::from_secs(24 * 3600);

    pub fn new(catalog: CatalogConfig, scratch_directory: PathBuf, memory: MemoryBudget) -> Self {
        NodeConfig {
            catalog,
            cluster_id: None,
            memory,
            scratch_directory,
            open_storage: None,
            row_source: None,
            retry: DEFAULT_RETRY,
            poll: Duration::from_secs(1),
            heartbeat: Duration::from_secs(1),
            place: SubtaskPlacement::default(),
            pause_hold: Self::PAUSE_HOLD,
            more_kinds: Vec::new(),
            wrap_kinds: None,
        }
    }
}

pub struct Node {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    pub tasks: Arc<Tasks>,
    pub ddl: Arc<Ddl>,
    pub backups: Arc<Backups>,
    pub cluster_id: String,
    /// The memory budget for index builds and backups.
    pub memory: MemoryBudget,
}

impl Node {
    /// Joins the cluster and starts the node's background services.
    pub fn open(config: NodeConfig) -> BoxFuture<'static, Result<Node, Error>> {
        Box::pin(async move {
            let catalog = Catalog::open(config.catalog.clone()).await?;
            Node::start(config, catalog).await
        })
    }

    /// Starts the node's background services on `catalog`, which was opened with `config.catalog`. A caller
    /// uses this instead of [`Node::open`] if its row source or task kinds need the catalog.
    pub fn start(config: NodeConfig, catalog: Arc<Catalog>) -> BoxFuture<'static, Result<Node, Error>> {
        Box::pin(async move {
            let store = config.catalog.store.clone();
            let slots = config.catalog.slots;
            // The id may be written here, because opening the catalog has checked that the store does not
            // belong to TiDB.
            let cluster_id = match config.cluster_id {
                Some(id) => id,
                None => cluster_id(&store).await?,
            };
            let backfill = Backfill::new(BackfillConfig {
                store: store.clone(),
                catalog: catalog.clone(),
                slots,
                memory: config.memory.clone(),
                scratch_directory: config.scratch_directory,
                cluster_id: cluster_id.clone(),
                open_storage: config.open_storage,
                row_source: config.row_source,
            });
            let backups = Backups::new(BackupsConfig {
                store: store.clone(),
                catalog: catalog.clone(),
                slots,
                memory: config.memory.clone(),
            });
            let mut kinds = task_kinds(&backfill);
            kinds.extend(backups.task_kinds());
            kinds.extend(config.more_kinds);
            if let Some(wrap) = config.wrap_kinds {
                kinds = wrap(kinds);
            }
            let tasks = Tasks::start(
                TasksConfig {
                    store: store.clone(),
                    catalog: catalog.clone(),
                    slots,
                    retry: config.retry,
                    poll: config.poll,
                    heartbeat: config.heartbeat,
                    placement: config.place,
                },
                kinds,
            );
            let ddl = Ddl::start(DdlConfig {
                store: store.clone(),
                catalog: catalog.clone(),
                tasks: tasks.clone(),
                backfill,
                retry: config.retry,
                poll: config.poll,
                pause_hold: config.pause_hold,
            });
            Ok(Node {
                cluster_id,
                store,
                catalog,
                tasks,
                ddl,
                backups,
                memory: config.memory,
            })
        })
    }

    /// Hands running work over to other nodes and leaves the cluster. Job steps and subtasks get `timeout` to
    /// stop.
    pub fn shutdown(&self, timeout: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            tokio::join!(self.ddl.shutdown(timeout), self.tasks.shutdown(timeout));
            self.catalog.shutdown().await;
        })
    }
}
