//! Runs long synchronous work without blocking other tasks on the async runtime.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs long synchronous `work` after moving this worker thread's other tasks to another thread. The handoff
/// costs some tens of microseconds, so use this function only for work that takes milliseconds.
pub fn off_the_runtime<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
