//! Maintains the foreign key links between tables within one job step. A table and its related tables change
//! in one transaction and one schema version, so no node ever sees only one side of a link.

use ilmenite_alter::schema::{AllowedDifferences, child_key_path, link_foreign_key, rename_constraints};
use ilmenite_alter::{DdlError, DdlStatement, Result, TableName};
use ilmenite_catalog::{
    ColumnInfo, ForeignKey, ForeignKeyBackReference, IndexInfo, Name, SchemaInfo, SchemaState, TableId,
    TableInfo,
};

use super::new_foreign_keys::is_new;
use super::step::Step;

/// A table, with its database, that is related by a foreign key to the table that the step changes.
type RelatedTable = (SchemaInfo, TableInfo);

impl Step<'_> {
    /// Returns whether a table that is about to be created has foreign keys to other tables. If so,
    /// transactions that delete from those parent tables must know about the new table before it can have
    /// rows.
    pub(super) async fn has_parent_tables(&mut self, schema: &SchemaInfo, table: &TableInfo) -> Result<bool> {
        let relatives = self
            .relink_foreign_keys(schema, &without_foreign_keys(table), &mut table.clone())
            .await?;
        Ok(!relatives.is_empty())
    }

    /// Links a new table's foreign keys to their parent tables, and links unresolved foreign keys that
    /// reference its name to the new table.
    pub(super) async fn link_new_table(&mut self, schema: &SchemaInfo, table: &mut TableInfo) -> Result<()> {
        self.update_foreign_keys(schema, &without_foreign_keys(table), table)
            .await?;
        self.link_unresolved_children(schema, table).await
    }

    /// Replaces `old` with `new`, which is the same table under new ids. Foreign keys from and to the table
    /// are relinked, and the old data is scheduled for deletion.
    pub(super) async fn replace_table(
        &mut self,
        schema: &SchemaInfo,
        old: &TableInfo,
        new: &mut TableInfo,
    ) -> Result<()> {
        new.triggers.clone_from(&old.triggers);
        // A replica's rebuilt table has new column and index ids, so earlier jobs cannot be undone on it.
        if !matches!(self.job.statement, DdlStatement::ReplaceTable(_)) {
            (new.lineage, new.undone) = (old.lineage.clone(), old.undone.clone());
            new.lineage.table = Some(old.first_id());
        }
        new.foreign_keys.referred_by.clear();
        for key in &mut new.foreign_keys.own {
            key.parent = None;
        }
        self.unlink_foreign_keys(old).await?;
        self.delete_tables(old.ids_in_keys())?;
        self.names.drop_table(self.txn, schema, old).await?;
        self.names.locks.record_removed_table(old.id, Some(new.id));
        self.update_foreign_keys(schema, old, new).await?;
        self.link_unresolved_children(schema, new).await?;
        self.names.create_table(self.txn, schema, new).await?;
        self.job.table_id = new.id;
        Ok(())
    }

    /// Updates the foreign keys from and to the table for its new definition, and writes the related tables
    /// that changed as a result.
    pub(super) async fn update_foreign_keys(
        &mut self,
        schema: &SchemaInfo,
        before: &TableInfo,
        table: &mut TableInfo,
    ) -> Result<()> {
        let relatives = self.relink_foreign_keys(schema, before, table).await?;
        for (schema, relative) in &relatives {
            self.names.update_table(self.txn, schema, relative).await?;
        }
        Ok(())
    }

    /// Looks up the parent table of an unresolved foreign key and adds it to `relatives`. Returns `None` if
    /// the parent does not exist and the foreign key is allowed to stay unresolved.
    pub(super) async fn find_parent(
        &mut self,
        schema: &SchemaInfo,
        key: &ForeignKey,
        before: &TableInfo,
        table: &TableInfo,
        relatives: &mut Vec<RelatedTable>,
    ) -> Result<Option<TableId>> {
        if key.ref_schema.lower == schema.name.lower && key.ref_table.lower == table.name.lower {
            return Ok(Some(table.id));
        }
        let named = TableName {
            schema: key.ref_schema.clone(),
            table: key.ref_table.clone(),
        };
        match self.find_table(&named).await? {
            Some((schema, parent)) => {
                let id = parent.id;
                if !relatives.iter().any(|(_, known)| known.id == id) {
                    relatives.push((schema, parent));
                }
                Ok(Some(id))
            }
            None if self.job.loose_foreign_keys || before.foreign_keys.by_id(key.id).is_some() => Ok(None),
            None => Err(DdlError::ForeignKeyNoParent {
                table: named.table.original,
            }),
        }
    }

    /// Returns the differences that the job may create between the two sides of a foreign key. `is_new` is whether
    /// the job adds that key.
    pub(super) fn allowed_differences(&self, is_new: bool) -> AllowedDifferences {
        let (job, statement) = (&*self.job, &self.job.statement);
        let alters = matches!(statement, DdlStatement::AlterTable { .. });
        AllowedDifferences {
            collations: job.loose_foreign_keys
                && !is_new
                && (alters || matches!(statement, DdlStatement::ReplaceTable(_))),
            sizes_during: job.parent.filter(|_| alters),
        }
    }

    /// Checks that the table's foreign key names are unique within the database.
    fn check_constraint_names(&self, schema: &SchemaInfo, table: &TableInfo) -> Result<()> {
        for key in &table.foreign_keys.own {
            if self.names.has_foreign_key(schema.id, table.id, &key.name) {
                return Err(DdlError::DuplicateForeignKey {
                    name: key.name.original.clone(),
                });
            }
        }
        Ok(())
    }

    /// Links the table to the foreign keys that reference its name but have had no parent table so far.
    pub(super) async fn link_unresolved_children(
        &mut self,
        schema: &SchemaInfo,
        table: &mut TableInfo,
    ) -> Result<()> {
        for id in self.names.tables_referencing(&schema.name, &table.name) {
            if id == table.id {
                // The table has just been given the name that one of its own unresolved foreign keys
                // references.
                let mut child = table.clone();
                link_unresolved(&mut child, schema, table, self.allowed_differences(false))?;
                table.foreign_keys.own = child.foreign_keys.own;
            } else if let Some((child_schema, mut child)) = self.names.find_by_id(self.txn, id).await? {
                link_unresolved(&mut child, schema, table, self.allowed_differences(false))?;
                self.names.update_table(self.txn, &child_schema, &child).await?;
            }
        }
        Ok(())
    }

    /// Fails if a table that is not being dropped references one of the tables in `dropped`, unless
    /// `foreign_key_checks` is off.
    pub(super) async fn check_unreferenced(&mut self, dropped: &[RelatedTable]) -> Result<()> {
        if self.job.loose_foreign_keys {
            return Ok(());
        }
        let is_dropped = |id: TableId| dropped.iter().any(|(_, table)| table.id == id);
        for (_, table) in dropped {
            for back_reference in &table.foreign_keys.referred_by {
                if is_dropped(back_reference.child.table) {
                    continue;
                }
                let child = self
                    .names
                    .find_by_id(self.txn, back_reference.child.table)
                    .await?;
                if let Some((_, child)) = child
                    && let Some(key) = child.foreign_keys.by_id(back_reference.foreign_key)
                {
                    return Err(DdlError::TableReferenced {
                        table: table.name.original.clone(),
                        name: key.name.original.clone(),
                        child: child.name.original,
                    });
                }
            }
        }
        Ok(())
    }

    /// Fails if another table's foreign key prevents truncating the table, unless `foreign_key_checks` is
    /// off.
    pub(super) async fn check_truncate(&mut self, table: &TableInfo) -> Result<()> {
        let mut back_references = table.foreign_keys.referred_by.iter();
        let Some(back_reference) = back_references.find(|r| r.child.table != table.id) else {
            return Ok(());
        };
        match self
            .names
            .find_by_id(self.txn, back_reference.child.table)
            .await?
        {
            Some((schema, child)) if !self.job.loose_foreign_keys => {
                let key = child.foreign_keys.by_id(back_reference.foreign_key);
                let name = key.map_or("", |key| key.name.original.as_str());
                Err(DdlError::TruncateReferenced {
                    constraint: format!("`{}`.`{}`, CONSTRAINT `{name}`", schema.name, child.name),
                })
            }
            _ => Ok(()),
        }
    }

    /// Unlinks a table that is being dropped. Its parent tables forget it, and foreign keys that reference it
    /// stay unresolved until another table takes its name.
    pub(super) async fn unlink_foreign_keys(&mut self, table: &TableInfo) -> Result<()> {
        let mut relatives: Vec<TableId> = table.foreign_keys.relatives().collect();
        relatives.sort_unstable();
        relatives.dedup();
        for id in relatives.into_iter().filter(|id| *id != table.id) {
            let Some((schema, mut relative)) = self.names.find_by_id(self.txn, id).await? else {
                continue;
            };
            let keys = &mut relative.foreign_keys;
            keys.referred_by.retain(|r| r.child.table != table.id);
            for key in &mut keys.own {
                key.parent = key.parent.filter(|parent| parent.table != table.id);
            }
            self.names.update_table(self.txn, &schema, &relative).await?;
        }
        Ok(())
    }

    /// Updates foreign keys after a table is renamed. `table` already has the new name, and `from` is the old
    /// name.
    pub(super) async fn rename_in_foreign_keys(
        &mut self,
        from: &Name,
        schema: &SchemaInfo,
        table: &mut TableInfo,
    ) -> Result<()> {
        rename_constraints(table, from);
        let (table_id, name) = (table.id, table.name.clone());
        let follow = |child: &mut TableInfo| {
            for key in &mut child.foreign_keys.own {
                if key.parent.is_some_and(|parent| parent.table == table_id) {
                    key.ref_schema = schema.name.clone();
                    key.ref_table = name.clone();
                }
            }
        };
        let mut children: Vec<TableId> = table
            .foreign_keys
            .referred_by
            .iter()
            .map(|r| r.child.table)
            .collect();
        children.sort_unstable();
        children.dedup();
        for id in children {
            if id != table.id
                && let Some((schema, mut child)) = self.names.find_by_id(self.txn, id).await?
            {
                follow(&mut child);
                self.names.update_table(self.txn, &schema, &child).await?;
            }
        }
        follow(table);
        self.check_constraint_names(schema, table)?;
        self.link_unresolved_children(schema, table).await
    }

    /// Updates the foreign keys from and to a table for its new definition, or fails if that definition would
    /// break one of them. Returns the updated definitions of the related tables that must change too.
    pub(super) async fn relink_foreign_keys(
        &mut self,
        schema: &SchemaInfo,
        before: &TableInfo,
        table: &mut TableInfo,
    ) -> Result<Vec<RelatedTable>> {
        let mut relatives: Vec<RelatedTable> = Vec::new();
        if table.foreign_keys.is_empty() && before.foreign_keys.is_empty() {
            return Ok(relatives);
        }
        self.check_constraint_names(schema, table)?;
        rename_columns(before, table)?;
        let known = before
            .foreign_keys
            .relatives()
            .chain(table.foreign_keys.relatives());
        for id in known.collect::<Vec<_>>() {
            if id != table.id && !relatives.iter().any(|(_, known)| known.id == id) {
                relatives.extend(self.names.find_by_id(self.txn, id).await?);
            }
        }
        let original_relatives = relatives.clone();
        let id = table.id;
        for key in &before.foreign_keys.own {
            if table.foreign_keys.by_id(key.id).is_none() {
                let gone = |r: &ForeignKeyBackReference| r.child.table == id && r.foreign_key == key.id;
                let others = relatives.iter_mut().map(|(_, relative)| relative);
                for relative in others.chain([&mut *table]) {
                    relative.foreign_keys.referred_by.retain(|r| !gone(r));
                }
            }
        }
        for at in 0..table.foreign_keys.own.len() {
            let key = table.foreign_keys.own[at].clone();
            let parent = match key.parent {
                Some(parent) => Some(parent.table),
                None => {
                    self.find_parent(schema, &key, before, table, &mut relatives)
                        .await?
                }
            };
            let Some(parent) = parent else {
                child_key_path(table, &key).map_err(|e| name_needed_index(e, before, table))?;
                continue;
            };
            let relative = relatives.iter_mut().find(|(_, t)| t.id == parent);
            let parent = relative.as_ref().map_or(&*table, |(_, parent)| parent);
            let allowed = self.allowed_differences(is_new(self.job, &key));
            let linked_pair = link_foreign_key(table, &key, parent, allowed)
                .map_err(|e| name_needed_index(e, before, table));
            let (linked, back_reference) = linked_pair?;
            table.foreign_keys.own[at] = linked;
            let referred_by = match relative {
                Some((_, parent)) => &mut parent.foreign_keys.referred_by,
                None => &mut table.foreign_keys.referred_by,
            };
            let same = |r: &ForeignKeyBackReference| {
                r.child.table == back_reference.child.table && r.foreign_key == back_reference.foreign_key
            };
            match referred_by.iter_mut().find(|r| same(r)) {
                Some(known) => *known = back_reference,
                None => referred_by.push(back_reference),
            }
        }
        for at in 0..table.foreign_keys.referred_by.len() {
            let back_reference = &table.foreign_keys.referred_by[at];
            let Some((_, child)) = relatives
                .iter_mut()
                .find(|(_, t)| t.id == back_reference.child.table)
            else {
                continue;
            };
            let Some(position) = child
                .foreign_keys
                .own
                .iter()
                .position(|k| k.id == back_reference.foreign_key)
            else {
                continue;
            };
            let mut key = child.foreign_keys.own[position].clone();
            for (name, id) in key.ref_columns.iter_mut().zip(&back_reference.columns) {
                let lineage = before.column_by_id(*id).map_or(*id, ColumnInfo::lineage);
                let column = table.public_columns().find(|c| c.lineage() == lineage);
                let gone = || DdlError::ForeignKeyNeedsParentColumn {
                    column: name.original.clone(),
                    name: child.foreign_keys.own[position].name.original.clone(),
                    table: child.name.original.clone(),
                };
                *name = column.ok_or_else(gone)?.name.clone();
            }
            let (key, back_reference) = link_foreign_key(child, &key, table, self.allowed_differences(false))
                .map_err(|e| name_needed_index(e, before, table))?;
            child.foreign_keys.own[position] = key;
            table.foreign_keys.referred_by[at] = back_reference;
        }
        // Unchanged tables are omitted, so that the job does not wait for transactions on them.
        relatives.retain(|relative| !original_relatives.contains(relative));
        Ok(relatives)
    }
}

