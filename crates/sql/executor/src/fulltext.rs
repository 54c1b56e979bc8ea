//! Full-text searches. A scan gets the results of its searches before it reads a row, and then looks up the
//! relevance of each row by its handle.
//!
//! `search` runs one search, and `documents` numbers the rows for it. The operator that fetches the matching
//! rows is in `scan::search`.

mod documents;
mod search;

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_catalog::{IndexId, TableId};
use ilmenite_codec::HandleRef;
use ilmenite_error::Result;
use ilmenite_expr::text_of;
use ilmenite_fulltext::{DocumentId, Hit, SearchMode};
use ilmenite_plan::{EvalRequirements, TableScan};
use ilmenite_store::{KeyRange, ReadRecorder, Timestamp};
use ilmenite_types::Datum;
use parking_lot::Mutex;

use crate::runtime::{MemoryGuard, Runtime};
use documents::Documents;

/// The matches of one search.
pub(crate) struct SearchResult {
    /// The matches, sorted by document.
    pub hits: Vec<Hit>,
    pub documents: Documents,
    /// The ranges of the index that were read.
    ranges: Vec<KeyRange>,
    /// The rows whose text was read.
    fetched: Vec<DocumentId>,
    _memory: MemoryGuard,
}

impl SearchResult {
    /// Returns the relevance of a row, which is 0 if the search did not find the row.
    pub(crate) fn relevance(&self, handle: HandleRef<'_>) -> f32 {
        let position = |document| self.hits.binary_search_by_key(&document, |hit| hit.document).ok();
        let found = self.documents.find(handle).and_then(position);
        found.map_or(0.0, |at| self.hits[at].relevance)
    }

    /// Returns the reads that decided which rows match. The table's row count is not among them, so neither
    /// locks nor validation protect the exact relevance.
    pub(crate) fn read_ranges(&self) -> impl Iterator<Item = KeyRange> {
        let rows = self
            .fetched
            .iter()
            .map(|row| KeyRange::point(self.documents.record_key(*row)));
        self.ranges.iter().cloned().chain(rows)
    }
}

#[derive(PartialEq)]
struct SearchKey {
    table: TableId,
    index: IndexId,
    mode: SearchMode,
    text: Bytes,
    read_ts: Timestamp,
}

/// The results of a statement's searches. An attempt runs each distinct search once, even if several scans or
/// the repeated executions of a subquery need it.
#[derive(Default)]
pub(crate) struct SearchCache(Mutex<Vec<(SearchKey, Arc<SearchResult>)>>);

impl SearchCache {
    fn find(&self, key: &SearchKey) -> Option<Arc<SearchResult>> {
        let results = self.0.lock();
        let found = results.iter().find(|(known, _)| known == key);
        found.map(|(_, result)| result.clone())
    }
}

/// Returns the result of each of the scan's searches.
pub(crate) async fn results(
    scan: &TableScan,
    recorder: Option<&ReadRecorder>,
    rt: &Runtime<'_>,
) -> Result<Vec<Arc<SearchResult>>> {
    let mut results = Vec::with_capacity(scan.searches().len());
    for search in scan.searches() {
        let needs = EvalRequirements::of([&search.text]);
        let text = match rt
            .evaluate(&needs, &[], || search.text.eval(&[], &rt.eval))
            .await?
        {
            Datum::Null => Bytes::new(),
            value => text_of(&value, search.text.field_type()),
        };
        let key = SearchKey {
            table: scan.table.id,
            index: search.index,
            mode: search.mode,
            text,
            read_ts: rt.search_view(scan).ts,
        };
        let cache = &rt.subqueries.searches;
        let result = match cache.find(&key) {
            Some(result) => result,
            None => {
                let result = Arc::new(search::run(scan, &key, rt).await?);
                cache.0.lock().push((key, result.clone()));
                result
            }
        };
        if let Some(recorder) = recorder {
            recorder.record_ranges(result.read_ranges());
        }
        results.push(result);
    }
    Ok(results)
}
