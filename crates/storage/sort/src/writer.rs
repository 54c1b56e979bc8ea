//! Writes run files. Entries are encoded on the caller's thread, while finished parts are uploaded as
//! separate objects with bounded concurrency.

use bytes::Bytes;
use ilmenite_objstore::ObjectStorage;
use ilmenite_store::key_order::order;
use ilmenite_store::{EntryDigest, KvBatch};
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::{Error, Result};
use crate::format::{BLOCK_RAW_BYTES, BlockInfo, Footer, MAX_ENTRY_BYTES, put_varint};
use crate::run::{HistogramBuilder, RunMeta, part_path, separator};

/// The size at which a run file is closed. Files are large because each one costs its readers a request
/// for its footer.
pub const TARGET_RUN_BYTES: u64 = 256 << 20;

/// The size of each uploaded part of a run file, if memory allows. Above this size, the per-request overhead
/// is already negligible.
pub(crate) const MAX_PART_BYTES: usize = 8 << 20;

/// The fastest standard zstd level, because compression should only use time that would be spent waiting for
/// slow storage.
pub(crate) const ZSTD_LEVEL: i32 = 1;
/// The memory that zstd needs to compress blocks at `ZSTD_LEVEL`, rounded up.
const COMPRESSOR_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriterOptions {
    /// The uncompressed size of each part of a run file. Each part is uploaded as one object.
    pub part_bytes: usize,
    /// The maximum number of concurrent part uploads.
    pub max_in_flight: usize,
    pub target_run_bytes: u64,
    /// The compression level for blocks written while the storage is slower than the writer. `None` disables
    /// compression.
    pub zstd_level: Option<i32>,
}

impl WriterOptions {
    /// Returns options with which a writer uses about a third of `budget_bytes`, or less if the budget is
    /// large.
    pub fn for_budget(budget_bytes: usize, storage: &ObjectStorage) -> WriterOptions {
        let min_part_bytes = storage.min_part_bytes().max(64 << 10);
        let max_part_bytes = MAX_PART_BYTES.max(min_part_bytes);
        WriterOptions {
            part_bytes: (budget_bytes / 12).clamp(min_part_bytes, max_part_bytes),
            max_in_flight: 2,
            target_run_bytes: TARGET_RUN_BYTES,
            // Writing to a local scratch disk is faster than compressing.
            zstd_level: (!storage.is_scratch()).then_some(ZSTD_LEVEL),
        }
    }

    /// Returns the memory that a writer needs: the current and in-flight parts, the sparse index and its
    /// encoding, the current block and its compressed copy, and the compressor.
    pub fn memory_bytes(&self) -> usize {
        (self.max_in_flight + 1) * (self.part_bytes + BLOCK_RAW_BYTES)
            + 2 * self.max_index_bytes()
            + 3 * BLOCK_RAW_BYTES
            + COMPRESSOR_BYTES
    }

    /// Returns the size of the sparse index (the first key of every block) at which a run file is closed
    /// early. The limit is needed because keys can be as long as values.
    pub(crate) fn max_index_bytes(&self) -> usize {
        self.part_bytes / 2
    }
}

/// Encodes sorted entries in the run file format. It does no I/O.
pub(crate) struct RunEncoder {
    block: Vec<u8>,
    block_entries: u32,
    block_first_key: Vec<u8>,
    block_entry_bytes: u64,
    last_key: Vec<u8>,
    /// The last key of the previous block.
    closed_last_key: Vec<u8>,
    compressor: Option<zstd::bulk::Compressor<'static>>,
    /// Whether to compress the following blocks, provided that there is a compressor.
    pub compressing: bool,
    scratch: Vec<u8>,
    /// The encoded blocks that have not been handed over for upload yet. `pending_raw_bytes` is their
    /// uncompressed size.
    pending: Vec<u8>,
    pending_raw_bytes: usize,
    part_bytes: usize,
    /// The number of parts of the run file that have been handed over for upload so far.
    parts: u32,
    offset: u64,
    blocks: Vec<BlockInfo>,
    index_bytes: usize,
    max_block_bytes: u32,
    histogram: HistogramBuilder,
    digest: EntryDigest,
}

