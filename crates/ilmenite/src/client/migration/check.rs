//! Has the server preview a migration's scripts, formats the report, and decides whether the check passes.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::{Value, json};

use super::allow_comments::allowed_by_comments;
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
pub(crate) enum FindingKind {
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
    /// A rollback of the file could not undo the statement. Only `apply` fails for this
    Irreversible,
}

/// The options of a check, which `explain` and `apply` share.
#[derive(Debug, Clone, Args)]
pub(crate) struct CheckArgs {
    /// Also scan the rows, and list those that would fail a change
    #[arg(long)]
    pub validate: bool,

    /// Kinds of finding that do not fail the check, separated by commas
    #[arg(
        long,
        value_name = "KIND",
        value_enum,
        value_delimiter = ',',
        ignore_case = true
    )]
    pub allow: Vec<FindingKind>,

    /// Default database for unqualified table names
    #[arg(long)]
    pub database: Option<String>,
}

/// The outcome of a check.
pub(crate) struct Report {
    pub json: Value,
    /// The number of findings of each kind that are not allowed.
    failures: BTreeMap<String, usize>,
}

impl Report {
    pub(crate) fn to_text(&self) -> String {
        as_text(&self.json)
    }

    /// Fails if the report has a finding that is not allowed.
    pub(crate) fn verdict(&self) -> Result<(), String> {
        let counts = Vec::from_iter(
            self.failures
                .iter()
                .map(|(kind, count)| format!("{count} {kind}")),
        );
        match counts.is_empty() {
            true => Ok(()),
            false => Err(format!("the check failed; findings: {}", counts.join(", "))),
        }
    }
}

/// Has the server preview the files, and marks the findings that the options or the files' comments allow.
pub(crate) async fn check(
    conn: &mut Conn,
    args: &CheckArgs,
    files: &MigrationFiles,
) -> Result<Report, String> {
    let texts = Vec::from_iter(files.scripts.iter().map(|script| script.text.clone()));
    let (mut json, mut failures) = (request_report(conn, args, texts).await?, BTreeMap::new());
    let mut allowances = Vec::with_capacity(files.scripts.len());
    for (number, script) in (1..).zip(&files.scripts) {
        let own = items(&json["statements"])
            .iter()
            .filter(|statement| statement["script"] == number);
        let lines = Vec::from_iter(own.filter_map(|statement| statement["line"].as_u64()));
        allowances.push(allowed_by_comments(script, &lines)?);
    }
    for statement in json["statements"].as_array_mut().into_iter().flatten() {
        let at = (statement["script"].as_u64().unwrap_or(0) as usize).wrapping_sub(1);
        let line = statement["line"].as_u64().unwrap_or(0);
        statement["file"] = json!(files.scripts.get(at).map(|script| &script.path));
        let is_commented = |kind| {
            allowances
                .get(at)
                .is_some_and(|allowed| allowed.contains(&(line, kind)))
        };
        for finding in statement["findings"].as_array_mut().into_iter().flatten() {
            let kind = string(&finding["kind"]);
            let is_allowed = FindingKind::from_str(&kind, false)
                .is_ok_and(|kind| args.allow.contains(&kind) || is_commented(kind));
            finding["allowed"] = is_allowed.into();
            if !is_allowed {
                *failures.entry(kind).or_default() += 1;
            }
        }
    }
    json["skipped"] = files.skipped.clone().into();
    json["passed"] = failures.is_empty().into();
    Ok(Report { json, failures })
}

async fn request_report(conn: &mut Conn, args: &CheckArgs, scripts: Vec<Vec<u8>>) -> Result<Value, String> {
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
