//! Finds the SQL files of a migration, puts them in version order, and leaves out the parts that migrate down.

use std::io::Read;
use std::path::{Path, PathBuf};

/// The maximum depth of subdirectories, which a cycle of symbolic links would exceed.
const MAX_DEPTH: usize = 16;

/// The comments with which dbmate, goose and sql-migrate start a section, without the final `up` or `down`.
const SECTION_MARKERS: [&str; 3] = ["migrate:", "+goose", "+migrate"];

/// The names that Diesel and Prisma give to the file in each migration's directory.
const GENERIC_NAMES: [&str; 2] = ["up.sql", "migration.sql"];

#[derive(Default)]
pub(crate) struct MigrationFiles {
    pub scripts: Vec<MigrationScript>,
    /// The files and sections that are left out, each with the reason.
    pub skipped: Vec<String>,
}

#[derive(Default)]
pub(crate) struct MigrationScript {
    pub path: String,
    /// The name in the server's history, which does not depend on where the migrations are checked out.
    pub name: String,
    /// The statements. Skipped lines are blank, so that line numbers stay valid.
    pub text: Vec<u8>,
}

/// Returns the name of a file in the history, with its directory if that identifies the migration. The name must not
/// depend on how the path is written, because a file under another name would be applied again.
fn history_name(path: &Path) -> String {
    let name = |path: &Path| path.file_name().map(|name| name.to_string_lossy().into_owned());
    let parent = path.parent().unwrap_or(path);
    let directory = name(parent).or_else(|| name(&Path::new(".").join(parent).canonicalize().ok()?));
    let has_version = |part: &str| {
        part.trim_start_matches(['V', 'v'])
            .starts_with(|first: char| first.is_ascii_digit())
    };
    match (directory, name(path).unwrap_or_default()) {
        (Some(directory), file)
            if GENERIC_NAMES.contains(&&*file) || (!has_version(&file) && has_version(&directory)) =>
        {
            format!("{directory}/{file}")
        }
        (_, file) => file,
    }
}

impl MigrationFiles {
    pub(crate) fn of_statement(statement: &str) -> MigrationFiles {
        MigrationFiles {
            scripts: vec![MigrationScript {
                path: "statement".into(),
                name: String::new(),
                text: statement.into(),
            }],
            skipped: Vec::new(),
        }
    }

    pub(crate) fn read(paths: &[PathBuf]) -> Result<MigrationFiles, String> {
        let mut files = MigrationFiles::default();
        for path in paths {
            if path.as_os_str() == "-" {
                let mut bytes = Vec::new();
                let read = std::io::stdin().read_to_end(&mut bytes);
                files.add(Path::new("stdin"), read.map(|_| bytes))?;
            } else if path.is_dir() {
                files.add_directory(path)?;
            } else {
                files.add(path, std::fs::read(path))?;
            }
        }
        Ok(files)
    }

    fn add_directory(&mut self, directory: &Path) -> Result<(), String> {
        let (mut paths, known) = (Vec::new(), self.scripts.len());
        list(directory, 0, &mut paths)?;
        paths.sort_by_cached_key(|path| (order(path), path.clone()));
        for path in paths {
            match skip_reason(&file_name(&path)) {
                Some(reason) => self.skipped.push(format!("{}: {reason}", path.display())),
                None => self.add(&path, std::fs::read(&path))?,
            }
        }
        match self.scripts.len() > known {
            true => Ok(()),
            false => Err(format!(
                "{}: the directory has no .sql file that migrates up",
                directory.display()
            )),
        }
    }

