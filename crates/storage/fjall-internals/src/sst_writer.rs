//! Writes sorted entries to SSTs, and adds the SSTs to a keyspace.
//!
//! fjall's own ingestion allocates each key and value, and clones each key five times. It also blocks all
//! commits while it flushes the keyspace's memtable and syncs the last SST. This writer encodes entries
//! directly into their block, and produces the same bytes.
//!
//! An ingest has three steps:
//!
//! 1. `SstWriter::add` writes the entries.
//! 2. `SstWriter::finish` syncs the SSTs, takes one sequence number for all their entries, and flushes the
//!    keyspace's older writes. The flush is required, because fjall assumes that every write up to the
//!    highest sequence number in a keyspace's SSTs is durable, and neither keeps nor replays the journal for
//!    it.
//! 3. `FinishedSsts::attach` makes the entries visible atomically.

mod block;

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::time::Duration;

use fjall::{AbstractTree, Database, Keyspace, PersistMode, SeqNo, UserKey};
use lsm_tree::checksum::ChecksummedWriter;
use lsm_tree::coding::Encode;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::{Block, BlockHandle, BlockOffset, DataBlock, IndexBlock, KeyedBlockHandle};
use lsm_tree::{AnyTree, Checksum, CompressionType, InternalValue, Table, TableId, ValueType};

use super::{hidden_api, layout};
use block::{BlockBuilder, RESTART_INTERVAL};
use ilmenite_base::clock;
use ilmenite_store::key_order::order;

/// The size of the keys and values at which a data block of a table or index ends.
pub const BLOCK_BYTES: u32 = 8 << 10;
/// The size of the data blocks at which an SST ends, which is also the target of fjall's compactions.
const SST_BYTES: u64 = 64 << 20;
const BUFFER_BYTES: usize = 256 << 10;
/// The version of `lsm-tree` whose format this module writes.
const LIBRARY_VERSION: &str = "3.1.14";
const FORMAT_VERSION: u8 = 3;
/// The polling interval and the maximum number of polls while fjall's workers flush the memtables.
const FLUSH_PAUSE: Duration = Duration::from_millis(1);
const FLUSH_PAUSES: usize = 2000;

/// A writer of one sorted run. If it is dropped, its files belong to no version of the keyspace, and the
/// caller must have them deleted (see `SstWriterGuard`).
pub struct SstWriter<'k> {
    keyspace: &'k Keyspace,
    sst_bytes: u64,
    block: BlockBuilder,
    last_key: Vec<u8>,
    open: Option<OpenSst>,
    closed: Vec<(PathBuf, Checksum)>,
}

/// The durable SSTs of an ingest, which readers cannot see yet.
pub struct FinishedSsts<'k> {
    keyspace: &'k Keyspace,
    tables: Vec<Table>,
}

impl<'k> SstWriter<'k> {
    pub fn new(keyspace: &'k Keyspace) -> Self {
        SstWriter {
            keyspace,
            sst_bytes: SST_BYTES,
            block: BlockBuilder::default(),
            last_key: Vec::new(),
            open: None,
            closed: Vec::new(),
        }
    }

    /// Adds an entry, whose value is `kind`, if there is one, followed by `value`. Panics unless the key is
    /// greater than the previous key and has a length that fjall can store.
    #[inline(always)]
    pub fn add(&mut self, key: &[u8], kind: Option<u8>, value: &[u8]) -> fjall::Result<()> {
        assert!(
            order(key, &self.last_key).is_gt(),
            "the keys of an SST must ascend"
        );
        assert!(key.len() <= u16::MAX.into(), "a key of an SST is too long");
        if self.open.is_none() {
            self.open = Some(OpenSst::create(self.keyspace, key)?);
        }
        self.block.push(key, kind, value);
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        if self.block.payload_bytes() >= BLOCK_BYTES as usize {
            self.end_block(self.sst_bytes)?;
        }
        Ok(())
    }

