//! Reads the intact data blocks of one sorted run of SSTs.
//!
//! The reader follows the block headers from the start of each file, so it needs neither the index nor the
//! trailer. After a corrupt header it searches for the next one.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lsm_tree::coding::Decode;
use lsm_tree::file::MAGIC_BYTES;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::{Block, BlockHandle, BlockOffset};
use lsm_tree::{Cache, Checksum, CompressionType, InternalValue, SeqNo, Slice, Table, ValueType};
use xxhash_rust::xxh3::xxh3_128;

use super::{UnreadableRange, is_loss, lost_as_none};
use crate::keyspace_list::ListedSst;
use crate::layout::{self, TRAILER_BYTES};
use crate::sst::block::BlockEntryIter;

const HEADER_BYTES: usize = Header::serialized_len();
const SEARCH_BYTES: usize = 4 << 10;
/// An upper bound on the length of an SST's table of contents, which lists a few sections.
const MAX_TOC_BYTES: u64 = 4 << 10;
/// The lowest first byte of LZ4 data, which begins with a literal. An uncompressed block begins with a lower one,
/// the type of its first entry.
const LZ4_START: u8 = 0x10;

/// The contents of an SST according to its metadata block.
struct Summary {
    first: Slice,
    last: Slice,
    blocks: u64,
    highest_seqno: SeqNo,
}

struct Sst {
    path: PathBuf,
    global_seqno: SeqNo,
    summary: Option<Summary>,
}

/// The position in the SST that is being read.
struct Cursor {
    file: File,
    len: u64,
    offset: u64,
    intact_blocks: u64,
}

enum Step {
    Block(Block),
    Damage,
    EndOfData,
    EndOfFile,
}

pub(super) struct RunReader<'u> {
    ssts: VecDeque<Sst>,
    cursor: Option<Cursor>,
    entries: std::vec::IntoIter<InternalValue>,
    /// The last key that was read. At the start of an SST it is that SST's first key, if that is known.
    position: Option<Slice>,
    /// The unreadable range whose end is not known yet.
    open_range: Option<UnreadableRange>,
    /// The completed ranges. Each is added before the reader returns the entry that follows it.
    unreadable: &'u RefCell<Vec<UnreadableRange>>,
}

impl<'u> RunReader<'u> {
    pub(super) fn new(tree: &Path, run: &[ListedSst], unreadable: &'u RefCell<Vec<UnreadableRange>>) -> Self {
        let sst = |listed: &ListedSst| {
            let path = layout::sst(tree, listed.id);
            Sst {
                summary: summary(&path, listed.global_seqno),
                global_seqno: listed.global_seqno,
                path,
            }
        };
        RunReader {
            ssts: run.iter().map(sst).collect(),
            cursor: None,
            entries: Vec::new().into_iter(),
            position: None,
            open_range: None,
            unreadable,
        }
    }

    /// Returns the highest sequence number in the SSTs whose metadata is intact.
    pub(super) fn highest_seqno(&self) -> Option<SeqNo> {
        let summaries = self.ssts.iter().filter_map(|sst| sst.summary.as_ref());
        summaries.map(|summary| summary.highest_seqno).max()
    }

    fn begin_range(&mut self) {
        self.open_range.get_or_insert_with(|| UnreadableRange {
            first: self.position.clone(),
            last: None,
            file: self.ssts[0].path.clone(),
        });
    }

    fn end_range(&mut self, last: Option<Slice>) {
        let range = self.open_range.take();
        let range = range.map(|range| UnreadableRange { last, ..range });
        self.unreadable.borrow_mut().extend(range);
    }

    /// Reads one block of the first SST, or finishes that SST.
    fn advance(&mut self) -> io::Result<()> {
        let sst = &self.ssts[0];
        if self.cursor.is_none() {
            if let Some(summary) = &sst.summary {
                self.position = Some(summary.first.clone());
            }
            self.cursor = lost_as_none(Cursor::open(&sst.path))?;
        }
        let is_complete = |cursor: &Cursor| {
            sst.summary
                .as_ref()
                .is_some_and(|s| s.blocks == cursor.intact_blocks)
        };
        let step = match &mut self.cursor {
            Some(cursor) if is_complete(cursor) => Step::EndOfData,
            Some(cursor) => cursor.step()?,
            None => Step::EndOfFile,
        };
        match step {
            Step::Block(block) => {
                let entries = decode(block, sst.global_seqno);
                let key = |entry: &InternalValue| entry.key.user_key.clone();
                // The search for a header may have found one inside a user's value.
                if entries.first().map(key) < self.position {
                    self.begin_range();
                    return Ok(());
                }
                self.end_range(entries.first().map(key));
                self.position = entries.last().map(key);
                self.entries = entries.into_iter();
            }
            Step::Damage => self.begin_range(),
            Step::EndOfData | Step::EndOfFile => {
                if matches!(step, Step::EndOfFile) {
                    self.begin_range();
                }
                self.cursor = None;
                match self.ssts.pop_front().and_then(|sst| sst.summary) {
                    Some(summary) => self.end_range(Some(summary.last)),
                    None if self.ssts.is_empty() => self.end_range(None),
                    None => {}
                }
            }
        }
        Ok(())
    }
}

