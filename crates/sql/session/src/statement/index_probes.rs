//! Reads the beginning of the key ranges on whose estimated size a plan depends. See `ilmenite_plan::IndexProbe`.

use std::time::Duration;

use ilmenite_expr::EvalContext;
use ilmenite_plan::{BytesRange, IndexProbe, PlannedStatement, ProbedRange};
use ilmenite_store::{KeyRange, KvBatch, Result, ScanOptions, StoreRef, Timestamp};

/// The largest estimate that is checked. On a remote store a probe costs round trips, so only the estimates for values
/// that the statistics have not seen are checked there.
const MAX_ESTIMATE: f64 = 200.0;
const MAX_REMOTE_ESTIMATE: f64 = 1.0;
/// A range is as small as expected if it has fewer than twice the estimated entries, plus this many.
const TOLERATED_ENTRIES: usize = 16;
/// The most entries that a probe reads if it has rivals and if it has none, and the factor by which it approaches that
/// number.
const MAX_ENTRIES: usize = 2048;
const MAX_ENTRIES_ALONE: usize = 512;
const GROWTH: usize = 8;
/// The time after which probing is abandoned, because planning must not wait for another transaction's locks.
const TIMEOUT: Duration = Duration::from_millis(200);

/// Returns the estimates of `planned` to check.
pub(super) fn due<'p>(store: &StoreRef, planned: &'p PlannedStatement) -> Vec<IndexProbe<'p>> {
    planned.index_probes(match store.exclusive() {
        true => MAX_ESTIMATE,
        false => MAX_REMOTE_ESTIMATE,
    })
}

/// Returns the sizes of the ranges that were far underestimated, and of their rivals. A failure yields no sizes,
/// because the statement itself reports a range that cannot be read, if it needs it.
pub(super) async fn underestimated(
    store: &StoreRef,
    probes: Vec<IndexProbe<'_>>,
    uses_parameters: bool,
    eval: &EvalContext,
) -> Vec<ProbedRange> {
    let all = async {
        let (ts, mut probed) = (store.timestamp().await?, Vec::new());
        for probe in &probes {
            let mut paths = probe
                .paths()
                .map(|path| Some((path, probe.ranges(path, uses_parameters, eval)?)));
            let Some(Some(chosen)) = paths.next() else {
                continue;
            };
            let mut limit = 2 * probe.estimate() as usize + TOLERATED_ENTRIES;
            if count_keys(store, &chosen.1, ts, limit).await? < limit {
                continue;
            }
            // All paths are read equally far, until the smallest has ended.
            let paths = Vec::from_iter(paths.flatten().chain([chosen]));
            let most = if paths.len() > 1 {
                MAX_ENTRIES
            } else {
                MAX_ENTRIES_ALONE
            };
            let mut counts = Vec::new();
            while counts.iter().all(|entries| *entries == limit) && limit < most {
                (limit, counts) = ((limit * GROWTH).min(most), Vec::new());
                for (_, ranges) in &paths {
                    counts.push(count_keys(store, ranges, ts, limit).await?);
                }
            }
            for ((path, _), entries) in paths.iter().zip(counts) {
                // A range that has not ended is taken to be well beyond the limit.
                let assumed = if entries < limit { entries } else { GROWTH * limit };
                probed.push(probe.outcome(path, assumed, entries < limit));
            }
        }
        Ok::<_, ilmenite_store::Error>(probed)
    };
    match tokio::time::timeout(TIMEOUT, all).await {
        Ok(Ok(probed)) => probed,
        _ => Vec::new(),
    }
}

/// Counts the entries in `ranges`, up to `limit`.
pub async fn count_keys(
    store: &StoreRef,
    ranges: &[BytesRange],
    ts: Timestamp,
    limit: usize,
) -> Result<usize> {
    let (mut entries, mut batch) = (0, KvBatch::new());
    for range in ranges {
        let options = ScanOptions {
            key_only: true,
            limit: limit - entries,
            first_pairs: limit - entries,
            ..ScanOptions::default()
        };
        let mut scan = store.scan(KeyRange::new(range.start.clone(), range.end.clone()), ts, options)?;
        while scan.next_batch(&mut batch).await? {
            entries += batch.len();
        }
        if entries >= limit {
            break;
        }
    }
    Ok(entries)
}
