//! Lets the old server parse a new view or stored program, which the log repeats as the client wrote it. The
//! statement is only prepared there, so this works on a read-only server and changes nothing.
//! MySQL 5.7 and MariaDB also parse the expressions of tables, because they lack some of MySQL 8's syntax.

use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_alter::{AlterAction, DdlStatement, IndexSpec, JobRequest, ProgramAction};
use ilmenite_binlog::sql_mode_names;
use ilmenite_catalog::{ColumnInfo, DefaultKind, Name, ReplicaDialect, ReverseStream, SchemaView};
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

struct Definition<'a> {
    database: &'a str,
    sql: String,
    sql_mode: u64,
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
        let covered = |stream: &ReverseStream| {
            definition(&view, stream, &request.statement).filter(|new| stream.covers(new.database))
        };
        let Some(definition) = stream.and_then(covered) else {
            return Ok(());
        };
        let checked = tokio::time::timeout(TIME_LIMIT, rejection(services, &definition)).await;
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

fn definition<'a>(
    view: &'a SchemaView,
    stream: &ReverseStream,
    statement: &DdlStatement,
) -> Option<Definition<'a>> {
    let zone = meaning::named_zone(view, statement).or_else(|| expression_zone(statement));
    let (schema, (sql, sql_mode)) = match statement {
        DdlStatement::CreateView(create) => {
            let new = create.view.view.as_deref()?;
            (&create.schema, (logged_view_query(new, view), new.sql_mode))
        }
        DdlStatement::Program(program) => {
            let text = match &program.action {
                ProgramAction::CreateRoutine { routine, .. } => {
                    (routine.create_statement(), routine.context.sql_mode)
                }
                ProgramAction::CreateTrigger { table, trigger, .. } => {
                    (trigger.create_statement(table), trigger.context.sql_mode)
                }
                ProgramAction::CreateEvent { event, .. } => {
                    (as_procedure(&event.body), event.context.sql_mode)
                }
                ProgramAction::AlterEvent { change, .. } => {
                    let body = change
                        .body
                        .as_deref()
                        .or(change.schedule.as_ref().map(|_| "DO 0"))?;
                    (as_procedure(body), change.context.sql_mode)
                }
                _ => return None,
            };
            (&program.schema, text)
        }
        _ if zone.is_some() || stream.dialect == ReplicaDialect::MariaDb || stream.version < (8, 0, 21) => {
            let (schema, expressions) = table_expressions(statement)?;
            (
                schema,
                (as_procedure(&format!("SELECT ({})", expressions.join("), ("))), 0),
            )
        }
        _ => return None,
    };
    Some(Definition {
        database: &view.schema(&schema.lower)?.name.original,
        sql,
        sql_mode,
        zone,
    })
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

/// Returns the error with which the old server rejects the definition.
async fn rejection(services: &NodeServices, definition: &Definition<'_>) -> Result<Option<Error>> {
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
    let first = parse(&mut old, definition).await?;
    if first.as_ref().is_none_or(|error| error.code == code::syntax) {
        return Ok(first);
    }
    // The definition may use a table, column or function that the old server has yet to create.
    let end = log.current().await?;
    let end = file_number(&end.file).map(|file| (file, end.offset));
    while applied_position(&source, &mut old).await? < end {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    parse(&mut old, definition).await
}

async fn parse(old: &mut Conn, definition: &Definition<'_>) -> Result<Option<Error>> {
    let mut modes = sql_mode_names(definition.sql_mode, false);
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
        if let Some(zone) = &definition.zone {
            execute(old, &format!("SET time_zone = {}", literal(zone))).await?;
        }
        execute(old, &format!("USE {}", name(definition.database))).await?;
        prepare(old, &definition.sql).await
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
