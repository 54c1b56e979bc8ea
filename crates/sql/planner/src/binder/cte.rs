//! Binds WITH clauses and the references to their CTEs.

use std::collections::BTreeMap;
use std::mem::replace;
use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_parser::sql::{self, Query, Walk, walk_relations};
use ilmenite_plan::ResultColumn;

use super::Binder;
use super::derived_table::SharedReference;
use super::recursive_cte::refers_to;
use crate::logical::SharedKind;
use crate::logical::query::{LogicalBody, LogicalQuery};
use crate::logical::source::same_name;

/// A CTE that is in scope. Its query is not bound until the CTE is first referenced.
#[derive(Clone)]
pub(super) struct CteDef {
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
    pub working: Option<(usize, Arc<[ResultColumn]>)>,
    /// The bound query, after the first of several references.
    pub bound: Option<SharedReference>,
}

impl Binder<'_> {
    /// Brings the CTEs of a WITH clause into scope. Returns the number of CTEs that were in scope before.
    pub(super) fn with(
        &mut self,
        whole: &dyn Walk,
        with: &sql::With,
        parent: Option<usize>,
    ) -> Result<usize> {
        let before = self.ctes.len();
        let named = names_in(whole);
        for cte in &with.ctes {
            let name = &cte.name;
            let mut others = self.ctes[before..].iter();
            if others.any(|known| same_name(&known.name, name)) {
                return Err(Error::not_unique_table(name));
            }
            let visible = self.ctes.len();
            let times = named.get(&name.to_lowercase());
            self.ctes.push(CteDef {
                name: name.clone(),
                columns: cte.columns.clone(),
                query: Arc::clone(&cte.query),
                visible,
                parent,
                shared: times.is_some_and(|times| *times > 1),
                recursive: with.recursive && refers_to(&*cte.query, name),
                working: None,
                bound: None,
            });
        }
        Ok(before)
    }

    /// Binds a reference from block `level` to the CTE at index `at` in `ctes`.
    pub(super) fn cte(&mut self, at: usize, level: usize) -> Result<LogicalQuery> {
        let cte = self.ctes[at].clone();
        if let Some((id, columns)) = cte.working {
            return Ok(LogicalQuery::of(LogicalBody::Working(id), columns));
        }
        if let Some(bound) = cte.bound {
            return Ok(bound.query());
        }
        // The query may read the outer row of the subquery that defines it, but no block in between.
        let defined = cte.parent.filter(|parent| self.blocks[*parent].carrier);
        let around = self.around(level).filter(|_| defined.is_some());
        let between = defined.map_or(0..0, |parent| parent + 1..self.blocks.len());
        let was_hidden = Vec::from_iter(
            self.blocks[between.clone()]
                .iter_mut()
                .map(|block| replace(&mut block.is_hidden, true)),
        );
        let calls_before = self.volatile_calls;
        // A CTE can reference only the CTEs that are defined before it.
        let later = self.ctes.split_off(cte.visible);
        let mut query = if cte.recursive {
            self.recursive(&cte, around)?
        } else {
            self.query_in_from(&cte.query, around)?
        };
        self.ctes.extend(later);
        for (block, was_hidden) in self.blocks[between].iter_mut().zip(was_hidden) {
            block.is_hidden = was_hidden;
        }
        // The rows of a correlated CTE differ between outer rows, so each reference computes its own.
        if around.is_some() && !query.outer_references().is_empty() {
            return match self.env.may_copy(query.bytes()) {
                true => Ok(query),
                false => Err(Error::too_deeply_nested()),
            };
        }
        let kind = match (cte.recursive, cte.shared) {
            (true, _) => SharedKind::Materialized,
            (_, true) => SharedKind::Cte,
            _ => return Ok(self.sampled_once(query, calls_before)),
        };
        // A materialized CTE returns the same rows on every read, so it does not make its reader volatile.
        self.volatile_calls = calls_before;
        let bound = self.share(cte.name, kind, query);
        Ok(self.ctes[at].bound.insert(bound).query())
    }
}

/// Counts how often each lowercase name is used as an unqualified table name. Names that are shadowed in an
/// inner query are counted too. This is harmless, because materializing a CTE unnecessarily does not change
/// the result.
fn names_in(whole: &dyn Walk) -> BTreeMap<String, usize> {
    let mut names = BTreeMap::new();
    walk_relations(whole, &mut |relation| {
        if relation.name.database.is_none() {
            *names.entry(relation.name.name.to_lowercase()).or_default() += 1;
        }
    });
    names
}
