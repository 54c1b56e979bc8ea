//! The state of binding one statement: its blocks (one for each SELECT being read), subqueries and CTEs.

mod slots;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::indexed::is_utc;
use ilmenite_catalog::{ColumnInfo, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{AggregateCall, Coercibility, ColumnName, Expr, SubqueryId, WindowCall};
use ilmenite_types::FieldType;
use sqlparser::ast::NamedWindowDefinition;

use super::arrays::IndexedArray;
use crate::context::{PlanEnv, Rights, TableUse, VirtualTable};
use crate::hints::JoinHints;
use crate::tree::FromTree;
use crate::{Extent, KeyOfRows, Privilege, QueryPlan, ResultColumn, Slot, SubqueryPlan};

/// A CTE in reach: bound at its first use, and only once.
#[derive(Clone)]
pub(crate) struct CteDef {
    pub name: String,
    pub columns: Vec<String>,
    pub query: Arc<sqlparser::ast::Query>,
    /// How many CTEs were in reach where it was defined.
    pub visible: usize,
    /// The block around the query that defines it.
    pub parent: Option<usize>,
    /// It is named more than once: a plan of its own, whose rows are made once for all.
    pub shared: bool,
    /// It reads itself.
    pub recursive: bool,
    /// What it is while that is being bound: the rows of the step before.
    pub working: Option<(SubqueryId, Arc<[ResultColumn]>)>,
    /// That plan, among `Binder::subqueries`, once it is bound.
    pub plan: Option<SubqueryId>,
}

/// What a column of a view stands for in the block it is read in.
#[derive(Debug, Clone)]
pub(crate) enum ViewColumn {
    /// Source and column.
    Column(usize, usize),
    Computed(Expr),
}

/// A view being bound.
#[derive(Clone)]
pub(crate) struct OpenView {
    pub info: TableRef,
    pub database: Arc<str>,
    pub name: String,
    /// CASCADED, of it or of one around it.
    pub checks_all: bool,
}

/// A subquery that is being bound for all rows around it at once.
pub(crate) struct Keying {
    /// The block that stands between it and the rows around it.
    pub carrier: usize,
    pub found: Option<FoundByKey>,
}

pub(crate) struct FoundByKey {
    /// Columns of the subquery itself.
    pub width: usize,
    pub keys: Vec<KeyOfRows>,
    pub conditions: Vec<Expr>,
    pub groups_all: bool,
}

/// A subquery that is tables and conditions and nothing more, over slots of its own: the query around it may join them.
pub(crate) struct Joinable {
    pub tree: FromTree,
    pub conditions: Vec<Expr>,
    /// Its columns.
    pub selected: Vec<Expr>,
    /// It has DISTINCT, too, or the tables of its subqueries repeat its rows: both are nothing to EXISTS and IN.
    pub is_distinct: bool,
    /// By alias and database.
    pub tables: Vec<(String, Option<String>, TableUse, IndexHints)>,
    /// Source and column of each slot.
    pub owners: Vec<(usize, usize)>,
}

pub(crate) struct Binder<'a> {
    pub env: &'a PlanEnv<'a>,
    pub blocks: Vec<Block>,
    /// Filled as subqueries are bound; `None` while one is being bound.
    pub subqueries: Vec<Option<SubqueryPlan>>,
    pub ctes: Vec<CteDef>,
    /// How deep queries nest.
    pub depth: usize,
    /// The block of an UPDATE's or DELETE's own tables: who only writes them need not be allowed to read them.
    pub changing: Option<usize>,
    /// Expressions met that give another value at every call.
    pub volatile_calls: usize,
    /// Those of them that are within a query in FROM that runs once.
    pub sampled_calls: usize,
    /// Expressions met that have an effect.
    pub effects: usize,
    /// By their numbers: see [`Binder::levels`].
    pub levels_of_subqueries: std::collections::BTreeMap<usize, usize>,
    /// A subquery that is being bound for all rows around it at once.
    pub keying: Option<Keying>,
    /// The views whose queries are being bound, each within the one before.
    pub views: Vec<OpenView>,
    /// Subqueries that may be joins, by number; and the one that was bound last.
    pub joinable: BTreeMap<usize, Joinable>,
    pub last_joinable: Option<Joinable>,
    /// Subqueries that a hint keeps as they are written, by number.
    pub as_written: BTreeSet<usize>,
    /// Of subqueries that read much and nothing of the rows around, by number: see `join::by_row`.
    pub origins: BTreeMap<usize, Origin>,
    /// Queries that were planned again.
    pub planned_again: usize,
    /// The first block that has read something of its parent, since somebody began to look.
    pub outermost_read: usize,
}

