//! Maintains the registry of nodes and their leases, which are measured in store timestamps.
//!
//! A node renews its row well before its lease expires, and every commit carries the lease expiry as its
//! maximum commit timestamp. After the store's time passes the expiry recorded in the row, the node cannot
//! change anything, whatever its own clock shows, so other nodes need not wait for it. A node that finds its
//! lease expired rejoins: it writes its row, then loads the current schemas, and only then lets transactions
//! begin.
//!
//! If there can be no other node (`CatalogConfig::alone`), fencing is unnecessary. The node still renews its
//! row, but correctness does not depend on that.

use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::json_codec;
use ilmenite_store::rows::{self, encode};
use ilmenite_store::{
    COMMIT_WINDOW, Check, CommitOptions, Durability, Error as StoreError, ScanOptions, StoreRef,
    StoreResourceUsage, Timestamp, Transaction, TxnMode, run_txn,
};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::meta::MetaReader;
use crate::metrics::METRICS;
use crate::wake::Topic;
use crate::{Catalog, NodeRole, SchemaVersion, format, keys};

/// A random id that distinguishes this process's node rows from those of other processes.
#[expect(
    clippy::disallowed_methods,
    reason = "the id is generated once per process, so it must not consume a simulation's seeded RNG"
)]
static PROCESS: LazyLock<String> = LazyLock::new(|| uuid::Uuid::new_v4().to_string());

/// Returns the addresses of the nodes in other processes that are live at `now`.
pub(crate) async fn running_nodes(store: &StoreRef, now: Timestamp) -> Result<Vec<String>> {
    // In an exclusive store, every node row belongs to this process or to one that has exited.
    if store.exclusive() {
        return Ok(Vec::new());
    }
    let nodes = nodes_at(store, now).await?.into_iter();
    let of_others = nodes.filter(|node| node.is_live_at(now) && node.process != *PROCESS);
    Ok(of_others.map(|node| node.address).collect())
}

/// The exclusive upper bound of node numbers.
pub const NODE_NUMBERS: u16 = 1 << 11;

/// Assigns a number to a starting node. Numbers are assigned round-robin, so that each is reused as late as
/// possible.
pub(crate) async fn node_number(store: &StoreRef) -> Result<u16> {
    if store.exclusive() {
        return Ok(0);
    }
    run_txn(store, CommitOptions::default(), |txn| {
        Box::pin(async move {
            let last = txn.get(keys::NODE_NUMBER).await?;
            let last = match &last {
                Some(raw) => rows::decode::<u16>(keys::NODE_NUMBER, raw)?,
                None => 0,
            };
            let nodes = nodes_at(txn.store(), txn.start_ts()).await?;
            let after = (last + 1..NODE_NUMBERS).chain(1..=last);
            let free = after
                .into_iter()
                .find(|number| nodes.iter().all(|node| node.number != *number));
            let number = free.ok_or(Error::TooManyNodes(NODE_NUMBERS - 1))?;
            txn.put(keys::NODE_NUMBER, encode(&number)?, Check::Unchanged)?;
            Ok(number)
        })
    })
    .await
}

/// A node's row in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The node's id, which is new on every start.
    pub id: String,
    #[serde(default)]
    pub role: NodeRole,
    /// A small number that is unique among the SQL nodes, starting at 1. It is 0 for a worker, and for a node
    /// that has exclusive use of the store.
    #[serde(default)]
    pub number: u16,
    /// The address that clients connect to, as `host:port`. For a worker, it is the status address.
    pub address: String,
    pub status_address: String,
    pub version: String,
    /// The newest cluster version that the node supports.
    #[serde(default)]
    pub newest_version: u32,
    pub service_scope: String,
    /// See `CatalogConfig::local_id`.
    #[serde(default)]
    pub local_id: String,
    /// The number of subtasks that the node can run concurrently.
    pub slots: u32,
    /// Whether the node can receive index entries from other nodes and sort them in memory during an index
    /// build. A worker cannot, because the entries would be lost when it leaves.
    #[serde(default)]
    pub shuffles: bool,
    /// The node's start time, in milliseconds since the Unix epoch according to the store's clock.
    pub start_ms: u64,
    /// The node's schema version at its last lease renewal. It is informational only.
    pub schema_version: SchemaVersion,
    pub lease_end: Timestamp,
    process: String,
    /// See `CatalogConfig::process_lock`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    process_lock: String,
    /// The node's latency and throttling figures at its last lease renewal.
    #[serde(default)]
    pub pace: NodeThrottling,
    #[serde(default)]
    pub health: NodeHealth,
}

