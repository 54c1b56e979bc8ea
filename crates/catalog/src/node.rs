//! The registry of nodes, with a lease for each, in store time.
//!
//! A node writes its row anew well before its lease ends, and every commit it makes carries the lease's end as the
//! latest timestamp it may get. So once the store's time is past the end of a lease as it stands in the row, that node
//! changes nothing any more, whatever its clock says: nobody has to wait for it. A node that finds its lease ended
//! joins again: it writes its row, loads the schemas as they are after that, and only then lets transactions begin.
//!
//! Where there can be no other node (`CatalogConfig::alone`), nobody is to be protected from this one: it renews its row
//! like others, but nothing rests on that.

use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_store::rows::{self, encode};
use ilmenite_store::{
    Check, CommitOptions, Durability, Error as StoreError, ScanOptions, StoreRef, Timestamp, Transaction,
    TxnMode, Usage, run_txn,
};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::meta::MetaReader;
use crate::metrics::METRICS;
use crate::wake::Topic;
use crate::{Catalog, SchemaVersion, format, keys};

/// Tells rows of this process from those of earlier ones.
#[expect(
    clippy::disallowed_methods,
    reason = "drawn once a process, so it is not for a seed to say"
)]
static PROCESS: LazyLock<String> = LazyLock::new(|| uuid::Uuid::new_v4().to_string());

/// Where the nodes of other processes are that run at that time.
pub(crate) async fn running_nodes(store: &StoreRef, now: Timestamp) -> Result<Vec<String>> {
    // In an exclusive store rows of nodes are of processes that are over, or of this one.
    if store.exclusive() {
        return Ok(Vec::new());
    }
    let nodes = nodes_at(store, now).await?.into_iter();
    let of_others = nodes.filter(|node| node.is_live_at(now) && node.process != *PROCESS);
    Ok(of_others.map(|node| node.address).collect())
}

/// Nodes have numbers below this one.
pub const NODE_NUMBERS: u16 = 1 << 11;

/// The number for a node that starts: the one after that of whoever started last, so that one is used again as late as
/// can be.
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

/// A node's row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// Unique for each start of a node.
    pub id: String,
    /// No other node has it, from 1 on. 0: the node has the store to itself.
    #[serde(default)]
    pub number: u16,
    /// Where clients connect to, `host:port`.
    pub address: String,
    pub status_address: String,
    pub version: String,
    pub service_scope: String,
    /// See `CatalogConfig::local_id`.
    #[serde(default)]
    pub local_id: String,
    /// How many subtasks it can work on at once.
    pub slots: u32,
    /// Its program can sort the ranges of a shuffle.
    #[serde(default)]
    pub shuffles: bool,
    /// Milliseconds since 1970, in store time.
    pub start_ms: u64,
    /// The newest it held at the last renewal: for people, nothing rests on it.
    pub schema_version: SchemaVersion,
    pub lease_end: Timestamp,
    process: String,
    /// As of the last renewal.
    #[serde(default)]
    pub pace: NodePace,
    #[serde(default)]
    pub health: NodeHealth,
}

/// How a node is, for people: nothing rests on it. `None`: it does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeHealth {
    /// Of its machine's processors, whoever uses them.
    pub busy_percent: Option<u8>,
    pub memory_bytes: Option<u64>,
    pub memory_limit_bytes: Option<u64>,
    /// What builds have taken of `ilmenite_ddl_memory_budget`, and that.
    pub build_bytes: u64,
    pub build_budget_bytes: u64,
    /// Of a store in its own process.
    pub store: Option<Usage>,
    /// What the last renewal of its lease took, a read and a commit.
    pub store_micros: Option<u64>,
    /// Requests to object storage that had to be repeated, since its start.
    pub object_retries: u64,
}

/// How statements fare on a node, and builds because of that while they are held to a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodePace {
    /// What a statement of a hundred takes longer than; 0: hardly one comes.
    pub p99_micros: u64,
    /// What builds may have of the time, in thousandths; 0: nothing is said of that.
    pub share: u32,
    /// They are at work, with a share that statements may feel.
    #[serde(default)]
    pub hinders: bool,
    /// `p99_micros` without any builds, where that misses the target; otherwise 0.
    #[serde(default)]
    pub anyway_micros: u64,
}

