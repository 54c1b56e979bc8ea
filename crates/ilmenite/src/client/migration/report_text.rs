//! Formats the report of a check for people.

use serde_json::Value;

use crate::client::grid::{grid, printable};

/// The maximum number of characters of a statement in the table.
const STATEMENT_CHARS: usize = 60;

/// The values of `how` for the rows that are printed as notes, unless they are findings.
const NOTED: [&str; 7] = [
    "validated",
    "fails",
    "gets other columns",
    "holds locks",
    "is interrupted",
    "is superfluous",
    "waits for",
];

pub(super) fn string(value: &Value) -> String {
    printable(value.as_str().unwrap_or_default())
}

pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Formats the report: a table of the statements, the changed definitions, and then the notes and findings.
/// `is_for_apply` is whether a file's job runs the statements, which can undo more than their own jobs.
pub(super) fn as_text(report: &Value, is_for_apply: bool) -> String {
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
        rows.push(table_row(location, statement, &kinds, is_for_apply));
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
    if report["recorded"].is_string() {
        details += &format!("note: {}\n", string(&report["recorded"]));
    }
    if report["passed"] == true {
        details += &format!("The check passed. Statements: {}.\n", rows.len());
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

fn table_row(location: String, statement: &Value, kinds: &[String], is_for_apply: bool) -> Vec<String> {
    let mut sql = Vec::from_iter(string(&statement["sql"]).split_whitespace()).join(" ");
    if sql.chars().count() > STATEMENT_CHARS {
        sql = sql.chars().take(STATEMENT_CHARS - 3).collect::<String>() + "...";
    }
    let (plan, first) = (items(&statement["plan"]), &statement["plan"][0]);
    let seconds = plan.iter().find_map(|row| row["estSeconds"].as_f64());
    let undo = plan.iter().find_map(|row| match row["how"].as_str()? {
        _ if is_for_apply && kinds.iter().any(|kind| kind.starts_with("irreversible")) => Some("no"),
        "is final" if is_for_apply => Some("yes"),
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
