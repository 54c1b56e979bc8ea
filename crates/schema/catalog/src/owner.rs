//! Elects the DDL owner, the one node that changes schemas and schedules tasks.
//!
//! Ownership is divided into terms. The owner row is constant during a term and different in every later
//! term, so it serves as a fencing token. A commit that has the row as a precondition is refused after the
//! term ends, however late it arrives.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_base::{Notifier, Subscription, json_codec};
use ilmenite_store::rows::{self, StoredMetadataRow, decode, encode};
use ilmenite_store::{Check, Error as StoreError, Precondition, Transaction, TxnMode};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::metrics::METRICS;
use crate::wake::Topic;
use crate::{Catalog, NodeInfo, NodeRole, keys};

/// The stored row that names the DDL owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerInfo {
    /// The owner's node id, or empty if the last owner resigned.
    pub node_id: String,
    /// The term number, which increases by one with each new owner.
    pub epoch: u64,
}

json_codec!(OwnerInfo);

/// One term of this node as the DDL owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnerTerm {
    pub epoch: u64,
    row: Bytes,
}

impl OwnerTerm {
    /// Returns a commit precondition that holds exactly as long as this node's current term as DDL owner
    /// lasts.
    pub fn guard(&self) -> Precondition {
        Precondition {
            key: Bytes::from_static(keys::OWNER),
            value: Some(self.row.clone()),
        }
    }
}

/// This node's local record of whether it is the DDL owner.
pub(crate) struct Ownership {
    terms: Mutex<OwnerTermState>,
    /// The notifier that fires when this node starts or stops acting as the DDL owner, or begins a new term
    /// as owner.
    changed: Notifier,
}

#[derive(Default)]
struct OwnerTermState {
    /// The term as DDL owner that this node believes it holds, even while its lease is expired.
    held: Option<OwnerTerm>,
    /// The term as DDL owner that is reported to the node's other components. It equals `held`, but is `None`
    /// while the lease is expired.
    announced: Option<OwnerTerm>,
}

impl Ownership {
    pub(crate) fn new() -> Self {
        Ownership {
            terms: Mutex::default(),
            changed: Notifier::new(),
        }
    }

    pub(crate) fn held(&self) -> Option<OwnerTerm> {
        self.terms.lock().held.clone()
    }

    fn change(&self, change: impl FnOnce(&mut OwnerTermState)) {
        let mut terms = self.terms.lock();
        let before = terms.announced.clone();
        change(&mut terms);
        if terms.announced != before {
            drop(terms);
            self.changed.notify();
        }
    }

    pub(crate) fn set(&self, term: Option<OwnerTerm>) {
        self.change(|terms| {
            terms.held = term;
            terms.announced = terms.held.clone();
        });
    }

    /// Resumes reporting this node's term as DDL owner, if it holds one, after its lease had expired.
    /// Subscribers are notified even if `silence` was not called, because the expiry alone hides the term.
    pub(crate) fn announce(&self) {
        let mut terms = self.terms.lock();
        terms.announced = terms.held.clone();
        drop(terms);
        self.changed.notify();
    }

    /// Stops reporting this node as the DDL owner, because the node has lost its lease.
    pub(crate) fn silence(&self) {
        self.change(|terms| terms.announced = None);
    }
}

impl Catalog {
    /// Returns this node's term, if it is the DDL owner and its lease is valid.
    pub fn owner_term(&self) -> Option<OwnerTerm> {
        if self.is_live() {
            self.owner.terms.lock().announced.clone()
        } else {
            None
        }
    }

    /// Returns a subscription that fires when this node gains or loses ownership, begins a new term, or
    /// regains its lease.
    pub(crate) fn owner_changed(&self) -> Subscription {
        self.owner.changed.subscribe()
    }

    /// Reads the current DDL owner from the store. Returns `None` if there has never been an owner or the
    /// last one resigned.
    pub async fn owner(&self) -> Result<Option<OwnerInfo>> {
        let row: Option<StoredMetadataRow<OwnerInfo>> = rows::read(&self.store, keys::OWNER.into()).await?;
        Ok(row.map(|row| row.value).filter(|info| !info.node_id.is_empty()))
    }

