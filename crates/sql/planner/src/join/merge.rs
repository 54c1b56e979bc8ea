//! A query in FROM that is tables and conditions, and of which only columns are read, gives way to its tables: they take over its slots,
//! and are joined, looked up in and ordered like any other.

use ilmenite_expr::{Expr, Op};

use super::subquery::{MAX_SOURCES, Moving, source_of};
use crate::binder::{Block, SourceKind};
use crate::tree::FromTree;
use crate::{JoinKind, Slot};

impl Block {
    /// What the queries asked of their rows is added to `conditions`, or to the ON that decides whether there are any.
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
            // A table's column has one slot.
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
        let mut moving = Moving {
            first,
            owners: joinable.owners,
            outer: None,
        };
        // Before those around, which must not meet the rows that these leave out.
        let own = joinable
            .conditions
            .into_iter()
            .map(|condition| moving.expr(self, condition));
        conditions.splice(0..0, own);
        Some(moving.tree(self, joinable.tree))
    }
}
