//! Parser tests: golden files of SQL texts with their parse results, and random mutations of those texts, on
//! which the parser must always terminate.
//!
//! A query is shown as SQL, and parsing that output again must yield the same statement. For
//! other statements, the syntax tree is shown. A `mode` line sets the SQL mode for the rest of the file:
//! `mode plain`, or `mode` and the name of a flag of `LexMode`. An input after `stored:` is the body of a program of an
//! earlier release, and its result is the migrated text.

mod mutations;
mod properties;
mod tree_printer;

use std::fmt::Write;
use std::path::PathBuf;

use ilmenite_error::Error;
use ilmenite_parser::{ExplainTarget, LexMode, ParsedStatement, Statement, parse, sql, upgraded_body};

fn golden() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden")
}

#[test]
fn parse_results_match_the_golden_files() {
    let statements = ilmenite_golden::check(&golden(), "parse", take);
    assert!(statements >= 850, "only {statements} statements");
}

fn take(mode: &mut LexMode, input: &str) -> String {
    if let Some(name) = input.strip_prefix("mode ") {
        *mode = LexMode {
            ansi_quotes: name == "ansi_quotes",
            no_backslash_escapes: name == "no_backslash_escapes",
            pipes_as_concat: name == "pipes_as_concat",
            real_as_float: name == "real_as_float",
            high_not_precedence: name == "high_not_precedence",
            ..LexMode::default()
        };
        return String::new();
    }
    if let Some(body) = input.strip_prefix("stored: ") {
        return upgraded(body, *mode);
    }
    match parse(input.as_bytes(), *mode) {
        Ok(statements) => statements.iter().map(|parsed| shown(parsed, input)).collect(),
        Err(error) => refused(&error),
    }
}

/// Shows the migrated body of a program. It must be valid, and a second migration must not change it.
fn upgraded(body: &str, mode: LexMode) -> String {
    let upgraded = upgraded_body(body, mode);
    assert_eq!(upgraded_body(&upgraded, mode), upgraded);
    let definition = format!("CREATE PROCEDURE p() {upgraded}");
    if let Err(error) = parse(definition.as_bytes(), mode) {
        panic!("{definition}\n{error}");
    }
    upgraded.replace('\n', "\\n")
}

/// Formats an error. For error 1064, shows only the quoted position, because the rest of the message never
/// varies.
fn refused(error: &Error) -> String {
    let place = error.message.find("near '").filter(|_| error.code == 1064);
    let text = match place {
        Some(at) => format!("ERROR 1064 {}", &error.message[at..]),
        None => format!("ERROR {error}"),
    };
    text.replace('\n', "\\n")
}

fn shown(parsed: &ParsedStatement, input: &str) -> String {
    let mut text = String::new();
    if *parsed.text != *input {
        let _ = writeln!(text, "text: {}", parsed.text.replace('\n', "\\n"));
    }
    match query_of(&parsed.statement) {
        Some((query, around)) => {
            let _ = writeln!(text, "{around}{query}");
            properties::check_round_trip(query);
        }
        None => {
            let _ = writeln!(
                text,
                "{}",
                tree_printer::shown(&format!("{:?}", parsed.statement))
            );
        }
    }
    if parsed.params > 0 {
        let _ = writeln!(text, "parameters: {}", parsed.params);
    }
    text
}

/// Returns the statement's query, and a prefix that describes any enclosing EXPLAIN or INTO.
fn query_of(statement: &Statement) -> Option<(&sql::Statement, String)> {
    match statement {
        Statement::Query(query) => Some((query, String::new())),
        Statement::QueryInto { query, variables } => Some((query, format!("into {variables:?} "))),
        Statement::Explain(explain) => match &explain.target {
            ExplainTarget::Query(query) => {
                let analyze = if explain.analyze { " analyze" } else { "" };
                Some((query, format!("explain {:?}{analyze} ", explain.format)))
            }
            _ => None,
        },
        _ => None,
    }
}
