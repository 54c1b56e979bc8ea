//! Key ranges for unsigned integer handles. They are encoded as if they were signed, so the upper half of the
//! values sorts first in key order. A span that crosses the midpoint becomes two ranges, which are returned
//! in value order.

use super::{BytesRange, whole};
use crate::spans::Span;

/// TiDB's type flags, which precede signed and unsigned integers in index keys.
const INT: u8 = 3;
const UINT: u8 = 4;

/// Converts `spans` of 8-byte big-endian values to ranges of keys that consist of `prefix` followed by a
/// handle.
pub(super) fn halves(prefix: &[u8], spans: &[Span]) -> Vec<BytesRange> {
    const MIDDLE: u128 = 1 << 63;
    const END: u128 = 1 << 64;
    // An end key may be truncated after its last significant byte, so pad it with zeros.
    let number = |bytes: &[u8]| {
        let bytes = bytes.iter().copied().chain(std::iter::repeat(0));
        bytes.take(8).fold(0, |n, byte| n << 8 | u128::from(byte))
    };
    let key = |n: u128| (n as u64 ^ 1 << 63).to_be_bytes().to_vec();
    let mut ranges = Vec::with_capacity(spans.len());
    for span in spans {
        let start = number(&span.start);
        let end = if span.end.is_empty() {
            END
        } else {
            number(&span.end)
        };
        for (from, to) in [(start, end.min(MIDDLE)), (start.max(MIDDLE), end)] {
            if from < to {
                let half = Span {
                    start: key(from),
                    // Unsigned handles are encoded as signed, so the values below 2^63 sort last in key
                    // order. A range that ends at 2^63 therefore extends to the end of the key prefix.
                    end: if to == MIDDLE { Vec::new() } else { key(to) },
                    point: span.point,
                };
                ranges.push(whole(prefix, half));
            }
        }
    }
    ranges
}

/// Builds ranges like `halves`, for a handle that follows the columns of an index. `spans` are encoded as
/// values of an unsigned index column.
pub(super) fn halves_in_index(prefix: &[u8], spans: &[Span]) -> Vec<BytesRange> {
    let numbers = spans.iter().filter_map(|span| {
        let start = match span.start.split_first() {
            Some((&UINT, number)) => number,
            Some((flag, _)) if *flag > UINT => return None,
            _ => &[],
        };
        let end = match span.end.split_first() {
            Some((&UINT, number)) if !number.is_empty() => number,
            Some((flag, _)) if *flag <= UINT => return None,
            _ => &[],
        };
        Some(Span {
            start: start.to_vec(),
            end: end.to_vec(),
            point: span.point,
        })
    });
    halves(&[prefix, &[INT]].concat(), &numbers.collect::<Vec<_>>())
}
