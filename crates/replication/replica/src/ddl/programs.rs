//! Follows the statements that create, alter and drop routines, triggers and events.
//!
//! The log has the rows that a program changes, so the data never depends on a program's presence here. A
//! program that this server cannot create is therefore recorded as skipped, and does not stop the replica.
//!
//! CREATE replaces an existing program, and ALTER and DROP ignore a missing one. A migration can thus copy the
//! programs at any time after the position from which it replays the log.

use ilmenite_alter::{DdlStatement, JobRequest, ProgramAction, TriggerPosition};
use ilmenite_auth::UserPrivileges;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{ProgramKind, SchemaView};
use ilmenite_error::Result;
use ilmenite_parser::{Ddl, ProgramDdl, ProgramKind as ParsedKind, TableName};

use super::classify::SourceObject;
use super::{Follower, cannot_follow};
use crate::Flavor;

/// Returns whether this server has a program of this kind, such as `TRIGGER`, and name.
pub fn has_program(view: &SchemaView, kind: &str, database: &str, name: &str) -> bool {
    let kinds = [ProgramKind::Function, ProgramKind::Procedure, ProgramKind::Event];
    match kinds
        .into_iter()
        .find(|known| known.as_str().eq_ignore_ascii_case(kind))
    {
        Some(kind) => view.program(database, kind, name).is_some(),
        None => view.trigger(database, name).is_some(),
    }
}

impl Follower<'_> {
    pub(super) async fn follow_program(&self, program: &SourceObject) -> Result<()> {
        if !self.follows_object(program) || self.skips_other_table(&program.database, &program.table).await? {
            return Ok(());
        }
        let id = format!("{}/0", self.statement.id);
        let followed = match program.verb.as_str() {
            "DROP" => self.drop_program(&id, program).await,
            _ => self.define_program(&id, program).await,
        };
        match followed {
            Ok(()) if program.verb == "ALTER" => Ok(()),
            Ok(()) => self.replace_skipped(program, None).await,
            Err(error) if error.class() == ErrorClass::User && program.verb != "DROP" => {
                self.replace_skipped(program, Some(&error.message)).await?;
                // The earlier definition must not pass for the source's.
                self.drop_program(&format!("{id}/outdated"), program).await
            }
            Err(error) => Err(error),
        }
    }

    async fn exists(&self, program: &SourceObject) -> Result<bool> {
        self.engine.catalog.refresh().await?;
        let view = self.engine.catalog.view();
        Ok(has_program(&view, program.kind, &program.database, &program.name))
    }

    async fn drop_program(&self, id: &str, program: &SourceObject) -> Result<()> {
        if self.has_run(id).await? || !self.exists(program).await? {
            return Ok(());
        }
        let kinds = [ParsedKind::Function, ParsedKind::Procedure, ParsedKind::Event];
        let drop = ProgramDdl::Drop {
            kind: kinds
                .into_iter()
                .find(|kind| kind.as_str() == program.kind)
                .unwrap_or(ParsedKind::Trigger),
            name: TableName {
                database: Some(program.database.clone()),
                name: program.name.clone(),
            },
            if_exists: true,
        };
        let request = self.translate(&Ddl::Program(drop)).await?;
        self.submit(id, &request, Vec::new()).await
    }

    /// Follows CREATE or ALTER.
    async fn define_program(&self, id: &str, program: &SourceObject) -> Result<()> {
        if self.has_run(id).await? {
            return Ok(());
        }
        if program.verb == "CREATE" && !program.is_conditional {
            self.drop_program(&format!("{id}/replaced"), program).await?;
        }
        if self.exists(program).await? != (program.verb == "ALTER") {
            return Ok(());
        }
        let mut request = self.translate_definition(program).await?;
        let view = self.engine.catalog.view();
        omit_missing_position(&mut request, &view);
        // MySQL's ALTER EVENT always stores the session's collations. This server does so only with a new body.
        if let DdlStatement::Program(altered) = &mut request.statement
            && let ProgramAction::AlterEvent { change, .. } = &mut altered.action
            && change.body.is_none()
            && self.settings.flavor != Flavor::Ilmenite
            && let Some(event) = view.event(&program.database, &program.name)
        {
            (change.body, change.context.sql_mode) = (Some(event.body.clone()), event.context.sql_mode);
        }
        self.submit(id, &request, Vec::new()).await
    }

    async fn translate_definition(&self, program: &SourceObject) -> Result<JobRequest> {
        let ddl = self
            .text
            .ddl
            .clone()?
            .ok_or_else(|| cannot_follow("The statement defines no program"))?;
        let mut ctx = self.settings.program_session(self.engine, &self.text.shown())?;
        // ALTER EVENT is logged without a DEFINER clause. The definer must never become this server's root.
        let view = self.engine.catalog.view();
        let earlier = view.event(&program.database, &program.name).map(|event| {
            let definer = &event.context.definer;
            (definer.user.clone(), definer.host.clone())
        });
        let invoker = self.statement.query.status.invoker.clone();
        let (user, account_host) = invoker
            .filter(|(user, _)| !user.is_empty())
            .or(earlier)
            .unwrap_or_default();
        ctx.act_as(UserPrivileges {
            user,
            account_host,
            ..UserPrivileges::internal()
        });
        self.translate_in(ctx, &ddl).await
    }
}

/// Removes a FOLLOWS or PRECEDES clause that names a skipped trigger.
fn omit_missing_position(request: &mut JobRequest, view: &SchemaView) {
    if let DdlStatement::Program(change) = &mut request.statement {
        let schema = change.schema.lower.clone();
        if let ProgramAction::CreateTrigger { position, .. } = &mut change.action {
            position.take_if(|position| {
                let (TriggerPosition::Follows(other) | TriggerPosition::Precedes(other)) = position;
                view.trigger(&schema, &other.lower).is_none()
            });
        }
    }
}