impl RunEncoder {
    pub(crate) fn new(part_bytes: usize, zstd_level: Option<i32>) -> Result<RunEncoder> {
        let compressor = zstd_level.map(zstd::bulk::Compressor::new).transpose();
        let compressor = compressor
            .map_err(|error| Error::Bug(format!("cannot initialize the zstd compressor: {error}")))?;
        Ok(RunEncoder {
            block: Vec::with_capacity(BLOCK_RAW_BYTES + 4096),
            block_entries: 0,
            block_first_key: Vec::new(),
            block_entry_bytes: 0,
            last_key: Vec::new(),
            closed_last_key: Vec::new(),
            compressor,
            compressing: true,
            scratch: Vec::new(),
            pending: Vec::with_capacity(part_bytes.min(1 << 20)),
            pending_raw_bytes: 0,
            part_bytes,
            parts: 0,
            offset: 0,
            blocks: Vec::new(),
            index_bytes: 0,
            max_block_bytes: 0,
            histogram: HistogramBuilder::new(BLOCK_RAW_BYTES as u64),
            digest: EntryDigest::default(),
        })
    }

    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        let len = key.len().saturating_add(value.len());
        if len > MAX_ENTRY_BYTES {
            return Err(Error::TooLarge {
                what: "index entry",
                size: len as u64,
                limit: MAX_ENTRY_BYTES as u64,
            });
        }
        if self.digest.entries > 0 && order(key, &self.last_key).is_lt() {
            return Err(Error::Bug(
                "entries were written to a run out of key order".into(),
            ));
        }
        if self.block_entries == 0 {
            self.block_first_key.clear();
            self.block_first_key.extend_from_slice(key);
        }
        put_varint(&mut self.block, key.len() as u32);
        put_varint(&mut self.block, value.len() as u32);
        self.block.extend_from_slice(key);
        self.block.extend_from_slice(value);
        self.block_entries += 1;
        self.block_entry_bytes += len as u64;
        self.digest.add(key, value);
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        if self.block.len() >= BLOCK_RAW_BYTES {
            self.close_block()?;
        }
        Ok(())
    }

    fn close_block(&mut self) -> Result<()> {
        if self.block_entries == 0 {
            return Ok(());
        }
        let mut stored = &self.block;
        if let Some(compressor) = self.compressor.as_mut().filter(|_| self.compressing) {
            self.scratch.clear();
            let bound = zstd::zstd_safe::compress_bound(self.block.len());
            self.scratch.reserve(bound);
            compressor
                .compress_to_buffer(&self.block, &mut self.scratch)
                .map_err(|error| Error::Bug(format!("zstd cannot compress: {error}")))?;
            if self.scratch.len() < self.block.len() {
                stored = &self.scratch;
            }
        }
        let first_key = Bytes::copy_from_slice(&self.block_first_key);
        let info = BlockInfo {
            offset: self.offset,
            stored_len: stored.len() as u32,
            raw_len: self.block.len() as u32,
            entries: self.block_entries,
            checksum: xxh3_64(stored),
            first_key,
        };
        let needed = self.pending.len() + stored.len();
        if needed > self.pending.capacity() {
            // Reserve memory for a whole upload part now. Reallocating megabytes later would occupy the CPU
            // for milliseconds without yielding.
            let capacity = needed.max(self.part_bytes + BLOCK_RAW_BYTES);
            self.pending.reserve_exact(capacity - self.pending.len());
        }
        self.pending.extend_from_slice(stored);
        self.pending_raw_bytes += self.block.len();
        self.offset = info.end();
        self.max_block_bytes = self.max_block_bytes.max(info.raw_len);
        self.index_bytes += info.first_key.len() + size_of::<BlockInfo>();
        let first_block = self.blocks.is_empty();
        let (before, first) = (&self.closed_last_key, &info.first_key);
        self.histogram
            .add(u64::from(info.entries), self.block_entry_bytes, || {
                if first_block {
                    first.clone()
                } else {
                    separator(before, first)
                }
            });
        self.blocks.push(info);
        self.closed_last_key.clone_from(&self.last_key);
        self.block.clear();
        // Shrink the buffers, so that one huge entry does not hold memory for the rest of the run.
        if self.block.capacity() > 4 * BLOCK_RAW_BYTES {
            self.block.shrink_to(BLOCK_RAW_BYTES);
            self.scratch = Vec::new();
        }
        self.block_entries = 0;
        self.block_entry_bytes = 0;
        Ok(())
    }

    /// Returns the number of file bytes encoded so far.
    pub(crate) fn encoded_bytes(&self) -> u64 {
        self.offset
    }

    pub(crate) fn has_part(&self) -> bool {
        self.pending_raw_bytes >= self.part_bytes
    }

    pub(crate) fn entries(&self) -> u64 {
        self.digest.entries
    }

    #[cfg(test)]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.block.capacity() + self.scratch.capacity() + self.pending.capacity() + self.index_bytes
    }

    /// Takes the finished part and returns it with its number. This must be called as soon as a part is
    /// complete, because readers recompute part boundaries from block sizes.
    pub(crate) fn take_part(&mut self) -> (u32, Vec<u8>) {
        (self.parts, self.pending_raw_bytes) = (self.parts + 1, 0);
        let next = Vec::with_capacity(self.part_bytes + BLOCK_RAW_BYTES);
        (self.parts - 1, std::mem::replace(&mut self.pending, next))
    }

    /// Returns the remaining bytes of the file and the run's metadata, with `path` as its name.
    pub(crate) fn finish(mut self, path: String) -> Result<(Vec<u8>, RunMeta)> {
        self.close_block()?;
        let first_key = self
            .blocks
            .first()
            .map_or_else(Bytes::new, |block| block.first_key.clone());
        let footer = Footer {
            digest: self.digest,
            min_key: first_key,
            max_key: Bytes::copy_from_slice(&self.last_key),
            blocks: self.blocks,
        };
        let footer_bytes = footer.encode();
        let meta = RunMeta {
            path,
            parts: self.parts,
            part_bytes: if self.parts == 0 {
                0
            } else {
                self.part_bytes as u32
            },
            min_key: footer.min_key.clone(),
            max_key: footer.max_key.clone(),
            digest: self.digest,
            stored_bytes: self.offset + footer_bytes.len() as u64,
            footer_bytes: footer_bytes.len() as u64,
            blocks: footer.blocks.len() as u32,
            max_block_bytes: self.max_block_bytes,
            histogram: self.histogram.finish(),
        };
        self.pending.extend_from_slice(&footer_bytes);
        Ok((self.pending, meta))
    }
}