/// Queries nested deeper are refused: binding and running them recurses.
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
            outermost_read: usize::MAX,
        }
    }

    /// Opens a block; `parent` is the block whose columns it may also name.
    pub(crate) fn open_block(&mut self, parent: Option<usize>) -> usize {
        self.blocks.push(Block {
            parent,
            in_utc: is_utc(&self.env.eval.time_zone),
            ..Block::default()
        });
        self.blocks.len() - 1
    }

    /// Takes the innermost block away again.
    pub(crate) fn close_block(&mut self) -> Result<Block> {
        self.blocks.pop().ok_or_else(|| Error::bug("no block to close"))
    }

    pub(crate) fn finish(self) -> Result<Vec<SubqueryPlan>> {
        self.subqueries
            .into_iter()
            .map(|plan| plan.ok_or_else(|| Error::bug("a subquery was not bound to its end")))
            .collect()
    }

    /// Once all is bound that names columns of the block: 1143 for one that is read and may not be.
    pub(crate) fn check_columns_read(&self, level: usize) -> Result<()> {
        for source in &self.blocks[level].sources {
            if let (Extent::Columns, Some(table)) = (source.readable, source.named_table()) {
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

/// The clause an expression stands in, as messages name it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Clause {
    #[default]
    Fields,
    On,
    Where,
    GroupBy,
    Having,
    OrderBy,
    /// PARTITION BY and ORDER BY of a window.
    Window,
}

impl Clause {
    /// Rows are grouped before what stands there is computed.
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

/// An entry of the select list, as other clauses may name it.
pub(crate) struct Selected {
    pub name: String,
    pub expr: Expr,
    /// It is written as a column's name, not as something that computes the same as a view's column.
    pub is_column: bool,
}

/// One SELECT (or the tables of one UPDATE or DELETE) while it is read.
#[derive(Default)]
pub(crate) struct Block {
    pub parent: Option<usize>,
    pub sources: Vec<Source>,
    pub width: usize,
    /// Which source fills which slot; the row's own slots in order.
    pub owners: Vec<usize>,
    /// Columns as `*` and unqualified names see them, when joins with USING or NATURAL merged some.
    pub visible: Option<Vec<VisibleColumn>>,
    /// In ON: the first of the sources that are joined there. Names mean none before it.
    pub first_operand: usize,
    /// It is a SELECT, whose rows aggregates may group.
    pub groups: bool,
    /// What is being bound: inner queries stand in it.
    pub clause: Clause,
    /// The arguments of an aggregate are being bound.
    pub in_aggregate: bool,
    /// The select list, as far as it is bound.
    pub selected: Vec<Selected>,
    /// GROUP BY, once it is bound.
    pub grouped: Vec<Expr>,
    pub aggregates: Vec<AggregateCall>,
    /// GROUP BY … WITH ROLLUP.
    pub rollup: bool,
    /// The WINDOW clause.
    pub named_windows: Vec<NamedWindowDefinition>,
    pub windows: Vec<WindowCall>,
    /// What the block's `Outer` slots stand for in its parent.
    pub outer: Vec<Expr>,
    /// It has no tables and only passes names on: around the SELECTs of a subquery, which share its outer row.
    pub carrier: bool,
    /// Rows may be left out once they are read (SKIP LOCKED), or more be wanted another time: no LIMIT says how many to read.
    pub may_lose_rows: bool,
    /// How many values columns have, as joins tell where nothing else does.
    pub values: Vec<(Slot, f64)>,
    /// FROM has outer joins.
    pub outer_joins: bool,
    /// The sources of which an outer join may find no row.
    pub optional: u64,
    /// What the WHERE of views asks of the rows of their tables, until a join or the block's own WHERE takes it.
    pub view_conditions: Vec<Expr>,
    /// The order of a view whose rows are changed, which counts where the statement has none.
    pub view_order: Vec<(Expr, bool)>,
    /// Arrays of which indexes have the elements.
    pub arrays: Vec<IndexedArray>,
    /// What WITH CHECK OPTION asks of rows that are written, and the view that they are written to.
    pub view_checks: Vec<(String, Expr)>,
    pub hints: JoinHints,
    /// The source whose columns ORDER BY names, if they are all of one table.
    pub ordered_by: Option<usize>,
    /// The session shows TIMESTAMP values in UTC, the zone in which indexes evaluate expressions and conditions.
    pub in_utc: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct VisibleColumn {
    pub source: usize,
    pub column: usize,
}

pub(crate) enum SourceKind {
    Table(TableUse),
    Virtual {
        table: Arc<dyn VirtualTable>,
    },
    Derived {
        plan: Option<Box<QueryPlan>>,
        origin: Option<Box<Origin>>,
        columns: Vec<DerivedColumn>,
    },
    /// A derived table that reads the tables before it: a subquery for each of their rows.
    Lateral {
        subquery: usize,
        columns: Vec<DerivedColumn>,
    },
    /// A view whose tables are sources themselves.
    View {
        columns: Vec<(ViewColumn, FieldType)>,
    },
    /// The row an INSERT would have written, in ON DUPLICATE KEY UPDATE.
    NewRow {
        table: TableRef,
        names: Option<Vec<String>>,
    },
}

/// A query in FROM with all that was in reach where it stands: it is planned again once it is known what is asked of its rows.
pub(crate) struct Origin {
    pub query: sqlparser::ast::Query,
    pub around: Option<usize>,
    pub ctes: Vec<CteDef>,
    pub views: Vec<OpenView>,
    pub acting: Vec<Option<Arc<dyn Rights + Send + Sync>>>,
    pub joinable: Option<Joinable>,
    /// `query` is not what was planned any more.
    pub is_changed: bool,
}

/// A column of a query in FROM.
pub(crate) struct DerivedColumn {
    pub name: String,
    pub field_type: FieldType,
    pub coercibility: Coercibility,
    /// See [`ResultColumn::never_null`].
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

/// What index hints and PARTITION (…) allow.
#[derive(Debug, Clone, Default)]
pub(crate) struct IndexHints {
    /// USE and FORCE: only these (lower case); an empty list with `only` means the table itself.
    pub only: Option<Vec<String>>,
    pub ignore: Vec<String>,
    /// It is read by several keys wherever it can be.
    pub merges: bool,
    /// Which of the table's partitions are read, and where its rows may go.
    pub partitions: Option<Vec<usize>>,
}

/// One entry of FROM.
pub(crate) struct Source {
    pub alias: String,
    pub database: Option<String>,
    pub kind: SourceKind,
    /// Of each column, its slot once it is used.
    pub slots: Vec<Option<Slot>>,
    /// Columns that are shown to nobody, with their slots: those of indexes on expressions that are used.
    pub hidden: Vec<(usize, Slot)>,
    /// The row's key, as stored.
    pub key_slot: Option<Slot>,
    /// The row, as stored.
    pub raw_slot: Option<Slot>,
    pub hints: IndexHints,
    /// How much of it may be read.
    pub readable: Extent,
    /// It is a view.
    pub view: Option<TableUse>,
    /// It is there for a view, which is that source; the query's names do not reach it.
    pub read_for: Option<usize>,
}

impl Source {
    pub(crate) fn column_count(&self) -> usize {
        self.slots.len()
    }

    /// Name and type of a column.
    pub(crate) fn column(&self, at: usize) -> (&str, &FieldType) {
        match &self.kind {
            SourceKind::Table(TableUse { info, .. }) => {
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

    /// The slot of a column, if it is used.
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

    /// The column that the slot was given to.
    pub(crate) fn column_at(&self, slot: Slot) -> Option<usize> {
        let mut hidden = self.hidden.iter();
        let shown = self.slots.iter().position(|given| *given == Some(slot));
        shown.or_else(|| Some(hidden.find(|(_, given)| *given == slot)?.0))
    }

    pub(crate) fn columns_used(&self) -> impl Iterator<Item = usize> {
        let slots = self.slots.iter().enumerate();
        slots.filter_map(|(column, slot)| slot.map(|_| column))
    }

    /// May a column so named be of this source?
    pub(crate) fn is_called(&self, name: &ColumnName<'_>) -> bool {
        self.read_for.is_none() && name.table.is_none_or(|table| self.is_named(name.schema, table))
    }

    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        (0..self.column_count()).find(|at| same_name(self.column(*at).0, name))
    }

    /// Is this what a name stands for outside of FROM?
    pub(crate) fn is_named(&self, database: Option<&str>, table: &str) -> bool {
        let same_database = |wanted| {
            self.database
                .as_deref()
                .is_some_and(|database| same_name(database, wanted))
        };
        self.read_for.is_none() && same_name(&self.alias, table) && database.is_none_or(same_database)
    }

    /// The table or view that it is by name.
    pub(crate) fn named_table(&self) -> Option<&TableUse> {
        self.view.as_ref().or_else(|| self.table())
    }

    pub(crate) fn table(&self) -> Option<&TableUse> {
        match &self.kind {
            SourceKind::Table(table) => Some(table),
            _ => None,
        }
    }
}

/// Identifiers compare without case.
pub fn same_name(a: &str, b: &str) -> bool {
    let in_any_letters = || !(a.is_ascii() && b.is_ascii()) && a.to_lowercase() == b.to_lowercase();
    // What has no name is not found by any: so a view keeps its table's other columns from an INSERT.
    !a.is_empty() && (a.eq_ignore_ascii_case(b) || in_any_letters())
}