/// Links the unresolved foreign keys of `child` that reference the name of `table` to that table.
fn link_unresolved(
    child: &mut TableInfo,
    schema: &SchemaInfo,
    table: &mut TableInfo,
    allowed: AllowedDifferences,
) -> Result<()> {
    for at in 0..child.foreign_keys.own.len() {
        let key = &child.foreign_keys.own[at];
        if key.parent.is_none()
            && key.ref_schema.lower == schema.name.lower
            && key.ref_table.lower == table.name.lower
        {
            let (linked, back_reference) = link_foreign_key(child, key, table, allowed)?;
            child.foreign_keys.own[at] = linked;
            table.foreign_keys.referred_by.push(back_reference);
        }
    }
    Ok(())
}

/// Returns a copy of the table without any foreign key information.
fn without_foreign_keys(table: &TableInfo) -> TableInfo {
    TableInfo {
        foreign_keys: Default::default(),
        ..table.clone()
    }
}

/// Updates the column names in the table's foreign keys after columns were renamed.
fn rename_columns(before: &TableInfo, table: &mut TableInfo) -> Result<()> {
    let columns = table.columns.clone();
    let current_name = |name: &Name| {
        let lineage = before.column(&name.original)?.lineage();
        let mut public = columns.iter().filter(|c| c.state == SchemaState::Public);
        public.find(|c| c.lineage() == lineage).map(|c| c.name.clone())
    };
    let id = table.id;
    for key in &mut table.foreign_keys.own {
        // A foreign key added by the same statement already uses the new names.
        if before
            .foreign_keys
            .by_id(key.id)
            .is_none_or(|old| old.state != SchemaState::Public)
        {
            continue;
        }
        for name in &mut key.columns {
            *name = current_name(name).ok_or_else(|| DdlError::ForeignKeyNeedsColumn {
                column: name.original.clone(),
                name: key.name.original.clone(),
            })?;
        }
        if key.parent.is_some_and(|parent| parent.table == id) {
            for name in &mut key.ref_columns {
                *name = current_name(name).ok_or_else(|| DdlError::ForeignKeyNeedsParentColumn {
                    column: name.original.clone(),
                    name: key.name.original.clone(),
                    table: table.name.original.clone(),
                })?;
            }
        }
    }
    Ok(())
}

/// Converts an error about a foreign key's missing index into an error that names the index being dropped.
fn name_needed_index(error: DdlError, before: &TableInfo, table: &TableInfo) -> DdlError {
    let is_about_index = matches!(
        error,
        DdlError::ForeignKeyNeedsIndex { .. } | DdlError::ForeignKeyNoParentIndex { .. }
    );
    let has_primary = |table: &TableInfo| table.pk_is_handle || table.primary_index().is_some();
    let stays = |index: &&IndexInfo| match index.primary {
        true => has_primary(table),
        false => table
            .index_by_id(index.id)
            .is_some_and(|index| index.state == SchemaState::Public),
    };
    let dropped_index = before.indexes.iter().find(|index| !stays(index));
    let index = match dropped_index {
        _ if !is_about_index => return error,
        Some(index) if !index.primary => index.name.original.clone(),
        None if !has_primary(before) || has_primary(table) => return error,
        _ => "PRIMARY".into(),
    };
    DdlError::ForeignKeyNeedsIndex { index }
}
