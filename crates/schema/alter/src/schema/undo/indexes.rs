//! Plans the clauses that revert a job's changes to indexes and to the primary key.

use ilmenite_catalog::{ColumnInfo, IndexId};

use super::columns::data_type;
use super::merge::{Merge, MergedObject, Versions, position_after};
use super::snapshot::{Definition, IndexDefinition, PRIMARY_KEY};
use crate::error::Result;
use crate::schema::foreign_key::starts_with_columns;
use crate::schema::retention::preserves_retained_indexes;
use crate::schema::type_change::prefix_length_for;
use crate::statement::undo::{ColumnRule, RestoredObject};
use crate::statement::{AlterAction, IndexPart, IndexSpec};

/// Returns whether two key parts are on the same column or expression.
fn is_same_part(one: &IndexPart, other: &IndexPart) -> bool {
    (one.column_id, &one.expression) == (other.column_id, &other.expression)
}

/// Returns the columns and expressions of an index, in a form that a rename of a column does not affect.
fn key_parts(index: &IndexDefinition) -> Vec<(Option<i64>, Option<&str>)> {
    let parts = index.spec.columns.iter();
    parts
        .map(|part| (part.column_id, part.expression.as_deref()))
        .collect()
}

/// Returns whether the index must be dropped and added again to become `new`.
fn needs_rebuild(now: &IndexDefinition, new: &IndexDefinition) -> bool {
    let mut parts = now.spec.columns.iter().zip(&new.spec.columns);
    key_parts(now) != key_parts(new)
        || parts.any(|(now, new)| (now.length, now.descending) != (new.length, new.descending))
        || now.spec.using_btree != new.spec.using_btree
        || (&now.spec.condition, &now.spec.comment, now.spec.global)
            != (&new.spec.condition, &new.spec.comment, new.spec.global)
        || (now.clustered && !new.clustered)
}

