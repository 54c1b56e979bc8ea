//! Reads a key range of a run file, using range requests. The caller decides when to read ahead.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_objstore::ObjectStorage;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::format::{
    BlockInfo, EntryPosition, Footer, FormatResult, TRAILER_BYTES, Trailer, decode_block, entry_at,
};
use crate::run::{RunMeta, key_word};

/// Reads and verifies a run's footer with one range request.
pub async fn read_footer(
    storage: &ObjectStorage,
    run: &RunMeta,
    cancel: &CancellationToken,
) -> Result<Footer> {
    if run.footer_bytes > run.stored_bytes {
        return Err(Error::Damaged {
            path: run.path.clone(),
            detail: "the run's metadata is invalid: the footer is larger than the file".into(),
        });
    }
    let decode = |tail: Bytes, total: u64| {
        let footer = decode_tail(&tail, run.stored_bytes)?;
        let start = run.object_starts(&footer.blocks).pop().unwrap_or(0);
        if start + total != run.stored_bytes {
            return Err(format!(
                "the object has {total} bytes, but {} were written",
                run.stored_bytes - start
            ));
        }
        if footer.digest != run.digest || footer.min_key != run.min_key || footer.max_key != run.max_key {
            return Err("the footer belongs to a different run".into());
        }
        Ok(footer)
    };
    Ok(storage
        .get_tail(&run.path, run.footer_bytes, decode, cancel)
        .await?)
}

fn decode_tail(tail: &Bytes, file_bytes: u64) -> FormatResult<Footer> {
    let trailer = Trailer::decode(tail)?;
    let body = &tail[..tail.len() - TRAILER_BYTES];
    if trailer.footer_len != body.len() as u64 {
        return Err(format!(
            "the footer has {} bytes, but {} were written",
            trailer.footer_len,
            body.len()
        ));
    }
    trailer.check(body)?;
    Footer::decode(&tail.slice(..body.len()), file_bytes)
}

/// Verifies that a response contains the requested blocks. This runs inside the retry loop, so that a corrupt
/// response is fetched again.
fn check_blocks(blocks: &[BlockInfo], fetched: &[u8]) -> FormatResult<()> {
    let mut rest = fetched;
    for block in blocks {
        let stored;
        (stored, rest) = rest
            .split_at_checked(block.stored_len as usize)
            .ok_or("the response is missing some of the requested blocks")?;
        block.check(stored)?;
    }
    Ok(())
}

/// A range request in flight.
struct BlockFetch {
    blocks: Range<usize>,
    task: JoinHandle<Result<Bytes>>,
}

impl Drop for BlockFetch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A cursor over the entries of a run with keys in `[start, end)`.
pub(crate) struct RunReader {
    storage: ObjectStorage,
    run: RunMeta,
    /// The file offset at which each of the run's objects starts. See `RunMeta::object_starts`.
    object_starts: Vec<u64>,
    /// The minimum uncompressed size that one request covers, unless the object ends first.
    request_bytes: usize,
    cancel: CancellationToken,
    /// The blocks that overlap the key range, in order.
    blocks: Arc<[BlockInfo]>,
    /// The index of the first block that has not been requested yet.
    next_request: usize,
    fetches: VecDeque<BlockFetch>,
    /// The unconsumed part of the current range request's response. `fetched_blocks` holds the indexes of its
    /// blocks.
    fetched: Bytes,
    fetched_blocks: Range<usize>,
    /// The full size of the current range request's response, which stays allocated until the reader waits
    /// for the next one.
    #[cfg(test)]
    response_bytes: usize,
    block: Vec<u8>,
    entries_left: u32,
    entry: EntryPosition,
    end: Bytes,
}

