//! Restarts the process in place with `exec`. The process id, arguments and output streams stay the same, so
//! no supervisor is needed.

use std::os::unix::process::CommandExt;
use std::process::Command;

/// Re-executes the current program. Returns only on failure, with an error message that tells the operator to
/// restart it.
pub(crate) fn restart() -> String {
    let mut args = std::env::args_os();
    let name = args.next();
    let failed = std::env::current_exe().map(|program| {
        let mut command = Command::new(program);
        if let Some(name) = name {
            command.arg0(name);
        }
        command.args(args).exec()
    });
    let (Ok(error) | Err(error)) = failed;
    format!(
        "the store must be reopened, but the process cannot restart itself ({error}); restart it manually"
    )
}
