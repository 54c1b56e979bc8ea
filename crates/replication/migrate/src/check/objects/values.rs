//! Finds the values of a table that this server cannot store, or would compute differently after a cut-over.

use ilmenite_error::Result;
use ilmenite_parser::{LexMode, SourceToken, SourceTokenKind, source_tokens};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::context::JobContext;
use crate::copy::{lossy_charset, stored_text};
use crate::findings::Findings;
use crate::job::{ObjectName, Severity};
use crate::source_server::{Flavor, cell, query, source_error, value};
use crate::sql_text::{hex_literal, name, split_unquoted};

/// The number of bytes that a finding quotes from a string.
const QUOTED_BYTES: usize = 32;
/// Selects whether the server's time zone is UTC in winter and in summer.
const IS_UTC: &str = "SELECT CONVERT_TZ('2025-01-15', '+00:00', @@GLOBAL.time_zone) = '2025-01-15' \
    AND CONVERT_TZ('2025-07-15', '+00:00', @@GLOBAL.time_zone) = '2025-07-15'";

/// Scans the table for strings that have no exact form in UTF-8, if its character sets have such strings.
pub(super) async fn check_strings(
    job: &JobContext,
    source: &mut Conn,
    table: &ObjectName,
    findings: &mut Findings,
) -> Result<()> {
    let mut columns = Vec::new();
    for row in query(source, &format!("SHOW FULL COLUMNS FROM {}", table.quoted())).await? {
        let charset = lossy_charset(&cell(&row, "Collation"), job.source.flavor);
        columns.extend(charset.map(|charset| (cell(&row, "Field"), charset, 0_u64, String::new())));
    }
    if columns.is_empty() {
        return Ok(());
    }
    // The source omits the rows that are plain ASCII. Only this server's own tables can judge the others.
    let (fields, conditions): (Vec<String>, Vec<String>) = columns
        .iter()
        .map(|(column, ..)| {
            let bytes = format!("CAST({} AS BINARY)", name(column));
            let condition =
                format!("LENGTH(CONVERT(CONVERT({bytes} USING latin1) USING utf8mb4)) > LENGTH({bytes})");
            (bytes, condition)
        })
        .unzip();
    let sql = format!(
        "SELECT {} FROM {} WHERE {}",
        fields.join(", "),
        table.quoted(),
        conditions.join(" OR ")
    );
    let mut result = source.query_iter(sql).await.map_err(source_error)?;
    while let Some(row) = result.next().await.map_err(source_error)? {
        for (field, (_, charset, count, example)) in row.unwrap().iter().zip(&mut columns) {
            if let mysql_async::Value::Bytes(bytes) = field
                && stored_text(charset, bytes).is_none()
            {
                *count += 1;
                *example = hex_literal(&bytes[..bytes.len().min(QUOTED_BYTES)]);
            }
        }
    }
    for (column, charset, count, example) in columns {
        if count > 0 {
            let message = format!(
                "the column {column} has {} codes without an exact Unicode form in {count} of its rows, such as the \
                 value that starts with {example}; correct them on the source, or give the column a binary type",
                charset.name
            );
            // A following job cannot continue without one of its tables.
            let severity = if job.request.follow {
                Severity::Error
            } else {
                Severity::Obstacle
            };
            findings.add(severity, table, message);
        }
    }
    Ok(())
}

/// Scans the table for floating-point values that are copied exactly, but that queries treat differently here.
pub(super) async fn check_floats(
    job: &JobContext,
    source: &mut Conn,
    table: &ObjectName,
    findings: &mut Findings,
) -> Result<()> {
    if !matches!(job.source.flavor, Flavor::MySql | Flavor::MariaDb) {
        return Ok(());
    }
    let from = table.quoted();
    let key_parts = query(source, &format!("SHOW INDEX FROM {from}")).await?;
    let (mut counts, mut problems) = (Vec::new(), Vec::new());
    for row in query(source, &format!("SHOW COLUMNS FROM {from}")).await? {
        let (field, column_type) = (cell(&row, "Field"), cell(&row, "Type"));
        let mut words = column_type.split(['(', ',', ')', ' ']);
        let precision = match words.next() {
            Some("float") => f32::EPSILON,
            Some("double") => 0.0,
            _ => continue,
        };
        let column = name(&field);
        if key_parts.iter().any(|part| cell(part, "Column_name") == field) {
            counts.push(format!("SUM(CONCAT({column} * 1e0) = '-0')"));
            problems.push((
                Severity::Obstacle,
                column.clone(),
                "a negative zero, which its index returns as 0 here",
            ));
        }
        // MySQL changes a column's scale without rounding its values. It rounds only the fraction of a new value.
        if let Some(scale) = words.nth(1).and_then(|digits| digits.parse::<u8>().ok()) {
            let rounded = format!(
                "FLOOR({column}) + ROUND(({column} * 1e0 - FLOOR({column})) * 1e{scale}) / 1e{scale}"
            );
            counts.push(format!(
                "SUM(ABS({column} * 1e0 - ({rounded})) > ABS({column}) * {precision:e})"
            ));
            problems.push((
                Severity::Warning,
                column,
                "a value that is not rounded to its scale, which a comparison may miss here",
            ));
        }
    }
    if counts.is_empty() {
        return Ok(());
    }
    for row in query(source, &format!("SELECT {} FROM {from}", counts.join(", "))).await? {
        for (at, (severity, column, problem)) in problems.iter().enumerate() {
            if let Ok(count @ 1..) = cell(&row, at).parse::<u64>() {
                let message = format!(
                    "in {count} of its rows, the column {column} has {problem}; on the source, run \
                     UPDATE {from} SET {column} = {column} + 0"
                );
                findings.add(*severity, table, message);
            }
        }
    }
    Ok(())
}

