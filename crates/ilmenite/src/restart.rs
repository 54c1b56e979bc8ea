//! Restarts the process in place with `exec`. The process id, arguments and output streams stay the same, so
//! no supervisor is needed.

use std::os::unix::process::CommandExt;
use std::process::Command;

use futures::FutureExt;

/// Re-executes the current program, unless `shutdown_signal` has arrived. An error tells the operator to restart it.
pub(crate) fn restart_unless(shutdown_signal: impl Future<Output = ()>) -> Result<(), String> {
    if shutdown_signal.now_or_never().is_some() {
        return Ok(());
    }
    let mut args = std::env::args_os();
    let name = args.next();
    let failed = std::env::current_exe().map(|mut program| {
        // Linux marks the path of an executable that has been replaced, as in an upgrade.
        if let Some(path) = program.to_str().and_then(|path| path.strip_suffix(" (deleted)")) {
            program = path.into();
        }
        let mut command = Command::new(program);
        if let Some(name) = name {
            command.arg0(name);
        }
        command.args(args).exec()
    });
    let (Ok(error) | Err(error)) = failed;
    Err(format!(
        "the store must be reopened, but the process cannot restart itself ({error}); restart it manually"
    ))
}
