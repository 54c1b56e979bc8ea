//! The three-way merge of a table's definitions before a job, after it, and now.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use ilmenite_catalog::{ColumnId, ColumnInfo, IndexId, Name, SchemaView, TableInfo};
use ilmenite_error::{Error, code};
use ilmenite_types::FieldFlags;

use super::plan::{UndoPlan, cannot_undo_error};
use super::record::ReversibleChange;
use super::snapshot::{Definition, Objects, TableChange, TableSnapshot};
use crate::error::{DdlError, Result};
use crate::schema::MAX_NAME_CHARS;
use crate::statement::undo::{ColumnRule, RestoredIdentities, RestoredObject, UndoTarget};
use crate::statement::{AlterAction, DdlStatement, ExpiryChange, JobWarning, TableName};

/// The three versions of an object or attribute.
#[derive(Clone, Copy)]
pub(super) struct Versions<T> {
    pub before: T,
    pub after: T,
    pub now: T,
}

impl<T> Versions<T> {
    pub(super) fn map<U>(self, part: impl Fn(T) -> U) -> Versions<U> {
        Versions {
            before: part(self.before),
            after: part(self.after),
            now: part(self.now),
        }
    }
}

impl<T: PartialEq> Versions<T> {
    /// Returns the value after the undo, or `None` if both the job and a later change have changed it.
    pub(super) fn merged(self) -> Option<T> {
        match self.before == self.after {
            true => Some(self.now),
            false => (self.now == self.after || self.now == self.before).then_some(self.before),
        }
    }
}

/// An object that the table has after the undo.
pub(super) struct MergedObject<T> {
    pub lineage: i64,
    pub definition: T,
    /// Whether the job dropped the object.
    pub is_restored: bool,
}

/// The state of the planning of one undo.
pub(super) struct Merge<'a> {
    pub view: &'a SchemaView,
    pub target: &'a UndoTarget,
    pub name: TableName,
    pub table: &'a TableInfo,
    pub snapshots: Versions<&'a TableSnapshot>,
    /// The columns' names after the undo, by lineage.
    pub column_names: BTreeMap<ColumnId, Name>,
    pub columns: Vec<MergedObject<ColumnInfo>>,
    pub actions: Vec<AlterAction>,
    pub identities: RestoredIdentities,
    warnings: Vec<JobWarning>,
    /// The kind of the first object that the job added or changed and that no longer exists.
    missing_kind: Option<&'static str>,
}

/// Plans the ALTER TABLE that reverts `change` and `layout`, the job's changes to the partitions and the
/// order of the rows. `rename` is the clause that restores the table's name.
pub(super) fn plan(
    view: &SchemaView,
    target: &UndoTarget,
    (name, table): (TableName, &TableInfo),
    (change, layout): (&TableChange, &[ReversibleChange]),
    rename: Option<AlterAction>,
) -> Result<UndoPlan> {
    let mut merge = Merge {
        view,
        target,
        name,
        table,
        snapshots: Versions {
            before: &change.before,
            after: &change.after,
            now: &TableSnapshot::new(view, table),
        },
        column_names: BTreeMap::new(),
        columns: Vec::new(),
        actions: Vec::from_iter(rename),
        identities: RestoredIdentities {
            column_order: table.lineage.column_order.clone(),
            ..RestoredIdentities::default()
        },
        warnings: Vec::new(),
        missing_kind: None,
    };
    merge.revert_columns(&change.moved)?;
    merge.revert_checks()?;
    merge.revert_foreign_keys()?;
    merge.revert_options(change.next_auto_id)?;
    merge.revert_expiry()?;
    if let Some(ReversibleChange::Partitioning(partitioning)) = layout.first() {
        let clause = partitioning.clause(table, target.job, &merge.column_names)?;
        merge.actions.push(clause);
    }
    // The other clauses determine whether a retained index can be used, so the indexes come last.
    merge.revert_indexes()?;
    if let Some(kind) = merge.missing_kind.filter(|_| merge.actions.is_empty()) {
        return Err(merge.cannot_undo_error(format!("its {kind} no longer exists")));
    }
    if layout.contains(&ReversibleChange::RowOrder) {
        if merge.actions.is_empty() {
            return Err(merge.cannot_undo_error("the order of the rows before ORDER BY is not recorded"));
        }
        merge.warn("The undo does not restore the order of the rows before ORDER BY".into());
    }
    Ok(UndoPlan {
        statement: DdlStatement::AlterTable {
            table: merge.name,
            actions: merge.actions,
        },
        warnings: merge.warnings,
        identities: merge.identities,
    })
}

