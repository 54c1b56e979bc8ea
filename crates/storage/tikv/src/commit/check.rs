//! Commit checks that the client performs in addition to the store's prewrite checks: the lease deadline and
//! preconditions.

use std::sync::Arc;

use ilmenite_store::{Error, Result, Timestamp};

use super::plan::RequiredValue;
use crate::cluster::Cluster;
use crate::metrics::METRICS;
use crate::resolve::ReadView;

pub(super) fn check_not_too_late(commit_ts: Timestamp, max_commit_ts: Option<Timestamp>) -> Result<()> {
    match max_commit_ts {
        Some(max_commit_ts) if commit_ts > max_commit_ts => Err(Error::CommitTooLate {
            commit_ts,
            max_commit_ts,
        }),
        _ => Ok(()),
    }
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
