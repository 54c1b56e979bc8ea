//! Unsigned integer handles. Keys hold them as if signed, so the upper half of the numbers comes first there: each span of them is two
//! ranges, in the order of the numbers.

use super::{BytesRange, whole};
use crate::spans::Span;

/// What values begin with in a key of an index: TiDB's flags.
const INT: u8 = 3;
const UINT: u8 = 4;

/// `spans` of eight bytes, big-endian, as ranges of keys that have a handle behind `prefix`.
pub(super) fn halves(prefix: &[u8], spans: &[Span]) -> Vec<BytesRange> {
    const MIDDLE: u128 = 1 << 63;
    const END: u128 = 1 << 64;
    // Ends are cut after the last byte that counts.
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
                    // The lower half's keys are the last.
                    end: if to == MIDDLE { Vec::new() } else { key(to) },
                    point: span.point,
                };
                ranges.push(whole(prefix, half));
            }
        }
    }
    ranges
}

/// The same behind the columns of an index, for `spans` of an unsigned column as an index would have it.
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
