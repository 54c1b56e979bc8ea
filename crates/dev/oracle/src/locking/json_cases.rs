//! Reads interleavings from a JSON array.
//!
//! A case has the fields `id`, `level`, `setup`, `steps`, `final` and `mysql_final`. A step has `session`,
//! `sql`, `mysql_waits` and `mysql_result`. A result is an array of rows, `"ok N"`, `"skip"`, or a string
//! that contains an error code.

use serde_json::Value;

use super::case::{Interleaving, InterleavingStep, Isolation, ScriptedCase, StepExpectation};
use super::session::StatementResult;

pub(super) fn parse(text: &str) -> Result<Vec<ScriptedCase>, String> {
    let cases: Vec<Value> = serde_json::from_str(text).map_err(|e| e.to_string())?;
    let parse =
        |case| parse_case(case).ok_or_else(|| format!("case {} has a missing or invalid field", case["id"]));
    cases.iter().map(parse).collect()
}

fn parse_case(json: &Value) -> Option<ScriptedCase> {
    let (mut sessions, mut steps, mut expected) = (Vec::new(), Vec::new(), Vec::new());
    for step in json["steps"].as_array()? {
        let name = step["session"].as_str()?;
        if !sessions.contains(&name) {
            sessions.push(name);
        }
        let session = sessions.iter().position(|other| *other == name)?;
        steps.push(InterleavingStep::new(session, step["sql"].as_str()?));
        expected.push(StepExpectation {
            waits: step["mysql_waits"].as_bool()?,
            waits_for_gap: false,
            result: parse_result(&step["mysql_result"])?,
        });
    }
    let case = Interleaving {
        name: string(&json["id"])?,
        levels: vec![Isolation::parse(json["level"].as_str()?).ok()?; sessions.len()],
        setup: json["setup"]
            .as_array()?
            .iter()
            .map(string)
            .collect::<Option<_>>()?,
        steps,
        final_query: string(&json["final"])?,
        builds_index: false,
    };
    Some(ScriptedCase {
        case,
        expected,
        final_rows: parse_result(&json["mysql_final"])?,
    })
}

fn string(json: &Value) -> Option<String> {
    json.as_str().map(str::to_owned)
}

fn parse_result(json: &Value) -> Option<String> {
    let result = match json.as_str() {
        Some(text) if text == "skip" || text.starts_with("ok ") => return string(json),
        Some(text) => StatementResult::Error(
            text.split(|c: char| !c.is_ascii_digit())
                .find_map(|code| code.parse().ok())?,
        ),
        None => StatementResult::sorted(serde_json::from_value(json.clone()).ok()?),
    };
    Some(result.to_string())
}
