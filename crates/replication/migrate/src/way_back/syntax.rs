//! Lets the old server parse a new view or stored program, which the log repeats as the client wrote it. The
//! statement is only prepared there, so this works on a read-only server and changes nothing.
//! MySQL 5.7 and MariaDB also parse the expressions of tables, because they lack some of MySQL 8's syntax.
//!
//! The definitions in other databases are parsed too, because a replica applies its database filter only to a
//! statement that it has parsed.

use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_alter::{
    AdoptTable, AdoptTables, AlterAction, DdlStatement, IndexSpec, JobRequest, ProgramAction, ProgramChange,
};
use ilmenite_binlog::sql_mode_names;
use ilmenite_catalog::{
    ColumnInfo, DatabaseProgram, DefaultKind, EventInfo, Name, ReplicaDialect, ReverseStream, RoutineInfo,
    SchemaView, TableInfo, TriggerInfo,
};
use ilmenite_error::{Error, Result, code};
use ilmenite_parser::split_time_zone;
use ilmenite_session::NodeServices;
use ilmenite_source::{BinaryLog, file_number, logged_view_query, logged_zone};
use mysql_async::Conn;

use super::description::applied_position;
use super::meaning;
use crate::job::{interrupted, is_about_object};
use crate::records;
use crate::source_server::{SourceServer, execute};
use crate::sql_text::{literal, name};

const TIME_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The errors that follow successful parsing: the statement cannot be prepared (1295), the server is read-only
/// (1290), or the job's account lacks a privilege that replication does not need.
const ACCEPTED_CODES: [u16; 7] = [1295, 1290, 1044, 1142, 1143, 1227, 1370];

struct Definition {
    /// The database in which the old server resolves the definition, or `None` if only the syntax counts.
    database: Option<String>,
    text: DefinitionText,
    /// The time zone that the old server must know.
    zone: Option<String>,
}

/// Fails if the request defines a view or stored program that the old server of a migration would reject.
pub fn check_on_old_server<'a>(
    services: &'a NodeServices,
    request: &'a JobRequest,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let view = services.catalog.view();
        let applies = |stream: &&ReverseStream| {
            stream.dialect != ReplicaDialect::Ilmenite && request.settings.origin.is_client()
        };
        let stream = view.reverse_stream().filter(applies);
        if let Some(problem) = stream.and_then(|stream| meaning::problem(&view, stream, &request.statement)) {
            return Err(Error::unsupported_ddl(ReverseStream::refusal(problem)));
        }
        let Some(stream) = stream else {
            return Ok(());
        };
        let definitions = definitions(&view, stream, &request.statement);
        if definitions.is_empty() {
            return Ok(());
        }
        let checked = tokio::time::timeout(TIME_LIMIT, rejection(services, &definitions)).await;
        let problem = match checked.unwrap_or_else(|_| Err(interrupted("it has not caught up in time"))) {
            Ok(None) => return Ok(()),
            Ok(Some(error)) if error.code == code::unknown_time_zone => format!(
                "the old server lacks the time zone ({}); load its time zone tables, or set time_zone to an offset",
                error.message
            ),
            Ok(Some(error)) => format!(
                "the old server rejects the definition with error {} ({})",
                error.code, error.message
            ),
            Err(error) => format!(
                "the old server cannot check the definition ({}); try again later",
                error.message
            ),
        };
        Err(Error::unsupported_ddl(ReverseStream::refusal(&problem)))
    })
}

/// The text of a definition, and the `sql_mode` in which it is parsed.
type DefinitionText = (String, u64);

fn routine_text(routine: &RoutineInfo) -> DefinitionText {
    (routine.create_statement(), routine.context.sql_mode)
}

fn event_text(event: &EventInfo) -> DefinitionText {
    (as_procedure(&event.body), event.context.sql_mode)
}

fn trigger_text(trigger: &TriggerInfo, table: &Name) -> DefinitionText {
    (trigger.create_statement(table), trigger.context.sql_mode)
}

fn view_text(table: &TableInfo, view: &SchemaView) -> Option<DefinitionText> {
    let new = table.view.as_deref()?;
    Some((logged_view_query(new, view), new.sql_mode))
}

