//! Threads that work in the time that statements leave: a runtime of their own, for subtasks and for all they start, or for the
//! connections that carry their rows.
//!
//! On the runtime of the connections a subtask's reads, its files and what it compresses would be in the way of statements,
//! however low the priority of its own thread; and threads that a runtime keeps would inherit that priority.

use std::future::Future;
use std::io;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

use super::Priority;

/// Added to the server's own, which then gets about ten times as much of a busy processor.
const NICENESS: i32 = 10;

/// A runtime of background threads. What still runs there is cut off when it is dropped.
pub struct Background {
    /// Always there, until it is dropped.
    runtime: Option<Runtime>,
}

impl Background {
    /// With so many threads of that name for its tasks.
    pub fn new(name: &str, threads: usize) -> io::Result<Self> {
        let priority = Priority::lower(NICENESS);
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads.max(1))
            .thread_name(name)
            .on_thread_start(move || {
                super::enter();
                priority.take();
            })
            .enable_all()
            .build()?;
        Ok(Background {
            runtime: Some(runtime),
        })
    }

    /// For tasks that are to run there.
    pub fn handle(&self) -> Handle {
        match &self.runtime {
            Some(runtime) => runtime.handle().clone(),
            None => Handle::current(),
        }
    }

    /// Runs `body` on a thread of its own: the workers are for what it starts.
    pub fn start<T: Send + 'static>(&self, body: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        let handle = self.handle();
        let of_body = handle.clone();
        handle.spawn_blocking(move || {
            super::has_waited();
            of_body.block_on(body)
        })
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Not waiting for its threads: this may be one of another runtime.
            runtime.shutdown_background();
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn niceness() -> i32 {
        rustix::process::getpriority_process(None).unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn subtasks_and_what_they_start_yield_to_statements_and_nothing_else_does() {
        let usual = niceness();
        let background = Background::new("subtask", 2).unwrap();
        for _ in 0..3 {
            let inside = background.start(async {
                let spawned = tokio::spawn(async { niceness() }).await.unwrap();
                let blocking = tokio::task::spawn_blocking(niceness).await.unwrap();
                // The store's ingest has a thread of its own.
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
