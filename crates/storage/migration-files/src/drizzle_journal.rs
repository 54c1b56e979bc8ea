//! Reads `meta/_journal.json`, which lists the files that Drizzle runs, in their order.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::path::Path;

use serde_json::Value;

/// The position of each file, by its name.
pub(crate) type DrizzleJournal = HashMap<String, usize>;

/// Returns the journal of a directory, if it has one.
pub(crate) fn read(directory: &Path) -> Result<Option<DrizzleJournal>, String> {
    let path = directory.join("meta/_journal.json");
    let failed = |cause: String| format!("{}: {cause}; restore Drizzle's journal", path.display());
    let bytes = match std::fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(error) => return Err(failed(error.to_string())),
    };
    let json: Value = serde_json::from_slice(&bytes).map_err(|error| failed(error.to_string()))?;
    let entries = json["entries"].as_array();
    let entries = entries.ok_or_else(|| failed("the list of entries is missing".into()))?;
    let mut journal = DrizzleJournal::new();
    for (position, entry) in entries.iter().enumerate() {
        let tag = entry["tag"].as_str();
        let file = format!("{}.sql", tag.ok_or_else(|| failed("an entry has no tag".into()))?);
        journal.entry(file).or_insert(position);
    }
    Ok(Some(journal))
}

/// Fails if the directory lacks a file of its journal, because the later files depend on it.
pub(crate) fn check_complete(directory: &Path, journal: &DrizzleJournal) -> Result<(), String> {
    match journal
        .keys()
        .filter(|file| !directory.join(file).is_file())
        .min()
    {
        Some(file) => Err(format!(
            "{}: Drizzle's journal lists {file}, which is missing; restore the file",
            directory.display()
        )),
        None => Ok(()),
    }
}
