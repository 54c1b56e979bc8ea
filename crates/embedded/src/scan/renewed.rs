//! A scan that takes a new snapshot of the engine from time to time. The engine keeps in memory all that was written since the
//! oldest snapshot that is open, also what it has written to tables: beside an index build of an hour that was all that
//! the application wrote meanwhile.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;

use super::EmbeddedScan;
use crate::core::Core;
use ilmenite_store::{KvBatch, Result, Scan};

const SNAPSHOT_TIME: Duration = Duration::from_millis(500);

/// Forward.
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
