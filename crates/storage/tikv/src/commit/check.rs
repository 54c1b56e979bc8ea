//! Commit checks that the client performs in addition to the store's prewrite checks: the lease deadline,
//! preconditions and reads.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::{
    Error, KeyRange, RangeRead, Result, Scan, ScanOptions, SnapshotSource, Timestamp, validate_reads,
};

use super::plan::RequiredValue;
use crate::cluster::Cluster;
use crate::metrics::METRICS;
use crate::resolve::ReadView;
use crate::scan::TikvScan;

pub(super) fn check_not_too_late(commit_ts: Timestamp, max_commit_ts: Option<Timestamp>) -> Result<()> {
    match max_commit_ts {
        Some(max_commit_ts) if commit_ts > max_commit_ts => Err(Error::CommitTooLate {
            commit_ts,
            max_commit_ts,
        }),
        _ => Ok(()),
    }
}

/// A reader for a transaction that is validating its reads, which ignores that transaction's own locks.
struct Validator<'c> {
    cluster: &'c Arc<Cluster>,
    view: ReadView,
}

#[boxed_async]
impl SnapshotSource for Validator<'_> {
    async fn values(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>> {
        self.cluster.batch_get(keys, ts, self.view.clone()).await
    }

    fn pairs(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn Scan>> {
        let (cluster, options) = (self.cluster.clone(), ScanOptions::default());
        let scan = TikvScan::new(cluster, range, ts, options, self.view.clone());
        Ok(Box::new(scan))
    }
}

/// Checks that the reads of the transaction `start_ts` would have the same results at `ts`.
pub(super) async fn check_reads(
    cluster: &Arc<Cluster>,
    reads: &[RangeRead],
    ts: Timestamp,
    start_ts: Timestamp,
) -> Result<()> {
    if reads.is_empty() {
        return Ok(());
    }
    let view = ReadView {
        resolved: vec![start_ts.0],
        validator: Some(start_ts),
        ..ReadView::default()
    };
    Box::pin(validate_reads(&Validator { cluster, view }, reads, ts)).await
}

/// Checks that the keys have their required values at `ts`. The read ignores the committing transaction's own
/// locks.
pub(super) async fn check_required(
    cluster: &Arc<Cluster>,
    required: &[RequiredValue],
    ts: Timestamp,
    start_ts: Timestamp,
) -> Result<()> {
    if required.is_empty() {
        return Ok(());
    }
    let keys: Vec<_> = required.iter().map(|r| r.key.clone()).collect();
    let view = ReadView {
        resolved: vec![start_ts.0],
        ..ReadView::default()
    };
    let values = cluster.batch_get(&keys, ts, view).await?;
    for (required, value) in required.iter().zip(values) {
        if required.value != value {
            let key = required.key.to_vec();
            return Err(if required.not_inserted {
                METRICS.conflicts.with_label_values(&["key_exists"]).inc();
                Error::KeyExists { key }
            } else {
                Error::PreconditionFailed { key }
            });
        }
    }
    Ok(())
}
