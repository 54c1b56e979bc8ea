//! Derived table merging (view merging). A derived table that has only tables and predicates, and from which
//! only plain columns are read, is replaced by its tables. They take over its slots, and then take part in
//! join reordering and index selection like any other table.

use ilmenite_expr::{Expr, Op};
use ilmenite_plan::{JoinKind, Slot};

use super::subquery_unnesting::{MAX_SOURCES, SlotRemapper, source_of};
use crate::binder::join_tree::FromTree;
use crate::binder::{QueryBlock, SourceKind};

impl QueryBlock {
    /// Merges the eligible derived tables in `tree`. Their predicates are added to `conditions`, or to the ON
    /// clause if the derived table is on the right side of an outer join.
    pub(crate) fn merge_derived(&mut self, tree: &mut FromTree, conditions: &mut Vec<Expr>) {
        match tree {
            FromTree::Source(source) => {
                if let Some(tables) = self.tables_of(*source, conditions) {
                    *tree = tables;
                }
            }
            FromTree::Join {
                kind,
                left,
                right,
                on,
                ..
            } => {
                self.merge_derived(left, conditions);
                self.merge_derived(right, if *kind == JoinKind::Inner { conditions } else { on });
            }
        }
    }

    fn tables_of(&mut self, derived: usize, conditions: &mut Vec<Expr>) -> Option<FromTree> {
        let SourceKind::Derived { origin, .. } = &mut self.sources[derived].kind else {
            return None;
        };
        let joinable = origin.as_mut()?.joinable.take()?;
        let first = self.sources.len();
        let mut read: Vec<((usize, usize), Slot)> = Vec::new();
        for (column, slot) in self.used_columns(derived) {
            let Op::Column { slot: inner, .. } = joinable.selected.get(column)?.op else {
                return None;
            };
            // A table column can have only one slot, so merging is impossible if two columns that are read
            // map to the same table column.
            if read.iter().any(|(known, _)| *known == joinable.owners[inner]) {
                return None;
            }
            read.push((joinable.owners[inner], slot));
        }
        if first + joinable.tables.len() > MAX_SOURCES {
            return None;
        }
        self.sources.extend(joinable.tables.iter().map(source_of));
        for source in first..self.sources.len() {
            self.optional |= (self.optional >> derived & 1) << source;
        }
        for ((source, column), slot) in read {
            self.sources[first + source].slots[column] = Some(slot);
            self.owners[slot] = first + source;
        }
        self.sources[derived].slots.clear();
        self.sources[derived].kind = SourceKind::View { columns: Vec::new() };
        let mut moving = SlotRemapper {
            first,
            owners: joinable.owners,
            outer: None,
        };
        // Put the derived table's predicates first, because the outer predicates must not be evaluated on
        // rows that the derived table excludes.
        let own = joinable
            .conditions
            .into_iter()
            .map(|condition| moving.expr(self, condition));
        conditions.splice(0..0, own);
        Some(moving.tree(self, joinable.tree))
    }
}
