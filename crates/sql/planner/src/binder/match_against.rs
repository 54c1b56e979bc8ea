//! Binds `MATCH … AGAINST`. Each distinct search gets a slot in the rows of its table, which the table's scan
//! fills with the relevance. Every clause then reads that slot like a column.
//!
//! If the columns belong to a derived table, its query is replanned with the search as an additional, hidden
//! result column.

use ilmenite_catalog::IndexInfo;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{ColumnName, Expr, Op, SearchMode};
use ilmenite_plan::{FulltextSearch, Privilege, ResultColumn, Slot};
use ilmenite_types::Datum;

use super::derived_table::MAX_PLANNED_AGAIN;
use super::search::{BoundSearch, SearchRequest};
use super::{Binder, Clause, DerivedColumn, QueryBlock, SourceKind};
use crate::condition::same_expr;
use crate::select::clauses::BoundSelect;
use crate::select::is_one_select;
use crate::select::select_list::BoundSelectItem;

impl QueryBlock {
    /// Returns the searches that the scan of a base table must run.
    pub(crate) fn searches_of(&self, source: usize) -> Vec<FulltextSearch> {
        let own = self.searches.iter().filter(|search| search.source == source);
        own.filter_map(|search| {
            Some(FulltextSearch {
                index: search.index?,
                text: search.request.text.clone(),
                mode: search.request.mode,
                slot: search.slot,
            })
        })
        .collect()
    }

    pub(crate) fn is_searched(&self, source: usize) -> bool {
        self.searches.iter().any(|search| search.source == source)
    }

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
    pub(crate) fn relevance(
        &mut self,
        level: usize,
        names: &[ColumnName<'_>],
        text: Expr,
        mode: SearchMode,
    ) -> Result<Expr> {
        let columns = names.iter().map(|name| self.match_column(level, name));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        if !self.blocks[level].groups && self.changing != Some(level) {
            return Err(Error::not_supported_yet("MATCH on a row that is being inserted"));
        }
        self.search(level, &columns, text, mode)
    }

    /// Appends the searches that an outer query does on this derived table to its select list.
    pub(crate) fn select_searches(
        &mut self,
        level: usize,
        clauses: &mut BoundSelect,
        requests: Vec<SearchRequest>,
    ) -> Result<()> {
        for SearchRequest { columns, text, mode } in requests {
            if !clauses.one_by_one() {
                return Err(Error::match_on_derived_rows());
            }
            let block = &self.blocks[level];
            let columns = columns
                .iter()
                .map(|at| block.searched_column(&clauses.items[*at].expr));
            let columns = columns.collect::<Result<Vec<_>>>()?;
            let expr = self.search(level, &columns, text, mode)?;
            let column = ResultColumn::computed("", expr.field_type().clone());
            clauses.items.push(BoundSelectItem { expr, column });
        }
        Ok(())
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

    /// Returns the relevance of a search on `columns`, which are pairs of a source and a column position.
    fn search(
        &mut self,
        level: usize,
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
        let block = &self.blocks[level];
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
                let index = indexes.find(|index| self.can_search(index, &request.columns));
                let index = index.ok_or_else(Error::no_matching_fulltext_index)?.id;
                (Some(index), self.blocks[level].new_slot(source))
            }
            // A description needs only the type, and has no saved query to replan.
            SourceKind::Derived { .. } if self.env.mode.describing => {
                let ty = Expr::relevance(0, &name).field_type().clone();
                return Ok(Expr::constant(Datum::Null, ty));
            }
            SourceKind::Derived { .. } => (None, self.search_derived(level, source, &request)?),
            // The column is computed by a merged view.
            SourceKind::View { .. } => return Err(wrong_columns()),
            _ => return Err(Error::match_on_derived_rows()),
        };
        self.blocks[level].searches.push(BoundSearch {
            source,
            request,
            index,
            slot,
        });
        Ok(Expr::relevance(slot, &name))
    }

    fn can_search(&self, index: &IndexInfo, columns: &[usize]) -> bool {
        index.is_fulltext()
            && self.env.is_visible(index)
            && self.env.may_read(index)
            && index.columns.len() == columns.len()
            && index.columns.iter().all(|part| columns.contains(&part.offset))
    }

    /// Replans a derived table with a search, and returns the slot that receives its relevance.
    fn search_derived(&mut self, level: usize, source: usize, request: &SearchRequest) -> Result<Slot> {
        let taken = match &mut self.blocks[level].sources[source].kind {
            SourceKind::Derived { origin, .. } => origin.take_if(|origin| is_one_select(&origin.query)),
            _ => None,
        };
        let mut query = taken.ok_or_else(Error::match_on_derived_rows)?;
        if self.planned_again >= MAX_PLANNED_AGAIN {
            return Err(Error::not_supported_yet("this many searches on derived tables"));
        }
        // Merging would replace the derived table by its tables, and lose the additional column.
        query.joinable = None;
        query.searches.push(request.clone());
        let replanned = self.replan(&mut query, &[])?;
        let position = replanned.columns.len() - 1;
        let block = &mut self.blocks[level];
        if let SourceKind::Derived {
            plan,
            origin,
            columns,
        } = &mut block.sources[source].kind
        {
            columns.push(DerivedColumn::of(&replanned.columns[position], String::new()));
            (*plan, *origin) = (Some(Box::new(replanned)), Some(query));
        }
        Ok(block.slot(source, position))
    }
}

fn wrong_columns() -> Error {
    Error::wrong_arguments("MATCH")
}
