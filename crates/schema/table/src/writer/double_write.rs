//! Double-writes row changes to the new layout while a table is being repartitioned.

use bytes::Bytes;
use ilmenite_catalog::TableId;
use ilmenite_codec::Handle;
use ilmenite_store::{Check, KvBatch, Transaction};

use super::TableWriter;
use crate::error::{Error, Result};
use crate::repartition_copier::RepartitionCopier;

impl TableWriter {
    /// Returns a copier for double writes, or `None` if the table is not being repartitioned.
    pub(super) fn copier(&self) -> Result<Option<RepartitionCopier>> {
        if self.double_write_inserts.is_none() {
            return Ok(None);
        }
        match self.copiers.lock().pop() {
            Some(copier) => Ok(Some(copier)),
            None => RepartitionCopier::for_repartitioning(&self.table),
        }
    }

    /// Applies a row change to the new partition layout during repartitioning. No extra locks or checks are
    /// needed, because those on the row and its unique keys in the old layout also cover their copies in the
    /// new one.
    pub(super) fn copy(
        &self,
        txn: &mut Transaction,
        copier: &mut RepartitionCopier,
        old: Option<(TableId, &Handle, &Bytes)>,
        new: Option<(TableId, &Handle, Bytes)>,
    ) -> Result<()> {
        let mut pairs = KvBatch::new();
        if let Some((from, handle, row)) = old {
            copier.copy(from, row, handle.as_ref(), &mut pairs)?;
        }
        for (key, _) in pairs.iter() {
            txn.delete(Bytes::copy_from_slice(key), Check::None)?;
        }
        pairs.clear();
        if let Some((from, handle, row)) = new.filter(|_| self.double_write_inserts == Some(true))
            && !copier.copy(from, &row, handle.as_ref(), &mut pairs)?
            && self.table.target_layout().is_some()
        {
            // The target's partitioning reads the job's new columns, so `route_rows` could not apply it.
            return Err(match copier.no_partition_error(from, &row, handle.as_ref()) {
                Error::Expression(error) => Error::PendingRule(error),
                error => error,
            });
        }
        for (key, value) in pairs.iter() {
            let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            txn.put(key, value, Check::None)?;
        }
        Ok(())
    }
}
