//! Prints the progress of `ilmenite check` to stderr every few seconds.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ilmenite_table::TableCheckContext;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

const INTERVAL: Duration = Duration::from_secs(5);

struct State {
    checking: Arc<TableCheckContext>,
    began: Instant,
    tables: usize,
    begun: AtomicUsize,
    name: Mutex<String>,
}

pub(super) struct Progress {
    state: Arc<State>,
    teller: JoinHandle<()>,
}

/// The total amount of data that the check has read, and the elapsed time.
#[derive(Debug, Clone, Copy)]
pub(super) struct CheckReadTotals {
    pub pairs: u64,
    pub bytes: u64,
    pub seconds: f64,
}

impl CheckReadTotals {
    pub(super) fn pairs_per_second(&self) -> f64 {
        self.pairs as f64 / self.seconds.max(1e-3)
    }
}

impl State {
    fn read(&self) -> CheckReadTotals {
        CheckReadTotals {
            pairs: self.checking.pairs.load(Ordering::Relaxed),
            bytes: self.checking.bytes.load(Ordering::Relaxed),
            seconds: self.began.elapsed().as_secs_f64(),
        }
    }

    fn report(&self) {
        let read = self.read();
        eprintln!(
            "table {} of {}, {}: {} rows and index entries read, {:.0}/s, {:.1} MiB/s",
            self.begun.load(Ordering::Relaxed),
            self.tables,
            self.name.lock(),
            read.pairs,
            read.pairs_per_second(),
            read.bytes as f64 / read.seconds / f64::from(1 << 20),
        );
    }
}

impl Progress {
    pub(super) fn start(checking: Arc<TableCheckContext>, tables: usize) -> Progress {
        let state = Arc::new(State {
            checking,
            began: Instant::now(),
            tables,
            begun: AtomicUsize::new(0),
            name: Mutex::default(),
        });
        let told = state.clone();
        let teller = tokio::spawn(async move {
            loop {
                tokio::time::sleep(INTERVAL).await;
                told.report();
            }
        });
        Progress { state, teller }
    }

    pub(super) fn begins(&self, table: &str) {
        self.state.begun.fetch_add(1, Ordering::Relaxed);
        table.clone_into(&mut self.state.name.lock());
    }

    pub(super) fn end(self) -> CheckReadTotals {
        self.teller.abort();
        self.state.read()
    }
}
