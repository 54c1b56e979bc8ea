//! Builds the operator for each kind of plan node. Operators call back into this module to build their
//! inputs, often lazily, so it forms a dependency cycle with them.

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_plan::{Node, NodeKind};

use crate::profile::profiled;
use crate::pushdown::PushedScan;
use crate::recursive_cte::{RecursiveExecutor, WorkingTableScan};
use crate::result::Row;
use crate::runtime::{Executor, Runtime};
use crate::virtual_scan::VirtualTableExecutor;
use crate::{agg, basic_operators, cte, deduplication, join, scan, set_operations, sort, vectorized, window};

/// Builds the executor for `node`, using vectorized execution if the node is eligible.
pub(crate) fn build(node: &Node) -> Result<Box<dyn Executor + '_>> {
    build_as(node, true)
}

/// Builds the row-based executor for `node`.
pub(crate) fn build_rows(node: &Node) -> Result<Box<dyn Executor + '_>> {
    build_as(node, false)
}

fn build_as(node: &Node, in_columns: bool) -> Result<Box<dyn Executor + '_>> {
    if in_columns && let Some(executor) = vectorized::build(node) {
        return Ok(executor);
    }
    let executor: Box<dyn Executor + '_> = match &node.kind {
        NodeKind::Dual { width } => Box::new(basic_operators::Dual::new(*width)),
        NodeKind::Empty => Box::new(basic_operators::Empty),
        NodeKind::Table(table) => match (table.search_driver(), &table.nearest) {
            (_, Some(search)) => Box::new(scan::NearestExecutor::new(table, search)),
            (Some(driver), _) => Box::new(scan::SearchExecutor::new(table, driver)),
            _ => Box::new(scan::TableExecutor::new(table)),
        },
        NodeKind::Virtual(table) => Box::new(VirtualTableExecutor::new(table)),
        NodeKind::Derived(derived) => Box::new(basic_operators::DerivedTableExecutor::new(derived)?),
        NodeKind::Cte(scan) => Box::new(cte::CteExecutor::new(scan.subquery)),
        NodeKind::Recursive(node) => Box::new(RecursiveExecutor::new(node)?),
        NodeKind::JsonTable { document, table } => Box::new(basic_operators::JsonRows::new(document, table)),
        NodeKind::Working { subquery } => Box::new(WorkingTableScan::new(*subquery)),
        NodeKind::Expand { input, keys } => {
            Box::new(basic_operators::RollupExpandExecutor::new(build(input)?, *keys))
        }
        NodeKind::Values { rows } => Box::new(basic_operators::Values::new(rows)),
        NodeKind::Filter { input, conditions } => {
            Box::new(basic_operators::Filter::new(build(input)?, conditions))
        }
        NodeKind::Join(node) => join::build(node)?,
        NodeKind::SemiJoin(node) => Box::new(join::SemiJoinExecutor::new(node)?),
        NodeKind::Aggregate(aggregate) => Box::new(agg::AggregateExecutor::new(node, aggregate)),
        NodeKind::Window(node) => Box::new(window::WindowExecutor::new(node)?),
        NodeKind::Project { input, exprs } => Box::new(basic_operators::Project::new(build(input)?, exprs)),
        NodeKind::Distinct { input, keys } => Box::new(deduplication::Distinct::new(build(input)?, keys)),
        NodeKind::Sort {
            input,
            keys,
            limit: Some(limit),
        } if input.has_joined_search() => Box::new(sort::SortExecutor::new(
            Box::new(scan::WideningExecutor::new(input, limit)),
            keys,
            Some(limit),
        )),
        NodeKind::Sort { input, keys, limit } => Box::new(sort::SortExecutor::new(
            build_limited(node, input)?,
            keys,
            limit.as_ref(),
        )),
        NodeKind::Limit { input, limit } => Box::new(basic_operators::LimitExecutor::new(
            build_limited(node, input)?,
            limit,
        )),
        NodeKind::Leading {
            input,
            keys,
            limit,
            of_groups,
        } => Box::new(sort::SortedPrefixLimit::new(
            build(input)?,
            keys,
            limit,
            *of_groups,
        )),
        NodeKind::Cut { input, width } => Box::new(basic_operators::TruncateColumnsExecutor::new(
            build(input)?,
            *width,
        )),
        NodeKind::IntoVariables { input, items } => {
            Box::new(crate::select_into::IntoVariables::new(build(input)?, items))
        }
        NodeKind::SetOp(node) => Box::new(set_operations::SetOpExecutor::new(node)?),
        NodeKind::Union(node) | NodeKind::IndexMerge(node) => {
            Box::new(set_operations::UnionExecutor::new(node))
        }
    };
    Ok(profiled(executor, node))
}

/// Builds the executor for the `input` of a limit or a sort, which may be pushed down into the scan below it.
fn build_limited<'p>(limit: &'p Node, input: &'p Node) -> Result<Box<dyn Executor + 'p>> {
    let Some((projection, table)) = limit.limited_scan() else {
        return build(input);
    };
    let scan = Box::new(LimitedScan {
        limit,
        table,
        chosen: None,
        wanted: None,
    });
    Ok(match projection {
        Some(exprs) => profiled(Box::new(basic_operators::Project::new(scan, exprs)), input),
        None => scan,
    })
}

/// A scan below a limit or a top-N. It decides on push-down at its first call, because that depends on the
/// transaction and the parameters.
struct LimitedScan<'p> {
    limit: &'p Node,
    table: &'p Node,
    wanted: Option<usize>,
    chosen: Option<Box<dyn Executor + 'p>>,
}

#[boxed_async]
impl Executor for LimitedScan<'_> {
    fn want(&mut self, rows: usize) {
        self.wanted = Some(rows);
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        let chosen = match &mut self.chosen {
            Some(chosen) => chosen,
            unset => unset.insert(match rt.pushed_limit(self.limit) {
                Some(pushdown) => profiled(Box::new(PushedScan::new(pushdown)), self.table),
                None => build(self.table)?,
            }),
        };
        self.wanted.into_iter().for_each(|rows| chosen.want(rows));
        chosen.next(rt, out).await
    }
}
