//! Name resolution in expressions, following MySQL's rules. A column name is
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

use ilmenite_error::{Error, Result};
use ilmenite_expr::{ColumnName, Expr, ExprBuilder, Op};
use ilmenite_parser::sql::Expr as Ast;
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::{Resolution, expr_text};

use super::block_scope::BlockScope;
use super::expr_format::bare_key;
use super::{Binder, Clause, OpenBlock};
use crate::condition::same_expr;
use crate::logical::source::{Source, SourceKind, row_id_column, same_name};

impl Binder<'_> {
    /// Binds an expression that appears in `clause` of block `level`.
    pub(super) fn expr(&mut self, level: usize, clause: Clause, ast: &Ast) -> Result<Expr> {
        self.env.eval.check_cancelled()?;
        let of_view = self.options_of_view();
        let options = of_view.as_ref().unwrap_or(&self.env.options);
        let around = std::mem::replace(&mut self.blocks[level].clause, clause);
        let mut scope = BlockScope {
            binder: &mut *self,
            level,
            alone: matches!(bare_key(ast), Ast::Column(_)),
            read_before: Vec::new(),
            around_window: clause,
        };
        let mut built = ExprBuilder::new(&mut scope, options).build(ast)?;
        self.settle_calls(level, clause, &mut built)?;
        self.blocks[level].clause = around;
        self.env.type_parameters(|types| match clause {
            Clause::On | Clause::Where | Clause::Having => types.derive_condition(&built),
            _ => types.derive(&built, None),
        });
        if crate::condition::is_volatile(&built) {
            self.volatile_calls += 1;
            self.effects += usize::from(built.has_effect());
        }
        Ok(built)
    }

    /// Resolves a column name in block `level`. `alone` is true if the name is the whole expression.
    pub(super) fn named(&mut self, level: usize, name: &ColumnName<'_>, alone: bool) -> Result<Expr> {
        if let Some(variable) = super::program_variables::program_variable(self.env, name)? {
            return Ok(variable);
        }
        let OpenBlock {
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
                (Err(_) | Ok(None), Some(selected)) => {
                    self.note_alias(level, name);
                    Some(selected)
                }
                (of_tables, _) => of_tables?,
            },
            Clause::Having if !in_aggregate => self.of_groups(level, name, clause)?,
            Clause::OrderBy if alone => match self.selected(level, name, clause)? {
                None => self.of_tables(level, name, clause)?,
                selected => selected,
            },
            Clause::GroupBy | Clause::Having | Clause::OrderBy => {
                match self.of_tables(level, name, clause)? {
                    None => self
                        .selected(level, name, clause)?
                        .inspect(|_| self.note_alias(level, name)),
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
            None if self.qualifies_derived_column(name) => self.named(
                level,
                &ColumnName {
                    schema: None,
                    ..*name
                },
                alone,
            ),
            None => Err(Error::unknown_column(name, clause.as_str())),
        }
    }

    /// Returns whether `name` is a derived table's column with a database, which MySQL ignores.
    fn qualifies_derived_column(&self, name: &ColumnName<'_>) -> bool {
        let (Some(_), Some(table)) = (name.schema, name.table) else {
            return false;
        };
        let mut sources = self.blocks.iter().flat_map(|block| &block.sources);
        sources.any(|source| {
            source.database.is_none() && source.is_named(None, table) && source.find(name.column).is_some()
        })
    }

    /// Resolves a name in the queries that enclose block `level`.
    fn of_around(&mut self, level: usize, name: &ColumnName<'_>, clause: Clause) -> Result<Option<Expr>> {
        let Some(parent) = self.blocks[level].parent else {
            return Ok(None);
        };
        let is_visible = !self.blocks[parent].is_hidden;
        let mut found = None;
        if is_visible {
            found = self.of_tables(parent, name, clause)?;
        }
        if found.is_none() && is_visible && !matches!(self.blocks[parent].clause, Clause::On | Clause::Where)
        {
            found = self
                .of_groups(parent, name, clause)?
                .inspect(|_| self.note_alias(parent, name));
        }
        if found.is_none() {
            found = self.of_around(parent, name, clause)?;
        }
        Ok(match found {
            Some(expr) if !self.blocks[parent].carrier => Some(self.outer(level, expr)),
            found => found,
        })
    }

    /// Resolves `VALUES(name)` in block `level`, or in the blocks that enclose it. Returns `None` outside ON
    /// DUPLICATE KEY UPDATE.
    pub(super) fn inserted_value(&mut self, level: usize, name: &ColumnName<'_>) -> Result<Option<Expr>> {
        let block = &mut self.blocks[level];
        for (at, source) in block.sources.iter().enumerate() {
            if let SourceKind::NewRow { table, .. } = &source.kind {
                let column = (table.public_columns())
                    .position(|column| same_name(&column.name.original, name.column))
                    .or_else(|| row_id_column(table, name.column))
                    .ok_or_else(|| Error::unknown_column(name, block.clause.as_str()))?;
                return Ok(Some(block.column_expr(at, column)));
            }
        }
        let Some(parent) = block.parent else {
            return Ok(None);
        };
        Ok(match self.inserted_value(parent, name)? {
            Some(expr) if !self.blocks[parent].carrier => Some(self.outer(level, expr)),
            found => found,
        })
    }

    fn of_tables(&mut self, level: usize, name: &ColumnName<'_>, clause: Clause) -> Result<Option<Expr>> {
        let found = self.find_in_block(level, name, clause)?;
        if let Some((source, _)) = found.filter(|_| name.table.is_none()) {
            let source = &self.blocks[level].sources[source];
            self.note_resolution(name.span, || Resolution::Column {
                table: source.alias.clone(),
                column: name.column.to_owned(),
            });
        }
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
    pub(super) fn find_in_block(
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
            return Ok(found.or_else(|| block.row_id(name)));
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
        Ok(found.or_else(|| block.row_id(name)))
    }

    /// Registers an expression of the parent block as an outer reference of block `level`, and returns the
    /// `Outer` expression that reads it.
    pub(super) fn outer(&mut self, level: usize, expr: Expr) -> Expr {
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

impl OpenBlock {
    /// Resolves `_rowid`. As in MySQL, it needs a qualifier unless the block has only one table.
    fn row_id(&self, name: &ColumnName<'_>) -> Option<(usize, usize)> {
        let is_table = |source: &Source| {
            !matches!(
                source.kind,
                SourceKind::NewRow { .. } | SourceKind::Derived { query: None, .. }
            )
        };
        let in_scope = self.sources.iter().enumerate().skip(self.first_operand);
        let mut tables = in_scope.filter(|(_, source)| is_table(source) && source.is_called(name));
        match (tables.next()?, tables.next()) {
            ((at, only), None) => Some((at, only.find_row_id(name.column)?)),
            _ => None,
        }
    }
}