    /// Returns the file that is being written. All earlier files are synced.
    pub fn open_file(&mut self) -> Option<&File> {
        Some(self.open.as_mut()?.out.get_mut().inner_mut().get_ref())
    }

    /// Writes the current block, and closes the SST if its data blocks have reached `sst_bytes`.
    fn end_block(&mut self, sst_bytes: u64) -> lsm_tree::Result<()> {
        if let Some(sst) = self.open.as_mut().filter(|_| self.block.entries() > 0) {
            sst.write_block(&mut self.block, &self.last_key)?;
        }
        if let Some(sst) = self.open.take_if(|sst| sst.data_bytes >= sst_bytes) {
            self.closed.push(sst.close(&self.last_key)?);
        }
        Ok(())
    }

    /// Makes the SSTs durable, and orders their entries after all writes that have finished so far.
    pub fn finish(mut self, db: &Database) -> fjall::Result<FinishedSsts<'k>> {
        self.end_block(0)?;
        let (keyspace, mut tables) = (self.keyspace, Vec::new());
        if !self.closed.is_empty() {
            lsm_tree::file::fsync_directory(&keyspace.path().join(layout::SSTS))?;
            let seqno = db.supervisor.seqno.next();
            // A write holds the journal's lock from taking its sequence number until it is in its memtable.
            // This call needs that lock, so all writes below `seqno` are in the memtables when it returns. It
            // also makes the keyspace's metadata durable before the SSTs are attached.
            db.persist(PersistMode::SyncData)?;
            flush_memtables(keyspace)?;
            for (path, checksum) in self.closed {
                tables.push(open_table(keyspace, path, checksum, seqno)?);
            }
        }
        Ok(FinishedSsts { keyspace, tables })
    }
}

impl FinishedSsts<'_> {
    /// Adds the SSTs to level 0 of the keyspace, durably.
    pub fn attach(self) -> fjall::Result<()> {
        if !self.tables.is_empty() {
            let tree = &self.keyspace.tree;
            tree.register_tables(&self.tables, None, None, &[], 0)?;
        }
        Ok(())
    }
}

/// Flushes everything that is in the keyspace's memtables. It prefers fjall's workers, because the calling
/// thread may have a low priority and would hold the keyspace's flush lock.
fn flush_memtables(keyspace: &Keyspace) -> fjall::Result<()> {
    hidden_api::seal_memtable(keyspace)?;
    for _ in (0..FLUSH_PAUSES).take_while(|_| hidden_api::sealed_memtables(keyspace) > 0) {
        std::thread::sleep(FLUSH_PAUSE);
    }
    hidden_api::flush_sealed(keyspace)
}

fn open_table(keyspace: &Keyspace, path: PathBuf, checksum: Checksum, seqno: SeqNo) -> fjall::Result<Table> {
    let (tree, config) = (keyspace.tree.id(), keyspace.tree.tree_config());
    let (cache, files) = (config.cache.clone(), config.descriptor_table.clone());
    let table = Table::recover(path, checksum, seqno, tree, cache, files, false, false);
    Ok(table?)
}

/// An SST that is being written. It has a single index block, no filter and no compression.
struct OpenSst {
    id: TableId,
    path: PathBuf,
    out: sfa::Writer<ChecksummedWriter<BufWriter<File>>>,
    first_key: UserKey,
    index: Vec<KeyedBlockHandle>,
    entries: u64,
    /// The size of the data blocks, including their headers.
    data_bytes: u64,
}

impl OpenSst {
    #[cold]
    fn create(keyspace: &Keyspace, first_key: &[u8]) -> io::Result<OpenSst> {
        let id = match &keyspace.tree {
            AnyTree::Standard(tree) => tree.table_id_counter.next(),
            AnyTree::Blob(tree) => tree.index.table_id_counter.next(),
        };
        let path = layout::sst(keyspace.path(), id);
        let file = BufWriter::with_capacity(BUFFER_BYTES, File::create_new(&path)?);
        let mut out = sfa::Writer::from_writer(ChecksummedWriter::new(file));
        out.start("data")?;
        Ok(OpenSst {
            id,
            path,
            out,
            first_key: first_key.into(),
            index: Vec::new(),
            entries: 0,
            data_bytes: 0,
        })
    }

