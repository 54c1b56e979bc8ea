//! Applies the statements of a script to a copy of the session and of the schema.
//!
//! Schema changes are simulated, and statements that affect only the session run in its copy. Queries and DML
//! are planned, and a validation also simulates simple UPDATEs and DELETEs. Nothing else runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::TryFutureExt;
use ilmenite_alter::ScriptRun;
use ilmenite_alter::schema::check_equal_sizes;
use ilmenite_catalog::{Name, TableId};
use ilmenite_ddl::ValidationOutcome;
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_explain::preview::{FindingKind, PreviewRow};
use ilmenite_parser::{
    Admin, AlterAction, Ddl, ParsedStatement, PartitionChange, PrepareSource, SetItem, SetScope, Statement,
    Statements, TableName, source_tokens, sql,
};
use ilmenite_plan::{InsertSource, PlannedStatementKind, Privilege};
use ilmenite_script::StatementClass;
use ilmenite_session::SessionContext;
use ilmenite_session::jobs::job_settings;
use ilmenite_session::simulation::{HypotheticalPlanner, changed_tables, check_written_constants};
use ilmenite_session::statement::run_query_into;

use super::simple_dml::simple_dml;
use crate::schema_change::{Previewer, nothing_to_drop};
use crate::script_job::{preview_backfill, preview_dml};
use crate::set::run_set;
use crate::statement::preparable::check_preparable;

pub(super) struct ScriptSimulator {
    pub ctx: Box<SessionContext>,
    pub previewer: Previewer,
    /// The prepared statements by name. `None` stands for a statement whose text is unknown.
    prepared: BTreeMap<String, Option<Arc<Statements>>>,
    /// The user variables whose values depend on something that was not run.
    unknown_variables: BTreeSet<String>,
    /// The tables to which earlier statements would have written rows.
    written: BTreeSet<TableId>,
    /// The tables whose rows earlier schema changes would have copied to other keys.
    copied: BTreeSet<TableId>,
    /// The tables and partitions that the present file creates, which no application uses yet.
    created: BTreeSet<TableId>,
    /// Whether an earlier file has already been reported for a foreign key whose sides differ.
    has_unequal_sizes: bool,
    /// Whether a statement that was not simulated may have changed the schema.
    pub may_lack_objects: bool,
    /// The tables that the present file has altered but not created.
    altered: BTreeSet<TableId>,
    created_here: BTreeSet<TableId>,
    /// The tables whose rows the present file has changed while only row ids identified them.
    written_by_row_id: BTreeSet<TableId>,
}

fn not_run(change: &str, info: &str) -> PreviewRow {
    PreviewRow::new(change, "not run", info)
}

fn applied(change: &str) -> PreviewRow {
    PreviewRow::new(change, "session", "it applies to the following statements")
}

fn unchecked(change: &str, info: &str) -> PreviewRow {
    not_run(change, info).found(FindingKind::Unchecked)
}

fn unseen_writes(table: &Name) -> String {
    format!("The rows that earlier statements write to {table} are neither counted nor validated")
}

fn copy_of(session: &SessionContext, previewer: &Previewer) -> Box<SessionContext> {
    let mut ctx = session.simulating(previewer.simulation.schema());
    // The script has already been converted from the client's character set.
    ctx.vars.set_by_name("character_set_client", "utf8mb4");
    for table in &session.temp_tables.tables {
        ctx.simulate_own(&table.database, (*table.info).clone());
    }
    ctx
}

impl ScriptSimulator {
    pub(super) async fn begin(session: &SessionContext, validates: bool) -> Result<ScriptSimulator> {
        let mut previewer = Previewer::begin(session).await?;
        previewer.is_of_file = true;
        if validates {
            // The report shows values, so the privileges for the change itself are not enough.
            let privileges = session.privileges.clone();
            previewer
                .simulation
                .validate_rows(Box::new(move |database, table| {
                    privileges.check(Privilege::Select, database, table)
                }));
        }
        Ok(ScriptSimulator {
            ctx: copy_of(session, &previewer),
            previewer,
            prepared: BTreeMap::new(),
            unknown_variables: BTreeSet::new(),
            written: BTreeSet::new(),
            copied: BTreeSet::new(),
            created: BTreeSet::new(),
            has_unequal_sizes: false,
            may_lack_objects: false,
            altered: BTreeSet::new(),
            created_here: BTreeSet::new(),
            written_by_row_id: BTreeSet::new(),
        })
    }

