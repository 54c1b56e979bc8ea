//! Extends the TTL of the locks by which other transactions judge whether a transaction is alive.

use std::sync::Arc;

use ilmenite_proto::kvrpcpb::TxnHeartBeatRequest;
use ilmenite_store::{Error, Result};

use super::Engine;
use crate::backoff::Backoff;
use crate::key_error::to_error;
use crate::registry::{TOO_OLD, Txn};

impl Engine {
    /// Returns the TTL in milliseconds for a lock taken now. TiKV counts a TTL from the start of the
    /// transaction.
    pub(crate) fn ttl_ms(&self, txn: &Txn) -> u64 {
        (txn.began.elapsed() + self.cluster.options.lock_ttl).as_millis() as u64
    }

    /// Starts sending heartbeats until the transaction ends, exceeds its maximum age, or loses its locks.
    pub(crate) fn start_heartbeat(self: &Arc<Self>, txn: &Arc<Txn>) {
        let token = {
            let mut locks = txn.locks.lock();
            if locks.heartbeat.is_some() {
                return;
            }
            let token = self.cluster.stop.child_token();
            locks.heartbeat = Some(token.clone());
            token
        };
        let (engine, txn) = (self.clone(), txn.clone());
        self.cluster.background.spawn(async move {
            tokio::select! {
                biased;
                _ = token.cancelled() => {}
                _ = engine.keep_alive(&txn) => {}
            }
        });
    }

    async fn keep_alive(&self, txn: &Txn) {
        let options = &self.cluster.options;
        loop {
            tokio::time::sleep(options.heartbeat_interval).await;
            if txn.is_older_than(options.max_transaction_age) {
                txn.locks.lock().lost = Some(TOO_OLD.into());
                return;
            }
            match self.heartbeat(txn).await {
                Ok(()) => {}
                Err(Error::LocksLost(_)) => return,
                // Keep sending heartbeats, because the store may recover before the primary lock expires.
                Err(e) => {
                    tracing::debug!(error = %e, start_ts = %txn.start_ts, "a transaction heartbeat failed")
                }
            }
        }
    }

    /// Extends the TTLs of the transaction's primary locks. Fails with `LocksLost` if one no longer exists.
    pub(crate) async fn heartbeat(&self, txn: &Txn) -> Result<()> {
        let (primaries, released_ts) = {
            let locks = txn.locks.lock();
            (locks.primaries(), locks.released_ts)
        };
        for primary in primaries {
            let request = TxnHeartBeatRequest {
                primary_lock: primary.clone(),
                start_version: txn.start_ts.0,
                advise_lock_ttl: self.ttl_ms(txn),
                ..TxnHeartBeatRequest::default()
            };
            let mut backoff = Backoff::new("heartbeat", self.cluster.options.lock_ttl);
            let Some(error) = self.cluster.by_key(&primary, &request, &mut backoff).await?.error else {
                continue;
            };
            let mut locks = txn.locks.lock();
            // The transaction itself may have released the lock in the meantime.
            if locks.released_ts == released_ts && locks.primaries().contains(&primary) {
                let error = to_error(*error, txn.start_ts);
                tracing::info!(%error, start_ts = %txn.start_ts, "a transaction lost its locks");
                locks.lost = Some(error.to_string());
                return locks.check();
            }
        }
        Ok(())
    }
}
