//! `RunSorter` accepts entries in any order and sorts them. The result stays in memory if it fits, and is
//! otherwise spilled as runs to object storage.

use ilmenite_base::background;
use ilmenite_objstore::ObjectStorage;
use ilmenite_store::{EntryDigest, KvBatch};
use tokio_util::sync::CancellationToken;

use crate::buffer::{SortBuffer, entry_capacity};
use crate::duplicates::{DuplicateFilter, DuplicatePolicy, Duplicates};
use crate::error::{Error, Result};
use crate::run::RunMeta;
use crate::writer::{RunSetWriter, WriterOptions};

/// The number of entries that a CPU-bound loop processes between cancellation checks.
pub(crate) const CANCEL_CHECK_ENTRIES: usize = 1 << 14;

#[derive(Debug, Clone)]
pub struct SorterOptions {
    /// The sorter's total memory budget, covering the buffer, its slot array and the parts being uploaded.
    pub budget_bytes: usize,
    /// The path prefix of the output runs, which are named `{prefix}/{number}.run`. It must be unique to this
    /// sorter.
    pub prefix: String,
    pub duplicates: DuplicatePolicy,
    /// Whether to return the entries in memory, without writing runs, if they all fit.
    pub in_memory_allowed: bool,
}

/// The result of a sort.
#[derive(Debug)]
pub struct SortOutput {
    pub run: SortedRun,
    /// The digest of all input entries. `run` holds these entries minus `duplicates.conflicting` and
    /// `duplicates.collapsed`.
    pub pushed: EntryDigest,
    pub duplicates: Duplicates,
    /// Whether the input was already in key order.
    pub was_sorted: bool,
}

#[derive(Debug)]
pub enum SortedRun {
    InMemory(SortedEntries),
    /// The runs on object storage. The list is empty if there was no input and in-memory output is not
    /// allowed.
    Stored(Vec<RunMeta>),
}

/// An external sorter with a memory budget. Sorting and encoding are CPU-intensive, so run it on a dedicated
/// thread, or at least in a dedicated task.
pub struct RunSorter {
    options: SorterOptions,
    buffer: SortBuffer,
    storage: ObjectStorage,
    writer_options: WriterOptions,
    writer: Option<RunSetWriter>,
    cancel: CancellationToken,
    pushed: EntryDigest,
    filter: DuplicateFilter,
    was_sorted: bool,
    /// The last key of the previous run, used to detect input that is sorted across runs.
    last_key: Option<Vec<u8>>,
}

impl RunSorter {
    /// Returns the smallest memory budget with which runs can be written to `storage`.
    pub fn min_budget_bytes(storage: &ObjectStorage) -> usize {
        let writer = WriterOptions::for_budget(0, storage).memory_bytes();
        writer + writer / 2
    }

    /// Predicts how many entries of `entry_bytes` a sorter buffers before it spills them as one run.
    pub fn run_entries(storage: &ObjectStorage, budget_bytes: usize, entry_bytes: usize) -> u64 {
        let writer = WriterOptions::for_budget(budget_bytes, storage);
        entry_capacity(budget_bytes.saturating_sub(writer.memory_bytes()), entry_bytes) as u64
    }

    pub fn new(
        storage: &ObjectStorage,
        options: SorterOptions,
        cancel: &CancellationToken,
    ) -> Result<RunSorter> {
        let min_bytes = Self::min_budget_bytes(storage);
        if options.budget_bytes < min_bytes {
            let (needed, budget) = (min_bytes as u64, options.budget_bytes as u64);
            return Err(Error::BudgetTooSmall {
                what: "sorting",
                needed,
                budget,
            });
        }
        let writer_options = WriterOptions::for_budget(options.budget_bytes, storage);
        Ok(RunSorter {
            buffer: SortBuffer::new(options.budget_bytes - writer_options.memory_bytes()),
            filter: DuplicateFilter::new(options.duplicates),
            storage: storage.clone(),
            options,
            writer_options,
            writer: None,
            cancel: cancel.clone(),
            pushed: EntryDigest::default(),
            was_sorted: true,
            last_key: None,
        })
    }

