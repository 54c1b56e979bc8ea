//! The timestamp at the end of every entry's key. The iterator needs it to tell the versions of a row apart.

use ilmenite_store::Timestamp;

pub const SUFFIX_LEN: usize = 8;

/// Returns the eight-byte suffix that is appended to a key to identify its version committed at `ts`.
#[inline]
pub fn suffix(ts: Timestamp) -> [u8; SUFFIX_LEN] {
    (!ts.0).to_be_bytes()
}

/// Splits a fjall key into the encoded user key and the commit timestamp. Returns `None` if the key is too
/// short to contain a timestamp.
#[inline]
pub fn split(entry: &[u8]) -> Option<(&[u8], Timestamp)> {
    let (key, suffix) = entry.split_last_chunk::<SUFFIX_LEN>()?;
    Some((key, Timestamp(!u64::from_be_bytes(*suffix))))
}
