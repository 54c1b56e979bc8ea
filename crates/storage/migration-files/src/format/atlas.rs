//! Reads plain SQL, which can have Atlas's directives.

use super::builder::{ScriptBuilder, ToolDelimiter};
use super::dash_comment;

/// Returns the name and the argument of a directive such as `-- atlas:delimiter //`.
fn directive(line: &[u8]) -> Option<(String, String)> {
    let comment = dash_comment(line)?;
    let text = comment.strip_prefix("atlas:")?;
    let (name, argument) = text.split_once(' ').unwrap_or((text, ""));
    Some((name.into(), argument.trim().into()))
}

/// Returns whether the comments at the top of a file declare that it replaces all earlier files.
pub(crate) fn is_checkpoint(text: &[u8]) -> bool {
    text.split(|byte| *byte == b'\n')
        .take_while(|line| line.starts_with(b"--") || line.starts_with(b"#"))
        .any(|line| directive(line).is_some_and(|(name, _)| name == "checkpoint"))
}

/// Returns the name in a line such as `-- down.sql --`, which starts a member of a txtar archive.
fn member_name(line: &[u8]) -> Option<&[u8]> {
    Some(
        line.trim_ascii_end()
            .strip_prefix(b"-- ")?
            .strip_suffix(b" --")?
            .trim_ascii(),
    )
}

pub(super) fn read(lines: &[&[u8]], script: &mut ScriptBuilder) -> Result<(), String> {
    let (mut is_archive, mut runs) = (false, true);
    for line in lines {
        if let Some(member) = member_name(line).filter(|_| is_archive) {
            runs = start_member(member, script)?;
            script.skip_boundary()?;
            continue;
        }
        match directive(line)
            .as_ref()
            .map(|(name, argument)| (&**name, argument))
        {
            _ if !runs => script.skip_line(),
            Some(("txtar", _)) => {
                if !lines
                    .iter()
                    .any(|line| member_name(line) == Some(b"migration.sql"))
                {
                    return Err("the archive has no member '-- migration.sql --'; add it".into());
                }
                (is_archive, runs) = (true, false);
                script.skip_marker()?;
            }
            Some(("delimiter", text)) if !script.has_statements() => {
                script.tool_delimiter = delimiter(text)?;
                script.skip_marker()?;
            }
            Some(("import", _)) => {
                return Err("atlas:import is not supported; pass the imported files with --file".into());
            }
            _ => script.push_sql(line)?,
        }
    }
    Ok(())
}

/// Returns whether a member of an archive is run.
fn start_member(name: &[u8], script: &mut ScriptBuilder) -> Result<bool, String> {
    match name {
        b"migration.sql" => script.output.is_marked_up = true,
        b"down.sql" => script.note_skipped("a down section"),
        _ => {
            return Err(format!(
                "the archive's member {} is not supported, because checks are not evaluated; verify its conditions \
                 and remove it",
                String::from_utf8_lossy(name)
            ));
        }
    }
    Ok(name == b"migration.sql")
}

fn delimiter(escaped: &str) -> Result<Option<ToolDelimiter>, String> {
    let text = escaped
        .replace(r"\n", "\n")
        .replace(r"\r", "\r")
        .replace(r"\t", "\t");
    match text.trim() {
        ";" => Ok(None),
        "" if text == "\n\n" => Ok(Some(ToolDelimiter::OwnLine(vec![Vec::new()]))),
        inner if inner.is_empty() || inner.contains('\n') => Err(format!(
            "the delimiter '{escaped}' is not supported; use \\n\\n, or text within one line"
        )),
        inner if text.starts_with('\n') => Ok(Some(ToolDelimiter::OwnLine(vec![inner.into()]))),
        inner => Ok(Some(ToolDelimiter::Anywhere(inner.into()))),
    }
}
