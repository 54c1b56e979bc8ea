//! Plans the clauses that revert a job's changes to CHECK constraints and foreign keys.

use ilmenite_catalog::{CheckInfo, Name};

use super::merge::Merge;
use super::snapshot::{Definition, ForeignKeyDefinition};
use crate::error::Result;
use crate::schema::foreign_key::generated_name_number;
use crate::statement::AlterAction;
use crate::statement::undo::{ColumnRule, RestoredObject};

impl Merge<'_> {
    pub(super) fn revert_checks(&mut self) -> Result<()> {
        let versions = self.snapshots.map(|table| &table.checks);
        let merged = self.merge_objects(versions, &[], |merge, object| {
            let enforced = merge.merge_attribute(
                "enforcement",
                &object.now.name,
                object.map(|check| check.enforced),
            )?;
            Ok(CheckInfo {
                enforced,
                ..object.now.clone()
            })
        })?;
        let mut checks = Vec::new();
        for mut check in merged {
            if check.is_restored {
                check.definition.name = self.with_table_name("chk", &check.definition.name);
            }
            let rule = check.definition.enforced.then_some(ColumnRule::UniqueOrCheck);
            if !check.is_restored
                || self.can_restore(&check.definition, RestoredObject::Check(check.lineage), rule)?
            {
                checks.push(check);
            }
        }
        for now in &versions.now.list {
            let new = checks.iter().find(|check| check.lineage == now.lineage);
            let (now, name) = (&now.definition, now.definition.name());
            match new
                .map(|new| &new.definition)
                .filter(|new| new.condition == now.condition)
            {
                Some(new) if new.enforced == now.enforced => {}
                Some(new) => self.actions.push(AlterAction::EnforceCheck {
                    name,
                    enforced: new.enforced,
                }),
                None => self.actions.push(AlterAction::DropCheck { name }),
            }
        }
        for at in 0..checks.len() {
            if checks[at].is_restored {
                checks[at].definition.name = self.restored_name(&checks, at, |_| false);
            }
            let (lineage, check) = (checks[at].lineage, &checks[at].definition);
            if versions
                .now
                .get(lineage)
                .is_none_or(|now| now.condition != check.condition)
            {
                self.identities.checks.push((check.name(), lineage));
                self.actions.push(AlterAction::AddCheck(check.clone()));
            }
        }
        Ok(())
    }

    pub(super) fn revert_foreign_keys(&mut self) -> Result<()> {
        let versions = self.snapshots.map(|table| &table.foreign_keys);
        let mut keys = Vec::new();
        for mut key in self.merge_objects(versions, &[], |_, object| Ok(object.now.clone()))? {
            if !key.is_restored {
                keys.push(key);
            } else if let Err(reason) = self.update_parent_names(&mut key.definition) {
                self.skip_restore(&key.definition, reason)?;
            } else if self.can_restore(
                &key.definition,
                RestoredObject::ForeignKey(key.lineage),
                Some(ColumnRule::ForeignKey),
            )? {
                key.definition.spec.name = Some(self.with_table_name("ibfk", &key.definition.name()));
                keys.push(key);
            }
        }
        for now in versions
            .now
            .list
            .iter()
            .filter(|now| keys.iter().all(|key| key.lineage != now.lineage))
        {
            let name = now.definition.name();
            self.actions.push(AlterAction::DropForeignKey { name });
        }
        let (view, table) = (self.view, self.table.id);
        let is_taken = |name: &Name| {
            let schema = view.schema_of(table);
            schema.is_some_and(|schema| {
                view.tables_with_foreign_key(schema.id, name)
                    .any(|other| other != table)
            })
        };
        for at in 0..keys.len() {
            if keys[at].is_restored {
                let name = self.restored_name(&keys, at, is_taken);
                self.identities
                    .foreign_keys
                    .push((name.clone(), keys[at].lineage));
                let spec = &mut keys[at].definition.spec;
                spec.name = Some(name);
                self.actions
                    .push(AlterAction::AddForeignKey(Box::new(spec.clone())));
            }
        }
        Ok(())
    }

    /// Returns the name that a dropped constraint would have now. A generated name follows its table's name.
    fn with_table_name(&self, kind: &str, name: &Name) -> Name {
        let (old, new) = (&self.snapshots.before.name, &self.table.name);
        match generated_name_number(old, kind, name).filter(|_| old != new) {
            Some(number) => Name::new(format!("{new}_{kind}_{number}")),
            None => name.clone(),
        }
    }

    /// Gives a dropped foreign key the current names of its parent table and columns, or returns the reason
    /// why they are missing. If the parent has been dropped, a new table of the same name takes its place.
    fn update_parent_names(&self, key: &mut ForeignKeyDefinition) -> Result<(), String> {
        let spec = &mut key.spec;
        if key.references_own_table {
            (spec.ref_schema, spec.ref_table) = (self.name.schema.clone(), self.name.table.clone());
        }
        let Some((parent, columns)) = &key.parent else {
            return Ok(());
        };
        let parent = self.view.table_by_lineage(*parent);
        let Some((schema, parent)) = parent.and_then(|table| Some((self.view.schema_of(table.id)?, table)))
        else {
            return match self.view.table(&spec.ref_schema.lower, &spec.ref_table.lower) {
                Some(_) => Ok(()),
                None => Err(format!("table '{}' no longer exists", spec.ref_table)),
            };
        };
        (spec.ref_schema, spec.ref_table) = (schema.name.clone(), parent.name.clone());
        for (name, lineage) in spec.ref_columns.iter_mut().zip(columns) {
            match parent
                .public_columns()
                .find(|column| column.lineage() == *lineage)
            {
                Some(column) if column.name.lower == name.lower => {}
                Some(column) => *name = column.name.clone(),
                None => {
                    return Err(format!(
                        "column '{name}' of table '{}' no longer exists",
                        parent.name
                    ));
                }
            }
        }
        Ok(())
    }
}