    /// Returns the interval at which the owner row is polled.
    pub(crate) fn campaign_interval(&self) -> Duration {
        (self.config.lease / 3).min(Duration::from_secs(1))
    }

    /// Checks which node is the DDL owner, and takes over if there is no live owner. A worker never does.
    pub(crate) async fn campaign(&self) -> Result<()> {
        if self.role() == NodeRole::Worker || !self.is_live() {
            return Ok(());
        }
        let ts = self.store.timestamp().await?;
        let row: Option<StoredMetadataRow<OwnerInfo>> =
            rows::read_at(&self.store, keys::OWNER.into(), ts).await?;
        if let Some(row) = &row {
            let info = &row.value;
            if info.node_id == self.local.node_id {
                let term = OwnerTerm {
                    epoch: info.epoch,
                    row: row.raw.clone(),
                };
                if self.owner.held().as_ref() != Some(&term) {
                    // The store names this node as the DDL owner, so an earlier election attempt committed
                    // without the node learning the outcome. Adopt that term.
                    self.asked.lock().of_others();
                    self.owner.set(Some(term));
                }
                return Ok(());
            }
            // Another node is or was the DDL owner. Discard any term that this node believed it held, and
            // forget the schema version waits that it started in that term.
            self.owner.set(None);
            self.asked.lock().forget();
            let node: Option<StoredMetadataRow<NodeInfo>> =
                rows::read_at(&self.store, keys::node(&info.node_id), ts).await?;
            if node.is_some_and(|node| node.value.is_live_at(ts)) {
                return Ok(());
            }
        }
        self.begin_term(row.map(|row| row.value)).await
    }

    /// Makes this node the DDL owner for a new term, provided that the owner row in the store still equals
    /// `before`.
    async fn begin_term(&self, before: Option<OwnerInfo>) -> Result<()> {
        self.failpoint("catalog::campaign::before")?;
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let row = txn.get(keys::OWNER).await?;
        let now: Option<OwnerInfo> = row.map(|row| decode(keys::OWNER, &row)).transpose()?;
        if now != before {
            return Ok(());
        }
        let info = OwnerInfo {
            node_id: self.local.node_id.clone(),
            epoch: before.map_or(0, |b| b.epoch) + 1,
        };
        let row = encode(&info)?;
        txn.put(keys::OWNER, row.clone(), Check::Unchanged)?;
        match txn.commit(self.commit_options()?).await {
            Ok(_) => {}
            // Another node won the election.
            Err(StoreError::WriteConflict { .. }) => return Ok(()),
            Err(e) => return Err(e.into()),
        }
        let term = OwnerTerm {
            epoch: info.epoch,
            row,
        };
        METRICS.owner_terms.inc();
        tracing::info!(node = %self.local.node_id, epoch = info.epoch, "this node is now the DDL owner");
        // Earlier DDL owners may have left rows that ask nodes to confirm a schema version. Those requests
        // are obsolete, so delete them.
        self.asked.lock().of_others();
        if let Err(e) = self.clear_sync_requests(&term).await {
            tracing::warn!(error = %e, "failed to delete earlier DDL owners' requests for nodes to confirm a schema version; will \
                 retry later");
        }
        self.owner.set(Some(term));
        // The other nodes must learn where to send the wakeups that are meant for the owner.
        self.wake_others(Topic::Nodes);
        Ok(())
    }

    /// Resigns as the DDL owner, so that another node can take over immediately.
    pub(crate) async fn resign(&self) -> Result<()> {
        let Some(term) = self.owner.held() else {
            return Ok(());
        };
        // The next owner may serve AUTO_INCREMENT values as soon as the commit is visible.
        self.owner.silence();
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        if txn.get(keys::OWNER).await?.as_ref() == Some(&term.row) {
            let info = OwnerInfo {
                node_id: String::new(),
                epoch: term.epoch,
            };
            txn.put(keys::OWNER, encode(&info)?, Check::Unchanged)?;
            txn.commit(self.commit_options()?).await?;
        }
        self.owner.set(None);
        Ok(())
    }
}
