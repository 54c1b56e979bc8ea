//! The operator that takes a table's rows from the matches of a full-text search.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_codec::HandleRef;
use ilmenite_error::Result;
use ilmenite_fulltext::Hit;
use ilmenite_plan::{SearchDriver, TableScan};
use ilmenite_types::Datum;

use super::{FIRST_FETCH, MAX_FETCH, TableAccess, TableScanCursor};
use crate::result::Row;
use crate::runtime::{Executor, MemoryGuard, Runtime, holds_now};
use crate::statement::compute_blocking;

/// The number of matches above which they are sorted outside the async runtime.
const MANY_HITS: usize = 1 << 15;

/// Returns rows by descending relevance. See [`SearchDriver`].
pub(crate) struct SearchExecutor<'p> {
    access: TableAccess<'p>,
    driver: &'p SearchDriver,
    /// The reservation for `hits`. It is set when the search has run.
    memory: Option<MemoryGuard>,
    /// The matches in output order. Each has the relevance of the search that orders the rows.
    hits: Vec<Hit>,
    /// The position in `hits` of the next row to fetch.
    position: usize,
    /// The scan for the rows with a relevance of zero, if the query may need them, and the position in `hits`
    /// before which they belong.
    unmatched: Option<(Box<TableScanCursor>, usize)>,
    fetch: usize,
}

impl<'p> SearchExecutor<'p> {
    pub(crate) fn new(scan: &'p Arc<TableScan>, driver: &'p SearchDriver) -> Self {
        SearchExecutor {
            access: TableAccess::reading(scan),
            driver,
            memory: None,
            hits: Vec::new(),
            position: 0,
            unmatched: None,
            fetch: FIRST_FETCH,
        }
    }

    /// Runs the searches, and sorts the matches.
    async fn start(&mut self, rt: &Runtime<'_>) -> Result<()> {
        self.access.run_searches(rt).await?;
        let (scan, driver) = (self.access.scan, self.driver);
        let (found, order) = (
            &self.access.searches[driver.search],
            &self.access.searches[driver.order],
        );
        let memory = self.memory.insert(MemoryGuard::new(rt));
        memory.grow(size_of_val(&found.hits[..]) as u64)?;
        let sort = || {
            let mut hits = found.hits.clone();
            hits.retain(|hit| hit.relevance != 0.0);
            if driver.order != driver.search {
                for hit in &mut hits {
                    hit.relevance = order.relevance(found.documents.handle(hit.document));
                }
            }
            let by_relevance = |a: &Hit, b: &Hit| {
                let relevance = b.relevance.total_cmp(&a.relevance);
                relevance.then(a.document.cmp(&b.document))
            };
            // A LIMIT is pushed down only if no filter discards rows, but SKIP LOCKED can discard some too.
            if let Some(limit) = scan
                .limit
                .filter(|limit| scan.lock.is_none() && *limit < hits.len() as u64)
            {
                hits.select_nth_unstable_by(limit as usize, by_relevance);
                hits.truncate(limit as usize);
            }
            hits.sort_unstable_by(by_relevance);
            hits
        };
        self.hits = match found.hits.len() > MANY_HITS {
            true => compute_blocking(sort).await,
            false => sort(),
        };
        // The scan's filter reports the warnings of the guards, if it is evaluated on any row.
        let warnings = rt.eval.warnings.mark();
        let accepts_zero = holds_now(&driver.guards, &vec![Datum::Double(0.0); scan.width], &rt.eval);
        rt.eval.warnings.back_to(&warnings);
        if accepts_zero.unwrap_or(true) {
            let ranges = self.access.ranges(&[], &rt.eval)?;
            let cursor = TableScanCursor::new(&self.access, ranges, None).without_limit();
            let positive = self.hits.partition_point(|hit| hit.relevance > 0.0);
            self.unmatched = Some((Box::new(cursor), positive));
        }
        Ok(())
    }

