//! Optimizer hints for join methods, join order and index selection. They are written in a comment after
//! SELECT, UPDATE or DELETE.

use ilmenite_catalog::SchemaState;
use ilmenite_error::{Error, Result};
use ilmenite_parser::sql::{IndexHint, IndexHintKind, IndexHintScope};
use ilmenite_parser::{Hint, hints};
use ilmenite_plan::ResolvedTable;

use super::Binder;
use crate::logical::hints::{IndexHints, JoinHints};
use crate::logical::source::same_name;
use crate::optimizer_switch::Optimization;

impl Binder<'_> {
    /// Applies the optimizer hints of a block whose tables have been bound. Returns whether the tables must
    /// be joined in the order written.
    pub(super) fn take_hints(&mut self, level: usize, comments: &[String]) -> bool {
        let all_unless = |optimization| if self.env.may(optimization) { 0 } else { u64::MAX };
        let (by_index, by_hash) = (
            all_unless(Optimization::HashJoin),
            all_unless(Optimization::IndexJoin),
        );
        self.blocks[level].hints = JoinHints {
            by_index: by_index & !by_hash,
            by_hash,
            by_merge: by_index & by_hash,
            are_given: !comments.is_empty(),
            ..JoinHints::default()
        };
        let mut as_written = false;
        for comment in comments {
            for hint in hints(comment).flatten().filter(Hint::is_planned) {
                as_written |= self.take_hint(level, hint);
            }
        }
        as_written
    }

    fn take_hint(&mut self, level: usize, hint: Hint<'_>) -> bool {
        let name = hint.name.to_ascii_uppercase();
        if matches!(&name[..], "STRAIGHT_JOIN" | "JOIN_FIXED_ORDER") {
            return true;
        }
        let is_of_all = hint.names().next().is_none();
        match &name[..] {
            "NO_MERGE_JOIN" if is_of_all => self.blocks[level].hints.not_by_merge = u64::MAX,
            "NO_INDEX_MERGE" if is_of_all => self.blocks[level].hints.by_one_key = u64::MAX,
            "NO_SEMIJOIN" if is_of_all => self.blocks[level].hints.no_semi_join = true,
            // The arguments name MySQL's semi-join strategies, which Ilmenite does not use.
            "NO_SEMIJOIN" => self.warn_of(&hint),
            _ if name.contains("INDEX") && !name.ends_with("JOIN") => {
                self.take_index_hint(level, &name, hint)
            }
            _ => self.take_join_hint(level, &name, hint),
        }
        false
    }

    /// Applies a join method or join order hint, such as `HASH_JOIN(table, …)`.
    fn take_join_hint(&mut self, level: usize, name: &str, hint: Hint<'_>) {
        let mut sources = Vec::new();
        for table in hint.names() {
            match self.source_called(level, table) {
                Some(source) => sources.push(1 << source),
                None => self.warn_of(&hint),
            }
        }
        let all = sources.iter().fold(0, |all, source| all | source);
        let hints = &mut self.blocks[level].hints;
        match name {
            "INL_JOIN" | "NO_HASH_JOIN" => hints.by_index |= all,
            "HASH_JOIN" | "NO_INDEX_JOIN" => hints.by_hash |= all,
            "MERGE_JOIN" => (hints.by_hash, hints.by_merge) = (hints.by_hash | all, hints.by_merge | all),
            "NO_MERGE_JOIN" => hints.not_by_merge |= all,
            _ => hints.first = sources,
        }
    }

    /// Applies an index hint, such as `USE_INDEX(table, index, …)`.
    fn take_index_hint(&mut self, level: usize, name: &str, hint: Hint<'_>) {
        let mut names = hint.names();
        let source = names.next().and_then(|table| self.source_called(level, table));
        let Some((source, table)) = source.and_then(|at| Some((at, self.blocks[level].sources[at].table()?)))
        else {
            return self.warn_of(&hint);
        };
        let mut indexes: Vec<String> = names.map(str::to_lowercase).collect();
        if !indexes.iter().all(|index| self.has_visible_index(table, index)) {
            return self.warn_of(&hint);
        }
        if name == "NO_INDEX" && indexes.is_empty() {
            indexes.extend(table.info.indexes.iter().map(|index| index.name.lower.clone()));
            indexes.push("primary".into());
        }
        if name == "NO_INDEX_MERGE" {
            // Index merge can be disabled only for a whole table, not for individual indexes.
            match indexes.is_empty() {
                true => self.blocks[level].hints.by_one_key |= 1 << source,
                false => self.warn_of(&hint),
            }
            return;
        }
        let hints = &mut self.blocks[level].sources[source].hints;
        hints.merges |= name.ends_with("MERGE");
        match name {
            "USE_INDEX_MERGE" | "INDEX_MERGE" if indexes.is_empty() => {}
            "IGNORE_INDEX" | "NO_INDEX" => hints.ignore.extend(indexes),
            _ => hints.only.get_or_insert_default().extend(indexes),
        }
    }

    /// Resolves the USE INDEX, FORCE INDEX and IGNORE INDEX clauses that follow a table name.
    pub(super) fn index_hints(&self, table: &ResolvedTable, hints: &[IndexHint]) -> Result<IndexHints> {
        let mut result = IndexHints::default();
        for hint in hints {
            let mut names = Vec::with_capacity(hint.indexes.len());
            for name in &hint.indexes {
                let lower = name.to_lowercase();
                if !self.has_visible_index(table, &lower) {
                    let missing = Error::key_does_not_exist(name, &table.info.name);
                    // A stored view keeps running. Its hint does not make the invisible index usable.
                    match table.info.index(&lower).map(|index| index.state) {
                        Some(SchemaState::Public) if !self.views.is_empty() => self.env.warn(missing),
                        _ => return Err(missing),
                    }
                }
                names.push(lower);
            }
            // Ignore a FOR ORDER BY or FOR GROUP BY hint, because it does not restrict the indexes used to find
            // rows.
            if matches!(
                hint.scope,
                Some(IndexHintScope::OrderBy | IndexHintScope::GroupBy)
            ) {
                continue;
            }
            match hint.kind {
                IndexHintKind::Ignore => result.ignore.extend(names),
                IndexHintKind::Use | IndexHintKind::Force => {
                    result.only.get_or_insert_default().extend(names);
                }
            }
        }
        Ok(result)
    }

    fn has_visible_index(&self, table: &ResolvedTable, lowercase_name: &str) -> bool {
        (lowercase_name == "primary" && table.info.has_clustered_key())
            || table
                .info
                .index(lowercase_name)
                .is_some_and(|index| self.env.is_visible(index))
    }

    fn source_called(&self, level: usize, table: &str) -> Option<usize> {
        let sources = &self.blocks[level].sources;
        sources.iter().position(|source| same_name(&source.alias, table))
    }

    fn warn_of(&self, hint: &Hint<'_>) {
        let hint = format!("{}({})", hint.name, hint.arguments);
        self.env.warn(Error::hint_ignored(&hint));
    }
}
