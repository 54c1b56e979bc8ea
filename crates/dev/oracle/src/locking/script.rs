//! Reads and writes the text format of interleavings.
//!
//! ```text
//! setup: CREATE TABLE t (id INT PRIMARY KEY)
//!
//! case: RC RR: an insert into a locked range
//! A: BEGIN
//! A: SELECT * FROM t FOR UPDATE => no rows
//! B: INSERT INTO t VALUES (1) => RC: ok 1 | RR: waits for gap, ok 1
//! A: COMMIT
//! final: SELECT * FROM t => (1)
//! ```
//!
//! A group of `setup` lines applies to the cases up to the next group. A case runs once at each of its
//! levels. The default expectation is `ok 0`. An indented line continues the previous one, and `#` starts a
//! comment line.

use super::case::{Interleaving, InterleavingStep, Isolation, ScriptedCase, StepExpectation};
use super::trace::Trace;

const DEFAULT_RESULT: &str = "ok 0";
const WAITS: &str = "waits, ";
const WAITS_FOR_GAP: &str = "waits for gap, ";
const LINE_WIDTH: usize = 110;

/// Splits a script into entries, each of which is a line with its continuation lines.
fn entries(text: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    for line in text.lines() {
        match entries.last_mut().filter(|_| line.starts_with(' ')) {
            Some(last) => *last += &format!("\n{line}"),
            None => entries.push(line.to_owned()),
        }
    }
    entries
}

/// Returns the label and the text of each entry other than comments.
pub(super) fn labelled_entries(text: &str) -> Result<Vec<(String, String)>, String> {
    let split = |entry: String| {
        let entry = entry.lines().map(str::trim).collect::<Vec<_>>().join(" ");
        let (label, rest) = entry
            .split_once(": ")
            .ok_or_else(|| format!("'{entry}' has no label"))?;
        Ok((label.to_owned(), rest.to_owned()))
    };
    entries(text)
        .into_iter()
        .filter(|entry| !entry.trim().is_empty() && !entry.starts_with('#'))
        .map(split)
        .collect()
}

fn session_number(label: &str) -> Option<usize> {
    match label.as_bytes() {
        [letter @ b'A'..=b'Z'] => Some(usize::from(letter - b'A')),
        _ => None,
    }
}

pub(super) fn parse(text: &str) -> Result<Vec<ScriptedCase>, String> {
    let entries = labelled_entries(text)?;
    let (mut cases, mut setup) = (Vec::new(), Vec::new());
    for group in entries.split_inclusive(|(label, _)| label == "final") {
        let (new_setup, rest) =
            group.split_at(group.iter().take_while(|(label, _)| label == "setup").count());
        if !new_setup.is_empty() {
            setup = new_setup.iter().map(|(_, sql)| sql.clone()).collect();
        }
        let malformed = || {
            format!(
                "expected 'case: LEVELS: NAME', steps and 'final:' at '{}'",
                group[0].1
            )
        };
        let (title, steps, last) = match rest {
            [first, steps @ .., last] if first.0 == "case" && last.0 == "final" => (&first.1, steps, &last.1),
            _ => return Err(malformed()),
        };
        let (levels, name) = title.split_once(": ").ok_or_else(malformed)?;
        for level in levels.split(' ') {
            let (final_query, final_rows) = split_expectation(last, level);
            let mut case = Interleaving {
                name: format!("{name} ({level})"),
                setup: setup.clone(),
                final_query: final_query.to_owned(),
                ..Interleaving::default()
            };
            let mut expected = Vec::new();
            for (label, step) in steps {
                let session = session_number(label).ok_or_else(malformed)?;
                let (sql, expectation) = split_expectation(step, level);
                case.levels
                    .resize(case.levels.len().max(session + 1), Isolation::parse(level)?);
                case.steps.push(InterleavingStep::new(session, sql));
                expected.push(expectation);
            }
            cases.push(ScriptedCase {
                case,
                expected,
                final_rows: final_rows.result,
            });
        }
    }
    Ok(cases)
}

