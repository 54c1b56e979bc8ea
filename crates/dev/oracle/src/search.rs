//! Decides which findings fail a run, and saves those of a search.
//!
//! A *regression* run has fixed seeds, so every finding fails it. A *search* has new seeds, which keep finding minor
//! differences from MySQL. It fails only on severe ones, so that those are not hidden.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

/// The environment variable that makes a run a search. It names the directory for the findings.
const DIRECTORY_VARIABLE: &str = "ILMENITE_SEARCH";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Severity {
    /// Nothing is stored wrongly: a query differs from MySQL's, a statement waits or deadlocks where MySQL's does not, or
    /// a migration stops with an error.
    Minor,
    Severe,
}

/// Saves the report of a finding if this run is a search, and returns the report if it fails the run.
pub(crate) fn record(generator: &str, severity: Severity, report: String) -> Result<Option<String>, String> {
    match std::env::var_os(DIRECTORY_VARIABLE) {
        Some(directory) => record_in(directory.as_ref(), generator, severity, report),
        None => Ok(Some(report)),
    }
}

/// Records findings of which any could be a wrong write.
pub(crate) fn record_severe(
    generator: &str,
    reports: impl IntoIterator<Item = String>,
) -> Result<Vec<String>, String> {
    let recorded = reports
        .into_iter()
        .map(|report| record(generator, Severity::Severe, report));
    recorded.filter_map(Result::transpose).collect()
}

fn record_in(
    directory: &Path,
    generator: &str,
    severity: Severity,
    report: String,
) -> Result<Option<String>, String> {
    let mut hasher = DefaultHasher::new();
    report.hash(&mut hasher);
    let name = format!("{severity:?}-{generator}-{:016x}.sql", hasher.finish()).to_lowercase();
    std::fs::create_dir_all(directory)
        .and_then(|()| std::fs::write(directory.join(name), &report))
        .map_err(|error| format!("cannot save a finding in {}: {error}", directory.display()))?;
    Ok((severity == Severity::Severe).then_some(report))
}

#[cfg(test)]
#[test]
fn search_saves_every_finding_and_fails_only_on_severe_ones() {
    let directory = tempfile::tempdir().unwrap();
    let record =
        |severity, report: &str| record_in(directory.path(), "queries", severity, report.to_owned()).unwrap();
    assert_eq!(record(Severity::Minor, "SELECT 1"), None);
    assert_eq!(
        record(Severity::Severe, "DELETE FROM t").as_deref(),
        Some("DELETE FROM t")
    );
    let mut files = Vec::from_iter(
        directory
            .path()
            .read_dir()
            .unwrap()
            .map(|file| file.unwrap().path()),
    );
    files.sort();
    let saved = Vec::from_iter(files.iter().map(|file| std::fs::read_to_string(file).unwrap()));
    assert_eq!(saved, ["SELECT 1", "DELETE FROM t"]);
}