json_codec!(NodeInfo);

/// A node's health figures, which are informational only. `None` means that a figure is unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeHealth {
    /// The CPU utilization of the whole machine, including other processes.
    pub busy_percent: Option<u8>,
    pub memory_bytes: Option<u64>,
    pub memory_limit_bytes: Option<u64>,
    /// The memory that index builds are using. `build_budget_bytes` is their limit,
    /// `ilmenite_ddl_memory_budget`.
    pub build_bytes: u64,
    pub build_budget_bytes: u64,
    /// The store's resource usage, if the store is embedded in this node's process.
    pub store: Option<StoreResourceUsage>,
    /// The duration of the last lease renewal, which is one read and one commit, in microseconds.
    pub store_micros: Option<u64>,
    /// The number of object storage requests that were retried since the node started.
    pub object_retries: u64,
    /// The rate of queries, DML and transaction control statements in the last measurement round.
    pub statements_per_second: Option<u64>,
}

/// A node's statement latency, and the resulting throttling of index builds while a latency target is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeThrottling {
    /// The p99 statement latency in microseconds, or 0 if there are almost no statements.
    pub p99_micros: u64,
    /// The share of time for which throttled index builds may run, in thousandths, or 0 if no share is
    /// reported.
    pub share: u32,
    /// Whether index builds are running, and get enough time to affect statement latency.
    #[serde(rename = "hinders", default)]
    pub affects_latency: bool,
    /// The baseline p99 latency without any builds, in microseconds, if it exceeds the target. Otherwise 0.
    #[serde(rename = "anyway_micros", default)]
    pub baseline_p99_micros: u64,
}

impl NodeInfo {
    pub(crate) fn is_live_at(&self, ts: Timestamp) -> bool {
        self.lease_end >= ts
    }
}

/// A node's network addresses.
#[derive(Debug, Clone)]
pub(crate) struct Addresses {
    pub mysql: String,
    pub status: String,
}

/// Returns all node rows as of `ts`, including those of dead nodes.
pub(crate) async fn nodes_at(store: &StoreRef, ts: Timestamp) -> Result<Vec<NodeInfo>> {
    let rows = rows::scan_at(store, keys::nodes(), ts, ScanOptions::default()).await?;
    Ok(rows.into_iter().map(|row| row.value).collect())
}

/// Returns the directory part of a node's local id (`directory@boot`), which survives a reboot.
pub fn directory_of(local_id: &str) -> &str {
    local_id
        .split_once('@')
        .map_or(local_id, |(directory, _)| directory)
}

impl Catalog {
    /// Returns this node's id, which is new on every start.
    pub fn node_id(&self) -> &str {
        &self.local.node_id
    }

    /// See `NodeInfo::number`.
    pub fn node_number(&self) -> u16 {
        self.number
    }

    /// See `CatalogConfig::local_id`.
    pub fn local_id(&self) -> &str {
        &self.config.local_id
    }

    pub fn service_scope(&self) -> String {
        self.service_scope.lock().clone()
    }

    /// Sets the node's service scope, and triggers an immediate lease renewal to publish it to other nodes.
    pub fn set_service_scope(&self, scope: &str) {
        *self.service_scope.lock() = scope.to_owned();
        self.renew_now.notify_one();
    }

    /// Sets the latency and throttling figures that the next lease renewal publishes. `immediately` triggers
    /// that renewal immediately.
    pub fn publish_throttling(&self, pace: NodeThrottling, immediately: bool) {
        *self.pace.lock() = pace;
        if immediately {
            self.renew_now.notify_one();
        }
    }