/// Returns the views, programs and expressions that the log will contain for the statement.
fn definitions(view: &SchemaView, stream: &ReverseStream, statement: &DdlStatement) -> Vec<Definition> {
    if let DdlStatement::AdoptTables(adopted) = statement {
        return restored_definitions(view, adopted);
    }
    let zone = meaning::named_zone(view, statement).or_else(|| expression_zone(statement));
    let parses_expressions =
        zone.is_some() || stream.dialect == ReplicaDialect::MariaDb || stream.version < (8, 0, 21);
    let found = match statement {
        DdlStatement::CreateView(create) => view_text(&create.view, view).map(|text| (&create.schema, text)),
        DdlStatement::Program(program) => program_text(view, program).map(|text| (&program.schema, text)),
        _ if parses_expressions => table_expressions(statement).map(|(schema, expressions)| {
            let query = format!("SELECT ({})", expressions.join("), ("));
            (schema, (as_procedure(&query), 0))
        }),
        _ => None,
    };
    Vec::from_iter(found.and_then(|(schema, text)| {
        let database = &view.schema(&schema.lower)?.name.original;
        let database = stream.covers(database).then(|| database.clone());
        Some(Definition { database, text, zone })
    }))
}

fn program_text(view: &SchemaView, program: &ProgramChange) -> Option<DefinitionText> {
    match &program.action {
        ProgramAction::CreateRoutine { routine, .. } => Some(routine_text(routine)),
        ProgramAction::CreateTrigger { table, trigger, .. } => Some(trigger_text(trigger, table)),
        ProgramAction::CreateEvent { event, .. } => Some(event_text(event)),
        ProgramAction::AlterEvent { name, change } => match &change.body {
            Some(body) => Some((as_procedure(body), change.context.sql_mode)),
            // The log repeats the whole event after these changes.
            None if change.schedule.is_some() || change.rename.is_some() || change.preserve.is_some() => view
                .event(&program.schema.lower, &name.lower)
                .map(|event| event_text(event)),
            None => None,
        },
        _ => None,
    }
}

/// Returns the views and programs of a RESTORE. Only their syntax counts, because the old server gets their tables
/// together with them.
fn restored_definitions(view: &SchemaView, adopted: &AdoptTables) -> Vec<Definition> {
    let programs = adopted.programs.iter().map(|(_, program)| match program {
        DatabaseProgram::Routine(routine) => routine_text(routine),
        DatabaseProgram::Event(event) => event_text(event),
    });
    let of_tables = adopted.tables.iter().flat_map(|AdoptTable { table, .. }| {
        let triggers = table.triggers.iter();
        let triggers = triggers.map(|trigger| trigger_text(trigger, &table.name));
        triggers.chain(view_text(table, view))
    });
    let definition = |text| Definition {
        database: None,
        text,
        zone: None,
    };
    programs.chain(of_tables).map(definition).collect()
}

/// Returns the zone that the log will specify for the statement's generated columns, constraints and indexes.
fn expression_zone(statement: &DdlStatement) -> Option<String> {
    let mut statement = statement.clone();
    let expressions = statement.row_expressions_mut();
    expressions
        .iter()
        .find_map(|(text, _)| split_time_zone(text).1.map(logged_zone))
}

/// Wraps a statement so that the old server parses it without resolving its tables and columns.
fn as_procedure(body: &str) -> String {
    format!("CREATE PROCEDURE p() {body}")
}

