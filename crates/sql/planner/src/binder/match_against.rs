//! Binds `MATCH … AGAINST`. Each distinct search gets a slot in the rows of its table, which the table's scan
//! fills with the relevance. Every clause then reads that slot like a column.
//!
//! If the columns belong to a derived table, its query gets the search as an additional, hidden
//! result column.

use ilmenite_catalog::IndexInfo;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{ColumnName, Expr, Op, SearchMode};
use ilmenite_plan::{Privilege, Slot};

use super::{Binder, Clause};
use crate::condition::same_expr;
use crate::context::PlanEnv;
use crate::logical::block::QueryBlock;
use crate::logical::query::LogicalBody;
use crate::logical::search::{BoundSearch, SearchRequest};
use crate::logical::source::SourceKind;
use crate::logical::traversal::with_stack;
use crate::logical::{SharedQuery, resolve_shared};

impl QueryBlock {
    /// Returns the source and column that `expr` reads, or error 1210 if it is not a plain column.
    fn searched_column(&self, expr: &Expr) -> Result<(usize, usize)> {
        match expr.op {
            Op::Column { slot, .. } => self.owner(slot).ok_or_else(wrong_columns),
            _ => Err(wrong_columns()),
        }
    }

    /// Formats a search for EXPLAIN and error messages.
    fn search_name(&self, source: usize, request: &SearchRequest) -> String {
        let source = &self.sources[source];
        let name = |column: &usize| format!("{}.{}", source.alias, source.column(*column).0);
        let columns: Vec<String> = request.columns.iter().map(name).collect();
        let modifier = match request.mode {
            SearchMode::Natural => "",
            SearchMode::Boolean => " in boolean mode",
            SearchMode::Expansion => " with query expansion",
        };
        format!("match({}) against({}{modifier})", columns.join(","), request.text)
    }
}

impl Binder<'_> {
    /// Binds `MATCH (names) AGAINST (text)` in block `level`.
    pub(super) fn relevance(
        &mut self,
        level: usize,
        names: &[ColumnName<'_>],
        text: Expr,
        mode: SearchMode,
    ) -> Result<Expr> {
        let columns = names.iter().map(|name| self.match_column(level, name));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        if !self.blocks[level].groups && !self.blocks[level].is_write {
            return Err(Error::not_supported_yet("MATCH on a row that is being inserted"));
        }
        add_search(
            self.env,
            &self.shared,
            &mut self.blocks[level],
            &columns,
            text,
            mode,
        )
    }

    /// Resolves a column of MATCH. A table's column gets no slot, because the search does not read it.
    fn match_column(&mut self, level: usize, name: &ColumnName<'_>) -> Result<(usize, usize)> {
        let clause = self.blocks[level].clause;
        let found = match clause {
            Clause::Having => None,
            _ => self.find_in_block(level, name, clause)?,
        };
        let Some((source, column)) = found else {
            let expr = self.named(level, name, false)?;
            return self.blocks[level].searched_column(&expr);
        };
        let block = &self.blocks[level];
        if let Some(table) = block.sources[source].named_table() {
            self.env.check_columns(Privilege::Select, table, [column])?;
        }
        Ok(block.behind(source, column))
    }
}

fn wrong_columns() -> Error {
    Error::wrong_arguments("MATCH")
}

/// Returns the relevance of a search on `columns`, which are pairs of a source and a column position.
fn add_search(
    env: &PlanEnv<'_>,
    shared: &[SharedQuery],
    block: &mut QueryBlock,
    columns: &[(usize, usize)],
    text: Expr,
    mode: SearchMode,
) -> Result<Expr> {
    let (source, _) = *columns.first().ok_or_else(wrong_columns)?;
    if columns.iter().any(|(other, _)| *other != source) {
        return Err(wrong_columns());
    }
    let mut columns: Vec<usize> = columns.iter().map(|(_, column)| *column).collect();
    columns.sort_unstable();
    columns.dedup();
    let request = SearchRequest { columns, text, mode };

    let name = block.search_name(source, &request);
    let is_same = |known: &&BoundSearch| {
        let other = &known.request;
        (known.source, &other.columns, other.mode) == (source, &request.columns, mode)
            && same_expr(&other.text, &request.text)
    };
    if let Some(known) = block.searches.iter().find(is_same) {
        return Ok(Expr::relevance(known.slot, &name));
    }
    let (index, slot) = match &block.sources[source].kind {
        SourceKind::Table(table) => {
            let mut indexes = table.info.indexes.iter();
            let index = indexes.find(|index| can_search(env, index, &request.columns));
            let index = index.ok_or_else(Error::no_matching_fulltext_index)?.id;
            (Some(index), block.new_slot(source))
        }
        SourceKind::Derived { .. } => (None, search_derived(env, shared, block, source, &request)?),
        // The column is computed by a merged view.
        SourceKind::View { .. } => return Err(wrong_columns()),
        _ => return Err(Error::match_on_derived_rows()),
    };
    block.searches.push(BoundSearch {
        source,
        request,
        index,
        slot,
    });
    Ok(Expr::relevance(slot, &name))
}

fn can_search(env: &PlanEnv<'_>, index: &IndexInfo, columns: &[usize]) -> bool {
    index.is_fulltext()
        && env.is_visible(index)
        && env.may_read(index)
        && index.columns.len() == columns.len()
        && index.columns.iter().all(|part| columns.contains(&part.offset))
}

/// Adds a search to the query of a derived table, and returns the slot that receives its relevance.
fn search_derived(
    env: &PlanEnv<'_>,
    shared: &[SharedQuery],
    block: &mut QueryBlock,
    source: usize,
    request: &SearchRequest,
) -> Result<Slot> {
    let query = block.sources[source]
        .query_mut()
        .ok_or_else(Error::match_on_derived_rows)?;
    if matches!(query.body, LogicalBody::Shared(_)) {
        *query = resolve_shared(shared, query).copy();
    }
    let is_repeatable = query.may_skip_rows();
    let select = query
        .unlimited_select()
        .filter(|select| is_repeatable && select.one_by_one())
        .ok_or_else(Error::match_on_derived_rows)?;
    let columns = request
        .columns
        .iter()
        .map(|at| query.block.searched_column(&select.items[*at]));
    let columns = columns.collect::<Result<Vec<_>>>()?;
    let relevance = with_stack(|| {
        add_search(
            env,
            shared,
            &mut query.block,
            &columns,
            request.text.clone(),
            request.mode,
        )
    })?;
    let column = block.expose(source, &relevance)?;
    Ok(block.slot(source, column))
}
