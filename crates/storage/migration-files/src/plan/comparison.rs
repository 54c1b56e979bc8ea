//! Finds the row of each file, and derives the file's state.

use std::collections::{HashMap, HashSet};

use super::{FileState, PlanEntry};
use crate::flyway_history::{FlywayHistory, FlywayKey};
use crate::history::{History, HistoryRow, RowState, forget_statement, incomplete_remedy};
use crate::script::{MigrationScript, ScriptKind};
use crate::version::{Version, base_name, flyway_prefix};

/// A state, and the problem that it causes.
type Finding = (FileState, Option<String>);

/// Returns the entries of the rows that have no file, and then one entry for each file.
pub(super) fn compare<'a>(
    scripts: &'a [MigrationScript],
    history: &'a History,
    out_of_order: bool,
) -> Vec<PlanEntry<'a>> {
    let files = history
        .rows
        .iter()
        .filter(|row| row.state != RowState::Unverified);
    let mut unmatched = HashMap::from_iter(files.map(|row| (&*row.name, row)));
    let rows = match_rows(scripts, &mut unmatched);
    let mut comparison = Comparison::new(scripts, &rows, history, unmatched, out_of_order);
    let files = Vec::from_iter(scripts.iter().zip(rows).map(|(script, row)| {
        let (row, (state, problem)) = match row {
            Some(row) => (Some(row), compare_with_row(script, row)),
            None => comparison.compare_new_file(script),
        };
        PlanEntry {
            label: &script.path,
            script: Some(script),
            row,
            state,
            problem,
        }
    }));
    let mut entries = comparison.entries_without_file(scripts, history);
    entries.extend(files);
    entries
}

/// Returns the row of each file, and removes it from `unmatched`. Several files can have the same name in the first
/// format. Such a row belongs to the first of them that has its checksum.
fn match_rows<'a>(
    scripts: &[MigrationScript],
    unmatched: &mut HashMap<&str, &'a HistoryRow>,
) -> Vec<Option<&'a HistoryRow>> {
    let mut rows = Vec::from_iter(scripts.iter().map(|script| unmatched.remove(script.name())));
    for needs_checksum in [true, false] {
        for (script, row) in scripts.iter().zip(&mut rows).filter(|(_, row)| row.is_none()) {
            let name = &*script.names.first_format;
            let matches = |row: &&HistoryRow| !needs_checksum || script.checksums().contains(&row.checksum);
            if unmatched.get(name).is_some_and(matches) {
                *row = unmatched.remove(name);
            }
        }
    }
    rows
}

/// Returns the problem of a row that does not depend on its file. `path` is the file's path, or else its name.
fn row_problem(row: &HistoryRow, path: &str) -> Option<Finding> {
    let (state, problem) = match (row.state, &row.missing_objects) {
        (RowState::Unverified, _) => (
            FileState::Unverified,
            "a point-in-time recovery, or a backup of an earlier release, may have brought back changes of files that the history \
             lacks; find the last file whose \
             changes the database has, and record the files up to it with --baseline VERSION"
                .to_owned(),
        ),
        (RowState::Incomplete, _) => (
            FileState::Incomplete,
            format!("{path} is incomplete; {}", incomplete_remedy(row.job, &row.name, path)),
        ),
        (_, Some(objects)) => (
            FileState::Drifted,
            format!(
                "{path} is in the history, but the schema lacks {objects}; restore what is missing, accept the \
                 present schema with --accept {path}, or let the file run again with {}",
                forget_statement(&row.name)
            ),
        ),
        _ => return None,
    };
    Some((state, Some(problem)))
}

fn compare_with_row(script: &MigrationScript, row: &HistoryRow) -> Finding {
    let path = &script.path;
    if let Some(finding) = row_problem(row, path) {
        return finding;
    }
    if script.checksums().contains(&row.checksum) {
        return match row.state {
            RowState::Running => (FileState::Running, None),
            _ => (FileState::Applied, None),
        };
    }
    // The checksum of a refused file says nothing, for example because the value of a placeholder is missing.
    if script.kind == ScriptKind::Repeatable || script.refusal.is_some() {
        return pending(script);
    }
    let since = row
        .job
        .map_or("it was recorded".into(), |job| format!("job {job} applied it"));
    let mut problem = edited(path, &since);
    if row.name != script.name() {
        problem += &format!(
            "; if the history's {} is another file, pass that one too",
            row.name
        );
    }
    (FileState::Edited, Some(problem))
}

fn edited(path: &str, since: &str) -> String {
    format!(
        "{path} has been edited since {since}; restore the file and the values of its placeholders and put the change \
         into a new file, or record the present text without running it with --accept {path}"
    )
}

