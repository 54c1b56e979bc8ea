//! Plans: operators, what each reads, and by which path.

mod scan;

use std::ops::Range;
use std::sync::Arc;

use ilmenite_expr::{AggregateCall, Coercibility, Comparer, Expr, JsonTable, Op, WindowCall};
use ilmenite_types::{Datum, FieldType};

use crate::context::VirtualTable;
use crate::lock_mode::LockMode;
pub use scan::{Path, Skip, TableScan};

/// One column of a result set, with all that the protocol's column definition carries.
#[derive(Debug, Clone, PartialEq)]
pub struct ResultColumn {
    /// The alias, or the expression's text.
    pub name: String,
    pub original_name: String,
    pub table: String,
    pub original_table: String,
    pub schema: String,
    pub field_type: FieldType,
    /// How much its collation counts where it meets others.
    pub coercibility: Coercibility,
    /// NOT NULL, as clients and tables made of the result are told. The flag of the type is the planner's, and says nothing to them.
    pub never_null: bool,
}

impl ResultColumn {
    /// A column that belongs to no table.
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

    /// Of a row of the result, the value in this column, which is the `at`th.
    pub(crate) fn value(&self, at: usize) -> Expr {
        Expr::column(at, self.field_type.clone(), &self.name).with_coercibility(self.coercibility)
    }
}

/// A place in a row.
pub type Slot = usize;

/// A query, its subqueries apart (they are the statement's: `Statement::subqueries`).
#[derive(Debug)]
pub struct QueryPlan {
    pub root: Node,
    pub columns: Arc<[ResultColumn]>,
    pub lock: Option<LockMode>,
    /// With `lock`: where in a row the keys are that it is locked by.
    pub lock_keys: Range<usize>,
    pub calc_found_rows: bool,
    /// With `calc_found_rows` or SKIP LOCKED: the LIMIT, which whoever sends the rows applies.
    pub calc_limit: Option<Limit>,
    /// It has a LIMIT of its own, before which `sql_select_limit` counts for nothing.
    pub has_limit: bool,
}

impl QueryPlan {
    /// A query of those rows and columns, without a lock.
    pub(crate) fn of(root: Node, columns: Vec<ResultColumn>) -> Self {
        QueryPlan {
            root,
            columns: columns.into(),
            lock: None,
            lock_keys: 0..0,
            calc_found_rows: false,
            calc_limit: None,
            has_limit: false,
        }
    }

    /// Where it ends by holding rows against conditions and giving one column of them: those rows, the conditions, the column.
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

/// An operator with its inputs, and how many rows it is expected to give.
#[derive(Debug)]
pub struct Node {
    pub rows: f64,
    pub kind: NodeKind,
    pub candidates: Vec<crate::Candidate>,
}

/// Tells the operators of a plan apart, as long as it is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct NodeId(usize);

impl Node {
    pub fn id(&self) -> NodeId {
        NodeId(std::ptr::from_ref(self).addr())
    }

    pub(crate) fn new(rows: f64, kind: NodeKind) -> Node {
        Node {
            rows: rows.max(0.0),
            kind,
            candidates: Vec::new(),
        }
    }

    pub(crate) fn among(self, candidates: Vec<crate::Candidate>) -> Node {
        Node { candidates, ..self }
    }

