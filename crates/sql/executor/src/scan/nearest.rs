//! The operator that finds the nearest rows through a VECTOR index.
//!
//! 1. `lists` reads the nearest lists, and queues their entries by a lower bound on the distance.
//! 2. Rows are fetched in that order and filtered, until no bound is below the last result's exact distance.
//! 3. Each row that the filter rejects pushes the results further from the query, so more lists are read.
//!
//! Nothing is returned before the search has ended, so it can be abandoned for the exact scan at any point.

mod lists;

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_plan::{EvalRequirements, NearestSearch, TableScan};
use ilmenite_types::Datum;
use ilmenite_vector::{Metric, Query, Vector};

use super::{MAX_FETCH, TableAccess, TableExecutor};
use crate::basic_operators::limit_values;
use crate::result::Row;
use crate::runtime::{Executor, MemoryGuard, Runtime, detach, holds, row_bytes};
use lists::CandidateQueue;

/// The number of rows that a scan reads in the time of one fetch. A search ends when it has cost as much as a scan.
const SCANNED_PER_FETCH: f64 = 4.0;
/// The number of fetches that are cheap, even if the table seems to be smaller.
const FEW_FETCHES: f64 = 1000.0;

pub(crate) struct NearestExecutor<'p> {
    scan: &'p Arc<TableScan>,
    /// The search, until it has run.
    search: Option<&'p NearestSearch>,
    /// The exact scan, unless the search has succeeded.
    exact: Option<TableExecutor<'p>>,
}

impl<'p> NearestExecutor<'p> {
    pub(crate) fn new(scan: &'p Arc<TableScan>, search: &'p NearestSearch) -> Self {
        NearestExecutor {
            scan,
            search: Some(search),
            exact: Some(TableExecutor::new(scan)),
        }
    }
}

#[boxed_async]
impl Executor for NearestExecutor<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        if let Some(search) = self.search.take()
            && let Some(rows) = find(self.scan, search, rt).await?
        {
            (*out, self.exact) = (rows, None);
            return Ok(!out.is_empty());
        }
        match &mut self.exact {
            Some(exact) => exact.next(rt, out).await,
            None => Ok(false),
        }
    }
}

/// Returns the nearest rows, or `None` if the exact scan must run. That scan also reports invalid vectors.
async fn find(scan: &Arc<TableScan>, search: &NearestSearch, rt: &Runtime<'_>) -> Result<Option<Vec<Row>>> {
    let index = scan
        .index()
        .ok_or_else(|| Error::bug("the index of a vector search is missing"))?;
    let (target, (count, offset)) = (
        rt.env.settings.vector_target_recall,
        limit_values(&search.limit, &rt.eval)?,
    );
    let (wanted, max_fetches) = (
        count.saturating_add(offset) as usize,
        (search.table_rows / SCANNED_PER_FETCH).max(FEW_FETCHES) as usize,
    );
    let applies = target < 1.0 && (1..max_fetches).contains(&wanted) && rt.scan_lock(scan).is_none();
    let (Some(model), Some(metric), true) = (
        index.vector_model().and_then(|model| model.get()),
        index.vector_metric(),
        applies,
    ) else {
        return Ok(None);
    };
    let subqueries = EvalRequirements::of([&search.distance]).subqueries;
    rt.subqueries.prepare(rt, &subqueries, &[]).await?;
    let stored = search
        .distance
        .vector_argument(search.query, &rt.eval)
        .ok()
        .flatten()
        .unwrap_or_default();
    let query = Vector::new(&stored).and_then(|vector| Some((vector, Query::new(model, vector, target)?)));
    let (Some((vector, query)), Some(prefixes)) = (query, search.scope.prefixes(&rt.eval)?) else {
        return Ok(None);
    };
    let access = TableAccess::reading(scan);
    let mut queue = CandidateQueue::new(&access, index, model, query, prefixes, rt);
    let mut results = Results {
        access: TableAccess::reading(scan),
        search,
        vector,
        metric: metric.distance(),
        wanted,
        rows: Vec::new(),
        fetched: 0,
        rejected: Vec::new(),
        memory: MemoryGuard::new(rt),
    };
    queue.start(search.nulls_first, rt).await?;
    loop {
        rt.env.statement.turn().await?;
        let (limit, rank) = (results.limit(), results.rank());
        while queue.needs_list(target, rank) {
            queue.read_list(limit, rt).await?;
        }
        let batch = wanted.max(results.fetched / 2).clamp(8, MAX_FETCH);
        let keys = queue.take(batch, |bound| {
            bound < limit || search.keeps_ties && bound == limit
        })?;
        if queue.has_overflowed() || results.fetched > max_fetches || !results.add(&keys, rt).await? {
            return Ok(None);
        }
        if keys.is_empty() {
            if limit < f64::INFINITY || queue.is_exhausted() {
                // Rows with a NULL distance that sort last are not in the queue.
                let is_complete = limit < f64::INFINITY || !search.descending;
                return Ok(is_complete.then(|| results.rows.into_iter().map(|(_, row)| row).collect()));
            }
            queue.read_list(limit, rt).await?;
        }
    }
}