fn pending(script: &MigrationScript) -> Finding {
    match &script.refusal {
        Some(refusal) => (FileState::Refused, Some(refusal.clone())),
        None => (FileState::Pending, None),
    }
}

fn flyway_failure(path: &str) -> Finding {
    let problem = format!(
        "flyway_schema_history records that {path} has failed, so it may be partly applied; either undo its changes \
         and run flyway repair, or complete them and record the file with --accept {path}"
    );
    (FileState::Incomplete, Some(problem))
}

/// The facts about the history against which the files without a row are compared, in their order.
struct Comparison<'a> {
    out_of_order: bool,
    flyway: FlywayHistory<'a>,
    /// The rows that belong to no file, by name.
    unmatched: HashMap<&'a str, &'a HistoryRow>,
    /// The same rows by checksum. Each is considered once as the former name of a file.
    by_checksum: HashMap<&'a str, Vec<&'a HistoryRow>>,
    /// The name of the file that has each version. Baselines share their versions, and are not listed.
    versions: HashMap<Version, &'a str>,
    /// The newest version and its file, separately for nested versions, because the first format lacks directories.
    newest: [Option<(Version, &'a str)>; 2],
    newest_in_journal: Option<(usize, &'a str)>,
    /// The baseline that runs, because the history is empty.
    first_baseline: Option<&'a MigrationScript>,
    /// The version up to which a baseline replaces the files.
    superseded: Option<Version>,
}

impl<'a> Comparison<'a> {
    fn new(
        scripts: &'a [MigrationScript],
        rows: &[Option<&'a HistoryRow>],
        history: &'a History,
        unmatched: HashMap<&'a str, &'a HistoryRow>,
        out_of_order: bool,
    ) -> Self {
        let flyway = FlywayHistory::new(&history.flyway_rows);
        let is_empty = flyway.is_empty() && history.rows.iter().all(|row| row.state == RowState::Unverified);
        let baselines = scripts
            .iter()
            .filter(|script| is_empty && script.kind == ScriptKind::Baseline);
        let first_baseline = baselines.max_by_key(|script| &script.version);
        let mut new = Comparison {
            out_of_order,
            flyway,
            unmatched,
            by_checksum: HashMap::new(),
            versions: HashMap::new(),
            newest: [None, None],
            newest_in_journal: None,
            first_baseline,
            superseded: first_baseline.and_then(|script| script.version.clone()),
        };
        for row in &history.rows {
            if new.unmatched.contains_key(&*row.name) {
                new.by_checksum.entry(&row.checksum).or_default().push(row);
                let is_baseline = flyway_prefix(base_name(&row.name)) == Some('b');
                new.add_version(Version::of(&row.name), &row.name, is_baseline);
            }
        }
        for (script, _) in scripts.iter().zip(rows).filter(|(_, row)| row.is_some()) {
            new.add_version(
                script.version.clone(),
                script.name(),
                script.kind == ScriptKind::Baseline,
            );
            let position = script.journal_position.map(|position| (position, script.name()));
            new.newest_in_journal = new.newest_in_journal.max(position);
        }
        let by_flyway = new.flyway.latest.iter().filter_map(|(key, row)| match key {
            FlywayKey::Versioned(version) => Some((version.clone(), &*row.script)),
            _ => None,
        });
        new.newest[0] = new.newest[0].take().max(by_flyway.max());
        new
    }

    fn add_version(&mut self, version: Option<Version>, name: &'a str, is_baseline: bool) {
        let Some(version) = version else {
            return;
        };
        if is_baseline {
            self.superseded = self.superseded.take().max(Some(version.clone()));
        } else {
            self.versions.entry(version.clone()).or_insert(name);
        }
        let newest = &mut self.newest[usize::from(version.is_nested())];
        *newest = newest.take().max(Some((version, name)));
    }

    /// Returns the state of a file that has no row under its name, and the row that has its former name.
    fn compare_new_file(&mut self, script: &'a MigrationScript) -> (Option<&'a HistoryRow>, Finding) {
        let path = &script.path;
        if let Some(row) = self.former_row(script) {
            let problem = format!(
                "{path} has been applied under the name {}; restore that name, or record the new one with \
                 --accept {path}; if it is a new migration with the same text, add a comment to it",
                row.name
            );
            return (
                Some(row),
                row_problem(row, path).unwrap_or((FileState::Renamed, Some(problem))),
            );
        }
        if let Some(finding) = self.compare_with_flyway(script) {
            return (None, finding);
        }
        let is_superseded = match script.kind {
            ScriptKind::Baseline => !self
                .first_baseline
                .is_some_and(|first| std::ptr::eq(first, script)),
            _ => script.version.is_some() && script.version <= self.superseded,
        };
        if is_superseded {
            return (None, (FileState::Superseded, None));
        }
        if let Some(&other) = script
            .version
            .as_ref()
            .and_then(|version| self.versions.get(version))
        {
            let row = self
                .unmatched
                .get(other)
                .copied()
                .filter(|_| !script.has_neighbour(other));
            let mut problem =
                format!("{path} has the same version as {other}; give the new file an unused version");
            if row.is_some() {
                problem += &format!(", or use --accept {path} if it is that file, renamed and edited");
            }
            return (row, (FileState::Duplicate, Some(problem)));
        }
        let later = self.later_file(script).filter(|_| !self.out_of_order);
        self.add_version(
            script.version.clone(),
            script.name(),
            script.kind == ScriptKind::Baseline,
        );
        let finding = match (pending(script), later) {
            ((FileState::Pending, _), Some(later)) => {
                let problem = format!(
                    "{path} would run after the later version {later}, unlike in a new database; give it a newer \
                     version, or pass --out-of-order if the order does not matter"
                );
                (FileState::Late, Some(problem))
            }
            (finding, _) => finding,
        };
        (None, finding)
    }

    /// Takes a row that has the file's checksum, and whose own file no longer exists.
    fn former_row(&mut self, script: &MigrationScript) -> Option<&'a HistoryRow> {
        if script.kind == ScriptKind::Repeatable {
            return None;
        }
        for checksum in script.checksums() {
            while let Some(row) = self.by_checksum.get_mut(&**checksum).and_then(Vec::pop) {
                if !script.has_neighbour(&row.name) {
                    return self.unmatched.remove(&*row.name);
                }
            }
        }
        None
    }

    fn later_file(&self, script: &MigrationScript) -> Option<&'a str> {
        if let Some(position) = script.journal_position {
            let (newest, name) = self.newest_in_journal?;
            return (newest > position).then_some(name);
        }
        let version = script.version.as_ref()?;
        let (newest, name) = self.newest[usize::from(version.is_nested())].as_ref()?;
        (newest > version).then_some(name)
    }

    fn compare_with_flyway(&self, script: &MigrationScript) -> Option<Finding> {
        let key = FlywayKey::of_name(script.name())?;
        let Some(row) = self.flyway.latest.get(&key) else {
            // The files of another tool can have their own sequence of versions.
            let is_flyway = flyway_prefix(base_name(script.name())) == Some('v');
            let is_below_baseline = is_flyway && script.version <= self.flyway.baseline;
            return is_below_baseline.then_some((FileState::Adopted, None));
        };
        if !row.success {
            Some(flyway_failure(&script.path))
        } else if row
            .checksum
            .is_none_or(|checksum| script.has_flyway_checksum(checksum))
        {
            Some((FileState::Adopted, None))
        } else if script.kind == ScriptKind::Repeatable {
            None
        } else {
            let since = format!("Flyway applied {}", row.script);
            Some((FileState::Edited, Some(edited(&script.path, &since))))
        }
    }

    fn entries_without_file(&self, scripts: &[MigrationScript], history: &'a History) -> Vec<PlanEntry<'a>> {
        let entry = |label, row, (state, problem)| PlanEntry {
            label,
            script: None,
            row,
            state,
            problem,
        };
        let mut entries = Vec::new();
        for row in &history.rows {
            if row.state == RowState::Unverified || self.unmatched.contains_key(&*row.name) {
                let state = match row.state {
                    RowState::Running => FileState::Running,
                    _ => FileState::Missing,
                };
                entries.push(entry(
                    &*row.name,
                    Some(row),
                    row_problem(row, &row.name).unwrap_or((state, None)),
                ));
            }
        }
        let names = scripts.iter().map(MigrationScript::name);
        let names = names.chain(history.rows.iter().map(|row| &*row.name));
        let known: HashSet<FlywayKey> = names.filter_map(FlywayKey::of_name).collect();
        for row in &history.flyway_rows {
            let key = FlywayKey::of_row(row).filter(|key| !known.contains(key));
            let latest = key.and_then(|key| self.flyway.latest.get(&key));
            if latest.is_some_and(|latest| std::ptr::eq(*latest, row)) {
                let finding = match row.success {
                    true => (FileState::Missing, None),
                    false => flyway_failure(&row.script),
                };
                entries.push(entry(&*row.script, None, finding));
            }
        }
        entries
    }
}
