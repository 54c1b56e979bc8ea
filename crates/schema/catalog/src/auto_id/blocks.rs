//! Serves a table's AUTO_INCREMENT values on the DDL owner, from a block that it has reserved in the store.
//!
//! The size of a block follows the rate of requests. A table with few inserts has none, so it loses no values when the
//! owner stops.

use tokio::time::Instant;

use super::AutoIds;
use super::request::IdOperation;
use super::state::{Block, Permit};
use crate::OwnerTerm;
use crate::error::{Error, Result};

impl AutoIds<'_> {
    /// Executes an operation as the DDL owner.
    pub(super) async fn serve(&self, operation: IdOperation, term: &OwnerTerm) -> Result<u64> {
        let (shared, began) = (&self.ids.shared, Instant::now());
        let spare = match operation {
            IdOperation::Peek => 0,
            _ => shared.state.lock().count_request(began),
        };
        if spare == 0 {
            let _no_reservation = shared.gate.read().await;
            if shared.state.lock().block.is_none() {
                return self.apply(operation).await;
            }
        }
        let Some(permit) = self.catalog.block_permit(term, began).await? else {
            let _no_reservation = shared.gate.read().await;
            shared.state.lock().block = None;
            return self.apply(operation).await;
        };
        if let Some(result) = shared.state.lock().take(operation, permit) {
            return Ok(result);
        }
        let _only_reservation = shared.gate.write().await;
        let rest = {
            let mut state = shared.state.lock();
            if let Some(result) = state.take(operation, permit) {
                return Ok(result);
            }
            // No other request may use the rest, because this one may continue it.
            state
                .block
                .take()
                .filter(|block| block.generation == permit.generation)
        };
        let (result, block) = self.reserve_block(operation, rest, spare, permit).await?;
        shared.state.lock().block = Some(block).filter(|block| block.last < block.end);
        result.ok_or(Error::Exhausted)
    }

    /// Executes the operation in the store, and reserves up to `spare` more values. The result is `None` if too few
    /// values are left.
    async fn reserve_block(
        &self,
        operation: IdOperation,
        rest: Option<Block>,
        spare: u64,
        permit: Permit,
    ) -> Result<(Option<u64>, Block)> {
        let bounds = self.bounds();
        let last_used = move |stored: u64| {
            rest.filter(|rest| rest.end == stored)
                .map_or(stored, |rest| rest.last)
        };
        let applied = move |stored: u64| {
            let is_allocation = matches!(operation, IdOperation::Allocate { .. });
            let applied = operation.applied_after(last_used(stored));
            applied.filter(|(_, last)| *last <= bounds.limit || !is_allocation)
        };
        let new_end = move |stored: u64| {
            let (_, last) = applied(stored).filter(|(_, last)| *last > stored)?;
            Some(
                last.saturating_add(spare.min(bounds.batch_after(last)))
                    .min(bounds.limit.max(last)),
            )
        };
        let (before, end) = self.advance(new_end).await?;
        let (result, last) = applied(before).unzip();
        let last = last.unwrap_or(last_used(before));
        Ok((
            result,
            Block {
                last,
                end,
                generation: permit.generation,
            },
        ))
    }
}
