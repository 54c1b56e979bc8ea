//! The binder's state for one statement: its query blocks (one for each SELECT being bound), subqueries and
//! CTEs.

pub(crate) mod aggregate_scope;
pub(crate) mod ast_clone;
pub(crate) mod block_scope;
pub(crate) mod defaults;
pub(crate) mod derived_table;
pub(crate) mod from;
pub(crate) mod join_tree;
pub(crate) mod json_table;
mod match_against;
pub(crate) mod name_resolution;
pub(crate) mod named_windows;
mod program_variables;
mod search;
mod slots;
mod stored_functions;
pub(crate) mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::rewrite::generated_column_substitution::is_utc;
use ilmenite_catalog::{ColumnInfo, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{AggregateCall, Coercibility, ColumnName, Expr, SubqueryId, WindowCall};
use ilmenite_parser::sql::{Query, Window};
use ilmenite_plan::{
    CorrelationKey, LockMode, Privilege, PrivilegeChecker, PrivilegeExtent, QueryPlan, ResolvedTable,
    ResultColumn, Slot, SubqueryPlan, VirtualTable,
};
use ilmenite_types::FieldType;

use crate::context::PlanEnv;
use crate::hints::JoinHints;
use crate::physical::multi_valued_index::IndexedArray;
use join_tree::FromTree;
use search::{BoundSearch, SearchRequest};

/// A CTE that is in scope. Its query is not bound until the CTE is first referenced.
#[derive(Clone)]
pub(crate) struct CteDef {
    pub name: String,
    pub columns: Vec<String>,
    pub query: Arc<Query>,
    /// The number of CTEs that were in scope where this CTE was defined. Its query can reference only those
    /// CTEs.
    pub visible: usize,
    /// The block that encloses the query that defines the CTE.
    pub parent: Option<usize>,
    /// Whether the CTE is referenced more than once. Such a CTE may get a separate plan that is materialized
    /// once for all references.
    pub shared: bool,
    /// Whether the CTE references itself.
    pub recursive: bool,
    /// The ID and columns of the working table, which holds the previous iteration's rows. Set only while a
    /// recursive CTE is being bound.
    pub working: Option<(SubqueryId, Arc<[ResultColumn]>)>,
    /// The ID of the CTE's materialized plan in `Binder::subqueries`, after it has been bound.
    pub plan: Option<SubqueryId>,
}

/// The definition of a column of a merged view, in terms of the query block into which the view's tables were
/// merged.
#[derive(Debug, Clone)]
pub(crate) enum ViewColumn {
    /// A plain column, given as source index and column index.
    Column(usize, usize),
    Computed(Expr),
}

/// A view whose query is being bound.
#[derive(Clone)]
pub(crate) struct OpenView {
    pub info: TableRef,
    pub database: Arc<str>,
    pub name: String,
    /// Whether this view or an enclosing view has WITH CASCADED CHECK OPTION.
    pub checks_all: bool,
}

/// The state of a correlated subquery that is being bound in decorrelated form, so that it runs once for all
/// outer rows.
pub(crate) struct DecorrelationState {
    /// The level of the carrier block: the query block without tables that wraps the subquery and holds its
    /// outer references. See `QueryBlock::carrier`.
    pub carrier: usize,
    pub found: Option<CorrelationPredicates>,
}

pub(crate) struct CorrelationPredicates {
    /// The number of columns in the subquery's own select list, excluding the correlation key columns that
    /// decorrelation appends.
    pub width: usize,
    pub keys: Vec<CorrelationKey>,
    pub conditions: Vec<Expr>,
    pub groups_all: bool,
}

/// A subquery that consists only of tables and predicates, so that the outer query can flatten it into a
/// join. Its expressions use the subquery's own slot numbers.
pub(crate) struct FlattenableQuery {
    pub tree: FromTree,
    pub conditions: Vec<Expr>,
    /// The subquery's select list.
    pub selected: Vec<Expr>,
    /// Whether the subquery has DISTINCT, or its own flattened subqueries may duplicate its rows. Neither
    /// affects the result of EXISTS or IN.
    pub is_distinct: bool,
    /// The subquery's tables, each with its alias, database and index hints.
    pub tables: Vec<(String, Option<String>, ResolvedTable, IndexHints)>,
    /// For each slot (row position), the index of the FROM entry and the index of the column that fill it.
    pub owners: Vec<(usize, usize)>,
}

pub(crate) struct Binder<'a> {
    pub env: &'a PlanEnv<'a>,
    pub blocks: Vec<QueryBlock>,
    /// The plans of the statement's subqueries, indexed by subquery ID. An entry is `None` while that
    /// subquery is being bound.
    pub subqueries: Vec<Option<SubqueryPlan>>,
    pub ctes: Vec<CteDef>,
    /// The current query nesting depth.
    pub depth: usize,
    /// The block that holds the target tables of a DML statement. Writing to these tables without reading
    /// them does not require the SELECT privilege.
    pub changing: Option<usize>,
    /// The number of volatile expressions bound so far. A volatile expression may return a different value on
    /// every call.
    pub volatile_calls: usize,
    /// The number of `volatile_calls` that are inside a derived table that is materialized only once, such as
    /// a random sample. These calls do not make the enclosing subquery volatile.
    pub sampled_calls: usize,
    /// The number of expressions with side effects bound so far.
    pub effects: usize,
    /// The nesting depth of each subquery's plan, by subquery ID. See [`Binder::levels`].
    pub levels_of_subqueries: std::collections::BTreeMap<usize, usize>,
    /// The correlated subquery that is currently being bound in decorrelated form, if any.
    pub keying: Option<DecorrelationState>,
    /// The stack of views whose queries are being bound, outermost first.
    pub views: Vec<OpenView>,
    /// The subqueries that can be flattened into joins, by subquery ID. `last_joinable` holds the same
    /// information for the most recently bound query.
    pub joinable: BTreeMap<usize, FlattenableQuery>,
    pub last_joinable: Option<FlattenableQuery>,
    /// The IDs of the subqueries that a `NO_SEMIJOIN` hint excludes from semi-join conversion.
    pub as_written: BTreeSet<usize>,
    /// The syntax tree and scope of each expensive uncorrelated subquery, by subquery ID, so that it can be
    /// replanned to run once for each outer row. See `rewrite::join_predicate_pushdown`.
    pub origins: BTreeMap<usize, ReplannableQuery>,
    /// The number of times that a query has been replanned in this statement.
    pub planned_again: usize,
    /// The searches that the next SELECT must append to its select list. See [`ReplannableQuery::searches`].
    pub derived_searches: Vec<SearchRequest>,
    /// The nesting level of the outermost query block that has referenced an enclosing query since this field
    /// was last reset to `usize::MAX`. It is used to detect whether a locking subquery is correlated.
    pub outermost_read: usize,
}

