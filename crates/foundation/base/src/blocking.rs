//! Runs long synchronous work without blocking other tasks on the async runtime.

use std::time::Duration;

use tokio::runtime::{Builder, Handle, RuntimeFlavor};

/// The time after which an idle thread of a blocking pool exits. A pool uses its threads in rotation, so a
/// longer time keeps all threads of one burst alive, and each of them retains about 2 MiB of allocator pages.
const IDLE_THREAD_TIME: Duration = Duration::from_millis(20);

/// Returns the builder for every multi-threaded runtime of the server. On a busy machine, one task that calls
/// [`off_the_runtime`] in a loop can start dozens of threads, so idle threads must exit soon.
pub fn runtime_builder() -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().thread_keep_alive(IDLE_THREAD_TIME);
    builder
}

/// Runs long synchronous `work` after moving this worker thread's other tasks to another thread. The handoff
/// costs some tens of microseconds, so use this function only for work that takes milliseconds.
pub fn off_the_runtime<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
