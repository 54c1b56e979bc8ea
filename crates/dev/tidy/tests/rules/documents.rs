//! Checks that links in the documentation resolve, and that the identifiers it mentions exist in the files
//! that it cites.

use std::path::{Path, PathBuf};

use ilmenite_tidy::{crates, files, read, root, shown};

fn documents() -> Vec<PathBuf> {
    let found = files(&root(), ".md");
    assert!(found.len() > 5, "only {} documents were found", found.len());
    found
}

/// Returns the targets of a document's relative links.
fn links(text: &str) -> Vec<&str> {
    let after = text.split("](").skip(1);
    after
        .filter_map(|rest| rest.split_once(')').map(|(target, _)| target))
        .filter(|target| !target.contains("://") && !target.contains(char::is_whitespace))
        .collect()
}

/// Converts a heading to its link anchor.
fn anchor(heading: &str) -> String {
    let kept = heading
        .trim_start_matches('#')
        .trim()
        .chars()
        .filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn relative_links_resolve() {
    let mut wrong = Vec::new();
    for document in documents() {
        let text = read(&document);
        let dir = document.parent().unwrap_or(Path::new("."));
        for target in links(&text) {
            let (path, heading) = target.split_once('#').unwrap_or((target, ""));
            let file = if path.is_empty() {
                document.clone()
            } else {
                dir.join(path)
            };
            let found = match heading {
                "" => file.exists(),
                heading => {
                    let lines = if file.is_file() {
                        read(&file)
                    } else {
                        String::new()
                    };
                    let mut headings = lines.lines().filter(|line| line.starts_with('#'));
                    headings.any(|line| anchor(line) == heading)
                }
            };
            if !found {
                wrong.push(format!("{}: {target}", shown(&document)));
            }
        }
    }
    assert!(wrong.is_empty(), "broken links:\n{}", wrong.join("\n"));
}

/// Checks references of the form "`name` in `[file](path)`", including lists such as "`a`, `b` in
/// `[file](path)`".
#[test]
fn cited_names_exist_in_the_linked_files() {
    let mut wrong = Vec::new();
    let mut count = 0;
    for document in documents() {
        let text = read(&document);
        let dir = document.parent().unwrap_or(Path::new("."));
        for (before, after) in text.match_indices(" in [").map(|(at, _)| text.split_at(at)) {
            let Some(path) = after
                .split_once("](")
                .and_then(|(_, rest)| rest.split_once(')'))
                .map(|(path, _)| path)
            else {
                continue;
            };
            let file = dir.join(path.split('#').next().unwrap_or(path));
            if path.contains("://") || !file.is_file() || file.extension().is_some_and(|e| e == "md") {
                continue;
            }
            let content = read(&file);
            for name in names_before(before) {
                count += 1;
                if !is_named(&content, name) {
                    wrong.push(format!("{}: `{name}` is not in {path}", shown(&document)));
                }
            }
        }
    }
    assert!(count > 50, "only {count} names were found");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns the names in backticks at the end of `text` that are separated only by commas or "and".
fn names_before(text: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut rest = text.trim_end();
    while let Some(inner) = rest.strip_suffix('`') {
        let Some(at) = inner.rfind('`') else { break };
        names.push(&inner[at + 1..]);
        let before = inner[..at].trim_end();
        rest = match before.strip_suffix(',').or_else(|| before.strip_suffix(" and")) {
            Some(before) => before.trim_end(),
            None => break,
        };
    }
    names
}

/// The documents that refer to source files as `crate/file.rs`.
const BY_CRATE: &[&str] = &["ARCHITECTURE.md", "CONTRIBUTING.md", "docs/glossary.md"];

/// Checks that each file cited as `crate/file.rs` exists, and that it contains the names in references such
/// as "`name` in `crate/file.rs`".
#[test]
fn crate_relative_paths_exist_and_contain_the_cited_names() {
    let crates = crates();
    let source = |name: &str| -> Option<PathBuf> {
        let (of, file) = name.split_once('/')?;
        let found = crates
            .iter()
            .find(|found| found.name.trim_start_matches("ilmenite-") == of)?;
        Some(found.dir.join("src").join(file)).filter(|path| path.is_file())
    };
    let mut wrong = Vec::new();
    let mut count = 0;
    for document in BY_CRATE {
        // Skip the rows of the document's table of crates. Their paths are relative to each row's crate, and
        // `layers.rs` checks them.
        let text = read(&root().join(document));
        let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with("| [")).collect();
        let text = lines.join("\n");
        let mut at = 0;
        for (nth, piece) in text.split('`').enumerate() {
            let before = text[..at].trim_end_matches('`');
            at += piece.len() + 1;
            let is_file = piece.contains('/') && piece.ends_with(".rs") && piece != "crate/file.rs";
            if nth % 2 == 0 || !is_file {
                continue;
            }
            count += 1;
            let Some(path) = source(piece) else {
                wrong.push(format!("{document}: {piece} does not exist"));
                continue;
            };
            let Some(before) = before.trim_end().strip_suffix(" in") else {
                continue;
            };
            let content = read(&path);
            for name in names_before(before) {
                if !is_named(&content, name) {
                    wrong.push(format!("{document}: `{name}` is not in {piece}"));
                }
            }
        }
    }
    assert!(count > 80, "only {count} names of files were found");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns whether `content` contains the name. For `Type::member`, each part is searched for separately.
fn is_named(content: &str, name: &str) -> bool {
    let mut parts = name.split(['(', '<']).next().unwrap_or(name).split("::");
    parts.all(|part| content.contains(part))
}
