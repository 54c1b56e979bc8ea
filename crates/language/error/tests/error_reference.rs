//! Checks that the manual's error reference matches the error table in the code.

use std::fmt::Write;
use std::path::Path;

use ilmenite_error::codes;

/// Separates the page's hand-written introduction from its generated part.
const MARKER: &str =
    "<!-- The rest of this page is generated. See the test in crates/language/error/tests. -->\n";
const CODES_PER_LINE: usize = 20;
const STALE: &str = "docs/reference/errors.md is out of date; run this test with UPDATE_DOCS=1";

#[test]
fn error_reference_matches_the_error_table() {
    let mut table =
        "\n| Code | SQLSTATE | Class | Message | What to do |\n|---:|---|---|---|---|\n".to_owned();
    for info in codes().filter(|info| !info.advice.is_empty()) {
        let state = String::from_utf8_lossy(&info.sqlstate);
        let (code, class) = (info.code, info.class.as_str());
        let [message, advice] = [info.message, info.advice].map(|text| text.replace('|', "\\|"));
        writeln!(table, "| {code} | {state} | {class} | {message} | {advice} |").expect("text");
    }
    let mut others = Vec::from_iter(
        codes()
            .filter(|info| info.advice.is_empty())
            .map(|info| info.code.to_string()),
    );
    others.dedup();
    table += "\nThese further errors have the class `user`, and the same meaning as in MySQL:\n\n";
    for line in others.chunks(CODES_PER_LINE) {
        writeln!(table, "{}", line.join(" ")).expect("text");
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/errors.md");
    let document = std::fs::read_to_string(&path).expect("the page");
    let (introduction, written) = document.split_once(MARKER).expect("the page has the marker");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, format!("{introduction}{MARKER}{table}")).expect("the page is writable");
        return;
    }
    for (written, generated) in written.lines().zip(table.lines()) {
        assert_eq!(written, generated, "{STALE}");
    }
    assert_eq!(written.len(), table.len(), "{STALE}");
}
