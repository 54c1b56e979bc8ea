//! Runs one full-text search:
//!
//! 1. `read_terms` reads the index entries of each word and prefix.
//! 2. `find_phrases` checks the text of the rows that contain all words of a phrase.
//! 3. `count_rows` gets the number of documents.
//! 4. `rank` combines them into matches. With query expansion, `expand` then adds the words of those rows,
//!    and the steps are repeated for them.

use bytes::Bytes;
use ilmenite_catalog::IndexInfo;
use ilmenite_codec::fulltext::{Posting as IndexEntry, prefix_range, word_range};
use ilmenite_codec::{HandleLayout, RowDecoder, record_range};
use ilmenite_error::{Error, Result};
use ilmenite_fulltext::{
    DocumentId, Hit, Posting, Ranking, SearchInput, SearchMode, SearchQuery, Tokenizer, rank,
};
use ilmenite_plan::TableScan;
use ilmenite_store::{KeyRange, KvBatch, ScanOptions};
use ilmenite_table::{fulltext_tokenizer, handle_layout, handle_text, row_column};
use ilmenite_types::Datum;

use super::{Documents, SearchKey, SearchResult};
use crate::runtime::{MemoryGuard, Runtime};
use crate::scan::FetchSize;
use crate::statement::{LONG_BYTES, compute_blocking};

/// The number of rows up to which a search counts the table. A larger table uses the planner's estimate.
const COUNTED_ROWS: usize = 2_000;
/// The estimate above which the rows are not counted. The margin covers a table that has shrunk since the
/// statement was planned.
const MAX_ESTIMATE_TO_COUNT: f64 = 20_000.0;
/// The maximum number of rows whose text is fetched in one request.
const ROWS_PER_FETCH: usize = 256;
/// The number of postings above which computations on them leave the async runtime.
const MANY_POSTINGS: usize = 1 << 15;

struct Search<'a> {
    scan: &'a TableScan,
    index: &'a IndexInfo,
    rt: &'a Runtime<'a>,
    tokenizer: Tokenizer,
    /// The decoder of the index's columns.
    decoder: RowDecoder,
    has_int_handles: bool,
    query: SearchQuery,
    input: SearchInput,
    documents: Documents,
    ranges: Vec<KeyRange>,
    fetched: Vec<DocumentId>,
    /// The number of postings in `input`.
    postings: usize,
    memory: MemoryGuard,
    fetch_size: FetchSize,
}

pub(super) async fn run(scan: &TableScan, key: &SearchKey, rt: &Runtime<'_>) -> Result<SearchResult> {
    let table = &scan.table;
    let index = table.index_by_id(key.index);
    let index =
        index.ok_or_else(|| Error::bug(format!("table {} has no index {}", table.name, key.index)))?;
    let (tokenizer, layout) = (fulltext_tokenizer(table, index)?, handle_layout(table)?);
    let columns = index
        .columns
        .iter()
        .map(|part| row_column(&table.columns[part.offset]));
    let columns = columns.collect::<ilmenite_table::Result<Vec<_>>>()?;
    let parse = || SearchQuery::parse(&key.text, key.mode, &tokenizer);
    let query = compute(key.text.len() > LONG_BYTES, parse).await?;
    let mut search = Search {
        scan,
        index,
        rt,
        tokenizer,
        decoder: RowDecoder::new(&columns, &layout)?,
        has_int_handles: matches!(layout, HandleLayout::Int { .. }),
        query,
        input: SearchInput::default(),
        documents: Documents::new(table.id),
        ranges: Vec::new(),
        fetched: Vec::new(),
        postings: 0,
        memory: MemoryGuard::new(rt),
        fetch_size: FetchSize::default(),
    };
    search.read_terms().await?;
    search.find_phrases().await?;
    if search.postings > 0 {
        search.input.documents = search.count_rows().await?;
    }
    let mut ranking = search.rank().await?;
    if key.mode == SearchMode::Expansion {
        search.expand(ranking).await?;
        search.read_terms().await?;
        ranking = search.rank().await?;
    }
    // The postings are dropped with `search`.
    search.postings = 0;
    search.reserve(ranking.hits.len() * size_of::<Hit>())?;
    Ok(SearchResult {
        hits: ranking.hits,
        documents: search.documents,
        ranges: search.ranges,
        fetched: search.fetched,
        _memory: search.memory,
    })
}