    /// Appends the rows of the next matches before position `end` to `out`, if they pass the filter.
    async fn fetch_hits(&mut self, end: usize, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<()> {
        let lock = rt.scan_lock(self.access.scan);
        let count = self.fetch.min(self.access.wanted);
        let hits = &self.hits[self.position..end.min(self.position + count)];
        self.fetch = (self.fetch * 4).min(MAX_FETCH);
        let (scan, result) = (self.access.scan, self.access.searches[self.driver.search].clone());
        if !self.access.covering() || lock.is_some() {
            let keys = hits.iter().map(|hit| result.documents.record_key(hit.document));
            let keys: Vec<Bytes> = keys.collect();
            self.position += match lock {
                Some(lock) => self.access.get_locked_rows(&keys, None, lock, out, None).await?,
                None => self.access.fetch(&keys, None, rt, out).await?,
            };
            return Ok(());
        }
        self.position += hits.len();
        for hit in hits {
            let handle = result.documents.handle(hit.document);
            let mut row = vec![Datum::Null; scan.width];
            // The only column that the index covers is an integer primary key.
            if let (Some((column, slot)), HandleRef::Int(id)) = (scan.columns.first(), handle) {
                row[*slot] = match scan.table.columns[*column].field_type.is_unsigned() {
                    true => Datum::UInt(id as u64),
                    false => Datum::Int(id),
                };
            }
            if let Some(slot) = scan.key_slot {
                row[slot] = Datum::Bytes(result.documents.record_key(hit.document));
            }
            self.access.add_relevance(handle, &mut row);
            self.access.keep(row, rt, out).await?;
        }
        Ok(())
    }
}

#[boxed_async]
impl Executor for SearchExecutor<'_> {
    fn want(&mut self, rows: usize) {
        self.access.wanted = rows;
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        if self.memory.is_none() {
            self.start(rt).await?;
        }
        out.clear();
        while out.is_empty() {
            rt.env.statement.turn().await?;
            let end = self.unmatched.as_ref().map_or(self.hits.len(), |(_, end)| *end);
            if self.position < end {
                self.fetch_hits(end, rt, out).await?;
                continue;
            }
            let Some((cursor, _)) = &mut self.unmatched else {
                return Ok(false);
            };
            if !cursor.next(&mut self.access, rt, out).await? {
                self.unmatched = None;
            }
            let slot = self.access.scan.searches()[self.driver.search].slot;
            out.retain(|row| row[slot] == Datum::Double(0.0));
        }
        Ok(true)
    }
}

impl TableScanCursor {
    /// Removes a pushed-down LIMIT, for a caller that discards some of the rows.
    fn without_limit(mut self) -> Self {
        (self.remaining, self.options.limit) = (u64::MAX, usize::MAX);
        self
    }
}

impl TableAccess<'_> {
    /// Returns whether `run_searches` must be called before a row is read.
    pub(super) fn awaits_searches(&self) -> bool {
        self.scan.fulltext.is_some() && self.searches.is_empty()
    }

    pub(super) async fn run_searches(&mut self, rt: &Runtime<'_>) -> Result<()> {
        let recorder = self.recorder(rt)?;
        self.searches = crate::fulltext::results(self.scan, recorder, rt).await?;
        // InnoDB locks only the rows that a search finds, but SERIALIZABLE must also exclude phantoms.
        match rt
            .scan_lock(self.scan)
            .filter(|lock| lock.statement.is_serializable)
        {
            Some(lock) => self.lock_searched_words(&lock).await,
            None => Ok(()),
        }
    }

    /// Stores the relevance of a row for each search in its slot.
    pub(super) fn add_relevance(&self, handle: HandleRef<'_>, row: &mut [Datum]) {
        for (search, result) in self.scan.searches().iter().zip(&self.searches) {
            row[search.slot] = Datum::Double(result.relevance(handle).into());
        }
    }
}