/// The nearest rows that have passed the filter so far.
struct Results<'a> {
    access: TableAccess<'a>,
    search: &'a NearestSearch,
    vector: Vector<'a>,
    metric: Metric,
    wanted: usize,
    /// The rows in ascending order of distance. NULL is negative infinity.
    rows: Vec<(f64, Row)>,
    fetched: usize,
    /// The distances of the rows that the filter has rejected.
    rejected: Vec<f64>,
    memory: MemoryGuard,
}

impl Results<'_> {
    /// Returns the distance that a further row must not exceed.
    fn limit(&self) -> f64 {
        self.rows
            .get(self.wanted - 1)
            .map_or(f64::INFINITY, |(distance, _)| *distance)
    }

    /// Returns the position that the last result would have without the filter.
    fn rank(&self) -> usize {
        let limit = self.limit();
        self.wanted
            + self
                .rejected
                .iter()
                .filter(|distance| distance.is_finite() && **distance < limit)
                .count()
    }

    /// Fetches rows. Returns `false` if one has no valid distance, or if they do not fit in memory.
    async fn add(&mut self, mut keys: &[Bytes], rt: &Runtime<'_>) -> Result<bool> {
        let (search, limit) = (self.search, self.limit());
        let needs = EvalRequirements::of(&search.filter);
        self.fetched += keys.len();
        while !keys.is_empty() {
            let values = self.access.read_keys(keys, true, rt).await?;
            for (key, value) in keys.iter().zip(&values) {
                let value = value.as_ref().ok_or_else(|| self.access.dangling(key))?;
                let mut row = self.access.read_row(None, key, value, &rt.eval.time_zone)?;
                match self.distance(&row) {
                    Some(distance) if distance > limit => {}
                    distance if !holds(&search.filter, &needs, &row, rt).await? => {
                        self.rejected.extend(distance)
                    }
                    Some(distance) if self.memory.grow(row_bytes(&row)).is_ok() => {
                        detach(&mut row);
                        self.rows.push((distance, row));
                    }
                    _ => return Ok(false),
                }
            }
            keys = &keys[values.len()..];
        }
        self.rows.sort_by(|a, b| a.0.total_cmp(&b.0));
        let limit = self.limit();
        self.rows.retain(|(distance, _)| *distance <= limit);
        Ok(true)
    }

    fn distance(&self, row: &[Datum]) -> Option<f64> {
        let distance = match &row[self.search.slot] {
            Datum::Bytes(stored) => Vector::new(stored)
                .filter(|own| own.dimension() == self.vector.dimension())?
                .distance(self.vector, self.metric),
            _ => None,
        };
        Some(distance.unwrap_or(f64::NEG_INFINITY))
    }
}
