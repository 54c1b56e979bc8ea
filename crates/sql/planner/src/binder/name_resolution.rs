//! Name resolution in expressions, following MySQL's rules, and the binding of subqueries. A column name is
//! first looked up in its own SELECT, in this order:
//!
//! | Clause | Search order |
//! |---|---|
//! | Select list, ON, WHERE | The FROM tables |
//! | GROUP BY | The FROM tables, then the select list. If a bare name is ambiguous among the tables, the select list item is used |
//! | HAVING | The GROUP BY columns, then the select list. Other table columns are not visible |
//! | ORDER BY | For a bare name, the select list, then the FROM tables. Inside an expression, the reverse |
//! | An aggregate in HAVING or ORDER BY | The FROM tables, then the select list |
//!
//! If the name is not found, the enclosing queries are searched from the innermost outwards. In each, the
//! FROM tables are searched first. Unless the subquery appears in ON or WHERE, the names visible to HAVING
//! are searched next.

use ilmenite_parser::sql::{Expr as Ast, Query};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::{SubqueryPlan, SubqueryResultMode, expr_text};

use super::block_scope::BlockScope;
use super::{Binder, Clause, QueryBlock, same_name};
use crate::condition::same_expr;
use crate::hints::forbids_semi_join;
use crate::physical::node_builders::{few_wanted, keep_digits};
use crate::query::PushdownRequest;
use crate::query::settled;
use crate::safety_limits::work;
use crate::select::is_one_select;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{BoundSubquery, ColumnName, Expr, ExprBuilder, Op, SubqueryId};
use ilmenite_types::FieldType;

/// If an uncorrelated subquery is estimated to process more rows than this, its syntax tree is saved so that
/// it can be replanned to run for each outer row.
const MUCH_WORK: f64 = 500.0;

