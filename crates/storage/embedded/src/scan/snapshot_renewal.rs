//! A scan that periodically replaces its fjall snapshot.
//!
//! fjall keeps in memory all data written since the oldest open snapshot, even after flushing it to SSTs.
//! Without renewal, an index build that scans for an hour would pin all the application's writes from that
//! hour in memory. So would a query whose client has stopped reading, which is why a background thread renews
//! the scans that wait between two batches.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ilmenite_boxed_async::boxed_async;
use parking_lot::Mutex;

use super::EmbeddedScan;
use crate::gc::Gc;
use ilmenite_store::{KvBatch, Result, Scan};

const SNAPSHOT_TIME: Duration = Duration::from_millis(250);

struct LongScan {
    scan: EmbeddedScan,
    renewed: Instant,
}

impl LongScan {
    fn renew_if_due(&mut self, gc: &Gc, now: Instant) {
        if now - self.renewed > SNAPSHOT_TIME {
            self.scan.renew(|ts| gc.check_readable(ts).is_ok());
            self.renewed = now;
        }
    }
}

/// The scans that did not end with their first batch.
pub(crate) struct OpenScans {
    gc: Arc<Gc>,
    all: Mutex<Vec<Weak<Mutex<LongScan>>>>,
}

impl OpenScans {
    pub(crate) fn new(gc: Arc<Gc>) -> Arc<Self> {
        Arc::new(OpenScans {
            gc,
            all: Mutex::default(),
        })
    }

    fn add(&self, scan: EmbeddedScan) -> Arc<Mutex<LongScan>> {
        let scan = Arc::new(Mutex::new(LongScan {
            scan,
            renewed: Instant::now(),
        }));
        let mut all = self.all.lock();
        if all.len() == all.capacity() {
            all.retain(|scan| scan.strong_count() > 0);
            let open = all.len();
            all.reserve(open);
        }
        all.push(Arc::downgrade(&scan));
        scan
    }

    pub(crate) fn renew_idle(&self, now: Instant) {
        let open: Vec<_> = self.all.lock().iter().filter_map(Weak::upgrade).collect();
        for mut scan in open.iter().filter_map(|scan| scan.try_lock()) {
            scan.renew_if_due(&self.gc, now);
        }
    }
}

/// A scan that renews its snapshot between batches, and releases it with the last batch.
pub(crate) struct RenewedScan {
    scans: Arc<OpenScans>,
    /// The scan until its first batch is read. It then moves to `long`, unless it is finished.
    new: Option<EmbeddedScan>,
    long: Option<Arc<Mutex<LongScan>>>,
}

impl RenewedScan {
    pub(crate) fn new(scans: Arc<OpenScans>, scan: EmbeddedScan) -> Self {
        RenewedScan {
            scans,
            new: Some(scan),
            long: None,
        }
    }
}

#[boxed_async]
impl Scan for RenewedScan {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool> {
        if let Some(scan) = &mut self.new {
            scan.read_batch(batch)?;
            if !scan.is_finished() {
                self.long = self.new.take().map(|scan| self.scans.add(scan));
            }
            self.new = None;
        } else if let Some(long) = &self.long {
            let mut long = long.lock();
            long.renew_if_due(&self.scans.gc, Instant::now());
            long.scan.read_batch(batch)?;
            if long.scan.is_finished() {
                drop(long);
                self.long = None;
            }
        } else {
            batch.clear();
        }
        Ok(!batch.is_empty())
    }
}
