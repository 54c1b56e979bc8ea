//! The encoding of keys and MVCC versions in fjall.
//!
//! An entry's key is `stored key ‖ !commit timestamp (8 bytes, big-endian)`, so the versions of a key are
//! adjacent, newest first. An entry's value is one kind byte followed by the user's value.
//!
//! Stored keys must be prefix-free. In a partition's keyspace, the stored key is the user key without the
//! partition prefix, and the format of those keys already makes them prefix-free. In the default keyspace,
//! keys are arbitrary, so the stored key is escaped (`00` → `00 ff`) and terminated (`00 00`). This preserves
//! the order of the keys and makes them prefix-free.

pub(crate) use ilmenite_fjall_internals::entry_key::{SUFFIX_LEN, split, suffix};
use ilmenite_store::{Error, Result, Timestamp};

pub(crate) const KIND_PUT: u8 = 1;
pub(crate) const KIND_DELETE: u8 = 0;
/// The kind byte of a lock record, which shows that a transaction locked the key and committed without
/// writing it. Readers skip the record, but writers conflict with it as with any other version.
const KIND_LOCK: u8 = 2;
/// The kind byte of a value that is stored as the difference from an older version (see `delta`).
pub(crate) const KIND_DELTA: u8 = 3;

/// The maximum length of a fjall key. fjall stores key lengths in 16 bits and does not check for overflow.
pub(crate) const MAX_STORED_KEY_BYTES: usize = u16::MAX as usize;
/// The maximum length of a value. fjall stores value lengths in 32 bits, but the transaction size limit
/// applies long before that.
pub(crate) const MAX_VALUE_BYTES: usize = 256 << 20;

/// Decodes an entry's value. Returns `Some(None)` for a delete marker, and `None` for a lock record (see
/// `is_lock_record`), a delta (see `ValueReader`) or invalid bytes.
pub(crate) fn decode_value(value: &[u8]) -> Option<Option<&[u8]>> {
    match value.split_first() {
        Some((&KIND_PUT, rest)) => Some(Some(rest)),
        Some((&KIND_DELETE, [])) => Some(None),
        _ => None,
    }
}

/// Splits a delta into the timestamp of its base and its steps. Returns `None` for any other value.
pub(crate) fn split_delta(value: &[u8]) -> Option<(Timestamp, &[u8])> {
    let (base_ts, steps) = value.strip_prefix(&[KIND_DELTA])?.split_first_chunk()?;
    Some((Timestamp(u64::from_be_bytes(*base_ts)), steps))
}

/// Returns whether the entry's value is a user's value, in full or as a delta.
pub(crate) fn has_value(value: &[u8]) -> bool {
    matches!(value.first(), Some(&(KIND_PUT | KIND_DELTA)))
}

/// Returns a bound that is above the stored key and all its entries, and below all later keys.
pub(crate) fn after(key: &[u8]) -> Vec<u8> {
    [key, &suffix(Timestamp::ZERO)].concat()
}

/// Returns whether the value is a lock record, which shows that a transaction locked the key without writing
/// it. Readers must skip such records.
pub(crate) fn is_lock_record(value: &[u8]) -> bool {
    value == [KIND_LOCK]
}

pub(crate) fn encode_lock_record() -> Vec<u8> {
    vec![KIND_LOCK]
}

pub(crate) fn encode_value(value: Option<&[u8]>) -> Vec<u8> {
    [&[kind_of(value)], value.unwrap_or_default()].concat()
}

/// Returns the kind byte that precedes a new value, or that is the whole delete marker.
#[inline]
pub(crate) fn kind_of(value: Option<&[u8]>) -> u8 {
    if value.is_some() { KIND_PUT } else { KIND_DELETE }
}

/// Appends the key with its zero bytes escaped, without the terminator.
fn escape(key: &[u8], out: &mut Vec<u8>) {
    let mut rest = key;
    while let Some(zero) = rest.iter().position(|&b| b == 0) {
        out.extend_from_slice(&rest[..=zero]);
        out.push(0xff);
        rest = &rest[zero + 1..];
    }
    out.extend_from_slice(rest);
}

/// Appends `key` in the encoding of the default keyspace: with zero bytes escaped, followed by a terminator.
pub(crate) fn encode_default(key: &[u8], out: &mut Vec<u8>) {
    escape(key, out);
    out.extend_from_slice(&[0, 0]);
}

/// Reverses `encode_default` and writes the key to `out`. Returns `false` if `stored` is not a valid
/// encoding.
pub(crate) fn decode_default(stored: &[u8], out: &mut Vec<u8>) -> bool {
    out.clear();
    let Some(mut rest) = stored.strip_suffix(&[0, 0]) else {
        return false;
    };
    while let Some(zero) = rest.iter().position(|&b| b == 0) {
        if rest.get(zero + 1) != Some(&0xff) {
            return false;
        }
        out.extend_from_slice(&rest[..=zero]);
        rest = &rest[zero + 2..];
    }
    out.extend_from_slice(rest);
    true
}

pub(crate) fn check_key(key: &[u8]) -> Result<()> {
    if key.is_empty() {
        return Err(Error::Bug("a key must not be empty".into()));
    }
    // In the worst case, escaping doubles a key's length.
    let limit = (MAX_STORED_KEY_BYTES - SUFFIX_LEN - 2) / 2;
    if key.len() > limit {
        return Err(Error::TooLarge {
            what: "key",
            size: key.len(),
            limit,
        });
    }
    Ok(())
}

pub(crate) fn check_value(value: &[u8]) -> Result<()> {
    if value.len() > MAX_VALUE_BYTES {
        return Err(Error::TooLarge {
            what: "value",
            size: value.len(),
            limit: MAX_VALUE_BYTES,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encoded(key: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        encode_default(key, &mut out);
        out
    }

    proptest! {
        #[test]
        fn default_key_encoding_preserves_order_and_round_trips(
            a in prop::collection::vec(prop::sample::select(vec![0u8, 1, 2, 254, 255]), 0..6),
            b in prop::collection::vec(prop::sample::select(vec![0u8, 1, 2, 254, 255]), 0..6),
        ) {
            let (ea, eb) = (encoded(&a), encoded(&b));
            prop_assert_eq!(a.cmp(&b), ea.cmp(&eb));
            prop_assert!(a == b || !eb.starts_with(&ea), "prefix-free");
            let mut back = Vec::new();
            prop_assert!(decode_default(&ea, &mut back));
            prop_assert_eq!(back, a);
        }
    }

    #[test]
    fn newer_versions_come_first() {
        assert!(suffix(Timestamp(2)) < suffix(Timestamp(1)));
        let mut entry = b"key".to_vec();
        entry.extend_from_slice(&suffix(Timestamp(77)));
        assert_eq!(split(&entry), Some((&b"key"[..], Timestamp(77))));
        assert_eq!(split(b"short"), None);
    }
}
