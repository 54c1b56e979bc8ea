//! Pins the tables that foreign keys relate to the tables that a statement writes.
//!
//! A statement pins a table's children only if it may remove a key that they reference. Other writers of a parent
//! therefore do not block a job that locks a child. Such a job may change the link to the child while the parent
//! is pinned, so the parent's links are brought up to date whenever its children are pinned.

use std::sync::Arc;

use ilmenite_catalog::{ColumnInfo, ForeignKeyBackReference, SchemaView, TableId, TableInfo, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_parser::sql::{Assignment, Statement};
use ilmenite_types::FieldFlags;

use super::{Access, RESOLVE_ATTEMPTS, StatementTables};
use crate::context::SessionContext;

/// The ways in which a statement may change the existing rows of the tables that it names.
#[derive(Clone, Copy)]
pub(super) enum KeyChanges<'a> {
    /// The statement deletes no row, and assigns only these columns.
    Assigned(&'a [Assignment]),
    Any,
}

impl<'a> KeyChanges<'a> {
    pub(super) fn for_statement(statement: &'a Statement) -> Self {
        match statement {
            Statement::Query(_) => KeyChanges::Assigned(&[]),
            Statement::Insert(insert) if !insert.replace => KeyChanges::Assigned(&insert.on_duplicate),
            Statement::Update(update) => KeyChanges::Assigned(&update.assignments),
            Statement::Insert(_) | Statement::Delete(_) => KeyChanges::Any,
        }
    }

    /// Returns whether the statement may remove a key of `table` that a foreign key references.
    fn may_remove_key(self, table: &TableInfo) -> bool {
        let assignments = match self {
            KeyChanges::Any => return true,
            KeyChanges::Assigned([]) => return false,
            KeyChanges::Assigned(assignments) => assignments,
        };
        let may_change = |column: &ColumnInfo| {
            column.is_generated()
                || column.field_type.flags.has(FieldFlags::ON_UPDATE_NOW)
                || assignments.iter().any(|assignment| {
                    // A name that is not a column's own may be an alias, such as `_rowid`.
                    table
                        .column(&assignment.column.name)
                        .is_none_or(|named| named.id == column.id)
                })
        };
        let mut referenced = table
            .foreign_keys
            .referred_by
            .iter()
            .flat_map(|link| &link.columns);
        // A trigger can assign any column.
        !table.triggers.is_empty() || referenced.any(|id| table.column_by_id(*id).is_none_or(may_change))
    }
}

impl StatementTables {
    /// Pins the related tables of each written table, starting at position `first` in the list of resolved tables.
    pub(super) async fn add_related_tables(
        &mut self,
        ctx: &SessionContext,
        first: usize,
        changes: KeyChanges<'_>,
    ) -> Result<()> {
        let mut at = first;
        while let Some(named) = self.tables.get(at) {
            at += 1;
            if !named.access.writes || named.found.info.foreign_keys.is_empty() {
                continue;
            }
            // The statement's column names do not apply to a table behind a view or a cascade.
            let (table, is_indirect) = (named.found.info.clone(), named.access.in_view);
            for parent in parents(&table) {
                self.add_related_table(ctx, parent, false).await?;
            }
            check_parents_not_replaced(&ctx.schema(), &table)?;
            if !table.foreign_keys.referred_by.is_empty() && (is_indirect || changes.may_remove_key(&table)) {
                self.add_children(ctx, table).await?;
            }
        }
        Ok(())
    }

    /// Pins the present children of `parent`, for writing if they have cascading actions.
    async fn add_children(&mut self, ctx: &SessionContext, mut parent: TableRef) -> Result<()> {
        for _ in 0..RESOLVE_ATTEMPTS {
            for link in &parent.foreign_keys.referred_by {
                let cascades = link.on_delete.changes_rows() || link.on_update.changes_rows();
                self.add_related_table(ctx, link.child.table, cascades).await?;
            }
            // No job can replace a pinned child, so the links are final if they are still the same.
            let Some(relinked) = with_present_links(&ctx.schema(), &parent)? else {
                return Ok(());
            };
            parent = Arc::new(relinked);
            ctx.txn.relink(parent.clone());
            for named in self
                .tables
                .iter_mut()
                .filter(|named| named.found.info.id == parent.id)
            {
                named.found.info = parent.clone();
            }
        }
        Err(Error::schema_changed())
    }

    /// Pins the table `id` if it exists. Its name is looked up again after each attempt, because the lock for which
    /// the attempt waited may have been that of a RENAME.
    async fn add_related_table(&mut self, ctx: &SessionContext, id: TableId, writes: bool) -> Result<()> {
        let access = Access {
            writes,
            in_view: true,
            by_foreign_key: true,
        };
        for _ in 0..RESOLVE_ATTEMPTS {
            let mut known = self.tables.iter().filter(|known| known.found.info.id == id);
            if known.any(|known| known.access.writes >= writes) {
                return Ok(());
            }
            let view = ctx.schema();
            let Some((schema, table)) = view.schema_of(id).zip(view.table_by_id(id)) else {
                return Ok(());
            };
            let (database, name) = (&schema.name.original, &table.name.original);
            // A table that is still being created cannot be found by name, and has no rows.
            if view.table(database, name).is_none_or(|named| named.id != id) {
                return Ok(());
            }
            self.add_one(ctx, database, name, access).await?;
        }
        Err(Error::schema_changed())
    }
}

fn parents(table: &TableInfo) -> impl Iterator<Item = TableId> {
    table
        .foreign_keys
        .own
        .iter()
        .filter_map(|key| Some(key.parent?.table))
}

/// Returns `pinned` with the links from other tables that it has in `view`, or `None` if they are the same.
fn with_present_links(view: &SchemaView, pinned: &TableRef) -> Result<Option<TableInfo>> {
    fn from_others(table: &TableInfo) -> impl Iterator<Item = &ForeignKeyBackReference> {
        let links = table.foreign_keys.referred_by.iter();
        links.filter(|link| link.child.table != table.id)
    }
    let present = view
        .table_by_id(pinned.id)
        .filter(|present| !Arc::ptr_eq(present, pinned));
    let Some(present) = present.filter(|present| !from_others(present).eq(from_others(pinned))) else {
        return Ok(None);
    };
    let mut referenced = from_others(present).flat_map(|link| &link.columns);
    if referenced.any(|id| pinned.column_by_id(*id).is_none()) {
        return Err(Error::table_changed());
    }
    let mut relinked = TableInfo::clone(pinned);
    let links = &mut relinked.foreign_keys.referred_by;
    links.retain(|link| link.child.table == pinned.id);
    links.extend(from_others(present).cloned());
    Ok(Some(relinked))
}

/// Fails with error 1412 if a parent of `pinned`, the definition that the transaction uses, has since been
/// replaced by a new table, for example by an import. Constraint checks would otherwise miss the new table's rows.
fn check_parents_not_replaced(view: &SchemaView, pinned: &TableInfo) -> Result<()> {
    let has_lost_one = parents(pinned).any(|id| view.table_by_id(id).is_none());
    let has_new_one = |now: &TableRef| parents(now).any(|id| parents(pinned).all(|known| known != id));
    match has_lost_one && view.table_by_id(pinned.id).is_some_and(has_new_one) {
        true => Err(Error::table_changed()),
        false => Ok(()),
    }
}
