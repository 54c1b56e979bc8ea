//! Foreign keys inside one step: a table and those it is tied to are changed by one transaction and one schema version, so
//! that nobody ever knows the one without the other.

use ilmenite_catalog::{
    ColumnInfo, ForeignKey, IndexInfo, Name, Referral, SchemaInfo, SchemaState, TableId, TableInfo,
};

use super::step::Step;
use crate::error::{DdlError, Result};
use crate::schema::{own_path, rename_constraints, tie};
use crate::statement::TableName;

/// A table beside the one that the step is about.
type Relative = (SchemaInfo, TableInfo);

impl Step<'_> {
    /// Does a table that is about to be created refer to others? Who deletes from those must look there, once it has rows.
    pub(super) async fn ties_others(&mut self, schema: &SchemaInfo, table: &TableInfo) -> Result<bool> {
        let relatives = self.retie(schema, &untied(table), &mut table.clone()).await?;
        Ok(!relatives.is_empty())
    }

    /// Ties the foreign keys of such a table to those it names, and foreign keys that waited for a table of its name to it.
    pub(super) async fn tie_new(&mut self, schema: &SchemaInfo, table: &mut TableInfo) -> Result<()> {
        self.update_ties(schema, &untied(table), table).await?;
        self.adopt(schema, table).await
    }

    /// Replaces `old` by `new`, the same table under other ids. Foreign keys from and to it follow, and the old data is
    /// scheduled for deletion.
    pub(super) async fn replace_table(
        &mut self,
        schema: &SchemaInfo,
        old: &TableInfo,
        new: &mut TableInfo,
    ) -> Result<()> {
        new.foreign_keys.referred_by.clear();
        for key in &mut new.foreign_keys.own {
            key.parent = None;
        }
        self.untie(old).await?;
        self.delete_tables(old.ids_in_keys())?;
        self.names.drop_table(self.txn, schema, old).await?;
        self.names.locks.table_gone(old.id, Some(new.id));
        self.update_ties(schema, old, new).await?;
        self.adopt(schema, new).await?;
        self.names.create_table(self.txn, schema, new).await?;
        self.job.table_id = new.id;
        Ok(())
    }

    /// `retie`, with the other tables written.
    pub(super) async fn update_ties(
        &mut self,
        schema: &SchemaInfo,
        before: &TableInfo,
        table: &mut TableInfo,
    ) -> Result<()> {
        let relatives = self.retie(schema, before, table).await?;
        for (schema, relative) in &relatives {
            self.names.update_table(self.txn, schema, relative).await?;
        }
        Ok(())
    }

    /// The table that a foreign key refers to that is tied to none, added to `relatives`. `None`: there is none, and the
    /// foreign key may wait for it.
    pub(super) async fn find_parent(
        &mut self,
        schema: &SchemaInfo,
        key: &ForeignKey,
        before: &TableInfo,
        table: &TableInfo,
        relatives: &mut Vec<Relative>,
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

    /// Names of foreign keys are unique within a database.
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

    /// Ties foreign keys that refer to a table of this name, while there was none, to it.
    pub(super) async fn adopt(&mut self, schema: &SchemaInfo, table: &mut TableInfo) -> Result<()> {
        for id in self.names.waiting_for(&schema.name, &table.name) {
            if id == table.id {
                // It has just got the name that a key of its own waits for.
                let mut child = table.clone();
                tie_waiting(&mut child, schema, table)?;
                table.foreign_keys.own = child.foreign_keys.own;
            } else if let Some((child_schema, mut child)) = self.names.find_by_id(self.txn, id).await? {
                tie_waiting(&mut child, schema, table)?;
                self.names.update_table(self.txn, &child_schema, &child).await?;
            }
        }
        Ok(())
    }

    /// May these tables go? Not while others that stay refer to them.
    pub(super) async fn check_unreferenced(&mut self, going: &[Relative]) -> Result<()> {
        if self.job.loose_foreign_keys {
            return Ok(());
        }
        let goes = |id: TableId| going.iter().any(|(_, table)| table.id == id);
        for (_, table) in going {
            for referral in &table.foreign_keys.referred_by {
                if goes(referral.child.table) {
                    continue;
                }
                let child = self.names.find_by_id(self.txn, referral.child.table).await?;
                if let Some((_, child)) = child
                    && let Some(key) = child.foreign_keys.by_id(referral.foreign_key)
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

    /// May the table be emptied at one go?
    pub(super) async fn check_truncate(&mut self, table: &TableInfo) -> Result<()> {
        let mut referrals = table.foreign_keys.referred_by.iter();
        let Some(referral) = referrals.find(|r| r.child.table != table.id) else {
            return Ok(());
        };
        match self.names.find_by_id(self.txn, referral.child.table).await? {
            Some((schema, child)) if !self.job.loose_foreign_keys => {
                let key = child.foreign_keys.by_id(referral.foreign_key);
                let name = key.map_or("", |key| key.name.original.as_str());
                Err(DdlError::TruncateReferenced {
                    constraint: format!("`{}`.`{}`, CONSTRAINT `{name}`", schema.name, child.name),
                })
            }
            _ => Ok(()),
        }
    }

    /// The table goes: those it refers to forget it, and what refers to it waits for another of its name.
    pub(super) async fn untie(&mut self, table: &TableInfo) -> Result<()> {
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

    /// The table is called otherwise from now on, as `table` says; `from`: before.
    pub(super) async fn rename_ties(
        &mut self,
        from: &Name,
        schema: &SchemaInfo,
        table: &mut TableInfo,
    ) -> Result<()> {
        rename_constraints(table, from);
        let (id_of_table, name) = (table.id, table.name.clone());
        let follow = |child: &mut TableInfo| {
            for key in &mut child.foreign_keys.own {
                if key.parent.is_some_and(|parent| parent.table == id_of_table) {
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
        self.adopt(schema, table).await
    }

    /// Brings the foreign keys from and to a table in line with what is made of it, or refuses that. Returns the other tables
    /// that have to change with it, as they are then.
    pub(super) async fn retie(
        &mut self,
        schema: &SchemaInfo,
        before: &TableInfo,
        table: &mut TableInfo,
    ) -> Result<Vec<Relative>> {
        let mut relatives: Vec<Relative> = Vec::new();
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
        let as_they_are = relatives.clone();
        let id = table.id;
        for key in &before.foreign_keys.own {
            if table.foreign_keys.by_id(key.id).is_none() {
                let gone = |r: &Referral| r.child.table == id && r.foreign_key == key.id;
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
                own_path(table, &key).map_err(|e| index_needed(e, before, table))?;
                continue;
            };
            let relative = relatives.iter_mut().find(|(_, t)| t.id == parent);
            let parent = relative.as_ref().map_or(&*table, |(_, parent)| parent);
            let tied = tie(table, &key, parent).map_err(|e| index_needed(e, before, table));
            let (parent_key, referral) = tied?;
            table.foreign_keys.own[at].parent = Some(parent_key);
            let referred_by = match relative {
                Some((_, parent)) => &mut parent.foreign_keys.referred_by,
                None => &mut table.foreign_keys.referred_by,
            };
            let same =
                |r: &Referral| r.child.table == referral.child.table && r.foreign_key == referral.foreign_key;
            match referred_by.iter_mut().find(|r| same(r)) {
                Some(known) => *known = referral,
                None => referred_by.push(referral),
            }
        }
        for at in 0..table.foreign_keys.referred_by.len() {
            let referral = &table.foreign_keys.referred_by[at];
            let Some((_, child)) = relatives.iter_mut().find(|(_, t)| t.id == referral.child.table) else {
                continue;
            };
            let Some(place) = child
                .foreign_keys
                .own
                .iter()
                .position(|k| k.id == referral.foreign_key)
            else {
                continue;
            };
            let mut key = child.foreign_keys.own[place].clone();
            for (name, id) in key.ref_columns.iter_mut().zip(&referral.columns) {
                let lineage = before.column_by_id(*id).map_or(*id, ColumnInfo::lineage);
                let column = table.public_columns().find(|c| c.lineage() == lineage);
                let gone = || DdlError::ForeignKeyNeedsParentColumn {
                    column: name.original.clone(),
                    name: child.foreign_keys.own[place].name.original.clone(),
                    table: child.name.original.clone(),
                };
                *name = column.ok_or_else(gone)?.name.clone();
            }
            let (parent_key, referral) =
                tie(child, &key, table).map_err(|e| index_needed(e, before, table))?;
            key.parent = Some(parent_key);
            child.foreign_keys.own[place] = key;
            table.foreign_keys.referred_by[at] = referral;
        }
        // Nobody waits for whoever uses the others.
        relatives.retain(|relative| !as_they_are.contains(relative));
        Ok(relatives)
    }
}

/// Ties the foreign keys of `child` that wait for a table of this name to it.
fn tie_waiting(child: &mut TableInfo, schema: &SchemaInfo, table: &mut TableInfo) -> Result<()> {
    for at in 0..child.foreign_keys.own.len() {
        let key = &child.foreign_keys.own[at];
        if key.parent.is_none()
            && key.ref_schema.lower == schema.name.lower
            && key.ref_table.lower == table.name.lower
        {
            let (parent, referral) = tie(child, key, table)?;
            child.foreign_keys.own[at].parent = Some(parent);
            table.foreign_keys.referred_by.push(referral);
        }
    }
    Ok(())
}

/// The table without what foreign keys make of it.
fn untied(table: &TableInfo) -> TableInfo {
    TableInfo {
        foreign_keys: Default::default(),
        ..table.clone()
    }
}

/// Foreign keys of the table name its columns as they are called now.
fn rename_columns(before: &TableInfo, table: &mut TableInfo) -> Result<()> {
    let columns = table.columns.clone();
    let now = |name: &Name| {
        let lineage = before.column(&name.original)?.lineage();
        let mut public = columns.iter().filter(|c| c.state == SchemaState::Public);
        public.find(|c| c.lineage() == lineage).map(|c| c.name.clone())
    };
    let id = table.id;
    for key in &mut table.foreign_keys.own {
        // A key that the same statement adds has the new names already.
        if before
            .foreign_keys
            .by_id(key.id)
            .is_none_or(|old| old.state != SchemaState::Public)
        {
            continue;
        }
        for name in &mut key.columns {
            *name = now(name).ok_or_else(|| DdlError::ForeignKeyNeedsColumn {
                column: name.original.clone(),
                name: key.name.original.clone(),
            })?;
        }
        if key.parent.is_some_and(|parent| parent.table == id) {
            for name in &mut key.ref_columns {
                *name = now(name).ok_or_else(|| DdlError::ForeignKeyNeedsParentColumn {
                    column: name.original.clone(),
                    name: key.name.original.clone(),
                    table: table.name.original.clone(),
                })?;
            }
        }
    }
    Ok(())
}

/// That there is no such index any more is told of the index that went.
fn index_needed(error: DdlError, before: &TableInfo, table: &TableInfo) -> DdlError {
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
    let gone = before.indexes.iter().find(|index| !stays(index));
    let index = match gone {
        _ if !is_about_index => return error,
        Some(index) if !index.primary => index.name.original.clone(),
        None if !has_primary(before) || has_primary(table) => return error,
        _ => "PRIMARY".into(),
    };
    DdlError::ForeignKeyNeedsIndex { index }
}
