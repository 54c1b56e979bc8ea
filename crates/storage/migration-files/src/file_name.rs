//! Derives from a file's path its name in the history, and whether it migrates up.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;

use crate::first_format::{self, GENERIC_NAMES};
use crate::version::{VersionNumber, flyway_prefix, pattern};

const DOWN_WORDS: [&str; 8] = [
    "down",
    "downs",
    "downgrade",
    "undo",
    "revert",
    "rollback",
    "rollbacks",
    "downgrades",
];

static FLYWAY_CALLBACK: LazyLock<Regex> = LazyLock::new(|| {
    pattern(concat!(
        r"(?i)^(?:createSchema|beforeCreateSchema|beforeRepeatables|afterVersioned|(?:before|after)",
        r"(?:Connect|Clean|Validate|Baseline|Repair|Info|(?:Each)?(?:Migrate|Undo)(?:Statement)?)",
        r"(?:Error|Applied|OperationFinish)?)(?:__.*)?\.sql$"
    ))
});

/// A name such as `rollback_001.sql` or `001_down_users.sql`.
static STARTS_WITH_DOWN: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"^v?[0-9._-]*(?:down|downgrade|undo|rollback)[0-9._-]"));

pub(crate) fn file_name(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

/// Returns the directory of a file in a form that has a name, also for `./a.sql` and `below/../a.sql`.
fn directory_of(path: &Path) -> Option<PathBuf> {
    let parent = path.parent()?;
    match parent.file_name() {
        Some(_) => Some(parent.to_owned()),
        None => Path::new(".").join(parent).canonicalize().ok(),
    }
}

/// The names of a file in the history. They must not depend on how the path is written, because a file under another
/// name would be applied again.
#[derive(Debug, Default)]
pub(crate) struct HistoryName {
    pub current: String,
    pub first_format: String,
    /// The directory to which `current` is relative.
    pub root: PathBuf,
}

impl HistoryName {
    pub(crate) fn of(path: &Path) -> HistoryName {
        let (file, parent) = (file_name(path), directory_of(path).unwrap_or_default());
        let directory = Some(file_name(&parent)).filter(|name| !name.is_empty());
        let first_format = first_format::name(directory.as_deref(), &file);
        let current = match directory {
            // Flyway ignores directories.
            Some(directory)
                if VersionNumber::names_directory(&directory) && flyway_prefix(&file).is_none() =>
            {
                format!("{directory}/{file}")
            }
            _ => first_format.clone(),
        };
        let root = match current.contains('/') {
            true => parent.join(".."),
            false => parent,
        };
        HistoryName {
            current,
            first_format,
            root,
        }
    }
}

/// The direction of a migration, as far as its path shows it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Up,
    /// The file certainly does not migrate up, for this reason.
    NotUp(&'static str),
    /// The name suggests a down migration, but could also describe an up migration, as `003_scale_down.sql` does.
    Unclear,
}

/// Classifies a file. `depth` is the number of its directories that are below the path that the user has given.
pub(crate) fn direction(path: &Path, depth: usize) -> Direction {
    let file = file_name(path);
    let name = file.to_lowercase();
    let stem = name.rsplit_once('.').map_or(&*name, |(stem, _)| stem);
    if FLYWAY_CALLBACK.is_match(&name) {
        return Direction::NotUp("a Flyway callback, which is not a migration");
    }
    if flyway_prefix(&name) == Some('u') {
        return Direction::NotUp("an undo migration");
    }
    if is_in_down_directory(path, depth) {
        return Direction::NotUp("in a directory of down migrations");
    }
    if stem.rsplit(['.', '_', '-']).next() == Some("up") && stem.split('.').all(|part| part != "down") {
        return Direction::Up;
    }
    if stem.split('.').any(|part| DOWN_WORDS.contains(&part)) {
        return Direction::NotUp("a down migration");
    }
    let ends_with_down = stem
        .rsplit_once(['_', '-'])
        .is_some_and(|(_, last)| DOWN_WORDS.contains(&last));
    if ends_with_down && has_up_file(path, &file) {
        return Direction::NotUp("a down migration");
    }
    let is_up_by_convention = flyway_prefix(&name).is_some() || GENERIC_NAMES.contains(&&*name);
    match !is_up_by_convention && (ends_with_down || STARTS_WITH_DOWN.is_match(&name)) {
        true => Direction::Unclear,
        false => Direction::Up,
    }
}

/// Checks the directories below the given path, and in any case the nearest one that is not a version.
fn is_in_down_directory(path: &Path, depth: usize) -> bool {
    let directory = directory_of(path).unwrap_or_default();
    let names = Vec::from_iter(directory.ancestors().map(|path| file_name(path).to_lowercase()));
    let versions = names
        .iter()
        .take_while(|name| VersionNumber::names_directory(name));
    let checked = (versions.count() + 1).max(depth + 1);
    names
        .iter()
        .take(checked)
        .any(|name| DOWN_WORDS.contains(&&**name))
}

/// Returns whether a file such as `1-users-down.sql` has a counterpart such as `1-users-up.sql` or `1-users.sql`.
fn has_up_file(path: &Path, file: &str) -> bool {
    let start = &file[..file.rfind(['_', '-']).unwrap_or(0)];
    ["", "_up", "-up", ".up", "_UP", "-UP", "_upgrade"]
        .iter()
        .any(|end| path.with_file_name(format!("{start}{end}.sql")).is_file())
}
