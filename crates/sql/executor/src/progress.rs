//! Tracks the progress of a writing statement for SHOW PROCESSLIST.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct Progress {
    rows: AtomicU64,
    bytes_read: AtomicU64,
    /// The phase and completion percentage of the background job, such as an index build, that the statement
    /// is waiting for.
    pub build: Mutex<Option<(&'static str, f64)>>,
}

impl Progress {
    /// Sets the number of rows that have been written or examined for writing.
    pub fn set_rows(&self, rows: u64) {
        self.rows.store(rows, Ordering::Relaxed);
    }

    /// Resets the progress (bytes read and background job phase) before the statement reads its input a
    /// second time.
    pub fn restart_reading(&self) {
        self.bytes_read.store(0, Ordering::Relaxed);
        *self.build.lock() = None;
    }

    /// Adds to the number of bytes read from the input file.
    pub fn read(&self, bytes: usize) {
        self.bytes_read.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let build = self
            .build
            .lock()
            .map(|(phase, percent)| format!("{phase} {percent:.0}%"));
        let count = |count: &AtomicU64, what: &str| {
            let count = count.load(Ordering::Relaxed);
            (count > 0).then(|| format!("{count} {what}"))
        };
        let parts = [
            build,
            count(&self.rows, "rows"),
            count(&self.bytes_read, "bytes read"),
        ];
        f.write_str("executing")?;
        for (at, part) in parts.iter().flatten().enumerate() {
            write!(f, "{} {part}", if at == 0 { ':' } else { ',' })?;
        }
        Ok(())
    }
}
