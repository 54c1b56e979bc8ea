//! Defines one node's `Catalog`: its cached schema, its cluster membership, and the background tasks that
//! keep both up to date.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_base::{ErrorClass, Notifier, RetryPolicy, rng};
use ilmenite_store::{StoreRef, cluster_version, rows};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::auto_id::{AutoIdTable, ClusterIds};
use crate::bootstrap::bootstrap;
use crate::clock::{Clock, SystemClock};
use crate::error::{Error, Result};
use crate::format;
use crate::mdl::TransactionPins;
use crate::meta::MetaReader;
use crate::metrics::METRICS;
use crate::node::{Addresses, NodeHealth, NodeThrottling, node_number, running_nodes};
use crate::node_state::LocalNodeState;
use crate::owner::Ownership;
use crate::pins::{Blocker, OpenTransaction, PinReleaseWatch};
use crate::role::check_store_for_worker;
use crate::schema_sync::{SchemaFollowerState, SyncRequests};
use crate::wake::{TOPICS, Topic, WakeTransport, WakeupState};
use crate::{NodeInfo, NodeRole, SchemaVersion, SchemaView, keys};

/// The intervals at which a node polls for new schema versions. The longer one applies if no other node waits
/// for this one, as on an exclusive store or on a worker.
const POLL_ALONE: Duration = Duration::from_secs(1);
const POLL_AMONG_OTHERS: Duration = Duration::from_millis(50);
/// The retry policy for joining the cluster when the catalog is opened.
const JOIN: RetryPolicy = RetryPolicy {
    max_attempts: 10,
    max_elapsed: Duration::from_secs(60),
    base_delay: Duration::from_millis(20),
    max_delay: Duration::from_millis(200),
};
/// The maximum time that shutdown may take.
const SHUTDOWN_TIME: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct CatalogConfig {
    pub store: StoreRef,
    pub role: NodeRole,
    /// The address that clients connect to, as `host:port`.
    pub address: String,
    pub status_address: String,
    /// The server's version.
    pub version: String,
    /// See `NodeInfo::newest_version`.
    pub newest_version: u32,
    pub service_scope: String,
    /// An id for the node's local storage and its contents, or empty if the node has none. The id survives a
    /// process restart. It changes when the machine reboots, because a reboot may lose local files.
    pub local_id: String,
    /// The identity of a file lock that this process holds until it exits, or empty if it has none. Another node with
    /// the same identity has therefore exited.
    pub process_lock: String,
    /// The number of subtasks that the node can run concurrently.
    pub slots: u32,
    /// The lease duration: how long the node may be unreachable before other nodes proceed without it.
    pub lease: Duration,
    /// Whether this is guaranteed to be the store's only node, in any process. No other node can then declare
    /// it dead, so its lease never expires, however long the process is suspended.
    pub alone: bool,
    /// Whether the node takes AUTO_INCREMENT values from the DDL owner. All nodes of a cluster must agree on it.
    pub forwards_ids: bool,
    /// The interval for polling for new schema versions, or `None` for a default that depends on the store.
    pub poll: Option<Duration>,
    /// The clock with which the node checks whether its lease is still valid.
    pub clock: Arc<dyn Clock>,
}

impl CatalogConfig {
    pub const DEFAULT_LEASE: Duration = Duration::from_secs(15);

    /// Returns the time between two lease renewals. A lease that is longer than the default is renewed just as
    /// often, so that all of its extra time is available during an outage of the store.
    pub(crate) fn renewal_interval(&self) -> Duration {
        self.lease.min(Self::DEFAULT_LEASE) / 3
    }

    pub fn new(store: StoreRef) -> Self {
        CatalogConfig {
            store,
            role: NodeRole::Sql,
            address: String::new(),
            status_address: String::new(),
            version: env!("CARGO_PKG_VERSION").into(),
            newest_version: cluster_version::newest(),
            service_scope: String::new(),
            local_id: String::new(),
            process_lock: String::new(),
            slots: 1,
            lease: Self::DEFAULT_LEASE,
            alone: false,
            forwards_ids: false,
            poll: None,
            clock: Arc::new(SystemClock::new()),
        }
    }
}

