//! Keeps AUTO_INCREMENT values in order across the nodes of a cluster.
//!
//! Nodes send their requests to the DDL owner, which answers from memory (`blocks`). A node that cannot reach the owner
//! does not wait for a new one, but *bypasses* it:
//!
//! 1. It writes the row `i/auto_id_bypass`, which forbids blocks for `BYPASS_TIME`.
//! 2. It waits for `PERMIT_TIME`. The owner uses its blocks only for that long after it has read the row.
//! 3. It updates the counters in the store, until shortly before the row expires.
//!
//! The owner discards its blocks whenever the row has changed. Values are unique even if a clock misbehaves, because
//! each is reserved in the store before its use. Only their order depends on these times.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use ilmenite_base::json_codec;
use ilmenite_store::cluster_version::SHARDED_IDS;
use ilmenite_store::rows::{self, decode, encode};
use ilmenite_store::{Check, CommitOptions, Error as StoreError, Timestamp, Transaction, run_txn};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::request::{IdOperation, IdReply, IdRequest, IdTransport};
use super::state::{Permit, Reading};
use super::{Counter, MAX_ATTEMPTS};
use crate::error::{Error, Result};
use crate::{Catalog, NodeInfo, OwnerTerm, TableId, format, keys};

const PERMIT_TIME: Duration = Duration::from_millis(500);
const BYPASS_TIME: Duration = Duration::from_secs(30);
/// The part of `BYPASS_TIME` that a node does not use, because the store's clock can jump ahead.
const BYPASS_MARGIN: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct BypassRow {
    until: Timestamp,
}

json_codec!(BypassRow);

impl Catalog {
    pub fn set_id_transport(&self, transport: Arc<dyn IdTransport>) {
        self.cluster_ids.transport.get_or_init(|| transport);
    }

    /// Executes an operation on the table's AUTO_INCREMENT counter, wherever that counter is served.
    pub(super) async fn on_auto_increment(&self, table: TableId, operation: IdOperation) -> Result<u64> {
        let ids = self.auto_id(table, Counter::AutoIncrement);
        if !self.config.forwards_ids || !ids.bounds().is_served {
            return ids.apply(operation).await;
        }
        if let IdOperation::Raise { at_least } = operation
            && at_least <= ids.ids.passed.load(Ordering::Relaxed)
        {
            return Ok(at_least);
        }
        let result = Box::pin(self.route(table, operation)).await?;
        if operation != IdOperation::Peek {
            ids.ids.passed.fetch_max(result, Ordering::Relaxed);
        }
        Ok(result)
    }

    async fn route(&self, table: TableId, operation: IdOperation) -> Result<u64> {
        let in_store = async || self.auto_id(table, Counter::AutoIncrement).apply(operation).await;
        for _ in 0..MAX_ATTEMPTS {
            if let Some(result) = self.serve_as_owner(table, operation).await? {
                return Ok(result);
            }
            if let Some(end) = self.cluster_ids.current_bypass() {
                let result = in_store().await?;
                // A later result may lie above a new block.
                if Instant::now() < end {
                    return Ok(result);
                }
                continue;
            }
            match self.ask_owner(table, operation).await? {
                IdReply::Value(result) => return Ok(result),
                IdReply::Exhausted => return Err(Error::Exhausted),
                IdReply::NoTable => return Err(Error::NotFound(format!("table {table}"))),
                IdReply::Unavailable if operation == IdOperation::Peek => return in_store().await,
                IdReply::Unavailable => self.begin_bypass().await?,
            }
        }
        let reason = format!(
            "cannot update the id counter of table {table}: the DDL owner keeps changing; retry the statement"
        );
        Err(StoreError::Unavailable(reason).into())
    }

    /// Returns `None` unless this node is the owner throughout the operation.
    async fn serve_as_owner(&self, table: TableId, operation: IdOperation) -> Result<Option<u64>> {
        let Some(term) = self.owner_term() else {
            return Ok(None);
        };
        let ids = self.auto_id(table, Counter::AutoIncrement);
        let result = match ids.bounds().is_served {
            true => ids.serve(operation, &term).await?,
            false => ids.apply(operation).await?,
        };
        Ok((self.owner_term() == Some(term)).then_some(result))
    }

    /// Answers another node's request.
    pub async fn serve_ids(&self, request: IdRequest) -> IdReply {
        let serving = async {
            // A newer schema version may have reset the counter.
            if self.view().version() < request.schema_version {
                self.refresh().await?;
            }
            self.serve_as_owner(request.table, request.operation).await
        };
        match Box::pin(serving).await {
            Ok(result) => result.map_or(IdReply::Unavailable, IdReply::Value),
            Err(Error::Exhausted) => IdReply::Exhausted,
            Err(Error::NotFound(_)) => IdReply::NoTable,
            Err(error) => {
                tracing::warn!(%error, table = request.table, "cannot serve AUTO_INCREMENT values to another node");
                IdReply::Unavailable
            }
        }
    }

