//! Index nested-loop join, which looks up the right side for each left row. The right side is one table read
//! through one or several indexes, or a chain of tables.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_plan::{Join, Node, NodeKind};

use super::JoinMatcher;
use crate::build::build;
use crate::profile::{OperatorCounters, operator_of};
use crate::result::Row;
use crate::runtime::{BATCH_ROWS, BatchLimit, Executor, Runtime};
use crate::scan::{MAX_FETCH, PREFETCHED_RANGES, TableAccess, TableScanCursor};

/// The size of the first batch of left rows when the query has a small LIMIT.
const FIRST_ROWS: usize = 32;
/// The maximum number of keys for one batch of left rows. An IN list yields many keys for each row.
const MAX_KEYS: usize = 32 * BATCH_ROWS;

pub(super) struct IndexJoin<'p> {
    left: Box<dyn Executor + 'p>,
    /// The tables of the right side. Each is looked up with the rows of the previous table.
    steps: Vec<Step<'p>>,
    matching: JoinMatcher<'p>,
    /// The left rows that have not been looked up yet. `rows_per_batch` is how many of them the next batch
    /// takes. It starts small if a LIMIT may end the query after a few rows.
    rows: std::vec::IntoIter<Row>,
    rows_per_batch: usize,
    /// The left rows of the current batch, which are looked up one at a time. `current` is the row in
    /// progress and whether it has matched.
    taken: std::vec::IntoIter<Row>,
    current: Option<(Row, bool)>,
    /// The number of output rows after which a batch is returned.
    enough: usize,
    points: Option<PointLookups>,
    /// The number of rows in `taken` that the last prefetch covers.
    prefetched_rows: usize,
}

/// The point lookups for the rows in `IndexJoin::taken`.
#[derive(Default)]
struct PointLookups {
    keys: Vec<Bytes>,
    /// The number of each key's left row.
    lefts: Vec<usize>,
    next_key: usize,
    /// The number of the first left row that is not finished, and whether it has matched.
    next_left: usize,
    matched: bool,
}

/// One table of the join's right side.
struct Step<'p> {
    /// The table's access paths. An index merge has one for each branch of an OR.
    ways: Vec<TableAccess<'p>>,
    /// The EXPLAIN ANALYZE counters of this table's scan. The join updates them, because the scan has no
    /// executor of its own.
    counted: Option<Arc<OperatorCounters>>,
    /// The outer rows that remain to be looked up in this table. The last row is processed first, and
    /// `next_way` is the index of the next access path to use for it.
    inputs: Vec<Row>,
    next_way: usize,
    reading: Option<(usize, TableScanCursor)>,
}

fn steps<'p>(right: &'p Node, into: &mut Vec<Step<'p>>) -> Result<()> {
    let tables = match &right.kind {
        NodeKind::Join(join) => return steps(&join.left, into).and_then(|()| steps(&join.right, into)),
        NodeKind::IndexMerge(merge) => &merge.inputs[..],
        _ => std::slice::from_ref(right),
    };
    let ways = tables.iter().map(|table| match &table.kind {
        NodeKind::Table(scan) => Ok(TableAccess::reading(scan)),
        _ => Err(Error::bug("the right side of an index join is not a table scan")),
    });
    into.push(Step {
        ways: ways.collect::<Result<_>>()?,
        counted: operator_of(right),
        inputs: Vec::new(),
        next_way: 0,
        reading: None,
    });
    Ok(())
}

impl Step<'_> {
    fn has_work(&self) -> bool {
        self.reading.is_some() || !self.inputs.is_empty()
    }

    fn begin(&mut self, mut inputs: Vec<Row>) {
        self.counted
            .iter()
            .for_each(|counted| counted.begin(inputs.len()));
        // Rows are popped from the end, so reverse them to preserve their order.
        inputs.reverse();
        self.inputs = inputs;
    }

    fn discard_inputs(&mut self) {
        self.inputs.clear();
        (self.next_way, self.reading) = (0, None);
    }

    /// Reads the next batch of this table's rows, each joined with its outer row. The batch may be empty even
    /// if more rows follow.
    async fn read(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<()> {
        let began = self.counted.is_some().then(Instant::now);
        if self.reading.is_none() {
            let way = self.next_way;
            self.next_way = (way + 1) % self.ways.len();
            let row = match self.next_way {
                0 => self.inputs.pop(),
                _ => self.inputs.last().cloned(),
            };
            let row = row.ok_or_else(|| Error::bug("an index join lookup has no outer row"))?;
            let ranges = self.ways[way].ranges_for(&row, rt).await?;
            self.reading = Some((way, TableScanCursor::new(&self.ways[way], ranges, Some(row))));
        }
        if let Some((way, position)) = &mut self.reading
            && !position.next(&mut self.ways[*way], rt, out).await?
        {
            self.reading = None;
        }
        if let (Some(counted), Some(began)) = (&self.counted, began) {
            counted.add(out.len(), began);
        }
        Ok(())
    }
}

