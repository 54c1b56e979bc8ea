//! Has the server preview a migration's scripts, prints the report, and decides whether the check passes.

use std::collections::BTreeMap;
use std::io::Write;

use clap::ValueEnum;
use mysql_async::prelude::Queryable;
use serde_json::{Value, json};

use super::ExplainArgs;
use super::migration_files::MigrationFiles;
use crate::client::grid::{grid, printable};
use crate::client::text;

/// The maximum number of characters of a statement in the table.
const STATEMENT_CHARS: usize = 60;

/// The values of `how` for the rows that are printed as notes, unless they are findings.
const NOTED: [&str; 6] = [
    "validated",
    "fails",
    "gets other columns",
    "is interrupted",
    "is superfluous",
    "waits for",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum FindingKind {
    /// The server would reject the statement
    Invalid,
    /// Existing rows would fail the change (--validate)
    Conflicts,
    /// The statement discards data
    Destructive,
    /// The statement takes a table lock
    Blocking,
    /// A view, stored program or recorded statement would fail afterwards
    Breaks,
    /// The statement's effects cannot be previewed
    Unchecked,
}

/// Prints the report, and fails if it has a finding that is not allowed.
pub(super) async fn check(args: &ExplainArgs, files: MigrationFiles) -> Result<(), String> {
    let (names, scripts): (Vec<String>, Vec<Vec<u8>>) = files.scripts.into_iter().unzip();
    let mut report = request_report(args, scripts).await?;
    let mut failures: BTreeMap<String, usize> = BTreeMap::new();
    for statement in report["statements"].as_array_mut().into_iter().flatten() {
        let script = statement["script"].as_u64().unwrap_or(0) as usize;
        statement["file"] = json!(names.get(script.wrapping_sub(1)));
        for finding in statement["findings"].as_array_mut().into_iter().flatten() {
            let kind = string(&finding["kind"]);
            let is_allowed = FindingKind::from_str(&kind, false).is_ok_and(|kind| args.allow.contains(&kind));
            finding["allowed"] = is_allowed.into();
            if !is_allowed {
                *failures.entry(kind).or_default() += 1;
            }
        }
    }
    report["skipped"] = files.skipped.into();
    report["passed"] = failures.is_empty().into();
    let output = if args.json {
        format!("{report:#}\n")
    } else {
        as_text(&report)
    };
    match std::io::stdout().write_all(output.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(format!("cannot print the report: {error}"))
        }
        _ if failures.is_empty() => Ok(()),
        _ => {
            let counts = Vec::from_iter(failures.iter().map(|(kind, count)| format!("{count} {kind}")));
            Err(format!("the check failed; findings: {}", counts.join(", ")))
        }
    }
}

async fn request_report(args: &ExplainArgs, scripts: Vec<Vec<u8>>) -> Result<Value, String> {
    let mut conn = args.server.connect(args.database.as_deref()).await?;
    let limit: Option<usize> = conn
        .query_first("SELECT @@max_allowed_packet")
        .await
        .map_err(text)?;
    let bytes: usize = scripts.iter().map(Vec::len).sum();
    if let Some(limit) = limit.filter(|limit| bytes >= *limit) {
        return Err(format!(
            "the files have {bytes} bytes, but the server's max_allowed_packet is {limit}"
        ));
    }
    // The scripts are parameters, so that no part of them can be taken for a statement to run.
    let validation = if args.validate { " WITH VALIDATION" } else { "" };
    let explain = format!(
        "EXPLAIN FORMAT = JSON FOR SCRIPT {}{validation}",
        vec!["?"; scripts.len()].join(", ")
    );
    let prepared = conn.prep(explain).await.map_err(|error| {
        format!(
            "the server cannot check files; it may be older than this client: {}",
            text(error)
        )
    })?;
    let report: Option<Vec<u8>> = conn.exec_first(prepared, scripts).await.map_err(text)?;
    serde_json::from_slice(&report.unwrap_or_default())
        .map_err(|error| format!("cannot read the server's report: {error}"))
}

