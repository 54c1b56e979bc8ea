//! Access control for files and directories on the server's host that statements refer to.

use std::path::Path;

use ilmenite_error::{Error, Result};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;

/// Checks that a statement may access `path`. This requires the FILE privilege, and fails with error 1290 for
/// a forbidden path, such as one outside `--secure-file-priv`.
pub(crate) fn check_file(ctx: &SessionContext, path: &Path) -> Result<()> {
    ctx.check(Privilege::File, "", "")?;
    match ctx.engine.files.barred(path) {
        Some(_) => Err(Error::read_only_server("secure-file-priv")),
        None => Ok(()),
    }
}
