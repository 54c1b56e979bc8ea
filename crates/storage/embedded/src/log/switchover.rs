//! The store's part of a switchover: it passes the request to the log shipper, ends the log, and turns the data
//! directory into a replica at that position.

use std::sync::atomic::Ordering;

use fjall::PersistMode;
use tokio::sync::{mpsc, oneshot};

use super::{Log, ReplicaCondition, StoreLog};
use crate::meta;
use ilmenite_store::{Error, Result, Switchover};

/// The channel for the reply to a request for a switchover.
pub type SwitchoverRequest = oneshot::Sender<Result<Switchover>>;

impl Log {
    pub(crate) async fn request_switchover(&self) -> Result<Switchover> {
        let busy = || {
            Error::Invalid(
                "cannot switch over, because the store is starting, stopping or switching over".into(),
            )
        };
        let (request, reply) = oneshot::channel();
        let requests = self.switchover_requests.get().ok_or_else(busy)?;
        requests.try_send(request).map_err(|_| busy())?;
        reply.await.map_err(|_| busy())?
    }

    /// Fails if the log accepts no more records.
    pub(super) fn check_appendable(&self) -> Result<()> {
        match self.is_sealed.load(Ordering::SeqCst) {
            true => Err(crate::error::closed()),
            false => self.health.check(),
        }
    }
}

impl StoreLog {
    /// Returns the requests of `Store::begin_switchover`. Only the first caller receives any.
    pub fn switchover_requests(&self) -> mpsc::Receiver<SwitchoverRequest> {
        let (requests, receiver) = mpsc::channel(1);
        self.log.switchover_requests.get_or_init(|| requests);
        receiver
    }

    /// Ends the log of a closed store, whose data then equals that of a replica at the log's end. Returns `false`
    /// while an ingest or a range deletion is running, because they are logged after they take effect.
    pub fn seal(&self) -> bool {
        let ingests = self.log.order.lock();
        let is_idle = *ingests == 0 && self.core.keyspaces.meta.prefix(meta::DELETING).next().is_none();
        self.log.is_sealed.fetch_or(is_idle, Ordering::SeqCst) || is_idle
    }

    /// Durably turns the directory into a replica. The log must be sealed and shipped. This call blocks.
    pub fn demote(&self) -> Result<()> {
        let (keyspaces, end) = (&self.core.keyspaces, self.end());
        if !self.log.is_sealed.load(Ordering::SeqCst) || self.shipped_to() != end {
            return Err(Error::Bug(
                "a store with unshipped changes cannot become a replica".into(),
            ));
        }
        let mut batch = keyspaces.db.batch().durability(Some(PersistMode::SyncAll));
        batch.insert(&keyspaces.meta, meta::LOG_POSITION, end.encode());
        batch.insert(&keyspaces.meta, meta::REPLICA, ReplicaCondition::Sound.encode());
        batch.commit().map_err(|e| keyspaces.map_error(e))
    }
}
