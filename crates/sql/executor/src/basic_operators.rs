//! Simple operators that have at most one input and process one row at a time, such as filter, projection and
//! limit.

use std::collections::VecDeque;

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_expr::{Comparer, EvalContext, Expr, JsonTable, Op, append_group_key};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::{DerivedScan, EvalRequirements, Limit, Slot, limit_number};
use ilmenite_types::{Datum, TypeCode};

use super::runtime::{BATCH_ROWS, BatchLimit, Executor, MemoryGuard, Runtime, holds};
use crate::build::build;
use crate::result::Row;
use crate::statement::compute_blocking;

pub(crate) struct Dual {
    row: Option<Row>,
}

impl Dual {
    pub(crate) fn new(width: usize) -> Self {
        Dual {
            row: Some(vec![Datum::Null; width]),
        }
    }
}

#[boxed_async]
impl Executor for Dual {
    async fn next(&mut self, _rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        out.extend(self.row.take());
        Ok(!out.is_empty())
    }
}

pub(crate) struct Empty;

#[boxed_async]
impl Executor for Empty {
    async fn next(&mut self, _rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        Ok(false)
    }
}

/// Moves columns of `from` into their slots in a new row of the given width.
pub(crate) fn spread(from: &mut Row, columns: &[(usize, Slot)], width: usize) -> Row {
    let mut row = vec![Datum::Null; width];
    for (column, slot) in columns {
        if let Some(value) = from.get_mut(*column) {
            row[*slot] = std::mem::replace(value, Datum::Null);
        }
    }
    row
}

pub(crate) struct DerivedTableExecutor<'p> {
    scan: &'p DerivedScan,
    input: Box<dyn Executor + 'p>,
    needs: EvalRequirements,
    batch: Vec<Row>,
}

impl<'p> DerivedTableExecutor<'p> {
    pub(crate) fn new(scan: &'p DerivedScan) -> Result<Self> {
        let input = build(&scan.query.root)?;
        Ok(DerivedTableExecutor {
            scan,
            input,
            needs: EvalRequirements::of(&scan.filter),
            batch: Vec::new(),
        })
    }
}

#[boxed_async]
impl Executor for DerivedTableExecutor<'_> {
    fn want(&mut self, rows: usize) {
        self.input.want(rows);
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        while out.is_empty() {
            if !self.input.next(rt, &mut self.batch).await? {
                return Ok(false);
            }
            for (at, mut stored) in self.batch.drain(..).enumerate() {
                rt.env.statement.turn_at(at).await?;
                let row = spread(&mut stored, &self.scan.columns, self.scan.width);
                if holds(&self.scan.filter, &self.needs, &row, rt).await? {
                    out.push(row);
                }
            }
        }
        Ok(true)
    }
}

pub(crate) struct Values<'p> {
    rows: std::slice::Iter<'p, Vec<Expr>>,
}

impl<'p> Values<'p> {
    pub(crate) fn new(rows: &'p [Vec<Expr>]) -> Self {
        Values { rows: rows.iter() }
    }
}

#[boxed_async]
impl Executor for Values<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        for (at, exprs) in self.rows.by_ref().take(BATCH_ROWS).enumerate() {
            rt.env.statement.turn_at(at).await?;
            let needs = EvalRequirements::of(exprs);
            let row = rt.evaluate(&needs, &[], || values(exprs, &[], &rt.eval));
            out.push(row.await?);
        }
        Ok(!out.is_empty())
    }
}

/// Executes JSON_TABLE.
pub(crate) struct JsonRows<'p> {
    document: &'p Expr,
    table: &'p JsonTable,
    rows: Option<(std::vec::IntoIter<Row>, MemoryGuard)>,
}

impl<'p> JsonRows<'p> {
    pub(crate) fn new(document: &'p Expr, table: &'p JsonTable) -> Self {
        JsonRows {
            document,
            table,
            rows: None,
        }
    }
}

