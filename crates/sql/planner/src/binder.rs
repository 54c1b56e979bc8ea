//! Binding: resolves the names, types and privileges of a syntax tree, and builds its logical plan. No other part
//! of the planner reads the syntax tree.
//!
//! `statement` has the entry points. `query` binds a query with its WITH, ORDER BY and LIMIT, `select` one SELECT,
//! `from` its tables, and `dml` a write. An open query block is identified by its *level* on the binder's stack.

mod aggregate_scope;
pub(crate) mod block_scope;
mod cte;
mod defaults;
mod derived_table;
pub(crate) mod dml;
mod expr_format;
mod from;
mod hints;
mod json_table;
mod locking_reads;
mod match_against;
mod name_resolution;
mod named_windows;
mod program_variables;
mod query;
mod recursive_cte;
mod select;
mod set_operations;
pub(crate) mod statement;
mod stored_functions;
mod subquery;
pub(crate) mod view;

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use ilmenite_catalog::TableRef;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, WindowCall};
use ilmenite_parser::sql::{Walk, Window};

use crate::context::PlanEnv;
use crate::logical::block::QueryBlock;
use crate::logical::query::{LogicalBody, LogicalQuery, MAX_QUERY_DEPTH};
use crate::logical::{Action, LogicalPlan, SharedQuery};
use cte::CteDef;
use view::{KnownView, ViewKey};

/// A view whose query is being bound.
#[derive(Clone)]
struct OpenView {
    info: TableRef,
    database: Arc<str>,
    name: String,
    /// Whether this view or an enclosing view has WITH CASCADED CHECK OPTION.
    checks_all: bool,
}

/// The state of binding one statement.
struct Binder<'a> {
    env: &'a PlanEnv<'a>,
    /// The statement, until it has been searched for assignments to user variables.
    unsearched: Option<&'a dyn Walk>,
    /// The open query blocks, outermost first.
    blocks: Vec<OpenBlock>,
    /// The CTEs in scope.
    ctes: Vec<CteDef>,
    /// The stack of views whose queries are being bound, outermost first.
    views: Vec<OpenView>,
    known_views: BTreeMap<ViewKey, KnownView>,
    /// These three fields become those of the [`LogicalPlan`].
    shared: Vec<SharedQuery>,
    row_subqueries: Option<Box<LogicalQuery>>,
    subquery_count: usize,
    /// The current query nesting depth.
    depth: usize,
    /// The number of volatile expressions bound so far, except those in materialized queries.
    volatile_calls: usize,
    /// The number of expressions with side effects bound so far.
    effects: usize,
    /// The number of query blocks opened so far.
    block_count: usize,
}

impl<'a> Binder<'a> {
    fn new(env: &'a PlanEnv<'a>, statement: Option<&'a dyn Walk>) -> Self {
        Binder {
            env,
            unsearched: statement,
            blocks: Vec::new(),
            ctes: Vec::new(),
            views: Vec::new(),
            known_views: BTreeMap::new(),
            shared: Vec::new(),
            row_subqueries: None,
            subquery_count: 0,
            depth: 0,
            volatile_calls: 0,
            effects: 0,
            block_count: 0,
        }
    }

    /// Opens a new query block and returns its level. `parent` is the enclosing block, whose columns the new
    /// block may also reference.
    fn open_block(&mut self, parent: Option<usize>) -> usize {
        self.block_count += 1;
        // Most statements have one block, for which the default capacity would be a large allocation.
        self.blocks.reserve_exact(1);
        self.blocks.push(OpenBlock {
            parent,
            ..OpenBlock::default()
        });
        self.blocks.len() - 1
    }

    /// Removes and returns the innermost query block.
    fn close_block(&mut self) -> Result<OpenBlock> {
        self.blocks
            .pop()
            .ok_or_else(|| Error::bug("the binder has no open query block to close"))
    }

    /// Closes a block whose expressions are evaluated on an inserted row, and passes its subqueries to the statement.
    fn close_row_block(&mut self) -> Result<()> {
        let mut block = self.close_block()?.bound;
        if !block.subqueries.is_empty() {
            let owner = self.row_subqueries.get_or_insert_with(|| {
                Box::new(LogicalQuery::of(LogicalBody::Values(Vec::new()), Arc::new([])))
            });
            owner.block.subqueries.append(&mut block.subqueries);
            owner.block.correlations.append(&mut block.correlations);
        }
        Ok(())
    }

