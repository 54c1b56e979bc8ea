//! Manages the store's background threads, and signals them and other long-running work to stop.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use ilmenite_store::{Error, Result};

#[derive(Default)]
pub(crate) struct Shutdown {
    begun: AtomicBool,
    /// The mutex that prevents lost wakeups. It is held while `begun` is set, and between checking `begun`
    /// and waiting on `wake`.
    sleep: Mutex<()>,
    wake: Condvar,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Shutdown {
    /// Returns whether shutdown has begun, in which case long-running work should stop early.
    pub(crate) fn has_begun(&self) -> bool {
        self.begun.load(Ordering::Relaxed)
    }

    pub(crate) fn begin(&self) {
        let sleep = self.sleep.lock();
        self.begun.store(true, Ordering::SeqCst);
        drop(sleep);
        self.wake.notify_all();
    }

    /// Sleeps for `pause` or until shutdown begins. Returns whether shutdown has begun.
    pub(crate) fn sleep(&self, pause: Duration) -> bool {
        let mut sleep = self.sleep.lock();
        if !self.has_begun() {
            self.wake.wait_for(&mut sleep, pause);
        }
        self.has_begun()
    }

    /// Starts a background thread, which must exit when shutdown begins.
    pub(crate) fn spawn(&self, name: &str, main: impl FnOnce() + Send + 'static) -> Result<()> {
        let thread = std::thread::Builder::new()
            .name(name.into())
            .spawn(main)
            .map_err(|e| Error::Unavailable(format!("cannot start the thread {name}: {e}")))?;
        self.threads.lock().push(thread);
        Ok(())
    }

    /// Waits for all background threads to exit. Returns `false` if they had already been joined.
    pub(crate) fn join(&self) -> bool {
        let threads = std::mem::take(&mut *self.threads.lock());
        let any = !threads.is_empty();
        for thread in threads {
            if thread.join().is_err() {
                tracing::error!("a background thread of the store panicked");
            }
        }
        any
    }
}