#[boxed_async]
impl Executor for JsonRows<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        if self.rows.is_none() {
            let needs = EvalRequirements::of([self.document]);
            let document = rt
                .evaluate(&needs, &[], || self.document.eval(&[], &rt.eval))
                .await?;
            let mut memory = MemoryGuard::new(rt);
            let rows = compute_blocking(|| self.table.rows(&document, &mut memory, &rt.eval)).await?;
            self.rows = Some((rows.into_iter(), memory));
        }
        if let Some((rows, _)) = &mut self.rows {
            out.extend(rows.by_ref().take(BATCH_ROWS));
        }
        Ok(!out.is_empty())
    }
}

pub(crate) struct Filter<'p> {
    input: Box<dyn Executor + 'p>,
    /// The filter's conditions in groups that are evaluated together, each with the subqueries and other
    /// prerequisites for evaluating it. If any condition has a side effect, each condition is its own group,
    /// so it runs only if the earlier conditions are true.
    parts: Vec<(&'p [Expr], EvalRequirements)>,
    /// Whether to return one row per call, so that no side effect occurs before the previous row has been
    /// consumed.
    one_by_one: bool,
    batch: Vec<Row>,
    /// The index of the next unprocessed row in `batch`.
    at: usize,
}

impl<'p> Filter<'p> {
    pub(crate) fn new(input: Box<dyn Executor + 'p>, conditions: &'p [Expr]) -> Self {
        let one_by_one = conditions.iter().any(Expr::has_effect);
        let parts = conditions.chunks(if one_by_one { 1 } else { usize::MAX });
        Filter {
            input,
            parts: parts.map(|part| (part, EvalRequirements::of(part))).collect(),
            one_by_one,
            batch: Vec::new(),
            at: 0,
        }
    }
}

#[boxed_async]
impl Executor for Filter<'_> {
    fn want(&mut self, rows: usize) {
        self.input.want(rows);
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        while out.is_empty() {
            rt.env.statement.turn().await?;
            if self.at >= self.batch.len() {
                self.at = 0;
                self.batch.clear();
                if !self.input.next(rt, &mut self.batch).await? {
                    return Ok(false);
                }
            }
            while self.at < self.batch.len() && (out.is_empty() || !self.one_by_one) {
                rt.env.statement.turn_at(self.at).await?;
                let row = std::mem::take(&mut self.batch[self.at]);
                self.at += 1;
                let mut passes = true;
                for (conditions, needs) in &self.parts {
                    passes = passes && holds(conditions, needs, &row, rt).await?;
                }
                out.extend(passes.then_some(row));
            }
        }
        Ok(true)
    }
}

pub(crate) struct Project<'p> {
    input: Box<dyn Executor + 'p>,
    exprs: &'p [Expr],
    needs: EvalRequirements,
    /// The subqueries and other prerequisites of each projected expression. Set only if the expressions must
    /// be evaluated one at a time, because a subquery may depend on an earlier volatile expression.
    each_needs: Option<Vec<EvalRequirements>>,
    /// The number of input rows that may still be truncated in place and reused as output rows, when the
    /// projection only selects columns. The number is limited because the unused capacity of a truncated row
    /// is not counted as memory usage.
    to_reuse: usize,
    batch: Vec<Row>,
    /// The index of the next unprocessed row in `batch`.
    at: usize,
}

impl<'p> Project<'p> {
    pub(crate) fn new(input: Box<dyn Executor + 'p>, exprs: &'p [Expr]) -> Self {
        let needs = EvalRequirements::of(exprs);
        let is_in_turn = !needs.subqueries.is_empty() && exprs.iter().any(Expr::is_volatile);
        let only_picks = exprs.iter().all(|expr| slot_of(expr).is_some())
            && exprs.is_sorted_by(|a, b| slot_of(a) < slot_of(b));
        Project {
            input,
            exprs,
            to_reuse: if only_picks { BATCH_ROWS } else { 0 },
            needs,
            each_needs: is_in_turn.then(|| exprs.iter().map(|expr| EvalRequirements::of([expr])).collect()),
            batch: Vec::new(),
            at: 0,
        }
    }
}