impl Binder<'_> {
    /// Binds an expression that appears in `clause` of block `level`.
    pub(crate) fn expr(&mut self, level: usize, clause: Clause, ast: &Ast) -> Result<Expr> {
        self.env.eval.check_cancelled()?;
        let of_view = self.options_of_view();
        let options = of_view.as_ref().unwrap_or(&self.env.options);
        let around = std::mem::replace(&mut self.blocks[level].clause, clause);
        let mut scope = BlockScope {
            binder: &mut *self,
            level,
            alone: matches!(ast.without_parentheses(), Ast::Column(_)),
            read_before: Vec::new(),
            around_window: clause,
        };
        let mut built = ExprBuilder::new(&mut scope, options).build(ast)?;
        self.settle_calls(level, clause, &mut built)?;
        self.blocks[level].clause = around;
        if crate::condition::is_volatile(&built) {
            self.volatile_calls += 1;
            self.effects += usize::from(built.has_effect());
        }
        Ok(built)
    }

    /// Resolves a column name in block `level`. `alone` is true if the name is the whole expression.
    pub(crate) fn named(&mut self, level: usize, name: &ColumnName<'_>, alone: bool) -> Result<Expr> {
        if let Some(variable) = super::program_variables::program_variable(self.env, name)? {
            return Ok(variable);
        }
        let QueryBlock {
            clause, in_aggregate, ..
        } = self.blocks[level];
        let here = match clause {
            Clause::Fields | Clause::On | Clause::Where | Clause::Window => {
                self.of_tables(level, name, clause)?
            }
            Clause::GroupBy if alone => match (
                self.of_tables(level, name, clause),
                self.selected(level, name, clause)?,
            ) {
                (Err(_), Some(selected)) => Some(selected),
                (of_tables, selected) => of_tables?.or(selected),
            },
            Clause::Having if !in_aggregate => self.of_groups(level, name, clause)?,
            Clause::OrderBy if alone => match self.selected(level, name, clause)? {
                None => self.of_tables(level, name, clause)?,
                selected => selected,
            },
            Clause::GroupBy | Clause::Having | Clause::OrderBy => {
                match self.of_tables(level, name, clause)? {
                    None => self.selected(level, name, clause)?,
                    of_tables => of_tables,
                }
            }
        };
        let found = match here {
            None => self.of_around(level, name, clause)?,
            here => here,
        };
        match found {
            Some(found) if clause == Clause::Having && has_window(&found) => {
                Err(Error::window_alias_misplaced(name.column))
            }
            Some(found) => Ok(found),
            None => Err(Error::unknown_column(name, clause.as_str())),
        }
    }

    /// Resolves a name in the queries that enclose block `level`.
    fn of_around(&mut self, level: usize, name: &ColumnName<'_>, clause: Clause) -> Result<Option<Expr>> {
        let Some(parent) = self.blocks[level].parent else {
            return Ok(None);
        };
        let mut found = self.of_tables(parent, name, clause)?;
        if found.is_none() && !matches!(self.blocks[parent].clause, Clause::On | Clause::Where) {
            found = self.of_groups(parent, name, clause)?;
        }
        if found.is_none() {
            found = self.of_around(parent, name, clause)?;
        }
        Ok(match found {
            Some(expr) if !self.blocks[parent].carrier => Some(self.outer(level, expr)),
            found => found,
        })
    }

    fn of_tables(&mut self, level: usize, name: &ColumnName<'_>, clause: Clause) -> Result<Option<Expr>> {
        let found = self.find_in_block(level, name, clause)?;
        Ok(found.map(|(source, column)| self.blocks[level].column_expr(source, column)))
    }

    /// Resolves a name in the select list. The first computed expression with that name takes precedence over
    /// plain columns. Two different columns with that name are ambiguous.
    fn selected(&self, level: usize, name: &ColumnName<'_>, clause: Clause) -> Result<Option<Expr>> {
        let mut found: Option<&Expr> = None;
        let named = self.blocks[level].selected.iter();
        for item in named.filter(|item| name.table.is_none() && same_name(&item.name, name.column)) {
            if !matches!(item.expr.op, Op::Column { .. }) {
                return Ok(Some(item.expr.clone()));
            }
            found = one_of(found, &item.expr, name, clause)?;
        }
        Ok(found.cloned())
    }

    /// Resolves a name among the values that exist after grouping: the GROUP BY columns, then the select
    /// list. An aliased column is also found by its original name, unless another item has that name.
    fn of_groups(&self, level: usize, name: &ColumnName<'_>, clause: Clause) -> Result<Option<Expr>> {
        let block = &self.blocks[level];
        let selected = self.selected(level, name, clause)?;
        let mut grouped = None;
        for key in block.grouped.iter().filter(|key| block.is_called(key, name)) {
            grouped = one_of(grouped, key, name, clause)?;
        }
        if let Some(expr) = grouped.cloned().or(selected) {
            return Ok(Some(expr));
        }
        let mut column = None;
        let columns = block.selected.iter().filter(|item| item.is_column);
        for item in columns.filter(|item| block.is_called(&item.expr, name)) {
            column = one_of(column, &item.expr, name, clause)?;
        }
        Ok(column.cloned())
    }

    /// Finds the source and column with this name in block `level` only. Returns an error if the name is
    /// ambiguous.
    pub(crate) fn find_in_block(
        &self,
        level: usize,
        name: &ColumnName<'_>,
        clause: Clause,
    ) -> Result<Option<(usize, usize)>> {
        let block = &self.blocks[level];
        let mut found = None;
        let ambiguous = || Err(Error::ambiguous_column(name, clause.as_str()));
        let merged = block.visible.as_ref().filter(|_| name.table.is_none());
        if let Some(visible) = merged {
            for column in visible {
                if same_name(block.sources[column.source].column(column.column).0, name.column) {
                    if found.is_some() {
                        return ambiguous();
                    }
                    found = Some((column.source, column.column));
                }
            }
            return Ok(found);
        }
        for (at, source) in block
            .sources
            .iter()
            .enumerate()
            .skip(block.first_operand)
            .filter(|(_, s)| s.is_called(name))
        {
            if let Some(column) = source.find(name.column) {
                if found.is_some() {
                    return ambiguous();
                }
                found = Some((at, column));
            }
        }
        Ok(found)
    }

    /// Registers an expression of the parent block as an outer reference of block `level`, and returns the
    /// `Outer` expression that reads it.
    pub(crate) fn outer(&mut self, level: usize, expr: Expr) -> Expr {
        self.outermost_read = self.outermost_read.min(level);
        let outer = &mut self.blocks[level].outer;
        let (ty, coercibility) = (expr.field_type().clone(), expr.coercibility());
        let at = match outer
            .iter()
            .position(|known| crate::condition::same_expr(known, &expr))
        {
            Some(at) => at,
            None => {
                outer.push(expr);
                outer.len() - 1
            }
        };
        let name = expr_text(&self.blocks[level].outer[at]);
        Expr::outer(at, ty, &name).with_coercibility(coercibility)
    }

    /// Binds a subquery that appears in block `level`.
    pub(crate) fn subquery(
        &mut self,
        level: usize,
        query: &Query,
        wanted: SubqueryResultMode,
    ) -> Result<BoundSubquery> {
        self.enter()?;
        let id = self.subqueries.len();
        self.subqueries.push(None);
        let block = self.open_block(Some(level));
        self.blocks[block].carrier = true;
        let (volatile_before, sampled_before) = (self.volatile_calls, self.sampled_calls);
        let effects_before = self.effects;
        let enough = match wanted {
            SubqueryResultMode::First(rows) => Some(rows as u64),
            _ => None,
        };
        let asked = PushdownRequest {
            enough,
            conditions: &[],
        };
        let mut plan = self.whole_query(query, Some(block), asked)?;
        // A scalar subquery keeps the full precision of its value, so that comparisons such as
        // `AVG(x) = (SELECT AVG(x) …)` are exact.
        let all_digits = enough.is_some();
        if all_digits {
            keep_digits(&mut plan.root, 0..plan.columns.len());
        }
        let mut plan = settled(plan);
        if enough.is_some() {
            few_wanted(&mut plan.root);
        }
        let rows = plan.root.rows as usize;
        let joinable = self
            .last_joinable
            .take()
            .filter(|_| is_one_select(query) && self.keying.is_none());
        self.joinable.extend(joinable.map(|joinable| (id, joinable)));
        let carrier = self.close_block()?;
        let types: Vec<FieldType> = plan.columns.iter().map(|c| c.field_type.clone()).collect();
        let strengths: Vec<_> = plan.columns.iter().map(|c| c.coercibility).collect();
        let levels = self.levels(&plan, id + 1, &carrier.outer)?;
        self.levels_of_subqueries.insert(id, levels);
        let calls = self.volatile_calls - volatile_before;
        let volatile = calls > self.sampled_calls - sampled_before;
        // Do not build the alternative decorrelated plan for a subquery with volatile calls. The two plans
        // would evaluate those calls separately, and could for example draw different random samples.
        let keyed = match calls {
            0 => self.keyed(level, query, &plan, &carrier.outer, all_digits),
            _ => None,
        };
        let fixed = !volatile && carrier.outer.is_empty();
        // Remove any information recorded earlier under this subquery ID, because IDs are reused after a
        // failed decorrelation attempt.
        self.origins.remove(&id);
        self.as_written.remove(&id);
        self.as_written.extend(forbids_semi_join(query).then_some(id));
        let is_pure = calls == 0 && self.env.locking_blocks.get() == 0;
        if fixed && is_pure && enough.is_none() && work(&plan.root) > MUCH_WORK {
            let origin = self.origin(query, None);
            self.origins.extend(origin.map(|origin| (id, origin)));
        }
        let subquery = SubqueryPlan {
            plan,
            outer: carrier.outer,
            keyed,
            wanted,
            volatile,
        };
        self.subqueries[id] = Some(subquery);
        self.leave();
        Ok(BoundSubquery {
            id: SubqueryId(id),
            columns: types.into_iter().zip(strengths).collect(),
            fixed,
            has_effect: volatile && self.effects > effects_before,
            rows,
        })
    }
}

fn has_window(expr: &Expr) -> bool {
    let mut found = false;
    walk(expr, &mut |node| found |= matches!(node.op, Op::Window { .. }));
    found
}

/// Combines another match for a name with the match found so far. Returns error 1052 (ambiguous column)
/// unless both are the same expression.
fn one_of<'e>(
    found: Option<&'e Expr>,
    other: &'e Expr,
    name: &ColumnName<'_>,
    clause: Clause,
) -> Result<Option<&'e Expr>> {
    match found {
        Some(found) if !same_expr(found, other) => Err(Error::ambiguous_column(name, clause.as_str())),
        _ => Ok(Some(other)),
    }
}
