//! The state that all components of an open store share.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use crate::change_feed::subscribers::Subscribers;
use crate::commit::queue::Queue;
use crate::compaction::worker::CompactionThreads;
use crate::disk_space::{AmpleSpace, WritePurpose};
use crate::error;
use crate::gc::Gc;
use crate::keyspaces::Keyspaces;
use crate::log::{Log, LogRecordBuilder};
use crate::memtables::MemtableLimit;
use crate::options::EmbeddedOptions;
use crate::oracle::Oracle;
use crate::scan::OpenScans;
use crate::shutdown::Shutdown;
use crate::staged::PendingIngestTable;
use crate::transactions::Transactions;
use crate::watermark::BatchCounters;
use crate::write_failure::WriteFailureMonitor;
use ilmenite_fjall_internals::preallocate::Preallocation;
use ilmenite_store::{Result, Timestamp};

pub(crate) struct Core {
    pub options: EmbeddedOptions,
    pub path: Arc<Path>,
    pub keyspaces: Arc<Keyspaces>,
    pub oracle: Oracle,
    pub transactions: Arc<Transactions>,
    pub pending: PendingIngestTable,
    pub gc: Arc<Gc>,
    pub queue: Queue,
    pub memtable_limit: MemtableLimit,
    pub scans: Arc<OpenScans>,
    pub subscribers: Subscribers,
    /// The highest allocated timestamp and fjall's sequence number at the time when the store was opened.
    pub opened_at: (Timestamp, fjall::SeqNo),
    pub batches: BatchCounters,
    pub preallocation: Preallocation,
    pub space: AmpleSpace,
    pub log: Option<Arc<Log>>,
    pub failure: WriteFailureMonitor,
    pub shutdown: Shutdown,
    /// The compaction threads. They outlive `close`, because a blocked commit may be waiting for them.
    pub _compactions: CompactionThreads,
    /// The directory lock. It is the last field, so that it is released only after fjall has closed its
    /// files.
    pub _lock: File,
}

impl Core {
    pub(crate) fn check_open(&self) -> Result<()> {
        match self.shutdown.has_begun() {
            true => Err(error::closed()),
            false => self.log.as_ref().map_or(Ok(()), |log| log.check_lease()),
        }
    }

    /// Returns the replication log if it is shipped synchronously.
    pub(crate) fn sync_log(&self) -> Option<&Arc<Log>> {
        self.log.as_ref().filter(|log| log.is_sync())
    }

    /// Starts the replication log record for a new batch. Returns `None` if the log is disabled.
    pub(crate) fn batch_record(&self) -> Option<LogRecordBuilder> {
        self.log
            .as_ref()
            .map(|_| LogRecordBuilder::batch(self.oracle.last()))
    }

    /// Applies the batch through `apply`, and appends its record to the replication log if the log is
    /// enabled. `is_synced` specifies whether applying the batch syncs the journal.
    pub(crate) fn commit_batch(
        &self,
        record: Option<LogRecordBuilder>,
        batch: fjall::OwnedWriteBatch,
        is_synced: bool,
        apply: impl FnOnce(fjall::OwnedWriteBatch) -> Result<()>,
    ) -> Result<()> {
        match self.log.as_ref().zip(record) {
            Some((log, record)) => log.commit(&self.keyspaces, record, batch, is_synced, apply),
            None => apply(batch),
        }
    }

    /// Begins a transaction and returns its start timestamp.
    pub(crate) async fn begin(&self) -> Result<Timestamp> {
        self.check_open()?;
        let begin = || self.oracle.begin(|start_ts| self.transactions.begin(start_ts));
        match self.sync_log() {
            Some(log) => Box::pin(log.limit_wait(begin())).await?,
            None => begin().await,
        }
    }

    /// Returns `DiskFull` if there is too little free disk space for a write with this purpose.
    pub(crate) fn check_space(&self, purpose: WritePurpose) -> Result<()> {
        self.space
            .check(&self.path, self.options.reserve_disk_bytes, purpose)
    }
}
