//! Compares migration files with a history, and decides which of them run.
//!
//! `comparison` gives every file, and every row without a file, its state. `recording` derives the changes to the
//! history for `--baseline` and `--accept`. All steps use hash tables, so the time is linear in the number of files.

mod comparison;
mod recording;

use std::collections::HashMap;

pub use recording::HistoryChange;

use crate::history::{History, HistoryRow};
use crate::listing::MigrationFiles;
use crate::script::MigrationScript;

/// The size of the largest file that a job can store.
const MAX_FILE_BYTES: usize = 4 << 20;

/// The maximum number of problems in one error.
const MAX_LISTED_PROBLEMS: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileState {
    Applied,
    /// Flyway has applied the file, which our history still lacks.
    Adopted,
    /// A baseline replaces the file, or the file is a baseline that the database does not need.
    Superseded,
    /// The file is new, or is repeatable and has changed.
    Pending,
    Running,
    /// The history has a file that was not given.
    Missing,
    Edited,
    Renamed,
    /// Another file has the same version.
    Duplicate,
    /// A later version has been applied.
    Late,
    Incomplete,
    /// The schema lacks objects that the file has left.
    Drifted,
    /// The file is new, but cannot be read with certainty.
    Refused,
    Unverified,
}

impl FileState {
    /// Returns the word that `--status` prints.
    pub fn as_str(self) -> &'static str {
        match self {
            FileState::Applied | FileState::Adopted => "applied",
            FileState::Superseded => "superseded",
            FileState::Pending => "pending",
            FileState::Running => "running",
            FileState::Missing => "missing",
            FileState::Edited => "edited",
            FileState::Renamed => "renamed",
            FileState::Duplicate => "duplicate",
            FileState::Late => "late",
            FileState::Incomplete => "incomplete",
            FileState::Drifted => "drifted",
            FileState::Refused => "refused",
            FileState::Unverified => "unverified",
        }
    }
}

/// A file, or a row of a history for which no file was given.
#[derive(Debug)]
pub struct PlanEntry<'a> {
    /// The file's path, or else the name in the history.
    pub label: &'a str,
    pub script: Option<&'a MigrationScript>,
    /// The row that belongs to the file. That of a pending file must be forgotten before the file runs.
    pub row: Option<&'a HistoryRow>,
    pub state: FileState,
    /// The reason why nothing may be applied, with the remedy.
    pub problem: Option<String>,
}

#[derive(Debug)]
pub struct Plan<'a> {
    /// The rows without a file, and then the files in their order.
    pub entries: Vec<PlanEntry<'a>>,
}

impl<'a> Plan<'a> {
    /// Compares the files with the history. With `out_of_order`, a late version is pending.
    pub fn new(
        scripts: &'a [MigrationScript],
        history: &'a History,
        out_of_order: bool,
    ) -> Result<Self, String> {
        let mut paths = HashMap::with_capacity(scripts.len());
        for script in scripts {
            if let Some(other) = paths.insert(script.name(), &script.path) {
                return Err(format!(
                    "{other} and {} have the same name in the history; rename one",
                    script.path
                ));
            }
        }
        let mut entries = comparison::compare(scripts, history, out_of_order);
        for entry in entries
            .iter_mut()
            .filter(|entry| entry.state == FileState::Pending)
        {
            if let Some(script) = entry.script.filter(|script| script.text.len() > MAX_FILE_BYTES) {
                entry.state = FileState::Refused;
                entry.problem = Some(format!(
                    "{} has {} bytes, but a file may have at most 4 MiB; split it, or load its rows with \
                     ilmenite import",
                    script.path,
                    script.text.len()
                ));
            }
        }
        Ok(Plan { entries })
    }

    /// Fails with the problems that keep the pending files from running.
    pub fn verdict(&self) -> Result<(), String> {
        verdict(self.entries.iter())
    }

    /// Returns the files to run in order, each with the row of its earlier run.
    pub fn pending(&self) -> impl Iterator<Item = (&'a MigrationScript, Option<&'a HistoryRow>)> {
        let pending = self
            .entries
            .iter()
            .filter(|entry| entry.state == FileState::Pending);
        pending.filter_map(|entry| Some((entry.script?, entry.row)))
    }
}

fn verdict<'e>(entries: impl Iterator<Item = &'e PlanEntry<'e>>) -> Result<(), String> {
    let problems = Vec::from_iter(entries.filter_map(|entry| entry.problem.as_deref()));
    let (listed, others) = problems.split_at(problems.len().min(MAX_LISTED_PROBLEMS));
    match (listed.join("\n"), others.len()) {
        (text, _) if text.is_empty() => Ok(()),
        (text, 0) => Err(text),
        (text, count) => Err(format!("{text}\nFurther problems: {count}")),
    }
}

impl MigrationFiles {
    /// Keeps the files that would run on a database without a history. Fails if one of them cannot run.
    pub fn without_history(mut self) -> Result<MigrationFiles, String> {
        let history = History::default();
        let entries = comparison::compare(&self.scripts, &history, true);
        verdict(entries.iter())?;
        let mut runs =
            Vec::from_iter(entries.iter().map(|entry| entry.state == FileState::Pending)).into_iter();
        let superseded = self.scripts.extract_if(.., |_| runs.next() == Some(false));
        self.skipped
            .extend(superseded.map(|script| format!("{}: a later baseline replaces it", script.path)));
        Ok(self)
    }
}