    async fn ask_owner(&self, table: TableId, operation: IdOperation) -> Result<IdReply> {
        let state = &self.cluster_ids;
        let _slot = state.slots.acquire().await;
        let Some(transport) = state.transport.get().filter(|_| state.current_bypass().is_none()) else {
            return Ok(IdReply::Unavailable);
        };
        let request = IdRequest {
            table,
            schema_version: self.view().version(),
            operation,
        };
        let ask = async |address: Option<Arc<str>>| {
            let address = address?;
            let reply = tokio::time::timeout(CALL_TIMEOUT, transport.request(&address, request)).await;
            let reply = reply.unwrap_or_else(|_| Err("timed out".into()));
            let reply =
                reply.inspect_err(|error| tracing::debug!(error, %address, "the DDL owner does not respond"));
            reply.ok().filter(|reply| !matches!(reply, IdReply::Unavailable))
        };
        let cached = state.owner_address.lock().clone();
        if let Some(reply) = ask(cached.clone()).await {
            return Ok(reply);
        }
        let current = self.owner_address().await?;
        state.owner_address.lock().clone_from(&current);
        Ok(ask(current.filter(|current| Some(current) != cached.as_ref()))
            .await
            .unwrap_or(IdReply::Unavailable))
    }

    async fn owner_address(&self) -> Result<Option<Arc<str>>> {
        let Some(owner) = self.owner().await? else {
            return Ok(None);
        };
        let node = rows::read::<NodeInfo>(&self.store, keys::node(&owner.node_id)).await?;
        Ok(node.map(|node| node.value.status_address.into()))
    }

    async fn begin_bypass(&self) -> Result<()> {
        let _turn = self.cluster_ids.turn.lock().await;
        if self.cluster_ids.current_bypass().is_some() {
            return Ok(());
        }
        tracing::warn!(
            "cannot reach the DDL owner's status port; taking AUTO_INCREMENT values from the store for now"
        );
        let began = Instant::now();
        run_txn(&self.store, CommitOptions::default(), |txn| {
            forbid_blocks(txn).boxed()
        })
        .await?;
        tokio::time::sleep(PERMIT_TIME + PERMIT_TIME / 10).await;
        *self.cluster_ids.bypass_end.lock() = Some(began + BYPASS_TIME - BYPASS_MARGIN);
        Ok(())
    }

    /// Returns whether the owner may use blocks for a request that `began`. It may if no bypass can have ended before.
    pub(super) async fn block_permit(&self, term: &OwnerTerm, began: Instant) -> Result<Option<Permit>> {
        let state = &self.cluster_ids;
        if let Some(permit) = state.cached_permit(term.epoch, began) {
            return Ok(permit);
        }
        let _turn = state.turn.lock().await;
        if let Some(permit) = state.cached_permit(term.epoch, began) {
            return Ok(permit);
        }
        let (expires, ts) = (Instant::now() + PERMIT_TIME, self.store.timestamp().await?);
        let reading_row = async { Ok(self.store.get(keys::AUTO_ID_BYPASS, ts).await?) };
        let (row, (format, _)) = futures::try_join!(reading_row, format::known_at(&self.store, ts))?;
        let bypass: Option<BypassRow> = row
            .as_ref()
            .map(|row| decode(keys::AUTO_ID_BYPASS, row))
            .transpose()?;
        // Older nodes update the counters without writing the row.
        let allows_blocks =
            format.version >= SHARDED_IDS.number && bypass.is_none_or(|bypass| bypass.until < ts);
        let (seen, mut reading) = ((term.epoch, row), state.reading.lock());
        let generation = reading
            .as_ref()
            .map_or(0, |last| last.generation + u64::from(last.seen != seen));
        *reading = Some(Reading {
            seen,
            generation,
            allows_blocks,
            expires,
        });
        Ok(allows_blocks.then_some(Permit { generation }))
    }
}

/// Writes the bypass row. The check keeps an older transaction from shortening the time.
async fn forbid_blocks(txn: &mut Transaction) -> Result<()> {
    let until = txn.start_ts().plus(BYPASS_TIME);
    Ok(txn.put(
        keys::AUTO_ID_BYPASS,
        encode(&BypassRow { until })?,
        Check::Unchanged,
    )?)
}
