//! Merges sorted runs with a loser tree. Each run's reader covers one key range, and the merge reads ahead
//! within the memory budget.

use std::collections::VecDeque;

use ilmenite_base::background;
use ilmenite_objstore::ObjectStorage;
use ilmenite_store::key_order::common_prefix_len;
use ilmenite_store::{EntryDigest, KeyRange, KvBatch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::duplicates::{DuplicateFilter, DuplicatePolicy, Duplicates};
use crate::error::{Error, Result};
use crate::memory_plan::{ReadOptions, RunShape};
use crate::reader::RunReader;
use crate::run::{RunMeta, overlap_in};
use crate::sorter::CANCEL_CHECK_ENTRIES;
use ilmenite_base::LoserTree;

/// The maximum number of runs that a merge opens concurrently.
const MAX_OPENING: usize = 32;

#[derive(Debug, Clone)]
pub struct MergeOptions {
    /// The memory budget for all run readers together, excluding the caller's batch.
    pub budget_bytes: usize,
    /// The approximate size of each output batch.
    pub batch_bytes: usize,
    pub duplicates: DuplicatePolicy,
}

/// A background task that opens a run before the merge needs it.
struct OpenRunTask(JoinHandle<Result<Option<RunReader>>>);

impl Drop for OpenRunTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Streams the entries of several runs in key order, in batches. A run is opened only when the stream nears
/// its first key, so a sequence of non-overlapping runs costs no more memory than one run and the next.
pub struct Merge {
    storage: ObjectStorage,
    range: KeyRange,
    read_options: ReadOptions,
    batch_bytes: usize,
    cancel: CancellationToken,
    /// The runs that are not open yet, sorted by first key.
    waiting: VecDeque<RunMeta>,
    /// The tasks that open the first runs of `waiting`, in the same order.
    opening: VecDeque<OpenRunTask>,
    /// The run readers, one per leaf of the loser tree.
    readers: Vec<Option<RunReader>>,
    /// For each run reader, the 16 bytes of its current key after the prefix that all keys share, or
    /// `u128::MAX` if the reader is exhausted. These abbreviated keys have their own array because they
    /// decide most comparisons. Eight bytes would tie too often when the runs hold entries of several
    /// indexes.
    words: Vec<u128>,
    open_readers: usize,
    max_open: usize,
    tree: LoserTree,
    common_prefix_len: usize,
    filter: DuplicateFilter,
    /// The prefix that is prepended to every output key.
    key_prefix: Vec<u8>,
    emitted: EntryDigest,
    /// The last entry of the previous batch, without `key_prefix`, for detecting duplicates across batches.
    last: Option<(Vec<u8>, Vec<u8>)>,
}

impl Merge {
    /// Creates a merge over the runs that overlap `range`. An empty range end means unbounded. Fails if more
    /// runs overlap each other than the budget can read concurrently. [`crate::Cascade`] has no such limit.
    pub fn new(
        storage: &ObjectStorage,
        runs: &[RunMeta],
        range: KeyRange,
        options: &MergeOptions,
        cancel: &CancellationToken,
    ) -> Result<Merge> {
        let mut runs: Vec<RunMeta> = runs
            .iter()
            .filter(|run| run.intersects(&range.start, &range.end))
            .cloned()
            .collect();
        runs.sort_by(|a, b| a.min_key.cmp(&b.min_key));
        let overlap = overlap_in(&runs, &range);
        let shape = RunShape::from_runs(&runs);
        let budget = options.budget_bytes;
        // If the budget allows, reserve one extra reader so that the next run can be opened ahead of time.
        let spare = usize::from(runs.len() > overlap);
        let with_spare =
            ReadOptions::for_budget(budget, overlap + spare, shape).map(|read| (read, overlap + spare));
        let chosen = with_spare
            .or_else(|| ReadOptions::for_budget(budget, overlap, shape).map(|read| (read, overlap)));
        let Some((read, max_open)) = chosen else {
            let needed = shape.min_read_bytes(overlap) as u64;
            return Err(Error::BudgetTooSmall {
                what: "merging runs",
                needed,
                budget: budget as u64,
            });
        };
        let read = if storage.is_scratch() {
            read.for_scratch(max_open)
        } else {
            read
        };
        let common = match (
            runs.iter().map(|run| &run.min_key).min(),
            runs.iter().map(|run| &run.max_key).max(),
        ) {
            (Some(min), Some(max)) => common_prefix_len(min, max),
            _ => 0,
        };
        Ok(Merge {
            storage: storage.clone(),
            range,
            read_options: read,
            batch_bytes: options.batch_bytes.max(1),
            cancel: cancel.clone(),
            waiting: runs.into(),
            opening: VecDeque::new(),
            readers: Vec::with_capacity(max_open),
            words: Vec::with_capacity(max_open),
            open_readers: 0,
            max_open,
            tree: LoserTree::default(),
            common_prefix_len: common,
            filter: DuplicateFilter::new(options.duplicates),
            key_prefix: Vec::new(),
            emitted: EntryDigest::default(),
            last: None,
        })
    }

    /// Prepends `key_prefix` to every output key. The runs, the range, the digest and the reported duplicates
    /// use keys without the prefix.
    pub fn with_key_prefix(self, key_prefix: &[u8]) -> Merge {
        Merge {
            key_prefix: key_prefix.to_vec(),
            ..self
        }
    }

    /// Replaces the contents of `batch` with the next entries in key order. Returns `false` at the end.
    ///
    /// This needs a Tokio runtime and is CPU-intensive, so prefer calling it through `Handle::block_on` on a
    /// blocking thread.
    pub async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool> {
        batch.clear();
        let detects = self.filter.detects_duplicates();
        let (mut steps, mut last_word) = (0usize, None);
        while batch.is_empty() || batch.bytes() < self.batch_bytes {
            if self.wants_opening() {
                self.open_needed_runs().await?;
            }
            if self.open_readers == 0 {
                break;
            }
            if steps.is_multiple_of(CANCEL_CHECK_ENTRIES) && self.cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            background::yield_periodically(steps);
            steps += 1;
            let winner = self.tree.winner();
            let Some(reader) = &self.readers[winner] else {
                return Err(Error::Bug("the merge selected an exhausted run reader".into()));
            };
            let (key, value) = (reader.key(), reader.value());
            let mut should_emit = true;
            let word = self.words[winner];
            if detects && last_word.replace(word).is_none_or(|last| last == word) {
                let before = match batch.len().checked_sub(1) {
                    Some(index) => Some((&batch.key(index)[self.key_prefix.len()..], batch.value(index))),
                    None => self.last.as_ref().map(|(key, value)| (&key[..], &value[..])),
                };
                if let Some((last_key, first)) = before
                    && last_key == key
                {
                    should_emit = self.filter.keeps_duplicate(key, first, value);
                }
            }
            if should_emit {
                self.emitted.add(key, value);
                batch.push_prefixed(&self.key_prefix, key, value);
            }
            self.advance(winner).await?;
        }
        if detects && let Some(index) = batch.len().checked_sub(1) {
            let (key, value) = self.last.get_or_insert_default();
            key.clear();
            key.extend_from_slice(&batch.key(index)[self.key_prefix.len()..]);
            value.clear();
            value.extend_from_slice(batch.value(index));
        }
        Ok(!batch.is_empty())
    }

    #[cfg(test)]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.readers.iter().flatten().map(RunReader::memory_bytes).sum()
    }

    /// Returns the digest of the entries emitted so far.
    pub fn emitted(&self) -> EntryDigest {
        self.emitted
    }

    /// Returns the duplicates removed so far.
    pub fn duplicates(&self) -> &Duplicates {
        &self.filter.found
    }

    /// Advances the winning reader to its next entry and updates the loser tree.
    async fn advance(&mut self, winner: usize) -> Result<()> {
        let Some(reader) = &mut self.readers[winner] else {
            return Ok(());
        };
        let is_in_block = reader.advance_in_block()?;
        if is_in_block || reader.next_block().await? {
            self.words[winner] = reader.key_words(self.common_prefix_len);
        } else {
            (self.readers[winner], self.words[winner]) = (None, u128::MAX);
            self.open_readers -= 1;
        }
        self.tree.replay(|a, b| less(&self.readers, &self.words, a, b));
        if !is_in_block {
            self.read_ahead();
        }
        Ok(())
    }

    /// Gives each free read-ahead request to the reader whose unrequested blocks start at the smallest key,
    /// because the merge needs those blocks first.
    fn read_ahead(&mut self) {
        let ahead: usize = self.readers.iter().flatten().map(RunReader::requests_ahead).sum();
        for _ in ahead..self.read_options.read_ahead {
            let readers = self.readers.iter_mut().flatten();
            let unfinished = readers.filter(|reader| reader.next_request_key().is_some());
            match unfinished.min_by(|a, b| a.next_request_key().cmp(&b.next_request_key())) {
                Some(reader) => reader.request_next(),
                None => return,
            }
        }
    }

    /// Opens every unopened run that may contain a key less than or equal to the smallest current key of the
    /// open runs.
    async fn open_needed_runs(&mut self) -> Result<()> {
        loop {
            while self.may_open_ahead() {
                self.begin_opening();
            }
            if !self.must_open_next() {
                self.read_ahead();
                return Ok(());
            }
            self.open_next().await?;
        }
    }

    #[inline]
    fn wants_opening(&self) -> bool {
        !self.waiting.is_empty() && (self.must_open_next() || self.may_open_ahead())
    }

    #[inline]
    fn may_open_ahead(&self) -> bool {
        let opening = self.opening.len();
        opening < self.waiting.len().min(MAX_OPENING) && self.open_readers + opening < self.max_open
    }

    #[inline]
    fn must_open_next(&self) -> bool {
        let Some(next) = self.waiting.front() else {
            return false;
        };
        if self.open_readers == 0 {
            return true;
        }
        match &self.readers[self.tree.winner()] {
            Some(reader) => next.min_key <= reader.key(),
            None => true,
        }
    }

    fn begin_opening(&mut self) {
        if let Some(run) = self.waiting.get(self.opening.len()) {
            let (run, storage, range) = (run.clone(), self.storage.clone(), self.range.clone());
            let (request_bytes, cancel) = (self.read_options.request_bytes, self.cancel.clone());
            self.opening.push_back(OpenRunTask(tokio::spawn(async move {
                RunReader::open(&storage, &run, &range.start, &range.end, request_bytes, &cancel).await
            })));
        }
    }

    async fn open_next(&mut self) -> Result<()> {
        if self.opening.is_empty() {
            self.begin_opening();
        }
        let Some(mut opening) = self.opening.pop_front() else {
            return Ok(());
        };
        let opened = match (&mut opening.0).await {
            Ok(result) => result?,
            Err(_) if self.cancel.is_cancelled() => return Err(Error::Cancelled),
            Err(error) => return Err(Error::Bug(format!("a background read of a run failed: {error}"))),
        };
        self.waiting.pop_front();
        let Some(reader) = opened else {
            return Ok(());
        };
        let word = reader.key_words(self.common_prefix_len);
        match self.readers.iter().position(Option::is_none) {
            Some(free) => (self.readers[free], self.words[free]) = (Some(reader), word),
            None => {
                self.readers.push(Some(reader));
                self.words.push(word);
            }
        }
        self.open_readers += 1;
        self.tree
            .rebuild(self.words.len(), |a, b| less(&self.readers, &self.words, a, b));
        Ok(())
    }
}

#[inline]
fn less(readers: &[Option<RunReader>], words: &[u128], a: usize, b: usize) -> bool {
    if words[a] != words[b] {
        return words[a] < words[b];
    }
    match (&readers[a], &readers[b]) {
        (Some(left), Some(right)) => (left.key(), a) < (right.key(), b),
        (left, _) => left.is_some(),
    }
}
