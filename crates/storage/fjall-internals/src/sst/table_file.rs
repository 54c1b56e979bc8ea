//! Reads the blocks of an SST through fjall's block cache.

use std::fs::File;
use std::sync::Arc;

use lsm_tree::table::block::BlockType;
use lsm_tree::table::{Block, BlockHandle, GlobalTableId};
use lsm_tree::{AbstractTree, AnyTree, Cache, DescriptorTable, Result, Table, TreeId};

use super::block::IndexBlockIter;
use crate::sst_files::with_file;

/// The id of a tree, and fjall's cache of its open SST file descriptors.
pub(super) struct TreeFiles(TreeId, Option<Arc<DescriptorTable>>);

impl TreeFiles {
    pub(super) fn of(tree: &AnyTree) -> TreeFiles {
        TreeFiles(tree.id(), tree.tree_config().descriptor_table.clone())
    }

    pub(super) fn file(&self, table: &Table) -> TableFile {
        TableFile {
            id: (self.0, table.metadata.id).into(),
            table: table.clone(),
            files: self.1.clone(),
        }
    }
}

/// The admission check that lets a long scan cache its blocks only while the block cache has free space.
pub(super) struct CacheAdmission {
    admits_none: bool,
    /// The number of further blocks for which the cache is assumed to be full. This avoids querying the
    /// cache's size, which locks every shard.
    full_for: u8,
}

impl CacheAdmission {
    pub(super) fn new(admits_none: bool) -> CacheAdmission {
        CacheAdmission {
            admits_none,
            full_for: 0,
        }
    }

    fn is_left(&mut self, cache: &Cache, bytes: u32) -> bool {
        if self.admits_none || self.full_for > 0 {
            self.full_for = self.full_for.saturating_sub(1);
        } else if cache.size() + u64::from(bytes) < cache.capacity() / 8 * 7 {
            return true;
        } else {
            self.full_for = u8::MAX;
        }
        false
    }
}

pub(super) struct TableFile {
    pub(super) table: Table,
    id: GlobalTableId,
    files: Option<Arc<DescriptorTable>>,
}

impl TableFile {
    pub(super) fn index_block(&self, at: BlockHandle) -> Result<IndexBlockIter> {
        self.block(at, BlockType::Index, None).map(IndexBlockIter::new)
    }

    /// Returns a block from the block cache, or reads it from the file and caches it. A long scan caches the
    /// block only if the cache has free space.
    pub(super) fn block(
        &self,
        at: BlockHandle,
        of: BlockType,
        long: Option<&mut CacheAdmission>,
    ) -> Result<Block> {
        let (cache, metadata) = (&self.table.cache, &self.table.metadata);
        if let Some(block) = cache.get_block(self.id, at.offset()) {
            return Ok(block);
        }
        let compression = match of {
            BlockType::Data => metadata.data_block_compression,
            _ => metadata.index_block_compression,
        };
        let block = Block::from_file(&*self.open()?, at, compression);
        let block = block.map_err(|error| with_file(error, &self.table.path))?;
        if block.header.block_type != of {
            return Err(lsm_tree::Error::InvalidTag((
                "BlockType",
                block.header.block_type.into(),
            )));
        }
        if long.is_none_or(|room| room.is_left(cache, at.size())) {
            cache.insert_block(self.id, at.offset(), block.clone());
        }
        Ok(block)
    }

    fn open(&self) -> Result<Arc<File>> {
        if let Some(file) = self
            .files
            .as_ref()
            .and_then(|files| files.access_for_table(&self.id))
        {
            return Ok(file);
        }
        let file = Arc::new(File::open(&*self.table.path)?);
        if let Some(files) = &self.files {
            files.insert_for_table(self.id, file.clone());
        }
        Ok(file)
    }
}
