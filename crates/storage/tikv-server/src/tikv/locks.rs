//! Handlers for pessimistic locks, heartbeats, lock scans and lock wait information.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_embedded::twophase::{LockedKey, PessimisticLock, TxnError};
use ilmenite_proto::kvrpcpb::*;
use ilmenite_store::{KeyRange, Timestamp};

use crate::convert::{RegionResult, key_error, lock_info, shared_lock_info, wait_entry};
use crate::keys::own;
use crate::region_request::TikvService;
use crate::regions::RegionInfo;

/// The maximum and default lock wait. A client that wants to wait longer must retry, which lets it detect
/// locks whose owners have died.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// The maximum number of locks in a response when the request sets no limit.
const MAX_LOCKS: usize = 100_000;

pub(super) async fn lock(
    s: TikvService,
    region: Arc<RegionInfo>,
    request: PessimisticLockRequest,
) -> RegionResult<PessimisticLockResponse> {
    for m in &request.mutations {
        region.check_key(&m.key)?;
    }
    let region_id = request.context.as_ref().map_or(0, |context| context.region_id);
    let _admitted =
        s.0.drain
            .admit(Timestamp(request.start_version), region_id)
            .await?;
    s.0.assert_operations(&request.mutations, true)?;
    let keys: Vec<Bytes> = request.mutations.iter().map(|m| own(&m.key)).collect();
    let force = request.wake_up_mode() == PessimisticLockWakeUpMode::WakeUpModeForceLock && keys.len() == 1;
    let only_if_exists = request.lock_only_if_exists && request.return_values;
    let is_shared = |m: &Mutation| m.op() == Op::SharedPessimisticLock;
    let lock = PessimisticLock {
        start_ts: Timestamp(request.start_version),
        primary: own(&request.primary_lock),
        must_not_exist: request
            .mutations
            .iter()
            .map(|m| m.assertion() == Assertion::NotExist)
            .collect(),
        keys,
        ttl_ms: request.lock_ttl,
        for_update_ts: Timestamp(request.for_update_ts),
        wait: match request.wait_timeout {
            0 => MAX_WAIT,
            ..0 => Duration::ZERO,
            ms => Duration::from_millis(ms as u64).min(MAX_WAIT),
        },
        min_commit_ts: Timestamp(request.min_commit_ts),
        only_if_exists,
        force,
        is_shared: request.mutations.iter().any(is_shared),
    };
    let mut answer = PessimisticLockResponse::default();
    let is_shared_primary = |m: &Mutation| is_shared(m) && m.key == request.primary_lock;
    s.0.tikv_asserts(
        !request.mutations.iter().any(is_shared_primary),
        "the rollback of a shared lock that is its own primary lock",
    )?;
    let is_invalid = |m: &Mutation| force || !is_shared(m) || is_shared_primary(m);
    let locked = match lock.is_shared && request.mutations.iter().any(is_invalid) {
        true => Err(TxnError::Aborted(
            "a shared lock cannot be forced, be the primary lock, or be mixed with exclusive locks".into(),
        )),
        false => s.0.txns.lock(&lock).await,
    };
    if let (Ok(locked), false) = (&locked, lock.is_shared || only_if_exists) {
        s.0.lock_records.locked(lock.start_ts, &lock.keys, locked);
    }
    match locked {
        Ok(locked) if force => answer.results = locked.into_iter().map(|l| result(l, &request)).collect(),
        Ok(locked) => {
            for l in locked {
                if request.return_values || request.check_existence {
                    answer.not_founds.push(l.value.is_none());
                }
                if request.return_values {
                    answer.values.push(l.value.unwrap_or_default());
                }
            }
        }
        Err(e) => answer.errors.push(*key_error(e)?),
    }
    Ok(answer)
}

fn result(locked: LockedKey, request: &PessimisticLockRequest) -> PessimisticLockKeyResult {
    let conflict = locked.conflict_ts.is_some();
    let existence = locked.value.is_some();
    PessimisticLockKeyResult {
        r#type: if conflict {
            PessimisticLockKeyResultType::LockResultLockedWithConflict
        } else {
            PessimisticLockKeyResultType::LockResultNormal
        }
        .into(),
        value: if request.return_values || conflict {
            locked.value.unwrap_or_default()
        } else {
            Bytes::new()
        },
        existence: existence && (request.return_values || request.check_existence || conflict),
        locked_with_conflict_ts: locked.conflict_ts.map_or(0, |ts| ts.0),
        skip_resolving_lock: false,
    }
}

pub(super) async fn unlock(
    s: TikvService,
    region: Arc<RegionInfo>,
    request: PessimisticRollbackRequest,
) -> RegionResult<PessimisticRollbackResponse> {
    for key in &request.keys {
        region.check_key(key)?;
    }
    s.0.lock_records.released(request.start_version, &request.keys);
    let done = s.0.txns.unlock(
        Timestamp(request.start_version),
        Timestamp(request.for_update_ts),
        &request.keys,
    );
    let mut answer = PessimisticRollbackResponse::default();
    if let Err(e) = done.await {
        answer.errors.push(*key_error(e)?);
    }
    Ok(answer)
}

pub(super) async fn heart_beat(
    s: TikvService,
    region: Arc<RegionInfo>,
    request: TxnHeartBeatRequest,
) -> RegionResult<TxnHeartBeatResponse> {
    region.check_key(&request.primary_lock)?;
    let primary = own(&request.primary_lock);
    let start_ts = Timestamp(request.start_version);
    let beaten = s.0.txns.heart_beat(&primary, start_ts, request.advise_lock_ttl);
    Ok(match beaten.await {
        Ok(lock_ttl) => TxnHeartBeatResponse {
            lock_ttl,
            ..Default::default()
        },
        Err(e) => TxnHeartBeatResponse {
            error: Some(key_error(e)?),
            ..Default::default()
        },
    })
}

pub(super) async fn scan(
    s: TikvService,
    region: Arc<RegionInfo>,
    request: ScanLockRequest,
) -> RegionResult<ScanLockResponse> {
    let range = region.clip(&KeyRange::new(request.start_key, request.end_key));
    let limit = match request.limit {
        0 => MAX_LOCKS,
        limit => limit as usize,
    };
    let max_ts = Timestamp(request.max_version);
    let mut answer = ScanLockResponse::default();
    match s.0.txns.locks(&range, max_ts, limit) {
        Ok(locks) => answer.locks.extend(locks.into_iter().map(lock_info)),
        Err(e) => answer.error = Some(key_error(e)?),
    }
    let shared = s.0.txns.shared_locks(&range, max_ts, limit);
    answer.locks.extend(shared.into_iter().map(shared_lock_info));
    answer.locks.sort_by(|a, b| a.key.cmp(&b.key));
    // As in TiKV, the limit counts the holders of a shared lock, and can cut their list short.
    let mut left = limit;
    answer.locks.retain_mut(|lock| {
        let fits = left > 0;
        lock.shared_lock_infos.truncate(left);
        left = left.saturating_sub(lock.shared_lock_infos.len().max(1));
        fits
    });
    Ok(answer)
}

pub(super) fn wait_info(s: &TikvService) -> GetLockWaitInfoResponse {
    GetLockWaitInfoResponse {
        entries: s.0.txns.waits().into_iter().map(wait_entry).collect(),
        ..Default::default()
    }
}