impl<'p> IndexJoin<'p> {
    pub(super) fn new(join: &'p Join) -> Result<Self> {
        let mut of_right = Vec::new();
        steps(&join.right, &mut of_right)?;
        if !join.kind.gives_pairs() && join.conditions.is_empty() {
            // The first match decides a semi-join or anti-join.
            of_right
                .iter_mut()
                .flat_map(|step| &mut step.ways)
                .for_each(|way| way.wanted = 1);
        }
        Ok(IndexJoin {
            left: build(&join.left)?,
            steps: of_right,
            matching: JoinMatcher::new(join),
            rows: Vec::new().into_iter(),
            rows_per_batch: if join.returns_rows_early {
                FIRST_ROWS
            } else {
                BATCH_ROWS
            },
            taken: Vec::new().into_iter(),
            current: None,
            points: None,
            prefetched_rows: 0,
            enough: if join.returns_rows_early { 1 } else { BATCH_ROWS },
        })
    }

    /// Returns the keys for the current batch if every lookup is a point lookup. Otherwise the rows are looked up
    /// one at a time.
    async fn point_lookups(&mut self, rt: &Runtime<'_>) -> Result<Option<PointLookups>> {
        let [Step { ways, counted, .. }] = &mut self.steps[..] else {
            return Ok(None);
        };
        let access = match &ways[..] {
            [access] if access.is_point() => access,
            _ => return Ok(None),
        };
        let mut points = PointLookups::default();
        for (at, row) in self.taken.as_slice().iter().enumerate() {
            for range in access.ranges_for(row, rt).await? {
                if !range.point || points.keys.len() == MAX_KEYS {
                    return Ok(None);
                }
                points.keys.push(access.point_key(range));
                points.lefts.push(at);
            }
        }
        counted.iter().for_each(|counted| counted.begin(self.taken.len()));
        Ok(Some(points))
    }

    /// Returns whether the first table of the right side may be read ahead. Its locks must neither depend on the left
    /// row nor be released, and the join must not wait for another table while it holds them.
    fn may_prefetch(&self, rt: &Runtime<'_>) -> bool {
        let [access] = &self.steps[0].ways[..] else {
            return false;
        };
        access.may_prefetch(rt)
            && rt.scan_lock(access.scan).is_none_or(|lock| {
                lock.statement.rules.is_repeatable
                    && access.scan.index_filter.is_empty()
                    && self.steps.len() == 1
            })
    }

    /// Prefetches the ranges of the next left rows. Returns the number of rows until the next attempt, which includes
    /// the row at which this one has stopped.
    async fn prefetch(&mut self, rt: &Runtime<'_>) -> Result<usize> {
        let (access, warnings) = (&mut self.steps[0].ways[0], rt.eval.warnings.mark());
        let (mut ranges, mut ends) = (Vec::new(), Vec::new());
        for row in self.taken.as_slice() {
            // The row's own lookup reports any error and warning.
            match access.ranges(row, &rt.eval) {
                Ok(more) if ranges.len() + more.len() <= PREFETCHED_RANGES => ranges.extend(more),
                _ => break,
            }
            ends.push(ranges.len());
        }
        rt.eval.warnings.back_to(&warnings);
        if ranges.is_empty() {
            return Ok(ends.len().max(1));
        }
        let count = access.prefetch(&ranges, rt).await?;
        Ok(ends.len().min(ends.partition_point(|end| *end <= count) + 1))
    }

