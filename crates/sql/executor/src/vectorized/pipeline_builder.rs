//! Builds a pipeline from a plan fragment. Pipeline breakers, which are the build sides of joins and
//! aggregations, are executed here, because they must finish before the first row can flow.

use futures::future::BoxFuture;
use ilmenite_base::lanes::{self, Lane};
use ilmenite_error::{Error, Result};
use ilmenite_expr::vectorized::Batch;
use ilmenite_expr::{AggregateCall, Comparer, Expr};
use ilmenite_plan::{Aggregate, EvalRequirements, Join, JoinKind, JoinMethod, Node, NodeKind, Slot};

use super::adaptive_join;
use super::column_pruning::NeededSlots;
use super::eligibility;
use super::groups::{Grouping, Groups};
use super::join::{HashStep, JoinOutputSpec};
use super::materialize::{all_of, keep};
use super::output_queue::MorselOutput;
use super::runtime_filter::RuntimeFilter;
use super::scan::TableSource;
use super::semi_join::SemiStep;
use super::stream::{Pipeline, Source, Step, Stream};
use crate::build::{build, build_rows};
use crate::index_intersection::IntersectedRowKeys;
use crate::runtime::{Executor, MemoryGuard, Runtime};

/// Builds and starts the pipeline for a plan fragment, and returns the stream of its rows.
pub(super) async fn stream(node: &Node, rt: &Runtime<'_>) -> Result<Stream> {
    // Workers inherit the scheduling lane (short or long-running statements) of the task that spawns them, so
    // move this task to the lane for long-running statements first.
    lanes::change_to(Lane::Long);
    tokio::task::yield_now().await;
    Stream::start(pipeline(node, NeededSlots::all(), &[], rt).await?, None, rt).await
}

/// Builds the pipeline for `node`. The pipeline may, but need not, drop the rows that `filters` reject.
fn pipeline<'f>(
    node: &'f Node,
    needed: NeededSlots,
    filters: &'f [RuntimeFilter],
    rt: &'f Runtime<'_>,
) -> BoxFuture<'f, Result<Pipeline>> {
    Box::pin(async move {
        if !eligibility::runs_in_columns(node) {
            let (batches, memory) = rows_of(node, needed, &[], rt).await?;
            return Ok(Pipeline::of_kept(batches, Some(memory)));
        }
        if rt.pushed_aggregate(node).is_some() {
            // The coprocessor does the work for each row, and only its partial groups remain to be merged.
            let (batches, memory) = batches_of(build_rows(node)?, rt).await?;
            return Ok(Pipeline::of_kept(batches, Some(memory)));
        }
        // Subqueries in vectorized expressions are uncorrelated, so they are evaluated once for all rows.
        let subqueries = EvalRequirements::of(node.exprs()).subqueries;
        rt.subqueries.prepare(rt, &subqueries, &[]).await?;
        let made = match &node.kind {
            NodeKind::Table(scan) => {
                let source = TableSource::new(scan.clone(), needed, IntersectedRowKeys::of(scan, rt).await?);
                let source = source.filtered_by(filters, node).pushed_down(rt);
                Pipeline::of(Source::Table(Box::new(source)))
            }
            NodeKind::Filter { input, conditions } => {
                let below = needed.and(conditions);
                pipeline(input, below, filters, rt)
                    .await?
                    .then(Step::Filter(conditions.clone()))
            }
            NodeKind::Project { input, exprs } => {
                let wanted = |(at, expr): (Slot, &Expr)| needed.has(at).then(|| expr.clone());
                let exprs: Vec<_> = exprs.iter().enumerate().map(wanted).collect();
                let below = NeededSlots::of(exprs.iter().flatten());
                pipeline(input, below, &[], rt).await?.then(Step::Project(exprs))
            }
            NodeKind::Cut { input, width } => {
                let below = NeededSlots::only((0..*width).filter(|slot| needed.has(*slot)));
                let below = pipeline(input, below, &[], rt).await?;
                below.then(Step::Cut(*width))
            }
            NodeKind::Derived(derived) => {
                let wanted = needed.and(&derived.filter);
                let columns = derived.columns.iter().filter(|(_, slot)| wanted.has(*slot));
                let columns: Vec<_> = columns.copied().collect();
                let below = NeededSlots::only(columns.iter().map(|(column, _)| *column));
                let placed = pipeline(&derived.query.root, below, &[], rt)
                    .await?
                    .then(Step::Place {
                        columns,
                        width: derived.width,
                    });
                placed.then(Step::Filter(derived.filter.clone()))
            }
            NodeKind::SemiJoin(join) => {
                let step = Step::Semi(SemiStep::new(join, rt).await?);
                pipeline(&join.input, needed.and(&join.left), filters, rt)
                    .await?
                    .then(step)
            }
            NodeKind::Join(join) => match (&join.method, &join.right.kind) {
                (JoinMethod::Hash { keys }, _) => hash_join(join, keys, needed, filters, rt).await?,
                (JoinMethod::Index, NodeKind::Table(scan)) => {
                    let below = needed
                        .clone()
                        .and(&join.conditions)
                        .and(&scan.filter)
                        .and(&scan.index_filter);
                    let (for_left, for_right) = parted(filters, join);
                    let left = pipeline(&join.left, below.and(scan.bound_exprs()), &for_left, rt).await?;
                    adaptive_join::joined(join, scan, left, needed, &for_right, rt).await?
                }
                _ => {
                    return Err(Error::bug(
                        "vectorized execution does not support this join method",
                    ));
                }
            },
            NodeKind::Aggregate(aggregate) => {
                let groups = groups(aggregate, rt).await?;
                Pipeline::of_kept(vec![groups], None)
            }
            _ => return Err(Error::bug("vectorized execution does not support this operator")),
        };
        Ok(made.counted_as(node))
    })
}