impl RunReader {
    /// Opens a run, positioned at its first entry in `[start, end)`. Returns `None` if there is no such
    /// entry.
    pub(crate) async fn open(
        storage: &ObjectStorage,
        run: &RunMeta,
        start: &Bytes,
        end: &Bytes,
        request_bytes: usize,
        cancel: &CancellationToken,
    ) -> Result<Option<RunReader>> {
        let mut footer = read_footer(storage, run, cancel).await?;
        let object_starts = run.object_starts(&footer.blocks);
        let range = footer.blocks_in_range(start, end);
        footer.blocks.truncate(range.end);
        footer.blocks.drain(..range.start);
        let mut reader = RunReader {
            storage: storage.clone(),
            run: run.clone(),
            object_starts,
            request_bytes,
            cancel: cancel.clone(),
            blocks: footer.blocks.into(),
            next_request: 0,
            fetches: VecDeque::new(),
            fetched: Bytes::new(),
            fetched_blocks: 0..0,
            #[cfg(test)]
            response_bytes: 0,
            block: Vec::new(),
            entries_left: 0,
            entry: EntryPosition::default(),
            end: end.clone(),
        };
        loop {
            if !reader.advance_in_block()? && !reader.next_block().await? {
                return Ok(None);
            }
            if reader.key() >= &start[..] {
                return Ok(Some(reader));
            }
        }
    }

    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        &self.block[self.entry.key..self.entry.value]
    }

    #[inline]
    pub(crate) fn value(&self) -> &[u8] {
        &self.block[self.entry.value..self.entry.end]
    }

    #[inline]
    pub(crate) fn key_words(&self, at: usize) -> u128 {
        let key = self.key();
        (u128::from(key_word(key, at)) << u64::BITS) | u128::from(key_word(key, at + 8))
    }

    /// Advances to the next entry of the current block. Returns `false` if the block is exhausted, and the
    /// caller must then call `next_block`.
    #[inline]
    pub(crate) fn advance_in_block(&mut self) -> Result<bool> {
        if self.entries_left == 0 {
            return Ok(false);
        }
        let Some(entry) = entry_at(&self.block, self.entry.end) else {
            return Err(self.damaged("an entry reaches past the end of its block"));
        };
        self.entry = entry;
        self.entries_left -= 1;
        Ok(!self.past_end())
    }

    /// Returns whether the current key is at or after the end of the range, and if so finishes the reader.
    #[inline]
    fn past_end(&mut self) -> bool {
        // Only keys in the last block can be past the end of the key range, because every block that is read
        // starts before that end.
        let is_in_last_block = self.fetched_blocks.start == self.blocks.len();
        if !is_in_last_block || self.end.is_empty() || self.key() < &self.end[..] {
            return false;
        }
        self.finish();
        true
    }

    fn finish(&mut self) {
        self.entries_left = 0;
        self.fetches.clear();
        self.next_request = self.blocks.len();
        self.fetched_blocks = 0..0;
        self.fetched = Bytes::new();
    }

    /// Fetches and decodes the next block and moves to its first entry. Returns `false` at the end of the
    /// range.
    pub(crate) async fn next_block(&mut self) -> Result<bool> {
        while self.fetched_blocks.is_empty() {
            // Free the consumed response before requesting the next one, to stay within the memory budget.
            self.fetched = Bytes::new();
            if self.fetches.is_empty() {
                self.request_next();
            }
            let Some(mut fetch) = self.fetches.pop_front() else {
                return Ok(false);
            };
            self.fetched = match (&mut fetch.task).await {
                Ok(result) => result?,
                Err(_) if self.cancel.is_cancelled() => return Err(Error::Cancelled),
                Err(error) => return Err(Error::Bug(format!("a background read of a run failed: {error}"))),
            };
            self.fetched_blocks = fetch.blocks.clone();
            #[cfg(test)]
            {
                self.response_bytes = self.fetched.len();
            }
        }
        let index = self.fetched_blocks.start;
        self.fetched_blocks.start += 1;
        let info = &self.blocks[index];
        let stored = self.fetched.split_to(info.stored_len as usize);
        let decoded = decode_block(info, &stored, &mut self.block);
        decoded.map_err(|detail| self.damaged(&detail))?;
        let info = &self.blocks[index];
        let Some(entry) = entry_at(&self.block, 0) else {
            return Err(self.damaged("an entry reaches past the end of its block"));
        };
        if self.block[entry.key..entry.value] != info.first_key[..] {
            return Err(self.damaged("a block's first key differs from the key recorded in the footer"));
        }
        self.entry = entry;
        self.entries_left = info.entries - 1;
        Ok(!self.past_end())
    }

    /// Returns the number of requests whose responses the reader has not started to consume.
    pub(crate) fn requests_ahead(&self) -> usize {
        self.fetches.len()
    }

    /// Returns the first key of the blocks that have not been requested yet, if there are any.
    pub(crate) fn next_request_key(&self) -> Option<&[u8]> {
        self.blocks
            .get(self.next_request)
            .map(|block| &block.first_key[..])
    }

    /// Requests the next blocks in the background, if any remain.
    pub(crate) fn request_next(&mut self) {
        let first = self.next_request;
        let Some(block) = self.blocks.get(first) else {
            return;
        };
        let start = block.offset;
        let object = self.object_starts.partition_point(|begin| *begin <= start) - 1;
        let end = self.object_starts.get(object + 1).copied().unwrap_or(u64::MAX);
        let (mut last, mut raw_bytes) = (first, block.raw_len as usize);
        while let Some(next) = self.blocks.get(last + 1)
            && next.offset < end
            && raw_bytes < self.request_bytes
        {
            (last, raw_bytes) = (last + 1, raw_bytes + next.raw_len as usize);
        }
        let range = start - self.object_starts[object]..self.blocks[last].end() - self.object_starts[object];
        let (storage, cancel) = (self.storage.clone(), self.cancel.clone());
        let path = self.run.object(object as u32);
        let blocks = self.blocks.clone();
        let task = tokio::spawn(async move {
            let check = |fetched: &Bytes| check_blocks(&blocks[first..=last], fetched);
            Ok(storage.get_range(&path, range, check, &cancel).await?)
        });
        self.fetches.push_back(BlockFetch {
            blocks: first..last + 1,
            task,
        });
        self.next_request = last + 1;
    }

    /// Returns the allocated memory in bytes, counting requests in flight as if they had completed.
    #[cfg(test)]
    pub(crate) fn memory_bytes(&self) -> usize {
        let in_flight = self.fetches.iter().map(|fetch| {
            let blocks = &self.blocks[fetch.blocks.clone()];
            blocks
                .iter()
                .map(|block| block.stored_len as usize)
                .sum::<usize>()
        });
        let keys: usize = self.blocks.iter().map(|block| block.first_key.len()).sum();
        self.blocks.len() * size_of::<BlockInfo>()
            + keys
            + in_flight.sum::<usize>()
            + self.response_bytes
            + self.block.capacity()
    }

    fn damaged(&self, detail: &str) -> Error {
        Error::Damaged {
            path: self.run.path.clone(),
            detail: detail.to_string(),
        }
    }
}