    /// Joins as many of the remaining point lookups as one request to the store returns.
    async fn join_points(
        &mut self,
        mut points: PointLookups,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
    ) -> Result<()> {
        rt.env.statement.turn().await?;
        let Step { ways, counted, .. } = &mut self.steps[0];
        let (began, batch) = (counted.is_some().then(Instant::now), self.taken.as_slice());
        let request = points.next_key..points.keys.len().min(points.next_key + MAX_FETCH);
        let (keys, numbers) = (&points.keys[request.clone()], &points.lefts[request]);
        let lefts: Vec<_> = numbers
            .iter()
            .map(|at| &batch[at - points.next_left][..])
            .collect();
        let (mut rows, mut origins) = (Vec::with_capacity(keys.len()), Vec::with_capacity(keys.len()));
        points.next_key += ways[0]
            .get_rows(keys, Some(&lefts), rt, &mut rows, Some(&mut origins))
            .await?;
        if let (Some(counted), Some(began)) = (counted, began) {
            counted.add(rows.len(), began);
        }
        let mut found = rows.into_iter().zip(origins).peekable();
        let pairs = self.matching.kind.gives_pairs();
        while self.taken.len() > 0 {
            rt.env.statement.turn_at(points.next_left).await?;
            while let Some((row, _)) = found.next_if(|(_, origin)| numbers[*origin] == points.next_left) {
                if (points.matched && !pairs) || !self.matching.fits(&row, rt).await? {
                    continue;
                }
                points.matched = true;
                if pairs {
                    out.push(row);
                }
            }
            if points.lefts.get(points.next_key) == Some(&points.next_left) {
                self.points = Some(points);
                break;
            }
            out.extend(
                self.taken
                    .next()
                    .filter(|_| self.matching.kind.gives_left(points.matched)),
            );
            (points.next_left, points.matched) = (points.next_left + 1, false);
        }
        Ok(())
    }

    /// Reads one more batch of matches for the current left row. Matches are read incrementally, because all
    /// of them together may exceed the available memory or the query's LIMIT.
    async fn resume(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<()> {
        let Some(step) = self.steps.iter().rposition(Step::has_work) else {
            let ended = self.current.take();
            let kind = self.matching.kind;
            out.extend(
                ended
                    .filter(|(_, matched)| kind.gives_left(*matched))
                    .map(|(left, _)| left),
            );
            return Ok(());
        };
        let mut rows = Vec::new();
        self.steps[step].read(rt, &mut rows).await?;
        if let Some(next) = self.steps.get_mut(step + 1) {
            next.begin(rows);
            return Ok(());
        }
        for (at, row) in rows.into_iter().enumerate() {
            rt.env.statement.turn_at(at + 1).await?;
            if !self.matching.fits(&row, rt).await? {
                continue;
            }
            self.current.iter_mut().for_each(|(_, matched)| *matched = true);
            if !self.matching.kind.gives_pairs() {
                self.steps.iter_mut().for_each(Step::discard_inputs);
                break;
            }
            out.push(row);
        }
        Ok(())
    }
}

#[boxed_async]
impl Executor for IndexJoin<'_> {
    fn want(&mut self, rows: usize) {
        self.left.want(1);
        self.enough = 1;
        for way in self.steps.iter_mut().flat_map(|step| &mut step.ways) {
            way.wanted = way.wanted.min(rows);
        }
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        let mut limit = BatchLimit::new(rt.env.statement);
        while out.len() < self.enough && limit.has_room(out) {
            if let Some(points) = self.points.take() {
                self.join_points(points, rt, out).await?;
            } else if self.current.is_some() {
                self.resume(rt, out).await?;
            } else if self.taken.len() > 0 && self.prefetched_rows == 0 && self.may_prefetch(rt) {
                self.prefetched_rows = Box::pin(self.prefetch(rt)).await?;
            } else if let Some(left) = self.taken.next() {
                self.prefetched_rows = self.prefetched_rows.saturating_sub(1);
                self.steps[0].begin(vec![left.clone()]);
                self.current = Some((left, false));
            } else if !out.is_empty() {
                break;
            } else if self.rows.len() == 0 {
                let mut rows = Vec::new();
                if !self.left.next(rt, &mut rows).await? {
                    return Ok(false);
                }
                self.rows = rows.into_iter();
            } else {
                rt.env.statement.turn().await?;
                self.taken = Vec::from_iter(self.rows.by_ref().take(self.rows_per_batch)).into_iter();
                self.rows_per_batch = (4 * self.rows_per_batch).min(BATCH_ROWS);
                self.points = self.point_lookups(rt).await?;
            }
        }
        Ok(true)
    }
}
