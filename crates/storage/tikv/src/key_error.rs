//! Converts TiKV key errors into errors of the `Store` trait.

use std::time::Duration;

use ilmenite_proto::kvrpcpb::write_conflict::Reason;
use ilmenite_proto::kvrpcpb::{Deadlock, KeyError};
use ilmenite_store::{Error, LockWait, Timestamp};

use crate::metrics::METRICS;
use crate::store_message::readable;

/// The message prefixes of the errors that `ilmenite store` returns when its in-memory locks exceed a size
/// limit.
const KEPT_IN_MEMORY: [&str; 2] = ["a transaction's locks", "the lock table"];
const SNAPSHOT_TOO_OLD: &str = "the snapshot at ";

/// The names of the errors that mean that the transaction no longer holds a lock.
const LOST_LOCK: [&str; 3] = [
    "PessimisticLockNotFound",
    "TxnLockNotFound",
    "PessimisticLockRolledBack",
];

/// Returns whether the store refused a write before proposing it to Raft. That is true of all errors of its
/// transaction checks. Any other error arrives as `abort`, and may be a failure of the write itself.
pub(crate) fn is_rejection(e: &KeyError) -> bool {
    let mut checks = LOST_LOCK
        .iter()
        .chain(&KEPT_IN_MEMORY)
        .chain(&["KeyTooLarge", SNAPSHOT_TOO_OLD]);
    e.abort.is_empty() || checks.any(|name| e.abort.contains(name))
}

/// Converts a TiKV key error to a `Store` error. `seen_at` is the requesting transaction's timestamp, for use
/// in a write conflict error. If the error reports a lock, the caller should try to resolve the lock first.
pub(crate) fn to_error(e: KeyError, seen_at: Timestamp) -> Error {
    let count = |kind: &str| METRICS.conflicts.with_label_values(&[kind]).inc();
    if let Some(lock) = &e.locked {
        let lock = lock.shared_lock_infos.first().unwrap_or(lock);
        return Error::Unavailable(format!(
            "a key is locked by transaction {} with a TTL of {} ms",
            lock.lock_version, lock.lock_ttl
        ));
    }
    if let Some(conflict) = e.conflict {
        if conflict.reason() == Reason::SelfRolledBack {
            count("locks_lost");
            return Error::LocksLost(format!(
                "transaction {} was rolled back by another transaction that encountered its locks",
                conflict.start_ts
            ));
        }
        count("write_conflict");
        return Error::WriteConflict {
            key: conflict.key.to_vec(),
            start_ts: seen_at,
            conflict_ts: Timestamp(conflict.conflict_commit_ts.max(conflict.conflict_ts)),
        };
    }
    if let Some(exists) = e.already_exist {
        count("key_exists");
        return Error::KeyExists {
            key: exists.key.to_vec(),
        };
    }
    if let Some(deadlock) = e.deadlock {
        METRICS.deadlocks.inc();
        return Error::Deadlock {
            key: deadlock.lock_key.to_vec(),
            waiting_for: Timestamp(deadlock.lock_ts),
            cycle: cycle_of(deadlock),
        };
    }
    if let Some(missing) = e.txn_lock_not_found {
        count("locks_lost");
        return Error::LocksLost(format!(
            "the lock on key {:02x?} no longer exists",
            &missing.key[..]
        ));
    }
    if let Some(missing) = e.txn_not_found {
        count("locks_lost");
        return Error::LocksLost(format!(
            "transaction {} was not found in the store",
            missing.start_ts
        ));
    }
    if let Some(large) = e.commit_ts_too_large {
        return Error::Unavailable(format!("the commit timestamp {} is too large", large.commit_ts));
    }
    if let Some(failed) = e.assertion_failed {
        return Error::Bug(format!(
            "an assertion on the key {:02x?} failed: the store's check of whether the key exists gave an \
             unexpected result",
            &failed.key[..]
        ));
    }
    if e.primary_mismatch.is_some() {
        return Error::Bug("a lock points to a key that is not its transaction's primary key".into());
    }
    if let Some(expired) = e.commit_ts_expired {
        return Error::Unavailable(format!(
            "a reader has pushed the commit timestamp of transaction {} forward",
            expired.start_ts
        ));
    }
    let text = if e.abort.is_empty() { e.retryable } else { e.abort };
    // The protocol has no dedicated field for these errors, so they are recognized by their text.
    if LOST_LOCK.iter().any(|name| text.contains(name)) {
        count("locks_lost");
        return Error::LocksLost(readable(&text));
    }
    // This "snapshot too old" message comes from an `ilmenite store` server, which collects garbage as soon
    // as the safe point advances.
    if let Some(rest) = text.strip_prefix(SNAPSHOT_TOO_OLD) {
        let number = |word: Option<&str>| Timestamp(word.and_then(|w| w.parse().ok()).unwrap_or_default());
        return Error::SnapshotTooOld {
            ts: number(rest.split(' ').next()),
            safe_point: number(rest.rsplit(' ').next()),
        };
    }
    // These "too large" messages come from an `ilmenite store` server, which keeps locks in memory and limits
    // their size.
    if let Some(what) = KEPT_IN_MEMORY.into_iter().find(|what| text.starts_with(what)) {
        let mut numbers = text.split(' ').filter_map(|word| word.parse().ok());
        if let (Some(size), Some(limit)) = (numbers.next(), numbers.next()) {
            return Error::TooLarge { what, size, limit };
        }
    }
    if text.contains("KeyTooLarge") {
        return Error::Invalid(readable(&text));
    }
    Error::Unavailable(readable(&text))
}

/// Returns the waits of a deadlock, starting with the victim's, which TiKV lists last.
fn cycle_of(deadlock: Deadlock) -> Vec<LockWait> {
    let mut chain = deadlock.wait_chain;
    let victim = chain
        .iter()
        .position(|edge| edge.wait_for_txn == deadlock.lock_ts);
    chain.rotate_left(victim.unwrap_or(0));
    let waits = chain.into_iter().map(|edge| LockWait {
        waiter: Timestamp(edge.txn),
        holder: Timestamp(edge.wait_for_txn),
        key: edge.key,
        waited: Duration::from_millis(edge.wait_time),
    });
    waits.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_without_a_protocol_field_are_parsed_from_text() {
        let abort = |text: &str| {
            let e = KeyError {
                abort: text.into(),
                ..KeyError::default()
            };
            to_error(e, Timestamp(9))
        };
        let own = Error::SnapshotTooOld {
            ts: Timestamp(5),
            safe_point: Timestamp(77),
        };
        match abort(&own.to_string()) {
            Error::SnapshotTooOld { ts, safe_point } => {
                assert_eq!((ts, safe_point), (Timestamp(5), Timestamp(77)))
            }
            e => panic!("{e}"),
        }
        for what in KEPT_IN_MEMORY {
            let own = Error::TooLarge {
                what,
                size: 8,
                limit: 7,
            };
            assert_eq!(abort(&own.to_string()).to_string(), own.to_string());
            assert!(matches!(abort(&own.to_string()), Error::TooLarge { .. }));
        }
        let lost = abort("Error(Txn(Error(Mvcc(Error(PessimisticLockNotFound { start_ts: 1, key: [] })))))");
        assert!(matches!(lost, Error::LocksLost(why) if !why.contains("Mvcc")));
        assert!(matches!(abort("something else"), Error::Unavailable(_)));
    }
}