/// Returns the database and the new expressions of a CREATE TABLE or ALTER TABLE that has any.
fn table_expressions(statement: &DdlStatement) -> Option<(&Name, Vec<&str>)> {
    fn of_column(column: &ColumnInfo) -> &str {
        let default = column.default_kind().expression();
        default.unwrap_or(&column.generated.expression)
    }
    /// Only an expression with a zone counts, because other checks judge the indexes of older servers.
    fn of_index(index: &IndexSpec) -> Option<&str> {
        let mut parts = index.columns.iter().filter_map(|part| part.expression.as_deref());
        parts.find(|text| split_time_zone(text).1.is_some())
    }
    let (schema, mut expressions): (_, Vec<&str>) = match statement {
        DdlStatement::CreateTable(create) => {
            let checks = create
                .table
                .checks
                .list
                .iter()
                .map(|check| check.condition.as_str());
            (
                &create.schema,
                (create.table.columns.iter().map(of_column).chain(checks))
                    .chain(create.indexes.iter().filter_map(of_index))
                    .collect(),
            )
        }
        DdlStatement::AlterTable { table, actions } => {
            let texts = actions.iter().filter_map(|action| match action {
                AlterAction::AddColumn { column, .. } | AlterAction::ModifyColumn { column, .. } => {
                    Some(of_column(column))
                }
                AlterAction::AddCheck(check) => Some(check.condition.as_str()),
                AlterAction::AddIndex(index) => of_index(index),
                AlterAction::SetDefault { default, is_expr, .. } => {
                    DefaultKind::new(default.as_deref(), *is_expr).expression()
                }
                _ => None,
            });
            (&table.schema, texts.collect())
        }
        _ => return None,
    };
    expressions.retain(|text| !text.is_empty());
    (!expressions.is_empty()).then_some((schema, expressions))
}

/// Returns the error with which the old server rejects one of the definitions.
async fn rejection(services: &NodeServices, definitions: &[Definition]) -> Result<Option<Error>> {
    let jobs = records::jobs(&services.store).await?;
    let job = jobs
        .into_iter()
        .map(|row| row.value)
        .find(|job| job.switch.is_reversed && !job.phase.is_final());
    let Some((job, log)) = job.zip(BinaryLog::of(&services.catalog)) else {
        return Ok(None);
    };
    let url = records::url(services, job.id).await?;
    let source = SourceServer::of_job(&job, url.as_deref())?;
    let mut old = source.connect().await?;
    for definition in definitions {
        match parse(&mut old, definition).await? {
            Some(error) if error.code == code::syntax => return Ok(Some(error)),
            Some(_) if definition.database.is_some() => {}
            _ => continue,
        }
        // The definition may use a table, column or function that the old server has yet to create.
        let end = log.current().await?;
        let end = file_number(&end.file).map(|file| (file, end.offset));
        while applied_position(&source, &mut old).await? < end {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if let Some(error) = parse(&mut old, definition).await? {
            return Ok(Some(error));
        }
    }
    Ok(None)
}

async fn parse(old: &mut Conn, definition: &Definition) -> Result<Option<Error>> {
    let (sql, sql_mode) = &definition.text;
    let mut modes = sql_mode_names(*sql_mode, false);
    // Only these modes affect parsing, and the old server may not know all of the others.
    modes.retain(|mode| {
        [
            "ANSI_QUOTES",
            "IGNORE_SPACE",
            "NO_BACKSLASH_ESCAPES",
            "PIPES_AS_CONCAT",
        ]
        .contains(mode)
    });
    execute(old, &format!("SET sql_mode = {}", literal(&modes.join(",")))).await?;
    let parsing = async {
        if let Some((zone, _)) = definition.zone.as_ref().zip(definition.database.as_ref()) {
            execute(old, &format!("SET time_zone = {}", literal(zone))).await?;
        }
        // Without a current database, the parser would stop at the first unqualified name.
        let database = definition.database.as_deref().unwrap_or("information_schema");
        execute(old, &format!("USE {}", name(database))).await?;
        prepare(old, sql).await
    };
    match parsing.await {
        Err(error) if ACCEPTED_CODES.contains(&error.code) => Ok(None),
        Err(error) if !is_about_object(&error) => Err(error),
        parsed => Ok(parsed.err()),
    }
}

/// Prepares a statement without running it. The text is sent in hexadecimal, so that neither the client library
/// nor the session's `sql_mode` interprets it.
async fn prepare(old: &mut Conn, sql: &str) -> Result<()> {
    let digits: String = sql.bytes().map(|byte| format!("{byte:02x}")).collect();
    execute(old, &format!("SET @definition = _utf8mb4 x'{digits}'")).await?;
    execute(old, "PREPARE probe FROM @definition").await
}
