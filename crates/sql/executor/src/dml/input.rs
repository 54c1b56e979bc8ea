//! Reads the input rows of a statement, such that its scans never return a row that it has written itself
//! (the Halloween problem).

use ahash::AHashSet;
use bytes::Bytes;
use futures::stream::BoxStream;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_plan::{Node, NodeKind, SubqueryPlan, TableScan, TargetTable};
use ilmenite_table::whole_tables;
use ilmenite_types::Datum;

use super::batch::WRITE_ROWS;
use super::context::DmlContext;
use super::selection::SelectedRows;
use super::visibility::{is_affected, is_filter_with_effect, rereads_table, scans_in, scans_of_target};
use crate::backfill::BatchInput;
use crate::basic_operators::{Filter, LimitExecutor};
use crate::build::build;
use crate::env::StatementEnv;
use crate::profile::profiled;
use crate::result::Row;
use crate::row_queue::RowQueue;
use crate::runtime::{Executor, MemoryGuard, Runtime};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InputMode {
    /// Committed rows are read between the writes. This is valid only if the transaction has not written to their tables.
    Committed,
    /// Rows are read between the writes, which must not affect the scans.
    Interleaved,
    /// All rows are read before the first write.
    Buffered,
    /// Like `Buffered`, but the conditions with effects and the LIMIT are applied between the writes.
    FilteredLate,
}

impl InputMode {
    /// Chooses the mode for a statement whose expressions cannot observe its writes.
    pub(super) fn unobserved(
        cx: &mut DmlContext<'_>,
        (rows, subqueries): (&Node, &[SubqueryPlan]),
        may_repeat_rows: bool,
    ) -> Result<Self> {
        let txn = cx.txn.lock()?;
        let is_written = |scan: &&TableScan| {
            let mut ranges = whole_tables(scan.table.ids_in_keys()).into_iter();
            ranges.any(|range| txn.may_have_written(&range))
        };
        // A read of one key gains nothing, because it is never buffered.
        let is_unwritten =
            || rows.only_key().is_none() && !scans_in(Some(rows), subqueries).iter().any(is_written);
        Ok(match !may_repeat_rows && (txn.is_read_only() || is_unwritten()) {
            true => InputMode::Committed,
            false => InputMode::Buffered,
        })
    }

    /// Chooses the mode for an UPDATE or DELETE whose conditions must see its writes to `target`.
    pub(super) fn observing(
        rows: &Node,
        subqueries: &[SubqueryPlan],
        target: &TargetTable,
        may_move_rows: bool,
    ) -> Self {
        let table = &target.table.info;
        let (filter, has_limit) = match &rows.kind {
            NodeKind::Limit { input, .. } => (&**input, true),
            _ => (rows, false),
        };
        if !is_filter_with_effect(&filter.kind) || rereads_table(filter.exprs(), subqueries, table, true) {
            return InputMode::Buffered;
        }
        let scans = scans_in(Some(rows), subqueries);
        let is_read_once = scans.iter().filter(|scan| is_affected(scan, table)).count() == 1;
        // Buffering would lock the rows beyond the limit.
        match has_limit && is_read_once && !may_move_rows {
            true => InputMode::Interleaved,
            false => InputMode::FilteredLate,
        }
    }
}

pub(super) struct Input<'a> {
    executor: Box<dyn Executor + 'a>,
    /// The runtime of `InputMode::Committed`, which does not borrow the transaction.
    committed: Option<Runtime<'a>>,
    pub has_only_literals: bool,
}

impl<'a> Input<'a> {
    pub(super) fn new(cx: &DmlContext<'a>, rows: &'a Node, mode: InputMode) -> Result<Self> {
        Ok(Input {
            executor: match mode {
                InputMode::Committed | InputMode::Interleaved => build(rows)?,
                // A read of one key has ended when it returns its row.
                InputMode::Buffered if rows.only_key().is_some() => build(rows)?,
                InputMode::Buffered => buffered(rows, cx.env())?,
                InputMode::FilteredLate => filtered_late(rows, cx.env())?,
            },
            committed: (mode == InputMode::Committed).then(|| cx.work.reading_committed()),
            has_only_literals: false,
        })
    }

    /// Returns the rows of an INSERT's query, or those that a backfill has selected from it.
    pub(super) fn of_insert(cx: &DmlContext<'a>, rows: &'a Node, mode: InputMode) -> Result<Self> {
        match cx.env().batch.map(|batch| &batch.input) {
            Some(BatchInput::Selected(items)) => Ok(Input {
                executor: Box::new(SelectedRows(items)),
                committed: None,
                has_only_literals: false,
            }),
            _ => Input::new(cx, rows, mode),
        }
    }

    /// Returns rows of `width` literals each.
    pub(super) fn of_literals(values: &'a [Datum], width: usize) -> Self {
        Input {
            executor: Box::new(LiteralRowReader(values.chunks(width.max(1)))),
            committed: None,
            has_only_literals: true,
        }
    }

    /// See `Executor::next`.
    pub(super) async fn next(&mut self, cx: &DmlContext<'_>, out: &mut Vec<Row>) -> Result<bool> {
        match &self.committed {
            Some(rt) => self.executor.next(rt, out).await,
            None => self.executor.next(&cx.runtime(), out).await,
        }
    }

