//! A simulated node. It runs the real catalog, task framework and DDL code on stores and a clock that the
//! simulation controls.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_backfill::BackfillTuning;
use ilmenite_catalog::{Catalog, CatalogConfig, NodeRole};
use ilmenite_ddl::{Ddl, StorageLocation};
use ilmenite_node::NodeConfig;
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::MemoryBudget;
use ilmenite_store::StoreRef;
use ilmenite_task::{SubtaskPlacement, Tasks};
use tokio_util::sync::CancellationToken;

use crate::bucket::SimObjects;
use crate::bucket_state::SCRATCH;
use crate::link::{Link, LinkClock};
use crate::mutation::Mutation;
use crate::network::{Listener, SimNetwork};
use crate::store::SimStore;
use crate::task_kinds;
use crate::world::World;

/// The configuration shared by all nodes of a simulation.
#[derive(Debug, Clone, Copy)]
pub struct NodeSettings {
    pub lease: Duration,
    /// The interval at which the task framework and DDL workers poll when they receive no notification.
    pub poll: Duration,
    pub follow: Duration,
    /// The longest interval between two progress reports of a node that runs subtasks.
    pub heartbeat: Duration,
    /// Whether nodes wake each other. Otherwise they notice each other's changes only when they poll.
    pub wakeups: bool,
    pub slots: u32,
    pub memory_bytes: u64,
    /// The service scope of the nodes that serve no SQL.
    pub worker_scope: &'static str,
    /// Lower thresholds, with which small tables reach checkpoints, merge passes and several ingests.
    pub tuning: BackfillTuning,
    pub mutation: Option<Mutation>,
}

pub struct Node {
    pub number: usize,
    pub link: Arc<Link>,
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    pub tasks: Arc<Tasks>,
    pub ddl: Arc<Ddl>,
    /// The token that is cancelled when the node is killed, which disconnects its clients.
    pub killed: CancellationToken,
    pub(crate) services: ilmenite_node::Node,
}

impl Node {
    pub async fn open(
        world: &Arc<World>,
        number: usize,
        role: NodeRole,
        settings: NodeSettings,
    ) -> Result<Node, ilmenite_catalog::Error> {
        let link = Arc::new(Link::new(number));
        let store: StoreRef = Arc::new(SimStore {
            world: world.clone(),
            link: link.clone(),
            quiet: false,
        });
        let mut config = CatalogConfig::new(store.clone());
        let address = format!("n{number}");
        (config.address, config.status_address) = (address.clone(), address.clone());
        config.role = role;
        if role == NodeRole::Worker {
            config.service_scope = settings.worker_scope.into();
        }
        config.slots = settings.slots;
        config.lease = settings.lease;
        config.poll = Some(settings.follow);
        config.clock = Arc::new(LinkClock(link.clone()));
        // All nodes can share one scratch directory. A multi-node cluster sorts only through the object
        // store, and a single node restarts on the same machine.
        let bucket = |prefix: String| SimObjects {
            world: world.clone(),
            link: link.clone(),
            prefix,
        };
        let (cloud, scratch) = (bucket(String::new()), bucket(SCRATCH.into()));
        let open_storage = move |at: StorageLocation<'_>| {
            let (backend, name) = match at {
                StorageLocation::Uri(uri) => (cloud.clone(), uri.to_owned()),
                StorageLocation::Scratch(_) => (scratch.clone(), "scratch".to_owned()),
            };
            Ok(ObjectStorage::with_backend(Arc::new(backend), &name))
        };
        let (world_of_kinds, link_of_kinds) = (world.clone(), link.clone());
        let wrap = move |kinds| task_kinds::wrap(kinds, settings.mutation, &world_of_kinds, &link_of_kinds);
        let memory = MemoryBudget::new(settings.memory_bytes);
        let services = ilmenite_node::Node::open(NodeConfig {
            open_storage: Some(Arc::new(open_storage)),
            poll: settings.poll,
            heartbeat: settings.heartbeat,
            place: SubtaskPlacement::Runtime,
            wrap_kinds: Some(Box::new(wrap)),
            cluster_id: Some("sim".into()),
            ..NodeConfig::new(config, PathBuf::from("/simulated"), memory)
        })
        .await?;
        let (catalog, ddl) = (services.catalog.clone(), services.ddl.clone());
        ddl.backfill().set_tuning(settings.tuning);
        let listener = Listener {
            ddl: Arc::downgrade(&ddl),
            catalog: Arc::downgrade(&catalog),
            link: link.clone(),
        };
        world.listeners.lock().insert(address.clone(), listener);
        let network = Arc::new(SimNetwork {
            world: world.clone(),
            link: link.clone(),
        });
        ddl.set_shuffle_transport(network.clone());
        if settings.wakeups {
            catalog.set_wake_transport(network);
            // This announces the node to the others, as a server does after binding its ports.
            catalog.set_addresses(&address, &address);
        }
        world
            .log
            .note(|| format!("n{number} is up: {}", catalog.node_id()));
        Ok(Node {
            number,
            link,
            store,
            catalog,
            tasks: services.tasks.clone(),
            ddl,
            killed: CancellationToken::new(),
            services,
        })
    }
}
