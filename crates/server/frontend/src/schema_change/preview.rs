//! Implements EXPLAIN for schema changes. The output describes the work of a change, its estimated cost, and
//! the jobs and transactions that would currently block it.

use futures::TryFutureExt;
use ilmenite_alter::{AlterAction as Action, DdlStatement, JobRequest, JobSettings, ScriptRun, StepRole};
use ilmenite_catalog::{IndexInfo, LockMode, SchemaState, SchemaView, TableInfo};
use ilmenite_ddl::{ChangeWorkKind, DdlPreview, Reversal, RowCountSource, Simulation};
use ilmenite_error::{Result, WarningLevel, code};
use ilmenite_explain::preview::{FindingKind, PreviewRow, blocker_rows, resource_rows};
use ilmenite_parser::Ddl;
use ilmenite_session::SessionContext;
use ilmenite_session::jobs::job_settings;
use ilmenite_translate::preceding_sort;

use super::definitions::definition_changes;
use super::expiry::expiry_row;
use super::impact::ImpactFinder;
use super::instant::{asks_for_instant, check_instant};
use super::privileges::check_ddl_privileges;
use super::run::job_statement;
use crate::temporary_tables::preview::{RemainingChange, preview_own};

/// Returns the EXPLAIN rows for a schema change. Fails with the same error as the change itself if the change
/// would be rejected.
pub(crate) async fn preview(ctx: &mut SessionContext, ddl: &Ddl) -> Result<Vec<PreviewRow>> {
    let rows = Previewer::begin(ctx).await?.apply(ctx, ddl).await?;
    warn_of_breakage(ctx, &rows);
    Ok(rows)
}

pub(crate) fn warn_of_breakage(ctx: &mut SessionContext, rows: &[PreviewRow]) {
    for row in rows.iter().filter(|row| row.how == "breaks") {
        let reason = row.info.trim_start_matches("warning: ");
        let message = format!("The change would break {}: {reason}", row.change);
        ctx.warnings.push(WarningLevel::Warning, code::unknown, message);
    }
}

/// Previews schema changes, each against the schema that the earlier ones would produce.
pub(crate) struct Previewer {
    pub simulation: Simulation,
    pub impact: ImpactFinder,
    /// Whether the changes belong to a file, whose rollback must be able to reverse them.
    pub is_of_file: bool,
}

impl Previewer {
    pub(crate) async fn begin(ctx: &SessionContext) -> Result<Previewer> {
        Ok(Previewer {
            simulation: ctx
                .statement
                .until_stopped(ctx.engine.ddl.simulate().err_into())
                .await?,
            impact: ImpactFinder::default(),
            is_of_file: false,
        })
    }

    /// Applies a change to the simulated schema, and returns its EXPLAIN rows.
    pub(crate) async fn apply(&mut self, ctx: &mut SessionContext, ddl: &Ddl) -> Result<Vec<PreviewRow>> {
        check_ddl_privileges(ctx, ddl)?;
        let (mut rows, remaining) = Box::pin(preview_own(ctx, ddl)).await?;
        match remaining {
            RemainingChange::Nothing => {}
            RemainingChange::Statement(ddl) => {
                let statement = job_statement(ctx, &ddl).await?;
                if super::programs::creates_expired_event(ctx, &statement) {
                    return Ok(vec![PreviewRow::new(
                        "create event",
                        "instant",
                        "the schedule has ended, so nothing changes",
                    )]);
                }
                rows.extend(self.apply_job(ctx, &ddl, statement).await?);
            }
            RemainingChange::Publish(statement) => {
                let mut published = self.apply_job(ctx, ddl, *statement).await?;
                rows[0].definitions = published.remove(0).definitions;
                rows.extend(published);
            }
        }
        Ok(rows)
    }

    async fn apply_job(
        &mut self,
        ctx: &mut SessionContext,
        ddl: &Ddl,
        statement: DdlStatement,
    ) -> Result<Vec<PreviewRow>> {
        let settings = JobSettings {
            parent: self
                .is_of_file
                .then_some((ScriptRun::PREVIEW, StepRole::Statement)),
            ..job_settings(ctx)?
        };
        let request = JobRequest {
            query: String::new(),
            settings,
            statement,
        };
        let sorting = match preceding_sort(&request) {
            Some(sort) => self.apply_request(ctx, &sort, false).await?,
            None => Vec::new(),
        };
        let mut rows = self.apply_request(ctx, &request, asks_for_instant(ddl)).await?;
        // The first row describes the statement as a whole.
        rows.extend(sorting.into_iter().take(1));
        Ok(rows)
    }

