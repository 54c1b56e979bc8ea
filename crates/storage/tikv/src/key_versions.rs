//! Reads the MVCC versions of a key.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use ahash::RandomState;
use bytes::Bytes;
use ilmenite_proto::kvrpcpb::{LockInfo, MvccGetByKeyRequest, MvccInfo, Op};
use ilmenite_store::{Error, Result, Timestamp};

use crate::backoff::BackoffReason;
use crate::cluster::Cluster;
use crate::resolve::{LockResolution, is_pessimistic};
use crate::store_message::readable;

impl Cluster {
    /// Returns the versions of `key` committed at or after `since`, newest first. Waits for any commit in
    /// progress on the key, so that no version up to the current timestamp is missed.
    pub(crate) async fn versions_of(
        self: &Arc<Self>,
        key: &[u8],
        since: Timestamp,
    ) -> Result<Vec<(Timestamp, Option<Bytes>)>> {
        let mut backoff = self.backoff("versions");
        let request = MvccGetByKeyRequest {
            key: Bytes::copy_from_slice(key),
            ..MvccGetByKeyRequest::default()
        };
        loop {
            let answer = self.by_key(key, &request, &mut backoff).await?;
            if !answer.error.is_empty() {
                return Err(Error::Unavailable(readable(&answer.error)));
            }
            let info = answer.info.unwrap_or_default();
            if let Some(lock) = blocking_lock(&info, &request.key)
                && let LockResolution::Alive { start_ts, .. } =
                    self.meet_for_write(&lock, &mut backoff).await?
            {
                let last = Error::Unavailable(format!(
                    "the key is locked by transaction {start_ts}, which is still committing"
                ));
                backoff.wait(BackoffReason::Lock, "lock", last).await?;
                continue;
            } else if blocking_lock(&info, &request.key).is_some() {
                continue;
            }
            return versions(info, since);
        }
    }
}

/// Returns the key's lock if it may belong to a commit in progress. Pessimistic locks are ignored because
/// they do not imply a new version.
fn blocking_lock(info: &MvccInfo, key: &Bytes) -> Option<LockInfo> {
    let lock = info.lock.as_ref().filter(|lock| lock.start_ts > 0)?;
    let lock = LockInfo {
        primary_lock: lock.primary.clone(),
        lock_version: lock.start_ts,
        key: key.clone(),
        lock_ttl: lock.ttl,
        txn_size: lock.txn_size,
        lock_type: lock.r#type,
        lock_for_update_ts: lock.for_update_ts,
        use_async_commit: lock.use_async_commit,
        secondaries: lock.secondaries.clone(),
        ..LockInfo::default()
    };
    (!is_pessimistic(&lock)).then_some(lock)
}

fn versions(info: MvccInfo, since: Timestamp) -> Result<Vec<(Timestamp, Option<Bytes>)>> {
    let long: HashMap<u64, Bytes, RandomState> =
        info.values.into_iter().map(|v| (v.start_ts, v.value)).collect();
    let commits: HashSet<u64> = info.writes.iter().map(|w| w.commit_ts).collect();
    let mut versions = Vec::new();
    for write in info.writes {
        // TiKV can mark a write record with a GC fence, which is the commit timestamp of the next version.
        // The record is valid only while that next version still exists.
        let fenced_off = write.gc_fence > 0 && !commits.contains(&write.gc_fence);
        if write.commit_ts < since.0 || fenced_off {
            continue;
        }
        let value = match write.r#type() {
            Op::Put if !write.short_value.is_empty() => Some(write.short_value),
            // The value is not inlined in the write record, so look it up among the long values. If it is not
            // there either, it was empty: an inlined empty value looks the same as no inlined value.
            Op::Put => Some(long.get(&write.start_ts).cloned().unwrap_or_default()),
            Op::Del => None,
            _ => continue,
        };
        versions.push((Timestamp(write.commit_ts), value));
    }
    versions.sort_by_key(|version| std::cmp::Reverse(version.0));
    Ok(versions)
}

#[cfg(test)]
mod tests {
    use ilmenite_proto::kvrpcpb::{MvccLock, MvccValue, MvccWrite};

    use super::*;

    fn write(op: Op, start_ts: u64, commit_ts: u64, short_value: &'static str) -> MvccWrite {
        MvccWrite {
            r#type: op as i32,
            start_ts,
            commit_ts,
            short_value: short_value.into(),
            ..MvccWrite::default()
        }
    }

    #[test]
    fn versions_include_only_puts_and_deletes() {
        let mut fenced = write(Op::Put, 1, 2, "overwritten and collected");
        fenced.gc_fence = 3;
        let info = MvccInfo {
            writes: vec![
                write(Op::Rollback, 60, 60, ""),
                write(Op::Lock, 50, 51, ""),
                write(Op::Put, 40, 41, ""),
                write(Op::Del, 30, 31, ""),
                write(Op::Put, 20, 21, "short"),
                write(Op::Put, 10, 11, ""),
                fenced,
            ],
            values: vec![MvccValue {
                start_ts: 10,
                value: "long".into(),
            }],
            ..MvccInfo::default()
        };
        let expected = vec![
            (Timestamp(41), Some(Bytes::new())),
            (Timestamp(31), None),
            (Timestamp(21), Some(Bytes::from("short"))),
            (Timestamp(11), Some(Bytes::from("long"))),
        ];
        assert_eq!(versions(info.clone(), Timestamp(1)).unwrap(), expected);
        assert_eq!(versions(info, Timestamp(31)).unwrap(), expected[..2]);
    }

    #[test]
    fn only_prewrite_locks_block_version_reads() {
        let key = Bytes::from("k");
        let mut info = MvccInfo::default();
        assert!(blocking_lock(&info, &key).is_none());
        info.lock = Some(MvccLock {
            r#type: Op::PessimisticLock as i32,
            start_ts: 5,
            ..MvccLock::default()
        });
        assert!(blocking_lock(&info, &key).is_none());
        info.lock = Some(MvccLock {
            r#type: Op::Put as i32,
            start_ts: 5,
            primary: "p".into(),
            ..MvccLock::default()
        });
        let lock = blocking_lock(&info, &key).unwrap();
        assert_eq!(
            (&lock.key[..], &lock.primary_lock[..], lock.lock_version),
            (&b"k"[..], &b"p"[..], 5)
        );
    }
}