/// The maximum query nesting depth. Deeper queries are rejected, because binding and execution are recursive.
pub(crate) const MAX_QUERY_DEPTH: usize = 63;

impl<'a> Binder<'a> {
    pub(crate) fn new(env: &'a PlanEnv<'a>) -> Self {
        Binder {
            env,
            blocks: Vec::new(),
            subqueries: Vec::new(),
            ctes: Vec::new(),
            depth: 0,
            changing: None,
            volatile_calls: 0,
            sampled_calls: 0,
            effects: 0,
            levels_of_subqueries: Default::default(),
            keying: None,
            views: Vec::new(),
            joinable: BTreeMap::new(),
            last_joinable: None,
            as_written: BTreeSet::new(),
            origins: BTreeMap::new(),
            planned_again: 0,
            derived_searches: Vec::new(),
            outermost_read: usize::MAX,
        }
    }

    /// Opens a new query block and returns its level. `parent` is the enclosing block, whose columns the new
    /// block may also reference.
    pub(crate) fn open_block(&mut self, parent: Option<usize>) -> usize {
        self.blocks.push(QueryBlock {
            parent,
            in_utc: is_utc(&self.env.eval.time_zone),
            ..QueryBlock::default()
        });
        self.blocks.len() - 1
    }

    /// Removes and returns the innermost query block.
    pub(crate) fn close_block(&mut self) -> Result<QueryBlock> {
        self.blocks
            .pop()
            .ok_or_else(|| Error::bug("the binder has no open query block to close"))
    }

    pub(crate) fn finish(self) -> Result<Vec<SubqueryPlan>> {
        self.subqueries
            .into_iter()
            .map(|plan| plan.ok_or_else(|| Error::bug("binding finished while a subquery still had no plan")))
            .collect()
    }

    /// Returns error 1143 if the block reads a column on which the user lacks the SELECT privilege. Call this
    /// after all column references to the block have been bound.
    pub(crate) fn check_columns_read(&self, level: usize) -> Result<()> {
        for source in &self.blocks[level].sources {
            if let (PrivilegeExtent::Columns, Some(table)) = (source.readable, source.named_table()) {
                self.env
                    .check_columns(Privilege::Select, table, source.columns_used())?;
            }
        }
        Ok(())
    }