/// A node's access point to schema metadata and cluster membership. Each node has one. Dropping it without
/// `shutdown` looks like a crash to other nodes, which wait for its lease to expire.
pub struct Catalog {
    pub(crate) config: CatalogConfig,
    pub(crate) store: StoreRef,
    /// See `NodeInfo::number`.
    pub(crate) number: u16,
    pub(crate) start_ms: u64,
    pub(crate) addresses: Mutex<Addresses>,
    pub(crate) service_scope: Mutex<String>,
    /// The scope that `set_task_scope` has set, or an empty string.
    pub(crate) task_scope: Mutex<String>,
    /// See `set_starting`.
    pub(crate) is_starting: watch::Sender<bool>,
    pub(crate) pace: Mutex<NodeThrottling>,
    pub(crate) health: Mutex<NodeHealth>,
    pub(crate) local: Arc<LocalNodeState>,
    pub(crate) owner: Ownership,
    pub(crate) auto_ids: AutoIdTable,
    pub(crate) cluster_ids: ClusterIds,
    /// The transactions and nodes that block each DDL job's wait for all nodes to use a new schema version,
    /// by job id.
    pub(crate) blockers: Mutex<BTreeMap<i64, Vec<Blocker>>>,
    pub(crate) asked: Mutex<SyncRequests>,
    /// Whether the current loss of the lease has already been logged.
    pub(crate) is_lease_loss_reported: AtomicBool,
    pub(crate) renew_now: Arc<Notify>,
    pub(crate) campaign_now: Arc<Notify>,
    pub(crate) waking: WakeupState,
    follow_now: Arc<Notify>,
    changed: watch::Sender<SchemaVersion>,
    settings: Mutex<Option<bytes::Bytes>>,
    settings_changed: watch::Sender<u64>,
    /// The lock that serializes loading of schema versions.
    turn: tokio::sync::Mutex<()>,
    /// Whether the last attempt to load the newest schema version failed. If so, a node in a multi-node
    /// cluster must load that version before it can renew its lease (see `renew`).
    pub(crate) is_behind: AtomicBool,
    /// The next time to retry loading unreadable table definitions.
    reread_at: Mutex<Instant>,
    /// The next time at which the DDL owner deletes the rows of dead nodes.
    cleanup_at: Mutex<Instant>,
    stop: CancellationToken,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

pub(crate) type BackgroundRound<'a> = Pin<Box<dyn Future<Output = Pause> + Send + 'a>>;

/// The pause between two rounds of a background task.
pub(crate) struct Pause {
    time: Duration,
    /// Whether the pause ends early when a local transaction releases its metadata locks.
    until_pins_go: bool,
}

impl Pause {
    pub(crate) fn of(time: Duration) -> Self {
        Pause {
            time,
            until_pins_go: false,
        }
    }
}

impl Catalog {
    /// Bootstraps the store if it is new, joins the cluster, loads all schemas, and makes one attempt to
    /// become the DDL owner. Must be called within a Tokio runtime, on which it spawns the background tasks.
    ///
    /// A worker only joins and loads the schemas. It fails with `NotBootstrapped` or `NotUpgraded` unless a
    /// SQL node has opened the store before.
    pub fn open(config: CatalogConfig) -> BoxFuture<'static, Result<Arc<Self>>> {
        Box::pin(async move {
            let store = config.store.clone();
            let number = match config.role {
                NodeRole::Sql => {
                    bootstrap(&store).await?;
                    let running = running_nodes(&store, store.timestamp().await?).await?;
                    format::upgrade(&store, format::UPGRADES, &running).await?;
                    crate::store_defaults::record_missing(&store).await?;
                    node_number(&store).await?
                }
                // A worker needs no number because it has no connections. Hundreds of workers can therefore start
                // concurrently without conflicting on the counter.
                NodeRole::Worker => check_store_for_worker(&store).await.map(|()| 0)?,
            };
            let start_ms = store.timestamp().await?.millis();
            let node_id = uuid::Builder::from_random_bytes(rng::bytes())
                .into_uuid()
                .to_string();
            let catalog = Arc::new(Catalog {
                number,
                start_ms,
                addresses: Mutex::new(Addresses {
                    mysql: config.address.clone(),
                    status: config.status_address.clone(),
                }),
                service_scope: Mutex::new(config.service_scope.clone()),
                task_scope: Mutex::default(),
                is_starting: watch::Sender::new(false),
                pace: Mutex::default(),
                health: Mutex::default(),
                local: Arc::new(LocalNodeState::new(node_id, config.clock.clone(), config.alone)),
                owner: Ownership::new(),
                auto_ids: AutoIdTable::default(),
                cluster_ids: ClusterIds::default(),
                blockers: Mutex::default(),
                asked: Mutex::default(),
                is_lease_loss_reported: AtomicBool::new(false),
                renew_now: Arc::default(),
                campaign_now: Arc::default(),
                waking: WakeupState::default(),
                follow_now: Arc::default(),
                changed: watch::Sender::new(0),
                settings: Mutex::default(),
                settings_changed: watch::Sender::new(0),
                turn: tokio::sync::Mutex::default(),
                is_behind: AtomicBool::new(false),
                reread_at: Mutex::new(Instant::now()),
                cleanup_at: Mutex::new(Instant::now()),
                stop: CancellationToken::new(),
                tasks: Mutex::default(),
                store,
                config,
            });
            let mut attempts = JOIN.begin();
            while let Err(e) = catalog.join().await {
                if e.class() != ErrorClass::Transient || !attempts.wait_for_retry().await {
                    return Err(e);
                }
                tracing::warn!(error = %e, "failed to join the cluster; retrying");
            }
            if let Err(e) = catalog.end_leases_of_predecessors().await {
                tracing::warn!(error = %e, "failed to end the lease of this node's previous run; it will expire");
            }
            if let Err(e) = catalog.campaign().await {
                tracing::warn!(error = %e, "DDL owner election failed; retrying");
            }
            catalog.start();
            Ok(catalog)
        })
    }

