//! Folds the summaries of any number of run sets in bounded memory, and splits their keys into ranges. The
//! result depends only on the summaries and their order, so every node computes the same plan.

use std::ops::Range;

use bytes::Bytes;
use ilmenite_store::{KeyRange, key_successor};
use serde::{Deserialize, Serialize};

use crate::key_sample::KeySample;
use crate::run::hex_bytes;
use crate::run_set::RunSummary;
use crate::schedule::RunLayout;

/// The maximum number of ranges into which one survey splits its keys. For more, survey each range again.
pub const MAX_RANGES: usize = 512;
/// The number of keys that a survey retains: enough for `MAX_RANGES` ranges of similar size.
const SURVEY_KEYS: usize = 16 * MAX_RANGES;
/// The approximate limit on the total size of the boundaries of the ranges, which a planner stores.
const BOUNDARY_BYTES: usize = 128 << 10;
/// The number of spans that a survey retains. With more inputs, consecutive inputs share a span.
const SPANS: usize = 512;

/// A key range to merge or ingest, with its estimated size.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedRange {
    #[serde(with = "hex_bytes")]
    pub start: Bytes,
    /// The exclusive end key.
    #[serde(with = "hex_bytes")]
    pub end: Bytes,
    /// The estimated size of the keys and values.
    pub bytes: u64,
    /// The estimated number of entries.
    pub entries: u64,
}

impl PlannedRange {
    pub fn range(&self) -> KeyRange {
        KeyRange {
            start: self.start.clone(),
            end: self.end.clone(),
        }
    }
}

/// The key span of one or several consecutive inputs.
#[derive(Debug, Clone)]
struct InputSpan {
    inputs: Range<u32>,
    min_key: Bytes,
    max_key: Bytes,
    overlap: u64,
}

impl InputSpan {
    /// Returns the span that covers all of `spans`, which must be in the order of their inputs.
    fn covering(spans: &[&InputSpan]) -> Option<InputSpan> {
        // At equal keys a start sorts before an end, because both bounds are inclusive.
        let starts = spans.iter().map(|span| (&span.min_key, false, span.overlap));
        let ends = spans.iter().map(|span| (&span.max_key, true, span.overlap));
        let mut bounds: Vec<(&Bytes, bool, u64)> = starts.chain(ends).collect();
        bounds.sort_unstable();
        let (mut open, mut overlap) = (0, 0);
        for (_, is_end, runs) in &bounds {
            open = if *is_end { open - runs } else { open + runs };
            overlap = overlap.max(open);
        }
        Some(InputSpan {
            inputs: spans.first()?.inputs.start..spans.last()?.inputs.end,
            min_key: bounds.first()?.0.clone(),
            max_key: bounds.last()?.0.clone(),
            overlap,
        })
    }
}

/// The inputs that may have keys in a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeInputs {
    /// The numbers from the first such input to the last. Inputs between them may have no such keys.
    pub inputs: Range<u32>,
    /// An upper bound on the number of their runs that cover any one key.
    pub overlap: u64,
}

/// The size and key distribution of the runs of many inputs, within one key range. An input is a run set
/// with a number.
#[derive(Debug)]
pub struct RunSurvey {
    range: KeyRange,
    /// The totals of the inputs, including their keys outside `range`. The overlap is not maintained.
    totals: RunLayout,
    entries: u64,
    sample: Option<KeySample>,
    spans: Vec<InputSpan>,
    /// The number of spans at the end of `spans` that describe one input each, and the number of such spans
    /// that are combined into one.
    single_spans: usize,
    inputs_per_span: usize,
}

impl RunSurvey {
    /// Creates a survey of at most `inputs` inputs.
    pub fn new(range: KeyRange, inputs: usize) -> RunSurvey {
        RunSurvey {
            range,
            sample: Some(KeySample::new(SURVEY_KEYS)),
            ..RunSurvey::without_sample(inputs)
        }
    }

    /// Creates a survey of all keys that is faster because it takes no sample. It cannot split its keys.
    pub fn without_sample(inputs: usize) -> RunSurvey {
        RunSurvey {
            range: KeyRange::default(),
            totals: RunLayout::default(),
            entries: 0,
            sample: None,
            spans: Vec::new(),
            single_spans: 0,
            inputs_per_span: inputs.div_ceil(SPANS).max(1),
        }
    }

