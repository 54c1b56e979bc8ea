//! The simulation's event log. It keeps a running hash of all events, used to compare two runs of a seed, and
//! optionally their text.

use std::collections::VecDeque;
use std::fmt::Write;

use parking_lot::Mutex;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The number of most recent log lines retained for a failure report.
const LINES_KEPT: usize = 4000;

pub struct Log {
    began: Instant,
    inner: Mutex<Inner>,
}

struct Inner {
    hash: u64,
    events: u64,
    /// The most recent log lines, or `None` if text is not retained.
    lines: Option<VecDeque<String>>,
    echo: bool,
}

impl Log {
    /// Creates a log. `keep` retains the most recent lines as text, and `echo` also prints every line to
    /// standard error.
    pub fn new(keep: bool, echo: bool) -> Self {
        Log {
            began: Instant::now(),
            inner: Mutex::new(Inner {
                hash: 0,
                events: 0,
                lines: keep.then(VecDeque::new),
                echo,
            }),
        }
    }

    /// Returns the virtual time since the start of the simulation, in milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    /// Records an event. `numbers` are added to the hash, and `text` is called only if text is retained.
    pub fn event(&self, numbers: &[u64], text: impl FnOnce() -> String) {
        let now_ms = self.now_ms();
        let mut inner = self.inner.lock();
        let mut bytes = [0; 64];
        let all = std::iter::once(&now_ms).chain(numbers);
        let mut len = 0;
        for (chunk, number) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(all) {
            chunk.copy_from_slice(&number.to_le_bytes());
            len += 8;
        }
        inner.hash = xxh3_64_with_seed(&bytes[..len], inner.hash);
        inner.events += 1;
        if inner.lines.is_some() {
            let mut line = String::new();
            let _ = write!(line, "{:>4}.{:03} {}", now_ms / 1000, now_ms % 1000, text());
            if inner.echo {
                eprintln!("{line}");
            }
            if let Some(lines) = &mut inner.lines {
                if lines.len() == LINES_KEPT {
                    lines.pop_front();
                }
                lines.push_back(line);
            }
        }
    }

    /// Records an event that has only text. Only its time is added to the hash.
    pub fn note(&self, text: impl FnOnce() -> String) {
        self.event(&[], text);
    }

    pub fn hash(&self) -> u64 {
        self.inner.lock().hash
    }

    pub fn events(&self) -> u64 {
        self.inner.lock().events
    }

    pub fn lines(&self) -> Vec<String> {
        let inner = self.inner.lock();
        inner.lines.iter().flatten().cloned().collect()
    }
}
