//! Allocates the journal's disk blocks ahead of the commits that will use them.
//!
//! fjall's journal is a sparse file. When a commit reaches a new block, its sync must also write file system
//! metadata, which takes twice as long. This module therefore allocates many blocks at a time, much as
//! PostgreSQL and InnoDB fill their logs with zeros. It writes no data itself and only marks mapped pages as
//! dirty, so misjudging fjall's write position cannot corrupt the journal.
//!
//! A journal that existed before startup has no sparse region. fjall appends to that journal until it starts
//! the next one.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use fjall::{Database, Keyspace};

use super::journal;

/// The batch size in bytes at or above which journal preallocation is skipped. Such large batches gain
/// nothing from it, and their blocks would be written twice.
const LONG_BATCH_BYTES: usize = 32 << 10;
/// The number of bytes that small batches write between two checks of whether the journal needs more
/// preallocated blocks.
const CHECK_INTERVAL_BYTES: usize = 32 << 10;
/// The journal length above which fjall starts a new journal at the next memtable flush. It is slightly less
/// than the length of the sparse file.
const FULL_BYTES: u64 = 64_000_000;

#[derive(Default)]
pub struct Preallocation {
    since_look_bytes: AtomicUsize,
}

impl Preallocation {
    /// Records that a batch of `bytes` bytes was synced, and preallocates more journal blocks when needed.
    pub fn synced(&self, store: &Path, db: &Database, meta: &Keyspace, bytes: usize) {
        if bytes >= LONG_BATCH_BYTES
            || self.since_look_bytes.fetch_add(bytes, Ordering::Relaxed) < CHECK_INTERVAL_BYTES
        {
            return;
        }
        self.since_look_bytes.store(0, Ordering::Relaxed);
        let newest = journal::list(store).map(|mut journals| journals.pop());
        let written = newest.and_then(|journal| journal.map_or(Ok(0), |journal| allocate(&journal)));
        let written = written.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot preallocate disk blocks for the journal");
            0
        });
        // fjall starts a new sparse journal file only when it flushes a memtable, so flush the meta
        // keyspace's memtable, which is the smallest.
        if written > FULL_BYTES
            && db.outstanding_flushes() == 0
            && let Err(error) = meta.rotate_memtable()
        {
            tracing::warn!(%error, "cannot seal a memtable for flushing");
        }
    }
}

/// Allocates more journal blocks if few are left. Returns a lower bound on the number of bytes written to the
/// journal.
#[cfg(target_os = "linux")]
fn allocate(journal: &Path) -> std::io::Result<u64> {
    use std::os::unix::fs::FileExt;

    use memmap2::{Advice, MmapOptions};
    use rustix::fs::{SeekFrom, fstatfs, seek};

    /// The magic numbers of ext4 and XFS. Other file systems do not benefit, because they have no blocks or
    /// never overwrite blocks in place.
    const IN_PLACE: [u32; 2] = [0xef53, 0x5846_5342];
    const LEFT_BYTES: u64 = 96 << 10;
    const AT_ONCE_BYTES: u64 = 256 << 10;

    let file = std::fs::File::options().read(true).write(true).open(journal)?;
    if !IN_PLACE.contains(&(fstatfs(&file)?.f_type as u32)) {
        return Ok(0);
    }
    let hole = seek(&file, SeekFrom::Hole(0))?;
    let (near_end, mut bytes) = (hole.saturating_sub(LEFT_BYTES), [0; 512]);
    file.read_at(&mut bytes, near_end)?;
    if bytes == [0; 512] {
        return Ok(0);
    }
    let len = file.metadata()?.len().saturating_sub(hole).min(AT_ONCE_BYTES);
    if len > 0 {
        let pages = MmapOptions::new().offset(hole).len(len as usize).map_raw(&file)?;
        // Without `Advice::Random`, Linux caches the file in large folios (groups of pages), and every sync
        // has to scan a whole folio.
        pages.advise(Advice::Random)?;
        pages.advise(Advice::PopulateWrite)?;
    }
    Ok(near_end)
}

#[cfg(not(target_os = "linux"))]
fn allocate(_journal: &Path) -> std::io::Result<u64> {
    Ok(0)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::MetadataExt;

    use super::allocate;

    #[test]
    fn preallocation_allocates_ahead_and_preserves_written_data() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.jnl");
        let mut file = std::fs::File::create(&path).unwrap();
        file.set_len(2 << 20).unwrap();
        let mut ahead = Vec::new();
        // Write up to the initial length of the file, and then beyond it.
        for written in (10_000..=2_500_000).step_by(10_000) {
            file.write_all(&[7; 10_000]).unwrap();
            let certain = allocate(&path).unwrap();
            assert!(certain <= written, "{certain} of {written}");
            let allocated = file.metadata().unwrap().blocks() * 512;
            ahead.push((certain, allocated.saturating_sub(written)));
        }
        assert_eq!(std::fs::read(&path).unwrap(), vec![7; 2_500_000]);
        // Skip the check on file systems for which preallocation is disabled.
        if ahead.iter().any(|(certain, _)| *certain > 0) {
            let is_near = |(_, bytes): &(u64, u64)| (64 << 10..512 << 10).contains(bytes);
            assert!(ahead[..190].iter().all(is_near), "{ahead:?}");
        }
    }
}