    fn start(self: &Arc<Self>) {
        self.spawn(self.renew_now.clone(), self.config.renewal_interval(), |c| {
            Box::pin(async { Pause::of(c.keep_lease().await) })
        });
        self.spawn(self.campaign_now.clone(), self.campaign_interval(), |c| {
            Box::pin(c.owner_round())
        });
        self.spawn(self.waking.look_at_peers_now.clone(), Duration::ZERO, |c| {
            Box::pin(c.peers_round())
        });
        let follower = Arc::new(tokio::sync::Mutex::new(SchemaFollowerState::default()));
        self.spawn(self.follow_now.clone(), Duration::ZERO, move |c| {
            let follower = follower.clone();
            Box::pin(async move { c.follow_round(&mut *follower.lock().await).await })
        });
    }

    /// Spawns a background task that runs `round` repeatedly until the catalog is shut down or dropped.
    /// `first` is the initial delay, and `wake` ends a pause early.
    pub(crate) fn spawn<F>(self: &Arc<Self>, wake: Arc<Notify>, first: Duration, round: F)
    where
        F: for<'a> Fn(&'a Catalog) -> BackgroundRound<'a> + Send + Sync + 'static,
    {
        let weak: Weak<Catalog> = Arc::downgrade(self);
        let stop = self.stop.clone();
        let local = self.local.clone();
        let work = async move {
            tokio::select! {
                biased;
                _ = stop.cancelled() => return,
                _ = tokio::time::sleep(first) => {}
                _ = wake.notified() => {}
            }
            let mut watch: Option<PinReleaseWatch<'_>> = None;
            loop {
                // Subscribe to metadata lock releases before running `round`, so that a transaction that ends
                // just after `round` has checked the locks is not missed.
                let gone = watch.is_some().then(|| local.pins.gone());
                let Some(catalog) = weak.upgrade() else { return };
                let pause = round(&catalog).await;
                drop(catalog);
                if pause.until_pins_go && gone.is_none() {
                    watch = Some(local.pins.watch());
                    continue;
                }
                let pins = async {
                    match gone {
                        Some(gone) => gone.await,
                        None => std::future::pending().await,
                    }
                };
                tokio::select! {
                    biased;
                    _ = stop.cancelled() => return,
                    _ = tokio::time::sleep(pause.time) => {}
                    _ = wake.notified() => {}
                    _ = pins => {}
                }
                if !pause.until_pins_go {
                    watch = None;
                }
            }
        };
        self.tasks.lock().push(tokio::spawn(work));
    }

    async fn owner_round(&self) -> Pause {
        if let Err(e) = self.campaign().await {
            tracing::warn!(error = %e, "failed to check or elect the DDL owner; retrying");
        } else if let Some(term) = self.owner_term() {
            if let Err(e) = self.clear_sync_requests(&term).await {
                tracing::warn!(error = %e, "failed to delete old schema sync requests; retrying");
            }
            if self.is_cleanup_due() {
                if let Err(e) = self.remove_dead_nodes(term.guard()).await {
                    tracing::warn!(error = %e, "failed to remove dead nodes from the registry; retrying");
                }
                if let Err(e) = self.remove_forgotten_calls().await {
                    tracing::warn!(error = %e, "failed to delete abandoned requests between nodes; retrying");
                }
            }
        }
        Pause::of(self.campaign_interval())
    }

    /// Returns whether it is time to delete the rows of dead nodes. This is rare, because it reads the row of
    /// every node.
    fn is_cleanup_due(&self) -> bool {
        let mut due = self.cleanup_at.lock();
        let is_due = *due <= Instant::now();
        if is_due {
            *due = Instant::now() + self.config.lease * 2;
        }
        is_due
    }

    async fn peers_round(&self) -> Pause {
        if self.waking.reaches_others()
            && let Err(e) = self.refresh_peers().await
        {
            tracing::warn!(error = %e, "failed to refresh the list of nodes; retrying");
        }
        // A refresh reads every node's row, so it is less frequent in a large cluster. A node that joins still
        // triggers one immediately.
        const MANY_PEERS: usize = 32;
        match self.peer_addresses().len() < MANY_PEERS {
            true => Pause::of(self.config.renewal_interval()),
            false => Pause::of(self.config.lease),
        }
    }

    /// Reads the nodes to which this node sends wakeups. A worker's only peer is the DDL owner, because reads
    /// and wakeups would otherwise grow with the square of the number of workers.
    async fn refresh_peers(&self) -> Result<()> {
        let owner = self.owner().await?.map(|owner| owner.node_id);
        let mut nodes = match (self.role(), &owner) {
            (NodeRole::Sql, _) => self.live_nodes().await?,
            (NodeRole::Worker, Some(owner)) => {
                let row = rows::read::<NodeInfo>(&self.store, keys::node(owner)).await?;
                row.into_iter().map(|row| row.value).collect()
            }
            (NodeRole::Worker, None) => Vec::new(),
        };
        nodes.retain(|node| node.id != self.local.node_id && !node.status_address.is_empty());
        let peers = nodes
            .into_iter()
            .map(|node| (node.id, node.status_address, node.role));
        self.waking.set_peers(peers);
        *self.waking.owner.lock() = owner;
        Ok(())
    }

    async fn follow_round(&self, follower: &mut SchemaFollowerState) -> Pause {
        let suits = if self.store.exclusive() || self.role() == NodeRole::Worker {
            POLL_ALONE
        } else {
            POLL_AMONG_OTHERS
        };
        let open = self.follow(follower).await.unwrap_or_else(|e| {
            tracing::warn!(error = %e, "failed to check for new schema versions; retrying");
            false
        });
        if let Err(e) = self.poll_settings().await {
            tracing::warn!(error = %e, "failed to check for changed settings; retrying");
        }
        Pause {
            time: self
                .config
                .poll
                .unwrap_or_else(|| self.waking.poll_interval(suits)),
            until_pins_go: open,
        }
    }

    pub(crate) async fn stop_background_tasks(&self) {
        self.stop.cancel();
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            if let Err(e) = task.await {
                tracing::error!(error = %e, "a background task of the catalog failed");
            }
        }
    }

    /// Resigns as DDL owner, leaves the cluster and stops the background tasks. All transactions should have
    /// ended first, because otherwise other nodes must wait for this node's lease to expire. The call is
    /// idempotent and times out after two seconds.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let work = async {
                self.stop_background_tasks().await;
                if !self.is_live() {
                    return Ok::<_, Error>(());
                }
                self.resign().await?;
                self.leave().await?;
                self.wake_others(Topic::Nodes);
                Ok(())
            };
            match tokio::time::timeout(SHUTDOWN_TIME, work).await {
                Ok(Ok(())) => {}
                Ok(Err(e)) => {
                    tracing::warn!(error = %e, "failed to leave the cluster; other nodes will wait for this node's lease to expire")
                }
                Err(_) => tracing::warn!(
                    "timed out leaving the cluster; other nodes will wait for this node's lease to expire"
                ),
            }
            self.local.lease.lost();
            self.owner.set(None);
        })
    }

    pub fn store(&self) -> &StoreRef {
        &self.store
    }

    /// Returns the duration of this node's lease.
    pub fn lease(&self) -> Duration {
        self.config.lease
    }

    /// Returns the newest schema snapshot that this node has loaded.
    pub fn view(&self) -> Arc<SchemaView> {
        self.local.view.load_full()
    }

    /// Returns a receiver that is updated whenever this node loads a new schema version.
    pub fn changed(&self) -> watch::Receiver<SchemaVersion> {
        self.changed.subscribe()
    }

    /// Checks for a new schema version immediately instead of at the next poll. Called when another node
    /// reports a change.
    pub fn wake(&self) {
        self.follow_now.notify_one();
    }

    /// Sets the transport for sending wakeups to other nodes. Without a transport, other nodes notice this
    /// node's changes only when they poll.
    pub fn set_wake_transport(&self, transport: Arc<dyn WakeTransport>) {
        self.waking.set_transport(transport);
    }

    /// Returns the notifier that fires when another node sends a wakeup for `Answers`, `Jobs`, `Tasks` or
    /// `BinaryLog`. Local code that changes such rows must both fire this notifier and call `wake_others`.
    pub fn notifier(&self, topic: Topic) -> Notifier {
        self.waking.notifier(topic)
    }

    /// Sends a wakeup to the other nodes, without waiting for delivery. A worker wakes only the owner.
    pub fn wake_others(&self, topic: Topic) {
        self.waking.others(topic);
    }

    /// Sends a wakeup to the DDL owner, unless this node is the owner.
    pub fn wake_owner(&self, topic: Topic) {
        if self.owner_term().is_none() {
            self.waking.owner(topic);
        }
    }

    /// Handles a wakeup from another node. `topics` is a bit mask of `Topic` values.
    pub fn woken(&self, topics: u8) {
        for topic in TOPICS {
            if topics & topic as u8 == 0 {
                continue;
            }
            match topic {
                Topic::Nodes => {
                    self.waking.look_at_peers_now.notify_one();
                    self.campaign_now.notify_one();
                }
                Topic::Schema => self.wake(),
                Topic::Calls => self.waking.look_at_mailbox_now.notify_one(),
                _ => self.notifier(topic).notify(),
            }
        }
    }

    /// Returns the status addresses of the nodes to which this node sends wakeups.
    pub fn peer_addresses(&self) -> Vec<String> {
        self.waking.peer_addresses()
    }

    /// Returns the open transactions that use tables, oldest first.
    pub fn open_transactions(&self) -> Vec<OpenTransaction> {
        self.local.pins.open()
    }

    /// Creates the metadata lock set for one connection's transactions. `connection_id` and `user` are
    /// reported when a transaction blocks a schema change.
    pub fn pins(&self, connection_id: u64, user: &str) -> TransactionPins {
        TransactionPins::new(self.local.clone(), connection_id, user.into())
    }

    /// Returns a receiver that is notified whenever settings change, on this node or another.
    pub fn settings_changed(&self) -> watch::Receiver<u64> {
        self.settings_changed.subscribe()
    }

    /// Checks the store for settings changes made by any node, and notifies subscribers.
    pub(crate) async fn poll_settings(&self) -> Result<()> {
        let ts = self.store.timestamp().await?;
        let now = self.store.get(keys::SETTINGS, ts).await?;
        let mut known = self.settings.lock();
        if *known != now {
            *known = now;
            drop(known);
            self.settings_changed.send_modify(|n| *n += 1);
        }
        Ok(())
    }

    /// Updates the cached schema to the store's current version. This is cheap if nothing has changed.
    pub async fn refresh(&self) -> Result<()> {
        self.refreshed().await.map(drop)
    }

    /// Does the same as `refresh`, and returns the resulting schema snapshot.
    pub(crate) fn refreshed(&self) -> BoxFuture<'_, Result<Arc<SchemaView>>> {
        Box::pin(async move {
            let _turn = self.turn.lock().await;
            let loaded = self.load_newest().await;
            self.is_behind.store(loaded.is_err(), Ordering::Relaxed);
            loaded
        })
    }

    /// Returns whether a table definition was unreadable and it is time to retry loading it.
    fn is_due_again(&self, view: &SchemaView) -> bool {
        let mut due = self.reread_at.lock();
        let is_due = view.has_unreadable() && *due <= Instant::now();
        if is_due {
            *due = Instant::now() + self.config.lease / 12;
        }
        is_due
    }

    async fn load_newest(&self) -> Result<Arc<SchemaView>> {
        self.failpoint("catalog::load::before")?;
        let held = self.view();
        let ts = self.store.timestamp().await?;
        let version = MetaReader::at(&self.store, ts).schema_version().await?;
        if version == held.version() && !self.is_due_again(&held) {
            return Ok(held);
        }
        if version < held.version() {
            return Err(Error::Bug(format!(
                "the store's schema version went backwards: it is {version}, but this node has already \
                 loaded {}",
                held.version()
            )));
        }
        let began = Instant::now();
        let advanced = held.advance(&MetaReader::at(&self.store, ts), version).await?;
        let (next, changes) = match advanced {
            Some(advanced) => (advanced.view, Some((advanced.changed, advanced.rebased))),
            None => {
                METRICS.full_loads.inc();
                (SchemaView::load(&self.store, ts).await?, None)
            }
        };
        let next = Arc::new(next);
        // Discard stale cached batches of auto-increment and row ids before making the new schema version
        // visible. A writer on the new version must not get cached ids that the schema change has assigned to
        // other rows.
        match changes {
            Some((changed, rebased)) => self.auto_ids.retain(&next, &changed, &rebased),
            None => self.auto_ids.clear(),
        }
        // Make the new schema version visible to transactions before checking for metadata locks on older
        // versions, so that no such lock can be taken after the check. See `mdl`.
        self.local.view.store(next.clone());
        METRICS.schema_version.set(version);
        METRICS.refresh_seconds.observe(began.elapsed().as_secs_f64());
        self.changed.send_replace(version);
        Ok(next)
    }

    /// Evaluates a failpoint that targets specific nodes within one process. `return(a b)` makes the nodes
    /// with addresses `a` and `b` fail as if the store were unreachable.
    pub(crate) fn failpoint(&self, name: &'static str) -> Result<()> {
        fail::fail_point!(name, |nodes: Option<String>| {
            let nodes = nodes.unwrap_or_default();
            if !nodes.split_whitespace().any(|node| node == self.config.address) {
                return Ok(());
            }
            let injected = format!("injected at {name}");
            Err(Error::Store(ilmenite_store::Error::Unavailable(injected)))
        });
        let _ = name;
        Ok(())
    }
}

impl Drop for Catalog {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
