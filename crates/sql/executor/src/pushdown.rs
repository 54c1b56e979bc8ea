//! Runs the scans that are pushed down to the store's coprocessor. `ilmenite_plan::Pushdown` decides what is
//! pushed down, and `vectorized/scan.rs` runs such scans within vectorized pipelines.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::TableInfo;
use ilmenite_coprocessor::{RowStream, RunOptions};
use ilmenite_error::Result;
use ilmenite_expr::{Comparer, EvalContext};
use ilmenite_plan::{AggregatePushdown, BytesRange, Node, NodeKind, Pushdown, Reduction, Slot, TableScan};
use ilmenite_store::{KeyRange, Transaction};
use ilmenite_types::Datum;

use crate::env::StatementEnv;
use crate::result::Row;
use crate::runtime::{BATCH_ROWS, Executor, Runtime, holds, holds_now};
use crate::scan::{FIRST_FETCH, FetchSize, MAX_FETCH, TableAccess, first_rows};
use crate::statement::StatementContext;

impl StatementEnv<'_> {
    /// Returns whether the coprocessor may read `table` for a non-locking query in `txn`. The coprocessor
    /// sees only committed rows, and does not report which keys it has read.
    pub fn may_push_down(&self, table: &TableInfo, txn: Option<&Transaction>) -> bool {
        let has_written = |txn: &Transaction| {
            let mut ranges = table.physical_ids().map(ilmenite_codec::table_range);
            ranges.any(|(start, end)| txn.may_have_written(&KeyRange::new(start, end)))
        };
        self.settings.pushdown
            && self.store.coprocessor().is_some()
            && txn.is_none_or(|txn| !txn.is_serializable() && !has_written(txn))
    }
}

impl Runtime<'_> {
    /// Calls `compile` if the statement may push down scans of `table`.
    fn pushed<T>(&self, table: &TableInfo, compile: impl FnOnce() -> Option<T>) -> Option<T> {
        if !self.is_plain_read || !self.env.may_push_down(table, self.view.txn) {
            return None;
        }
        self.env.statement.allow_pushdown(table.id);
        compile()
    }

    /// Returns the pushed-down form of a scan, of which later operators read the `needed` slots.
    pub(crate) fn pushed_scan(
        &self,
        scan: &Arc<TableScan>,
        needed: &dyn Fn(Slot) -> bool,
    ) -> Option<Pushdown> {
        if !scan.suits_pushdown() {
            return None;
        }
        self.pushed(&scan.table, || Pushdown::of_scan(scan, needed, &self.eval))
    }

    /// Returns the pushed-down form of the scan below a limit or a top-N.
    pub(crate) fn pushed_limit(&self, node: &Node) -> Option<Pushdown> {
        let NodeKind::Table(scan) = &node.limited_scan()?.1.kind else {
            return None;
        };
        self.pushed(&scan.table, || Pushdown::of_limit(node, &self.eval))
    }

    /// Returns the pushed-down input of an aggregation.
    pub(crate) fn pushed_aggregate(&self, node: &Node) -> Option<AggregatePushdown> {
        let NodeKind::Aggregate(aggregate) = &node.kind else {
            return None;
        };
        let (_, scan) = aggregate.scans().next()?;
        self.pushed(&scan.table, || AggregatePushdown::of(node, &self.eval))
    }
}

/// The operator for a pushed-down scan.
pub(crate) struct PushedScan {
    pushdown: Pushdown,
    /// The range lists that are still to be read. It is `None` before the first call.
    runs: Option<std::vec::IntoIter<Vec<BytesRange>>>,
    /// The running stream, and a key of the table or partition that it starts in.
    open: Option<(RowStream, Bytes)>,
    values: Vec<Datum>,
    /// The rows of the current page that have not been returned yet.
    rows: std::vec::IntoIter<Row>,
    /// The number of rows that a pushed-down limit still allows.
    remaining: u64,
    /// The number of rows to fetch for the next index entries.
    fetch: usize,
    /// The keys of the rows that are fetched next.
    unfetched: Vec<Bytes>,
    fetch_size: FetchSize,
}

impl PushedScan {
    pub(crate) fn new(pushdown: Pushdown) -> Self {
        PushedScan {
            remaining: match pushdown.reduction {
                Reduction::Limit(Some(rows)) => rows,
                _ => u64::MAX,
            },
            pushdown,
            runs: None,
            open: None,
            values: Vec::new(),
            rows: Vec::new().into_iter(),
            fetch: FIRST_FETCH,
            unfetched: Vec::new(),
            fetch_size: FetchSize::default(),
        }
    }

    /// Starts the stream for the next range list. Returns `false` if there is none.
    async fn open_next(&mut self, rt: &Runtime<'_>) -> Result<bool> {
        if self.runs.is_none() {
            let ranges = TableAccess::new(&self.pushdown.scan).ranges_for(&[], rt).await?;
            self.runs = Some(self.pushdown.runs(ranges).into_iter());
        }
        let Some(run) = self.runs.as_mut().and_then(Iterator::next) else {
            return Ok(false);
        };
        let ranges = Vec::from_iter(run.into_iter().map(|range| KeyRange::new(range.start, range.end)));
        let start = ranges
            .first()
            .map(|range| range.start.clone())
            .unwrap_or_default();
        let mut options = run_options(&self.pushdown, &rt.eval, rt.env.statement);
        // Do not read ahead if the consumer is likely to stop early, or takes much longer than the scan.
        if matches!(
            self.pushdown.reduction,
            Reduction::Limit(_) | Reduction::Lookup(_)
        ) {
            options.prefetch = 0;
        }
        let stream = self
            .pushdown
            .program
            .run(rt.view.store, ranges, rt.view.ts, options);
        self.open = Some((stream, start));
        Ok(true)
    }

