//! Keeps the list of skipped objects in step with the source, which creates, renames and drops them.
//!
//! Every update can be repeated, because a statement is repeated if a crash precedes the commit of its position.

use ilmenite_base::ErrorClass;
use ilmenite_catalog::{Name, SchemaView};
use ilmenite_ddl::SkippedObject;
use ilmenite_error::{Error, Result};
use ilmenite_parser::{AlterAction, Ddl, IndexDef, IndexPartDef, TableName};

use super::Follower;
use super::adapt::is_supported;
use super::classify::{SourceObject, StatementKind, classify};
use super::name_case::is_record_of;
use super::steps::{database_of, names};

const INDEX: &str = "INDEX";
const VIEW: &str = "VIEW";

fn is_same(one: &str, other: &str) -> bool {
    one.to_lowercase() == other.to_lowercase()
}

/// Returns whether the object is a part of `table`, or is the view of that name.
pub(super) fn belongs_to(object: &SkippedObject, table: &TableName) -> bool {
    let name = if object.kind == VIEW {
        &object.name
    } else {
        &object.table
    };
    is_same(&object.database, database_of(table)) && is_same(name, &table.name)
}

impl Follower<'_> {
    /// Describes an object that the statement defines. `table` is empty if the object belongs to none.
    pub(super) fn skipped(
        &self,
        kind: &str,
        (database, table): (&str, &str),
        name: &str,
        reason: &str,
    ) -> SkippedObject {
        SkippedObject {
            kind: kind.to_owned(),
            database: database.to_owned(),
            table: table.to_owned(),
            name: name.to_owned(),
            definition: self.text.shown(),
            reason: reason.to_owned(),
            position: self.statement.position.to_owned(),
        }
    }

    pub(super) async fn change_skipped(
        &self,
        removed: &[SkippedObject],
        added: &[SkippedObject],
    ) -> Result<()> {
        for SkippedObject {
            kind,
            database,
            name,
            reason,
            position,
            ..
        } in added
        {
            tracing::warn!(
                kind,
                database,
                name,
                reason,
                position,
                "an object of the replication source does not exist here"
            );
        }
        Ok(self.engine.ddl.change_skipped(removed, added).await?)
    }

    /// Records or forgets an account, or an object of a type that this server lacks.
    pub(super) async fn note_unsupported(&self, object: &SourceObject) -> Result<()> {
        if object.kind == "ACCOUNT" {
            let reason = "Accounts and privileges are not replicated";
            let account = SkippedObject {
                // The rest of the statement may contain a password.
                definition: object.verb.clone(),
                ..self.skipped(object.kind, ("", ""), &object.name, reason)
            };
            return self.change_skipped(&[], &[account]).await;
        }
        if !self.follows_object(object) {
            return Ok(());
        }
        let reason = (object.verb != "DROP").then_some("Objects of this type are not supported");
        self.replace_skipped(object, reason).await
    }

    pub(super) fn follows_object(&self, object: &SourceObject) -> bool {
        let (filter, database, table) = (self.statement.filter, &object.database, &object.table);
        filter.follows_database(database) && (table.is_empty() || filter.follows(database, table))
    }

    /// Replaces the record of a skipped program with one that has `reason`, or removes it without a reason.
    pub(super) async fn replace_skipped(&self, object: &SourceObject, reason: Option<&str>) -> Result<()> {
        let SourceObject {
            kind,
            database,
            table,
            name,
            ..
        } = object;
        let mut known = self.engine.ddl.skipped_objects().await?;
        known.retain(|known| {
            known.kind == *kind && is_same(&known.database, database) && is_same(&known.name, name)
        });
        let added = reason.map(|reason| self.skipped(kind, (database, table), name, reason));
        self.change_skipped(&known, added.as_slice()).await
    }

    /// Records the statement's view as skipped because of `error`, and drops its earlier definition. Returns
    /// the error if the statement does not define a view.
    pub(super) async fn skip_view(&self, error: Error) -> Result<()> {
        let mut before_query = self
            .text
            .tokens
            .iter()
            .take_while(|token| !token.is("AS") && !token.is("TABLE"));
        let is_view = before_query.any(|token| token.is(VIEW)) && error.class() == ErrorClass::User;
        let (true, StatementKind::Schema(Some((database, Some(name))))) =
            (is_view, classify(&self.text.tokens, &self.settings.database))
        else {
            return Err(error);
        };
        if self.engine.catalog.view().table(&database, &name).is_some() {
            let views = vec![TableName {
                database: Some(database.clone()),
                name: name.clone(),
            }];
            let drop = self
                .translate(&Ddl::DropViews {
                    views,
                    if_exists: true,
                })
                .await?;
            self.submit(&format!("{}/view", self.statement.id), &drop, Vec::new())
                .await?;
        }
        self.change_skipped(&[], &[self.skipped(VIEW, (&database, ""), &name, &error.message)])
            .await
    }

    /// Removes the renames of skipped views from a step, and those of missing tables if the statement has IF
    /// EXISTS. Returns `None` if nothing remains.
    pub(super) async fn without_missing_tables(&self, step: &Ddl, view: &SchemaView) -> Result<Option<Ddl>> {
        let Ddl::RenameTables(renames) = step else {
            return Ok(Some(step.clone()));
        };
        let known = self.engine.ddl.skipped_objects().await?;
        let mut kept: Vec<(TableName, TableName)> = Vec::new();
        for (from, to) in renames {
            let exists = view.table(database_of(from), &from.name).is_some()
                || kept.iter().any(|(_, earlier)| earlier == from);
            // If the statement is being repeated, the view's record already has its new name.
            let is_skipped = |object: &SkippedObject| {
                object.kind == VIEW && (belongs_to(object, from) || belongs_to(object, to))
            };
            if exists || !(self.text.clauses.is_conditional || known.iter().any(is_skipped)) {
                kept.push((from.clone(), to.clone()));
            }
        }
        Ok((!kept.is_empty()).then_some(Ddl::RenameTables(kept)))
    }

    /// Records the local indexes that the statement has dropped.
    pub(super) async fn note_dropped(
        &self,
        table: &ilmenite_alter::TableName,
        indexes: &[Name],
    ) -> Result<()> {
        let reason = "The index was dropped, because it is incompatible with the source's statement";
        let table = (table.schema.original.as_str(), table.table.original.as_str());
        let notes: Vec<_> = indexes
            .iter()
            .map(|index| self.skipped("LOCAL INDEX", table, &index.original, reason))
            .collect();
        self.change_skipped(&[], &notes).await
    }

    /// Applies a finished step to the list.
    pub(super) async fn update_skipped(&self, step: &Ddl) -> Result<()> {
        let known = self.engine.ddl.skipped_objects().await?;
        let mut next = known.clone();
        let names = names(step);
        match step {
            Ddl::DropDatabase { name, .. } => next.retain(|object| !is_same(&object.database, name)),
            Ddl::DropTables { .. } | Ddl::DropViews { .. } | Ddl::CreateView(_) => {
                let is_gone = |object: &_, name| belongs_to(object, name) || is_record_of(object, name);
                next.retain(|object| !names.iter().any(|name| is_gone(object, name)));
            }
            Ddl::RenameTables(renames) => {
                // An object that this statement has already moved has its position.
                for object in next
                    .iter_mut()
                    .filter(|object| object.position != self.statement.position)
                {
                    for (from, to) in renames {
                        if belongs_to(object, from) {
                            self.move_object(object, to);
                        }
                    }
                }
            }
            Ddl::CreateTable(create) => {
                let is_copied = |object: &&SkippedObject| {
                    object.kind == INDEX && create.like.iter().any(|like| belongs_to(object, like))
                };
                for mut object in known.iter().filter(is_copied).cloned() {
                    self.move_object(&mut object, &create.table);
                    next.push(object);
                }
                next.extend(
                    create
                        .indexes
                        .iter()
                        .filter_map(|index| self.skipped_index(&create.table, index)),
                );
                next.extend(self.losses(&create.table));
            }
            Ddl::AlterTable { table, actions, .. } => {
                let is_index = |object: &SkippedObject, name: &str| {
                    object.kind == INDEX && belongs_to(object, table) && is_same(&object.name, name)
                };
                for action in actions {
                    match action {
                        AlterAction::DropIndex { name, .. } => next.retain(|object| !is_index(object, name)),
                        AlterAction::RenameIndex { from, to } => {
                            next.iter_mut()
                                .filter(|object| is_index(object, from))
                                .for_each(|object| object.name.clone_from(to));
                        }
                        _ => {}
                    }
                }
                next.extend(actions.iter().filter_map(|action| match action {
                    AlterAction::AddIndex(index) => self.skipped_index(table, index),
                    _ => None,
                }));
                next.extend(self.losses(table));
            }
            _ => {}
        }
        let only_in = |one: &[SkippedObject], other: &[SkippedObject]| -> Vec<SkippedObject> {
            one.iter()
                .filter(|object| !other.contains(object))
                .cloned()
                .collect()
        };
        self.change_skipped(&only_in(&known, &next), &only_in(&next, &known))
            .await
    }

    fn move_object(&self, object: &mut SkippedObject, to: &TableName) {
        let name = if object.kind == VIEW {
            &mut object.name
        } else {
            &mut object.table
        };
        name.clone_from(&to.name);
        object.database = database_of(to).to_owned();
        object.position = self.statement.position.to_owned();
    }

    fn skipped_index(&self, table: &TableName, index: &IndexDef) -> Option<SkippedObject> {
        let (false, Some(IndexPartDef::Column { name: first, .. })) =
            (is_supported(index), index.parts.first())
        else {
            return None;
        };
        let (name, reason) = (
            index.name.as_ref().unwrap_or(first),
            "The FULLTEXT parser is not supported",
        );
        Some(self.skipped(INDEX, (database_of(table), &table.name), name, reason))
    }

    fn losses(&self, table: &TableName) -> Vec<SkippedObject> {
        let losses = self.text.losses.iter();
        losses
            .map(|(clause, reason)| self.skipped("CLAUSE", (database_of(table), &table.name), clause, reason))
            .collect()
    }
}
