//! Operations on sorted, disjoint ranges of one column's encoded values.

/// A half-open range of a column's encoded values, from `start` (inclusive) to `end` (exclusive). An empty
/// `end` means that there is no upper bound.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Span {
    pub start: Vec<u8>,
    pub end: Vec<u8>,
    pub point: bool,
}

impl Span {
    /// Returns the equivalent span for a descending key column, whose bytes are inverted.
    pub(crate) fn inverted(self) -> Span {
        let inverted = |bytes: &[u8]| bytes.iter().map(|byte| !byte).collect::<Vec<u8>>();
        let start = inverted(&self.start);
        Span {
            end: after(&start),
            // For a point, `start` must be exactly the value's key, because the keys of the following columns
            // are appended to it.
            start: if self.point {
                start
            } else {
                after(&inverted(&self.end))
            },
            point: self.point,
        }
    }
}

/// Returns the smallest byte string greater than all strings that start with `bytes`, or an empty string if
/// there is none.
pub(crate) fn after(bytes: &[u8]) -> Vec<u8> {
    ilmenite_codec::prefix_next(bytes)
}

fn end_less(a: &[u8], b: &[u8]) -> bool {
    !a.is_empty() && (b.is_empty() || a < b)
}

/// Merges overlapping spans. The input must be sorted by start key, and the output is sorted too.
pub(crate) fn merge(spans: Vec<Span>) -> Vec<Span> {
    if spans.len() < 2 {
        return spans;
    }
    let mut merged: Vec<Span> = Vec::with_capacity(spans.len());
    for span in spans {
        match merged.last_mut() {
            Some(last) if last.end.is_empty() || span.start < last.end => {
                if *last != span {
                    last.point = false;
                }
                if end_less(&last.end, &span.end) {
                    last.end = span.end;
                }
            }
            _ => merged.push(span),
        }
    }
    merged
}

pub(crate) fn intersect(a: &[Span], b: &[Span]) -> Vec<Span> {
    let mut both = Vec::new();
    let (mut i, mut j) = (0, 0);
    while let (Some(x), Some(y)) = (a.get(i), b.get(j)) {
        let start = x.start.clone().max(y.start.clone());
        let x_ends_first = end_less(&x.end, &y.end);
        let end = if x_ends_first {
            x.end.clone()
        } else {
            y.end.clone()
        };
        if end.is_empty() || start < end {
            both.push(Span {
                start,
                end,
                point: x.point || y.point,
            });
        }
        if x_ends_first { i += 1 } else { j += 1 }
    }
    both
}