/// Returns the position in `list` after the last of `predecessors` that the list has, or 0 if it has none.
pub(super) fn position_after<T, P>(
    list: &[T],
    predecessors: &[P],
    is_same: impl Fn(&T, &P) -> bool,
) -> usize {
    let position = |earlier| list.iter().position(|item| is_same(item, earlier));
    predecessors
        .iter()
        .rev()
        .find_map(position)
        .map_or(0, |at| at + 1)
}

impl Merge<'_> {
    pub(super) fn cannot_undo_error(&self, reason: impl Into<String>) -> DdlError {
        cannot_undo_error(self.target.job, reason)
    }

    pub(super) fn warn(&mut self, message: String) {
        let code = code::constraint_not_restored;
        self.warnings.push(JobWarning { code, message });
    }

    /// Returns the merged value of the attribute `what` of the object `name`.
    pub(super) fn merge_attribute<T: PartialEq>(
        &self,
        what: &str,
        name: &Name,
        values: Versions<T>,
    ) -> Result<T> {
        values.merged().ok_or_else(|| self.conflict(what, name))
    }

    pub(super) fn conflict(&self, what: &str, name: &Name) -> DdlError {
        self.cannot_undo_error(format!(
            "the {what} of '{name}' has been changed since the job ran"
        ))
    }

    /// Returns the objects of one kind after the undo, in order. `revert` merges an object that the job
    /// changed. The objects `moved` return to their old positions.
    pub(super) fn merge_objects<T: Definition>(
        &mut self,
        versions: Versions<&Objects<T>>,
        moved: &[i64],
        revert: impl Fn(&mut Self, Versions<&T>) -> Result<T>,
    ) -> Result<Vec<MergedObject<T>>> {
        let Versions { before, after, now } =
            versions.map(|objects| objects.with_column_names(&self.column_names));
        let mut merged = Vec::new();
        for object in &now.list {
            let (lineage, now) = (object.lineage, &object.definition);
            let definition = match (before.get(lineage), after.get(lineage)) {
                (None, Some(_)) => continue,
                (Some(before), Some(after)) => revert(self, Versions { before, after, now })?,
                (_, None) => now.clone(),
            };
            if let Some(column) = definition.missing_column() {
                return Err(self.cannot_undo_error(format!(
                    "{} '{}' uses column '{column}', which would not exist after the undo",
                    T::KIND,
                    now.name()
                )));
            }
            merged.push(MergedObject {
                lineage,
                definition,
                is_restored: false,
            });
        }
        for object in after
            .list
            .iter()
            .filter(|object| now.get(object.lineage).is_none())
        {
            if before.get(object.lineage) != Some(&object.definition) {
                self.missing_kind.get_or_insert(T::KIND);
                let name = object.definition.name();
                self.warn(format!(
                    "The undo leaves out {} '{name}', which has been dropped since the job ran",
                    T::KIND
                ));
            }
        }
        for (at, &lineage) in before.order.iter().enumerate() {
            let present = merged.iter().position(|object| object.lineage == lineage);
            let object = match (present, before.get(lineage)) {
                (Some(present), _) if moved.contains(&lineage) => merged.remove(present),
                (None, Some(dropped)) if after.get(lineage).is_none() => MergedObject {
                    lineage,
                    definition: dropped.clone(),
                    is_restored: true,
                },
                _ => continue,
            };
            let to = position_after(&merged, &before.order[..at], |object, id| object.lineage == *id);
            merged.insert(to, object);
        }
        Ok(merged)
    }

    /// Moves each restored column among the `items` of the table or of `index` behind the columns that preceded
    /// it, were dropped before it and have returned. `old_order` is the order before the job.
    pub(super) fn order_restored<T>(
        &mut self,
        index: Option<IndexId>,
        old_order: &[ColumnId],
        items: &mut [T],
        lineage_of: impl Fn(&T) -> Option<ColumnId>,
    ) {
        let (pairs, existing) = (
            &mut self.identities.column_order,
            &self.snapshots.now.columns.order,
        );
        for at in (0..items.len()).rev() {
            let Some(restored) = lineage_of(&items[at]).filter(|id| !existing.contains(id)) else {
                continue;
            };
            let next = items[at + 1..].iter().map_while(&lineage_of);
            let passed = next
                .take_while(|id| pairs.contains(&(index, *id, restored)))
                .count();
            items[at..=at + passed].rotate_left(1);
            pairs.retain(|(owner, _, second)| (*owner, *second) != (index, restored));
            let followers = old_order.iter().skip_while(|id| **id != restored);
            let dropped = followers.filter(|id| !self.column_names.contains_key(id));
            pairs.extend(dropped.map(|id| (index, restored, *id)));
        }
    }

    /// Returns whether the object uses a column that the undo restores. Such an object yields to later
    /// changes, because it must not make the column's values unrecoverable.
    pub(super) fn uses_restored_column(&self, object: &impl Definition) -> bool {
        let is_restored = |name: &String| {
            let (name, mut columns) = (name.to_lowercase(), self.columns.iter());
            columns.any(|column| column.is_restored && column.definition.name.lower == name)
        };
        object.columns_used().iter().any(is_restored)
    }

    /// Reports that a dropped object cannot return: as a warning if it uses a restored column, and as an
    /// error otherwise.
    pub(super) fn skip_restore<T: Definition>(&mut self, object: &T, reason: impl Display) -> Result<()> {
        if !self.uses_restored_column(object) {
            return Err(self.cannot_undo_error(format!(
                "{} '{}' cannot be restored: {reason}",
                T::KIND,
                object.name()
            )));
        }
        self.warnings
            .push(JobWarning::from_error(&Error::constraint_not_restored(
                object.name(),
                reason,
            )));
        Ok(())
    }

    /// Returns whether a dropped object that enforces `rule` can return.
    pub(super) fn can_restore(
        &mut self,
        object: &impl Definition,
        id: RestoredObject,
        rule: Option<ColumnRule>,
    ) -> Result<bool> {
        let target = self.target;
        let violation = target
            .omission_reason_of(id)
            .or_else(|| target.omission_reason(rule?));
        match (object.missing_column(), violation) {
            (Some(column), _) => self.skip_restore(object, format!("column '{column}' no longer exists"))?,
            (_, Some(error)) if self.uses_restored_column(object) => self.skip_restore(object, error)?,
            _ => return Ok(true),
        }
        Ok(false)
    }

    /// Returns the name under which the dropped object `objects[at]` returns. `is_taken` tests for names
    /// that are in use outside the table.
    pub(super) fn restored_name<T: Definition>(
        &mut self,
        objects: &[MergedObject<T>],
        at: usize,
        is_taken: impl Fn(&Name) -> bool,
    ) -> Name {
        let is_free = |name: &Name| {
            let mut others = objects[..at].iter().chain(&objects[at + 1..]);
            !is_taken(name) && others.all(|other| other.definition.name().lower != name.lower)
        };
        let old = objects[at].definition.name();
        if is_free(&old) || !self.uses_restored_column(&objects[at].definition) {
            return old;
        }
        let mut candidates = (2..u32::MAX).map(|number| {
            let suffix = format!("_{number}");
            let stem: String = old.original.chars().take(MAX_NAME_CHARS - suffix.len()).collect();
            Name::new(stem + &suffix)
        });
        let new = candidates.find(is_free).unwrap_or_else(|| old.clone());
        self.warn(format!(
            "The undo restores {} '{old}' as '{new}', because its name has been reused",
            T::KIND
        ));
        new
    }

    fn revert_expiry(&mut self) -> Result<()> {
        let now = self.snapshots.now;
        let merged = self.merge_attribute("TTL", &now.name, self.snapshots.map(|table| &table.expiry))?;
        if *merged == now.expiry {
            return Ok(());
        }
        let Some(expiry) = merged else {
            self.actions.push(AlterAction::RemoveExpiry);
            return Ok(());
        };
        let (column, lifetime) = expiry.lifetime;
        let Some(column) = self.column_names.get(&column).cloned() else {
            return Err(self.cannot_undo_error("the column of the earlier TTL no longer exists"));
        };
        self.actions.push(AlterAction::SetExpiry(ExpiryChange {
            lifetime: Some((column, lifetime)),
            is_enabled: Some(expiry.is_enabled),
            job_interval: Some(expiry.job_interval.clone()),
        }));
        Ok(())
    }

    fn revert_options(&mut self, next_auto_id: u64) -> Result<()> {
        let (snapshots, now) = (self.snapshots, self.snapshots.now);
        let comment = self.merge_attribute("comment", &now.name, snapshots.map(|table| &table.comment))?;
        if *comment != now.comment {
            self.actions.push(AlterAction::Comment(comment.clone()));
        }
        let default = self.merge_attribute(
            "default collation",
            &now.name,
            snapshots.map(|table| &table.charset),
        )?;
        if *default != now.charset {
            let (charset, collate) = default.clone();
            self.actions.push(AlterAction::Charset {
                charset,
                collate,
                columns: false,
            });
        }
        let cache = self.merge_attribute(
            "AUTO_ID_CACHE",
            &now.name,
            snapshots.map(|table| table.auto_id_cache),
        )?;
        if cache != now.auto_id_cache {
            self.actions.push(AlterAction::AutoIdCache(cache));
        }
        let bits = snapshots.map(|table| table.shard_row_id_bits);
        let bits = self.merge_attribute("SHARD_ROW_ID_BITS", &now.name, bits)?;
        if bits != now.shard_row_id_bits {
            self.actions.push(AlterAction::ShardRowIds(bits));
        }
        let option = snapshots.map(|table| table.auto_random);
        let option = self.merge_attribute("AUTO_RANDOM", &now.name, option)?;
        if option != now.auto_random {
            self.actions.push(AlterAction::AutoRandom(option));
        }
        for option in BTreeSet::from_iter(
            snapshots
                .before
                .options
                .keys()
                .chain(snapshots.after.options.keys()),
        ) {
            let value = self.merge_attribute(
                option,
                &now.name,
                snapshots.map(|table| table.options.get(option)),
            )?;
            if value != now.options.get(option) {
                self.actions
                    .push(AlterAction::Options(vec![(option.clone(), value.cloned())]));
            }
        }
        let counter_job = self.merge_attribute(
            "AUTO_INCREMENT value",
            &now.name,
            snapshots.map(|table| table.counter_job),
        )?;
        let is_auto_increment = |column: &ColumnInfo| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT);
        let regains_counter = self.columns.iter().any(|column| {
            is_auto_increment(&column.definition)
                && !now.columns.get(column.lineage).is_some_and(is_auto_increment)
        });
        if counter_job != now.counter_job || regains_counter {
            self.actions.push(AlterAction::AutoIncrement(next_auto_id as i64));
        }
        self.identities.counter_job = counter_job;
        Ok(())
    }
}
