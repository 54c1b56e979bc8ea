//! Decides which of a transaction's reads must still be valid when it commits.
//!
//! Validation replaces the locks that a transaction cannot take:
//!
//! - **A pessimistic transaction** locks every row that it reads for a write or a locking read. If the engine
//!   has no range locks, other transactions can still insert into the scanned ranges, so those ranges are
//!   validated for phantoms. With range locks, nothing is validated.
//! - **An optimistic transaction** validates the reads that a pessimistic one would have locked.

use super::{Transaction, TxnMode};
use crate::read_log::{ReadLog, ReadRole};
use crate::validation::{RangeRead, validate_reads};
use crate::{Check, Result};

#[derive(Default)]
pub(super) struct ReadTracking {
    /// The log, which is created by the first statement that needs it.
    pub log: std::sync::OnceLock<ReadLog>,
    serializable: bool,
}

impl Transaction {
    /// Makes the transaction SERIALIZABLE. The caller must lock its reads or record them in `read_log`,
    /// except those made with `get` or `batch_get`.
    pub fn set_serializable(&mut self) {
        self.reads.serializable = true;
    }

    pub fn is_serializable(&self) -> bool {
        self.reads.serializable
    }

    pub fn read_log(&self) -> &ReadLog {
        self.reads.log.get_or_init(ReadLog::default)
    }

    /// Starts an attempt of a statement that writes or locks.
    pub fn begin_attempt(&mut self) {
        if let Some(log) = self.reads.log.get() {
            log.0.lock().keep_current();
        }
    }

    /// Forgets the reads of an attempt whose result nobody has seen.
    pub fn discard_attempt_reads(&mut self) {
        if let Some(log) = self.reads.log.get() {
            log.0.lock().current = Default::default();
        }
    }

    /// Returns whether a read of `key` is answered from the transaction's own write, so that no other
    /// transaction can invalidate the read.
    pub fn owns(&self, key: &[u8]) -> bool {
        // If a spill file cannot be read, the read itself fails.
        matches!(self.written(key), Ok(Some(_)))
    }

    /// Records point reads of a SERIALIZABLE transaction at its start timestamp.
    pub(super) fn record_keys<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        if self.is_serializable() {
            let recorder = self.read_log().recorder(ReadRole::Strict, self.start_ts, None);
            recorder.record_keys(keys.filter(|key| !self.owns(key)));
        }
    }

    /// Commits a transaction that has no writes. It takes effect when it made its last read, so later
    /// changes cannot fail it.
    pub async fn commit_read_only(mut self) -> Result<()> {
        let reads = self.take_reads_to_validate()?;
        if let Some(last_read) = reads.iter().map(|read| read.ts).max() {
            let ts = match self.locker.lock_point() {
                Some(ts) => ts.max(last_read),
                None => self.store.timestamp().await?,
            };
            Box::pin(validate_reads(&*self.store, &reads, ts)).await?;
        }
        self.rollback().await
    }

    /// Removes and returns the reads that the store must validate at the commit timestamp.
    pub(super) fn take_reads_to_validate(&mut self) -> Result<Vec<RangeRead>> {
        let Some(log) = self.reads.log.take() else {
            return Ok(Vec::new());
        };
        let mut reads = log.0.lock().take()?;
        reads.retain(|read| !self.is_checked_by_write(read));
        Ok(reads)
    }

    /// Returns whether the read is of a single key whose write already fails if the key has changed. Omitting
    /// such reads lets most autocommit statements commit in one phase on TiKV.
    fn is_checked_by_write(&self, read: &RangeRead) -> bool {
        let write = self.writes.get(&read.range.start);
        self.mode == TxnMode::Optimistic
            && read.range.is_point()
            && read.ts == self.start_ts
            && write.is_some_and(|write| write.check != Check::None)
    }
}