    /// Replaces `rows` with the rows of the next page, which may have none. Returns `false` at the end.
    async fn next_page(&mut self, rt: &Runtime<'_>) -> Result<bool> {
        if self.remaining == 0 {
            return Ok(false);
        }
        let Some((stream, _)) = &mut self.open else {
            return self.open_next(rt).await;
        };
        let Some(page) = stream.next(&mut self.values).await? else {
            self.open = None;
            return Ok(true);
        };
        rt.env
            .statement
            .count_rows_scanned(&self.pushdown.scan, page.scanned_rows as usize);
        rt.env.statement.count_bytes_read(page.received_bytes as usize);
        let count = self.remaining.min(page.rows as u64);
        self.remaining -= count;
        let mut values = self.values.drain(..);
        let mut rows = Vec::from_iter((0..count).map(|_| self.pushdown.row(&mut values)));
        if let Reduction::Groups { order_from, order } = &self.pushdown.reduction {
            sort_groups(&mut rows, *order_from, order, &self.pushdown.scan, &rt.eval)?;
            rows.iter_mut().for_each(|row| row.truncate(*order_from));
        }
        self.rows = rows.into_iter();
        Ok(true)
    }
}

#[boxed_async]
impl Executor for PushedScan {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        while out.is_empty() {
            rt.env.statement.turn().await?;
            if !self.unfetched.is_empty() {
                let mut access = TableAccess::reading(&self.pushdown.scan);
                access.fetch_size = std::mem::take(&mut self.fetch_size);
                let processed = access.fetch(&self.unfetched, None, rt, out).await?;
                self.fetch_size = access.fetch_size;
                self.unfetched.drain(..processed);
                continue;
            }
            if self.rows.len() == 0 {
                if !self.next_page(rt).await? {
                    return Ok(false);
                }
                continue;
            }
            let Pushdown { scan, local, .. } = &self.pushdown;
            if let Some((_, index_key)) = &self.open
                && matches!(self.pushdown.reduction, Reduction::Lookup(_))
            {
                let entries = self.rows.by_ref().take(self.fetch);
                self.unfetched = row_keys(&self.pushdown, entries, index_key, &rt.eval)?;
                self.fetch = (self.fetch * 4).min(MAX_FETCH);
                continue;
            }
            for (at, row) in self.rows.by_ref().take(BATCH_ROWS).enumerate() {
                rt.env.statement.turn_at(at).await?;
                if local.is_empty() || holds(local, &scan.readers.filter_needs, &row, rt).await? {
                    out.push(row);
                }
            }
        }
        Ok(true)
    }
}

pub(crate) fn run_options(
    pushdown: &Pushdown,
    eval: &EvalContext,
    statement: &StatementContext,
) -> RunOptions {
    let returns_rows =
        pushdown.scan.readers.entries.is_none() && !matches!(pushdown.reduction, Reduction::Groups { .. });
    RunOptions {
        max_first_rows: match returns_rows {
            true => first_rows(&pushdown.scan.table, statement) as u64,
            false => u64::MAX,
        },
        zone: Some(eval.time_zone.clone()),
        ..RunOptions::default()
    }
}

/// Returns the record keys for the index entries of a lookup that pass the local predicates. `index_key` is
/// any key of the entries' table or partition.
pub(crate) fn row_keys(
    pushdown: &Pushdown,
    entries: impl Iterator<Item = Row>,
    index_key: &[u8],
    eval: &EvalContext,
) -> Result<Vec<Bytes>> {
    let mut keys = Vec::new();
    if let Reduction::Lookup(builder) = &pushdown.reduction {
        for entry in entries {
            if holds_now(&pushdown.local, &entry, eval)? {
                keys.push(builder.row_key(&entry, index_key, eval)?.into());
            }
        }
    }
    Ok(keys)
}

/// Sorts partial groups by the key columns of their first rows, which start at slot `from`. The groups then
/// appear in the same order as if this node had read the rows.
fn sort_groups(
    rows: &mut [Row],
    from: Slot,
    order: &[Comparer],
    scan: &TableScan,
    eval: &EvalContext,
) -> Result<()> {
    // Keys encode an unsigned integer handle, which is the last key column, as if it were signed.
    for row in rows.iter_mut().filter(|_| scan.table.pk_is_handle) {
        if let Some(handle) = row[from..].last_mut()
            && let Datum::UInt(id) = *handle
        {
            *handle = Datum::Int(id as i64);
        }
    }
    let mut result = Ok(());
    rows.sort_by(|a, b| {
        let (a, b) = if scan.reverse { (b, a) } else { (a, b) };
        let columns = order.iter().zip(a[from..].iter().zip(&b[from..]));
        let mut orders = columns.map(|(comparer, (a, b))| comparer.sort_order(a, b, eval));
        let decisive = orders.find(|order| !matches!(order, Ok(Ordering::Equal)));
        decisive.unwrap_or(Ok(Ordering::Equal)).unwrap_or_else(|error| {
            result = Err(error);
            Ordering::Equal
        })
    });
    result
}