    /// Applies a job to the simulated schema, and returns its EXPLAIN rows.
    pub(crate) async fn apply_request(
        &mut self,
        ctx: &mut SessionContext,
        request: &JobRequest,
        must_be_instant: bool,
    ) -> Result<Vec<PreviewRow>> {
        ctx.table_locks.check_ddl(&request.statement)?;
        if must_be_instant {
            check_instant(&mut self.simulation, request).await?;
        }
        let before = self.simulation.schema();
        // The preview reads from the store, which may be slow or unavailable, so it must be cancellable.
        let preview = ctx
            .statement
            .until_stopped(self.simulation.apply(request).err_into())
            .await?;
        let after = self.simulation.schema();
        for warning in &preview.warnings {
            ctx.warnings
                .push(WarningLevel::Note, warning.code, warning.message.clone());
        }
        let mut rows = work(ctx, &preview);
        rows[0].definitions = definition_changes(ctx, &before, &after);
        let undo_hours = request.settings.undo_seconds / 3600;
        rows.extend(
            preview
                .losses
                .iter()
                .map(|loss| PreviewRow::of_loss(loss, undo_hours)),
        );
        rows.extend(Box::pin(expiry_row(ctx, &request.statement, (&before, &after))).await?);
        let is_of_indexes = changes_only_indexes(&request.statement);
        for id in preview.tables.iter().filter(|_| is_of_indexes) {
            if let (Some(old), Some(new)) = (before.table_by_id(*id), after.table_by_id(*id)) {
                rows.extend(superfluous(old, new));
            }
        }
        rows.extend(self.impact.rows(ctx, &before, &after, is_of_indexes).await?);
        let stored = ctx.engine.catalog.view();
        if preview.tables.iter().any(|id| stored.table_by_id(*id).is_some()) {
            rows.extend(blocker_rows(ctx, preview.tables.clone()).await?);
        }
        rows.extend(lock_rows(ctx, &preview, &before, &request.settings));
        // An ALTER TABLE whose clauses are all ignored runs without a job.
        if !matches!(&request.statement, DdlStatement::AlterTable { actions, .. } if actions.is_empty()) {
            rows.extend(control_rows(&preview, &request.settings));
            let is_reversible = match Reversal::new(&before, &request.statement, 0, undo_hours > 0) {
                Reversal::Statements(_) => true,
                Reversal::Undo => preview.can_be_undone || preview.schema_versions == 0,
                Reversal::Impossible => false,
            };
            rows.extend((self.is_of_file && !is_reversible).then(PreviewRow::irreversible));
        }
        Ok(rows)
    }
}

fn work(ctx: &SessionContext, preview: &DdlPreview) -> Vec<PreviewRow> {
    let (how, info) = match preview.work {
        ChangeWorkKind::Schema if !preview.losses.is_empty() => ("instant", "no row is read or written"),
        ChangeWorkKind::Schema => ("instant", "only the schema changes, no row is read or written"),
        ChangeWorkKind::Check => ("online", "every row is validated"),
        ChangeWorkKind::Build => ("online", "every row is indexed"),
        ChangeWorkKind::Rewrite => ("online", "every row is rewritten"),
    };
    let access = match (how, preview.locks.is_empty()) {
        ("online", true) => "; reads and writes continue",
        ("online", false) => "; the table stays available except during a short lock",
        ("instant", false) => "; it takes a short lock",
        _ => "",
    };
    let mut info = format!(
        "{info}{access}; schema versions: at least {}",
        preview.schema_versions
    );
    let Some(build) = &preview.build else {
        return vec![PreviewRow::new(preview.kind.as_str(), how, info)];
    };
    info += &match build.row_count_source {
        RowCountSource::Counted => "; the row count is exact".into(),
        RowCountSource::ByStatistics(error) => {
            format!("; row count estimated from statistics, {}", within(error))
        }
        RowCountSource::ByStore => {
            "; row count estimated by the store and possibly too high, run ANALYZE TABLE for a better \
             estimate"
                .into()
        }
    };
    let mut rows = vec![PreviewRow {
        rows: Some(build.cost.rows),
        ..PreviewRow::new(preview.kind.as_str(), how, info)
    }];
    if build.indexes.is_empty() {
        return rows;
    }
    rows.extend(build.indexes.iter().map(|index| {
        let (change, how) = match &index.name {
            Some(name) => (format!("index {name}"), "built"),
            None => ("rows".into(), "copied"),
        };
        let info = format!("estimated from a sample of rows, {}", within(index.error));
        PreviewRow {
            rows: Some(index.entries),
            bytes: Some(index.bytes),
            ..PreviewRow::new(change, how, info)
        }
    }));
    let mut needs = resource_rows(build, ctx.engine.price(&build.cost));
    if preview.missing_scope.is_some() {
        needs[0] = PreviewRow::new("time", "takes", "unknown, because no worker is running");
    }
    rows.extend(needs);
    rows
}

fn within(error: f64) -> String {
    format!("± {:.0} %", (error * 100.0).ceil().max(1.0))
}

/// Returns whether the statement changes only secondary indexes.
fn changes_only_indexes(statement: &DdlStatement) -> bool {
    let is_of_index = |action: &Action| match action {
        Action::AddIndex(spec) => !spec.primary,
        action => matches!(
            action,
            Action::DropIndex { .. }
                | Action::RenameIndex { .. }
                | Action::IndexVisibility { .. }
                | Action::RebuildIndex { .. }
        ),
    };
    matches!(statement, DdlStatement::AlterTable { actions, .. } if actions.iter().all(is_of_index))
}

