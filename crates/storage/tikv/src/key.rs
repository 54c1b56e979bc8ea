//! Key size limits, and conversion between raw keys and the memcomparable encoding that PD uses. Everywhere
//! else in this crate, keys are raw.

use bytes::Bytes;
use ilmenite_codec::memcomparable;
use ilmenite_store::{Error, Mutation, Result};

/// A key that sorts after every real key.
pub(crate) const BEYOND_ALL: [u8; 256] = [0xff; 256];

/// The maximum raw key size, chosen because TiKV rejects encoded keys over 8 KiB.
pub(crate) const MAX_KEY_BYTES: usize = 7200;
/// The maximum size of a row and its key, without the values that it retains for an undo.
pub(crate) const MAX_ROW_BYTES: usize = 6 << 20;
/// The maximum size of one mutation's key and value, chosen to stay below TiKV's limit for a Raft log entry.
pub(crate) const MAX_ENTRY_BYTES: usize = MAX_ROW_BYTES + ilmenite_store::ROW_RESERVE_BYTES;

pub(crate) fn encode(raw: &[u8]) -> Bytes {
    let mut out = Vec::new();
    memcomparable::encode_bytes(raw, &mut out);
    out.into()
}

/// Encodes the start of a range. An empty start stays empty, which PD treats as unbounded.
pub(crate) fn encode_start(raw: &[u8]) -> Bytes {
    if raw.is_empty() { Bytes::new() } else { encode(raw) }
}

/// Encodes the end of a range. An empty end stays empty, which means unbounded.
pub(crate) fn encode_end(raw: &[u8]) -> Bytes {
    encode_start(raw)
}

/// Decodes a region boundary. A boundary that is not a valid encoded key, for example after a manual split,
/// is approximated by the raw key just above it. If that routes a request to the neighbouring region, the
/// resulting region error corrects the routing.
pub(crate) fn decode_bound(encoded: &[u8]) -> Bytes {
    let mut raw = Vec::with_capacity(encoded.len());
    if encoded.is_empty() || memcomparable::decode_bytes(encoded, &mut raw).is_ok() {
        return raw.into();
    }
    raw.clear();
    for group in encoded.chunks(9) {
        raw.extend_from_slice(&group[..group.len().min(8)]);
    }
    raw.into()
}

/// Returns the smaller of two range ends, where an empty end means unbounded.
pub(crate) fn least_end(a: &Bytes, b: &Bytes) -> Bytes {
    match (a.is_empty(), b.is_empty()) {
        (true, _) => b.clone(),
        (_, true) => a.clone(),
        _ => a.min(b).clone(),
    }
}

pub(crate) fn check_key(key: &[u8]) -> Result<()> {
    if key.is_empty() {
        return Err(Error::Bug("keys must not be empty".into()));
    }
    if key.len() > MAX_KEY_BYTES {
        return Err(Error::TooLarge {
            what: "key",
            size: key.len(),
            limit: MAX_KEY_BYTES,
        });
    }
    Ok(())
}

/// Checks a mutation against the size limits and returns its size in bytes.
pub(crate) fn check_mutation(m: &Mutation) -> Result<usize> {
    check_key(&m.key)?;
    let size = m.key.len() + m.value.as_ref().map_or(0, Bytes::len) + 64;
    if size > MAX_ENTRY_BYTES {
        return Err(Error::TooLarge {
            what: "value",
            size,
            limit: MAX_ENTRY_BYTES,
        });
    }
    Ok(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_round_trip_and_malformed_bounds_keep_their_order() {
        for raw in [&b""[..], b"a", b"12345678", b"t\x80\0\0\0\0\0\0\x01_r"] {
            assert_eq!(&decode_bound(&encode_start(raw))[..], raw);
        }
        assert_eq!(&decode_bound(b"t\x80")[..], b"t\x80");
        assert_eq!(least_end(&Bytes::new(), &Bytes::from("b")), "b");
        assert_eq!(least_end(&Bytes::from("a"), &Bytes::from("b")), "a");
        assert_eq!(least_end(&Bytes::from("a"), &Bytes::new()), "a");
    }
}