    fn next_subquery_id(&mut self) -> usize {
        self.subquery_count += 1;
        self.subquery_count - 1
    }

    fn finish(self, action: Action, query: Option<LogicalQuery>) -> LogicalPlan {
        LogicalPlan {
            action,
            query: query.map(Box::new),
            row_subqueries: self.row_subqueries,
            shared: self.shared,
            subquery_count: self.subquery_count,
        }
    }

    /// Returns error 1143 if the block reads a column on which the user lacks the SELECT privilege. Call this
    /// after all column references to the block have been bound.
    fn check_columns_read(&self, level: usize) -> Result<()> {
        for source in &self.blocks[level].sources {
            self.check_readable(source, source.columns_used())?;
        }
        Ok(())
    }

    fn enter(&mut self) -> Result<()> {
        self.env.eval.check_cancelled()?;
        self.depth += 1;
        if self.depth > MAX_QUERY_DEPTH {
            return Err(Error::too_deeply_nested());
        }
        Ok(())
    }

    fn leave(&mut self) {
        self.depth -= 1;
    }
}

/// The clause in which an expression appears. Error messages include its name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Clause {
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
    fn may_aggregate(self) -> bool {
        matches!(
            self,
            Clause::Fields | Clause::Having | Clause::OrderBy | Clause::Window
        )
    }

    fn as_str(self) -> &'static str {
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
struct NamedSelectItem {
    name: String,
    expr: Expr,
    /// Whether the item is written as a plain column name, rather than as an expression that happens to equal
    /// a view column's definition.
    is_column: bool,
}

/// A query block that is being bound, with the names that are in scope in it.
#[derive(Default)]
struct OpenBlock {
    /// The aliases of the select list with the text of their expressions, if a view is being described.
    aliases: Vec<(String, String)>,
    bound: QueryBlock,
    parent: Option<usize>,
    /// The columns visible to `*` and to unqualified names. Set only if they differ from the sources'
    /// columns, for example because a USING or NATURAL join merged columns.
    visible: Option<Vec<VisibleColumn>>,
    /// While an ON clause is being bound, the index of the first FROM entry that belongs to that join. The ON
    /// clause cannot reference earlier entries.
    first_operand: usize,
    /// Whether the block is a SELECT, and can therefore compute aggregates.
    groups: bool,
    /// The clause that is being bound. If a subquery of this block is being bound, this is the clause that
    /// contains the subquery.
    clause: Clause,
    /// Whether the arguments of an aggregate are being bound.
    in_aggregate: bool,
    /// The select list items that have been bound so far.
    selected: Vec<NamedSelectItem>,
    /// The GROUP BY expressions, after they have been bound.
    grouped: Vec<Expr>,
    /// The named windows defined in the WINDOW clause.
    named_windows: Vec<(String, Window)>,
    windows: Vec<WindowCall>,
    /// The block's outer references: for each `Outer` slot, the corresponding expression in the parent block.
    outer: Vec<Expr>,
    /// Whether this is a carrier block, which has no tables and only forwards name lookups to its parent. A
    /// carrier wraps the SELECTs of a subquery so that they share one set of outer references.
    carrier: bool,
    /// Whether nested blocks cannot see this block's names, because they belong to a CTE that is defined outside it.
    is_hidden: bool,
    /// The WHERE predicates of merged views, held here until they are added to a join condition or to the
    /// block's own WHERE.
    view_conditions: Vec<Expr>,
    /// The ORDER BY of a view that is being updated or deleted from. It applies if the statement has no ORDER
    /// BY of its own.
    view_order: Vec<(Expr, bool)>,
    /// The WITH CHECK OPTION predicates that written rows must satisfy, each with the name of the view that
    /// is written to.
    view_checks: Vec<(String, Expr)>,
}

#[derive(Debug, Clone)]
struct VisibleColumn {
    source: usize,
    column: usize,
    /// Whether the column is INVISIBLE, so that `*` and NATURAL JOIN omit it.
    is_unlisted: bool,
}

impl VisibleColumn {
    fn new(source: usize, column: usize) -> Self {
        VisibleColumn {
            source,
            column,
            is_unlisted: false,
        }
    }
}

impl Deref for OpenBlock {
    type Target = QueryBlock;

    fn deref(&self) -> &QueryBlock {
        &self.bound
    }
}

impl DerefMut for OpenBlock {
    fn deref_mut(&mut self) -> &mut QueryBlock {
        &mut self.bound
    }
}