/// Returns a row for each lock that the job takes on a table of `schema`.
fn lock_rows(
    ctx: &SessionContext,
    preview: &DdlPreview,
    schema: &SchemaView,
    settings: &JobSettings,
) -> Vec<PreviewRow> {
    let (bound_ms, ceiling_ms) = (settings.max_block_ms, settings.block_ceiling_ms);
    let longer = match ceiling_ms > bound_ms {
        true => {
            format!(", or {ceiling_ms} ms if transactions keep overlapping (ilmenite_ddl_block_ceiling_ms)")
        }
        false => String::new(),
    };
    let mut locks = preview.locks.clone();
    locks.sort_by_key(|(table, mode)| (*table, *mode != LockMode::Write));
    locks.dedup_by_key(|(table, _)| *table);
    let rows = locks.into_iter().filter_map(|(id, mode)| {
        let (database, table) = (&schema.schema_of(id)?.name, schema.table_by_id(id)?);
        let kind = table.kind().trim_start_matches("BASE ").to_lowercase();
        let object = match ctx
            .privileges
            .grants
            .sees_table(&database.lower, &table.name.lower)
        {
            true => format!("{kind} {database}.{}", table.name),
            false => format!("a {kind} that you have no privileges on"),
        };
        let (lock, waiting) = match mode {
            LockMode::Write => ("an exclusive lock", "reads and writes"),
            LockMode::Read => ("a shared lock", "writes"),
        };
        let info = format!(
            "takes {lock}; {waiting} wait for up to {bound_ms} ms per attempt (ilmenite_ddl_max_block_ms){longer}"
        );
        Some(PreviewRow {
            finding: table.has_rows().then_some(FindingKind::Blocking),
            ..PreviewRow::new(object, "locks", info)
        })
    });
    rows.collect()
}

/// Returns the rows about the job's waits for a worker or a command, and about undoing it.
fn control_rows(preview: &DdlPreview, settings: &JobSettings) -> Vec<PreviewRow> {
    let mut rows = Vec::from_iter(preview.missing_scope.iter().map(|scope| {
        let info = format!("no live node has the service scope '{scope}', so the job waits until one starts");
        PreviewRow::new("a worker", "waits for", info)
    }));
    if preview.is_postponed {
        let info = "the job stops before the change becomes visible (ilmenite_ddl_postpone_publish)";
        rows.push(PreviewRow::new("ADMIN COMPLETE DDL JOBS", "waits for", info));
    }
    let ended = preview
        .warnings
        .iter()
        .filter(|warning| warning.code == code::cannot_undo_job);
    rows.extend(ended.map(|warning| PreviewRow::new("undo window", "ends", &*warning.message)));
    let recovery = preview.losses.iter().find_map(|loss| loss.undo);
    let hours = settings.undo_seconds / 3600;
    rows.push(
        match preview
            .can_be_undone
            .then_some("ADMIN UNDO DDL JOBS")
            .or(recovery)
        {
            Some(statement) => {
                PreviewRow::new("undo", "can be undone", format!("by {statement}, for {hours} h"))
            }
            None if hours == 0 => PreviewRow::new("undo", "is final", "ilmenite_ddl_undo_hours is 0"),
            None => PreviewRow::new(
                "undo",
                "is final",
                "ADMIN UNDO DDL JOBS does not apply to this change",
            ),
        },
    );
    rows
}

/// Finds redundant indexes: non-unique indexes whose columns are a prefix of another index, where at least
/// one of the two is new.
fn superfluous(before: &TableInfo, after: &TableInfo) -> Vec<PreviewRow> {
    let is_new = |index: &IndexInfo| before.index_by_id(index.id).is_none();
    let stands_for = |wider: &IndexInfo, index: &IndexInfo| {
        let serves = wider.state == SchemaState::Public && !wider.invisible && wider.condition.is_empty();
        // If two indexes are identical, the newer one is reported as redundant.
        let is_more = wider.columns.len() > index.columns.len() || wider.unique || wider.id < index.id;
        // MATCH needs a FULLTEXT index on exactly its columns, so a wider one cannot replace it.
        let is_twin = index.begins_with(wider) && index.kind.fulltext() == wider.kind.fulltext();
        serves && is_more && wider.begins_with(index) && (index.has_column_keys() || is_twin)
    };
    let found = after
        .indexes
        .iter()
        .filter(|index| !index.unique)
        .filter_map(|index| {
            let others = after
                .indexes
                .iter()
                .filter(|other| is_new(other) || is_new(index));
            let wider = others.into_iter().find(|other| stands_for(other, index))?;
            let info = format!("{} begins with the same columns", wider.name);
            Some(PreviewRow::new(
                format!("index {}", index.name),
                "is superfluous",
                info,
            ))
        });
    found.collect()
}
