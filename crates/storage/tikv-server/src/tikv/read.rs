//! Handlers for point reads, scans and MVCC version queries.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_embedded::twophase::{ScannedPair, TxnError, TxnResult, VersionKind};
use ilmenite_proto::kvrpcpb::*;
use ilmenite_store::{KeyRange, Timestamp};

use crate::convert::{self, RegionResult, key_error};
use crate::region_request::TikvService;
use crate::regions::RegionInfo;

/// The maximum size of a value inlined in its write record. Longer values are reported separately.
const SHORT_VALUE_BYTES: usize = 255;
/// The number of pairs after which a scan is assumed to continue to its requested limit. The response buffer
/// is then preallocated, up to `MAX_RESERVED_BYTES`, to avoid repeated copying as it grows.
const TELLING_PAIRS: usize = 256;
const MAX_RESERVED_BYTES: usize = 2 << 20;

pub(super) async fn get(
    s: TikvService,
    region: Arc<RegionInfo>,
    request: GetRequest,
) -> RegionResult<GetResponse> {
    region.check_key(&request.key)?;
    let options = convert::read_options(request.context.as_ref(), request.version);
    let value = s.0.txns.get(&request.key, &options);
    let value = value.and_then(|value| as_tikv_reads(&s, &request.key, options.ts, value));
    Ok(match value {
        Ok(Some(value)) => GetResponse {
            value,
            ..Default::default()
        },
        Ok(None) => GetResponse {
            not_found: true,
            ..Default::default()
        },
        Err(e) => GetResponse {
            error: Some(key_error(e)?),
            ..Default::default()
        },
    })
}

/// Returns the value that TiKV would read for `key`. This is `value`, unless the testing mode simulates a
/// TiKV Lock record that hides an ingested version.
fn as_tikv_reads(
    s: &TikvService,
    key: &[u8],
    ts: Timestamp,
    value: Option<Bytes>,
) -> TxnResult<Option<Bytes>> {
    Ok(s.0.lock_records.misread(&s.0.txns, key, ts)?.unwrap_or(value))
}

fn failed(e: TxnError) -> RegionResult<KvPair> {
    Ok(KvPair {
        error: Some(key_error(e)?),
        ..Default::default()
    })
}

fn found(key: Bytes, value: Bytes) -> KvPair {
    KvPair {
        error: None,
        key,
        value,
    }
}

pub(super) async fn batch_get(
    s: TikvService,
    region: Arc<RegionInfo>,
    request: BatchGetRequest,
) -> RegionResult<BatchGetResponse> {
    for key in &request.keys {
        region.check_key(key)?;
    }
    let options = convert::read_options(request.context.as_ref(), request.version);
    match s.0.txns.batch_get(&request.keys, &options) {
        Ok(pairs) => {
            let pair = |(key, value): (Bytes, TxnResult<Bytes>)| match value
                .and_then(|value| as_tikv_reads(&s, &key, options.ts, Some(value)))
            {
                Ok(value) => Some(Ok(found(key, value?))),
                Err(e) => Some(failed(e)),
            };
            Ok(BatchGetResponse {
                pairs: pairs.into_iter().filter_map(pair).collect::<RegionResult<_>>()?,
                ..Default::default()
            })
        }
        Err(e) => {
            let error = key_error(e)?;
            Ok(BatchGetResponse {
                error: Some(error),
                ..Default::default()
            })
        }
    }
}

/// Returns the transaction's own flushed writes. A deleted key has an empty value.
pub(super) async fn buffer_batch_get(
    s: TikvService,
    region: Arc<RegionInfo>,
    request: BufferBatchGetRequest,
) -> RegionResult<BufferBatchGetResponse> {
    for key in &request.keys {
        region.check_key(key)?;
    }
    Ok(
        match s.0.txns.buffered(&request.keys, Timestamp(request.version)) {
            Ok(pairs) => BufferBatchGetResponse {
                pairs: pairs
                    .into_iter()
                    .map(|(key, value)| found(key, value.unwrap_or_default()))
                    .collect(),
                ..Default::default()
            },
            Err(e) => BufferBatchGetResponse {
                error: Some(key_error(e)?),
                ..Default::default()
            },
        },
    )
}

