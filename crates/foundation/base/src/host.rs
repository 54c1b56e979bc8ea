//! Identifies the machine that the process runs on.

/// Returns the machine's host name.
pub fn name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
