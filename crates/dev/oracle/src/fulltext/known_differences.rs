//! Recognizes the searches for which MySQL returns wrong rows or a wrong relevance.

use super::generator::{Search, Table};

/// Returns the MySQL bug that explains why a search returned different rows on the two servers.
pub(super) fn explain(table: &Table, search: &Search) -> Option<&'static str> {
    let has = |part: char| search.strings.iter().any(|text| text.contains(part));
    let has_phrase = has('"') || (table.is_ngram && search.sql.contains("BOOLEAN"));
    if has_phrase && table.collation.ends_with("_bin") && table.vocabulary.has_upper_case() {
        return Some("MySQL compares a phrase with the lower-cased text even in a _bin collation");
    }
    let is_top_of_all_rows = search.sql.contains("FROM t ORDER BY s DESC LIMIT");
    if is_top_of_all_rows && (has('<') || has('~')) {
        return Some(
            "MySQL's ORDER BY MATCH with LIMIT returns a negative relevance before a relevance of 0",
        );
    }
    // Outside boolean mode, only a `*` that stands alone makes the word before it a prefix.
    let has_prefix = |text: &String| text.split([' ', '\n', '%', '"']).any(|word| word == "*");
    if search.sql.contains("EXPANSION") && search.strings.iter().any(has_prefix) {
        return Some("MySQL's query expansion of a prefix changes when it flushes its word cache");
    }
    let has_accent = search.strings.iter().any(|text| text.contains(['ü', 'é']));
    if has('*') && has_accent && table.collation.contains("_as_") {
        return Some("MySQL's scan for an accented prefix stops at a word without the accent");
    }
    None
}
