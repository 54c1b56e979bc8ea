//! Syncs the SSTs of an ingest incrementally, so that the ingest does not stall commits.
//!
//! fjall syncs an SST only when it is complete, and syncs the last SST while holding the journal lock.
//! Commits would wait until up to 64 MiB are written, either for that lock or for the disk. When an ingest
//! finishes, fjall also flushes the keyspace's memtable on the ingest's thread, which may have a low
//! priority. This module therefore asks fjall's workers to flush the memtable beforehand. Correctness depends
//! on neither step, because fjall does any remaining work.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;

use fjall::Keyspace;

use crate::fjall_internals::{hidden_api, layout};
use ilmenite_base::{background, disk};

/// The bytes of keys and values to write between two syncs. This bounds the disk writes that a commit can
/// wait for.
const AT_ONCE_BYTES: usize = 8 << 20;
/// The bytes of keys and values after which asynchronous writeback is started.
const STARTED_BYTES: usize = 4 << 20;
/// The number of most recently created SSTs for which asynchronous writeback is started. fjall does not
/// expose which SST the ingest is writing, but it is one of these unless many other SSTs are written
/// concurrently.
const NEWEST_TABLES: u64 = 8;
/// The minimum number of bytes worth syncing or flushing ahead of the end of an ingest. fjall writes smaller
/// amounts itself when the ingest finishes, which takes no longer than an extra sync.
const LEAST_BYTES: usize = 512 << 10;
/// The number of sorted runs in level 0 at which an ingest no longer flushes the memtable early, because each
/// flush adds a run and fjall stalls writers at 20 runs.
pub(super) const MANY_RUNS: usize = 8;
/// The polling interval and the maximum number of polls while waiting for fjall's workers to flush memtables.
const PAUSE: Duration = Duration::from_millis(2);
const PAUSES: usize = 1000;

pub(super) struct IncrementalSstSync<'a> {
    keyspace: &'a Keyspace,
    /// The lowest SST id that can belong to the ingest. fjall does not expose the exact ids.
    first_table: u64,
    /// The length of each SST at its last sync, by SST id.
    synced_bytes: BTreeMap<u64, u64>,
    pending_bytes: usize,
    /// The bytes written since writeback was last started.
    unstarted_bytes: usize,
    /// The process's statement count at the last sync. A change shows that statements are running
    /// concurrently.
    statements: u64,
}

impl<'a> IncrementalSstSync<'a> {
    /// Creates the syncer. It must be called before the ingestion is started.
    pub(super) fn new(keyspace: &'a Keyspace) -> Self {
        IncrementalSstSync {
            keyspace,
            first_table: hidden_api::next_sst_id(keyspace),
            synced_bytes: BTreeMap::new(),
            pending_bytes: 0,
            unstarted_bytes: 0,
            statements: background::statements(),
        }
    }

    /// Records that `bytes` more bytes were ingested, and syncs or starts writeback if enough have
    /// accumulated.
    pub(super) fn wrote(&mut self, bytes: usize) -> io::Result<()> {
        self.pending_bytes += bytes;
        self.unstarted_bytes += bytes;
        if background::statements() != self.statements {
            return self.sync_from(AT_ONCE_BYTES);
        }
        // No SQL statement has run since the last sync, so incremental syncs would only slow the ingest down.
        // Start asynchronous writeback instead, so that I/O overlaps with CPU work.
        if self.unstarted_bytes >= STARTED_BYTES {
            self.unstarted_bytes = 0;
            let next = hidden_api::next_sst_id(self.keyspace);
            for table in self.first_table.max(next.saturating_sub(NEWEST_TABLES))..next {
                if let Ok(file) = File::open(self.path_of(table)) {
                    disk::start_writing(&file);
                }
            }
        }
        Ok(())
    }

    /// Syncs the remaining data. It is called before the ingestion is finished.
    pub(super) fn rest(&mut self) -> io::Result<()> {
        self.sync_from(LEAST_BYTES)
    }

    /// Flushes the writes that other transactions have made to the keyspace's memtable. This is the last step
    /// before the ingestion is finished.
    pub(super) fn memtable(&self) -> fjall::Result<()> {
        let keyspace = self.keyspace;
        if hidden_api::memtable_bytes(keyspace) >= LEAST_BYTES as u64
            && hidden_api::level0_runs(keyspace) < MANY_RUNS
        {
            hidden_api::seal_memtable(keyspace)?;
        }
        for _ in (0..PAUSES).take_while(|_| hidden_api::sealed_memtables(keyspace) > 0) {
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    fn path_of(&self, table: u64) -> PathBuf {
        layout::sst(self.keyspace.path(), table)
    }

    /// Syncs the SSTs that have grown, if at least `bytes` bytes are unsynced.
    fn sync_from(&mut self, bytes: usize) -> io::Result<()> {
        if self.pending_bytes < bytes {
            return Ok(());
        }
        (self.pending_bytes, self.statements) = (0, background::statements());
        for table in self.first_table..hidden_api::next_sst_id(self.keyspace) {
            let path = self.path_of(table);
            let synced = fs::metadata(&path).and_then(|file| {
                match self.synced_bytes.insert(table, file.len()).unwrap_or(0) < file.len() {
                    true => File::open(&path)?.sync_data(),
                    false => Ok(()),
                }
            });
            // A missing file is not an error, because a compaction may have removed the SST or not yet
            // created it.
            if let Err(error) = synced
                && error.kind() != ErrorKind::NotFound
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[test]
fn unfinished_sst_is_synced_before_the_ingest_ends() {
    let dir = tempfile::tempdir().unwrap();
    let db = fjall::Database::builder(dir.path()).open().unwrap();
    let keyspace = db.keyspace("a", fjall::KeyspaceCreateOptions::default).unwrap();
    let mut out = IncrementalSstSync::new(&keyspace);
    let mut ingestion = keyspace.start_ingestion().unwrap();
    for number in 0..100_000u64 {
        let value = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ingestion
            .write(number.to_be_bytes(), value.to_be_bytes())
            .unwrap();
        out.wrote(16).unwrap();
    }
    assert!(out.synced_bytes.is_empty(), "it is too early");
    out.rest().unwrap();
    let synced: u64 = out.synced_bytes.values().sum();
    assert!(synced > 500_000, "{synced}");
    ingestion.finish().unwrap();
    assert_eq!(keyspace.len().unwrap(), 100_000);
}

#[cfg(test)]
#[test]
fn large_memtable_is_flushed_before_the_ingest_ends() {
    let dir = tempfile::tempdir().unwrap();
    let db = fjall::Database::builder(dir.path()).open().unwrap();
    let keyspace = db.keyspace("a", fjall::KeyspaceCreateOptions::default).unwrap();
    let out = IncrementalSstSync::new(&keyspace);
    let mut ingestion = keyspace.start_ingestion().unwrap();
    ingestion.write("b", "ingested").unwrap();
    for (key, bytes, left) in [("a", 1, 1), ("c", LEAST_BYTES, 0)] {
        keyspace.insert(key, vec![0u8; bytes]).unwrap();
        out.memtable().unwrap();
        assert_eq!(hidden_api::memtable_entries(&keyspace), left);
    }
    ingestion.finish().unwrap();
    assert_eq!(keyspace.len().unwrap(), 3);
}
