//! Temporary local directories that hold a statement's files while the statement runs.

use std::path::Path;

use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use ilmenite_executor::SpillDir;

const PREFIX: &str = "statement-";

/// A statement's temporary directory, which is removed on drop.
pub struct StatementTempDir {
    directory: tempfile::TempDir,
    /// The directory's `file://` URI, with a trailing slash.
    pub uri: String,
}

impl StatementTempDir {
    pub fn new(spill_dir: &SpillDir) -> Result<StatementTempDir> {
        let parent = spill_dir.path().canonicalize().map_err(no_room)?;
        let directory = tempfile::TempDir::with_prefix_in(PREFIX, parent).map_err(no_room)?;
        let uri = url::Url::from_directory_path(directory.path());
        Ok(StatementTempDir {
            uri: uri
                .map_err(|()| Error::bug("cannot convert the temporary directory's path to a URI"))?
                .into(),
            directory,
        })
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }
}

pub fn no_room(error: std::io::Error) -> Error {
    Error::other(
        ErrorClass::Resource,
        format!("cannot write to the server's temporary directory: {error}"),
    )
}

/// Removes the temporary directories that a killed process left in `spill_dir`.
pub(crate) fn remove_left(spill_dir: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(spill_dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            std::fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}