    /// Forgets the session state that earlier files have left, because each file's job starts with a copy of `session`.
    pub(super) fn begin_file(&mut self, session: &SessionContext) {
        self.ctx = copy_of(session, &self.previewer);
        self.prepared.clear();
        self.unknown_variables.clear();
        self.created.clear();
        self.altered.clear();
        self.created_here.clear();
        self.written_by_row_id.clear();
    }

    /// Returns the EXPLAIN rows of the script's next statement, or the error with which it would fail.
    pub(super) async fn apply(&mut self, parsed: &ParsedStatement) -> Result<Vec<PreviewRow>> {
        let Statement::Execute { name, using } = &parsed.statement else {
            if parsed.params > 0 {
                return Err(Error::syntax("near '?'"));
            }
            return self.dispatch(parsed).await;
        };
        match self.prepared.get(name).cloned() {
            None => Err(Error::unknown_statement_handler(name, "EXECUTE")),
            Some(None) => {
                self.may_lack_objects = true;
                Ok(vec![unchecked(
                    "execute",
                    "its text depends on a statement that was not run",
                )])
            }
            Some(Some(prepared)) if prepared[0].params != using.len() => {
                Err(Error::wrong_arguments("EXECUTE"))
            }
            Some(Some(prepared)) => self.dispatch(&prepared[0]).await,
        }
    }

    /// Returns the error with which the job of a file would fail after its last statement.
    pub(super) fn end_file(&mut self) -> Result<()> {
        let result = check_equal_sizes(&self.ctx.schema(), ScriptRun::PREVIEW.job);
        match std::mem::replace(&mut self.has_unequal_sizes, result.is_err()) {
            true => Ok(()),
            false => result,
        }
    }

    /// Returns the outcome of validating the last statement's rows, if they were validated.
    pub(super) fn take_validation(&mut self) -> Result<Option<ValidationOutcome>> {
        let outcome = self.previewer.simulation.take_validation()?;
        let (schema, warnings) = (self.ctx.schema(), &mut self.ctx.warnings);
        let tables = outcome.iter().flat_map(|outcome| &outcome.tables);
        for table in tables.filter_map(|id| schema.table_by_id(*self.written.get(id)?)) {
            let message = unseen_writes(&table.name);
            if warnings.kept().iter().all(|known| known.message != message) {
                warnings.push(WarningLevel::Note, code::unknown, message);
            }
        }
        Ok(outcome)
    }

