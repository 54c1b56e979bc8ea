//! Files and directories of the server's own machine that statements name.

use std::path::{Path, PathBuf};

use ilmenite_error::{Error, Result};
use ilmenite_planner::Privilege;

use crate::context::SessionContext;

/// May the statement have the server use it? It takes the privilege FILE, and nothing outside of `--secure-file-priv` is used: 1290.
pub(crate) fn check_file(ctx: &SessionContext, path: &Path) -> Result<()> {
    ctx.check(Privilege::File, "", "")?;
    match barred(ctx, path) {
        Some(_) => Err(Error::read_only_server("secure-file-priv")),
        None => Ok(()),
    }
}

/// Why the path may not be used. The server's own files have everybody's rows: of them only what `--secure-file-priv` leads into is.
pub(crate) fn barred(ctx: &SessionContext, path: &Path) -> Option<String> {
    let allowed = ctx.engine.globals.get("secure_file_priv");
    // Every path begins with the empty one.
    let Some(real) = real_path(path).filter(|real| real.starts_with(&*allowed)) else {
        return Some(match &*allowed {
            "" => "the path leads nowhere".into(),
            _ => format!("the server may use directories below --secure-file-priv alone, which is {allowed}"),
        });
    };
    let mut own = ctx
        .engine
        .own_files
        .iter()
        .filter_map(|own| own.canonicalize().ok());
    let is_own = own.any(|own| real.starts_with(&own) && !Path::new(&*allowed).starts_with(&own));
    is_own.then(|| "the server's own files and directories are not for statements".into())
}

/// Where the path leads, once links are followed as far as there is something.
fn real_path(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let (mut at, mut missing) = (&*path, Vec::new());
    loop {
        if let Ok(real) = at.canonicalize() {
            return Some(missing.iter().rev().fold(real, |path, name| path.join(name)));
        }
        // `..` after something that is not there has no name.
        missing.push(at.file_name()?);
        at = at.parent()?;
    }
}
