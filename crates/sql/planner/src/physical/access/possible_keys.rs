//! Finds the `possible_keys` of MySQL's EXPLAIN. They do not depend on the join order, so they come from all
//! predicates of the block, and not only from those that access path selection saw.

use std::cell::OnceCell;

use ilmenite_expr::{Expr, Op};
use ilmenite_plan::{JoinKind, ResolvedTable, ScanNotes};

use super::key::AccessKey;
use super::{AccessPathSelector, AccessRequest};
use crate::condition::branches_of;
use crate::logical::join_tree::{FromTree, mask};
use crate::physical::Planner;

impl Planner<'_> {
    pub(crate) fn record_predicates(&mut self, tree: &FromTree, conditions: &[Expr]) {
        self.predicates
            .extend(conditions.iter().map(|condition| (condition.clone(), u64::MAX)));
        if let FromTree::Join {
            kind,
            left,
            right,
            on,
            ..
        } = tree
        {
            let restricted = match kind {
                JoinKind::Inner | JoinKind::Semi => mask(tree),
                JoinKind::Left | JoinKind::Anti => mask(right),
            };
            self.predicates
                .extend(on.iter().map(|condition| (condition.clone(), restricted)));
            self.record_predicates(left, &[]);
            self.record_predicates(right, &[]);
        }
    }

    #[cold]
    pub(super) fn scan_notes(&self, source: usize, table: &ResolvedTable) -> Box<ScanNotes> {
        let own = self
            .predicates
            .iter()
            .filter(|(_, restricted)| restricted >> source & 1 == 1);
        let conditions = Vec::from_iter(own.map(|(condition, _)| condition.clone()));
        let access = AccessPathSelector {
            planner: self,
            request: &AccessRequest {
                available: !(1 << source),
                ..AccessRequest::alone(source, &conditions)
            },
            block: &self.block,
            source: &self.block.sources[source],
            table,
            estimate: None,
            rows_left: OnceCell::new(),
            partitions: None,
        };
        // An index merge could use a key for one branch of an OR.
        let ors = conditions
            .iter()
            .filter(|condition| matches!(condition.op, Op::Or));
        let all = Vec::from_iter(
            ors.flat_map(branches_of)
                .flatten()
                .chain(conditions.iter().cloned()),
        );
        let mut keys = access.keys();
        keys.retain(|key| !access.bounded(key, &all, false).bounds.is_empty());
        keys.sort_by_key(|key| key.index.map(|index| (!index.primary, !index.unique)));
        let name = |key: &AccessKey<'_>| match key.index {
            Some(index) if !index.primary => index.name.original.clone(),
            _ => "PRIMARY".into(),
        };
        Box::new(ScanNotes {
            possible_keys: keys.iter().map(name).collect(),
            provides_order: false,
        })
    }
}
