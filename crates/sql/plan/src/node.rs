//! The physical plan: a tree of operators, with their inputs, expressions and access paths.

mod fulltext;
mod nearest;
mod scan;

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{AggregateCall, Coercibility, Comparer, Expr, JsonTable, Op, WindowCall};
use ilmenite_types::{Datum, FieldType};

use crate::table::VirtualTable;
pub use fulltext::{FulltextScan, FulltextSearch, SearchDriver};
pub use nearest::{NearestSearch, SearchScope};
pub use scan::{AccessPath, EarlyEnd, ScanForecast, ScanNotes, SkipScanSpec, TableScan};

/// One column of a result set, with all the metadata of a column definition in the MySQL protocol.
#[derive(Debug, Clone, PartialEq)]
pub struct ResultColumn {
    /// The column's alias, or the SQL text of its expression.
    pub name: String,
    pub original_name: String,
    pub table: String,
    pub original_table: String,
    pub schema: String,
    pub field_type: FieldType,
    /// The precedence of the column's collation when the column is combined with other strings.
    pub coercibility: Coercibility,
    /// Whether the column is reported as NOT NULL to clients and to tables created from the result. The NOT
    /// NULL flag in `field_type` is only for the planner's internal use.
    pub never_null: bool,
}

impl ResultColumn {
    /// Creates a result column that does not come from a table.
    pub fn computed(name: impl Into<String>, field_type: FieldType) -> Self {
        let name = name.into();
        ResultColumn {
            original_name: String::new(),
            name,
            table: String::new(),
            original_table: String::new(),
            schema: String::new(),
            never_null: field_type.is_not_null(),
            field_type,
            coercibility: Coercibility::Implicit,
        }
    }

    /// Returns an expression that reads this column from position `at` of a result row.
    pub fn value(&self, at: usize) -> Expr {
        Expr::column(at, self.field_type.clone(), &self.name).with_coercibility(self.coercibility)
    }
}

/// The position of a value in a row.
pub type Slot = usize;

/// The plan of one query. The plans of its subqueries are stored with the statement, in
/// `PlannedStatement::subqueries`.
#[derive(Debug)]
pub struct QueryPlan {
    pub root: Node,
    pub columns: Arc<[ResultColumn]>,
    pub calc_found_rows: bool,
    /// The LIMIT of a query with SQL_CALC_FOUND_ROWS. The consumer of the rows applies this
    /// limit, because the operator tree does not.
    pub calc_limit: Option<Limit>,
    /// Whether the query has an explicit LIMIT, which overrides `sql_select_limit`.
    pub has_limit: bool,
}

impl QueryPlan {
    /// Creates a query plan with the given root operator and columns.
    pub fn of(root: Node, columns: Vec<ResultColumn>) -> Self {
        QueryPlan {
            root,
            columns: columns.into(),
            calc_found_rows: false,
            calc_limit: None,
            has_limit: false,
        }
    }

    /// If the plan ends in a filter followed by the projection of a single column, returns the filter's
    /// input, its predicates and the column's slot.
    pub fn last_filter(&self) -> Option<(&Node, &[Expr], Slot)> {
        let NodeKind::Project { input, exprs } = &self.root.kind else {
            return None;
        };
        let [only] = &exprs[..] else { return None };
        match (&input.kind, &only.op) {
            (NodeKind::Filter { input, conditions }, Op::Column { slot, .. }) => {
                Some((&**input, &conditions[..], *slot))
            }
            _ => None,
        }
    }
}

/// A plan operator, with its inputs and its estimated number of output rows.
#[derive(Debug)]
pub struct Node {
    pub rows: f64,
    pub kind: NodeKind,
    pub candidates: Vec<Candidate>,
}

/// An access path or join method that the optimizer considered for an operator.
#[derive(Debug, Clone, PartialEq)]
pub struct Candidate {
    /// A human-readable description, such as `t by index k` or `IndexJoin of a, b with c`.
    pub way: String,
    /// The estimated number of rows: rows scanned for an access path, or rows produced for a join.
    pub rows: f64,
    /// The estimated cost, where scanning one row costs 1. For an inner join, it includes the cost of the
    /// inputs.
    pub cost: f64,
    /// Whether the optimizer chose this candidate. A hint can force the choice of a candidate that is not the
    /// cheapest.
    pub is_chosen: bool,
}

/// The identity of an operator within a plan. It is the node's address, so it is valid only while the plan
/// exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct NodeId(usize);