    /// Adds an entry if it fits. Returns `false` if the buffer is full, and the caller must then call
    /// `spill_and_push`.
    #[inline]
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<bool> {
        let added = self.buffer.push(key, value)?;
        if added {
            self.pushed.add(key, value);
        }
        Ok(added)
    }

    /// Sorts the buffer, writes it as a run, and then adds the entry.
    pub async fn spill_and_push(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.spill().await?;
        if self.push(key, value)? {
            return Ok(());
        }
        Err(Error::BudgetTooSmall {
            what: "one index entry",
            needed: (key.len() + value.len()) as u64,
            budget: self.options.budget_bytes as u64,
        })
    }

    /// Adds an entry, spilling the buffer first if it is full.
    #[inline]
    pub async fn add(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        match self.push(key, value)? {
            true => Ok(()),
            false => Box::pin(self.spill_and_push(key, value)).await,
        }
    }

    /// Works like `add` for each of the entries.
    pub async fn add_all<'e>(&mut self, entries: impl Iterator<Item = (&'e [u8], &'e [u8])>) -> Result<()> {
        for (key, value) in entries {
            if !self.push(key, value)? {
                self.spill_and_push(key, value).await?;
            }
        }
        Ok(())
    }

    /// Returns whether the buffer will probably be spilled within the next `entries` entries, so that
    /// spilling it now costs no additional run.
    pub fn is_nearly_full(&self, entries: usize) -> bool {
        let entry_bytes = self.pushed.bytes.div_ceil(self.pushed.entries.max(1)) as usize;
        let capacity = Self::run_entries(&self.storage, self.options.budget_bytes, entry_bytes) as usize;
        !self.buffer.is_empty() && self.buffer.len() + entries + capacity / 32 >= capacity
    }

    /// Returns whether the result can still be returned in memory.
    pub fn is_in_memory(&self) -> bool {
        self.writer.is_none() && self.options.in_memory_allowed
    }

    /// Returns the digest of the entries pushed so far.
    pub fn pushed(&self) -> EntryDigest {
        self.pushed
    }

    /// Returns the duplicates found so far. Only duplicates within a single run that was already written are
    /// included.
    pub fn duplicates_found(&self) -> &Duplicates {
        &self.filter.found
    }

    /// Returns the memory allocated for the buffer and its slot array, in bytes.
    pub fn buffer_memory_bytes(&self) -> usize {
        self.buffer.memory_bytes()
    }

    async fn spill(&mut self) -> Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        if self.cancel.is_cancelled() {
            return Err(Error::Cancelled);
        }
        self.sort_buffer();
        let writer = self.writer.get_or_insert_with(|| {
            let prefix = self.options.prefix.clone();
            RunSetWriter::new(&self.storage, prefix, 0, self.writer_options, &self.cancel)
        });
        let mut last_kept: Option<usize> = None;
        for index in 0..self.buffer.len() {
            if index % CANCEL_CHECK_ENTRIES == 0 && self.cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            background::yield_periodically(index);
            self.buffer.prefetch_after(index);
            if !should_keep(&mut self.filter, &self.buffer, last_kept, index) {
                continue;
            }
            last_kept = Some(index);
            let (key, value) = self.buffer.get(index);
            if writer.push(key, value)? {
                writer.flush().await?;
            }
        }
        writer.end_run().await?;
        self.buffer.clear();
        Ok(())
    }

    fn sort_buffer(&mut self) {
        let sorted = self.buffer.sort();
        let first = self.buffer.get(0).0;
        let continues = self.last_key.as_deref().is_none_or(|last| last <= first);
        self.was_sorted &= sorted && continues;
        if self.was_sorted {
            self.last_key = Some(self.buffer.get(self.buffer.len() - 1).0.to_vec());
        }
    }

    /// Spills the buffer and waits until all runs are uploaded, so that a checkpoint can refer to them.
    /// Returns the runs written since the last call, which `finish` then omits. Once a run has been written,
    /// the result can no longer be returned in memory.
    pub async fn flush_runs(&mut self) -> Result<Vec<RunMeta>> {
        self.spill().await?;
        match &mut self.writer {
            Some(writer) => writer.flush_runs().await,
            None => Ok(Vec::new()),
        }
    }

    /// Sorts and writes the remaining entries and waits for all uploads. If no run has been written and
    /// in-memory output is allowed, returns the entries in memory instead.
    pub async fn finish(mut self) -> Result<SortOutput> {
        if self.cancel.is_cancelled() {
            return Err(Error::Cancelled);
        }
        if self.is_in_memory() {
            if !self.buffer.is_empty() {
                self.sort_buffer();
            }
            let entries = SortedEntries::new(self.buffer, &mut self.filter);
            return Ok(SortOutput {
                run: SortedRun::InMemory(entries),
                pushed: self.pushed,
                duplicates: self.filter.found,
                was_sorted: self.was_sorted,
            });
        }
        self.spill().await?;
        let runs = match self.writer.take() {
            Some(writer) => writer.finish().await?,
            None => Vec::new(),
        };
        Ok(SortOutput {
            run: SortedRun::Stored(runs),
            pushed: self.pushed,
            duplicates: self.filter.found,
            was_sorted: self.was_sorted,
        })
    }
}

