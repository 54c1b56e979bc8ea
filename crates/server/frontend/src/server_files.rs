//! Access control for files and directories on the server's host that statements refer to.

use std::path::{Path, PathBuf};

use ilmenite_error::{Error, Result};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;

/// Checks that a statement may access `path`. This requires the FILE privilege, and fails with error 1290 for
/// a forbidden path, such as one outside `--secure-file-priv`.
pub(crate) fn check_file(ctx: &SessionContext, path: &Path) -> Result<()> {
    ctx.check(Privilege::File, "", "")?;
    match barred(ctx, path) {
        Some(_) => Err(Error::read_only_server("secure-file-priv")),
        None => Ok(()),
    }
}

/// Returns the reason why `path` is forbidden, or `None` if it is allowed. The server's own directories are
/// forbidden because they contain all users' data, except for a `--secure-file-priv` directory inside them.
pub(crate) fn barred(ctx: &SessionContext, path: &Path) -> Option<String> {
    let allowed = ctx.engine.globals.get("secure_file_priv");
    // An empty `secure_file_priv` is a prefix of every path, so it allows all paths.
    let Some(real) = real_path(path).filter(|real| real.starts_with(&*allowed)) else {
        return Some(match &*allowed {
            "" => "the path cannot be resolved".into(),
            _ => format!("the path is outside the directory allowed by --secure-file-priv ({allowed})"),
        });
    };
    let mut own = ctx
        .engine
        .own_files
        .iter()
        .filter_map(|own| own.canonicalize().ok());
    let is_own = own.any(|own| real.starts_with(&own) && !Path::new(&*allowed).starts_with(&own));
    is_own.then(|| {
        "statements cannot access the server's own files and directories; use a different path".into()
    })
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