/// Writes one run file. `push` encodes entries, `flush` uploads a finished part, and `finish` uploads the
/// rest. If the writer is dropped early, its uploaded parts remain under its prefix.
struct RunWriter {
    storage: ObjectStorage,
    path: String,
    options: WriterOptions,
    cancel: CancellationToken,
    encoder: RunEncoder,
    in_flight: JoinSet<Result<()>>,
}

fn upload_result<T>(joined: std::result::Result<Result<T>, JoinError>) -> Result<T> {
    joined.map_err(|error| Error::Bug(format!("a background upload of a run failed: {error}")))?
}

impl RunWriter {
    fn new(
        storage: &ObjectStorage,
        path: String,
        options: WriterOptions,
        cancel: &CancellationToken,
    ) -> Result<RunWriter> {
        Ok(RunWriter {
            storage: storage.clone(),
            path,
            options,
            cancel: cancel.clone(),
            encoder: RunEncoder::new(options.part_bytes, options.zstd_level)?,
            in_flight: JoinSet::new(),
        })
    }

    /// Encodes the next entry, which must be in key order. It does no I/O.
    fn push(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        if self.encoder.has_part() {
            return Err(Error::Bug(
                "a part of a run was not flushed to object storage before the next entry was written".into(),
            ));
        }
        self.encoder.push(key, value)
    }

    /// Returns whether the file or its sparse index has reached its size limit.
    fn is_full(&self) -> bool {
        self.encoder.encoded_bytes() >= self.options.target_run_bytes
            || self.encoder.index_bytes >= self.options.max_index_bytes()
    }

    /// Returns whether the storage is slower than the writer, meaning that the maximum number of uploads is
    /// still in flight.
    fn storage_is_behind(&mut self) -> Result<bool> {
        while let Some(joined) = self.in_flight.try_join_next() {
            upload_result(joined)?;
        }
        Ok(self.in_flight.len() >= self.options.max_in_flight)
    }

    /// Waits until at most `parts` uploads are in flight.
    async fn wait_for_uploads(&mut self, parts: usize) -> Result<()> {
        while self.in_flight.len() > parts
            && let Some(joined) = self.in_flight.join_next().await
        {
            upload_result(joined)?;
        }
        Ok(())
    }

    /// Waits for a free upload slot, then starts uploading the finished part.
    async fn flush(&mut self) -> Result<()> {
        self.wait_for_uploads(self.options.max_in_flight - 1).await?;
        let (number, data) = self.encoder.take_part();
        let (storage, cancel) = (self.storage.clone(), self.cancel.clone());
        let path = part_path(&self.path, number);
        self.in_flight
            .spawn(async move { Ok(storage.put(&path, data.into(), &cancel).await?) });
        Ok(())
    }

    /// Uploads the rest of the file and waits for all uploads. Returns `None` for an empty run, which is not
    /// written.
    async fn finish(mut self) -> Result<Option<RunMeta>> {
        if self.encoder.entries() == 0 {
            return Ok(None);
        }
        let encoder = std::mem::replace(&mut self.encoder, RunEncoder::new(0, None)?);
        let (rest, meta) = encoder.finish(self.path.clone())?;
        self.storage.put(&self.path, rest.into(), &self.cancel).await?;
        self.wait_for_uploads(0).await?;
        Ok(Some(meta))
    }
}

