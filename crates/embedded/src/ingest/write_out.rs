//! The tables of an ingest go to the disk while they are written.
//!
//! The engine syncs a table when it is complete, and the last one while it holds the journal: commits would wait until up to 64 MiB
//! are written, for the lock, or else behind them at the disk. It also writes the keyspace's memtable then, on the ingest's thread,
//! whose priority may be low: so its own threads are given that to do before. Nothing rests on either: the engine does what is left.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;

use fjall::{AbstractTree, Keyspace};
use ilmenite_base::{background, disk};

/// Of keys and values between two syncs. A commit waits behind no more.
const AT_ONCE_BYTES: usize = 8 << 20;
/// Of keys and values, after which the disk is told to begin with them.
const STARTED_BYTES: usize = 4 << 20;
/// The table that is being written is among so many, unless many others are written beside it.
const NEWEST_TABLES: u64 = 8;
/// Less is left to the engine in the end: it takes no longer than a sync does anyway.
const LEAST_BYTES: usize = 512 << 10;
/// With so many runs in level 0 none is added for that: at 20 the engine holds up writers.
pub(super) const MANY_RUNS: usize = 8;
/// The engine's threads are waited for so often, at most.
const PAUSE: Duration = Duration::from_millis(2);
const PAUSES: usize = 1000;

pub(super) struct WriteOut<'a> {
    keyspace: &'a Keyspace,
    /// The engine does not tell which tables are the ingest's; none before this one is.
    first_table: u64,
    /// How long each table was when it was synced last.
    synced_bytes: BTreeMap<u64, u64>,
    pending_bytes: usize,
    /// Since the disk was last told to begin.
    unstarted_bytes: usize,
    /// As many as had come at the last sync.
    statements: u64,
}

impl<'a> WriteOut<'a> {
    /// Before the ingestion is started.
    pub(super) fn new(keyspace: &'a Keyspace) -> Self {
        WriteOut {
            keyspace,
            first_table: keyspace.tree.next_table_id(),
            synced_bytes: BTreeMap::new(),
            pending_bytes: 0,
            unstarted_bytes: 0,
            statements: background::statements(),
        }
    }

    /// The ingestion has taken so much more.
    pub(super) fn wrote(&mut self, bytes: usize) -> io::Result<()> {
        self.pending_bytes += bytes;
        self.unstarted_bytes += bytes;
        if background::statements() != self.statements {
            return self.sync_from(AT_ONCE_BYTES);
        }
        // Several syncs take longer than one: where nobody would wait, the disk only works beside the processor.
        if self.unstarted_bytes >= STARTED_BYTES {
            self.unstarted_bytes = 0;
            let next = self.keyspace.tree.next_table_id();
            for table in self.first_table.max(next.saturating_sub(NEWEST_TABLES))..next {
                if let Ok(file) = File::open(self.path_of(table)) {
                    disk::start_writing(&file);
                }
            }
        }
        Ok(())
    }

    /// Before the ingestion is finished.
    pub(super) fn rest(&mut self) -> io::Result<()> {
        self.sync_from(LEAST_BYTES)
    }

    /// Last before the ingestion is finished: what others have written to the keyspace meanwhile goes to a table.
    pub(super) fn memtable(&self) -> fjall::Result<()> {
        let tree = &self.keyspace.tree;
        if tree.active_memtable().size() >= LEAST_BYTES as u64 && tree.l0_run_count() < MANY_RUNS {
            self.keyspace.rotate_memtable()?;
        }
        for _ in (0..PAUSES).take_while(|_| tree.sealed_memtable_count() > 0) {
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    fn path_of(&self, table: u64) -> PathBuf {
        self.keyspace.path().join("tables").join(table.to_string())
    }

    /// Syncs the tables that have grown, if so much is pending.
    fn sync_from(&mut self, bytes: usize) -> io::Result<()> {
        if self.pending_bytes < bytes {
            return Ok(());
        }
        (self.pending_bytes, self.statements) = (0, background::statements());
        for table in self.first_table..self.keyspace.tree.next_table_id() {
            let path = self.path_of(table);
            let synced = fs::metadata(&path).and_then(|file| {
                match self.synced_bytes.insert(table, file.len()).unwrap_or(0) < file.len() {
                    true => File::open(&path)?.sync_data(),
                    false => Ok(()),
                }
            });
            // A compaction may have removed it, or be about to make it.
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
fn the_table_that_is_being_written_is_found_and_synced() {
    let dir = tempfile::tempdir().unwrap();
    let db = fjall::Database::builder(dir.path()).open().unwrap();
    let keyspace = db.keyspace("a", fjall::KeyspaceCreateOptions::default).unwrap();
    let mut out = WriteOut::new(&keyspace);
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
fn a_large_memtable_is_not_left_to_the_end_of_the_ingestion() {
    let dir = tempfile::tempdir().unwrap();
    let db = fjall::Database::builder(dir.path()).open().unwrap();
    let keyspace = db.keyspace("a", fjall::KeyspaceCreateOptions::default).unwrap();
    let out = WriteOut::new(&keyspace);
    let mut ingestion = keyspace.start_ingestion().unwrap();
    ingestion.write("b", "ingested").unwrap();
    for (key, bytes, left) in [("a", 1, 1), ("c", LEAST_BYTES, 0)] {
        keyspace.insert(key, vec![0u8; bytes]).unwrap();
        out.memtable().unwrap();
        assert_eq!(keyspace.tree.active_memtable().len(), left);
    }
    ingestion.finish().unwrap();
    assert_eq!(keyspace.len().unwrap(), 3);
}