impl Iterator for RunReader<'_> {
    type Item = lsm_tree::Result<InternalValue>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.entries.len() == 0 && !self.ssts.is_empty() {
            if let Err(error) = self.advance() {
                return Some(Err(error.into()));
            }
        }
        self.entries.next().map(Ok)
    }
}

impl Cursor {
    fn open(path: &Path) -> io::Result<Cursor> {
        let file = File::open(path)?;
        Ok(Cursor {
            len: file.metadata()?.len(),
            file,
            offset: 0,
            intact_blocks: 0,
        })
    }

    fn step(&mut self) -> io::Result<Step> {
        let (start, mut bytes) = (self.offset, [0; HEADER_BYTES + 1]);
        if start + bytes.len() as u64 > self.len {
            return Ok(Step::EndOfFile);
        }
        let read = lost_as_none(self.file.read_exact_at(&mut bytes, start))?;
        let Some(header) = read.and_then(|()| Header::decode_from(&mut &bytes[..]).ok()) else {
            self.seek_header()?;
            return Ok(Step::Damage);
        };
        if header.block_type != BlockType::Data {
            return Ok(Step::EndOfData);
        }
        let size = header.data_length.saturating_add(HEADER_BYTES as u32);
        self.offset += u64::from(size);
        let compression = match bytes[HEADER_BYTES] >= LZ4_START {
            true => CompressionType::Lz4,
            false => CompressionType::None,
        };
        match Block::from_file(
            &self.file,
            BlockHandle::new(BlockOffset(start), size),
            compression,
        ) {
            Ok(block) => {
                self.intact_blocks += 1;
                Ok(Step::Block(block))
            }
            Err(lsm_tree::Error::Io(error)) if !is_loss(&error) => Err(error),
            Err(_) => Ok(Step::Damage),
        }
    }

    /// Moves to the next occurrence of a header's magic number, or to the end of the file.
    fn seek_header(&mut self) -> io::Result<()> {
        self.offset += 1;
        let mut buffer = [0; SEARCH_BYTES];
        while self.offset + (HEADER_BYTES as u64) < self.len {
            let bytes = &mut buffer[..(self.len - self.offset).min(SEARCH_BYTES as u64) as usize];
            let read = lost_as_none(self.file.read_exact_at(bytes, self.offset))?;
            let mut windows = bytes.windows(MAGIC_BYTES.len());
            let searched = windows.len();
            match read.and_then(|()| windows.position(|window| window == MAGIC_BYTES)) {
                Some(at) => {
                    self.offset += at as u64;
                    break;
                }
                None => self.offset += searched as u64,
            }
        }
        Ok(())
    }
}

fn decode(block: Block, global_seqno: SeqNo) -> Vec<InternalValue> {
    let (mut items, mut entries) = (BlockEntryIter::new(block, global_seqno), Vec::new());
    while let Some(item) = items.next() {
        let part = |(start, end)| &items.data[start..end];
        let (value, kind) = match item.tombstone {
            true => (Slice::empty(), ValueType::Tombstone),
            false => (part(item.value).into(), ValueType::Value),
        };
        let key = [part(item.prefix), part(item.rest)].concat();
        entries.push(InternalValue::from_components(key, value, item.seqno, kind));
    }
    entries
}

fn summary(path: &Path, global_seqno: SeqNo) -> Option<Summary> {
    verify_toc(path)?;
    let (checksum, cache) = (Checksum::from_raw(0), Arc::new(Cache::with_capacity_bytes(0)));
    let table = Table::recover(path.into(), checksum, global_seqno, 0, cache, None, false, false).ok()?;
    Some(Summary {
        first: table.metadata.key_range.min().clone(),
        last: table.metadata.key_range.max().clone(),
        blocks: table.metadata.data_block_count,
        highest_seqno: table.get_highest_seqno(),
    })
}

/// Verifies the checksum of an SST's table of contents, because `sfa` allocates by its lengths before doing so.
fn verify_toc(path: &Path) -> Option<()> {
    let Cursor { file, len, .. } = Cursor::open(path).ok()?;
    let (end, mut trailer) = (len.checked_sub(TRAILER_BYTES as u64)?, [0; TRAILER_BYTES]);
    file.read_exact_at(&mut trailer, end).ok()?;
    let checksum = u128::from_le_bytes(trailer[6..22].try_into().ok()?);
    let start = u64::from_le_bytes(trailer[22..30].try_into().ok()?);
    let mut toc = vec![0; end.checked_sub(start).filter(|len| *len <= MAX_TOC_BYTES)? as usize];
    file.read_exact_at(&mut toc, start).ok()?;
    (xxh3_128(&toc) == checksum).then_some(())
}
