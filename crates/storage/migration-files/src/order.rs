//! Orders migration files, and refuses an order that their names leave open.

use std::path::Path;

use crate::first_format::GENERIC_NAMES;
use crate::script::{MigrationScript, ScriptKind};
use crate::version::{
    Version, VersionNumber, base_name, flyway_prefix, is_flyway_timestamp, is_timestamp, natural_order,
};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Position {
    Journal(usize),
    Version(Version),
    Unknown,
    /// Flyway runs repeatable files last, in the order of their descriptions.
    Repeatable(String),
}

fn position(script: &MigrationScript) -> Position {
    match (script.journal_position, &script.version) {
        (Some(position), _) => Position::Journal(position),
        (_, Some(version)) => Position::Version(version.clone()),
        _ if script.kind == ScriptKind::Repeatable => {
            let file = base_name(script.name());
            Position::Repeatable(file["R__".len()..file.len() - ".sql".len()].replace('_', " "))
        }
        _ => Position::Unknown,
    }
}

/// Sorts the files that were found under `directory`.
pub(crate) fn sort_directory(directory: &Path, scripts: &mut [MigrationScript]) -> Result<(), String> {
    scripts.sort_by_cached_key(|script| (position(script), natural_order(&script.path)));
    if scripts.iter().any(|script| script.version.is_some()) {
        for script in scripts.iter_mut() {
            if position(script) == Position::Unknown && !GENERIC_NAMES.contains(&base_name(script.name())) {
                script.refusal.get_or_insert(format!(
                    "{}:1: the file has no version, unlike others in its directory, so its position is unknown; \
                     start its name with a version, or move it out of the directory",
                    script.path
                ));
            }
        }
    }
    check_outer_versions(directory, scripts)
}

/// Fails if the version of a directory that is no part of the files' names contradicts their order, as with
/// `1.0/tables/02.sql` and `1.1/tables/01.sql`.
fn check_outer_versions(directory: &Path, scripts: &[MigrationScript]) -> Result<(), String> {
    let mut previous: Option<(Vec<VersionNumber>, &str)> = None;
    for script in scripts {
        if script.version.is_none() || flyway_prefix(base_name(script.name())).is_some() {
            continue;
        }
        let path = Path::new(&script.path);
        let parts = path.strip_prefix(directory).unwrap_or(path).iter().rev();
        let outer = parts.skip(script.name().split('/').count());
        let mut versions =
            Vec::from_iter(outer.filter_map(|name| VersionNumber::parse(&name.to_string_lossy())));
        versions.reverse();
        if let Some((earlier, other)) = previous.filter(|_| !versions.is_empty())
            && earlier > versions
        {
            return Err(format!(
                "the order of {other} and {} is ambiguous, because their directories and their names have \
                 opposite orders; number the files across the directories",
                script.path
            ));
        }
        previous = Some((versions, &script.path));
    }
    Ok(())
}

/// Sorts the files of all arguments, because a shell puts `V10` before `V2`. If a file has no version, the given
/// order is kept.
pub(crate) fn sort_arguments(scripts: &mut [MigrationScript]) -> Result<(), String> {
    let flyway = scripts
        .iter()
        .find(|script| is_flyway_timestamp(base_name(script.name())));
    if let (Some(flyway), Some(other)) = (flyway, scripts.iter().find(|script| is_timestamp(script.name()))) {
        return Err(format!(
            "the order of {} and {} is ambiguous, because their timestamps are written in different ways; start \
             all names with V, or none",
            flyway.path, other.path
        ));
    }
    if scripts.iter().all(|script| position(script) != Position::Unknown) {
        scripts.sort_by_cached_key(position);
    }
    Ok(())
}
