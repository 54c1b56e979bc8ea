//! Recognizes comments that appear to start a down section in a convention that no reader knows.

const DOWN_WORDS: [&str; 7] = [
    "down",
    "downs",
    "downgrade",
    "undo",
    "revert",
    "rollback",
    "backward",
];

/// The words that can accompany a down word in a heading.
const HEADING_WORDS: [&str; 14] = [
    "begin",
    "below",
    "changes",
    "database",
    "db",
    "goose",
    "here",
    "migrate",
    "migration",
    "migrations",
    "script",
    "section",
    "sql",
    "start",
];

/// Returns whether a line is a heading such as `-- Down`, `-- +down`, `# === ROLLBACK ===` or `-- tool:down`.
/// `follows_statements` is whether the file has SQL before the line.
pub(super) fn is_down_heading(line: &[u8], follows_statements: bool) -> bool {
    let line = line.trim_ascii();
    if ![&b"--"[..], b"#", b"/*"]
        .iter()
        .any(|start| line.starts_with(start))
    {
        return false;
    }
    let comment = String::from_utf8_lossy(line)
        .to_lowercase()
        .replace("roll back", "rollback");
    let words = Vec::from_iter(
        comment
            .split(|c: char| !c.is_alphanumeric())
            .filter(|word| !word.is_empty()),
    );
    let Some(at) = words.iter().position(|word| DOWN_WORDS.contains(word)) else {
        return false;
    };
    let is_heading = |words: &[&str]| {
        words
            .iter()
            .all(|word| HEADING_WORDS.contains(word) || DOWN_WORDS.contains(word))
    };
    let text = comment.trim_start_matches(|c: char| !c.is_alphanumeric() && !"+@!".contains(c));
    let is_directive =
        text.starts_with(['+', '@', '!']) || text.starts_with(&format!("{}:{}", words[0], words[at]));
    if is_heading(&words) || (at <= 1 && is_directive) {
        return true;
    }
    // A heading can have an explanation, but at the top of a file such a line only documents the way back.
    let explained = text
        .strip_prefix("down")
        .map(|rest| rest.trim_start().trim_start_matches("migration").trim_start());
    follows_statements && explained.is_some_and(|rest| rest.starts_with([':', '(']) || rest.starts_with("- "))
}