impl NodeInfo {
    pub(crate) fn is_live_at(&self, ts: Timestamp) -> bool {
        self.lease_end >= ts
    }
}

/// Where a node is reached.
#[derive(Debug, Clone)]
pub(crate) struct Addresses {
    pub mysql: String,
    pub status: String,
}

/// All rows, dead nodes' too, as of `ts`.
pub(crate) async fn nodes_at(store: &StoreRef, ts: Timestamp) -> Result<Vec<NodeInfo>> {
    let rows = rows::scan_at(store, keys::nodes(), ts, ScanOptions::default()).await?;
    Ok(rows.into_iter().map(|row| row.value).collect())
}

impl Catalog {
    /// This node's id: unique for each start.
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

    /// Shows to other nodes with the next renewal, which this brings about at once.
    pub fn set_service_scope(&self, scope: &str) {
        *self.service_scope.lock() = scope.to_owned();
        self.renew_now.notify_one();
    }

    /// Shows to other nodes with the next renewal, which `at_once` brings about.
    pub fn show_pace(&self, pace: NodePace, at_once: bool) {
        *self.pace.lock() = pace;
        if at_once {
            self.renew_now.notify_one();
        }
    }

    /// Shows to other nodes with the next renewal. What is of the store is known here.
    pub fn show_health(&self, health: NodeHealth) {
        let store = self.store.usage();
        let mut shown = self.health.lock();
        *shown = NodeHealth {
            store,
            store_micros: shown.store_micros,
            ..health
        };
    }

    /// Can there be no other node?
    pub fn is_alone(&self) -> bool {
        self.config.alone
    }

    /// The ports are known only once they are bound. Shows to other nodes as `set_service_scope` does.
    pub fn set_addresses(&self, address: &str, status_address: &str) {
        *self.addresses.lock() = Addresses {
            mysql: address.to_owned(),
            status: status_address.to_owned(),
        };
        self.waking.announce_soon();
        self.renew_now.notify_one();
    }

    /// May this node write? False once its lease ended, until it has joined again.
    pub fn is_live(&self) -> bool {
        self.local.lease.is_live()
    }

    /// The store has refused a commit for the end of the lease, although this node took it to last: it slept, and its
    /// clock with it. Then it learns so, and joins again, at once.
    pub fn lease_refused(&self) {
        self.renew_now.notify_one();
    }

    /// Has the lease lasted until now, by the store's time? Then the schemas were not two versions on when something was
    /// read before this call. Errors: `LeaseLost`; the store's.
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

    /// The latest commit timestamp this node may get. Of a node that lost its lease, it lies in the past.
    pub fn lease_end(&self) -> Timestamp {
        self.local.lease.end()
    }

    /// For commits that rest on no table's definition; others take theirs from `TransactionPins`.
    /// Errors: `LeaseLost`.
    pub fn commit_options(&self) -> Result<CommitOptions> {
        if self.is_live() {
            Ok(self.local.lease.commit_options())
        } else {
            Err(Error::LeaseLost)
        }
    }

    /// The nodes whose lease has not ended, by id.
    pub async fn live_nodes(&self) -> Result<Vec<NodeInfo>> {
        let ts = self.store.timestamp().await?;
        let mut nodes = nodes_at(&self.store, ts).await?;
        // Of itself a node knows better than its row does.
        let is_self = |node: &NodeInfo| node.id == self.local.node_id && self.lease_end() >= ts;
        nodes.retain(|node| node.is_live_at(ts) || is_self(node));
        Ok(nodes)
    }

    /// The node's row as it is now.
    pub fn node_info(&self) -> NodeInfo {
        self.node_row(self.lease_end())
    }

    fn node_row(&self, lease_end: Timestamp) -> NodeInfo {
        let addresses = self.addresses.lock().clone();
        NodeInfo {
            shuffles: true,
            id: self.local.node_id.clone(),
            number: self.number,
            address: addresses.mysql,
            status_address: addresses.status,
            version: self.config.version.clone(),
            service_scope: self.service_scope(),
            local_id: self.config.local_id.clone(),
            slots: self.config.slots,
            start_ms: self.start_ms,
            schema_version: self.local.view.load().version(),
            lease_end,
            process: PROCESS.clone(),
            pace: *self.pace.lock(),
            health: *self.health.lock(),
        }
    }