    /// Adds an input. The numbers must ascend.
    pub fn add(&mut self, number: u32, summary: &RunSummary) {
        if !summary.intersects(&self.range.start, &self.range.end) {
            return;
        }
        self.totals.bytes += summary.bytes;
        self.totals.runs += summary.runs;
        self.totals.shape = self.totals.shape.covering(summary.shape);
        self.entries += summary.entries;
        if let Some(sample) = &mut self.sample {
            for (key, weight) in summary.weighted_keys() {
                if self.range.contains(key) {
                    sample.add(key.clone(), weight);
                }
            }
        }
        self.spans.push(InputSpan {
            inputs: number..number + 1,
            min_key: summary.min_key.clone(),
            max_key: summary.max_key.clone(),
            overlap: summary.overlap,
        });
        self.single_spans += 1;
        if self.single_spans == self.inputs_per_span {
            let singles = self.spans.split_off(self.spans.len() - self.single_spans);
            let singles: Vec<&InputSpan> = singles.iter().collect();
            self.spans.extend(InputSpan::covering(&singles));
            self.single_spans = 0;
        }
    }

    fn span_in(&self, range: &KeyRange) -> Option<InputSpan> {
        let intersects = |span: &&InputSpan| {
            span.max_key >= range.start && (range.end.is_empty() || span.min_key < range.end)
        };
        InputSpan::covering(&self.spans.iter().filter(intersects).collect::<Vec<_>>())
    }

    /// Returns the inputs that may have keys in `range`, or `None` if there are none.
    pub fn inputs_in(&self, range: &KeyRange) -> Option<RangeInputs> {
        self.span_in(range).map(|span| RangeInputs {
            inputs: span.inputs,
            overlap: span.overlap,
        })
    }

    /// Returns the totals of all inputs that intersect the survey's range.
    pub fn layout(&self) -> RunLayout {
        RunLayout {
            overlap: self.span_in(&self.range).map_or(0, |span| span.overlap),
            ..self.totals
        }
    }

    /// Returns the range from the first key to just after the last, or `None` if there are no keys.
    pub fn occupied_range(&self) -> Option<KeyRange> {
        let span = self.span_in(&self.range)?;
        let end = key_successor(&span.max_key);
        Some(KeyRange {
            start: span.min_key.max(self.range.start.clone()),
            end: match self.range.end.is_empty() {
                true => end,
                false => end.min(self.range.end.clone()),
            },
        })
    }

    /// Splits `occupied_range` into contiguous ranges of similar size, of at most about `target_bytes` unless
    /// that would need more than `MAX_RANGES`. A range ends at one of the ascending `region_boundaries` if
    /// that changes its size by at most a quarter.
    pub fn split(&mut self, target_bytes: u64, region_boundaries: &[Bytes]) -> Vec<PlannedRange> {
        let Some(whole) = self.occupied_range() else {
            return Vec::new();
        };
        let entries_per_byte = self.entries as f64 / self.totals.bytes.max(1) as f64;
        let points = self.sample.as_mut().map_or(&[][..], KeySample::sorted);
        // `before[n]` is the weight of the first `n` points.
        let mut before = vec![0.0];
        for (at, (_, weight)) in points.iter().enumerate() {
            before.push(before[at] + weight);
        }
        let total = before[points.len()];
        let bytes_before = |key: &Bytes| before[points.partition_point(|(point, _)| point < key)];
        let key_bytes = points.iter().map(|(key, _)| key.len()).sum::<usize>() / points.len().max(1);
        let max_ranges = (BOUNDARY_BYTES / key_bytes.max(1)).clamp(2, MAX_RANGES);
        let count = (total.round() as u64).div_ceil(target_bytes.max(1));
        let count = count.clamp(1, max_ranges as u64);
        let step = total / count as f64;

        let mut starts = vec![(whole.start.clone(), 0.0)];
        for number in 1..count {
            let ideal = step * number as f64;
            let above = region_boundaries.partition_point(|key| bytes_before(key) < ideal);
            let neighbours = region_boundaries.iter().skip(above.saturating_sub(1)).take(2);
            let mut near = neighbours.filter(|key| (bytes_before(key) - ideal).abs() <= step / 4.0);
            let point = points.get(before.partition_point(|bytes| *bytes < ideal - 0.5));
            if let Some(key) = near.next().or(point.map(|(key, _)| key))
                && whole.contains(key)
                && starts.last().is_some_and(|(start, _)| start < key)
            {
                starts.push((key.clone(), bytes_before(key)));
            }
        }
        starts.push((whole.end, total));
        // Rounding the running totals makes the estimates add up to the total.
        let between = |from: f64, to: f64| (to.round() - from.round()) as u64;
        let range = |pair: &[(Bytes, f64)]| PlannedRange {
            start: pair[0].0.clone(),
            end: pair[1].0.clone(),
            bytes: between(pair[0].1, pair[1].1),
            entries: between(pair[0].1 * entries_per_byte, pair[1].1 * entries_per_byte),
        };
        starts.windows(2).map(range).collect()
    }
}
