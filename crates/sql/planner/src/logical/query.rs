//! The queries of a logical plan.

use std::sync::Arc;

use ilmenite_expr::{Comparer, Expr, JsonTable, Op, SubqueryUse, WindowCall, coerced};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::{Limit, ResultColumn, SetKind};
use ilmenite_types::{FieldFlags, FieldType, TypeCode};

use super::block::QueryBlock;
use super::join_tree::FromTree;
use super::source::Source;

/// The maximum query nesting depth. Deeper queries are rejected, because binding and execution are recursive.
pub(crate) const MAX_QUERY_DEPTH: usize = 63;

/// The maximum number of windows, as in MySQL. Each window adds two levels to the plan.
pub(crate) const MAX_WINDOWS: usize = 127;

#[derive(Clone)]
pub(crate) struct LogicalQuery {
    /// The sources and subqueries to which the expressions of `body` refer.
    pub block: QueryBlock,
    pub body: LogicalBody,
    pub columns: Arc<[ResultColumn]>,
    /// Only a `Select`, `Sorted` or `Recursive` body has a limit.
    pub limit: Option<Limit>,
    pub calc_found_rows: bool,
    /// The predicates on the result columns that the reader has pushed into this query.
    pub pushed: Vec<PushedPredicate>,
}

#[derive(Clone)]
pub(crate) enum LogicalBody {
    Select(BoundSelect),
    /// UNION, EXCEPT and INTERSECT. The steps are in postfix order, so that a long chain is not a deep tree.
    SetOperation {
        branches: Vec<LogicalQuery>,
        steps: Vec<SetStep>,
    },
    /// ORDER BY and LIMIT over the result columns of another query.
    Sorted {
        input: Box<LogicalQuery>,
        order: Vec<(Expr, bool)>,
    },
    Values(Vec<Vec<Expr>>),
    JsonTable {
        document: Expr,
        table: JsonTable,
    },
    /// The rows of the entry of `LogicalPlan::shared` at this position.
    Shared(usize),
    Recursive(Box<RecursiveQuery>),
    /// The previous iteration's rows of the recursive CTE with this subquery ID.
    Working(usize),
}

#[derive(Clone, Copy)]
pub(crate) enum SetStep {
    /// The next branch.
    Branch,
    /// The union of the two preceding operands. The flag is true for ALL.
    Union(bool),
    Operation(SetKind, bool),
}

#[derive(Clone)]
pub(crate) struct RecursiveQuery {
    /// The subquery ID by which the members read the working table.
    pub id: usize,
    pub anchor: LogicalQuery,
    pub members: Vec<LogicalQuery>,
    pub distinct: bool,
}

#[derive(Clone)]
pub(crate) struct PushedPredicate {
    pub condition: Expr,
    /// Whether every row of the query now satisfies the predicate. A set operation may filter only some branches.
    pub is_enforced: bool,
}

/// A subquery in an expression, or a lateral table. Its outer references are in `QueryBlock::correlations`.
#[derive(Clone)]
pub(crate) struct Subquery {
    /// The copies of a subquery have the same ID until physical planning.
    pub id: usize,
    pub query: LogicalQuery,
    /// `None` for a lateral table.
    pub usage: Option<SubqueryUse>,
    pub comparers: Vec<Comparer>,
    /// The result columns in the types that `comparers` expect. The list is empty if no column is converted.
    pub conversions: Vec<Expr>,
    /// Whether two executions for the same outer row may differ.
    pub volatile: bool,
    /// The equivalent join of tables, which `subquery_flattening` adds.
    pub flattened: Option<FlattenableQuery>,
    /// The equivalent query for all outer rows, which `decorrelation` adds.
    pub decorrelated: Option<Box<DecorrelatedQuery>>,
}

/// A subquery that consists only of tables and predicates, so that the outer query can flatten it into a
/// join. Its expressions use the subquery's own slot numbers.
#[derive(Clone)]
pub(crate) struct FlattenableQuery {
    pub tree: FromTree,
    pub conditions: Vec<Expr>,
    /// The subquery's select list.
    pub selected: Vec<Expr>,
    /// The subquery's tables, without slots.
    pub tables: Vec<Source>,
    /// For each slot (row position), the index of the FROM entry and the index of the column that fill it.
    pub owners: Vec<(usize, usize)>,
}

/// The logical form of an `ilmenite_plan::DecorrelatedPlan`.
#[derive(Clone)]
pub(crate) struct DecorrelatedQuery {
    pub query: LogicalQuery,
    /// For each correlation key, its column, the outer value that it must equal, and their comparer.
    pub keys: Vec<(usize, Expr, Comparer)>,
    pub conditions: Vec<Expr>,
    pub groups_all: bool,
}

impl Subquery {
    pub(crate) fn new(
        id: usize,
        query: LogicalQuery,
        usage: Option<SubqueryUse>,
        volatile: bool,
    ) -> Subquery {
        Subquery {
            id,
            query,
            usage,
            comparers: Vec::new(),
            conversions: Vec::new(),
            volatile,
            flattened: None,
            decorrelated: None,
        }
    }
}

impl LogicalQuery {
    pub(crate) fn new(block: QueryBlock, body: LogicalBody, columns: Arc<[ResultColumn]>) -> LogicalQuery {
        LogicalQuery {
            block,
            body,
            columns,
            limit: None,
            calc_found_rows: false,
            pushed: Vec::new(),
        }
    }

    /// Creates a query whose body has no expressions.
    pub(crate) fn of(body: LogicalBody, columns: Arc<[ResultColumn]>) -> LogicalQuery {
        LogicalQuery::new(QueryBlock::default(), body, columns)
    }

