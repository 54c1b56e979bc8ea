//! A scan that periodically replaces its fjall snapshot.
//!
//! fjall keeps in memory all data written since the oldest open snapshot, even after flushing it to SSTs.
//! Without renewal, an index build that scans for an hour would pin all the application's writes from that
//! hour in memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;

use super::EmbeddedScan;
use crate::core::Core;
use ilmenite_store::{KvBatch, Result, Scan};

const SNAPSHOT_TIME: Duration = Duration::from_millis(500);

/// A forward scan that renews its snapshot between batches.
pub(crate) struct RenewedScan {
    core: Arc<Core>,
    scan: EmbeddedScan,
    since: Instant,
}

impl RenewedScan {
    pub(crate) fn new(core: Arc<Core>, scan: EmbeddedScan) -> Self {
        RenewedScan {
            core,
            scan,
            since: Instant::now(),
        }
    }
}

#[async_trait]
impl Scan for RenewedScan {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool> {
        if self.since.elapsed() > SNAPSHOT_TIME {
            self.scan.renew(|ts| self.core.gc.check_readable(ts).is_ok())?;
            self.since = Instant::now();
        }
        self.scan.read_batch(batch)
    }
}