pub(super) async fn scan(
    s: TikvService,
    region: Arc<RegionInfo>,
    request: ScanRequest,
) -> RegionResult<ScanResponse> {
    let range = if request.reverse {
        KeyRange::new(request.end_key.clone(), request.start_key.clone())
    } else {
        // The scan's lower bound must be in the region. Its upper bound may be anywhere, because the range is
        // clipped to the region.
        if !request.start_key.is_empty() {
            region.check_key(&request.start_key)?;
        }
        KeyRange::new(request.start_key.clone(), request.end_key.clone())
    };
    let range = region.clip(&range);
    let options = convert::read_options(request.context.as_ref(), request.version);
    let limit = request.limit as usize;
    let (mut answer, mut refused) = (ScanResponse::default(), None);
    let found = &mut |pair: ScannedPair<'_>| match pair {
        ScannedPair::Value(key, value) => {
            if answer.pairs.len() == TELLING_PAIRS {
                let bytes = answer
                    .pairs
                    .plain_bytes()
                    .div_ceil(TELLING_PAIRS)
                    .saturating_mul(limit);
                answer.pairs.reserve(bytes.min(MAX_RESERVED_BYTES));
            }
            // Simulate versions hidden by Lock records only in forward scans. TiKV's reverse scans do not
            // follow a Lock record's pointer to the last change, so they skip no ingested version.
            let misread = match request.reverse {
                true => Ok(None),
                false => s.0.lock_records.misread(&s.0.txns, key, options.ts),
            };
            match misread {
                Ok(None) => answer.pairs.push_plain(key, value),
                Ok(Some(Some(_))) if request.key_only => answer.pairs.push_plain(key, value),
                Ok(Some(Some(old))) => answer.pairs.push_plain(key, &old),
                Ok(Some(None)) => {}
                Err(e) => match failed(e) {
                    Ok(pair) => answer.pairs.push(pair),
                    Err(error) => refused = Some(error),
                },
            }
        }
        ScannedPair::Locked(info) => match failed(TxnError::Locked(info)) {
            Ok(pair) => answer.pairs.push(pair),
            Err(error) => refused = Some(error),
        },
    };
    match s
        .0
        .txns
        .scan(&range, &options, limit, request.reverse, request.key_only, found)
    {
        Ok(()) => refused.map_or(Ok(answer), Err),
        Err(e) => {
            let error = key_error(e)?;
            Ok(ScanResponse {
                pairs: vec![KvPair {
                    error: Some(error.clone()),
                    ..Default::default()
                }]
                .into(),
                error: Some(error),
                ..Default::default()
            })
        }
    }
}

/// Returns the lock and MVCC versions of a key. The engine does not store a version's start timestamp, so the
/// commit timestamp is reported for both, as for ingested versions.
pub(super) async fn versions(
    s: TikvService,
    region: Arc<RegionInfo>,
    request: MvccGetByKeyRequest,
) -> RegionResult<MvccGetByKeyResponse> {
    region.check_key(&request.key)?;
    let read = s.0.txns.versions(&request.key).and_then(|(lock, versions)| {
        let value = match &lock {
            Some(info) if info.lock.is_prewrite() => s.0.txns.lock_value(&request.key)?,
            _ => Bytes::new(),
        };
        Ok((lock, value, versions))
    });
    let (lock, lock_value, versions) = match read {
        Ok(read) => read,
        Err(e) => {
            return Ok(MvccGetByKeyResponse {
                error: convert::error_text(e)?,
                ..Default::default()
            });
        }
    };
    let mut info = MvccInfo::default();
    for (ts, kind, value) in versions {
        let (short_value, long) = if value.len() <= SHORT_VALUE_BYTES {
            (value, None)
        } else {
            (Bytes::new(), Some(value))
        };
        info.values.extend(long.map(|value| MvccValue {
            start_ts: ts.0,
            value,
        }));
        info.writes.push(MvccWrite {
            r#type: match kind {
                VersionKind::Put => Op::Put,
                VersionKind::Delete => Op::Del,
                VersionKind::Lock => Op::Lock,
            }
            .into(),
            start_ts: ts.0,
            commit_ts: ts.0,
            short_value,
            ..Default::default()
        });
    }
    if let Some(lock) = lock {
        let lock = lock.lock;
        let (short_value, long) = if lock_value.len() <= SHORT_VALUE_BYTES {
            (lock_value, None)
        } else {
            (Bytes::new(), Some(lock_value))
        };
        info.values.extend(long.map(|value| MvccValue {
            start_ts: lock.start_ts.0,
            value,
        }));
        // Like TiKV, omit the lock's TTL and `for_update_ts` from the MVCC information.
        info.lock = Some(MvccLock {
            r#type: convert::lock_kind(lock.kind).into(),
            start_ts: lock.start_ts.0,
            primary: lock.primary,
            short_value,
            ..Default::default()
        });
    }
    Ok(MvccGetByKeyResponse {
        info: Some(info),
        ..Default::default()
    })
}
