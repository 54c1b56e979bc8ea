//! Has the server preview a migration's scripts, and decides whether the check passes.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use ilmenite_migration_files::{MigrationScript, Placeholder};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::{Value, json};

use super::allow_comments::allowed_by_comments;
use super::report_text::{as_text, items, string};
use crate::client::text;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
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

    /// The value of a placeholder such as ${NAME}, in the files of tools that have placeholders. Can be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    pub placeholder: Vec<Placeholder>,

    /// Default database for unqualified table names
    #[arg(long)]
    pub database: Option<String>,
}

/// The outcome of a check.
pub(crate) struct Report {
    pub json: Value,
    is_for_apply: bool,
    /// The number of findings of each kind that are not allowed.
    failures: BTreeMap<String, usize>,
}

impl Report {
    pub(crate) fn to_text(&self) -> String {
        as_text(&self.json, self.is_for_apply)
    }

    pub(crate) fn creates_existing_object(&self) -> bool {
        let mut findings = items(&self.json["statements"])
            .iter()
            .flat_map(|statement| items(&statement["findings"]));
        findings.any(|finding| string(&finding["message"]).contains("already exists"))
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
            false => Err(format!(
                "the check failed; findings: {}. Correct the files, or accept a kind of finding with --allow KIND or with \
                 the comment `-- ilmenite: allow KIND`",
                counts.join(", ")
            )),
        }
    }
}

/// Has the server preview the files, and marks the findings that the options or the files' comments allow.
/// `skipped` describes the files that were left out. `command` is `apply` or `explain`.
pub(crate) async fn check(
    conn: &mut Conn,
    (command, args): (&str, &CheckArgs),
    scripts: &[&MigrationScript],
    skipped: &[String],
) -> Result<Report, String> {
    let texts = Vec::from_iter(scripts.iter().map(|script| script.text.clone()));
    let (mut json, mut failures) = (request_report(conn, args, texts).await?, BTreeMap::new());
    let mut lines: Vec<Vec<u64>> = vec![Vec::new(); scripts.len()];
    for statement in items(&json["statements"]) {
        if let Some(lines) = lines.get_mut(script_position(statement)) {
            lines.extend(statement["line"].as_u64());
        }
    }
    let mut allowances = Vec::with_capacity(scripts.len());
    for (script, lines) in scripts.iter().zip(&lines) {
        allowances.push(allowed_by_comments(script, lines)?);
    }
    for statement in json["statements"].as_array_mut().into_iter().flatten() {
        let at = script_position(statement);
        let line = statement["line"].as_u64().unwrap_or(0);
        statement["file"] = json!(scripts.get(at).map(|script| &script.path));
        let is_commented = |kind| {
            allowances
                .get(at)
                .is_some_and(|allowed| allowed.contains(&(line, kind)))
        };
        if let Some(findings) = statement["findings"].as_array_mut() {
            findings.retain(|finding| finding["command"].as_str().is_none_or(|only| only == command));
        }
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
    let sections = scripts.iter().flat_map(|script| &script.skipped);
    json["skipped"] = Vec::from_iter(skipped.iter().chain(sections).cloned()).into();
    json["passed"] = failures.is_empty().into();
    Ok(Report {
        json,
        failures,
        is_for_apply: command == "apply",
    })
}

/// Returns the position of a statement's script among those that were sent. The report counts from 1.
fn script_position(statement: &Value) -> usize {
    (statement["script"].as_u64().unwrap_or(0) as usize).wrapping_sub(1)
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
