//! Implements `EXPLAIN FOR SCRIPT`, which previews the statements of SQL scripts in order and changes nothing.
//!
//! 1. `StatementReader` splits a script into statements, in the `sql_mode` that the script has set so far.
//! 2. `simulator` applies each statement to a copy of the session and of the schema.
//! 3. The objects that a statement breaks are checked again at the end, because a later one may repair them.

mod simple_dml;
mod simulator;

use std::sync::Arc;

use ilmenite_base::ErrorClass;
use ilmenite_catalog::SchemaView;
use ilmenite_ddl::ValidationOutcome;
use ilmenite_error::{Error, Result};
use ilmenite_executor::Row;
use ilmenite_explain::preview::{FindingKind, PreviewRow, changes_shown};
use ilmenite_explain::text_column;
use ilmenite_formats::decode_script;
use ilmenite_infoschema::show::object_definitions;
use ilmenite_parser::ExplainFormat;
use ilmenite_parser::sql::Expr;
use ilmenite_plan::ResultColumn;
use ilmenite_script::StatementReader;
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::int_column;
use ilmenite_session::simulation::changed_tables;
use ilmenite_session::statement::evaluate;
use ilmenite_types::Datum;
use serde_json::{Value, json};

use simulator::ScriptSimulator;

/// The number of copies of a report that are in memory while the result is built.
const REPORT_COPIES: u64 = 3;

/// The preview of one statement of a script.
struct StatementReport {
    /// The position of the script in the list, from 1.
    script: usize,
    line: usize,
    sql: String,
    error: Option<Error>,
    plan: Vec<PreviewRow>,
    warnings: Vec<String>,
    validation: Option<ValidationOutcome>,
    /// The schema before the statement, if the statement breaks an object.
    before: Option<Arc<SchemaView>>,
}

impl StatementReport {
    fn to_json(&self) -> Value {
        let findings = self.plan.iter().filter_map(|row| Some(json!({"kind": row.finding?, "command": row.command, "message": format!("{}: {}", row.change, row.info.trim_start_matches("warning: "))})));
        json!({
            "script": self.script,
            "line": self.line,
            "sql": self.sql,
            "error": self.error.as_ref().map(|error| json!({"code": error.code, "message": error.message})),
            "findings": Vec::from_iter(findings),
            "plan": self.plan,
            "warnings": self.warnings,
            "validation": self.validation,
        })
    }
}

pub(super) async fn explain_script(
    ctx: &mut SessionContext,
    texts: &[Expr],
    params: &[Datum],
    validates: bool,
    format: ExplainFormat,
) -> Result<(Vec<ResultColumn>, Vec<Row>)> {
    let mut simulator = ScriptSimulator::begin(ctx, validates).await?;
    let (first, mut reports, mut held) = (simulator.ctx.schema(), Vec::new(), ctx.memory.empty_reservation());
    for (script, text) in (1..).zip(texts) {
        let Datum::Bytes(text) = evaluate(ctx, text, params).await? else {
            return Err(Error::wrong_arguments("EXPLAIN FOR SCRIPT"));
        };
        let text = decode_script(&text).map_err(|error| Error::other(ErrorClass::User, error.0))?;
        let mut reader = StatementReader::new(&text);
        simulator.begin_file(ctx);
        while let Some(statement) = reader.next(&simulator.ctx) {
            tokio::task::yield_now().await;
            let before = simulator.ctx.schema();
            simulator.ctx.warnings.clear();
            let result = match statement.parsed {
                Ok((statements, at)) => simulator.apply(&statements[at]).await,
                Err(error) => Err(error),
            };
            ctx.statement.check()?;
            let validation = simulator.take_validation()?;
            let validated = validation.as_ref().map_or(Vec::new(), validation_rows);
            let has_problems = validated.iter().any(|row| row.finding.is_some());
            let (plan, error) = match result {
                Ok(plan) => (plan.into_iter().chain(validated).collect(), None),
                Err(error) if has_problems => (validated, Some(error)),
                // An unavailable store says nothing about the statement.
                Err(error) if error.class() == ErrorClass::Transient => return Err(error),
                Err(error) if simulator.may_lack_objects && error.code != ilmenite_error::code::syntax => {
                    let info = format!(
                        "it fails unless an earlier unchecked statement prevents this: {}",
                        error.message
                    );
                    let row = PreviewRow::new(format!("error {}", error.code), "not run", info);
                    (vec![row.found(FindingKind::Unchecked)], None)
                }
                Err(error) => (vec![invalid_row(&error)], Some(error)),
            };
            let warnings = simulator.ctx.warnings.kept().iter();
            let report = StatementReport {
                script,
                line: statement.line,
                sql: statement.sql,
                error,
                validation,
                warnings: warnings.map(|warning| warning.message.clone()).collect(),
                before: plan.iter().any(|row| row.broken.is_some()).then_some(before),
                plan,
            };
            held.grow(REPORT_COPIES * report.to_json().to_string().len() as u64)?;
            reports.push(report);
        }
        if let Some(last) = reports.last_mut() {
            last.plan
                .extend(simulator.end_file().err().as_ref().map(invalid_row));
        }
    }
    let last = simulator.ctx.schema();
    for report in &mut reports {
        if let Some(before) = &report.before {
            simulator
                .previewer
                .impact
                .note_repairs(ctx, &mut report.plan, before, &last)
                .await?;
        }
    }
    if format != ExplainFormat::Json {
        return as_table(reports);
    }
    let statements = Vec::from_iter(reports.iter().map(StatementReport::to_json));
    let recorded = simulator.previewer.impact.coverage();
    let report =
        json!({"statements": statements, "schema": final_schema(ctx, &first, &last), "recorded": recorded});
    Ok((
        vec![text_column("EXPLAIN")],
        vec![vec![Datum::text(report.to_string())]],
    ))
}