/// Runs `work` outside the async runtime if it may take long.
async fn compute<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    match is_long {
        true => compute_blocking(work).await,
        false => work(),
    }
}

impl Search<'_> {
    /// Returns the size of the parts of the search that its result retains, excluding the hits. The query's
    /// size stands for that of the ranges.
    fn retained_bytes(&self) -> u64 {
        let fetched = self.fetched.capacity() * size_of::<DocumentId>();
        self.query.memory_bytes() + self.documents.memory_bytes() + fetched as u64
    }

    /// Adjusts the memory reservation to the current size of the search plus `extra_bytes`.
    fn reserve(&mut self, extra_bytes: usize) -> Result<()> {
        let needed = self.retained_bytes() + (self.postings * size_of::<Posting>() + extra_bytes) as u64;
        self.memory.shrink_to(needed);
        let missing = needed - self.memory.bytes();
        Ok(self.memory.grow(missing)?)
    }

    /// Reads the postings of the terms that have none yet.
    async fn read_terms(&mut self) -> Result<()> {
        for term in self.input.postings.len()..self.query.terms().len() {
            let mut list = self.read_term(term).await?;
            list.shrink_to_fit();
            // The sort is stable, so the postings of one document stay in the order of their words.
            if !list.is_sorted_by_key(|posting| posting.document) {
                let is_long = list.len() > MANY_POSTINGS;
                compute(is_long, || list.sort_by_key(|posting| posting.document)).await;
            }
            self.postings += list.len();
            self.input.postings.push(list);
        }
        Ok(())
    }

    async fn read_term(&mut self, at: usize) -> Result<Vec<Posting>> {
        let (rt, term) = (self.rt, &self.query.terms()[at]);
        let (table, index, start) = (
            self.scan.table.id,
            self.index.id,
            self.tokenizer.scan_prefix(&term.key),
        );
        // The range of a prefix has other words too if the collation compares accents after all letters.
        let prefix = (term.is_prefix && start.len() < term.key.len()).then(|| term.key.clone());
        let (start, end) = match term.is_prefix {
            true => prefix_range(table, index, start),
            false => word_range(table, index, &term.key),
        };
        let range = KeyRange::new(start, end);
        self.ranges.push(range.clone());
        let mut entries = rt.search_view(self.scan).scan(range, ScanOptions::default())?;
        let (mut list, mut batch, mut word) = (Vec::new(), KvBatch::new(), Vec::new());
        loop {
            rt.env.statement.turn().await?;
            if !entries.next_batch(&mut batch).await? {
                return Ok(list);
            }
            rt.env.statement.count_rows_read(batch.len());
            for (key, value) in batch.iter() {
                let entry = IndexEntry::decode(key, value, self.has_int_handles)?;
                if let Some(prefix) = &prefix {
                    entry.word_key(&mut word)?;
                    if !self.tokenizer.has_prefix(&word, prefix) {
                        continue;
                    }
                }
                list.push(Posting {
                    document: self.documents.add(entry.handle),
                    frequency: entry.frequency,
                });
            }
            self.reserve(list.capacity() * size_of::<Posting>())?;
        }
    }

    async fn find_phrases(&mut self) -> Result<()> {
        let mut found_bytes = 0;
        for at in 0..self.query.phrases().len() {
            self.rt.env.statement.turn().await?;
            let (phrase, postings) = (&self.query.phrases()[at], &self.input.postings);
            let mut found = compute(self.postings > MANY_POSTINGS, || phrase.candidates(postings)).await;
            if phrase.needs_text() {
                let (candidates, tokenizer) = (std::mem::take(&mut found), &self.tokenizer);
                let mut unread = &candidates[..];
                while !unread.is_empty() {
                    let (rows, bytes) = self.texts(unread).await?;
                    let check = || {
                        let has_phrase = |row: &[Datum]| phrase.occurs_in(strings(row), tokenizer);
                        let matching = unread.iter().zip(&rows).filter(|(_, row)| has_phrase(row));
                        found.extend(matching.map(|(document, _)| *document));
                    };
                    compute(bytes > LONG_BYTES, check).await;
                    unread = &unread[rows.len()..];
                }
                self.fetched.extend(candidates);
            }
            found_bytes += found.capacity() * size_of::<DocumentId>();
            self.input.phrases.push(found);
            self.reserve(found_bytes)?;
        }
        Ok(())
    }

    /// Fetches the indexed columns of the leading rows that fit in a batch. Also returns their stored size in bytes.
    async fn texts(&self, documents: &[DocumentId]) -> Result<(Vec<Vec<Datum>>, usize)> {
        self.rt.env.statement.turn().await?;
        let keys = documents
            .iter()
            .take(ROWS_PER_FETCH)
            .map(|row| self.documents.record_key(*row));
        let keys: Vec<Bytes> = keys.collect();
        let values = self
            .fetch_size
            .read_leading(
                &keys,
                &self.scan.table,
                self.rt.search_view(self.scan),
                self.rt.env.statement,
            )
            .await?;
        let (table, mut rows, mut bytes) = (&self.scan.table, Vec::with_capacity(keys.len()), 0);
        for (document, value) in documents.iter().zip(values) {
            let handle = self.documents.handle(*document);
            let value = value.ok_or_else(|| {
                let detail = format!("handle: {} has no row", handle_text(table, &handle.to_owned()));
                Error::data_inconsistent(&table.name, &self.index.name, detail)
            })?;
            let mut row = Vec::new();
            self.decoder.decode(&value, handle, None, &mut row)?;
            bytes += value.len();
            rows.push(row);
        }
        Ok((rows, bytes))
    }

    /// Returns the number of rows in the table, which is exact only for a small table.
    async fn count_rows(&self) -> Result<u64> {
        let estimate = self.scan.fulltext.as_ref().map_or(0.0, |scan| scan.table_rows);
        if estimate > MAX_ESTIMATE_TO_COUNT {
            return Ok(estimate as u64);
        }
        let options = ScanOptions {
            key_only: true,
            limit: COUNTED_ROWS,
            ..ScanOptions::default()
        };
        let (start, end) = record_range(self.scan.table.id);
        let mut rows = self
            .rt
            .search_view(self.scan)
            .scan(KeyRange::new(start, end), options)?;
        let (mut count, mut batch) = (0, KvBatch::new());
        while rows.next_batch(&mut batch).await? {
            count += batch.len();
        }
        Ok(match count < COUNTED_ROWS {
            true => count as u64,
            false => (estimate as u64).max(count as u64),
        })
    }

    async fn rank(&self) -> Result<Ranking> {
        let (statement, mut memory) = (self.rt.env.statement, MemoryGuard::new(self.rt));
        let mut reserve = |bytes: u64| -> Result<()> {
            if statement.cancel.is_cancelled() {
                return Err(statement.stop_error());
            }
            let missing = bytes.saturating_sub(memory.bytes());
            Ok(memory.grow(missing)?)
        };
        // Each word may take a pass over all matches so far.
        let is_long = self.postings.saturating_mul(self.query.word_count()) > MANY_POSTINGS;
        compute(is_long, || rank(&self.query, &self.input, &mut reserve)).await
    }

    /// Adds the words of the rows that the first pass found to the query.
    async fn expand(&mut self, first_pass: Ranking) -> Result<()> {
        let Ranking {
            hits,
            mut matched_terms,
        } = first_pass;
        let mut next = self.fetched.len();
        self.fetched.extend(hits.into_iter().map(|hit| hit.document));
        while next < self.fetched.len() {
            let (rows, bytes) = self.texts(&self.fetched[next..]).await?;
            next += rows.len();
            let (query, tokenizer) = (&mut self.query, &self.tokenizer);
            let add = || {
                query.expand(
                    rows.iter().flat_map(|row| strings(row)),
                    tokenizer,
                    &mut matched_terms,
                )
            };
            compute(bytes > LONG_BYTES, add).await?;
            self.reserve(0)?;
        }
        Ok(())
    }
}

/// Returns the non-NULL values of a row of text columns.
fn strings(row: &[Datum]) -> impl Iterator<Item = &[u8]> {
    row.iter().filter_map(|value| match value {
        Datum::Bytes(text) => Some(&text[..]),
        _ => None,
    })
}