    pub(crate) fn enter(&mut self) -> Result<()> {
        self.env.eval.check_cancelled()?;
        self.depth += 1;
        if self.depth > MAX_QUERY_DEPTH {
            return Err(Error::too_deeply_nested());
        }
        Ok(())
    }

    pub(crate) fn leave(&mut self) {
        self.depth -= 1;
    }
}

/// The clause in which an expression appears. Error messages include its name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Clause {
    #[default]
    Fields,
    On,
    Where,
    GroupBy,
    Having,
    OrderBy,
    /// The PARTITION BY or ORDER BY of a window definition.
    Window,
}

impl Clause {
    /// Returns whether the clause is evaluated after grouping, and may therefore contain aggregates.
    pub(crate) fn may_aggregate(self) -> bool {
        matches!(
            self,
            Clause::Fields | Clause::Having | Clause::OrderBy | Clause::Window
        )
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Clause::Fields => "field list",
            Clause::On => "on clause",
            Clause::Where => "where clause",
            Clause::GroupBy => "group statement",
            Clause::Having => "having clause",
            Clause::OrderBy => "order clause",
            Clause::Window => "window order by",
        }
    }
}

/// A select list item, which other clauses can reference by name.
pub(crate) struct NamedSelectItem {
    pub name: String,
    pub expr: Expr,
    /// Whether the item is written as a plain column name, rather than as an expression that happens to equal
    /// a view column's definition.
    pub is_column: bool,
}