    fn write_block(&mut self, block: &mut BlockBuilder, last_key: &[u8]) -> lsm_tree::Result<()> {
        let data = block.finish();
        Block::write_into(&mut self.out, data, BlockType::Data, CompressionType::None)?;
        let size = (Header::serialized_len() + data.len()) as u32;
        let handle = BlockHandle::new(BlockOffset(self.data_bytes), size);
        self.index.push(KeyedBlockHandle::new(last_key.into(), 0, handle));
        self.data_bytes += u64::from(size);
        self.entries += u64::from(block.entries());
        block.clear();
        Ok(())
    }

    /// Writes the index and the properties, and syncs the file. Returns its path and checksum.
    fn close(mut self, last_key: &[u8]) -> lsm_tree::Result<(PathBuf, Checksum)> {
        let (mut index, mut properties) = (Vec::new(), Vec::new());
        IndexBlock::encode_into(&mut index, &self.index)?;
        DataBlock::encode_into(&mut properties, &self.properties(last_key), 1, 0.0)?;
        self.out.start("tli")?;
        Block::write_into(&mut self.out, &index, BlockType::Index, CompressionType::None)?;
        self.out.start("table_version")?;
        self.out.write_all(&[FORMAT_VERSION])?;
        self.out.start("meta")?;
        Block::write_into(&mut self.out, &properties, BlockType::Meta, CompressionType::None)?;
        let mut out = self.out.into_inner()?;
        out.inner_mut().get_ref().sync_all()?;
        Ok((self.path, out.checksum()))
    }

    /// Returns the entries of the SST's metadata block, in key order.
    fn properties(&self, last_key: &[u8]) -> Vec<InternalValue> {
        let blocks = self.index.len() as u64;
        let without_headers = self.data_bytes - blocks * Header::serialized_len() as u64;
        let (zero, one, xxh3) = (0u64.to_le_bytes(), 1u64.to_le_bytes(), [0]);
        let uncompressed = CompressionType::None.encode_into_vec();
        let properties: [(&str, &[u8]); 29] = [
            ("block_count#data", &blocks.to_le_bytes()),
            // fjall counts one filter block even if it writes none.
            ("block_count#filter", &one),
            ("block_count#index", &one),
            ("checksum_type", &xxh3),
            ("compression#data", &uncompressed),
            ("compression#index", &uncompressed),
            ("crate_version", LIBRARY_VERSION.as_bytes()),
            ("created_at", &clock::since_epoch().as_nanos().to_le_bytes()),
            ("data_block_hash_ratio", &0f32.to_le_bytes()),
            ("file_size", &self.data_bytes.to_le_bytes()),
            ("filter_hash_type", &xxh3),
            ("index_keys_have_seqno", &[1]),
            ("initial_level", &[6]),
            ("item_count", &self.entries.to_le_bytes()),
            ("key#max", last_key),
            ("key#min", &self.first_key),
            ("key_count", &self.entries.to_le_bytes()),
            ("prefix_truncation#data", &[1]),
            ("prefix_truncation#index", &[1]),
            ("restart_interval#data", &[RESTART_INTERVAL]),
            ("restart_interval#index", &[1]),
            ("seqno#max", &zero),
            ("seqno#min", &zero),
            ("table_id", &self.id.to_le_bytes()),
            ("table_version", &[FORMAT_VERSION]),
            ("tombstone_count", &zero),
            ("user_data_size", &without_headers.to_le_bytes()),
            ("weak_tombstone_count", &zero),
            ("weak_tombstone_reclaimable", &zero),
        ];
        let entry = |(name, value)| InternalValue::from_components(name, value, 0, ValueType::Value);
        properties.map(entry).into()
    }
}

#[cfg(test)]
mod tests;