fn invalid_row(error: &Error) -> PreviewRow {
    PreviewRow::new(format!("error {}", error.code), "invalid", &*error.message).found(FindingKind::Invalid)
}

/// Returns a row for each problem, followed by its examples, or one row if a validation found no problem.
fn validation_rows(outcome: &ValidationOutcome) -> Vec<PreviewRow> {
    let mut rows = Vec::new();
    for problem in &outcome.problems {
        let change = format!("error {}", problem.code);
        let row = PreviewRow::new(&change, "conflicts", problem.to_string()).found(FindingKind::Conflicts);
        rows.push(PreviewRow {
            rows: Some(problem.rows),
            ..row
        });
        rows.extend(
            problem
                .examples
                .iter()
                .map(|example| PreviewRow::new(&change, "example", example.to_string())),
        );
    }
    if rows.is_empty() && !outcome.tables.is_empty() {
        let info = format!("no row fails the change; rows read: {}", outcome.rows_scanned);
        rows.push(PreviewRow {
            rows: Some(outcome.rows_scanned),
            ..PreviewRow::new("rows", "validated", info)
        });
    }
    rows
}

/// Returns the rows of each statement's EXPLAIN, after the statement's position.
fn as_table(reports: Vec<StatementReport>) -> Result<(Vec<ResultColumn>, Vec<Row>)> {
    let (mut positions, mut plan) = (Vec::new(), Vec::new());
    for report in reports {
        plan.extend(report.plan);
        plan.extend(
            report
                .warnings
                .into_iter()
                .map(|text| PreviewRow::new("statement", "warns", text)),
        );
        positions.resize(plan.len(), [report.script, report.line]);
    }
    let (mut columns, mut rows) = changes_shown(plan, ExplainFormat::Row)?;
    columns.splice(0..0, [int_column("script"), int_column("line")]);
    for (row, position) in rows.iter_mut().zip(positions) {
        row.splice(0..0, position.map(|number| Datum::Int(number as i64)));
    }
    Ok((columns, rows))
}

/// Returns the objects of the current database, and of each database that differs between the two schemas.
fn final_schema(ctx: &SessionContext, first: &Arc<SchemaView>, last: &Arc<SchemaView>) -> Vec<Value> {
    let changed = [changed_tables(first, last), changed_tables(last, first)].concat();
    let (old, new, mut objects) = (
        ctx.simulating(first.clone()),
        ctx.simulating(last.clone()),
        Vec::new(),
    );
    for schema in last.schemas() {
        let (database, earlier) = (&schema.name.original, first.schema(&schema.name.lower));
        let is_listed = ctx.database.as_ref() == Some(database)
            || earlier != Some(schema)
            || changed.iter().any(|(name, _)| **name == schema.name)
            || !first.programs(database).eq(last.programs(database));
        if !is_listed {
            continue;
        }
        let mut known = earlier.map_or(Vec::new(), |schema| object_definitions(&old, schema));
        known.sort_unstable();
        for object in object_definitions(&new, schema) {
            let [kind, name, definition] = &object;
            objects.push(json!({
                "database": database,
                "name": name,
                "type": kind,
                "definition": definition,
                "changed": known.binary_search(&object).is_err(),
            }));
        }
    }
    objects
}