/// A query block: the binding state of one SELECT, or of the tables of one UPDATE or DELETE.
#[derive(Default)]
pub(crate) struct QueryBlock {
    pub parent: Option<usize>,
    pub sources: Vec<Source>,
    pub width: usize,
    /// For each slot (row position), the index of the FROM entry that fills it.
    pub owners: Vec<usize>,
    /// The columns visible to `*` and to unqualified names. Set only if they differ from the sources'
    /// columns, for example because a USING or NATURAL join merged columns.
    pub visible: Option<Vec<VisibleColumn>>,
    /// While an ON clause is being bound, the index of the first FROM entry that belongs to that join. The ON
    /// clause cannot reference earlier entries.
    pub first_operand: usize,
    /// Whether the block is a SELECT, and can therefore compute aggregates.
    pub groups: bool,
    /// The clause that is being bound. If a subquery of this block is being bound, this is the clause that
    /// contains the subquery.
    pub clause: Clause,
    /// Whether the arguments of an aggregate are being bound.
    pub in_aggregate: bool,
    /// The select list items that have been bound so far.
    pub selected: Vec<NamedSelectItem>,
    /// The GROUP BY expressions, after they have been bound.
    pub grouped: Vec<Expr>,
    pub aggregates: Vec<AggregateCall>,
    /// Whether the query has GROUP BY … WITH ROLLUP.
    pub rollup: bool,
    /// The named windows defined in the WINDOW clause.
    pub named_windows: Vec<(String, Window)>,
    pub windows: Vec<WindowCall>,
    /// The block's outer references: for each `Outer` slot, the corresponding expression in the parent block.
    pub outer: Vec<Expr>,
    /// Whether this is a carrier block, which has no tables and only forwards name lookups to its parent. A
    /// carrier wraps the SELECTs of a subquery so that they share one set of outer references.
    pub carrier: bool,
    /// Whether the LIMIT must not be pushed down into scans. That is the case if rows may be discarded after
    /// they are read (for example by SKIP LOCKED), or if a cached plan may run again with a larger LIMIT.
    pub may_lose_rows: bool,
    /// Distinct value counts by slot, inferred from join predicates for columns that have no statistics.
    pub values: Vec<(Slot, f64)>,
    /// Whether the FROM clause contains an outer join.
    pub outer_joins: bool,
    /// A bit set of the FROM entries that are on the nullable side of an outer join.
    pub optional: u64,
    /// The WHERE predicates of merged views, held here until they are added to a join condition or to the
    /// block's own WHERE.
    pub view_conditions: Vec<Expr>,
    /// The ORDER BY of a view that is being updated or deleted from. It applies if the statement has no ORDER
    /// BY of its own.
    pub view_order: Vec<(Expr, bool)>,
    /// The JSON arrays of the block's tables that have multi-valued indexes.
    pub arrays: Vec<IndexedArray>,
    /// The distinct full-text searches on the block's sources.
    pub searches: Vec<BoundSearch>,
    /// The WITH CHECK OPTION predicates that written rows must satisfy, each with the name of the view that
    /// is written to.
    pub view_checks: Vec<(String, Expr)>,
    pub hints: JoinHints,
    /// The index of the FROM entry that provides all ORDER BY columns, if they all come from one table.
    pub ordered_by: Option<usize>,
    /// Whether the session time zone is UTC. Index expressions and partial index predicates evaluate
    /// TIMESTAMP values in UTC.
    pub in_utc: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct VisibleColumn {
    pub source: usize,
    pub column: usize,
    /// Whether the column is INVISIBLE, so that `*` and NATURAL JOIN omit it.
    pub is_unlisted: bool,
}

impl VisibleColumn {
    pub(crate) fn new(source: usize, column: usize) -> Self {
        VisibleColumn {
            source,
            column,
            is_unlisted: false,
        }
    }
}

pub(crate) enum SourceKind {
    Table(ResolvedTable),
    Virtual {
        table: Arc<dyn VirtualTable>,
    },
    Derived {
        plan: Option<Box<QueryPlan>>,
        origin: Option<Box<ReplannableQuery>>,
        columns: Vec<DerivedColumn>,
    },
    /// A lateral derived table, which references preceding tables. It runs as a subquery for each of their
    /// rows.
    Lateral {
        subquery: usize,
        columns: Vec<DerivedColumn>,
    },
    /// A merged view. Its underlying tables are separate sources in the same block.
    View {
        columns: Vec<(ViewColumn, FieldType)>,
    },
    /// The row that an INSERT would have written, as seen by ON DUPLICATE KEY UPDATE.
    NewRow {
        table: TableRef,
        names: Option<Vec<String>>,
    },
}

/// The syntax tree of a derived table or subquery, together with the scope in which it appeared. It allows
/// the query to be replanned when the outer query's predicates are known.
pub(crate) struct ReplannableQuery {
    pub query: Query,
    pub around: Option<usize>,
    pub ctes: Vec<CteDef>,
    pub views: Vec<OpenView>,
    pub acting: Vec<Option<Arc<dyn PrivilegeChecker + Send + Sync>>>,
    pub joinable: Option<FlattenableQuery>,
    /// Whether `query` has been modified since it was planned.
    pub is_changed: bool,
    /// The outer query's full-text searches on the result columns. Each relevance is an additional column.
    pub searches: Vec<SearchRequest>,
}

/// A column of a derived table.
pub(crate) struct DerivedColumn {
    pub name: String,
    pub field_type: FieldType,
    pub coercibility: Coercibility,
    /// Whether the column is reported to clients as NOT NULL. See [`ResultColumn::never_null`].
    pub never_null: bool,
}

impl DerivedColumn {
    pub(crate) fn of(column: &ResultColumn, name: String) -> DerivedColumn {
        DerivedColumn {
            name,
            field_type: column.field_type.clone(),
            coercibility: column.coercibility,
            never_null: column.never_null,
        }
    }
}

/// The restrictions that index hints and a PARTITION (…) clause place on access to a table.
#[derive(Debug, Clone, Default)]
pub(crate) struct IndexHints {
    /// The lowercase names of the only indexes allowed, from USE INDEX and FORCE INDEX. An empty list allows
    /// no secondary index.
    pub only: Option<Vec<String>>,
    pub ignore: Vec<String>,
    /// Whether a hint requests index merge wherever it is possible.
    pub merges: bool,
    /// The partitions named in PARTITION (…). Only these partitions may be read or written.
    pub partitions: Option<Vec<usize>>,
}

/// A row source in the FROM clause, such as a table, view or derived table.
pub(crate) struct Source {
    pub alias: String,
    pub database: Option<String>,
    pub kind: SourceKind,
    /// The slot of each column, or `None` if the column has not been referenced.
    pub slots: Vec<Option<Slot>>,
    /// The position and slot of each hidden column that the query uses. Hidden columns are the generated
    /// columns behind expression indexes.
    pub hidden: Vec<(usize, Slot)>,
    /// The slot for the row's encoded storage key, if the plan needs the key.
    pub key_slot: Option<Slot>,
    /// The slot for the row's encoded stored value, if the plan needs the value.
    pub raw_slot: Option<Slot>,
    pub lock: Option<LockMode>,
    pub hints: IndexHints,
    /// Whether the user has the SELECT privilege on the whole table or only on some columns.
    pub readable: PrivilegeExtent,
    /// The view definition, if this source is a view.
    pub view: Option<ResolvedTable>,
    /// If this table was added to the query by merging a view, the index of that view among the block's FROM
    /// entries. The query cannot refer to such a table by name.
    pub read_for: Option<usize>,
}

impl Source {
    pub(crate) fn column_count(&self) -> usize {
        self.slots.len()
    }