#[boxed_async]
impl Executor for Project<'_> {
    fn want(&mut self, rows: usize) {
        self.input.want(rows);
    }

    fn skipped_rows(&self) -> u64 {
        self.input.skipped_rows()
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        if self.at == self.batch.len() {
            self.at = 0;
            if !self.input.next(rt, &mut self.batch).await? {
                return Ok(false);
            }
        }
        out.reserve(self.batch.len().saturating_sub(self.at).min(BATCH_ROWS));
        // A single row, and rows that only lose columns, need no limit.
        let mut limit = (self.batch.len() > self.to_reuse.max(1)).then(|| BatchLimit::new(rt.env.statement));
        let most = if rt.view.shared.is_some() && self.exprs.iter().any(depends_on_earlier_rows) {
            1
        } else {
            BATCH_ROWS
        };
        while self.at < self.batch.len()
            && out.len() < most
            && limit.as_mut().is_none_or(|limit| limit.has_room(out))
        {
            rt.env.statement.turn_at(self.at).await?;
            let mut row = std::mem::take(&mut self.batch[self.at]);
            self.at += 1;
            if self.to_reuse > 0 && pick(self.exprs, &mut row) {
                self.to_reuse -= 1;
                out.push(row);
                continue;
            }
            let project = || values(self.exprs, &row, &rt.eval);
            out.push(match &self.each_needs {
                None if self.needs.nothing() => project()?,
                None => rt.evaluate(&self.needs, &row, project).await?,
                Some(each_needs) => {
                    let mut values = Vec::with_capacity(self.exprs.len());
                    for (expr, needs) in self.exprs.iter().zip(each_needs) {
                        values.push(rt.evaluate(needs, &row, || expr.eval(&row, &rt.eval)).await?);
                    }
                    values
                }
            });
        }
        Ok(true)
    }
}

/// Returns whether an expression must be evaluated only after the previous row has been consumed, because
/// stored programs can change its result.
fn depends_on_earlier_rows(expr: &Expr) -> bool {
    let mut depends = expr.has_effect();
    walk(expr, &mut |node| {
        depends |= matches!(node.op, Op::UserVariable { .. })
    });
    depends
}

/// Returns the expression's slot (its position in the row), if it is a plain column. Decimals are excluded
/// because they must be rescaled to their type.
fn slot_of(expr: &Expr) -> Option<usize> {
    match expr.op {
        Op::Column { slot, .. } if expr.field_type().tp != TypeCode::NewDecimal => Some(slot),
        _ => None,
    }
}

/// Reduces the row in place to the given columns, whose slots must ascend. Returns `false` and leaves the row
/// unchanged if less than half of it would remain.
fn pick(columns: &[Expr], row: &mut Row) -> bool {
    let last = columns.last().and_then(slot_of);
    if row.len() > 2 * columns.len() || last.is_none_or(|last| last >= row.len()) {
        return false;
    }
    for (at, slot) in columns.iter().filter_map(slot_of).enumerate() {
        row.swap(at, slot);
    }
    row.truncate(columns.len());
    true
}

/// Implements WITH ROLLUP by emitting one copy of each row for every grouping level.
pub(crate) struct RollupExpandExecutor<'p> {
    input: Box<dyn Executor + 'p>,
    keys: usize,
    batch: VecDeque<Row>,
    /// The number of leading grouping keys that keep their values in the next ROLLUP copy of the current row.
    /// The other keys become NULL.
    level: usize,
}

impl<'p> RollupExpandExecutor<'p> {
    pub(crate) fn new(input: Box<dyn Executor + 'p>, keys: usize) -> Self {
        RollupExpandExecutor {
            input,
            keys,
            batch: VecDeque::new(),
            level: keys,
        }
    }
}

