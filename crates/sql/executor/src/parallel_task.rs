//! Starts tasks that run on another core while their creator keeps computing.

use tokio::task::JoinHandle;

/// Works like `tokio::spawn`, but lets another thread take the task immediately.
pub fn spawn_parallel<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let task = tokio::spawn(task);
    // Tokio reserves the newest task for the spawning thread.
    tokio::spawn(async {});
    task
}