    async fn dispatch(&mut self, parsed: &ParsedStatement) -> Result<Vec<PreviewRow>> {
        self.ctx.warnings.warn_all(&parsed.warnings);
        if crate::system_dump::skip(&mut self.ctx, &parsed.statement)? {
            return Ok(vec![not_run("statement", "the server skips it")]);
        }
        let class = StatementClass::of(&parsed.statement);
        let row = match &parsed.statement {
            Statement::Ddl(ddl) => return Box::pin(self.change_schema(ddl)).await,
            Statement::Query(query) => {
                // A query can assign variables with `:=`.
                if parsed.text.contains(":=") {
                    self.unknown_variables.extend(self.variables_in(parsed));
                }
                return self.plan(query, parsed.params > 0).await;
            }
            Statement::Batch(batch) => {
                self.plan(&batch.statement, false).await?;
                return Box::pin(preview_backfill(&mut self.ctx, batch)).await;
            }
            Statement::Use(database) => self.ctx.use_database(database).map(|()| applied("use"))?,
            Statement::Set(items) => Box::pin(self.set(parsed, items)).await?,
            Statement::QueryInto { query, variables } => {
                let result = match self.has_unknown_input(parsed) {
                    true => None,
                    false => Some(
                        run_query_into(&mut self.ctx, query, &[], variables)
                            .await
                            .map(drop),
                    ),
                };
                self.note_assignment(result, variables.clone())?
            }
            Statement::Prepare { name, source } => self.prepare(name, source)?,
            Statement::Deallocate { name } => match self.prepared.remove(name) {
                Some(_) => applied("deallocate"),
                None => return Err(Error::unknown_statement_handler(name, "DEALLOCATE PREPARE")),
            },
            Statement::LoadData(load) => self.load(&load.table)?,
            Statement::ImportInto(import) => self.load(&import.load.table)?,
            Statement::LockTables(_) | Statement::FlushWithReadLock(_) => {
                let info = "other sessions wait until UNLOCK TABLES, unless `ilmenite apply` runs the file";
                PreviewRow {
                    command: Some("explain"),
                    ..PreviewRow::new("lock tables", "locks", info).found(FindingKind::Blocking)
                }
            }
            Statement::Call(call) => {
                self.ctx.check_procedure_exists(&call.name)?;
                self.unknown_variables.extend(self.variables_in(parsed));
                self.may_lack_objects = true;
                unchecked("call", "the procedure is not run, so its changes are unknown")
            }
            Statement::Admin(
                Admin::UndoJobs(_)
                | Admin::PurgeJobs(_)
                | Admin::ForceJobs(_)
                | Admin::CompleteJobs(_)
                | Admin::CancelJobs(_)
                | Admin::Migration(_)
                | Admin::File { .. }
                | Admin::ForgetFile(_)
                | Admin::Switchover
                | Admin::FinalizeUpgrade
                | Admin::Unsupported(_),
            )
            | Statement::Backup(_)
            | Statement::Replica(_)
            | Statement::BinaryLog(_)
            | Statement::Signal(_)
            | Statement::Kill { .. }
            | Statement::Shutdown => unchecked("statement", "its effects cannot be previewed"),
            _ => not_run(
                "statement",
                "only its syntax is checked; it does not change the schema",
            ),
        };
        let in_job = match class {
            StatementClass::Refused(error) => Some(PreviewRow {
                command: Some("apply"),
                ..PreviewRow::new("statement", "is refused", &*error.message).found(FindingKind::Invalid)
            }),
            StatementClass::Change { is_lasting, .. } => (is_lasting
                || matches!(parsed.statement, Statement::ImportInto(_)))
            .then(PreviewRow::irreversible),
            _ => None,
        };
        Ok(Vec::from_iter([row].into_iter().chain(in_job)))
    }

    async fn change_schema(&mut self, ddl: &Ddl) -> Result<Vec<PreviewRow>> {
        let (before, ctx) = (self.ctx.schema(), &mut *self.ctx);
        if let Ddl::Program(program) = ddl
            && let Some(note) = nothing_to_drop(ctx, program)
        {
            return Ok(vec![PreviewRow::new("nothing", "instant", &*note.message)]);
        }
        let result = self.previewer.apply(ctx, ddl).await;
        let after = self.previewer.simulation.schema();
        ctx.simulated_schema = Some(after.clone());
        let mut rows = result?;
        let changed = changed_tables(&before, &after);
        let is_altered =
            |(_, table): &(_, &ilmenite_catalog::TableRef)| self.altered.contains(&table.first_id());
        if exchanges_partition(ddl) && changed.iter().any(is_altered) {
            let info = "the exchange ends the undo of the file's earlier changes to these tables; put it in a file of its own";
            rows.push(PreviewRow::new("undo", "is incomplete", info).found(FindingKind::Irreversible));
        } else if matches!(ddl, Ddl::AlterTable { .. }) && !exchanges_partition(ddl) {
            let altered = changed.iter().map(|(_, table)| table.first_id());
            self.altered
                .extend(altered.filter(|id| !self.created_here.contains(id)));
        }
        let is_renumbered = |(_, old): &(_, &ilmenite_catalog::TableRef)| {
            let new = after.table_by_lineage(old.first_id());
            self.written_by_row_id.contains(&old.first_id())
                && new.is_some_and(|new| new.lineage.handles_since != old.lineage.handles_since)
        };
        if changed.iter().any(is_renumbered) {
            let info = "it renumbers the rows that the file has changed, so their old values cannot return; put it in a file of its own";
            rows.push(PreviewRow::new("undo", "is incomplete", info).found(FindingKind::Irreversible));
        }
        let is_resized = |view| check_equal_sizes(view, ScriptRun::PREVIEW.job).is_err();
        if is_resized(&after) && !is_resized(&before) {
            let info =
                "its columns have different types until a later statement; only `ilmenite apply` allows that";
            rows.push(PreviewRow::new("foreign key", "stays enforced", info));
        }
        let mut changed_ids = changed.iter().flat_map(|(_, table)| table.physical_ids());
        if matches!(ddl, Ddl::CreateTable(_)) {
            let new = changed_tables(&after, &before)
                .into_iter()
                .map(|(_, table)| table);
            let new = new.filter(|table| before.table_by_id(table.id).is_none());
            for table in new {
                self.created.extend(table.physical_ids());
                self.created_here.insert(table.first_id());
            }
        } else if !matches!(ddl, Ddl::DropDatabase { .. })
            && !changed.is_empty()
            && changed_ids.all(|id| self.created.contains(&id))
        {
            // A table that remains may hold the only copy of rows that the file has moved into it.
            let is_dropped = changed
                .iter()
                .all(|(_, table)| after.table_by_lineage(table.first_id()).is_none());
            for row in &mut rows {
                row.finding.take_if(|kind| {
                    *kind == FindingKind::Blocking || (is_dropped && *kind == FindingKind::Destructive)
                });
            }
        }
        ctx.database
            .take_if(|name| before.schema(name).is_some() && after.schema(name).is_none());
        let counts_rows = rows.iter().any(|row| row.rows.is_some());
        for (database, old) in changed {
            let name = &old.name;
            let mut note = |message: String| ctx.warnings.push(WarningLevel::Note, code::unknown, message);
            if counts_rows && self.written.contains(&old.id) {
                note(unseen_writes(name));
            } else if counts_rows && self.copied.contains(&old.id) {
                note(format!(
                    "The row counts and estimates leave out the rows of {name} that an earlier statement copies"
                ));
            }
            let new = after
                .table(&database.lower, &name.lower)
                .filter(|_| rows[0].how == "online");
            if let Some(new) = new.filter(|new| !new.physical_ids().eq(old.physical_ids())) {
                self.copied.insert(new.id);
                self.written
                    .extend(self.written.contains(&old.id).then_some(new.id));
            }
        }
        if matches!(ddl, Ddl::CreateTable(create) if create.select.is_some()) {
            self.written
                .extend(changed_tables(&after, &before).iter().map(|(_, table)| table.id));
        }
        Ok(rows)
    }

