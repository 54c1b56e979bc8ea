//! Decides which paths on the server's host statements may name.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ilmenite_vars::Globals;

pub struct FilePolicy {
    pub(crate) globals: Arc<Globals>,
    /// The server's own files and directories.
    pub(crate) own_files: Vec<PathBuf>,
    /// The directory to which the server ships its log. RESTORE may read it wherever it is.
    pub shipped_log: Option<PathBuf>,
}

impl FilePolicy {
    /// Returns the reason why `path` is forbidden, or `None` if it is allowed. The server's own directories are
    /// forbidden because they contain all users' data, except for a `--secure-file-priv` directory inside
    /// them.
    pub fn barred(&self, path: &Path) -> Option<String> {
        let allowed = self.globals.get("secure_file_priv");
        let Some(real) = real_path(path).filter(|real| real.starts_with(&*allowed)) else {
            return Some(format!(
                "the path is outside the directory allowed by --secure-file-priv ({allowed})"
            ));
        };
        let mut own = self.own_files.iter().filter_map(|own| own.canonicalize().ok());
        let is_own = own.any(|own| real.starts_with(&own) && !Path::new(&*allowed).starts_with(&own));
        is_own.then(|| {
            "statements cannot access the server's own files and directories; use a different path".into()
        })
    }
}

/// Resolves symbolic links in the existing part of `path`, and appends the components that do not exist yet.
fn real_path(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let (mut at, mut missing) = (&*path, Vec::new());
    loop {
        if let Ok(real) = at.canonicalize() {
            return Some(missing.iter().rev().fold(real, |path, name| path.join(name)));
        }
        // `file_name` returns `None` for `..`, so a path with `..` after a component that does not exist is
        // rejected.
        missing.push(at.file_name()?);
        at = at.parent()?;
    }
}
