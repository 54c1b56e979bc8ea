//! Converts the syntax of migration tools to a script that the `mysql` client would accept.
//!
//! [`convert`] recognizes the tool from the file's markers. The tool's reader then passes each line to the
//! [`ScriptBuilder`], as SQL or as a line to leave blank. Every statement ends up with a semicolon, because the server
//! finds the end of a stored program by parsing it.

mod atlas;
mod builder;
mod down_comment;
mod liquibase;
mod sections;

use builder::ScriptBuilder;

use crate::placeholders::Placeholders;

/// The facts about a file that its text does not show.
#[derive(Clone, Copy, Default)]
pub(crate) struct FileConventions {
    pub has_flyway_placeholders: bool,
    pub is_in_drizzle_journal: bool,
}

#[derive(Default)]
pub(crate) struct ConvertedText {
    pub text: Vec<u8>,
    /// The first line of each part that is left out, and the reason.
    pub skipped: Vec<(usize, &'static str)>,
    /// Whether the file states that it migrates up.
    pub is_marked_up: bool,
    pub is_mybatis: bool,
}

/// The reason why a file cannot be run.
pub(crate) struct Refusal {
    pub line: usize,
    pub reason: String,
}

pub(crate) use atlas::is_checkpoint;

pub(crate) fn convert(
    decoded: &[u8],
    conventions: FileConventions,
    values: &Placeholders,
) -> Result<ConvertedText, Refusal> {
    let lines = Vec::from_iter(decoded.split_inclusive(|byte| *byte == b'\n'));
    let mut script = ScriptBuilder::new(conventions, values.clone());
    let read = if liquibase::is_changelog(&lines) {
        liquibase::read(&lines, &mut script)
    } else if let Some(tool) = sections::tool_of(&lines) {
        sections::read(tool, &lines, &mut script)
    } else {
        atlas::read(&lines, &mut script)
    };
    script.finish(read)
}

/// Returns the text of a line that consists of a comment with two dashes. No space need follow them.
fn dash_comment(line: &[u8]) -> Option<String> {
    let comment = line.trim_ascii().strip_prefix(b"--")?;
    Some(String::from_utf8_lossy(comment.trim_ascii()).into_owned())
}