    /// Creates a SELECT of one value, with the other clauses of `select`.
    pub(crate) fn selecting(value: Expr, block: QueryBlock, mut select: BoundSelect) -> LogicalQuery {
        let columns = Arc::new([ResultColumn::computed("", value.field_type().clone())]);
        select.items.push(value);
        LogicalQuery::new(block, LogicalBody::Select(select), columns)
    }

    /// Returns the clauses if the query is a SELECT from tables that has no LIMIT.
    pub(crate) fn unlimited_select(&self) -> Option<&BoundSelect> {
        match &self.body {
            LogicalBody::Select(select) if self.limit.is_none() && select.tree.is_some() => Some(select),
            _ => None,
        }
    }

    /// Returns the clauses if the query returns exactly one row for each row that passes its FROM and WHERE.
    pub(crate) fn plain_select(&self) -> Option<&BoundSelect> {
        self.unlimited_select()
            .filter(|select| select.one_by_one() && select.having.is_empty())
    }

    /// Returns the position of `expr` among the select list items from `first` on, appending it if necessary.
    /// Returns `None` if the query is not a SELECT.
    pub(crate) fn place_item(&mut self, expr: &Expr, first: usize) -> Option<usize> {
        let LogicalBody::Select(select) = &mut self.body else {
            return None;
        };
        if let Some(at) = select.items[first..].iter().position(|item| item == expr) {
            return Some(first + at);
        }
        select.items.push(expr.clone());
        let column = ResultColumn {
            coercibility: expr.coercibility(),
            ..ResultColumn::computed("", expr.field_type().clone())
        };
        self.columns = self.columns.iter().cloned().chain([column]).collect();
        Some(select.items.len() - 1)
    }
}

/// The clauses of a SELECT after name resolution.
#[derive(Clone, Default)]
pub(crate) struct BoundSelect {
    /// The join tree, or `None` if there is no FROM clause.
    pub tree: Option<FromTree>,
    /// The conjuncts of the WHERE clause.
    pub conditions: Vec<Expr>,
    pub items: Vec<Expr>,
    /// The GROUP BY expressions.
    pub keys: Vec<Expr>,
    /// The conjuncts of the HAVING clause.
    pub having: Vec<Expr>,
    /// The ORDER BY expressions, each with a flag that is true for descending order.
    pub order: Vec<(Expr, bool)>,
    pub distinct: bool,
    /// Whether the order and the limit were pushed down by a reader that applies them again, so that they are not
    /// worth a sort.
    pub limit_is_optional: bool,
    /// Whether the query aggregates, either with GROUP BY or over all rows as one group.
    pub grouped: bool,
    pub windows: Vec<WindowCall>,
}

impl BoundSelect {
    /// Returns the GROUP BY or DISTINCT expressions, for which the result has one row per combination of
    /// values.
    pub(crate) fn one_row_of(&self) -> Option<Vec<&Expr>> {
        if self.grouped {
            return (!self.keys.is_empty()).then(|| self.keys.iter().collect());
        }
        let is_distinct = self.distinct && self.having.is_empty() && self.windows.is_empty();
        is_distinct.then(|| self.items.iter().collect())
    }

    /// Returns whether each result row depends on only one input row, which is the case without grouping,
    /// DISTINCT and window functions.
    pub(crate) fn one_by_one(&self) -> bool {
        !self.grouped && !self.distinct && self.windows.is_empty()
    }
}

/// Returns all expressions that are evaluated after grouping, each with its position and clause name for
/// error messages.
pub(crate) fn over_groups<'e>(
    items: &'e mut [Expr],
    having: &'e mut [Expr],
    order: &'e mut [(Expr, bool)],
    windows: &'e mut [WindowCall],
) -> impl Iterator<Item = (&'e mut Expr, usize, &'static str)> {
    let items = items.iter_mut().enumerate();
    let items = items.map(|(at, item)| (item, at + 1, "SELECT list"));
    let having = having.iter_mut().enumerate();
    let having = having.map(|(at, condition)| (condition, at + 1, "HAVING clause"));
    let order = order.iter_mut().enumerate();
    let order = order.map(|(at, (key, _))| (key, at + 1, "ORDER BY clause"));
    let windows = windows.iter_mut().enumerate().flat_map(|(at, call)| {
        let (read, sorted_by) = call.exprs_mut();
        let read = read.into_iter().map(move |expr| (expr, at + 1, "SELECT list"));
        let sorted_by = sorted_by.into_iter().enumerate();
        read.chain(sorted_by.map(|(at, expr)| (expr, at + 1, OF_WINDOW)))
    });
    items.chain(having).chain(order).chain(windows)
}

const OF_WINDOW: &str = "PARTITION BY or ORDER BY clause of window '<unnamed window>'";

/// Returns whether the expression contains no aggregates, window functions or subqueries.
pub(crate) fn reads_rows_only(expr: &Expr) -> bool {
    let mut only = true;
    walk(expr, &mut |node| {
        only &= !matches!(
            node.op,
            Op::Aggregate { .. } | Op::Window { .. } | Op::Subquery { .. }
        )
    });
    only
}

pub(crate) fn is_of_bits(expr: &Expr) -> bool {
    expr.field_type().tp == TypeCode::Bit
}

/// Converts a BIT value to its unsigned integer value, for a result column that also has values of other
/// types.
pub(crate) fn bits_as_number(expr: Expr) -> Expr {
    let mut number = FieldType::new(TypeCode::LongLong);
    number.flags.set(FieldFlags::UNSIGNED, true);
    match is_of_bits(&expr) {
        true => coerced(expr, &number),
        false => expr,
    }
}