/// Returns whether to keep the entry at `index`, given that `last_kept` is the index of the last entry kept.
fn should_keep(
    filter: &mut DuplicateFilter,
    buffer: &SortBuffer,
    last_kept: Option<usize>,
    index: usize,
) -> bool {
    let Some(last_kept) =
        last_kept.filter(|last_kept| filter.detects_duplicates() && buffer.may_be_equal(*last_kept, index))
    else {
        return true;
    };
    let (first_key, first) = buffer.get(last_kept);
    let (key, value) = buffer.get(index);
    first_key != key || filter.keeps_duplicate(key, first, value)
}

/// Sorted entries in memory, with duplicates removed according to the policy.
pub struct SortedEntries {
    buffer: SortBuffer,
    digest: EntryDigest,
    /// The prefix that is prepended to every key in the output batches.
    key_prefix: Vec<u8>,
    next: usize,
}

impl std::fmt::Debug for SortedEntries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SortedEntries({} entries)", self.len())
    }
}

impl SortedEntries {
    pub(crate) fn new(mut buffer: SortBuffer, filter: &mut DuplicateFilter) -> SortedEntries {
        if filter.detects_duplicates() {
            let mut kept = 0usize;
            for index in 0..buffer.len() {
                background::yield_periodically(index);
                if should_keep(filter, &buffer, kept.checked_sub(1), index) {
                    buffer.move_entry(index, kept);
                    kept += 1;
                }
            }
            buffer.truncate(kept);
        }
        SortedEntries {
            buffer,
            digest: EntryDigest::default(),
            key_prefix: Vec::new(),
            next: 0,
        }
    }

    /// Prepends `key_prefix` to every key in the output batches.
    pub fn with_key_prefix(self, key_prefix: &[u8]) -> SortedEntries {
        SortedEntries {
            key_prefix: key_prefix.to_vec(),
            ..self
        }
    }

    pub fn len(&self) -> usize {
        self.buffer.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the digest of the entries returned in batches so far.
    pub fn digest(&self) -> EntryDigest {
        self.digest
    }

    pub fn get(&self, index: usize) -> (&[u8], &[u8]) {
        self.buffer.get(index)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        (0..self.len()).map(|index| self.get(index))
    }

    /// Returns the allocated memory in bytes, including unused capacity.
    pub fn memory_bytes(&self) -> usize {
        self.buffer.memory_bytes()
    }

    /// Replaces the contents of `batch` with about `batch_bytes` of the next entries. Returns `false` at the
    /// end.
    pub fn next_batch(&mut self, batch: &mut KvBatch, batch_bytes: usize) -> bool {
        batch.clear();
        while self.next < self.len() && (batch.is_empty() || batch.bytes() < batch_bytes) {
            background::yield_periodically(self.next);
            self.buffer.prefetch_after(self.next);
            let (key, value) = self.buffer.get(self.next);
            self.digest.add(key, value);
            batch.push_prefixed(&self.key_prefix, key, value);
            self.next += 1;
        }
        !batch.is_empty()
    }

    /// Restarts iteration at the first entry.
    pub fn rewind(&mut self) {
        (self.next, self.digest) = (0, EntryDigest::default());
    }
}
