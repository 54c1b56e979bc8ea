//! Passes entries to the thread that writes the slow query log file. A statement never waits for the disk: if
//! the queue is full, its entry is dropped and counted.

pub(crate) mod file;

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use ilmenite_vars::Globals;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::file_policy::FilePolicy;
use crate::registry::Registry;
use crate::status::Counter;
use file::{LogFile, LogPath};

pub const FILE_VARIABLE: &str = "slow_query_log_file";

const MAX_QUEUED_BYTES: usize = 8 << 20;
const MAX_QUEUED_REQUESTS: usize = 32 << 10;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

enum Request {
    Append {
        /// The value of `slow_query_log_file` when the statement ended.
        destination: Arc<str>,
        entry: Vec<u8>,
        _queued_bytes: OwnedSemaphorePermit,
    },
    Reopen(oneshot::Sender<io::Result<()>>),
}

/// A node's slow query log file.
pub struct SlowLog {
    files: Arc<FilePolicy>,
    registry: Arc<Registry>,
    /// The queue of the thread, which starts with the first entry and ends when this value is dropped.
    requests: OnceLock<mpsc::Sender<Request>>,
    free_bytes: Arc<Semaphore>,
    /// The value of `log_queries_not_using_indexes`, which every statement reads.
    includes_full_scans: AtomicBool,
}

impl SlowLog {
    pub(crate) fn new(files: Arc<FilePolicy>, registry: Arc<Registry>) -> Self {
        SlowLog {
            files,
            registry,
            requests: OnceLock::new(),
            free_bytes: Arc::new(Semaphore::new(MAX_QUEUED_BYTES)),
            includes_full_scans: AtomicBool::new(false),
        }
    }

    pub(crate) fn configure(&self, globals: &Globals) {
        self.includes_full_scans
            .store(globals.flag("log_queries_not_using_indexes"), Relaxed);
    }

    #[inline]
    pub(crate) fn includes_full_scans(&self) -> bool {
        self.includes_full_scans.load(Relaxed)
    }

    pub(crate) fn append(&self, entry: Vec<u8>) {
        let destination = self.files.globals.get(FILE_VARIABLE);
        if destination.is_empty() {
            return;
        }
        let reserved = self
            .free_bytes
            .clone()
            .try_acquire_many_owned(entry.capacity() as u32);
        let is_queued = reserved.is_ok_and(|_queued_bytes| {
            let request = Request::Append {
                destination,
                entry,
                _queued_bytes,
            };
            self.requests
                .get_or_init(|| self.start())
                .try_send(request)
                .is_ok()
        });
        if !is_queued {
            self.registry
                .counters
                .increment(Counter::Ilmenite_slow_log_dropped);
        }
    }

    fn start(&self) -> mpsc::Sender<Request> {
        let (sender, requests) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let writer = Writer {
            files: self.files.clone(),
            registry: self.registry.clone(),
            open: None,
        };
        let thread = std::thread::Builder::new().name("slow-log".into());
        if let Err(error) = thread.spawn(move || writer.run(requests)) {
            tracing::error!(%error, "cannot start the thread that writes the slow query log");
        }
        sender
    }

    /// Waits until the queued entries are written, and then reopens the file.
    pub async fn flush(&self) -> Result<()> {
        let Some(requests) = self.requests.get() else {
            return Ok(());
        };
        let (reply, reopened) = oneshot::channel();
        let flushing = async {
            requests.send(Request::Reopen(reply)).await.ok()?;
            reopened.await.ok()
        };
        let flushed = tokio::time::timeout(FLUSH_TIMEOUT, flushing).await.ok().flatten();
        flushed
            .unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|error| {
                let message = format!("cannot flush the slow query log: {error}; check {FILE_VARIABLE}");
                Error::other(ErrorClass::Resource, message)
            })
    }
}

struct Writer {
    files: Arc<FilePolicy>,
    registry: Arc<Registry>,
    /// The open file, and the value of `slow_query_log_file` that named it.
    open: Option<(Arc<str>, LogFile)>,
}

impl Writer {
    fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        let mut is_failing = false;
        while let Some(request) = requests.blocking_recv() {
            match request {
                Request::Append {
                    destination, entry, ..
                } => {
                    let written = self.append(&destination, &entry);
                    if let Err(error) = &written {
                        self.registry
                            .counters
                            .increment(Counter::Ilmenite_slow_log_dropped);
                        if !is_failing {
                            let file = &*destination;
                            tracing::warn!(file, %error, "cannot write the slow query log; dropping entries");
                        }
                    }
                    is_failing = written.is_err();
                }
                // The session may have stopped waiting for the reply.
                Request::Reopen(reply) => drop(reply.send(self.reopen())),
            }
        }
    }

    fn append(&mut self, destination: &Arc<str>, entry: &[u8]) -> io::Result<()> {
        let mut file = match self.open.take() {
            Some((opened, file)) if opened == *destination => file,
            _ => self.open_file(destination)?,
        };
        file.append(entry, &self.files.globals)?;
        self.open = Some((destination.clone(), file));
        Ok(())
    }

    fn reopen(&mut self) -> io::Result<()> {
        self.open = None;
        let destination = self.files.globals.get(FILE_VARIABLE);
        if self.files.globals.flag("slow_query_log") && !destination.is_empty() {
            self.open = Some((destination.clone(), self.open_file(&destination)?));
        }
        Ok(())
    }

    fn open_file(&self, destination: &str) -> io::Result<LogFile> {
        LogPath::resolve(&self.files, destination)?.open(&self.files.globals)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stalled_disk_drops_entries_and_makes_a_flush_time_out() {
        let globals = Arc::new(Globals::new(&[(FILE_VARIABLE, "slow.log".into())]));
        let log = SlowLog::new(
            Arc::new(FilePolicy {
                globals,
                own_files: Vec::new(),
                shipped_log: None,
            }),
            Arc::default(),
        );
        let (sender, _never_read) = mpsc::channel(MAX_QUEUED_REQUESTS);
        log.requests.get_or_init(|| sender);
        (0..11).for_each(|_| log.append(b"x".repeat(MAX_QUEUED_BYTES / 8)));
        assert_eq!(log.registry.counters.get(Counter::Ilmenite_slow_log_dropped), 3);
        assert!(log.flush().await.unwrap_err().message.contains("timed out"));
    }
}
