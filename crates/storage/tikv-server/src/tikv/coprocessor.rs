//! The handler for coprocessor requests. It scans the request's ranges and pushes the pairs into the
//! evaluator of the `coprocessor` crate.
//!
//! It copies TiKV's behaviour where a client could go wrong: a range outside the region is not a region
//! error, a range that ends at its start's successor is a point read, and pages end only between batches.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ilmenite_codec::key::decode_table_id;
use ilmenite_coprocessor::Evaluator;
use ilmenite_embedded::twophase::{ReadOptions, ScannedPair, TxnError, TxnResult};
use ilmenite_proto::coprocessor::{self, Request, Response};
use ilmenite_proto::errorpb;
use ilmenite_store::{CoprocessorKind, KeyRange};

use crate::convert::{self, RegionResult};
use crate::region_request::TikvService;
use crate::regions::RegionInfo;

/// The number of pairs in the first batch. It doubles with every full batch.
const FIRST_BATCH_PAIRS: usize = 32;
const MAX_BATCH_PAIRS: usize = 4096;
/// The size of stored pairs above which batches stop growing.
const BATCH_BYTES: usize = 2 << 20;
const DEFAULT_DEADLINE: Duration = Duration::from_secs(60);

pub(super) async fn handle(
    s: TikvService,
    region: Arc<RegionInfo>,
    request: Request,
) -> RegionResult<Response> {
    let began = Instant::now();
    let mut scan = match RequestScan::new(&region, &request) {
        Ok(scan) => scan,
        Err(text) => return Ok(other_error(text)),
    };
    let deadline = match request
        .context
        .as_ref()
        .map_or(0, |c| c.max_execution_duration_ms)
    {
        0 => DEFAULT_DEADLINE,
        millis => Duration::from_millis(millis),
    };
    let mut page = None;
    while !scan.ranges.is_empty() && !scan.evaluator.is_done() {
        if scan.evaluator.is_page_full() {
            page = Some(scan.scanned.clone());
            break;
        }
        if began.elapsed() > deadline {
            return Err(deadline_exceeded());
        }
        match scan.read_batch(&s) {
            Ok(()) => {}
            Err(TxnError::Locked(info)) => {
                return Ok(Response {
                    locked: Some(convert::lock_info(*info)),
                    ..Default::default()
                });
            }
            Err(error) => return convert::error_text(error).map(other_error),
        }
        // Let other requests run, and let a cancelled request end.
        tokio::task::yield_now().await;
    }
    Ok(Response {
        data: scan.evaluator.finish(),
        range: page,
        ..Default::default()
    })
}

fn other_error(other_error: String) -> Response {
    Response {
        other_error,
        ..Default::default()
    }
}

fn deadline_exceeded() -> Box<errorpb::Error> {
    Box::new(errorpb::Error {
        message: "the coprocessor request exceeded its deadline".into(),
        server_is_busy: Some(errorpb::ServerIsBusy {
            reason: "deadline is exceeded".into(),
            ..Default::default()
        }),
        ..Default::default()
    })
}

struct RequestScan {
    evaluator: Evaluator,
    options: ReadOptions,
    /// The unread ranges. The scan continues with the last one.
    ranges: Vec<KeyRange>,
    /// The span of the keys that have been read.
    scanned: coprocessor::KeyRange,
    batch_pairs: usize,
}

impl RequestScan {
    fn new(region: &RegionInfo, request: &Request) -> Result<RequestScan, String> {
        let kinds = [CoprocessorKind::Dag, CoprocessorKind::Checksum];
        let kind = kinds.into_iter().find(|kind| *kind as i64 == request.tp);
        let kind = kind.ok_or_else(|| format!("coprocessor request type {} is not supported", request.tp))?;
        let evaluator = Evaluator::new(kind, request.data.clone(), request.paging_size)?;
        let mut ranges = Vec::with_capacity(request.ranges.len());
        for range in &request.ranges {
            let range = KeyRange::new(range.start.clone(), range.end.clone());
            let is_of_tables = decode_table_id(&range.start)
                .and(decode_table_id(&range.end))
                .is_some();
            if kind == CoprocessorKind::Dag && (range.is_empty() || !is_of_tables) {
                return Err(format!("{range:?} is not a range of table keys"));
            }
            if region.clip(&range) != range {
                return Err(format!("Request range exceeds bound of region {}", region.id()));
            }
            ranges.push(match evaluator.reads_points() && range.ends_at_successor() {
                true => KeyRange::point(range.start),
                false => range,
            });
        }
        let scanned = coprocessor::KeyRange {
            start: ranges
                .first()
                .map(|first| first.start.clone())
                .unwrap_or_default(),
            end: ranges.last().map(|last| last.end.clone()).unwrap_or_default(),
        };
        if !evaluator.is_reverse() {
            ranges.reverse();
        }
        Ok(RequestScan {
            evaluator,
            options: convert::read_options(request.context.as_ref(), request.start_ts),
            ranges,
            scanned,
            batch_pairs: FIRST_BATCH_PAIRS,
        })
    }

    /// Pushes the next batch of the current range into the evaluator.
    fn read_batch(&mut self, s: &TikvService) -> TxnResult<()> {
        let Some(mut range) = self.ranges.pop() else {
            return Ok(());
        };
        let (reverse, key_only) = (self.evaluator.is_reverse(), self.evaluator.is_key_only());
        let (limit, ts) = (self.batch_pairs, self.options.ts);
        let (mut pairs, mut bytes, mut last_key, mut failure) = (0, 0, None, None);
        let evaluator = &mut self.evaluator;
        let found = &mut |pair: ScannedPair<'_>| match pair {
            _ if failure.is_some() || evaluator.is_done() => {}
            ScannedPair::Locked(info) => failure = Some(TxnError::Locked(info)),
            ScannedPair::Value(key, value) => {
                (pairs, bytes) = (pairs + 1, bytes + value.len());
                if pairs == limit {
                    last_key = Some(KeyRange::point(key));
                }
                // As in `read::scan`, only a forward scan can miss a version under a Lock record.
                let misread = match reverse {
                    true => Ok(None),
                    false => s.0.lock_records.misread(&s.0.txns, key, ts),
                };
                match misread {
                    Ok(None) => evaluator.push(key, value),
                    Ok(Some(Some(old))) => evaluator.push(key, &old),
                    Ok(Some(None)) => {}
                    Err(error) => failure = Some(error),
                }
            }
        };
        s.0.txns
            .scan(&range, &self.options, limit, reverse, key_only, found)?;
        if let Some(error) = failure {
            return Err(error);
        }
        let Some(last_key) = last_key else {
            match reverse {
                true => self.scanned.start = range.start,
                false => self.scanned.end = range.end,
            }
            return Ok(());
        };
        match reverse {
            true => (range.end, self.scanned.start) = (last_key.start.clone(), last_key.start),
            false => (range.start, self.scanned.end) = (last_key.end.clone(), last_key.end),
        }
        if !range.is_empty() {
            self.ranges.push(range);
        }
        if bytes < BATCH_BYTES {
            self.batch_pairs = (limit * 2).min(MAX_BATCH_PAIRS);
        }
        Ok(())
    }
}