fn string(value: &Value) -> String {
    printable(value.as_str().unwrap_or_default())
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Formats the report: a table of the statements, the changed definitions, and then the notes and findings.
fn as_text(report: &Value) -> String {
    let (mut rows, mut details) = (Vec::new(), String::new());
    for skipped in items(&report["skipped"]) {
        details += &format!("skipped {}\n", string(skipped));
    }
    for statement in items(&report["statements"]) {
        let location = format!("{}:{}", string(&statement["file"]), statement["line"]);
        let (mut kinds, mut messages) = (Vec::new(), Vec::new());
        for finding in items(&statement["findings"]) {
            let kind = string(&finding["kind"])
                + if finding["allowed"] == true {
                    " (allowed)"
                } else {
                    ""
                };
            let message = string(&finding["message"]);
            details += &format!("{location}: {kind}: {message}\n");
            details += &examples(items(&statement["plan"]), &message);
            kinds.push(kind);
            messages.push(message);
        }
        for row in items(&statement["plan"]) {
            let [change, how, info] = ["change", "how", "info"].map(|field| string(&row[field]));
            if NOTED.contains(&&*how) && !messages.contains(&format!("{change}: {info}")) {
                details += &format!("{location}: note ({how}): {change}: {info}\n");
            }
        }
        for warning in items(&statement["warnings"]) {
            details += &format!("{location}: note: {}\n", string(warning));
        }
        kinds.dedup();
        rows.push(table_row(location, statement, &kinds));
    }
    let mut text = grid(
        &["LOCATION", "STATEMENT", "HOW", "ROWS", "TIME", "UNDO", "FINDINGS"],
        &rows,
    );
    for object in items(&report["schema"])
        .iter()
        .filter(|object| object["changed"] == true)
    {
        let lines = object["definition"].as_str().unwrap_or_default().lines();
        let definition = Vec::from_iter(lines.map(printable)).join("\n");
        text += &format!(
            "\n-- Final definition in {}\n{definition};\n",
            string(&object["database"])
        );
    }
    if report["passed"] == true {
        details += &format!(
            "The check passed. Statements: {}. Nothing was changed.\n",
            rows.len()
        );
    }
    text + "\n" + &details
}

/// Formats the examples that follow the plan row of the finding with this message.
fn examples(plan: &[Value], message: &str) -> String {
    let is_other = |row: &&Value| format!("{}: {}", string(&row["change"]), string(&row["info"])) != message;
    let rows = plan
        .iter()
        .skip_while(is_other)
        .skip(1)
        .take_while(|row| row["how"] == "example");
    rows.fold(String::new(), |text, row| {
        text + "    " + &string(&row["info"]) + "\n"
    })
}

fn table_row(location: String, statement: &Value, kinds: &[String]) -> Vec<String> {
    let mut sql = Vec::from_iter(string(&statement["sql"]).split_whitespace()).join(" ");
    if sql.chars().count() > STATEMENT_CHARS {
        sql = sql.chars().take(STATEMENT_CHARS - 3).collect::<String>() + "...";
    }
    let (plan, first) = (items(&statement["plan"]), &statement["plan"][0]);
    let seconds = plan.iter().find_map(|row| row["estSeconds"].as_f64());
    let undo = plan.iter().find_map(|row| match row["how"].as_str()? {
        "can be undone" => Some("yes"),
        "is final" => Some("no"),
        _ => None,
    });
    vec![
        location,
        sql,
        string(&first["how"]),
        first["estRows"]
            .as_u64()
            .map_or(String::new(), |rows| rows.to_string()),
        seconds.map_or(String::new(), |seconds| format!("{seconds:.1} s")),
        undo.unwrap_or_default().to_owned(),
        kinds.join(", "),
    ]
}
