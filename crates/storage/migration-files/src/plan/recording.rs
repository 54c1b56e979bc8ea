//! Derives the changes to the history that record files without running them.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use super::{FileState, Plan, PlanEntry, verdict};
use crate::history::History;
use crate::script::MigrationScript;
use crate::version::Version;

/// A change to the history. In a list of changes, a row is forgotten only after its replacement has been recorded, so
/// that an interruption never lets a file run again.
#[derive(Debug)]
pub enum HistoryChange<'a> {
    Record(&'a MigrationScript),
    /// Removes the row with this name.
    Forget(&'a str),
}

impl<'a> Plan<'a> {
    /// Returns the changes that copy Flyway's history into ours.
    pub fn adoptions(&self) -> Vec<HistoryChange<'a>> {
        let adopted = self
            .entries
            .iter()
            .filter(|entry| entry.state == FileState::Adopted);
        adopted
            .filter_map(|entry| entry.script)
            .map(HistoryChange::Record)
            .collect()
    }

    /// Returns the changes that record the files up to `version`, which can also be a file's name.
    pub fn baseline(
        scripts: &'a [MigrationScript],
        history: &'a History,
        version: &str,
    ) -> Result<Vec<HistoryChange<'a>>, String> {
        let last = position_of(scripts, version).ok_or_else(|| {
            format!("no given file has the version {version}; pass the version or the name of the last applied file")
        })?;
        let plan = Plan::new(&scripts[..=last], history, true)?;
        let (mut changes, mut unverified, mut conflicts) = (Vec::new(), Vec::new(), Vec::new());
        for entry in &plan.entries {
            match (entry.state, entry.script, entry.row) {
                (FileState::Unverified, _, Some(row)) => unverified.push(HistoryChange::Forget(&row.name)),
                (
                    FileState::Pending | FileState::Adopted | FileState::Refused | FileState::Duplicate,
                    Some(script),
                    None,
                ) => changes.push(HistoryChange::Record(script)),
                (_, Some(_), _) => conflicts.push(entry),
                _ => {}
            }
        }
        verdict(conflicts.into_iter())?;
        changes.extend(unverified);
        Ok(changes)
    }

    /// Returns the changes that record the present name and text of `files`, which are paths or names in the history.
    pub fn accept(&self, files: &[PathBuf]) -> Result<Vec<HistoryChange<'a>>, String> {
        let mut by_path: HashMap<PathBuf, &PlanEntry<'a>> = HashMap::new();
        for entry in &self.entries {
            let name = entry.script.map_or(entry.label, MigrationScript::name);
            by_path.insert(name.into(), entry);
            if entry.script.is_some() {
                by_path.extend(Path::new(entry.label).canonicalize().map(|path| (path, entry)));
            }
        }
        let mut changes = Vec::new();
        for file in files {
            let entry = file.canonicalize().ok().and_then(|path| by_path.get(&path));
            let entry = entry.or_else(|| by_path.get(file));
            let Some((entry, script)) = entry.and_then(|entry| Some((entry, entry.script?))) else {
                return Err(format!(
                    "{} is not among the given files, and --accept needs its text; pass it with --file too",
                    file.display()
                ));
            };
            match (entry.state, entry.row) {
                (FileState::Applied | FileState::Superseded, _) => {}
                (FileState::Pending | FileState::Refused | FileState::Duplicate | FileState::Late, None) => {
                    return Err(format!(
                        "{} has never been applied, so there is nothing to accept; use --baseline VERSION to record \
                         files without running them",
                        script.path
                    ));
                }
                (_, row) => {
                    changes.push(HistoryChange::Record(script));
                    let former = row.filter(|row| row.name != script.name());
                    changes.extend(former.map(|row| HistoryChange::Forget(&row.name)));
                }
            }
        }
        Ok(changes)
    }
}

/// Returns the position of the last file that has this version or name, or whose name starts with it.
fn position_of(scripts: &[MigrationScript], version: &str) -> Option<usize> {
    // A timestamp is read differently after a V.
    let wanted = [Version::of(version), Version::of(&format!("V{version}"))];
    let has_version = |script: &MigrationScript| {
        Version::of(script.name()).is_some_and(|version| wanted.contains(&Some(version)))
    };
    let has_prefix = |script: &MigrationScript| {
        let rest = script.name().strip_prefix(version);
        rest.is_some_and(|rest| rest.starts_with(['_', '-', '/']))
    };
    (scripts.iter().rposition(|script| script.name() == version))
        .or_else(|| scripts.iter().rposition(has_version))
        .or_else(|| scripts.iter().rposition(has_prefix))
}
