//! Finds the files of a migration, leaves out those that do not migrate up, and orders the others.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io::Read;
use std::path::{Path, PathBuf};

use crate::drizzle_journal::{self, DrizzleJournal};
use crate::file_name::{Direction, direction, file_name};
use crate::order;
use crate::placeholders::{Placeholder, Placeholders};
use crate::script::MigrationScript;

/// The maximum depth of subdirectories, which a cycle of symbolic links would exceed.
const MAX_DEPTH: usize = 16;

/// The files in MyBatis's directory that its `up` command does not run.
const MYBATIS_SPECIAL_FILES: [&str; 2] = ["bootstrap.sql", "onabort.sql"];

/// The files that the user has given.
#[derive(Debug)]
pub struct MigrationFiles {
    /// The files that migrate up, in the order in which they run.
    pub scripts: Vec<MigrationScript>,
    /// The files that are left out, each with the reason.
    pub skipped: Vec<String>,
}

impl MigrationFiles {
    /// Reads files and directories. The path `-` stands for standard input.
    pub fn read(paths: &[PathBuf], placeholders: &[Placeholder]) -> Result<MigrationFiles, String> {
        let mut reader = FileReader {
            values: Placeholders::new(placeholders),
            journals: HashMap::new(),
            skipped: Vec::new(),
        };
        let mut scripts = Vec::new();
        for path in paths {
            if path.as_os_str() == "-" {
                let mut bytes = Vec::new();
                let read = std::io::stdin().read_to_end(&mut bytes);
                read.map_err(|error| format!("stdin: {error}"))?;
                scripts.extend(MigrationScript::read(
                    Path::new("stdin"),
                    &bytes,
                    None,
                    &reader.values,
                )?);
            } else if path.is_dir() {
                scripts.extend(reader.read_directory(path)?);
            } else {
                scripts.extend(reader.read_file(path, 0)?);
            }
        }
        let mut skipped = reader.skipped;
        if scripts.iter().any(|script| script.is_mybatis) {
            let special = scripts.extract_if(.., |script| MYBATIS_SPECIAL_FILES.contains(&script.name()));
            skipped.extend(
                special.map(|script| format!("{}: MyBatis does not run it as a migration", script.path)),
            );
        }
        if scripts.is_empty() {
            return Err(format!("no given file migrates up: {}", skipped.join("; ")));
        }
        order::sort_arguments(&mut scripts)?;
        Ok(MigrationFiles { scripts, skipped })
    }
}

struct FileReader {
    values: Placeholders,
    /// The journal of each directory that has been visited.
    journals: HashMap<PathBuf, Option<DrizzleJournal>>,
    skipped: Vec<String>,
}

impl FileReader {
    fn journal(&mut self, directory: &Path) -> Result<Option<&DrizzleJournal>, String> {
        let journal = match self.journals.entry(directory.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(drizzle_journal::read(directory)?),
        };
        Ok(journal.as_ref())
    }

    fn read_directory(&mut self, directory: &Path) -> Result<Vec<MigrationScript>, String> {
        let mut scripts = Vec::new();
        self.visit(directory, 0, &mut scripts)?;
        if scripts.is_empty() {
            return Err(format!(
                "{}: the directory has no .sql file that migrates up",
                directory.display()
            ));
        }
        order::sort_directory(directory, &mut scripts)?;
        Ok(scripts)
    }

    /// Appends the files under `directory` that are not hidden.
    fn visit(
        &mut self,
        directory: &Path,
        depth: usize,
        scripts: &mut Vec<MigrationScript>,
    ) -> Result<(), String> {
        if depth > MAX_DEPTH {
            return Err(format!(
                "{}: directories are nested more than {MAX_DEPTH} deep",
                directory.display()
            ));
        }
        let journal = self.journal(directory)?;
        let is_drizzle = journal.is_some();
        journal.map_or(Ok(()), |journal| {
            drizzle_journal::check_complete(directory, journal)
        })?;
        let paths = std::fs::read_dir(directory).and_then(|entries| {
            entries
                .map(|entry| Ok(entry?.path()))
                .collect::<Result<Vec<_>, _>>()
        });
        let mut paths = paths.map_err(|error| format!("{}: {error}", directory.display()))?;
        paths.sort();
        for path in paths {
            match file_name(&path).to_lowercase() {
                name if name.starts_with('.')
                    || name.ends_with(".sql.conf")
                    || (is_drizzle && name == "meta") => {}
                _ if path.is_dir() => self.visit(&path, depth + 1, scripts)?,
                name if name.ends_with(".sql") => scripts.extend(self.read_file(&path, depth)?),
                _ => self.skipped.push(format!("{}: not an .sql file", path.display())),
            }
        }
        Ok(())
    }

    /// Reads a file unless it is skipped. `depth` counts its directories below the path that the user has given.
    fn read_file(&mut self, path: &Path, depth: usize) -> Result<Option<MigrationScript>, String> {
        let bytes = std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
        let journal = self.journal(path.parent().unwrap_or(path))?;
        let position = journal.map(|journal| journal.get(&file_name(path)).copied());
        let direction = match position {
            Some(Some(_)) => Direction::Up,
            Some(None) => Direction::NotUp("not in Drizzle's journal"),
            None => direction(path, depth),
        };
        let reason = match direction {
            Direction::NotUp(reason) => reason,
            _ => match MigrationScript::read(path, &bytes, position.flatten(), &self.values)? {
                None => "shouldExecute is false in its .conf file",
                Some(mut script) => {
                    if direction == Direction::Unclear && !script.is_marked_up {
                        script.refusal.get_or_insert(format!(
                            "{}:1: the file's name suggests a down migration; end the name with .down.sql to skip \
                             the file, or start the file with the line '-- migrate:up' to run it",
                            script.path
                        ));
                    }
                    return Ok(Some(script));
                }
            },
        };
        self.skipped.push(format!("{}: {reason}", path.display()));
        Ok(None)
    }
}