    /// Sets the health figures that the next lease renewal publishes. The catalog fills in the store's
    /// figures itself.
    pub fn show_health(&self, health: NodeHealth) {
        let store = self.store.usage();
        let mut shown = self.health.lock();
        *shown = NodeHealth {
            store,
            store_micros: shown.store_micros,
            ..health
        };
    }

    /// Returns whether this is guaranteed to be the store's only node.
    pub fn is_alone(&self) -> bool {
        self.config.alone
    }

    /// Sets the node's addresses, whose ports are known only after binding. An immediate lease renewal
    /// publishes them to other nodes.
    pub fn set_addresses(&self, address: &str, status_address: &str) {
        *self.addresses.lock() = Addresses {
            mysql: address.to_owned(),
            status: status_address.to_owned(),
        };
        self.waking.announce_soon();
        self.renew_now.notify_one();
    }

    /// Returns whether this node may write. It may not from the expiry of its lease until it has rejoined.
    pub fn is_live(&self) -> bool {
        self.local.lease.is_live()
    }

    /// Triggers an immediate lease check after the store refused a commit because the lease had expired. The
    /// node's own clock can miss the expiry if the machine was suspended. The check makes the node rejoin.
    pub fn lease_refused(&self) {
        self.renew_now.notify_one();
    }

    /// Confirms against the store's clock that the lease is still valid. If so, the cluster's schema was at
    /// most one version ahead during any read made before this call. Fails with `LeaseLost` or a store error.
    pub async fn confirm_lease(&self) -> Result<()> {
        if self.store.exclusive() {
            return Ok(());
        }
        let now = self.store.timestamp().await?;
        if self.is_live() && now <= self.lease_end() {
            return Ok(());
        }
        self.lease_refused();
        Err(Error::LeaseLost)
    }

    /// Returns the highest commit timestamp that this node may use. It is in the past if the node has lost
    /// its lease.
    pub fn lease_end(&self) -> Timestamp {
        self.local.lease.end()
    }

    /// Returns the options for commits that depend on no table definition. Other commits must get theirs from
    /// `TransactionPins`. Fails with `LeaseLost` if the lease has expired.
    pub fn commit_options(&self) -> Result<CommitOptions> {
        if self.is_live() {
            Ok(self.local.lease.commit_options())
        } else {
            Err(Error::LeaseLost)
        }
    }

