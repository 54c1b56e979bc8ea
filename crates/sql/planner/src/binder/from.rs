//! Binds the FROM clause: adds its tables, views, derived tables and CTEs to the query block as sources, and
//! builds the join tree.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{CmpOp, Expr};
use ilmenite_parser::sql::{self, IndexHint, JoinCondition, NamedTable, TableRef};
use ilmenite_plan::{JoinKind, Privilege, PrivilegeExtent, Resolution, ResolvedTable, named_partitions};

use super::derived_table::derived_source;
use super::view::has_outer_join;
use super::{Binder, Clause, VisibleColumn};
use crate::condition::split_and;
use crate::logical::block::MAX_SOURCES;
use crate::logical::join_tree::FromTree;
use crate::logical::source::{Source, SourceKind, same_name};
use crate::logical::traversal::with_stack;

impl Binder<'_> {
    /// Binds a FROM list into block `level` and returns its join tree. Returns `None` if the list is empty.
    pub(super) fn bind_from(&mut self, level: usize, list: &[TableRef]) -> Result<Option<FromTree>> {
        self.blocks[level].outer_joins |= has_outer_join(list);
        let mut whole: Option<(FromTree, Vec<VisibleColumn>)> = None;
        let mut merged = false;
        for item in list {
            let (tree, visible) = self.table_ref(level, item, &mut merged)?;
            whole = Some(match whole {
                None => (tree, visible),
                Some((left, mut columns)) => {
                    columns.extend(visible);
                    let on = Vec::new();
                    let straight = self.blocks[level].is_lateral(&tree);
                    let (left, right) = (Box::new(left), Box::new(tree));
                    (
                        FromTree::Join {
                            kind: JoinKind::Inner,
                            left,
                            right,
                            on,
                            straight,
                        },
                        columns,
                    )
                }
            });
        }
        let Some((tree, visible)) = whole else {
            return Ok(None);
        };
        if merged {
            self.blocks[level].visible = Some(visible);
        }
        Ok(Some(tree))
    }

    fn join(
        &mut self,
        level: usize,
        join: &sql::Join,
        merged: &mut bool,
    ) -> Result<(FromTree, Vec<VisibleColumn>)> {
        let first = self.blocks[level].sources.len();
        let before = std::mem::take(&mut self.blocks[level].view_conditions);
        let (tree, visible) = self.table_ref(level, &join.left, merged)?;
        let of_left = std::mem::take(&mut self.blocks[level].view_conditions);
        let between = self.blocks[level].sources.len();
        let (right, right_visible) = self.table_ref(level, &join.right, merged)?;
        let kind = match join.kind {
            sql::JoinKind::Inner | sql::JoinKind::Straight => JoinKind::Inner,
            sql::JoinKind::Left | sql::JoinKind::Right => JoinKind::Left,
        };
        let (constraint, swap) = (join.condition.as_ref(), join.kind == sql::JoinKind::Right);
        if swap && let Some(name) = self.blocks[level].reads_before(&right) {
            return Err(Error::unknown_column(name, "where clause"));
        }
        let optional = match (kind, swap) {
            (JoinKind::Left, false) => between..self.blocks[level].sources.len(),
            (JoinKind::Left, true) => first..between,
            _ => 0..0,
        };
        self.blocks[level].optional |= optional.fold(0, |set, source| set | 1 << source);
        let around = std::mem::replace(&mut self.blocks[level].first_operand, first);
        let (mut on, columns) =
            self.join_condition(level, constraint, &visible, &right_visible, swap, merged)?;
        let block = &mut self.blocks[level];
        block.first_operand = around;
        // The predicates of a view on the nullable side of an outer join must become part of the join
        // condition. The predicates of other views are applied later, with WHERE.
        let of_right = std::mem::take(&mut block.view_conditions);
        let (optional, kept) = match (kind, swap) {
            (JoinKind::Left, false) => (of_right, of_left),
            (JoinKind::Left, true) => (of_left, of_right),
            _ => (Vec::new(), [of_left, of_right].concat()),
        };
        on.extend(optional);
        block.view_conditions = kept;
        let (left, right) = if swap { (right, tree) } else { (tree, right) };
        let straight = join.kind == sql::JoinKind::Straight || self.blocks[level].is_lateral(&right);
        let tree = FromTree::Join {
            kind,
            left: Box::new(left),
            right: Box::new(right),
            on,
            straight,
        };
        self.blocks[level].view_conditions.splice(0..0, before);
        Ok((tree, columns))
    }

    fn join_condition(
        &mut self,
        level: usize,
        constraint: Option<&JoinCondition>,
        left: &[VisibleColumn],
        right: &[VisibleColumn],
        swap: bool,
        merged: &mut bool,
    ) -> Result<(Vec<Expr>, Vec<VisibleColumn>)> {
        let both = || left.iter().chain(right).cloned().collect::<Vec<_>>();
        // Common columns are listed in the order of the first operand. A RIGHT JOIN is treated as a LEFT JOIN
        // with its operands swapped.
        let (first, second) = if swap { (right, left) } else { (left, right) };
        let block = &self.blocks[level];
        let name = |column: &VisibleColumn| block.sources[column.source].column(column.column).0.to_owned();
        let names: Vec<String> = match constraint {
            None => return Ok((Vec::new(), both())),
            Some(JoinCondition::On(condition)) => {
                let mut on = Vec::new();
                self.blocks[level].visible = merged.then(both);
                let condition = self.expr(level, Clause::On, condition)?;
                self.blocks[level].visible = None;
                split_and(condition, &mut on);
                return Ok((on, both()));
            }
            Some(JoinCondition::Using(names)) => {
                let mut names = names.clone();
                names.sort_by_key(|l| first.iter().position(|column| same_name(&name(column), l)));
                names
            }
            Some(JoinCondition::Natural(_)) => {
                let is_listed = |column: &&VisibleColumn| !column.is_unlisted;
                let names = first.iter().filter(is_listed).map(name);
                names
                    .filter(|l| {
                        second
                            .iter()
                            .filter(is_listed)
                            .any(|column| same_name(&name(column), l))
                    })
                    .collect()
            }
        };
        let is_natural = matches!(constraint, Some(JoinCondition::Natural(_)));
        if let Some(JoinCondition::Natural(span)) = constraint {
            self.note_resolution(*span, || Resolution::NaturalJoin(names.clone()));
        }
        let find = |binder: &Self, columns: &[VisibleColumn], name: &str| -> Result<usize> {
            let block = &binder.blocks[level];
            let mut found = columns
                .iter()
                .enumerate()
                .filter(|(_, column)| !(is_natural && column.is_unlisted))
                .filter(|(_, column)| same_name(block.sources[column.source].column(column.column).0, name));
            match (found.next(), found.next()) {
                (Some((at, _)), None) => Ok(at),
                (None, _) => Err(Error::unknown_column(name, "from clause")),
                _ => Err(Error::ambiguous_column(name, "from clause")),
            }
        };
        let mut on = Vec::new();
        let mut common = Vec::new();
        let (mut gone_left, mut gone_right) = (Vec::new(), Vec::new());
        for name in &names {
            let (l, r) = (find(self, left, name)?, find(self, right, name)?);
            let block = &mut self.blocks[level];
            let l_expr = block.column_expr(left[l].source, left[l].column);
            let r_expr = block.column_expr(right[r].source, right[r].column);
            on.push(ilmenite_expr::comparison(CmpOp::Eq, l_expr, r_expr)?);
            // As in MySQL, `*` includes a column that USING names even if it is invisible.
            let shown = if swap { &right[r] } else { &left[l] };
            common.push(VisibleColumn::new(shown.source, shown.column));
            gone_left.push(l);
            gone_right.push(r);
        }
        if !names.is_empty() {
            *merged = true;
        }
        let rest = |columns: &[VisibleColumn], gone: &[usize]| {
            let kept = columns.iter().enumerate().filter(|(at, _)| !gone.contains(at));
            kept.map(|(_, column)| column.clone()).collect::<Vec<_>>()
        };
        let mut columns = common;
        if swap {
            columns.extend(rest(right, &gone_right));
            columns.extend(rest(left, &gone_left));
        } else {
            columns.extend(rest(left, &gone_left));
            columns.extend(rest(right, &gone_right));
        }
        Ok((on, columns))
    }

    fn table_ref(
        &mut self,
        level: usize,
        table: &TableRef,
        merged: &mut bool,
    ) -> Result<(FromTree, Vec<VisibleColumn>)> {
        match table {
            TableRef::Named(named) => {
                let (tree, visible) = self.named_source(level, named)?;
                let source = self.blocks[level].sources.last();
                // A view does not see columns that were added to its table after the view was created. If any
                // such columns are hidden, the block needs an explicit list of its visible columns.
                *merged |= source.is_some_and(|source| visible.len() < source.column_count());
                if !named.partitions.is_empty() {
                    let names = named.partitions.iter().map(String::as_str);
                    let source = self.blocks[level].sources.last_mut();
                    let source = source.ok_or_else(|| {
                        Error::bug("the table of a PARTITION clause is missing from the query block")
                    })?;
                    let table = source
                        .table()
                        .ok_or_else(Error::partition_clause_without_partitions)?;
                    source.hints.partitions = Some(named_partitions(&table.info, names)?);
                }
                Ok((tree, visible))
            }
            TableRef::Derived(table) => {
                let source = self.derived_table(level, table)?;
                self.add_source(level, source)
            }
            TableRef::Join(join) => with_stack(|| self.join(level, join, merged)),
            TableRef::JsonTable(table) => self.table_function(level, table),
        }
    }

    pub(super) fn add_source(
        &mut self,
        level: usize,
        source: Source,
    ) -> Result<(FromTree, Vec<VisibleColumn>)> {
        let block = &mut self.blocks[level];
        // A table inside a merged view may have the same alias as a table outside the view, so only the
        // view's own sources are checked for duplicates.
        let first = if self.views.is_empty() {
            0
        } else {
            block.first_operand
        };
        let sources = &mut block.sources;
        let same = |other: &Source| {
            other.read_for.is_none()
                && same_name(&other.alias, &source.alias)
                && match (&other.database, &source.database) {
                    (Some(a), Some(b)) => same_name(a, b),
                    // A derived table is in no database, so it can share its alias with a base table.
                    (a, b) => a == b || matches!(source.kind, SourceKind::NewRow { .. }),
                }
        };
        if sources[first..].iter().any(same) {
            return Err(Error::not_unique_table(&source.alias));
        }
        if sources.len() >= MAX_SOURCES {
            return Err(Error::not_supported_yet("more than 61 tables in a join"));
        }
        let at = sources.len();
        let visible = (0..source.column_count())
            .map(|column| VisibleColumn {
                source: at,
                column,
                is_unlisted: !source.is_listed(column),
            })
            .collect();
        sources.push(source);
        Ok((FromTree::Source(at), visible))
    }

    /// Binds a name in FROM that refers to a CTE, table, view or virtual table.
    fn named_source(&mut self, level: usize, named: &NamedTable) -> Result<(FromTree, Vec<VisibleColumn>)> {
        let (database, table) = (named.name.database.as_deref(), named.name.name.as_str());
        let shown = |own: &str| named.alias.as_deref().unwrap_or(own).to_owned();
        if database.is_none()
            && let Some(at) = self.ctes.iter().rposition(|cte| same_name(&cte.name, table))
        {
            if let Some(hint) = named.index_hints.iter().flat_map(|hint| &hint.indexes).next() {
                self.env.warn(Error::hint_ignored(hint));
            }
            let query = self.cte(at, level)?;
            let cte = &self.ctes[at];
            let source = derived_source(query, shown(&cte.name), &cte.columns)?;
            return self.add_source(level, source);
        }
        let env = self.env;
        let database = match database {
            Some(database) => database,
            None => &*self.default_database()?,
        };
        let readable = if self.blocks[level].is_write && self.views.is_empty() {
            PrivilegeExtent::Table
        } else {
            match env.extent(Privilege::Select, database, table) {
                // A write may read nothing from the table, which `merge` checks.
                Err(_) if self.blocks[level].is_write && self.is_invoker() => PrivilegeExtent::Columns,
                extent => extent?,
            }
        };
        self.named_table(
            level,
            (database, table),
            shown(table),
            &named.index_hints,
            readable,
        )
    }

    /// Returns the database for unqualified table names: the view's database inside a view, and the current
    /// database otherwise.
    pub(super) fn default_database(&self) -> Result<Arc<str>> {
        match self.views.last() {
            Some(view) => Ok(view.database.clone()),
            None => Ok(self.env.current_database()?.into()),
        }
    }

    /// Adds the table, virtual table or view with the given database and name to the block as a source.
    fn named_table(
        &mut self,
        level: usize,
        (database, table): (&str, &str),
        alias: String,
        hints: &[IndexHint],
        readable: PrivilegeExtent,
    ) -> Result<(FromTree, Vec<VisibleColumn>)> {
        if self.env.context.virtual_table(database, table).is_some() {
            // Column privileges are not checked for virtual tables, so require the privilege on the whole
            // table.
            self.env.check(Privilege::Select, database, table)?;
        } else {
            let found = self.env.context.table(database, table, !self.views.is_empty())?;
            if found.info.view.is_some() {
                if let Some(key) = hints.iter().flat_map(|hint| &hint.indexes).next() {
                    return Err(Error::key_does_not_exist(key, alias));
                }
                let (tree, mut visible) = self.view(level, found.clone(), alias, readable)?;
                self.hide_later_columns((database, table), &mut visible)?;
                return Ok((tree, visible));
            }
        }
        let source = self.table_source(database, table, alias, hints)?;
        let (tree, mut visible) = self.add_source(level, Source { readable, ..source })?;
        self.hide_later_columns((database, table), &mut visible)?;
        Ok((tree, visible))
    }

    /// Creates the source for a table or virtual table. The caller must check privileges.
    fn table_source(
        &mut self,
        database: &str,
        table: &str,
        alias: String,
        hints: &[IndexHint],
    ) -> Result<Source> {
        if let Some(found) = self.env.context.virtual_table(database, table) {
            return Ok(Source::new(
                alias,
                Some(database.to_owned()),
                found.columns().len(),
                SourceKind::Virtual { table: found },
            ));
        }
        let found: ResolvedTable = self
            .env
            .context
            .table(database, table, !self.views.is_empty())?
            .clone();
        let hints = self.index_hints(&found, hints)?;
        let width = found.info.public_columns().count();
        Ok(Source {
            hints,
            ..Source::new(alias, Some(database.to_owned()), width, SourceKind::Table(found))
        })
    }
}