    async fn plan(&mut self, query: &sql::Statement, has_params: bool) -> Result<Vec<PreviewRow>> {
        let planned = HypotheticalPlanner::new(&self.ctx, query, has_params)
            .await?
            .plan()
            .await?;
        if let Err(error) = check_written_constants(&self.ctx, &planned) {
            match &planned.kind {
                PlannedStatementKind::Insert(plan) if !matches!(plan.source, InsertSource::Values(..)) => {
                    let message = format!("The statement fails if it selects a row: {}", error.message);
                    self.ctx.warnings.push(WarningLevel::Note, error.code, message);
                }
                _ => return Err(error),
            }
        }
        let targets = match &planned.kind {
            PlannedStatementKind::Query { .. } => {
                let info = "it is only planned, so errors that depend on the rows are not found";
                return Ok(vec![not_run("select", info)]);
            }
            PlannedStatementKind::Insert(plan) => vec![&plan.table],
            PlannedStatementKind::Update(plan) => plan.targets.iter().map(|it| &it.table).collect(),
            PlannedStatementKind::Delete(plan) => plan.targets.iter().map(|it| &it.table).collect(),
        };
        let mut rows = Box::pin(preview_dml(&mut self.ctx, query, &targets[0].info, has_params)).await?;
        let by_row_id = targets.iter().filter(|table| !table.info.has_clustered_key());
        self.written_by_row_id
            .extend(by_row_id.map(|table| table.info.first_id()));
        let mut unseen = Vec::from_iter(targets.iter().map(|table| table.info.id));
        if let Some((table, dml)) = simple_dml(&self.ctx, query, &planned)?.filter(|_| !has_params) {
            let settings = job_settings(&self.ctx)?;
            let simulated = self.previewer.simulation.apply_dml(&table, dml, &settings);
            if self.ctx.statement.until_stopped(simulated.err_into()).await? {
                rows.push(not_run("rows", "the validation simulates it"));
                unseen.clear();
            }
        }
        self.written.extend(unseen);
        let emptied = targets
            .iter()
            .filter(|table| deletes_all_rows(query) && !self.ctx.temp_tables.has(table.info.id));
        for table in emptied {
            let info = format!(
                "deletes from table {} without a WHERE clause; only `ilmenite apply` can undo it",
                table.info.name
            );
            rows.push(PreviewRow::destructive(info).found(FindingKind::Destructive));
        }
        Ok(rows)
    }

