//! The operator that finds the nearest rows through a VECTOR index.
//!
//! 1. `lists` reads the nearest lists, and queues their entries by a lower bound on the distance.
//! 2. Rows are fetched in that order and filtered, until no bound is below the last result's exact distance.
//! 3. The results' own distances decide whether another list is needed (`Query::needs_list`).
//!
//! The search runs in *stages* for the nearest 10, 20, 40 and more rows. A stage keeps the results of the earlier
//! ones, and drops the nearer rows that those have missed. The result for one limit is therefore the beginning of
//! that for a larger one, so that pages do not repeat rows.
//!
//! Nothing is returned before the search has ended, so it can be abandoned for the exact scan at any point.

mod lists;
mod widening;

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::IndexInfo;
use ilmenite_error::{Error, Result};
use ilmenite_plan::{EvalRequirements, NearestSearch, TableScan};
use ilmenite_types::Datum;
use ilmenite_vector::{Metric, Query, Vector};

use super::{MAX_FETCH, TableAccess, TableExecutor};
use crate::basic_operators::limit_values;
use crate::result::Row;
use crate::runtime::{Executor, MemoryGuard, Runtime, detach, holds, row_bytes};
use lists::CandidateQueue;
pub(crate) use widening::WideningExecutor;

/// The number of rows that a scan reads in the time of one fetch. A search ends when it has cost as much as a scan.
const SCANNED_PER_FETCH: f64 = 4.0;
/// The number of fetches that are cheap, even if the table seems to be smaller.
const FEW_FETCHES: f64 = 1000.0;

const FIRST_STAGE_ROWS: usize = 10;

pub(crate) struct NearestExecutor<'p> {
    scan: &'p Arc<TableScan>,
    search: &'p NearestSearch,
    /// The bytes of the query vector, once the search has started. They are empty if it is invalid.
    query: Option<Bytes>,
    /// The exact scan, unless the search has succeeded.
    exact: Option<TableExecutor<'p>>,
}

impl<'p> NearestExecutor<'p> {
    pub(crate) fn new(scan: &'p Arc<TableScan>, search: &'p NearestSearch) -> Self {
        NearestExecutor {
            scan,
            search,
            query: None,
            exact: Some(TableExecutor::new(scan)),
        }
    }
}

#[boxed_async]
impl Executor for NearestExecutor<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        let (scan, search) = (self.scan, self.search);
        let index = scan
            .index()
            .ok_or_else(|| Error::bug("the index of a vector search is missing"))?;
        if self.query.is_none() {
            rt.subqueries
                .prepare(rt, &EvalRequirements::of([&search.distance]).subqueries, &[])
                .await?;
            let stored = search
                .distance
                .vector_argument(search.query, &rt.eval)
                .ok()
                .flatten();
            if let Some(vector) = Vector::new(self.query.insert(stored.unwrap_or_default()))
                && let Some(rows) = find(scan, index, search, vector, rt).await?
            {
                (*out, self.exact) = (rows, None);
                return Ok(!out.is_empty());
            }
        }
        // A query of the wrong dimension is left to the distance function, which reports it.
        let column = &scan.table.columns[index.columns[index.columns.len() - 1].offset].field_type;
        let query = self.query.as_deref().and_then(Vector::new).map(Vector::dimension);
        let declared = column.vector_dimension().map(|dimension| dimension as usize);
        let trained = index
            .vector_model()
            .and_then(|model| model.get())
            .map(|model| model.dimension());
        let dimension = query.filter(|_| query == declared || query == trained);
        while let Some(exact) = &mut self.exact
            && exact.next(rt, out).await?
        {
            out.retain(|row| dimension.is_none_or(|dimension| fits(&row[search.slot], dimension, index, rt)));
            if !out.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns whether a stored value can be compared with the query, and otherwise warns. Earlier releases, imports and
/// replication can store vectors of another dimension.
fn fits(value: &Datum, dimension: usize, index: &IndexInfo, rt: &Runtime<'_>) -> bool {
    let own = match value {
        Datum::Bytes(stored) if !stored.is_empty() => stored.len() / size_of::<f32>(),
        _ => dimension,
    };
    if own != dimension {
        let column = &index.columns[index.columns.len() - 1].name;
        rt.eval
            .warn(Error::wrong_vector_dimension(own, column, &index.name, dimension));
    }
    own == dimension
}

/// Returns the nearest rows, or `None` if the exact scan must run.
async fn find(
    scan: &Arc<TableScan>,
    index: &IndexInfo,
    search: &NearestSearch,
    vector: Vector<'_>,
    rt: &Runtime<'_>,
) -> Result<Option<Vec<Row>>> {
    let (target, (count, offset)) = (
        rt.env.settings.vector_target_recall,
        limit_values(&search.limit, &rt.eval)?,
    );
    let widening = rt.widening.filter(|_| search.is_joined);
    let wanted = widening.map_or(count.saturating_add(offset) as usize, |widening| widening.rows);
    let max_fetches = (search.table_rows / SCANNED_PER_FETCH).max(FEW_FETCHES) as usize;
    let applies = target < 1.0
        && (1..max_fetches).contains(&wanted)
        && rt.scan_lock(scan).is_none()
        && search.is_joined == widening.is_some();
    let model = index
        .vector_model()
        .and_then(|model| model.get())
        .filter(|_| applies);
    let query = model.and_then(|model| Some((model, Query::new(model, vector, target)?)));
    let (Some((model, query)), Some(metric), Some(prefixes)) =
        (query, index.vector_metric(), search.scope.prefixes(&rt.eval)?)
    else {
        return Ok(None);
    };
    let access = TableAccess::reading(scan);
    let mut queue = CandidateQueue::new(&access, index, model, query, prefixes, rt);
    let mut results = Results {
        access: TableAccess::reading(scan),
        index,
        search,
        vector,
        metric: metric.distance(),
        wanted: FIRST_STAGE_ROWS,
        is_last_stage: false,
        floor: f64::NEG_INFINITY,
        ceiling: f64::INFINITY,
        rows: Vec::new(),
        fetched: 0,
        memory: MemoryGuard::new(rt),
    };
    queue.start(search.nulls_first, rt).await?;
    loop {
        results.is_last_stage = results.wanted >= wanted;
        if !results.run_stage(&mut queue, max_fetches, rt).await? {
            return Ok(None);
        }
        if results.is_last_stage || results.rows.len() < results.wanted {
            break;
        }
        (results.floor, results.wanted) = (results.limit(), 2 * results.wanted);
    }
    let is_short = results.rows.len() < wanted;
    // Rows with a NULL distance that sort last are not in the queue.
    if is_short && search.descending && search.thresholds.is_empty() {
        return Ok(None);
    }
    if let Some(widening) = widening.filter(|_| !is_short) {
        widening.note_more_rows();
    }
    Ok(Some(results.rows.into_iter().map(|found| found.row).collect()))
}

struct FoundRow {
    /// NULL is negative infinity.
    distance: f64,
    /// The rank of the row's list.
    list: usize,
    row: Row,
}

/// The nearest rows that have passed the filter so far.
struct Results<'a> {
    access: TableAccess<'a>,
    index: &'a IndexInfo,
    search: &'a NearestSearch,
    vector: Vector<'a>,
    metric: Metric,
    /// The number of rows that the current stage needs.
    wanted: usize,
    is_last_stage: bool,
    /// The distance of the previous stage's last result.
    floor: f64,
    /// The least distance that a threshold has rejected.
    ceiling: f64,
    /// The rows in ascending order of distance.
    rows: Vec<FoundRow>,
    fetched: usize,
    memory: MemoryGuard,
}

