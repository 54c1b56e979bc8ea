//! Formats Markdown, and compares or rewrites the generated part of a reference page.

use std::path::{Path, PathBuf};

/// Separates a page's hand-written introduction from its generated part.
const MARKER: &str =
    "<!-- The rest of this page is generated. See the tests in crates/ilmenite/tests/e2e/manual. -->\n";
const PROSE_COLUMNS: usize = 110;

pub(crate) fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The generated part of a page.
#[derive(Default)]
pub(crate) struct Page(String);

impl Page {
    /// Appends a heading, a code block or other text that must not be wrapped.
    pub(crate) fn block(&mut self, text: &str) {
        self.0.extend(["\n", text.trim_end(), "\n"]);
    }

    pub(crate) fn paragraph(&mut self, text: &str) {
        let mut lines: Vec<String> = Vec::new();
        for word in text.split_whitespace() {
            match lines.last_mut() {
                Some(line) if line.len() + word.len() < PROSE_COLUMNS => line.extend([" ", word]),
                _ => lines.push(word.to_owned()),
            }
        }
        self.block(&lines.join("\n"));
    }

    /// Appends a sentence that lists `names` after `lead`.
    pub(crate) fn names(&mut self, lead: &str, names: impl IntoIterator<Item = impl AsRef<str>>) {
        let names: Vec<String> = names.into_iter().map(|name| code(name.as_ref())).collect();
        self.paragraph(&format!("{lead} {}", names.join(", ")));
    }

    pub(crate) fn table<const N: usize>(
        &mut self,
        head: [&str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) {
        let mut lines = vec![
            format!("| {} |", head.join(" | ")),
            format!("|{}", "---|".repeat(N)),
        ];
        for row in rows {
            let cells = row.map(|cell| cell.trim().replace('|', "\\|").replace('\n', " "));
            lines.push(format!("| {} |", cells.join(" | ")));
        }
        self.block(&lines.join("\n"));
    }

    /// Asserts that `docs/reference/{name}` ends with this text. With `UPDATE_DOCS` set, writes it there.
    pub(crate) fn check(self, name: &str) {
        self.check_between(&format!("reference/{name}"), MARKER, "");
    }

    /// Works like `check` for the part of `docs/{name}` between two markers. An empty `end` is the end of the page.
    pub(crate) fn check_between(self, name: &str, start: &str, end: &str) {
        let path = repository().join("docs").join(name);
        let document = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{name}: {e}"));
        let (introduction, rest) = document.split_once(start).expect("the page has the marker");
        let (written, rest) = rest.rsplit_once(end).expect("the page has the end marker");
        if std::env::var_os("UPDATE_DOCS").is_some() {
            let document = format!("{introduction}{start}{}{end}{rest}", self.0);
            return std::fs::write(&path, document).expect("the page is writable");
        }
        let stale = format!("{name} is out of date; run this test with UPDATE_DOCS=1");
        for (written, generated) in written.lines().zip(self.0.lines()) {
            assert_eq!(written, generated, "{stale}");
        }
        assert_eq!(written.len(), self.0.len(), "{stale}");
    }
}

/// Formats `text` as inline code.
pub(crate) fn code(text: &str) -> String {
    match text {
        "" => "empty".to_owned(),
        _ if text.contains('`') => format!("`` {text} ``"),
        _ => format!("`{text}`"),
    }
}