/// Splits the runtime filters into those that can be pushed to the join's left side and to its right side.
fn parted(filters: &[RuntimeFilter], join: &Join) -> (Vec<RuntimeFilter>, Vec<RuntimeFilter>) {
    let is_right = |slot: &Slot| join.right_slots.contains(slot);
    (
        RuntimeFilter::within(filters, |slot| !is_right(slot)),
        RuntimeFilter::within(filters, |slot| is_right(slot) && join.kind == JoinKind::Inner),
    )
}

async fn hash_join(
    join: &Join,
    keys: &[(Expr, Expr, Comparer)],
    needed: NeededSlots,
    filters: &[RuntimeFilter],
    rt: &Runtime<'_>,
) -> Result<Pipeline> {
    let (mut for_left, for_right) = parted(filters, join);
    let joined = needed.and(&join.conditions);
    let of_right = joined.clone().and(keys.iter().map(|(_, right, _)| right));
    let (pieces, memory) = rows_of(&join.right, of_right, &for_right, rt).await?;
    let joining = JoinOutputSpec::new(join, Vec::new(), joined.clone());
    let step = HashStep::new(joining, keys, pieces, memory, rt)?;
    if step.gives_nothing() {
        return Ok(Pipeline::of_kept(Vec::new(), None));
    }
    let of_left = joined.and(keys.iter().map(|(left, ..)| left));
    for_left.extend(RuntimeFilter::new(join, keys, &step.table));
    let left = pipeline(&join.left, of_left, &for_left, rt).await?;
    Ok(left.then(Step::Join(Box::new(step))))
}

/// Materializes all rows of `node`, using row-based execution if the node cannot be vectorized.
async fn rows_of(
    node: &Node,
    needed: NeededSlots,
    filters: &[RuntimeFilter],
    rt: &Runtime<'_>,
) -> Result<(Vec<Batch>, MemoryGuard)> {
    if eligibility::runs_in_columns(node) {
        return all_of(pipeline(node, needed, filters, rt).await?, u64::MAX, rt).await;
    }
    batches_of(build(node)?, rt).await
}

/// Materializes all rows of a row-based operator.
async fn batches_of(mut rows: Box<dyn Executor + '_>, rt: &Runtime<'_>) -> Result<(Vec<Batch>, MemoryGuard)> {
    let mut memory = MemoryGuard::new(rt);
    let mut pieces = Vec::new();
    let mut batch = Vec::new();
    while rows.next(rt, &mut batch).await? {
        rt.env.statement.turn().await?;
        let mut piece = Batch::of_rows(std::mem::take(&mut batch));
        piece.compact();
        keep(&mut memory, piece.memory_bytes() as u64, rt)?;
        pieces.push(piece);
    }
    Ok((pieces, memory))
}

/// Runs an aggregation over its whole input and returns one row per group.
async fn groups(aggregate: &Aggregate, rt: &Runtime<'_>) -> Result<Batch> {
    let of_calls = |call: &AggregateCall| -> Vec<Expr> {
        let orders = call.order_by.iter().map(|(expr, _)| expr);
        call.args.iter().chain(orders).cloned().collect()
    };
    let args: Vec<Expr> = aggregate.calls.iter().flat_map(of_calls).collect();
    let needed = NeededSlots::of(args.iter().chain(&aggregate.keys).chain(&aggregate.firsts));
    let input = pipeline(&aggregate.input, needed, &[], rt).await?;
    let grouping = Grouping::new(aggregate);
    let mut stream = Stream::start(input, Some(grouping.clone()), rt).await?;
    let mut memory = MemoryGuard::new(rt);
    let mut groups = Groups::new(&grouping);
    while let Some(part) = stream.next(rt).await? {
        rt.env.statement.turn().await?;
        if let MorselOutput::Groups(part, reserved) = part {
            groups.merge(&grouping, *part, &rt.eval)?;
            drop(reserved);
            let more = (groups.memory_bytes() as u64).saturating_sub(memory.bytes());
            keep(&mut memory, more, rt)?;
        }
    }
    groups.finish(&grouping, &rt.eval)
}