impl Node {
    pub fn id(&self) -> NodeId {
        NodeId(std::ptr::from_ref(self).addr())
    }

    pub fn new(rows: f64, kind: NodeKind) -> Node {
        Node {
            rows: rows.max(0.0),
            kind,
            candidates: Vec::new(),
        }
    }

    pub fn among(self, candidates: Vec<Candidate>) -> Node {
        Node { candidates, ..self }
    }

    /// Returns the expressions that this operator evaluates, excluding those of its inputs.
    pub fn exprs(&self) -> Vec<&Expr> {
        match &self.kind {
            NodeKind::Table(scan) => scan.exprs(),
            NodeKind::Filter { conditions, .. } => conditions.iter().collect(),
            NodeKind::Project { exprs, .. } => exprs.iter().collect(),
            NodeKind::IntoVariables { items, .. } => items.iter().map(|(value, _)| value).collect(),
            NodeKind::Derived(derived) => derived.filter.iter().collect(),
            NodeKind::SemiJoin(join) => join.left.iter().collect(),
            NodeKind::Join(join) => {
                let of_method = match (&join.method, &join.right.kind) {
                    (JoinMethod::Hash { keys }, _) => keys.iter().flat_map(|(l, r, _)| [l, r]).collect(),
                    (JoinMethod::Index, NodeKind::Table(scan)) => scan.exprs(),
                    _ => Vec::new(),
                };
                join.conditions.iter().chain(of_method).collect()
            }
            NodeKind::Aggregate(aggregate) => {
                let of_calls = aggregate
                    .calls
                    .iter()
                    .flat_map(|call| call.args.iter().chain(call.order_by.iter().map(|(e, _)| e)));
                of_calls.chain(&aggregate.keys).chain(&aggregate.firsts).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns whether this is the plan of a SELECT without FROM.
    pub fn is_without_tables(&self) -> bool {
        match &self.kind {
            NodeKind::Dual { .. } => true,
            NodeKind::Project { input, .. }
            | NodeKind::Limit { input, .. }
            | NodeKind::IntoVariables { input, .. }
            | NodeKind::Cut { input, .. } => input.is_without_tables(),
            _ => false,
        }
    }

    /// Returns the scan if the plan is a point read of at most one storage key and reads nothing else.
    pub fn only_key(&self) -> Option<&TableScan> {
        match &self.kind {
            NodeKind::Table(scan) => scan.is_of_one_key().then_some(scan),
            NodeKind::Filter { input, .. }
            | NodeKind::Project { input, .. }
            | NodeKind::Sort { input, .. }
            | NodeKind::Limit { input, .. }
            | NodeKind::IntoVariables { input, .. }
            | NodeKind::Cut { input, .. } => input.only_key(),
            _ => None,
        }
    }

    /// Returns the scan if the plan is a point read of at most one row by its primary key and reads nothing
    /// else.
    pub fn only_row(&self) -> Option<&TableScan> {
        let by_row = |scan: &&TableScan| matches!(scan.path, AccessPath::Table { .. });
        self.only_key().filter(by_row)
    }
}

#[derive(Debug)]
pub enum NodeKind {
    /// A single row of `width` NULLs, which is the input of a SELECT without FROM.
    Dual {
        width: usize,
    },
    /// An empty result, used when a predicate is never true.
    Empty,
    Table(Arc<TableScan>),
    Virtual(Arc<VirtualScan>),
    /// A scan of a derived table or inlined CTE, which copies the query's output columns into slots.
    Derived(Box<DerivedScan>),
    /// A scan of a materialized CTE. The first reader triggers the materialization.
    Cte(CteScan),
    /// The evaluation of a recursive CTE.
    Recursive(Box<RecursiveCtePlan>),
    /// A scan of a recursive CTE's working table, which holds the previous iteration's rows.
    Working {
        /// The subquery ID of the recursive CTE.
        subquery: usize,
    },
    /// The rows that JSON_TABLE extracts from a JSON document.
    JsonTable {
        document: Expr,
        table: JsonTable,
    },
    /// A VALUES list, whose rows are given as expressions.
    Values {
        rows: Vec<Vec<Expr>>,
    },
    Filter {
        input: Box<Node>,
        conditions: Vec<Expr>,
    },
    Join(Box<Join>),
    /// A hash semi-join that evaluates an uncorrelated `left [NOT] IN (subquery)` for all input rows.
    SemiJoin(Box<SemiJoin>),
    Aggregate(Box<Aggregate>),
    Window(Box<Window>),
    Project {
        input: Box<Node>,
        exprs: Vec<Expr>,
    },
    /// Row expansion for WITH ROLLUP. The last `keys` values of each input row are the grouping keys. The row
    /// is emitted once for each level from `keys` down to 0, with the keys beyond that level set to NULL and
    /// the level number appended.
    Expand {
        input: Box<Node>,
        keys: usize,
    },
    /// Duplicate elimination on the first `keys.len()` values of each row.
    Distinct {
        input: Box<Node>,
        keys: Vec<Comparer>,
    },
    Sort {
        input: Box<Node>,
        keys: Vec<SortKey>,
        limit: Option<Limit>,
    },
    Limit {
        input: Box<Node>,
        limit: Limit,
    },
    /// An early cutoff for a LIMIT higher in the plan, on input that is sorted by `keys`. It returns the
    /// first `limit` rows and all rows that tie with the last of them. If `of_groups` is set, it returns all
    /// rows of the first `limit` distinct key values instead.
    Leading {
        input: Box<Node>,
        keys: Vec<SortKey>,
        limit: Limit,
        of_groups: bool,
    },
    /// Truncates each row to its first `width` values.
    Cut {
        input: Box<Node>,
        width: usize,
    },
    /// The select list of SELECT … INTO, which is evaluated only for the first row. Each item sees the variables of
    /// the items before it.
    IntoVariables {
        input: Box<Node>,
        items: Vec<(Expr, IntoTarget)>,
    },
    SetOp(Box<SetOp>),
    Union(Box<Union>),
    /// An index merge, which scans one table once for each branch of an OR. The scans return disjoint rows.
    IndexMerge(Box<Union>),
}

/// A variable that SELECT … INTO assigns.
#[derive(Debug, Clone)]
pub enum IntoTarget {
    /// A stored program's variable: its position among the statement's parameters, and its type.
    Parameter(usize, ilmenite_types::FieldType),
    UserVariable(String),
}

#[derive(Debug, Clone)]
pub struct SortKey {
    pub slot: Slot,
    pub descending: bool,
    pub comparer: Comparer,
    /// The text of the sort expression, for EXPLAIN.
    pub text: String,
}

/// A LIMIT clause. Its count and offset are evaluated when the query starts.
#[derive(Debug, Clone, Default)]
pub struct Limit {
    pub count: Option<Expr>,
    pub offset: Option<Expr>,
    /// The sum of the offset and the count, if it is known at planning time.
    pub known_rows: Option<u64>,
    /// Whether more than `known_rows` may be read, for example because the limit has parameters and the plan is
    /// cached.
    pub varies: bool,
}

impl Limit {
    /// Returns `LIMIT 1`.
    pub fn one() -> Limit {
        Limit::of(1)
    }

    fn of(rows: u32) -> Limit {
        let count = Expr::constant(
            Datum::Int(rows.into()),
            FieldType::new(ilmenite_types::TypeCode::LongLong),
        );
        Limit {
            count: Some(count),
            offset: None,
            known_rows: Some(rows.into()),
            varies: false,
        }
    }

    /// Returns a limit with no offset and a count of offset plus count, or `None` if that sum is not a known
    /// constant.
    pub fn without_offset(&self) -> Option<Limit> {
        match self.offset {
            None => Some(self.clone()),
            Some(_) if self.varies => None,
            Some(_) => u32::try_from(self.known_rows?).ok().map(Limit::of),
        }
    }
}

/// Converts a LIMIT or OFFSET argument to a row count.
pub fn limit_number(value: &Datum) -> Result<u64> {
    match value {
        Datum::Int(n) => u64::try_from(*n).map_err(|_| Error::wrong_arguments("LIMIT")),
        Datum::UInt(n) => Ok(*n),
        // Some drivers send numeric parameters as doubles or as strings.
        Datum::Double(n) if *n >= 0.0 && n.fract() == 0.0 => Ok(*n as u64),
        Datum::Bytes(text) => std::str::from_utf8(text)
            .ok()
            .and_then(|text| text.trim().parse().ok())
            .ok_or_else(|| Error::wrong_arguments("LIMIT")),
        _ => Err(Error::wrong_arguments("LIMIT")),
    }
}

#[derive(Debug)]
pub struct VirtualScan {
    pub table: Arc<dyn VirtualTable>,
    pub alias: String,
    pub width: usize,
    pub columns: Vec<(usize, Slot)>,
    /// The `column = value` and `column IN (…)` predicates, which the virtual table can use to generate fewer
    /// rows.
    pub equals: Vec<(String, Vec<Expr>)>,
    /// The columns of the `column IS NULL` predicates, which serve the same purpose.
    pub nulls: Vec<String>,
    pub filter: Vec<Expr>,
}

#[derive(Debug)]
pub struct DerivedScan {
    pub alias: String,
    pub query: QueryPlan,
    pub width: usize,
    /// For each column that is read, its position in the query's output and its destination slot.
    pub columns: Vec<(usize, Slot)>,
    pub filter: Vec<Expr>,
}

#[derive(Debug)]
pub struct CteScan {
    pub name: String,
    /// The subquery ID of the CTE's plan.
    pub subquery: usize,
}

#[derive(Debug)]
pub struct RecursiveCtePlan {
    /// The subquery ID of this recursive CTE.
    pub subquery: usize,
    pub seeds: Node,
    /// The recursive member. It runs on the previous iteration's rows, starting with the rows of `seeds`,
    /// until it produces no rows.
    pub step: Node,
    /// The comparers for duplicate elimination, if the CTE uses UNION rather than UNION ALL.
    pub distinct: Option<Vec<Comparer>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinKind {
    Inner,
    /// A left outer join. A left row without a match is returned with NULLs for the right side.
    Left,
    /// A semi-join, which returns a left row once if any right row matches it.
    Semi,
    /// An anti-join, which returns a left row if no right row matches it.
    Anti,
}

impl JoinKind {
    /// Returns whether the join emits one row for each matching pair of left and right rows.
    pub fn gives_pairs(self) -> bool {
        matches!(self, JoinKind::Inner | JoinKind::Left)
    }

    /// Returns whether the join emits a left row without a right row, given whether any right row matched.
    pub fn gives_left(self, matched: bool) -> bool {
        match self {
            JoinKind::Inner => false,
            JoinKind::Left | JoinKind::Anti => !matched,
            JoinKind::Semi => matched,
        }
    }
}

#[derive(Debug)]
pub struct Join {
    pub kind: JoinKind,
    pub left: Node,
    pub right: Node,
    /// The slots that the right side fills.
    pub right_slots: Vec<Slot>,
    pub method: JoinMethod,
    /// The residual predicates, which are evaluated on each joined row.
    pub conditions: Vec<Expr>,
    /// Whether a LIMIT above needs only the first few rows, so that the join should return rows early rather
    /// than fill large batches.
    pub returns_rows_early: bool,
    pub unique: UniqueSides,
}

/// The sides of a join that are known to have at most one match for each row of the other side.
#[derive(Debug, Clone, Copy, Default)]
pub struct UniqueSides {
    pub left: bool,
    pub right: bool,
}

#[derive(Debug)]
pub enum JoinMethod {
    /// A hash join that builds its hash table from the right side. Each key is a left expression, a right
    /// expression and their comparer.
    Hash { keys: Vec<(Expr, Expr, Comparer)> },
    /// A merge join of two inputs that are sorted in ascending key order. Each key is a pair of left and
    /// right sort keys.
    Merge { keys: Vec<(SortKey, SortKey)> },
    /// An index nested loop join. The key bounds of the right side's scans are computed from each left row.
    Index,
    /// A nested loop join, which tests every pair of rows.
    Loop,
    /// An apply (lateral) join, which runs a subquery for each left row. `columns` maps positions in the
    /// subquery's output to slots.
    Apply {
        alias: String,
        subquery: usize,
        columns: Vec<(usize, Slot)>,
    },
}

#[derive(Debug)]
pub struct SemiJoin {
    pub input: Node,
    pub subquery: usize,
    pub left: Vec<Expr>,
    pub negated: bool,
}

#[derive(Debug)]
pub struct Aggregate {
    pub input: Node,
    pub keys: Vec<Expr>,
    pub calls: Vec<AggregateCall>,
    /// The expressions that are neither grouped nor aggregated. Each takes its value from the first row of
    /// the group.
    pub firsts: Vec<Expr>,
    /// The grouping keys by which the input is sorted. If there are any, each group is returned as soon as their
    /// values change, so that a LIMIT can end the input.
    pub sorted_by: Vec<SortKey>,
    /// A table scan that returns the same rows as the index scans of `input`, in another order. It runs only
    /// if the whole aggregation is pushed down into it. See [`AggregatePushdown`](crate::AggregatePushdown).
    pub fallback_scan: Option<Arc<TableScan>>,
}

/// The window operator, which appends the results of its window functions to each row. Its input must be
/// sorted by the partition keys and then by the order keys.
#[derive(Debug)]
pub struct Window {
    pub input: Node,
    /// The PARTITION BY keys.
    pub partition: Vec<SortKey>,
    pub order: Vec<SortKey>,
    pub calls: Vec<WindowCall>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetKind {
    Except,
    Intersect,
}

/// An EXCEPT or INTERSECT operator.
#[derive(Debug)]
pub struct SetOp {
    pub kind: SetKind,
    pub all: bool,
    /// The inputs. Both produce rows with the result's column types.
    pub left: Node,
    pub right: Node,
    pub keys: Vec<Comparer>,
}

/// The concatenation of several inputs, with optional duplicate elimination.
#[derive(Debug)]
pub struct Union {
    /// The inputs. All of them produce rows with the result's column types.
    pub inputs: Vec<Node>,
    /// The number of leading inputs whose combined rows are deduplicated. The remaining inputs are appended
    /// as with UNION ALL.
    pub distinct: usize,
    pub keys: Vec<Comparer>,
}

/// A plan that is referenced by its subquery ID, such as a subquery in an expression or a materialized CTE.
#[derive(Debug)]
pub struct SubqueryPlan {
    pub plan: QueryPlan,
    /// The subquery's outer references: for each `Outer` slot, the corresponding expression of the enclosing
    /// block.
    pub outer: Vec<Expr>,
    /// An alternative, decorrelated plan that computes the result for all outer rows in one execution. It
    /// exists only if the subquery is correlated by equalities.
    pub keyed: Option<Box<DecorrelatedPlan>>,
    pub wanted: SubqueryResultMode,
    /// Whether each execution may return a different result, even for the same outer row.
    pub volatile: bool,
}

/// The form in which a subquery's result is stored, so that an outer row does not have to scan the whole
/// result.
#[derive(Debug)]
pub enum SubqueryResultMode {
    All,
    /// Only the first rows: one for EXISTS, or two for a scalar subquery, where a second row is an error.
    First(usize),
    /// The distinct rows in a hash table, for IN.
    Members(Vec<Comparer>),
    /// The minimum, the maximum and a NULL if there is one, for ANY and ALL comparisons.
    Extremes(Comparer),
    /// A lazily evaluated IN subquery. Its result is the outer value if that value is in the result of the
    /// subquery with ID `whole`. The rows that enter that subquery's final filter
    /// ([`QueryPlan::last_filter`]) are stored by `key`, and the filter is evaluated only on rows that equal
    /// an outer value. The `plan` of the lazy subquery itself is never run.
    OnDemand {
        whole: usize,
        key: Box<CorrelationKey>,
    },
}

impl SubqueryResultMode {
    /// Returns the maximum number of rows to read from the subquery.
    pub fn most(&self) -> usize {
        match self {
            SubqueryResultMode::First(rows) => *rows,
            _ => usize::MAX,
        }
    }
}

/// The decorrelated form of a correlated subquery, with the correlation predicates removed. Each row consists
/// of the subquery's columns, followed by the columns needed to match it to outer rows.
#[derive(Debug)]
pub struct DecorrelatedPlan {
    pub plan: QueryPlan,
    /// The number of columns in the original subquery.
    pub width: usize,
    pub keys: Vec<CorrelationKey>,
    /// The correlation predicates other than key equalities. They are evaluated for each pair of inner and
    /// outer rows.
    pub conditions: Vec<Expr>,
    /// Whether the subquery aggregates without GROUP BY, and therefore returns a row even for a key that has
    /// no input rows.
    pub groups_all: bool,
    /// The number of per-row executions of the subquery that cost about as much as running the decorrelated
    /// plan once. The executor switches to the decorrelated plan after this many executions.
    pub break_even_runs: u64,
}

#[derive(Debug)]
pub struct CorrelationKey {
    /// The slot of the correlation key in the subquery's rows.
    pub at: Slot,
    /// The outer expression that the key must equal.
    pub outer: Expr,
    pub comparer: Comparer,
}