    /// Returns the remaining rows as a stream that does not borrow the transaction. The mode must be `Committed`, or
    /// `Buffered` with the first rows read.
    pub(super) fn into_stream(self, cx: &DmlContext<'a>) -> BoxStream<'a, Result<Vec<Row>>> {
        let rt = self.committed.unwrap_or_else(|| cx.work.reading_committed());
        let next = async |(mut executor, rt): (Box<dyn Executor + 'a>, Runtime<'a>)| {
            let mut rows = Vec::new();
            let has_rows = executor.next(&rt, &mut rows).await?;
            Ok(has_rows.then_some((rows, (executor, rt))))
        };
        Box::pin(futures::stream::try_unfold((self.executor, rt), next))
    }
}

fn filtered_late<'a>(node: &'a Node, env: &'a StatementEnv<'a>) -> Result<Box<dyn Executor + 'a>> {
    let executor: Box<dyn Executor> = match &node.kind {
        NodeKind::Limit { input, limit } => Box::new(LimitExecutor::new(filtered_late(input, env)?, limit)),
        NodeKind::Filter { input, conditions } => Box::new(Filter::new(buffered(input, env)?, conditions)),
        _ => return buffered(node, env),
    };
    Ok(profiled(executor, node))
}

fn buffered<'a>(node: &'a Node, env: &'a StatementEnv<'a>) -> Result<Box<dyn Executor + 'a>> {
    Ok(Box::new(BufferedRows {
        input: Some(build(node)?),
        queue: RowQueue::new(env),
    }))
}

struct LiteralRowReader<'a>(std::slice::Chunks<'a, Datum>);

#[boxed_async]
impl Executor for LiteralRowReader<'_> {
    async fn next(&mut self, _: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        out.extend(self.0.by_ref().take(WRITE_ROWS).map(<[Datum]>::to_vec));
        Ok(!out.is_empty())
    }
}

/// An operator that reads its whole input before it returns the first row.
struct BufferedRows<'a> {
    input: Option<Box<dyn Executor + 'a>>,
    queue: RowQueue<'a>,
}

#[boxed_async]
impl Executor for BufferedRows<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        if let Some(mut input) = self.input.take() {
            while input.next(rt, out).await? {
                rt.env.statement.turn().await?;
                out.drain(..).try_for_each(|row| self.queue.push(row))?;
            }
        }
        self.queue.pop(out)
    }
}

/// Returns whether each row that an UPDATE or DELETE modifies is guaranteed to appear at most once in the
/// statement's input. A join can repeat a row.
fn meets_rows_once(targets: &[TargetTable], rows: &Node) -> bool {
    fn is_once(node: &Node, target: &TargetTable) -> bool {
        match &node.kind {
            NodeKind::Join(join) => match scans_of_target(&join.left, target).is_empty() {
                true => join.unique.left && is_once(&join.right, target),
                false => (join.unique.right || !join.kind.gives_pairs()) && is_once(&join.left, target),
            },
            NodeKind::Filter { input, .. }
            | NodeKind::Project { input, .. }
            | NodeKind::Sort { input, .. }
            | NodeKind::Limit { input, .. }
            | NodeKind::Cut { input, .. } => is_once(input, target),
            NodeKind::SemiJoin(semi) => is_once(&semi.input, target),
            _ => true,
        }
    }
    matches!(targets, [target] if is_once(rows, target))
}

/// The target rows that a statement has already processed, if its input can repeat them or may be read again.
pub(super) struct SeenRows {
    keys: Option<(AHashSet<(usize, Bytes)>, MemoryGuard)>,
    may_repeat: bool,
}

impl SeenRows {
    /// The memory overhead of one row in bytes, excluding its key.
    const ROW_BYTES: usize = 64;

    pub(super) fn new(
        targets: &[TargetTable],
        rows: &Node,
        may_reread: bool,
        env: &StatementEnv<'_>,
    ) -> Self {
        let may_repeat = !meets_rows_once(targets, rows);
        let keys = (may_repeat || may_reread).then(|| (AHashSet::new(), MemoryGuard::of(env.statement)));
        SeenRows { keys, may_repeat }
    }

    pub(super) fn may_repeat(&self) -> bool {
        self.may_repeat
    }

    /// Returns whether `is_new` has anything to do.
    pub(super) fn remembers_rows(&self) -> bool {
        self.keys.is_some()
    }

    pub(super) fn len(&self) -> u64 {
        self.keys.as_ref().map_or(0, |(keys, _)| keys.len() as u64)
    }

    /// Returns whether this is the first occurrence of the record key within `group`.
    pub(super) fn is_new(&mut self, group: usize, key: &[u8]) -> Result<bool> {
        let Some((keys, memory)) = &mut self.keys else {
            return Ok(true);
        };
        // Copy the key, because it is a slice that would keep a batch of rows in memory.
        let is_new = keys.insert((group, Bytes::copy_from_slice(key)));
        if is_new {
            memory.grow((key.len() + Self::ROW_BYTES) as u64)?;
        }
        Ok(is_new)
    }
}
