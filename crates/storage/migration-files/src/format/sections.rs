//! Reads the files in which comments separate an up section from a down section.

use std::sync::LazyLock;

use regex::Regex;

use super::builder::{ScriptBuilder, ToolDelimiter};
use super::dash_comment;
use crate::version::pattern;

static MYBATIS_UNDO: LazyLock<Regex> = LazyLock::new(|| pattern(r"^(?:--|//)\s*//\s*@UNDO"));
static MYBATIS_DELIMITER: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"(?i)^(?:--|//)\s*(?://)?\s*@DELIMITER\s+(\S+)"));

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tool {
    Dbmate,
    Goose,
    MyBatis,
    Play,
    SqlMigrate,
}

#[derive(PartialEq, Eq)]
enum Marker {
    Up,
    Down,
    StatementBegin,
    StatementEnd,
    /// Turns the substitution of variables on or off.
    Variables(bool),
    Delimiter(String),
    /// A failed file is rolled back in any case, so this has no effect.
    NoTransaction,
    Unknown,
}

/// Returns the tool whose marker comes first.
pub(super) fn tool_of(lines: &[&[u8]]) -> Option<Tool> {
    lines.iter().find_map(|line| marker(line)).map(|(tool, _)| tool)
}

fn marker(line: &[u8]) -> Option<(Tool, Marker)> {
    let line = line.trim_ascii();
    if ![&b"--"[..], b"#", b"//"]
        .iter()
        .any(|start| line.starts_with(start))
    {
        return None;
    }
    let text = String::from_utf8_lossy(line);
    if MYBATIS_UNDO.is_match(&text) {
        return Some((Tool::MyBatis, Marker::Down));
    } else if let Some(found) = MYBATIS_DELIMITER.captures(&text) {
        return Some((Tool::MyBatis, Marker::Delimiter(found[1].to_owned())));
    } else if text.contains("!Ups") {
        return Some((Tool::Play, Marker::Up));
    } else if text.contains("!Downs") {
        return Some((Tool::Play, Marker::Down));
    }
    let comment = dash_comment(line)?.to_lowercase();
    let (tool, rest) = [
        ("migrate:", Tool::Dbmate),
        ("+goose", Tool::Goose),
        ("+migrate", Tool::SqlMigrate),
    ]
    .into_iter()
    .find_map(|(prefix, tool)| Some((tool, comment.strip_prefix(prefix)?)))?;
    let words = Vec::from_iter(rest.split_whitespace());
    let is_sentence = tool == Tool::Dbmate && words.iter().skip(1).any(|option| !option.contains(':'));
    let marker = match (tool, &words[..]) {
        _ if is_sentence && rest.starts_with(char::is_whitespace) => return None,
        (_, ["up", ..]) => Marker::Up,
        (_, ["down", "--", ..]) => Marker::Down,
        (_, ["down", ..]) if is_sentence => Marker::Unknown,
        (_, ["down", ..]) => Marker::Down,
        (Tool::Dbmate, _) => return None,
        (_, ["statementbegin"]) => Marker::StatementBegin,
        (_, ["statementend"]) => Marker::StatementEnd,
        (Tool::Goose, ["no", "transaction"]) => Marker::NoTransaction,
        (Tool::Goose, ["envsub", state @ ("on" | "off")]) => Marker::Variables(*state == "on"),
        _ => Marker::Unknown,
    };
    Some((tool, marker))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    /// The lines before the up marker, if the tool ignores them. The flag is whether SQL among them was reported.
    Ignored(bool),
    Up,
    Down,
}

struct SectionReader<'s> {
    tool: Tool,
    script: &'s mut ScriptBuilder,
    section: Section,
    is_in_block: bool,
    substitutes_variables: bool,
}