    /// Writes the node's row anew, and begins to take part. Transactions begun before are doomed, unless this node has
    /// been the owner all the time, which waits for its own in any case, and no schema has changed since its lease ended.
    pub(crate) async fn join(&self) -> Result<()> {
        self.failpoint("catalog::renew::before")?;
        if self.is_behind.load(Ordering::Relaxed) {
            // Others would wait in vain for a node that cannot load the schemas.
            self.refresh().await?;
        }
        let asked = self.local.lease.clock();
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let now = txn.start_ts();
        // A node without a lease keeps nobody from upgrading the store.
        format::known_at(&self.store, now, format::newest(format::UPGRADES)).await?;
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
            // Nobody waits for the row, and a store that is full can be read, and emptied.
            Err(e @ StoreError::DiskFull(_)) if self.config.alone => {
                tracing::warn!(error = %e, "joining without the node's row");
            }
            Err(e) => return Err(e.into()),
        }
        // Whoever changes schemas from here on sees the row and waits for us; what changed before is loaded now.
        let version = self.refreshed().await?.version();
        // Another program on the same store may change schemas without being our owner. What cannot be read any more may have changed.
        let at_its_end = MetaReader::at(&self.store, self.lease_end().min(now));
        if term.is_none()
            || !at_its_end
                .schema_version()
                .await
                .is_ok_and(|then| then == version)
        {
            self.local.lease.next_incarnation();
        }
        self.local.lease.renewed(asked, self.config.lease, end);
        self.owner.announce();
        Ok(())
    }

    /// `LeaseLost` when it is too late. A node that cannot load the newest version lets its lease run out: then it writes
    /// nothing any more, and whoever waits for it to have that version goes on.
    async fn renew(&self) -> Result<()> {
        self.failpoint("catalog::renew::before")?;
        if self.is_behind.load(Ordering::Relaxed) && !self.config.alone {
            self.refresh().await?;
        }
        let asked = self.local.lease.clock();
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let key = keys::node(&self.local.node_id);
        if !self.config.alone && txn.get(&key).await?.is_none() {
            // Taken for dead, and cleaned up after.
            return Err(Error::LeaseLost);
        }
        let end = txn.start_ts().plus(self.config.lease);
        txn.put(key, encode(&self.node_row(end))?, Check::Unchanged)?;
        let options = CommitOptions {
            // Not after others may have taken this node for dead.
            max_commit_ts: Some(self.lease_end()),
            durability: Durability::Relaxed,
        };
        match txn.commit(options).await {
            Ok(_) => {
                self.local.lease.renewed(asked, self.config.lease, end);
                METRICS.lease_renewals.inc();
                Ok(())
            }
            Err(StoreError::CommitTooLate { .. }) => Err(Error::LeaseLost),
            Err(e) => Err(e.into()),
        }
    }

    /// One round of the lease's task: renew, or join again. Returns how long to wait for the next.
    pub(crate) async fn keep_lease(&self) -> Duration {
        let lease = self.config.lease;
        let failed = if self.is_live() {
            let began = tokio::time::Instant::now();
            match self.renew().await {
                Ok(()) => {
                    self.health.lock().store_micros = Some(began.elapsed().as_micros() as u64);
                    self.waking.shown();
                    return lease / 3;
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
            tracing::warn!(error = %failed, node = %self.local.node_id, "renewing the node's lease failed; trying again");
            return lease / 12;
        }
        self.local.lease.lost();
        self.owner.silence();
        if !self.lost_told.swap(true, Ordering::Relaxed) {
            METRICS.leases_lost.inc();
            tracing::error!(node = %self.local.node_id, "this node lost its lease: it refuses writes until it has joined again");
        }
        match self.join().await {
            Ok(()) => {
                self.wake_others(Topic::Nodes);
                self.lost_told.store(false, Ordering::Relaxed);
                tracing::info!(node = %self.local.node_id, "this node joined again");
                lease / 3
            }
            Err(e) => {
                tracing::warn!(error = %e, node = %self.local.node_id, "joining again failed; trying again");
                lease / 12
            }
        }
    }

    /// Removes the node's row, so that nobody waits for it, provided no transaction is open: one could still commit.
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

    /// The owner's: removes rows of nodes long dead. A node that comes back finds its row gone and joins again.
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
