//! A separate low-priority async runtime. It runs subtasks and the tasks that they spawn, or the connections
//! that carry their rows.
//!
//! On the runtime that serves client connections, a subtask's reads, file I/O and compression would delay
//! statements, however low the priority of the subtask's own thread. That runtime's pooled threads would also
//! inherit the low priority.

use std::future::Future;
use std::io;

use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinHandle;

use super::Priority;
use crate::runtime_builder;

/// The niceness added to the server's own. On a busy CPU, normal server threads then get about ten times as
/// much time as background threads.
const NICENESS: i32 = 10;

/// An async runtime whose threads are low-priority background threads. Dropping it cancels the tasks that are
/// still running.
pub struct BackgroundRuntime {
    /// The runtime. It is `None` only during `drop`.
    runtime: Option<Runtime>,
}

impl BackgroundRuntime {
    /// Creates a runtime with `threads` worker threads, all named `name`.
    pub fn new(name: &str, threads: usize) -> io::Result<Self> {
        let priority = Priority::lower(NICENESS);
        let runtime = runtime_builder()
            .worker_threads(threads.max(1))
            .thread_name(name)
            .on_thread_start(move || {
                super::enter();
                priority.apply();
            })
            .build()?;
        Ok(BackgroundRuntime {
            runtime: Some(runtime),
        })
    }

    /// Returns a handle for spawning tasks on this runtime.
    pub fn handle(&self) -> Handle {
        match &self.runtime {
            Some(runtime) => runtime.handle().clone(),
            None => Handle::current(),
        }
    }

    /// Runs `body` on a dedicated thread, which leaves the worker threads free for the tasks that `body`
    /// spawns.
    pub fn start<T: Send + 'static>(&self, body: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        let handle = self.handle();
        let body_handle = handle.clone();
        handle.spawn_blocking(move || {
            super::restart_time_slice();
            body_handle.block_on(body)
        })
    }
}

impl Drop for BackgroundRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Do not wait for the runtime's threads, because `drop` may run on another runtime's thread,
            // which must not block.
            runtime.shutdown_background();
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::Duration;

    use super::*;

    fn niceness() -> i32 {
        rustix::process::getpriority_process(None).unwrap()
    }

    #[tokio::test]
    async fn occasional_work_does_not_keep_the_threads_of_a_burst() {
        let background = BackgroundRuntime::new("burst", 1).unwrap();
        let is_ours = |task: &std::fs::DirEntry| {
            std::fs::read(task.path().join("comm")).is_ok_and(|name| name == b"burst\n")
        };
        let threads = || {
            std::fs::read_dir("/proc/self/task")
                .unwrap()
                .flatten()
                .filter(is_ours)
                .count()
        };
        let barrier = std::sync::Arc::new(std::sync::Barrier::new(17));
        for barrier in std::iter::repeat_n(barrier.clone(), 16) {
            background.start(async move { barrier.wait() });
        }
        barrier.wait();
        for _ in (0..100).take_while(|_| threads() > 3) {
            background.start(async {}).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert!(threads() <= 3, "{} threads", threads());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_subtasks_and_their_spawned_threads_get_a_lower_priority() {
        let usual = niceness();
        let background = BackgroundRuntime::new("subtask", 2).unwrap();
        for _ in 0..3 {
            let inside = background.start(async {
                let spawned = tokio::spawn(async { niceness() }).await.unwrap();
                let blocking = tokio::task::spawn_blocking(niceness).await.unwrap();
                // Also check a plain OS thread, because the store's bulk ingest spawns one.
                let thread = std::thread::spawn(niceness).join().unwrap();
                [niceness(), spawned, blocking, thread]
            });
            let lower = (usual + NICENESS).min(19);
            assert_eq!(inside.await.unwrap(), [lower; 4]);
            assert_eq!(tokio::task::spawn_blocking(niceness).await.unwrap(), usual);
        }
        let panicking = background.start(async { panic!("on purpose") });
        assert!(panicking.await.unwrap_err().is_panic());
    }
}