    /// Returns the nodes whose lease has not expired, ordered by id.
    pub fn live_nodes(&self) -> BoxFuture<'_, Result<Vec<NodeInfo>>> {
        Box::pin(async move {
            let ts = self.store.timestamp().await?;
            let mut nodes = nodes_at(&self.store, ts).await?;
            // For this node, the in-memory lease is more current than the stored row.
            let is_self = |node: &NodeInfo| node.id == self.local.node_id && self.lease_end() >= ts;
            nodes.retain(|node| node.is_live_at(ts) || is_self(node));
            Ok(nodes)
        })
    }

    /// Returns this node's registry row with its current values.
    pub fn node_info(&self) -> NodeInfo {
        self.node_row(self.lease_end())
    }

    fn node_row(&self, lease_end: Timestamp) -> NodeInfo {
        let addresses = self.addresses.lock().clone();
        NodeInfo {
            role: self.role(),
            shuffles: self.role() == NodeRole::Sql,
            id: self.local.node_id.clone(),
            number: self.number,
            address: addresses.mysql,
            status_address: addresses.status,
            version: self.config.version.clone(),
            newest_version: self.config.newest_version,
            service_scope: self.service_scope(),
            local_id: self.config.local_id.clone(),
            slots: self.config.slots,
            start_ms: self.start_ms,
            schema_version: self.local.view.load().version(),
            lease_end,
            process: PROCESS.clone(),
            process_lock: self.config.process_lock.clone(),
            pace: *self.pace.lock(),
            health: *self.health.lock(),
        }
    }

    /// Joins or rejoins the cluster by writing the node's registry row and loading the schemas.
    ///
    /// Transactions that began earlier can no longer commit, unless this node has stayed the DDL owner and
    /// the schema has not changed since the lease expired. That case is safe because the owner always waits
    /// for its own transactions.
    pub(crate) async fn join(&self) -> Result<()> {
        self.failpoint("catalog::renew::before")?;
        if self.is_behind.load(Ordering::Relaxed) {
            // Do not join while the schemas cannot be loaded, because other nodes would wait for this node in
            // vain.
            self.refresh().await?;
        }
        let asked = self.local.lease.clock();
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let now = txn.start_ts();
        // Check the format again, because another node may have upgraded the store while this node had no
        // lease.
        format::known_at(&self.store, now).await?;
        if self.store.exclusive() {
            for node in nodes_at(&self.store, now).await? {
                if node.process != *PROCESS {
                    txn.delete(keys::node(&node.id), Check::Unchanged)?;
                }
            }
        }
        let term = self.owner.held();
        if let Some(term) = &term {
            let guard = term.guard();
            txn.require(guard.key, guard.value);
        }
        let end = now.plus(self.config.lease);
        txn.put(
            keys::node(&self.local.node_id),
            encode(&self.node_row(end))?,
            Check::Unchanged,
        )?;
        let relaxed = CommitOptions {
            durability: Durability::Relaxed,
            ..CommitOptions::default()
        };
        match txn.commit(relaxed).await {
            Ok(_) => {}
            Err(StoreError::PreconditionFailed { .. }) if term.is_some() => {
                self.owner.set(None);
                return Err(Error::NotOwner);
            }
            // A single node may start without its registry row, because no other node depends on the row. The
            // user can then read a store whose disk is full and free up space.
            Err(e @ StoreError::DiskFull(_)) if self.config.alone => {
                tracing::warn!(error = %e, "cannot register this node because the disk is full; starting anyway");
            }
            Err(e) => return Err(e.into()),
        }
        self.admit_own_version().await?;
        // Load the schemas after writing the node's registry row. Any later schema change sees the row and
        // waits for this node, and earlier changes are loaded here.
        let version = self.refreshed().await?.version();
        // Check whether the schema changed while the lease was expired, even if this node stayed the DDL
        // owner, because other software on the same store, such as TiDB, may change schemas. If the schema
        // version at lease expiry is no longer readable, assume that it has changed.
        let at_its_end = MetaReader::at(&self.store, self.lease_end().min(now));
        if term.is_none()
            || !at_its_end
                .schema_version()
                .await
                .is_ok_and(|then| then == version)
        {
            self.local.lease.next_incarnation();
        }
        self.extend_lease(asked, end);
        Ok(())
    }

    /// Shortens the leases of the nodes that held this process's lock before it, and so have exited. A commit that such
    /// a node has already sent can still take effect within `COMMIT_WINDOW`, so the lease lasts that long.
    pub(crate) async fn end_leases_of_predecessors(&self) -> Result<()> {
        if self.config.process_lock.is_empty() {
            return Ok(());
        }
        let (lock, own_id) = (self.config.process_lock.clone(), self.local.node_id.clone());
        run_txn(&self.store, CommitOptions::default(), move |txn| {
            let (lock, own_id) = (lock.clone(), own_id.clone());
            Box::pin(async move {
                let lease_end = txn.start_ts().plus(COMMIT_WINDOW);
                for node in nodes_at(txn.store(), txn.start_ts()).await? {
                    if node.process_lock == lock && node.id != own_id && node.lease_end > lease_end {
                        let key = keys::node(&node.id);
                        txn.put(key, encode(&NodeInfo { lease_end, ..node })?, Check::Unchanged)?;
                    }
                }
                Ok(())
            })
        })
        .await
    }

    /// Records a lease that the store has accepted. If the previous lease had expired, even only while the
    /// reply was in transit, the owner's services have stopped and must be woken.
    fn extend_lease(&self, asked: Duration, end: Timestamp) {
        if self.local.lease.renewed(asked, self.config.lease, end) {
            self.owner.announce();
        }
    }

    /// Renews the lease, or fails with `LeaseLost` if it has already expired. A node that cannot load the
    /// newest schema version lets its lease expire. It then stops writing, and the DDL owner stops waiting
    /// for it.
    pub(crate) async fn renew(&self) -> Result<()> {
        self.failpoint("catalog::renew::before")?;
        if self.is_behind.load(Ordering::Relaxed) && !self.config.alone {
            self.refresh().await?;
        }
        let asked = self.local.lease.clock();
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let key = keys::node(&self.local.node_id);
        if !self.config.alone && txn.get(&key).await?.is_none() {
            // The DDL owner considered this node dead and deleted its row.
            return Err(Error::LeaseLost);
        }
        let end = txn.start_ts().plus(self.config.lease);
        txn.put(key, encode(&self.node_row(end))?, Check::Unchanged)?;
        let options = CommitOptions {
            // The lease renewal must commit before the current lease expires, because other nodes may
            // consider this node dead after that.
            max_commit_ts: Some(self.lease_end()),
            durability: Durability::Relaxed,
        };
        match txn.commit(options).await {
            Ok(_) => {
                self.extend_lease(asked, end);
                METRICS.lease_renewals.inc();
                Ok(())
            }
            Err(StoreError::CommitTooLate { .. }) => Err(Error::LeaseLost),
            Err(e) => Err(e.into()),
        }
    }

    /// Runs one round of the lease task, which renews the lease or rejoins the cluster. Returns the delay
    /// before the next round.
    pub(crate) async fn keep_lease(&self) -> Duration {
        let interval = self.config.renewal_interval();
        let failed = if self.is_live() {
            let began = tokio::time::Instant::now();
            match self.renew().await {
                Ok(()) => {
                    self.health.lock().store_micros = Some(began.elapsed().as_micros() as u64);
                    self.waking.shown();
                    return interval;
                }
                Err(e) => {
                    METRICS.lease_renewals_failed.inc();
                    e
                }
            }
        } else {
            Error::LeaseLost
        };
        if !matches!(failed, Error::LeaseLost) {
            tracing::warn!(error = %failed, node = %self.local.node_id, "failed to renew the node's lease; retrying");
            return interval / 4;
        }
        self.local.lease.lost();
        self.owner.silence();
        if !self.is_lease_loss_reported.swap(true, Ordering::Relaxed) {
            METRICS.leases_lost.inc();
            tracing::error!(node = %self.local.node_id, "this node lost its lease and rejects writes until it has rejoined the cluster");
        }
        match self.join().await {
            Ok(()) => {
                self.wake_others(Topic::Nodes);
                self.is_lease_loss_reported.store(false, Ordering::Relaxed);
                tracing::info!(node = %self.local.node_id, "this node rejoined the cluster");
                interval
            }
            Err(e) => {
                tracing::warn!(error = %e, node = %self.local.node_id, "failed to rejoin the cluster; retrying");
                interval / 4
            }
        }
    }

    /// Deletes the node's row so that other nodes do not wait for it. The row stays if any transaction is
    /// open, because that transaction could still commit.
    pub(crate) async fn leave(&self) -> Result<()> {
        self.local.lease.lost();
        if self.local.pins.any() {
            return Ok(());
        }
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        txn.delete(keys::node(&self.local.node_id), Check::Unchanged)?;
        let relaxed = CommitOptions {
            durability: Durability::Relaxed,
            ..CommitOptions::default()
        };
        txn.commit(relaxed).await?;
        Ok(())
    }

    /// Deletes the rows of nodes that have been dead for a long time. The DDL owner runs this periodically. A
    /// node that comes back finds its row gone and rejoins.
    pub(crate) async fn remove_dead_nodes(&self, guard: ilmenite_store::Precondition) -> Result<()> {
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let now = txn.start_ts();
        let dead: Vec<Bytes> = nodes_at(&self.store, now)
            .await?
            .into_iter()
            .filter(|node| node.id != self.local.node_id && node.lease_end.plus(self.config.lease * 10) < now)
            .map(|node| keys::node(&node.id))
            .collect();
        if dead.is_empty() {
            return Ok(());
        }
        for key in dead {
            txn.delete(key, Check::Unchanged)?;
        }
        txn.require(guard.key, guard.value);
        txn.commit(self.commit_options()?).await?;
        Ok(())
    }
}
