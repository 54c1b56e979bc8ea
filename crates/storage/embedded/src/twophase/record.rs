//! The locks of two-phase transactions, and their stored encoding.

use bytes::Bytes;

use ilmenite_store::{Error, Result, Timestamp};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockKind {
    Put,
    Delete,
    /// A lock that writes no value. Committing it leaves a record that readers skip and concurrent writers
    /// conflict with.
    Lock,
    /// A lock taken before the transaction knows which value it will write. Readers ignore it, and it exists
    /// only in memory.
    Pessimistic,
}

#[derive(Debug, Clone)]
pub struct LockRecord {
    pub kind: LockKind,
    pub start_ts: Timestamp,
    pub primary: Bytes,
    /// The lock's time to live in milliseconds, measured from the physical time of `start_ts`.
    pub ttl_ms: u64,
    pub for_update_ts: Timestamp,
    pub txn_size: u64,
    /// The lowest timestamp at which the transaction may commit. Zero means that the client did not ask for
    /// this to be tracked.
    pub min_commit_ts: Timestamp,
    /// Whether the key may have an older version, which the commit turns into garbage.
    pub hides: bool,
    /// The sequence number of the flush that wrote the lock, in a pipelined transaction (one that prewrites
    /// in several flushes). A later flush can overwrite the lock. Zero means a normal prewrite, which is
    /// final.
    pub generation: u64,
}

/// A lock together with its key.
#[derive(Debug, Clone)]
pub struct LockInfo {
    pub key: Bytes,
    pub lock: LockRecord,
}

/// The format byte of a stored lock. It is followed by the lock kind, the `hides` flag, five big-endian `u64`
/// fields, the length-prefixed primary key and the value.
const FORMAT: u8 = 1;
/// The format byte of a lock written by a pipelined transaction, which prewrites in several flushes. This
/// format adds the flush's sequence number (`generation`) as a sixth `u64` field.
const FORMAT_FLUSHED: u8 = 2;

impl LockRecord {
    /// Returns whether the lock's TTL has expired at `now`.
    pub fn expired(&self, now: Timestamp) -> bool {
        self.start_ts.millis().saturating_add(self.ttl_ms) < now.millis()
    }

    /// Prepares this lock to replace the transaction's existing lock `own`. It keeps the higher TTL and
    /// timestamps, because those of `own` may have been extended.
    pub(super) fn outlast(&mut self, own: &LockRecord) {
        self.ttl_ms = self.ttl_ms.max(own.ttl_ms);
        self.min_commit_ts = self.min_commit_ts.max(own.min_commit_ts);
        self.for_update_ts = self.for_update_ts.max(own.for_update_ts);
    }

    pub fn is_prewrite(&self) -> bool {
        self.kind != LockKind::Pessimistic
    }

    /// Encodes the lock together with the value that it will write.
    pub(crate) fn encode(&self, value: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(64 + self.primary.len() + value.len());
        let kind = match self.kind {
            LockKind::Put => 0,
            LockKind::Delete => 1,
            LockKind::Lock => 2,
            LockKind::Pessimistic => 3,
        };
        let format = if self.generation == 0 {
            FORMAT
        } else {
            FORMAT_FLUSHED
        };
        out.extend_from_slice(&[format, kind, u8::from(self.hides)]);
        for number in [
            self.start_ts.0,
            self.ttl_ms,
            self.for_update_ts.0,
            self.txn_size,
            self.min_commit_ts.0,
        ] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        if format == FORMAT_FLUSHED {
            out.extend_from_slice(&self.generation.to_be_bytes());
        }
        out.extend_from_slice(&(self.primary.len() as u32).to_be_bytes());
        out.extend_from_slice(&self.primary);
        out.extend_from_slice(value);
        out
    }

    /// Decodes a stored lock. Returns the lock and the offset of its value in `row`, or `None` if the row is
    /// not a valid lock.
    pub(crate) fn decode(row: &[u8]) -> Option<(LockRecord, usize)> {
        let (&[format, kind, hides], mut rest) = row.split_first_chunk::<3>()?;
        let numbers = match format {
            FORMAT => 5,
            FORMAT_FLUSHED => 6,
            _ => return None,
        };
        let kind = match kind {
            0 => LockKind::Put,
            1 => LockKind::Delete,
            2 => LockKind::Lock,
            3 => LockKind::Pessimistic,
            _ => return None,
        };
        let mut read = [0; 6];
        for number in &mut read[..numbers] {
            let (bytes, behind) = rest.split_first_chunk::<8>()?;
            *number = u64::from_be_bytes(*bytes);
            rest = behind;
        }
        let (len, rest) = rest.split_first_chunk::<4>()?;
        let primary = rest.get(..u32::from_be_bytes(*len) as usize)?;
        let value_at = row.len() - rest.len() + primary.len();
        let [
            start_ts,
            ttl_ms,
            for_update_ts,
            txn_size,
            min_commit_ts,
            generation,
        ] = read;
        let record = LockRecord {
            kind,
            start_ts: Timestamp(start_ts),
            primary: Bytes::copy_from_slice(primary),
            ttl_ms,
            for_update_ts: Timestamp(for_update_ts),
            txn_size,
            min_commit_ts: Timestamp(min_commit_ts),
            hides: hides != 0,
            generation,
        };
        Some((record, value_at))
    }
}

pub(crate) fn decode(row: &[u8], path: &std::path::Path) -> Result<(LockRecord, usize)> {
    LockRecord::decode(row).ok_or_else(|| Error::Damaged {
        path: path.display().to_string(),
        detail: "cannot decode a stored lock".into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_encoding_round_trips_and_rejects_invalid_bytes() {
        for generation in [0, 6] {
            let lock = LockRecord {
                kind: LockKind::Delete,
                start_ts: Timestamp(1),
                primary: Bytes::from_static(b"primary"),
                ttl_ms: 2,
                for_update_ts: Timestamp(3),
                txn_size: 4,
                min_commit_ts: Timestamp(5),
                hides: true,
                generation,
            };
            let row = lock.encode(b"value");
            let (back, at) = LockRecord::decode(&row).unwrap();
            assert_eq!(format!("{back:?}"), format!("{lock:?}"));
            assert_eq!(&row[at..], b"value");
            for len in 0..at {
                assert!(LockRecord::decode(&row[..len]).is_none(), "{len}");
            }
            let mut other = row.clone();
            other[0] = 9;
            assert!(LockRecord::decode(&other).is_none());
        }
    }

    #[test]
    fn lock_expires_after_its_ttl_in_store_time() {
        let mut lock = LockRecord {
            kind: LockKind::Put,
            start_ts: Timestamp::from_millis(1000),
            primary: Bytes::new(),
            ttl_ms: 10,
            for_update_ts: Timestamp::ZERO,
            txn_size: 0,
            min_commit_ts: Timestamp::ZERO,
            hides: false,
            generation: 0,
        };
        assert!(!lock.expired(Timestamp::from_millis(1010)));
        assert!(lock.expired(Timestamp::from_millis(1011)));
        lock.ttl_ms = u64::MAX;
        assert!(!lock.expired(Timestamp::MAX));
    }
}