/// Writes a sorted stream as a sequence of run files named `{prefix}/{number}.run`, each close to the target
/// size.
pub struct RunSetWriter {
    storage: ObjectStorage,
    prefix: String,
    next_number: u32,
    options: WriterOptions,
    cancel: CancellationToken,
    current: Option<RunWriter>,
    /// Whether blocks are being compressed. This is true initially, and afterwards whenever the storage is
    /// slower than the writer.
    compressing: bool,
    /// The previous file, whose last parts are still being uploaded.
    finishing: Option<FinishRunTask>,
    finished_runs: Vec<RunMeta>,
}

/// The background task that finishes a file. It is aborted on drop, so that no object appears after the
/// writer is abandoned.
struct FinishRunTask(JoinHandle<Result<Option<RunMeta>>>);

impl Drop for FinishRunTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl RunSetWriter {
    pub fn new(
        storage: &ObjectStorage,
        prefix: String,
        first_number: u32,
        options: WriterOptions,
        cancel: &CancellationToken,
    ) -> RunSetWriter {
        RunSetWriter {
            storage: storage.clone(),
            prefix,
            next_number: first_number,
            options,
            cancel: cancel.clone(),
            current: None,
            compressing: true,
            finishing: None,
            finished_runs: Vec::new(),
        }
    }

    /// Returns whether the next entry starts a new run.
    pub fn is_between_runs(&self) -> bool {
        self.current.is_none()
    }

    /// Returns the number of the next run file.
    pub fn next_number(&self) -> u32 {
        self.next_number
    }

    /// Encodes the next entry, which must be in key order, without doing I/O. If this returns `true`, call
    /// `flush` before pushing again.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<bool> {
        let writer = match &mut self.current {
            Some(writer) => writer,
            none => {
                let path = format!("{}/{:06}.run", self.prefix, self.next_number);
                self.next_number += 1;
                let mut writer = RunWriter::new(&self.storage, path, self.options, &self.cancel)?;
                writer.encoder.compressing = self.compressing;
                none.insert(writer)
            }
        };
        writer.push(key, value)?;
        Ok(writer.encoder.has_part() || writer.is_full())
    }

    /// Writes the next entries, which must be in key order.
    pub async fn write(&mut self, batch: &KvBatch) -> Result<()> {
        for (key, value) in batch.iter() {
            if self.push(key, value)? {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Starts uploading the finished part, and closes the current file if it is full.
    pub async fn flush(&mut self) -> Result<()> {
        let finishing = self.finishing.as_ref().is_some_and(|task| !task.0.is_finished());
        // Upload one file at a time, because the memory budget covers only one file's parts.
        self.join_finishing().await?;
        if let Some(writer) = &mut self.current
            && writer.encoder.has_part()
        {
            self.compressing = finishing || writer.storage_is_behind()?;
            writer.encoder.compressing = self.compressing;
            writer.flush().await?;
        }
        if self.current.as_ref().is_some_and(RunWriter::is_full) {
            self.start_finish().await?;
        }
        Ok(())
    }

    /// Finishes the current file in the background. The next entry starts a new file.
    async fn start_finish(&mut self) -> Result<()> {
        if let Some(mut writer) = self.current.take() {
            // The last part of the file counts toward the limit on concurrent uploads too, so wait until it
            // can start.
            writer.wait_for_uploads(self.options.max_in_flight - 1).await?;
            self.finishing = Some(FinishRunTask(tokio::spawn(writer.finish())));
        }
        Ok(())
    }

    /// Ends the current run, so that the next entry may have any key. The upload continues in the background.
    pub async fn end_run(&mut self) -> Result<()> {
        self.join_finishing().await?;
        self.start_finish().await
    }

    async fn join_finishing(&mut self) -> Result<()> {
        if let Some(mut finishing) = self.finishing.take() {
            self.finished_runs
                .extend(upload_result((&mut finishing.0).await)?);
        }
        Ok(())
    }

    /// Ends the current run, waits until it is uploaded, and returns the runs written since the last call.
    pub async fn flush_runs(&mut self) -> Result<Vec<RunMeta>> {
        self.end_run().await?;
        self.join_finishing().await?;
        Ok(std::mem::take(&mut self.finished_runs))
    }

    /// Waits for all uploads and returns the runs that `flush_runs` has not returned.
    pub async fn finish(mut self) -> Result<Vec<RunMeta>> {
        self.flush_runs().await
    }
}

#[cfg(test)]
#[test]
fn part_buffer_is_reallocated_only_while_small() {
    let mut encoder = RunEncoder::new(4 << 20, None).unwrap();
    let mut capacities = Vec::new();
    for number in 0..10_000u64 {
        encoder.push(&number.to_be_bytes(), &[0; 1000]).unwrap();
        if encoder.has_part() {
            encoder.take_part();
        }
        capacities.push(encoder.pending.capacity());
    }
    capacities.dedup();
    assert_eq!(encoder.parts, 2);
    assert_eq!(capacities, [1 << 20, (4 << 20) + BLOCK_RAW_BYTES]);
}
