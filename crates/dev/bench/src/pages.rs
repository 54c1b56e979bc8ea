//! Writes results into the manual, between the markers `<!-- bench NAME -->` and `<!-- /bench -->`.

use std::path::Path;

const BENCHMARKS: &str = "docs/reference/benchmarks.md";
const END: &str = "<!-- /bench -->";

/// Fails if the benchmarks page has no markers for a section, so that a run does not find out at its end.
pub(crate) fn check(checkout: &Path, section: &str) -> Result<(), String> {
    replaced(&checkout.join(BENCHMARKS), section, "").map(drop)
}

pub(crate) fn write_section(checkout: &Path, section: &str, text: &str) -> Result<(), String> {
    write(
        &checkout.join(BENCHMARKS),
        section,
        &format!("\n\n{}\n\n", text.trim()),
    )
}

/// Replaces a section's row in the README's table. Its markers are inside the first and last cells, because
/// a comment on its own line would end the table.
pub(crate) fn write_headline(checkout: &Path, section: &str, cells: &[String]) -> Result<(), String> {
    write(
        &checkout.join("README.md"),
        section,
        &format!(" {} ", cells.join(" | ")),
    )
}

fn write(path: &Path, section: &str, text: &str) -> Result<(), String> {
    std::fs::write(path, replaced(path, section, text)?).map_err(|e| format!("{}: {e}", path.display()))
}

fn replaced(path: &Path, section: &str, text: &str) -> Result<String, String> {
    let page = std::fs::read_to_string(path).map_err(|e| format!("{}: {e}", path.display()))?;
    let start = format!("<!-- bench {section} -->");
    if let Some((before, rest)) = page.split_once(&start)
        && let Some((old, after)) = rest.split_once(END)
        && !old.contains("<!-- bench ")
    {
        return Ok([before, &start, text, END, after].concat());
    }
    Err(format!("{} lacks the markers {start} and {END}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_between_a_sections_own_markers_is_replaced() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let page = "<!-- bench a -->1<!-- bench b -->2<!-- /bench -->3<!-- bench c -->4<!-- /bench -->";
        std::fs::write(&file, page).unwrap();
        assert_eq!(replaced(file.path(), "b", "new"), Ok(page.replace('2', "new")));
        assert!(replaced(file.path(), "a", "new").is_err());
        assert!(replaced(file.path(), "d", "new").is_err());
    }
}