    fn load(&mut self, name: &TableName) -> Result<PreviewRow> {
        let (schema, database, name) = (self.ctx.schema(), self.ctx.database_of(name)?, &name.name);
        if self.ctx.temp_tables.find(database, name).is_none() {
            self.ctx.check(Privilege::Insert, database, name)?;
            let table = schema
                .table(database, name)
                .ok_or_else(|| Error::no_such_table(database, name))?;
            self.written.insert(table.id);
        }
        Ok(unchecked(
            "load",
            "its files are not read; run EXPLAIN on the statement to preview them",
        ))
    }

    async fn set(&mut self, parsed: &ParsedStatement, items: &[SetItem]) -> Result<PreviewRow> {
        let (mut local, mut variables) = (Vec::new(), Vec::new());
        for item in items {
            match item {
                SetItem::Variable {
                    scope: SetScope::Global,
                    name,
                    ..
                } => drop(ilmenite_vars::find(name)?),
                SetItem::Transaction {
                    scope: SetScope::Global,
                    ..
                }
                | SetItem::Password { .. } => {}
                _ => local.push(item.clone()),
            }
            if let SetItem::UserVariable { name, .. } = item {
                variables.push(name.clone());
            }
        }
        let result = match self.has_unknown_input(parsed) {
            true => None,
            false => Some(run_set(&mut self.ctx, &local, &[]).await.map(drop)),
        };
        let sets_system_variable = variables.len() < local.len();
        Ok(match self.note_assignment(result, variables)? {
            row if row.how == "not run" && sets_system_variable => row.found(FindingKind::Unchecked),
            _ if local.len() < items.len() => {
                not_run("set", "global variables and passwords are not changed")
            }
            row => row,
        })
    }

    /// Records whether the assigned user variables are known. `result` is `None` if the statement was not tried.
    fn note_assignment(&mut self, result: Option<Result<()>>, variables: Vec<String>) -> Result<PreviewRow> {
        match result {
            Some(Ok(())) => Ok(applied("set")),
            // A simulating context refuses to read tables or to cause side effects with this code.
            Some(Err(error)) if error.code != code::not_supported_yet => Err(error),
            _ => {
                self.unknown_variables.extend(variables);
                Ok(not_run(
                    "set",
                    "the value is unknown, because it depends on rows or on side effects",
                ))
            }
        }
    }

    fn has_unknown_input(&self, parsed: &ParsedStatement) -> bool {
        parsed.params > 0 || !self.unknown_variables.is_disjoint(&self.variables_in(parsed))
    }

    fn variables_in(&self, parsed: &ParsedStatement) -> BTreeSet<String> {
        let tokens = source_tokens(parsed.text.as_bytes(), self.ctx.lex_mode());
        let names = tokens.iter().filter_map(|token| token.text.strip_prefix('@'));
        names
            .filter(|name| !name.starts_with('@'))
            .map(str::to_lowercase)
            .collect()
    }

    fn prepare(&mut self, name: &str, source: &PrepareSource) -> Result<PreviewRow> {
        self.prepared.remove(name);
        let ctx = &self.ctx;
        let text = match source {
            PrepareSource::Text(text) => Some(text.clone()),
            PrepareSource::Variable(variable) if self.unknown_variables.contains(variable) => None,
            PrepareSource::Variable(variable) => Some(ctx.user_variable_text(variable)),
        };
        let parsed = text
            .map(|text| {
                ctx.engine
                    .parses
                    .parse(text.as_bytes(), ctx.lex_mode(), &ctx.memory)
            })
            .transpose()?;
        parsed.as_deref().map(check_preparable).transpose()?;
        self.prepared.insert(name.to_owned(), parsed);
        Ok(applied("prepare"))
    }
}

/// Returns whether the statement is a DELETE that no WHERE clause, limit or join restricts.
fn deletes_all_rows(statement: &sql::Statement) -> bool {
    let sql::Statement::Delete(delete) = statement else {
        return false;
    };
    let is_join = |table: &sql::TableRef| matches!(table, sql::TableRef::Join(_));
    delete.filter.is_none() && delete.limit.is_none() && !delete.tables.iter().any(is_join)
}

fn exchanges_partition(ddl: &Ddl) -> bool {
    let is_exchange =
        |action: &AlterAction| matches!(action, AlterAction::Partitions(PartitionChange::Exchange { .. }));
    matches!(ddl, Ddl::AlterTable { actions, .. } if actions.iter().any(is_exchange))
}