#[boxed_async]
impl Executor for RollupExpandExecutor<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        if self.batch.is_empty() {
            let mut batch = Vec::new();
            if !self.input.next(rt, &mut batch).await? {
                return Ok(false);
            }
            self.batch = batch.into();
        }
        while out.len() < BATCH_ROWS
            && let Some(row) = self.batch.front()
        {
            rt.env.statement.turn_at(out.len()).await?;
            let first = row.len() - self.keys;
            let mut copy = row.clone();
            copy[first + self.level..].fill(Datum::Null);
            copy.push(Datum::Int(self.level as i64));
            out.push(copy);
            self.level = match self.level.checked_sub(1) {
                Some(level) => level,
                None => {
                    self.batch.pop_front();
                    self.keys
                }
            };
        }
        Ok(true)
    }
}

/// Evaluates the expressions on a row.
pub(crate) fn values(exprs: &[Expr], row: &[Datum], eval: &EvalContext) -> Result<Row> {
    let mut values = Vec::with_capacity(exprs.len());
    for expr in exprs {
        values.push(expr.eval(row, eval)?);
    }
    Ok(values)
}

/// Encodes the first `keys.len()` columns of a row, so that rows that compare equal have the same key.
pub(crate) fn group_key(row: &[Datum], keys: &[Comparer], eval: &EvalContext) -> Result<Vec<u8>> {
    let room = |value: &Datum| match value {
        Datum::Bytes(bytes) => 12 + bytes.len(),
        _ => 12,
    };
    let mut key = Vec::with_capacity(row.iter().take(keys.len()).map(room).sum());
    for (value, comparer) in row.iter().zip(keys) {
        append_group_key(value, comparer, eval, &mut key)?;
    }
    Ok(key)
}

/// Evaluates a LIMIT clause to `(count, offset)`.
pub(crate) fn limit_values(limit: &Limit, eval: &EvalContext) -> Result<(u64, u64)> {
    let number = |expr: &Option<Expr>, absent: u64| match expr {
        None => Ok(absent),
        Some(expr) => limit_number(&expr.eval(&[], eval)?),
    };
    Ok((number(&limit.count, u64::MAX)?, number(&limit.offset, 0)?))
}

pub(crate) struct LimitExecutor<'p> {
    input: Box<dyn Executor + 'p>,
    limit: &'p Limit,
    /// The number of rows that remain to be returned, and the number that remain to be skipped.
    left: Option<(u64, u64)>,
    skipped: u64,
}

impl<'p> LimitExecutor<'p> {
    pub(crate) fn new(input: Box<dyn Executor + 'p>, limit: &'p Limit) -> Self {
        LimitExecutor {
            input,
            limit,
            left: None,
            skipped: 0,
        }
    }
}

#[boxed_async]
impl Executor for LimitExecutor<'_> {
    fn skipped_rows(&self) -> u64 {
        self.skipped
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        let (mut count, mut skip) = match self.left {
            Some(left) => left,
            None => limit_values(self.limit, &rt.eval)?,
        };
        out.clear();
        while out.is_empty() {
            if rt.locks.is_some() {
                self.input
                    .want(usize::try_from(count.saturating_add(skip)).unwrap_or(usize::MAX));
            }
            if count == 0 || !self.input.next(rt, out).await? {
                out.clear();
                self.left = Some((count, skip));
                return Ok(false);
            }
            let passed = skip.min(out.len() as u64);
            out.drain(..passed as usize);
            skip -= passed;
            self.skipped += passed;
            out.truncate(usize::try_from(count).unwrap_or(usize::MAX));
            count -= out.len() as u64;
        }
        self.left = Some((count, skip));
        Ok(true)
    }
}

pub(crate) struct TruncateColumnsExecutor<'p> {
    input: Box<dyn Executor + 'p>,
    width: usize,
}

impl<'p> TruncateColumnsExecutor<'p> {
    pub(crate) fn new(input: Box<dyn Executor + 'p>, width: usize) -> Self {
        TruncateColumnsExecutor { input, width }
    }
}

#[boxed_async]
impl Executor for TruncateColumnsExecutor<'_> {
    fn want(&mut self, rows: usize) {
        self.input.want(rows);
    }

    fn skipped_rows(&self) -> u64 {
        self.input.skipped_rows()
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        let more = self.input.next(rt, out).await?;
        out.iter_mut().for_each(|row| row.truncate(self.width));
        Ok(more)
    }
}
