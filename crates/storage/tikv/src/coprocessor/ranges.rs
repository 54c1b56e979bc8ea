//! Tracks the unread key ranges of a coprocessor request, in either direction.

use std::collections::VecDeque;

use bytes::Bytes;
use ilmenite_proto::coprocessor;
use ilmenite_store::{Error, KeyRange, Result, key_successor};

use crate::key;

/// The maximum number of ranges in one request.
const MAX_RANGES: usize = 2048;

/// Non-empty, disjoint and bounded ranges, in scan order.
#[derive(Debug)]
pub(super) struct ScanRanges {
    ranges: VecDeque<KeyRange>,
    pub reverse: bool,
}

impl ScanRanges {
    pub(super) fn new(mut ranges: Vec<KeyRange>, reverse: bool) -> Result<ScanRanges> {
        ranges.retain(|range| !range.is_empty());
        let is_unbounded = ranges.iter().any(|range| range.end.is_empty());
        if is_unbounded || ranges.windows(2).any(|pair| pair[0].end > pair[1].start) {
            return Err(Error::Bug(
                "the ranges of a coprocessor request must be ascending, disjoint and bounded".into(),
            ));
        }
        if reverse {
            ranges.reverse();
        }
        let ranges = ranges.into();
        Ok(ScanRanges { ranges, reverse })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    pub(super) fn first(&self) -> Option<&KeyRange> {
        self.ranges.front()
    }

    /// Returns the leading ranges, cut to the bounds of the region in which the scan continues.
    pub(super) fn within(&self, start: &Bytes, end: &Bytes) -> Vec<KeyRange> {
        let cut = |range: &KeyRange| {
            KeyRange::new(
                range.start.clone().max(start.clone()),
                key::least_end(&range.end, end),
            )
        };
        let parts = self.ranges.iter().map(cut).take_while(|part| !part.is_empty());
        parts.take(MAX_RANGES).collect()
    }

    /// Removes and returns the keys up to the end of `parts`, which `within` returned.
    pub(super) fn take_through(&mut self, parts: &[KeyRange]) -> ScanRanges {
        let last = parts.last();
        let bound = last.map(|last| if self.reverse { &last.start } else { &last.end });
        ScanRanges {
            ranges: bound
                .map(|bound| self.take_until(bound))
                .unwrap_or_default()
                .into(),
            reverse: self.reverse,
        }
    }

    /// Removes and returns the keys below `bound` or, in a reverse scan, the keys from `bound` upwards.
    pub(super) fn take_until(&mut self, bound: &Bytes) -> Vec<KeyRange> {
        let mut taken = Vec::new();
        while let Some(range) = self.ranges.front_mut() {
            if range.start < *bound && *bound < range.end {
                taken.push(match self.reverse {
                    true => KeyRange::new(bound.clone(), std::mem::replace(&mut range.end, bound.clone())),
                    false => KeyRange::new(std::mem::replace(&mut range.start, bound.clone()), bound.clone()),
                });
                break;
            }
            if (range.end <= *bound) == self.reverse {
                break;
            }
            taken.extend(self.ranges.pop_front());
        }
        taken
    }

    pub(super) fn into_vec(self) -> Vec<KeyRange> {
        self.ranges.into()
    }

    /// Converts `parts` to the ranges of a request, which are always ascending.
    pub(super) fn for_request(&self, parts: &[KeyRange]) -> Vec<coprocessor::KeyRange> {
        let mut ascending = parts.to_vec();
        if self.reverse {
            ascending.reverse();
        }
        let mut ranges = Vec::with_capacity(parts.len());
        for mut part in ascending {
            // TiKV would read only the start key of such a range. Neither half has that shape.
            if part.ends_at_successor() {
                let second = key_successor(&part.start);
                let start = std::mem::replace(&mut part.start, second.clone());
                ranges.push(coprocessor::KeyRange { start, end: second });
            }
            let (start, end) = (part.start, part.end);
            ranges.push(coprocessor::KeyRange { start, end });
        }
        ranges
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(bounds: &[(&'static str, &'static str)]) -> Vec<KeyRange> {
        bounds
            .iter()
            .map(|(start, end)| KeyRange::new(*start, *end))
            .collect()
    }

    #[test]
    fn taken_and_remaining_keys_never_overlap() {
        let all = ranges(&[("b", "d"), ("f", "h")]);
        for reverse in [false, true] {
            for bound in ["a", "b", "c", "d", "e", "f", "g", "h", "i"] {
                let mut rest = ScanRanges::new(all.clone(), reverse).unwrap();
                let taken = rest.take_until(&Bytes::from(bound));
                let rest = rest.into_vec();
                assert!(taken.iter().chain(&rest).all(|range| !range.is_empty()));
                for key in ["a", "b", "c", "d", "e", "f", "g", "h"] {
                    let has = |ranges: &[KeyRange]| ranges.iter().any(|range| range.contains(key.as_bytes()));
                    let is_passed = (key < bound) != reverse;
                    assert_eq!(has(&taken), has(&all) && is_passed, "{reverse} {bound} {key}");
                    assert_eq!(has(&rest), has(&all) && !is_passed, "{reverse} {bound} {key}");
                }
            }
        }
    }

    #[test]
    fn overlapping_or_unbounded_ranges_are_rejected() {
        assert!(ScanRanges::new(ranges(&[("a", "c"), ("b", "d")]), false).is_err());
        assert!(ScanRanges::new(ranges(&[("a", "")]), false).is_err());
    }
}
