//! How far a statement that writes has come: what SHOW PROCESSLIST says of it.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct Progress {
    rows: AtomicU64,
    bytes_read: AtomicU64,
    /// Phase and percentage of the build that it waits for.
    pub build: Mutex<Option<(&'static str, f64)>>,
}

impl Progress {
    /// So many rows are written, or were looked at for it.
    pub fn set_rows(&self, rows: u64) {
        self.rows.store(rows, Ordering::Relaxed);
    }

    /// Bytes more of a file.
    pub fn read(&self, bytes: usize) {
        self.bytes_read.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("executing")?;
        if let Some((phase, percent)) = *self.build.lock() {
            write!(f, ": {phase} {percent:.0}%")?;
        }
        match self.rows.load(Ordering::Relaxed) {
            0 => {}
            rows => write!(f, ": {rows} rows")?,
        }
        match self.bytes_read.load(Ordering::Relaxed) {
            0 => Ok(()),
            bytes => write!(f, ", {bytes} bytes read"),
        }
    }
}
