//! Ranges of one column's encoded values, in order and disjoint.

/// Encoded bytes of the column from `start` to before `end`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Span {
    pub start: Vec<u8>,
    pub end: Vec<u8>,
    pub point: bool,
}

impl Span {
    /// The same values where the key has their bytes inverted.
    pub(crate) fn inverted(self) -> Span {
        let inverted = |bytes: &[u8]| bytes.iter().map(|byte| !byte).collect::<Vec<u8>>();
        let start = inverted(&self.start);
        Span {
            end: after(&start),
            // Of a point it is the value's key, to which those of the columns after it are added.
            start: if self.point {
                start
            } else {
                after(&inverted(&self.end))
            },
            point: self.point,
        }
    }
}

/// The least bytes after all that begin with these; empty when there are none.
pub(crate) fn after(bytes: &[u8]) -> Vec<u8> {
    ilmenite_codec::prefix_next(bytes)
}

fn end_less(a: &[u8], b: &[u8]) -> bool {
    !a.is_empty() && (b.is_empty() || a < b)
}

/// Joins what overlaps; sorted by start before and after.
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
