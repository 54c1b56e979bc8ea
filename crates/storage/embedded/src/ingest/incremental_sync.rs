//! Syncs the SSTs of an ingest incrementally, so that the ingest does not stall commits.
//!
//! If an SST were synced only when it is complete, commits would wait for the disk until up to 64 MiB are
//! written. Correctness does not depend on this module, because each complete SST is synced too.

use std::fs::File;
use std::io;

use ilmenite_base::{background, disk};

/// The bytes of keys and values to write between two syncs. This bounds the disk writes that a commit can
/// wait for.
const AT_ONCE_BYTES: usize = 8 << 20;
/// The bytes of keys and values after which asynchronous writeback is started.
const STARTED_BYTES: usize = 4 << 20;

pub(super) struct IncrementalSstSync {
    unsynced_bytes: usize,
    /// The bytes written since writeback was last started.
    unstarted_bytes: usize,
    /// The process's statement count at the last sync. A change shows that statements are running
    /// concurrently.
    statements: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum SyncStep {
    StartWriteback,
    Sync,
}

impl IncrementalSstSync {
    pub(super) fn new() -> Self {
        IncrementalSstSync {
            unsynced_bytes: 0,
            unstarted_bytes: 0,
            statements: background::statements(),
        }
    }

    /// Records that `bytes` more bytes were ingested, and syncs `file` or starts its writeback if enough have
    /// accumulated.
    pub(super) fn wrote(&mut self, file: &File, bytes: usize) -> io::Result<()> {
        match self.next_step(bytes, background::statements()) {
            Some(SyncStep::StartWriteback) => disk::start_writing(file),
            Some(SyncStep::Sync) => file.sync_data()?,
            None => {}
        }
        Ok(())
    }

    fn next_step(&mut self, bytes: usize, statements: u64) -> Option<SyncStep> {
        self.unsynced_bytes += bytes;
        self.unstarted_bytes += bytes;
        if statements != self.statements {
            return (self.unsynced_bytes >= AT_ONCE_BYTES).then(|| {
                (self.unsynced_bytes, self.statements) = (0, statements);
                SyncStep::Sync
            });
        }
        // No SQL statement has run since the last sync, so incremental syncs would only slow the ingest down.
        // Start asynchronous writeback instead, so that I/O overlaps with CPU work.
        (self.unstarted_bytes >= STARTED_BYTES).then(|| {
            self.unstarted_bytes = 0;
            SyncStep::StartWriteback
        })
    }
}

#[cfg(test)]
#[test]
fn unfinished_sst_is_synced_only_while_statements_run() {
    let steps = |statements_per_mib: u64| -> Vec<SyncStep> {
        let mut sync = IncrementalSstSync::new();
        let before = sync.statements;
        let step = |mib| sync.next_step(1 << 20, before + mib * statements_per_mib);
        (1..=16).filter_map(step).collect()
    };
    assert_eq!(steps(0), [const { SyncStep::StartWriteback }; 4]);
    assert_eq!(steps(1), [const { SyncStep::Sync }; 2]);
}
