//! Tests the crate through its public interface, on files in temporary directories.

mod flyway_history;
mod formats;
mod listing;
mod plan;
mod stored_format;

use std::path::PathBuf;

use ilmenite_testkit::data_directory;

use crate::{History, HistoryRow, MigrationFiles, MigrationScript, Plan, RowState, checksum};

/// Writes the files, and passes `arguments` as paths within their directory. The directory lives as long as `test`.
fn with_files<T>(
    files: &[(&str, &str)],
    arguments: &[&str],
    placeholders: &[&str],
    test: impl FnOnce(Result<MigrationFiles, String>) -> T,
) -> T {
    let directory = data_directory();
    let root = directory.path().join("migrations");
    for (name, text) in files {
        let path = root.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    let paths: Vec<PathBuf> = arguments.iter().map(|path| root.join(path)).collect();
    let placeholders = Vec::from_iter(placeholders.iter().map(|text| text.parse().unwrap()));
    test(MigrationFiles::read(&paths, &placeholders))
}

/// Returns the files of a directory that would run on a new database.
fn read(files: &[(&str, &str)], placeholders: &[&str]) -> Result<MigrationFiles, String> {
    with_files(files, &[""], placeholders, |files| files?.without_history())
}

fn names(files: &MigrationFiles) -> Vec<&str> {
    files.scripts.iter().map(MigrationScript::name).collect()
}

/// Returns the row of an applied file whose converted text is `text`.
fn row(name: &str, text: &str) -> HistoryRow {
    HistoryRow {
        job: Some(7),
        name: name.into(),
        checksum: checksum(text.as_bytes()),
        state: RowState::Applied,
        missing_objects: None,
    }
}

fn history(rows: &[(&str, &str)]) -> History {
    History {
        rows: rows.iter().map(|(name, text)| row(name, text)).collect(),
        flyway_rows: Vec::new(),
    }
}

/// Returns the states of the plan's entries, separated by spaces, and its error.
fn states_of(files: &[(&str, &str)], arguments: &[&str], history: &History) -> (String, String) {
    with_files(files, arguments, &[], |files| {
        let files = files.unwrap();
        let plan = Plan::new(&files.scripts, history, false).unwrap();
        let states = Vec::from_iter(plan.entries.iter().map(|entry| format!("{:?}", entry.state)));
        (states.join(" "), plan.verdict().err().unwrap_or_default())
    })
}

#[track_caller]
fn assert_states(files: &[(&str, &str)], history: &History, states: &str, problem: &str) {
    let (actual, error) = states_of(files, &[""], history);
    assert_eq!(actual, states, "{error}");
    assert!(
        error.contains(problem) && error.is_empty() == problem.is_empty(),
        "{error}"
    );
}
