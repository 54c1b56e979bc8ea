//! Runs one step of a source's statement as a DDL job, exactly once.
//!
//! The job is queued together with a receipt under the step's id (`Ddl::submit_once`). A repeated step reads
//! the receipt before anything else, because the schema may already show the step's result.

use ilmenite_alter::{
    AlterAction, DdlError, DdlStatement, JobId, JobOrigin, JobRequest, JobSettings, PartitionChange,
    TableName,
};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{Name, SchemaView, TableRef};
use ilmenite_ddl::{JobTicket, SkippedObject};
use ilmenite_error::{Error, Result, code};
use ilmenite_parser::Ddl;
use ilmenite_session::SessionContext;
use tokio_util::sync::CancellationToken;

use super::Follower;
use super::adapt::adapt;
use super::literals::mariadb_literal_collation;
use super::local_indexes::{affected_by, drop_index, local_indexes, make_way, obstructing};
use super::rebuild::changes_rows;
use super::steps::names;

impl Follower<'_> {
    pub(super) async fn run_step(&self, id: &str, step: &Ddl) -> Result<()> {
        if !self.has_run(id).await? {
            self.wait_for_indexes(step).await?;
            self.engine.catalog.refresh().await?;
            let view = self.engine.catalog.view();
            self.check_literals(step)?;
            self.check_copied_times(step, &view).await?;
            let present = self.without_missing_tables(step, &view).await?;
            let adapted = present
                .map(|step| adapt(&step, &view, &self.text, &self.settings))
                .transpose()?;
            if let Some(ddl) = adapted.flatten() {
                match (self.translate(&ddl).await, step) {
                    (Ok(request), _) => self.run_request(id, request, &view).await?,
                    (Err(error), Ddl::CreateView(_)) => return self.skip_view(error).await,
                    (Err(error), _) => return Err(error),
                }
            }
        }
        self.engine.catalog.refresh().await?;
        self.update_skipped(step).await
    }

    /// Returns whether an earlier attempt has done the step. Waits for that attempt's job if it still runs.
    pub(super) async fn has_run(&self, id: &str) -> Result<bool> {
        let Some(receipt) = self.engine.ddl.receipt(id).await? else {
            return Ok(false);
        };
        match receipt.succeeded {
            None if receipt.background.is_empty() => {
                self.wait(receipt.job)
                    .await
                    .map(|()| true)
                    .or_else(|error| match error.class() {
                        ErrorClass::User => Ok(false),
                        _ => Err(error),
                    })
            }
            _ => Ok(!receipt.needs_resubmission()),
        }
    }

    async fn wait(&self, job: JobId) -> Result<()> {
        match self.engine.ddl.wait(job, &CancellationToken::new()).await {
            Ok(_) => Ok(()),
            Err(DdlError::Detached { .. }) => Err(Error::other(
                ErrorClass::Transient,
                format!("DDL job {job} is still running"),
            )),
            // Submitting the job again would defeat the cancellation.
            Err(error @ DdlError::JobCancelled) => Err(Error::from(error).with_class(ErrorClass::Permanent)),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits for the source's earlier indexes on the step's tables, because the step is translated against a
    /// schema that must have them.
    async fn wait_for_indexes(&self, step: &Ddl) -> Result<()> {
        let names = names(step);
        let is_named = |index: &SkippedObject| match step {
            Ddl::DropDatabase { name, .. } => name.to_lowercase() == index.database.to_lowercase(),
            _ => names.iter().any(|name| super::skipped::belongs_to(index, name)),
        };
        for receipt in self.engine.ddl.background_jobs().await? {
            if receipt.background.iter().any(is_named) {
                let waited = self.wait(receipt.job).await;
                // A failure is recorded as a skipped index.
                let is_running = |other: &ilmenite_ddl::JobReceipt| other.job == receipt.job;
                if waited.is_err() && self.engine.ddl.background_jobs().await?.iter().any(is_running) {
                    return waited;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn translate(&self, ddl: &Ddl) -> Result<JobRequest> {
        let ctx = self.settings.session(self.engine, &self.text.shown())?;
        self.translate_in(ctx, ddl).await
    }

    pub(super) async fn translate_in(&self, mut ctx: SessionContext, ddl: &Ddl) -> Result<JobRequest> {
        let mut request = self.translator.translate(&mut ctx, ddl).await?;
        if let DdlStatement::CreateTable(new) = &mut request.statement
            && self.settings.is_mariadb()
            && let Some(collation) = mariadb_literal_collation(&self.text.tokens, &new.table.collate)
        {
            new.table.expression_collation = Some(collation.name().to_owned());
        }
        request.settings = JobSettings {
            origin: JobOrigin::Replication,
            session: None,
            submitted_by: String::new(),
            // The source has made the change, so the job must neither time out nor wait for an operator.
            lock_wait_seconds: None,
            postpones: false,
            window: String::new(),
            manual_recovery: false,
            undo_seconds: 0,
            ..request.settings
        };
        request.query = format!(
            "/* replicated from {} */ {}",
            self.statement.position, request.query
        );
        Ok(request)
    }

    async fn run_request(&self, id: &str, request: JobRequest, view: &SchemaView) -> Result<()> {
        let find = |name: &TableName| view.table(&name.schema.lower, &name.table.lower);
        match &request.statement {
            DdlStatement::AlterTable { actions, .. } if actions.is_empty() => return Ok(()),
            DdlStatement::AlterTable { table: name, actions } => {
                if let Some(table) = find(name) {
                    return self.alter_table(id, &request, (name, table), actions).await;
                }
            }
            DdlStatement::AlterPartitions { table, change, .. } => {
                let pairs = match change {
                    PartitionChange::Exchange { with, .. } => vec![(table, find(with)), (with, find(table))],
                    _ => vec![(table, None)],
                };
                for (number, (name, other)) in pairs.into_iter().enumerate() {
                    let dropped =
                        find(name).map(|table| obstructing(table, change, other.map(|other| &**other)));
                    if let Some(dropped) = dropped.filter(|dropped| !dropped.is_empty()) {
                        let drop = with_actions(&request, name, dropped.iter().map(drop_index).collect());
                        self.submit(&format!("{id}/local{number}"), &drop, Vec::new())
                            .await?;
                        self.note_dropped(name, &dropped).await?;
                    }
                }
            }
            _ => {}
        }
        self.submit(id, &request, Vec::new()).await
    }

    /// Runs ALTER TABLE. If that fails, it tries again without the local indexes that may be to blame, and by
    /// copying the table.
    async fn alter_table(
        &self,
        id: &str,
        request: &JobRequest,
        (name, table): (&TableName, &TableRef),
        actions: &[AlterAction],
    ) -> Result<()> {
        self.check_empty_members(name, table, actions).await?;
        self.check_conversions(name, table, actions).await?;
        self.check_repeated_times(name, table, actions).await?;
        self.check_certain(name, table, actions).await?;
        let background = self.background_indexes(name, actions);
        let mut copies = self.needs_copy(name, table, actions).await?;
        let mut dropped: Vec<Name> = Vec::new();
        // Each further attempt drops another index or starts to copy, so the loop is bounded.
        loop {
            let all_actions = make_way(table, actions, &mut dropped);
            let result = match copies {
                true => self.rebuild(id, request, (name, table), &all_actions).await,
                false => {
                    self.submit(id, &with_actions(request, name, all_actions), background.clone())
                        .await
                }
            };
            let error = match result {
                Ok(()) => return self.note_dropped(name, &dropped).await,
                Err(error) if error.class() != ErrorClass::User => return Err(error),
                Err(error) => error,
            };
            self.engine.catalog.refresh().await?;
            let now = self.engine.catalog.view();
            let is_same = |now: &TableRef| {
                local_indexes(now)
                    .map(|index| &index.name)
                    .eq(local_indexes(table).map(|index| &index.name))
            };
            if error.code == code::table_changed || !now.table_by_id(table.id).is_none_or(is_same) {
                return Err(Error::other(
                    ErrorClass::Transient,
                    format!("a local index of {name} was changed concurrently"),
                ));
            }
            let mut suspects = affected_by(table, actions);
            suspects.retain(|suspect| !dropped.contains(suspect));
            let is_named = |index: &&Name| {
                error.code == code::duplicate_entry && error.message.contains(&format!(".{index}'"))
            };
            if let Some(violated) = suspects.iter().find(is_named) {
                dropped.push(violated.clone());
            } else if !copies && changes_rows(actions) {
                tracing::info!(table = %name, code = error.code, "copying a table to follow the source's ALTER TABLE");
                copies = true;
            } else if !suspects.is_empty() {
                dropped.append(&mut suspects);
            } else {
                return Err(error);
            }
        }
    }

    /// Describes the indexes that the actions add, if they add only non-unique indexes. Those change neither
    /// the rows nor the outcome of later row events, so replication need not wait for them.
    fn background_indexes(&self, name: &TableName, actions: &[AlterAction]) -> Vec<SkippedObject> {
        let describe = |action: &AlterAction| match action {
            AlterAction::AddIndex(spec) if !spec.unique && !spec.primary => {
                let index = spec
                    .name
                    .as_ref()
                    .or(spec.columns.first().map(|part| &part.column))?;
                Some(self.skipped(
                    "INDEX",
                    (&name.schema.original, &name.table.original),
                    &index.original,
                    "",
                ))
            }
            _ => None,
        };
        actions
            .iter()
            .map(describe)
            .collect::<Option<_>>()
            .unwrap_or_default()
    }

    /// Queues the job, and waits for it unless it builds the indexes in `background`.
    pub(super) async fn submit(
        &self,
        id: &str,
        request: &JobRequest,
        background: Vec<SkippedObject>,
    ) -> Result<()> {
        let ticket = JobTicket {
            id,
            background,
            fence: self.statement.fence,
        };
        let job = self.engine.ddl.submit_once(request, &ticket).await?;
        match ticket.background.is_empty() {
            true => self.wait(job).await,
            false => Ok(()),
        }
    }
}

fn with_actions(request: &JobRequest, table: &TableName, actions: Vec<AlterAction>) -> JobRequest {
    JobRequest {
        statement: DdlStatement::AlterTable {
            table: table.clone(),
            actions,
        },
        ..request.clone()
    }
}
