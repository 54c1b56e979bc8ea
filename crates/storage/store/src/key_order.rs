//! Compares keys eight bytes at a time, for loops over many short keys.

use std::cmp::Ordering;

/// Returns the length of the common prefix of two byte strings.
#[inline(always)]
pub fn common_prefix_len(a: &[u8], b: &[u8]) -> usize {
    let len = a.len().min(b.len());
    let mut at = 0;
    while let (Some(x), Some(y)) = (a[at..].first_chunk(), b[at..].first_chunk()) {
        let differing = u64::from_le_bytes(*x) ^ u64::from_le_bytes(*y);
        if differing != 0 {
            return at + differing.trailing_zeros() as usize / 8;
        }
        at += 8;
    }
    while at < len && a[at] == b[at] {
        at += 1;
    }
    at
}

/// Compares two byte slices like `cmp`, but without calling `memcmp`, which is slower for short keys.
#[inline]
pub fn order(mut a: &[u8], mut b: &[u8]) -> Ordering {
    while let (Some((x, of_a)), Some((y, of_b))) = (a.split_first_chunk::<8>(), b.split_first_chunk::<8>()) {
        if x != y {
            return u64::from_be_bytes(*x).cmp(&u64::from_be_bytes(*y));
        }
        (a, b) = (of_a, of_b);
    }
    a.iter().cmp(b)
}