    /// All that the operator itself evaluates.
    pub fn exprs(&self) -> Vec<&Expr> {
        match &self.kind {
            NodeKind::Table(scan) => scan.exprs(),
            NodeKind::Filter { conditions, .. } => conditions.iter().collect(),
            NodeKind::Project { exprs, .. } => exprs.iter().collect(),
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

    /// SELECT without FROM.
    pub fn is_without_tables(&self) -> bool {
        match &self.kind {
            NodeKind::Dual { .. } => true,
            NodeKind::Project { input, .. } | NodeKind::Limit { input, .. } | NodeKind::Cut { input, .. } => {
                input.is_without_tables()
            }
            _ => false,
        }
    }

    /// The scan, where at most one key is read, and nothing else.
    pub fn only_key(&self) -> Option<&TableScan> {
        match &self.kind {
            NodeKind::Table(scan) => scan.is_of_one_key().then_some(scan),
            NodeKind::Filter { input, .. }
            | NodeKind::Project { input, .. }
            | NodeKind::Sort { input, .. }
            | NodeKind::Limit { input, .. }
            | NodeKind::Cut { input, .. } => input.only_key(),
            _ => None,
        }
    }

    /// Likewise, where the key is that of the row itself.
    pub fn only_row(&self) -> Option<&TableScan> {
        let by_row = |scan: &&TableScan| matches!(scan.path, Path::Table { .. });
        self.only_key().filter(by_row)
    }
}

#[derive(Debug)]
pub enum NodeKind {
    /// One row of `width` NULLs: SELECT without FROM.
    Dual {
        width: usize,
    },
    /// No row: a condition that is never true.
    Empty,
    Table(Arc<TableScan>),
    Virtual(Arc<VirtualScan>),
    /// A derived table or CTE: the rows of a query, put into slots.
    Derived(Box<DerivedScan>),
    /// The rows of a CTE that is named more than once: whoever reads it first has them made.
    Cte(CteScan),
    /// The rows of a CTE that reads itself.
    Recursive(Box<Recursive>),
    /// Within such a CTE: those of its rows that the step before gave.
    Working {
        /// The CTE's plan, among the statement's.
        subquery: usize,
    },
    /// Rows of a JSON document.
    JsonTable {
        document: Expr,
        table: JsonTable,
    },
    /// Rows of expressions.
    Values {
        rows: Vec<Vec<Expr>>,
    },
    Filter {
        input: Box<Node>,
        conditions: Vec<Expr>,
    },
    Join(Box<Join>),
    /// `left IN (subquery)` for every row at once, by hash.
    SemiJoin(Box<SemiJoin>),
    Aggregate(Box<Aggregate>),
    Window(Box<Window>),
    Project {
        input: Box<Node>,
        exprs: Vec<Expr>,
    },
    /// WITH ROLLUP: each row once for each number of its last `keys` datums, from all of them to none, those beyond it NULL, and
    /// the number behind them.
    Expand {
        input: Box<Node>,
        keys: usize,
    },
    /// Rows equal in their first `keys` datums come once.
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
    /// Of rows that come in the order of `keys`, those that a LIMIT further up may need: so many rows and all that are equal to the
    /// last, or (`of_groups`) the rows of so many different keys.
    Leading {
        input: Box<Node>,
        keys: Vec<SortKey>,
        limit: Limit,
        of_groups: bool,
    },
    /// Cuts rows to their first `width` datums.
    Cut {
        input: Box<Node>,
        width: usize,
    },
    SetOp(Box<SetOp>),
    Union(Box<Union>),
    /// One table read by several keys, each for a branch of an OR; no row comes from two of them.
    IndexMerge(Box<Union>),
}

#[derive(Debug, Clone)]
pub struct SortKey {
    pub slot: Slot,
    pub descending: bool,
    pub comparer: Comparer,
    /// For EXPLAIN.
    pub text: String,
}

/// Both evaluated when the query starts.
#[derive(Debug, Clone, Default)]
pub struct Limit {
    pub count: Option<Expr>,
    pub offset: Option<Expr>,
    /// What is known of offset + count while planning.
    pub known_rows: Option<u64>,
    /// That is of this run only: the plan is kept for other values of `?`.
    pub varies: bool,
}

impl Limit {
    /// LIMIT 1
    pub(crate) fn one() -> Limit {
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

    /// That which leaves the rows that this one skips, too.
    pub(crate) fn without_offset(&self) -> Option<Limit> {
        match self.offset {
            None => Some(self.clone()),
            Some(_) if self.varies => None,
            Some(_) => u32::try_from(self.known_rows?).ok().map(Limit::of),
        }
    }
}

#[derive(Debug)]
pub struct VirtualScan {
    pub table: Arc<dyn VirtualTable>,
    pub alias: String,
    pub width: usize,
    pub columns: Vec<(usize, Slot)>,
    /// `column = value` and `column IN (…)`, for the table to make fewer rows by.
    pub equals: Vec<(String, Vec<Expr>)>,
    pub filter: Vec<Expr>,
}

#[derive(Debug)]
pub struct DerivedScan {
    pub query: QueryPlan,
    pub width: usize,
    /// (position in the query's columns, slot).
    pub columns: Vec<(usize, Slot)>,
    pub filter: Vec<Expr>,
}

#[derive(Debug)]
pub struct CteScan {
    pub name: String,
    /// Its plan, among the statement's.
    pub subquery: usize,
}

#[derive(Debug)]
pub struct Recursive {
    /// This plan, among the statement's.
    pub subquery: usize,
    pub seeds: Node,
    /// Reads what the step before gave, at first the seeds, until it gives none.
    pub step: Node,
    /// UNION without ALL: rows that are equal in these come once.
    pub distinct: Option<Vec<Comparer>>,
    /// Columns of unsigned integers, with their names: steps may give decimals, which have to be such.
    pub unsigned: Vec<(Slot, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinKind {
    Inner,
    /// Every left row comes, with NULLs where no right row fits.
    Left,
    /// A left row comes once, by itself, where some right row fits.
    Semi,
    /// Where none does.
    Anti,
}

impl JoinKind {
    /// Does a left row come with each right one that fits?
    pub fn gives_pairs(self) -> bool {
        matches!(self, JoinKind::Inner | JoinKind::Left)
    }

    /// Does a left row come by itself, some right row having fitted or none?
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
    /// The slots the right side fills.
    pub right_slots: Vec<Slot>,
    pub method: JoinMethod,
    /// What must hold besides, of the joined row.
    pub conditions: Vec<Expr>,
    /// A LIMIT takes but the first rows, as they come.
    pub few_wanted: bool,
}

#[derive(Debug)]
pub enum JoinMethod {
    /// The right side is kept in a hash table. (left, right, how to compare).
    Hash { keys: Vec<(Expr, Expr, Comparer)> },
    /// Both sides come in the order of their keys, ascending, and are read side by side. (left, right).
    Merge { keys: Vec<(SortKey, SortKey)> },
    /// The right side is a `Table` node whose bounds read from the left row.
    Index,
    /// Every pair.
    Loop,
    /// A subquery gives the right rows for each left one; (position in its columns, slot).
    Apply {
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
    /// Columns that are neither grouped nor aggregated: the first row's value of each group.
    pub firsts: Vec<Expr>,
}

/// Window functions: their results stand behind each row. The rows come sorted by the keys of both kinds.
#[derive(Debug)]
pub struct Window {
    pub input: Node,
    /// Rows that are equal in these are a partition.
    pub partition: Vec<SortKey>,
    pub order: Vec<SortKey>,
    pub calls: Vec<WindowCall>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetKind {
    Except,
    Intersect,
}

/// EXCEPT or INTERSECT.
#[derive(Debug)]
pub struct SetOp {
    pub kind: SetKind,
    pub all: bool,
    /// Each gives the columns of the result.
    pub left: Node,
    pub right: Node,
    pub keys: Vec<Comparer>,
}

/// The rows of its inputs, one after another.
#[derive(Debug)]
pub struct Union {
    /// Each gives the columns of the result.
    pub inputs: Vec<Node>,
    /// Rows of the first so many inputs come once, all together.
    pub distinct: usize,
    pub keys: Vec<Comparer>,
}

/// A query whose rows are asked for by its number: a subquery in an expression, or a CTE that is named more than once.
#[derive(Debug)]
pub struct SubqueryPlan {
    pub plan: QueryPlan,
    /// What its `Outer` slots stand for, as expressions of the block around it.
    pub outer: Vec<Expr>,
    /// The same for all outer rows at once, where it finds its rows by a key.
    pub keyed: Option<Box<KeyedPlan>>,
    pub wanted: Wanted,
    /// Each run may give something else, even for the same outer row.
    pub volatile: bool,
}

/// What is kept of a subquery's rows, so that no outer row has to go through all of them.
#[derive(Debug)]
pub enum Wanted {
    All,
    /// EXISTS needs one; of a value, a second is an error.
    First(usize),
    /// IN: each once, in a hash table.
    Members(Vec<Comparer>),
    /// ANY and ALL: the least, the greatest, and a NULL.
    Extremes(Comparer),
    /// IN: the one outer value, if it is a member of the subquery `whole`. Of that one's [`QueryPlan::last_filter`] the rows are kept by
    /// `key`, and held against the conditions once they are asked for. Its own plan is not run.
    OnDemand {
        whole: usize,
        key: Box<KeyOfRows>,
    },
}

impl Wanted {
    /// Rows that are looked at, at most.
    pub fn most(&self) -> usize {
        match self {
            Wanted::First(rows) => *rows,
            _ => usize::MAX,
        }
    }
}

/// A correlated subquery without the condition that ties it to the outer row. Its rows are the subquery's, and behind those what
/// they are found by.
#[derive(Debug)]
pub struct KeyedPlan {
    pub plan: QueryPlan,
    /// Columns of the subquery.
    pub width: usize,
    pub keys: Vec<KeyOfRows>,
    /// What else must hold of a row and the outer one.
    pub conditions: Vec<Expr>,
    /// It aggregates all its rows: a key that has none has an answer, too.
    pub groups_all: bool,
    /// Runs of the subquery that cost about as much as this plan.
    pub worth_after: u64,
}

#[derive(Debug)]
pub struct KeyOfRows {
    /// Where it stands in a row.
    pub at: Slot,
    /// What it equals, of the outer row.
    pub outer: Expr,
    pub comparer: Comparer,
}
