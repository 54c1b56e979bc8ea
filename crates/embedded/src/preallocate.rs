//! The journal's next blocks are written before commits come to them.
//!
//! The engine's journal is a file with a hole where nothing has been written yet. The sync of a commit that reaches a new block
//! has to write where the file's blocks are, too, which takes twice as long. So a part of the hole is made blocks at once, as
//! PostgreSQL and InnoDB fill their logs with zeros. Nothing is written for that: pages are marked as changed, whatever they hold, so
//! no mistake about where the engine is can cost a byte.
//!
//! A journal that was there before the start has no hole: the engine appends to it until it begins the next.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::keyspaces::Keyspaces;

/// Batches that are no shorter gain nothing, and would have all written twice.
const LONG_BATCH_BYTES: usize = 32 << 10;
/// Of short batches between two looks at the journal.
const LOOK_BYTES: usize = 32 << 10;
/// The engine begins a new journal when it writes a memtable and the old one is so long, a little shorter than its hole.
const FULL_BYTES: u64 = 64_000_000;

#[derive(Default)]
pub(crate) struct Preallocation {
    since_look_bytes: AtomicUsize,
}

impl Preallocation {
    /// A batch of so many bytes was synced.
    pub(crate) fn synced(&self, keyspaces: &Keyspaces, bytes: usize) {
        if bytes >= LONG_BATCH_BYTES || self.since_look_bytes.fetch_add(bytes, Ordering::Relaxed) < LOOK_BYTES
        {
            return;
        }
        self.since_look_bytes.store(0, Ordering::Relaxed);
        let newest = crate::journal::list(&keyspaces.path).map(|mut journals| journals.pop());
        let written = newest.and_then(|journal| journal.map_or(Ok(0), |journal| allocate(&journal)));
        let written = written.unwrap_or_else(|error| {
            tracing::debug!(%error, "the journal's blocks could not be allocated");
            0
        });
        // The smallest memtable there is.
        if written > FULL_BYTES
            && keyspaces.db.outstanding_flushes() == 0
            && let Err(error) = keyspaces.meta.rotate_memtable()
        {
            tracing::warn!(%error, "a memtable could not be sealed");
        }
    }
}

/// Allocates more, if little is left. Returns how far the journal is certainly written.
#[cfg(target_os = "linux")]
fn allocate(journal: &Path) -> std::io::Result<u64> {
    use std::os::unix::fs::FileExt;

    use memmap2::{Advice, MmapOptions};
    use rustix::fs::{SeekFrom, fstatfs, seek};

    /// ext4 and XFS. Others have no blocks, or never write one twice.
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
        // Otherwise they are kept in large pieces, each of which a sync looks through.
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
    fn blocks_are_allocated_ahead_and_what_is_written_stays() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.jnl");
        let mut file = std::fs::File::create(&path).unwrap();
        file.set_len(2 << 20).unwrap();
        let mut ahead = Vec::new();
        // To its end, and beyond.
        for written in (10_000..=2_500_000).step_by(10_000) {
            file.write_all(&[7; 10_000]).unwrap();
            let certain = allocate(&path).unwrap();
            assert!(certain <= written, "{certain} of {written}");
            let allocated = file.metadata().unwrap().blocks() * 512;
            ahead.push((certain, allocated.saturating_sub(written)));
        }
        assert_eq!(std::fs::read(&path).unwrap(), vec![7; 2_500_000]);
        // Otherwise the file system is one that is left alone.
        if ahead.iter().any(|(certain, _)| *certain > 0) {
            let is_near = |(_, bytes): &(u64, u64)| (64 << 10..512 << 10).contains(bytes);
            assert!(ahead[..190].iter().all(is_near), "{ahead:?}");
        }
    }
}
