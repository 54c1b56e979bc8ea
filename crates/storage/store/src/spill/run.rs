//! Writes and reads a *run*: a spill file of writes, sorted by key and epoch.
//!
//! The file is a static B-tree. Only its root and a few recently read blocks are in memory, so a run of any
//! size needs about the same memory.

use std::io::{BufWriter, Write as _};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::block::{Block, BlockBuilder, BlockPointer};
use super::directory::{SpillDir, SpillFile};
use super::write::Write;
use crate::{Error, KeyRange, Result};

/// The size at which a block is complete.
const BLOCK_BYTES: usize = 8 << 10;
/// The size above which a block is not cached, because it holds a large value.
const MAX_CACHED_BYTES: u64 = 64 << 10;
const BUFFER_BYTES: usize = 256 << 10;

pub(super) struct RunWriter {
    file: BufWriter<SpillFile>,
    offset: u64,
    /// The incomplete block of each level of the tree, starting with the leaves.
    levels: Vec<BlockBuilder>,
    least_epoch: u64,
}

impl RunWriter {
    pub(super) fn new(dir: &Arc<SpillDir>) -> Result<Self> {
        Ok(RunWriter {
            file: BufWriter::with_capacity(BUFFER_BYTES, SpillFile::create(dir)?),
            offset: 0,
            levels: vec![BlockBuilder::default()],
            least_epoch: u64::MAX,
        })
    }

    /// Returns the size of the completed blocks.
    pub(super) fn bytes(&self) -> u64 {
        self.offset
    }

    pub(super) fn push(&mut self, key: &[u8], write: &Write) -> Result<()> {
        self.least_epoch = self.least_epoch.min(write.epoch);
        self.levels[0].push_write(key, write);
        let mut level = 0;
        // An index block needs two children, or very long keys would make the tree grow without end.
        while self.levels[level].data.len() >= BLOCK_BYTES && (level == 0 || self.levels[level].entries > 1) {
            self.write_block(level)?;
            level += 1;
        }
        Ok(())
    }

    fn write_block(&mut self, level: usize) -> Result<()> {
        if level + 1 == self.levels.len() {
            self.levels.push(BlockBuilder::default());
        }
        let (lower, upper) = self.levels.split_at_mut(level + 1);
        let block = &mut lower[level];
        self.file.write_all(&block.data).map_err(SpillFile::error)?;
        let pointer = BlockPointer {
            offset: self.offset,
            len: block.data.len() as u64,
            checksum: xxh3_64(&block.data),
        };
        self.offset += pointer.len;
        upper[0].push_child(block, pointer);
        block.clear();
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Run> {
        let height = self.levels.len() - 1;
        for level in 0..height {
            if self.levels[level].entries > 0 {
                self.write_block(level)?;
            }
        }
        let root = std::mem::take(&mut self.levels[height].data);
        let file = self.file.into_inner();
        Ok(Run {
            file: file.map_err(|e| SpillFile::error(e.into_error()))?,
            root: Arc::new(Block::parse(root.into())),
            height,
            least_epoch: self.least_epoch,
            cache: Mutex::new(vec![None; height]),
        })
    }
}

/// A block and its offset in the file.
type CachedBlock = (u64, Arc<Block>);

pub(super) struct Run {
    file: SpillFile,
    root: Arc<Block>,
    /// The number of levels below the root.
    height: usize,
    pub least_epoch: u64,
    /// The last block that was read from each level. Statements look up keys in ascending order, so the next
    /// lookup usually needs the same blocks.
    cache: Mutex<Vec<Option<CachedBlock>>>,
}

impl Run {
    fn read_block(&self, level: usize, pointer: BlockPointer) -> Result<Arc<Block>> {
        if let Some((offset, block)) = &self.cache.lock()[level]
            && *offset == pointer.offset
        {
            return Ok(block.clone());
        }
        let mut data = vec![0; pointer.len as usize];
        self.file.read_exact_at(&mut data, pointer.offset)?;
        if xxh3_64(&data) != pointer.checksum {
            return Err(Error::Damaged {
                path: "a temporary spill file".into(),
                detail: "a block has a wrong checksum; check the disk of --temp-dir".into(),
            });
        }
        let block = Arc::new(Block::parse(data.into()));
        if pointer.len <= MAX_CACHED_BYTES {
            self.cache.lock()[level] = Some((pointer.offset, block.clone()));
        }
        Ok(block)
    }
}

/// Reads the writes of one run in a key range.
pub(super) struct RunCursor {
    run: Arc<Run>,
    range: KeyRange,
    reverse: bool,
    /// The blocks from the root down to the current one, each with its unread positions.
    path: Vec<(Arc<Block>, Range<usize>)>,
}

impl RunCursor {
    pub(super) fn new(run: Arc<Run>, range: KeyRange, reverse: bool) -> Self {
        let path = vec![(run.root.clone(), run.root.positions(&range, run.height == 0))];
        RunCursor {
            run,
            range,
            reverse,
            path,
        }
    }

    pub(super) fn read(&mut self) -> Result<Option<(Bytes, Write)>> {
        loop {
            let level = self.run.height + 1 - self.path.len();
            let Some((block, positions)) = self.path.last_mut() else {
                return Ok(None);
            };
            let position = match self.reverse {
                true => positions.next_back(),
                false => positions.next(),
            };
            match position {
                None => drop(self.path.pop()),
                Some(position) if level == 0 => return Ok(Some(block.write(position))),
                Some(position) => {
                    let child = self.run.read_block(level - 1, block.child(position))?;
                    let positions = child.positions(&self.range, level == 1);
                    self.path.push((child, positions));
                }
            }
        }
    }
}