/// Reports the expressions that depend on the time zone. MySQL evaluates them in the session's zone, and a
/// migration defines them in UTC, in which it copies and verifies the rows.
pub(super) async fn check_expressions(
    job: &JobContext,
    source: &mut Conn,
    table: &ObjectName,
    definition: &str,
    findings: &mut Findings,
) -> Result<()> {
    let dependent = zone_dependent(definition);
    if dependent.is_empty() || job.source.flavor == Flavor::Ilmenite {
        return Ok(());
    }
    let (severity, sessions) = match value(source, IS_UTC).await? == "1" {
        true => (Severity::Warning, "sessions that set another zone"),
        false => (Severity::Obstacle, "sessions in the source's zone"),
    };
    for object in dependent {
        let message = format!(
            "the expression of {object} depends on the time zone, and its copy is evaluated in UTC, so {sessions} \
             would get other results here; on the source, base it on a DATETIME column, or replace it with a trigger"
        );
        findings.add(severity, table, message);
    }
    Ok(())
}

/// Returns the generated columns, CHECK constraints and unique indexes whose expressions depend on the time zone.
fn zone_dependent(definition: &str) -> Vec<String> {
    let lines = split_unquoted(definition, '\n').into_iter();
    let lines: Vec<_> = lines
        .map(|line| source_tokens(line.as_bytes(), LexMode::default()))
        .collect();
    let is_quoted = |token: &SourceToken| token.kind == SourceTokenKind::QuotedIdentifier;
    let is_timestamp = |token: &SourceToken| {
        let defines = |line: &Vec<SourceToken>| matches!(&line[..], [column, kind, ..] if column.text == token.text && kind.is("timestamp"));
        is_quoted(token) && lines.iter().any(defines)
    };
    let mut dependent = Vec::new();
    for line in &lines {
        let Some(object) = line.iter().find(|token| is_quoted(token)) else {
            continue;
        };
        let starts_expression = |pair: &[SourceToken]| {
            pair[1].is("(")
                && (pair[0].is("AS")
                    || pair[0].is("CHECK")
                    || (line[0].is("UNIQUE") && (pair[0].is("(") || pair[0].is(","))))
        };
        let Some(start) = line.windows(2).position(starts_expression) else {
            continue;
        };
        let is = |at: usize, word: &str| line.get(at).is_some_and(|token| token.is(word));
        let is_instant = |at: usize| line.get(at).is_some_and(is_timestamp);
        let is_comparison = |at: usize| {
            ["=", "<>", "<", "<=", ">", ">=", "<=>"]
                .iter()
                .any(|operator| is(at, operator))
        };
        let depends = |at: usize| match is_instant(at) {
            true => {
                !(is(at + 1, "IS")
                    || is(at - 2, "isnull")
                    || is(at - 2, "unix_timestamp")
                    || (is_comparison(at + 1) && is_instant(at + 2))
                    || (is_comparison(at - 1) && is_instant(at - 2)))
            }
            false => is(at, "from_unixtime") || (is(at, "unix_timestamp") && !is_instant(at + 2)),
        };
        let is_dependent = match is(start, "AS") && is_timestamp(object) {
            // Such a column converts its value from local time, unless it is computed from another TIMESTAMP.
            true => {
                !(start..line.len()).any(|at| is_instant(at) || is(at, "from_unixtime"))
                    || (start..line.len()).any(|at| is(at, "date"))
            }
            false => (start + 2..line.len()).any(depends),
        };
        dependent.extend(is_dependent.then(|| object.text.clone()));
    }
    dependent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_expressions_on_local_time_depend_on_the_zone() {
        let definition = "CREATE TABLE `t` (
            `a` timestamp NULL,
            `b` timestamp NULL,
            `d` datetime,
            `day` date GENERATED ALWAYS AS (cast(`a` as date)) STORED,
            `plain` date GENERATED ALWAYS AS (cast(`d` as date)) STORED,
            `alive` int GENERATED ALWAYS AS (if((`a` is null),1,NULL)) VIRTUAL,
            `instant` timestamp GENERATED ALWAYS AS (`d`) STORED,
            UNIQUE KEY `pair` (`a`,`b`),
            UNIQUE KEY `daily` (`d`,(cast(`a` as date))),
            CONSTRAINT `ordered` CHECK ((`a` <= `b`)),
            CONSTRAINT `open` CHECK ((hour(`b`) > 8))
        )";
        assert_eq!(zone_dependent(definition), ["day", "instant", "daily", "open"]);
    }
}