impl Results<'_> {
    /// Returns the distance that a further row of this stage must not exceed.
    fn limit(&self) -> f64 {
        self.rows
            .get(self.wanted - 1)
            .map_or(self.ceiling, |found| found.distance)
    }

    /// Returns the distance beyond which no stage needs a row.
    fn horizon(&self) -> f64 {
        if self.is_last_stage {
            self.limit()
        } else {
            self.ceiling
        }
    }

    /// Returns `false` if the exact scan has become cheaper.
    async fn run_stage(
        &mut self,
        queue: &mut CandidateQueue<'_>,
        max_fetches: usize,
        rt: &Runtime<'_>,
    ) -> Result<bool> {
        loop {
            rt.env.statement.turn().await?;
            let limit = self.limit();
            let batch = (self.wanted / 2).max(self.fetched / 2).clamp(8, MAX_FETCH);
            let (keys, lists) = queue.take(batch, |bound| {
                bound < limit || self.search.keeps_ties && bound == limit
            })?;
            if queue.has_overflowed() || self.fetched > max_fetches || !self.add(&keys, &lists, rt).await? {
                return Ok(false);
            }
            let last_hit = self.rows.iter().take(self.wanted).map(|found| found.list).max();
            if keys.is_empty()
                && !queue
                    .read_lists(last_hit.unwrap_or(0), limit, self.horizon(), rt)
                    .await?
            {
                return Ok(true);
            }
        }
    }

    /// Fetches rows, which are in the lists of the given ranks. Returns `false` if they do not fit in memory.
    async fn add(&mut self, mut keys: &[Bytes], lists: &[usize], rt: &Runtime<'_>) -> Result<bool> {
        let (search, horizon, mut lists) = (self.search, self.horizon(), lists.iter());
        let needs = EvalRequirements::of(&search.filter);
        self.fetched += keys.len();
        while !keys.is_empty() {
            let values = self.access.read_keys(keys, true, rt).await?;
            for ((key, value), &list) in keys.iter().zip(&values).zip(&mut lists) {
                let value = value.as_ref().ok_or_else(|| self.access.dangling(key))?;
                let mut row = self.access.read_row(None, key, value, &rt.eval.time_zone)?;
                if !fits(&row[search.slot], self.vector.dimension(), self.index, rt) {
                    continue;
                }
                // Without a threshold, most rows of a selective filter need no distance.
                if search.thresholds.is_empty() && !holds(&search.filter, &needs, &row, rt).await? {
                    continue;
                }
                let distance = self.distance(&row);
                if distance > horizon || distance < self.floor {
                    continue;
                }
                if !search.thresholds.is_empty() && !holds(&search.filter, &needs, &row, rt).await? {
                    if distance.is_finite() && !holds(&search.thresholds, &needs, &row, rt).await? {
                        self.ceiling = self.ceiling.min(distance);
                    }
                    continue;
                }
                if self.memory.grow(row_bytes(&row)).is_err() {
                    return Ok(false);
                }
                detach(&mut row);
                self.rows.push(FoundRow { distance, list, row });
            }
            keys = &keys[values.len()..];
        }
        self.rows.sort_by(|a, b| a.distance.total_cmp(&b.distance));
        let horizon = self.horizon();
        self.rows.retain(|found| found.distance <= horizon);
        Ok(true)
    }

    fn distance(&self, row: &[Datum]) -> f64 {
        let distance = match &row[self.search.slot] {
            Datum::Bytes(stored) => {
                Vector::new(stored).and_then(|own| own.distance(self.vector, self.metric))
            }
            _ => None,
        };
        // NULL sorts last in descending order. Such a row is needed only if the search ends short.
        distance.unwrap_or(if self.search.descending {
            f64::INFINITY
        } else {
            f64::NEG_INFINITY
        })
    }
}