    /// Returns whether `*` includes the column at position `at`, which it does unless that is INVISIBLE.
    pub(crate) fn is_listed(&self, at: usize) -> bool {
        self.table().is_none_or(|table| !table.info.columns[at].invisible)
    }

    /// Returns the positions of the columns that `*` stands for.
    pub(crate) fn listed_columns(&self) -> impl Iterator<Item = usize> {
        (0..self.column_count()).filter(|at| self.is_listed(*at))
    }

    /// Returns the name and type of the column at position `at`.
    pub(crate) fn column(&self, at: usize) -> (&str, &FieldType) {
        match &self.kind {
            SourceKind::Table(ResolvedTable { info, .. }) => {
                let ColumnInfo { name, field_type, .. } = &info.columns[at];
                (&name.original, field_type)
            }
            SourceKind::NewRow { table, names } => {
                let ColumnInfo { name, field_type, .. } = &table.columns[at];
                match names {
                    Some(names) => (&names[at], field_type),
                    None => (&name.original, field_type),
                }
            }
            SourceKind::Virtual { table } => {
                let column = &table.columns()[at];
                (column.name, &column.field_type)
            }
            SourceKind::Derived { columns, .. } | SourceKind::Lateral { columns, .. } => {
                (&columns[at].name, &columns[at].field_type)
            }
            SourceKind::View { columns } => {
                let name = self
                    .view
                    .as_ref()
                    .map(|view| &*view.info.columns[at].name.original);
                (name.unwrap_or_default(), &columns[at].1)
            }
        }
    }

    /// Returns the slot of a column, or `None` if the query does not use the column.
    pub(crate) fn slot_of(&self, column: usize) -> Option<Slot> {
        match self.slots.get(column) {
            Some(slot) => *slot,
            None => self
                .hidden
                .iter()
                .find(|(at, _)| *at == column)
                .map(|(_, slot)| *slot),
        }
    }

    /// Returns the position of the column to which `slot` is assigned.
    pub(crate) fn column_at(&self, slot: Slot) -> Option<usize> {
        let mut hidden = self.hidden.iter();
        let shown = self.slots.iter().position(|given| *given == Some(slot));
        shown.or_else(|| Some(hidden.find(|(_, given)| *given == slot)?.0))
    }

    pub(crate) fn columns_used(&self) -> impl Iterator<Item = usize> {
        let slots = self.slots.iter().enumerate();
        slots.filter_map(|(column, slot)| slot.map(|_| column))
    }

    /// Returns whether the table qualifier of `name`, if any, matches this source.
    pub(crate) fn is_called(&self, name: &ColumnName<'_>) -> bool {
        self.read_for.is_none() && name.table.is_none_or(|table| self.is_named(name.schema, table))
    }

    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        (0..self.column_count()).find(|at| same_name(self.column(*at).0, name))
    }

    /// Returns whether a table name used outside the FROM clause refers to this source.
    pub(crate) fn is_named(&self, database: Option<&str>, table: &str) -> bool {
        let same_database = |wanted| {
            self.database
                .as_deref()
                .is_some_and(|database| same_name(database, wanted))
        };
        self.read_for.is_none() && same_name(&self.alias, table) && database.is_none_or(same_database)
    }

    /// Returns the table or view that this FROM entry refers to, as written in the statement.
    pub(crate) fn named_table(&self) -> Option<&ResolvedTable> {
        self.view.as_ref().or_else(|| self.table())
    }

    pub(crate) fn table(&self) -> Option<&ResolvedTable> {
        match &self.kind {
            SourceKind::Table(table) => Some(table),
            _ => None,
        }
    }
}

/// Returns whether two identifiers are equal, ignoring case.
pub fn same_name(a: &str, b: &str) -> bool {
    let in_any_letters = || !(a.is_ascii() && b.is_ascii()) && a.to_lowercase() == b.to_lowercase();
    // An empty name matches nothing. An INSERT through a view relies on this to hide the base table columns
    // that the view does not expose.
    !a.is_empty() && (a.eq_ignore_ascii_case(b) || in_any_letters())
}
