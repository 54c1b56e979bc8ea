//! Reads a changelog in Liquibase's formatted SQL.

use std::sync::LazyLock;

use regex::Regex;

use super::builder::{ScriptBuilder, ToolDelimiter};
use super::dash_comment;
use crate::version::pattern;

static HEADER: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?i)^liquibase\s*formatted"));
static CHANGESET: LazyLock<Regex> =
    LazyLock::new(|| pattern(r#"(?i)^changeset\s+(?:"[^"]+"|[^:]+):\s*(?:"[^"]+"|\S+)(.*)"#));
static ATTRIBUTE: LazyLock<Regex> = LazyLock::new(|| pattern(r#"(\w+):("[^"]*"|\S*)"#));
static ROLLBACK_BLOCK: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?i)^\s*/\*\s*liquibase\s*rollback\s*$"));

pub(super) fn is_changelog(lines: &[&[u8]]) -> bool {
    let mut comments = lines.iter().filter_map(|line| dash_comment(line));
    comments.any(|comment| HEADER.is_match(&comment))
}

pub(super) fn read(lines: &[&[u8]], script: &mut ScriptBuilder) -> Result<(), String> {
    (script.has_placeholders, script.has_standard_comments) = (true, true);
    script.output.is_marked_up = true;
    script.statement_refusal = Some(
        "Liquibase ignores this statement, because it is in no changeset; add '--changeset author:id' before it, \
         or remove it",
    );
    let (mut runs, mut has_noted_rollback, mut rest) = (true, false, lines);
    while let [line, following @ ..] = rest {
        let comment = dash_comment(line).unwrap_or_default();
        let lower = comment.to_lowercase();
        let keyword = lower.split([' ', '\t', ':']).next().unwrap_or_default();
        // The number of following lines that belong to this one.
        let mut dropped = 0;
        match keyword {
            "changeset" => {
                runs = start_changeset(&comment, script)?;
                script.statement_refusal = None;
                script.skip_boundary()?;
            }
            "ignorelines" => {
                dropped = ignored_lines(&lower, following)?;
                script.note_skipped("the lines of ignoreLines");
                script.skip_marker()?;
            }
            "property" if lower.contains("name:") => {
                define_property(&comment, script);
                script.skip_marker()?;
            }
            _ if !runs => script.skip_line(),
            "include" | "includeall" if lower.contains("file:") || lower.contains("path:") => {
                return Err("a changelog cannot include other files; pass them with --file".into());
            }
            _ if keyword.starts_with("precondition-") => {
                return Err(
                    "preconditions are not evaluated; verify this one and remove it, or record the file \
                            with --baseline if it has run"
                        .into(),
                );
            }
            _ if keyword == "rollback" || ROLLBACK_BLOCK.is_match(&String::from_utf8_lossy(line)) => {
                if keyword != "rollback" {
                    let end = following
                        .iter()
                        .position(|line| line.trim_ascii().ends_with(b"*/"));
                    dropped = 1 + end.ok_or("the rollback comment is not closed; add */")?;
                } else if lower == "rollback" {
                    // SQL on the next lines would run, although its author has meant it for the rollback.
                    script.push_sql(line)?;
                    rest = following;
                    continue;
                }
                if !std::mem::replace(&mut has_noted_rollback, true) {
                    script.note_skipped("the rollback statements of the changesets");
                }
                script.skip_marker()?;
            }
            _ => script.push_sql(line)?,
        }
        (0..dropped).for_each(|_| script.skip_line());
        rest = &following[dropped..];
    }
    Ok(())
}

/// Returns the attributes with lower-case names, and values without quotes.
fn attributes(text: &str) -> impl Iterator<Item = (String, &str)> {
    ATTRIBUTE.captures_iter(text).map(|found| {
        let (_, [name, value]) = found.extract();
        (name.to_lowercase(), value.trim_matches('"'))
    })
}

/// Applies the attributes of a changeset, and returns whether Liquibase would run it on MySQL.
fn start_changeset(comment: &str, script: &mut ScriptBuilder) -> Result<bool, String> {
    let found = CHANGESET.captures(comment);
    let found = found.ok_or("the changeset has no author and id; write '--changeset author:id'")?;
    if let Some(reason) = attributes(&found[1]).find_map(|(name, value)| exclusion(&name, value)) {
        script.note_skipped(reason);
        return Ok(false);
    }
    script.tool_delimiter = Some(ToolDelimiter::OwnLine(vec![b"go".into(), b"/".into()]));
    for (name, value) in attributes(&found[1]) {
        match &*name {
            "enddelimiter" => script.tool_delimiter = end_delimiter(value)?,
            "runalways" if value.eq_ignore_ascii_case("true") => {
                return Err(
                    "runAlways is not supported, because a file runs once; remove the attribute, or move \
                            the changeset to a repeatable file such as R__name.sql"
                        .into(),
                );
            }
            "runwith" if value != "jdbc" => {
                return Err(
                    "runWith needs another program; remove the attribute if the changeset is plain SQL"
                        .into(),
                );
            }
            _ => {}
        }
    }
    Ok(true)
}

/// Returns the reason if an attribute keeps Liquibase from running a changeset on MySQL without a context filter.
fn exclusion(name: &str, value: &str) -> Option<&'static str> {
    match name {
        "dbms" if !includes_mysql(value) => Some("a changeset for another database system"),
        "ignore" if value.eq_ignore_ascii_case("true") => Some("a changeset with ignore:true"),
        "context" | "contextfilter" | "labels" if value.contains('@') => {
            Some("a changeset that requires a context or label")
        }
        _ => None,
    }
}

fn includes_mysql(list: &str) -> bool {
    let list = list.to_lowercase();
    let has = |name: &str| list.split(',').any(|item| item.trim() == name);
    let only_excludes = list
        .split(',')
        .all(|item| item.trim().starts_with('!') || item.is_empty());
    has("all") || (!has("none") && !has("!mysql") && (has("mysql") || only_excludes))
}

/// Converts a delimiter, which is a regular expression. Only literal text, optionally after a line break, is supported.
fn end_delimiter(value: &str) -> Result<Option<ToolDelimiter>, String> {
    let unanchored = value
        .trim_start_matches(r"\r")
        .trim_start_matches('?')
        .trim_start_matches(r"\n");
    let is_literal = unanchored.len() == 1
        || (!unanchored.contains(['(', '[', '*', '+', '?', '^'])
            && unanchored
                .split('\\')
                .skip(1)
                .all(|escaped| !escaped.starts_with(char::is_alphanumeric)));
    if !is_literal {
        return Err(format!(
            "the endDelimiter {value} is a pattern that is not supported; use literal text such as //"
        ));
    }
    let text = unanchored.replace('\\', "");
    Ok(match &*text {
        "" | ";" => None,
        _ if text == "/" || unanchored != value || text.starts_with(char::is_alphabetic) => {
            Some(ToolDelimiter::OwnLine(vec![text.into()]))
        }
        _ => Some(ToolDelimiter::Anywhere(text.into())),
    })
}

/// Returns the number of following lines that `--ignoreLines:start` or `--ignoreLines:3` covers.
fn ignored_lines(comment: &str, following: &[&[u8]]) -> Result<usize, String> {
    let is_end =
        |line: &&[u8]| dash_comment(line).is_some_and(|text| text.eq_ignore_ascii_case("ignoreLines:end"));
    let count = match comment.trim_start_matches("ignorelines:") {
        "start" => following
            .iter()
            .position(is_end)
            .map_or(usize::MAX, |end| end + 1),
        count => count
            .parse()
            .map_err(|_| "ignoreLines needs 'start' or a number of lines; correct it")?,
    };
    Ok(count.min(following.len()))
}

fn define_property(comment: &str, script: &mut ScriptBuilder) {
    let attribute = |wanted: &str| {
        attributes(comment)
            .find(|(name, _)| name == wanted)
            .map(|(_, value)| value)
    };
    if let (Some(name), Some(value)) = (attribute("name"), attribute("value"))
        && attributes(comment).all(|(name, value)| exclusion(&name, value).is_none())
    {
        script.values.set_default(name, value);
    }
}