pub(super) fn read(tool: Tool, lines: &[&[u8]], script: &mut ScriptBuilder) -> Result<(), String> {
    let has_up = lines.iter().any(|line| marker(line) == Some((tool, Marker::Up)));
    let section = match tool {
        Tool::Goose | Tool::Play | Tool::SqlMigrate if !has_up => {
            return Err(
                "the file has a migration tool's markers, but none starts an up section; add one".into(),
            );
        }
        Tool::Play | Tool::SqlMigrate => Section::Ignored(false),
        _ => Section::Up,
    };
    script.has_placeholders |= tool == Tool::MyBatis;
    script.output.is_mybatis = tool == Tool::MyBatis;
    let mut reader = SectionReader {
        tool,
        script,
        section,
        is_in_block: false,
        substitutes_variables: false,
    };
    for line in lines {
        match marker(line) {
            // MyBatis reads nothing after its undo marker.
            _ if tool == Tool::MyBatis && reader.section == Section::Down => reader.script.skip_line(),
            Some((other, _)) if other != tool => {
                return Err("the file has the markers of two migration tools; use those of one".into());
            }
            Some((_, marker)) => reader.read_marker(marker)?,
            None => reader.read_line(line)?,
        }
    }
    reader.script.output.is_marked_up = has_up || tool == Tool::MyBatis;
    reader.check_no_block()
}

impl SectionReader<'_> {
    fn check_no_block(&self) -> Result<(), String> {
        match self.is_in_block && self.section == Section::Up {
            true => Err("a StatementBegin before this line has no StatementEnd; add it".into()),
            false => Ok(()),
        }
    }

    fn read_marker(&mut self, marker: Marker) -> Result<(), String> {
        match marker {
            Marker::Up => {
                let is_first = !std::mem::replace(&mut self.script.output.is_marked_up, true);
                if is_first && self.script.has_statements() {
                    return Err("statements precede the up marker; move them after it".into());
                } else if !is_first && self.tool == Tool::Goose {
                    return Err("goose allows only one up section; join the sections".into());
                }
                (self.section, self.is_in_block) = (Section::Up, false);
            }
            Marker::Down => {
                self.check_no_block()?;
                self.script.note_skipped("a down section");
                self.section = Section::Down;
            }
            Marker::StatementBegin => self.is_in_block = true,
            Marker::StatementEnd => self.is_in_block = false,
            Marker::Variables(is_on) => {
                self.substitutes_variables = is_on;
                return self.script.skip_marker();
            }
            Marker::Delimiter(text) => {
                self.script.tool_delimiter = (text != ";").then(|| ToolDelimiter::Anywhere(text.into()));
                return self.script.skip_marker();
            }
            Marker::NoTransaction => return self.script.skip_marker(),
            Marker::Unknown => {
                return Err(
                    "this comment resembles a migration tool's marker, but is none; correct or reword it"
                        .into(),
                );
            }
        }
        self.script.skip_boundary()
    }

    fn read_line(&mut self, line: &[u8]) -> Result<(), String> {
        let (script, trimmed) = (&mut *self.script, line.trim_ascii());
        // These tools remove comment lines that MySQL would not accept.
        let is_tight_comment = trimmed.starts_with(b"--") && !trimmed.starts_with(b"-- ");
        match (self.section, self.tool) {
            (Section::Ignored(false), _) if !matches!(trimmed, [] | [b'#', ..] | [b'-', b'-', ..]) => {
                script.note_skipped("the lines before the up section, which the file's tool ignores");
                self.section = Section::Ignored(true);
                script.skip_line();
            }
            (Section::Ignored(_) | Section::Down, _) => script.skip_line(),
            (_, Tool::MyBatis) if is_tight_comment || trimmed.starts_with(b"//") => script.skip_marker()?,
            (_, Tool::Goose) if is_tight_comment && script.is_between_statements() => script.skip_line(),
            (_, Tool::Goose) if self.substitutes_variables && !trimmed.starts_with(b"--") => {
                script.push_sql(&script.values.substitute_variables(line)?)?;
            }
            (_, Tool::Play) => {
                let line = script.values.substitute_for_play(&unescape_semicolons(trimmed))?;
                script.push_sql(&[&line[..], b"\n"].concat())?;
            }
            _ => script.push_sql(line)?,
        }
        Ok(())
    }
}

/// Replaces each `;;` with `;`. Play does so also in strings.
fn unescape_semicolons(line: &[u8]) -> Vec<u8> {
    let runs = line.chunk_by(|a, b| *a == b';' && *b == b';');
    runs.flat_map(|run| &run[..run.len().div_ceil(2)])
        .copied()
        .collect()
}