    fn add(&mut self, path: &Path, bytes: std::io::Result<Vec<u8>>) -> Result<(), String> {
        let name = path.display().to_string();
        let bytes = bytes.map_err(|error| format!("{name}: {error}"))?;
        let decoded = ilmenite_formats::decode_script(&bytes).map_err(|error| {
            // The advice after the semicolon applies to imports.
            let cause = error.0.split(';').next().unwrap_or_default();
            format!("{name}: {cause}; a migration must be SQL text in UTF-8 or UTF-16")
        });
        let mut decoded = decoded?.to_vec();
        // With carriage returns alone as line ends, the first comment would hide the rest of the file.
        if !decoded.trim_ascii_end().contains(&b'\n') {
            decoded
                .iter_mut()
                .filter(|byte| **byte == b'\r')
                .for_each(|byte| *byte = b'\n');
        }
        let (mut text, mut is_up) = (Vec::with_capacity(decoded.len()), true);
        for (number, line) in (1..).zip(decoded.split_inclusive(|byte| *byte == b'\n')) {
            let section = starts_section(line);
            if section == Some(false) {
                self.skipped.push(format!("{name}:{number}: a down section"));
            }
            is_up = section.unwrap_or(is_up);
            text.extend_from_slice(if is_up && section.is_none() { line } else { b"\n" });
        }
        self.scripts.push(MigrationScript {
            path: name,
            name: history_name(path),
            text,
        });
        Ok(())
    }
}

/// Appends the files under `directory` that are not hidden.
fn list(directory: &Path, depth: usize, paths: &mut Vec<PathBuf>) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("{}: {error}", directory.display());
    if depth > MAX_DEPTH {
        return Err(format!(
            "{}: directories are nested more than {MAX_DEPTH} deep",
            directory.display()
        ));
    }
    for entry in std::fs::read_dir(directory).map_err(failed)? {
        match entry.map_err(failed)?.path() {
            path if file_name(&path).starts_with('.') => {}
            path if path.is_dir() => list(&path, depth + 1, paths)?,
            path => paths.push(path),
        }
    }
    Ok(())
}

fn file_name(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase()
}

fn skip_reason(name: &str) -> Option<&'static str> {
    let Some(stem) = name.strip_suffix(".sql") else {
        return Some("not an .sql file");
    };
    if matches!(stem.rsplit('.').next(), Some("down" | "undo" | "rollback")) || stem.contains(".undo.") {
        Some("a down migration")
    } else if flyway_version(name, 'u').is_some() {
        Some("an undo migration")
    } else {
        flyway_version(name, 'b').map(|_| "a baseline, which repeats the earlier migrations")
    }
}

/// Returns `Some(true)` if the line starts an up section, and `Some(false)` if it starts a down section.
fn starts_section(line: &[u8]) -> Option<bool> {
    let comment = String::from_utf8_lossy(line.trim_ascii().strip_prefix(b"--")?).to_lowercase();
    let rest = SECTION_MARKERS
        .iter()
        .find_map(|marker| comment.trim().strip_prefix(marker))?;
    match rest.split_whitespace().next()? {
        "up" => Some(true),
        "down" => Some(false),
        _ => None,
    }
}

/// Returns the version in a name such as `v1.2__users.sql`, whose first letter is `prefix`.
fn flyway_version(name: &str, prefix: char) -> Option<Vec<u128>> {
    let version = name
        .strip_prefix(prefix)?
        .trim_end_matches(".sql")
        .split("__")
        .next()?;
    version.split(['.', '_']).map(|part| part.parse().ok()).collect()
}

/// A part of a path, for sorting. Text sorts before a number, so that version 1 precedes version 1.1.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum NamePart {
    Text(String),
    Number(u128),
}

/// Returns a sort key. Flyway orders versioned files regardless of their directories, and runs repeatable files
/// last. Other paths are compared by their words and numbers.
fn order(path: &Path) -> (u8, Vec<NamePart>) {
    let name = file_name(path);
    if let Some(version) = flyway_version(&name, 'v') {
        return (0, version.into_iter().map(NamePart::Number).collect());
    } else if name.starts_with("r__") {
        return (2, vec![NamePart::Text(name)]);
    }
    let path = path.with_extension("").to_string_lossy().to_lowercase();
    let runs = path
        .as_bytes()
        .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    let runs = runs
        .map(String::from_utf8_lossy)
        .filter(|run| !matches!(&**run, "." | "_" | "-"));
    (
        1,
        runs.map(|run| {
            run.parse()
                .map_or_else(|_| NamePart::Text(run.to_string()), NamePart::Number)
        })
        .collect(),
    )
}
