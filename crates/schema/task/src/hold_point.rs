//! Lets a test in another process hold subtasks at a named point.
//!
//! The `pause` action of a failpoint cannot do that, because it is controlled from inside the process and
//! ignores cancellation. Like failpoints, hold points exist only if the `fail` crate's `failpoints` feature
//! is enabled, which only dev-dependencies do.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::TaskError;
use crate::error::Error;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits while the file `NAME.hold` exists in the directory that `ILMENITE_TEST_HOLDS` names, and appends a
/// line to the file to report the arrival. Does nothing in a build without failpoints.
///
/// # Errors
///
/// Fails if `cancel` fires during the wait.
pub async fn hold_point(name: &str, cancel: &CancellationToken) -> Result<(), TaskError> {
    if fail::has_failpoints()
        && let Some(directory) = std::env::var_os("ILMENITE_TEST_HOLDS")
        && let path = Path::new(&directory).join(format!("{name}.hold"))
        && let Ok(mut file) = OpenOptions::new().append(true).open(&path)
    {
        if let Err(error) = file.write_all(b"reached\n") {
            tracing::warn!(name, %error, "failed to report the arrival at a hold point");
        }
        while path.exists() {
            let poll = cancel.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL));
            poll.await.ok_or(Error::Cancelled)?;
        }
    }
    Ok(())
}