fn split_expectation<'a>(entry: &'a str, level: &str) -> (&'a str, StepExpectation) {
    let (sql, all) = entry.split_once(" => ").unwrap_or((entry, DEFAULT_RESULT));
    let mut alternatives = all
        .split(" | ")
        .filter_map(|alternative| alternative.split_once(": "));
    let own = alternatives.find(|(levels, _)| levels.split(' ').any(|other| other == level));
    let text = own.map_or(all, |(_, text)| text);
    let after_wait = text.strip_prefix(WAITS).or(text.strip_prefix(WAITS_FOR_GAP));
    let expectation = StepExpectation {
        waits: after_wait.is_some(),
        waits_for_gap: text.starts_with(WAITS_FOR_GAP),
        result: after_wait.unwrap_or(text).to_owned(),
    };
    (sql, expectation)
}

fn format_expectation(expectation: &StepExpectation) -> String {
    let wait = match (expectation.waits, expectation.waits_for_gap) {
        (false, _) => "",
        (true, false) => WAITS,
        (true, true) => WAITS_FOR_GAP,
    };
    format!("{wait}{}", expectation.result)
}

fn format_entry(statement: &str, expectation: &str) -> String {
    let width = statement.lines().last().unwrap_or_default().len() + " => ".len() + expectation.len();
    match expectation {
        DEFAULT_RESULT => format!("{statement}\n"),
        _ if width > LINE_WIDTH => format!("{statement}\n    => {expectation}\n"),
        _ => format!("{statement} => {expectation}\n"),
    }
}

/// Replaces the expectations of a script. `traces` has one trace for each case that `parse` returns.
pub(super) fn with_expectations(text: &str, traces: &[Trace]) -> String {
    let (mut output, mut traces) = (String::new(), traces.iter());
    let (mut current, mut step) = (Vec::new(), 0);
    for entry in &entries(text) {
        let mut parts = entry.split(": ");
        let label = parts.next().unwrap_or_default();
        if label == "case" {
            current = parts
                .next()
                .unwrap_or_default()
                .split(' ')
                .map(str::to_owned)
                .zip(&mut traces)
                .collect();
            step = 0;
        }
        if label != "final" && session_number(label).is_none() {
            output += &format!("{entry}\n");
            continue;
        }
        let mut alternatives: Vec<[String; 2]> = Vec::new();
        for (level, trace) in &current {
            let observed = match label {
                "final" => trace.final_rows.to_string(),
                _ => format_expectation(&trace.observed(step)),
            };
            match alternatives.iter_mut().find(|[_, other]| *other == observed) {
                Some([levels, _]) => *levels += &format!(" {level}"),
                None => alternatives.push([level.clone(), observed]),
            }
        }
        let expectation = match &alternatives[..] {
            [[_, only]] => only.clone(),
            all => all
                .iter()
                .map(|pair| pair.join(": "))
                .collect::<Vec<_>>()
                .join(" | "),
        };
        output += &format_entry(
            entry.split(" => ").next().unwrap_or_default().trim_end(),
            &expectation,
        );
        step += 1;
    }
    output
}

/// Formats a case as a script, with a comment wherever `actual` differs from the expectation.
pub(super) fn format_difference(scripted: &ScriptedCase, actual: &Trace) -> String {
    let case = &scripted.case;
    let letter = |session: usize| char::from(b'A' + session as u8);
    let mut text = String::new();
    for sql in &case.setup {
        text += &format!("setup: {sql}\n");
    }
    let first_level = case.levels.first().unwrap_or(&Isolation::RepeatableRead);
    text += &format!("case: {}: {}\n", first_level.abbreviation(), case.name);
    for (session, level) in case
        .levels
        .iter()
        .enumerate()
        .filter(|(_, level)| *level != first_level)
    {
        text += &format!("{}: {}\n", letter(session), level.set_statement());
    }
    for (at, (step, expected)) in case.steps.iter().zip(&scripted.expected).enumerate() {
        text += &format_entry(
            &format!("{}: {}", letter(step.session), step.sql),
            &format_expectation(expected),
        );
        let observed = actual.observed(at);
        if (observed.waits, &observed.result) != (expected.waits, &expected.result) {
            text += &format!("#   ^ actual: {}\n", format_expectation(&observed));
        }
    }
    text += &format_entry(&format!("final: {}", case.final_query), &scripted.final_rows);
    if actual.final_rows.to_string() != scripted.final_rows {
        text += &format!("#   ^ actual: {}\n", actual.final_rows);
    }
    text
}