impl Merge<'_> {
    pub(super) fn revert_indexes(&mut self) -> Result<()> {
        self.check_replaced_primary_key()?;
        let versions = self.snapshots.map(|table| &table.indexes);
        let mut indexes = Vec::new();
        for mut index in self.merge_objects(versions, &[], Self::reverted_index)? {
            if let Some(old) = versions.before.get(index.lineage).filter(|_| !index.is_restored) {
                let old_order = Vec::from_iter(old.spec.columns.iter().filter_map(|part| part.column_id));
                self.order_restored(
                    Some(index.lineage),
                    &old_order,
                    &mut index.definition.spec.columns,
                    |part| part.column_id,
                );
            }
            let spec = &index.definition.spec;
            let rule = match spec.spatial {
                true => Some(ColumnRule::NotNull),
                false => spec.unique.then_some(ColumnRule::UniqueOrCheck),
            };
            if !index.is_restored
                || self.can_restore(&index.definition, RestoredObject::Index(index.lineage), rule)?
            {
                indexes.push(index);
            }
        }
        for at in 0..indexes.len() {
            if indexes[at].is_restored {
                indexes[at].definition.spec.name = Some(self.restored_name(&indexes, at, |_| false));
            }
        }
        indexes.sort_by_key(|index| index.lineage != PRIMARY_KEY);
        for now in &versions.now.list {
            let merged = indexes.iter().find(|index| index.lineage == now.lineage);
            self.change_index(&now.definition, merged.map(|index| &index.definition));
        }
        for index in &indexes {
            self.identities
                .indexes
                .push((index.definition.name(), index.lineage));
            let implicit = index.definition.spec.implicit.then_some(index.lineage);
            self.identities.implicit_indexes.extend(implicit);
            let now = versions.now.get(index.lineage);
            let is_added = now.is_none_or(|now| needs_rebuild(now, &index.definition));
            if is_added {
                // As in MySQL, the index replaces a later implicit one. Only ADD INDEX does that.
                let replaces = |other: &MergedObject<IndexDefinition>| {
                    let spec = &other.definition.spec;
                    let columns = Vec::from_iter(spec.columns.iter().map(|part| part.column.clone()));
                    spec.implicit
                        && !other.is_restored
                        && starts_with_columns(&index.definition.spec, &columns)
                };
                let retained = self
                    .retained_index(index)
                    .filter(|_| !indexes.iter().any(replaces));
                self.actions.push(match retained {
                    Some(id) => AlterAction::RestoreIndex {
                        id,
                        name: index.definition.name(),
                    },
                    None => AlterAction::AddIndex(self.buildable_spec(&index.definition.spec)),
                });
            }
            if index.lineage == PRIMARY_KEY {
                self.finish_primary_key(&index.definition, now.filter(|_| !is_added))?;
            }
        }
        Ok(())
    }

    /// Handles a primary key that a later job has put in the place of the one that the job added or dropped.
    fn check_replaced_primary_key(&mut self) -> Result<()> {
        let keys = self.snapshots.map(|table| table.indexes.get(PRIMARY_KEY));
        match (keys.before, keys.after, keys.now) {
            (Some(dropped), None, Some(_)) => {
                self.skip_restore(dropped, "the table has another primary key now")
            }
            (None, Some(added), Some(now)) if key_parts(added) != key_parts(now) => {
                Err(self.conflict("column list", &now.name()))
            }
            _ => Ok(()),
        }
    }

    fn column_of(&self, part: &IndexPart) -> Option<&MergedObject<ColumnInfo>> {
        self.columns
            .iter()
            .find(|column| Some(column.lineage) == part.column_id)
    }

    /// Merges the attributes of an index that the job modified.
    fn reverted_index(&mut self, versions: Versions<&IndexDefinition>) -> Result<IndexDefinition> {
        let name = &versions.after.name();
        let specs = versions.map(|index| &index.spec);
        Ok(IndexDefinition {
            spec: IndexSpec {
                name: Some(self.merge_attribute("name", name, versions.map(IndexDefinition::name))?),
                columns: self.reverted_parts(versions)?,
                invisible: self.merge_attribute("visibility", name, specs.map(|spec| spec.invisible))?,
                implicit: self.merge_attribute("origin", name, specs.map(|spec| spec.implicit))?,
                global: self.merge_attribute("scope", name, specs.map(|spec| spec.global))?,
                comment: self.merge_attribute("comment", name, specs.map(|spec| spec.comment.clone()))?,
                using_btree: self.merge_attribute("type", name, specs.map(|spec| spec.using_btree))?,
                ..specs.now.clone()
            },
            clustered: self.merge_attribute("clustering", name, versions.map(|index| index.clustered))?,
        })
    }

    fn reverted_parts(&mut self, versions: Versions<&IndexDefinition>) -> Result<Vec<IndexPart>> {
        let Versions { before, after, now } = versions.map(|index| &index.spec.columns);
        let is_restored = |part: &IndexPart| self.column_of(part).is_some_and(|column| column.is_restored);
        let find = |parts: &'_ [IndexPart], part: &IndexPart| {
            parts.iter().position(|other| is_same_part(other, part))
        };
        let mut parts = match versions.map(key_parts).merged() {
            Some(merged) if merged == key_parts(versions.now) => now.clone(),
            Some(_) => before.clone(),
            // Only a primary key can have been replaced by an index on other columns.
            None if versions.now.spec.primary && !now.iter().any(|part| find(before, part).is_some()) => {
                self.skip_restore(versions.before, "the table has another primary key now")?;
                return Ok(now.clone());
            }
            // The job only added columns to the index or dropped columns from it, together with the columns.
            None if before
                .iter()
                .all(|part| is_restored(part) || find(after, part).is_some())
                && after
                    .iter()
                    .all(|part| self.column_of(part).is_none() || find(before, part).is_some()) =>
            {
                let mut parts = now.clone();
                parts.retain(|part| find(before, part).is_some() || find(after, part).is_none());
                for (at, part) in before.iter().enumerate().filter(|(_, part)| is_restored(part)) {
                    parts.insert(position_after(&parts, &before[..at], is_same_part), part.clone());
                }
                parts
            }
            None => return Err(self.conflict("column list", &versions.now.name())),
        };
        for part in &mut parts {
            let forms = versions.map(|index| {
                let parts = &index.spec.columns;
                find(parts, part).map(|at| (parts[at].length, parts[at].descending))
            });
            if let Some(form) = forms.merged().unwrap_or(forms.now) {
                (part.length, part.descending) = form;
            }
        }
        Ok(parts)
    }

    /// Adds the clauses that drop the existing index `now`, or that give it the name and visibility of `new`.
    fn change_index(&mut self, now: &IndexDefinition, new: Option<&IndexDefinition>) {
        let Some(new) = new.filter(|new| !needs_rebuild(now, new)) else {
            return self.actions.push(match now.spec.primary {
                true => AlterAction::DropPrimaryKey,
                false => AlterAction::DropIndex {
                    name: now.name(),
                    if_exists: false,
                },
            });
        };
        if new.spec.invisible != now.spec.invisible {
            self.actions.push(AlterAction::IndexVisibility {
                name: now.name(),
                invisible: new.spec.invisible,
            });
        }
        if new.name() != now.name() {
            self.actions.push(AlterAction::RenameIndex {
                from: now.name(),
                to: new.name(),
            });
        }
    }

    /// Returns the id under which the table still maintains a dropped index, if the undo can use its entries.
    fn retained_index(&self, index: &MergedObject<IndexDefinition>) -> Option<IndexId> {
        // A new foreign key is validated before the publish step, so it needs an index that the job builds.
        let allows = |action: &AlterAction| {
            preserves_retained_indexes(action) && !matches!(action, AlterAction::AddForeignKey(_))
        };
        let retained = self.table.retained_indexes.iter().find(|retained| {
            retained.job == self.target.job && retained.index.name == index.definition.name()
        })?;
        (index.is_restored && self.actions.iter().all(allows)).then_some(retained.index.id)
    }

    /// Adapts an index to the table's final partitioning and to the final types of its columns.
    fn buildable_spec(&self, spec: &IndexSpec) -> IndexSpec {
        let mut spec = spec.clone();
        let restored = self.actions.iter().find_map(|action| match action {
            AlterAction::Repartition(old) => Some(&old.partition),
            _ => None,
        });
        spec.global &= restored.unwrap_or(&self.table.partition).is_some();
        // The publish step restores this flag, so that one restored index does not replace another.
        spec.implicit = false;
        for part in &mut spec.columns {
            if let Some(column) = self.column_of(part) {
                let ty = &column.definition.field_type;
                part.length = part
                    .length
                    .filter(|length| !spec.spatial && prefix_length_for(*length as i32, ty) >= 0);
            }
            part.column_id = None;
        }
        spec
    }

    /// Checks the columns of the final primary key, and restores its clustering. `retained` is the current
    /// key if the undo does not replace it.
    fn finish_primary_key(
        &mut self,
        key: &IndexDefinition,
        retained: Option<&IndexDefinition>,
    ) -> Result<()> {
        let mut stays_clustered = retained.is_some_and(|retained| retained.clustered);
        for column in key.spec.columns.iter().filter_map(|part| self.column_of(part)) {
            let (now, new) = (self.snapshots.now.columns.get(column.lineage), &column.definition);
            if retained.is_some() && !new.field_type.is_not_null() {
                return Err(self.cannot_undo_error(format!(
                    "column '{}' is in the primary key now, so it cannot be nullable",
                    new.name
                )));
            }
            // Restoring a column's old values rewrites it, even if its type stays.
            stays_clustered &= !self.table.kept_columns.iter().any(|retained| {
                retained.job == self.target.job && retained.column.lineage() == column.lineage
            });
            stays_clustered &=
                now.is_some_and(|now| data_type(now) == data_type(new) && now.generated == new.generated);
        }
        if key.clustered && !stays_clustered {
            self.actions.push(AlterAction::ClusterPrimaryKey);
        }
        Ok(())
    }
}
