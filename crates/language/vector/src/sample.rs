//! Draws a uniform sample from a stream of vectors of unknown length, within a memory limit.
//!
//! Each vector gets a random priority, and the sample consists of those below a threshold that only falls.

use std::collections::BTreeMap;

use crate::rotation::noise;
use crate::{Metric, Vector, model};

/// A table of `n` vectors gets `√n` lists, and a sample of this many vectors for each.
const VECTORS_PER_LIST: f64 = 64.0;
/// The memory that a sampled vector takes during training, besides its elements.
const OVERHEAD_BYTES: usize = 160;

struct SampledVector {
    priority: f64,
    dimension: usize,
    padded: Vec<f32>,
}

impl SampledVector {
    fn bytes(&self) -> usize {
        size_of_val(&self.padded[..]) + OVERHEAD_BYTES
    }
}

pub struct Sample {
    pub(crate) metric: Metric,
    vectors: Vec<SampledVector>,
    rows: u64,
    threshold: f64,
    bytes: usize,
    max_bytes: usize,
}

impl Sample {
    pub fn new(metric: Metric, max_bytes: usize) -> Sample {
        Sample {
            metric,
            vectors: Vec::new(),
            rows: 0,
            threshold: 1.0,
            bytes: 0,
            max_bytes,
        }
    }

    /// Returns the number of vectors that have been offered.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// Offers the stored value of a row, which is empty for NULL.
    pub fn offer(&mut self, stored: &[u8]) {
        if stored.is_empty() {
            return;
        }
        self.rows += 1;
        self.threshold = self.threshold.min(VECTORS_PER_LIST / (self.rows as f64).sqrt());
        let (priority, mut padded) = (noise(self.rows) as f64 / u64::MAX as f64, Vec::new());
        if priority < self.threshold
            && let Some(vector) = Vector::new(stored)
            && model::load(vector, self.metric, &mut padded)
        {
            let sampled = SampledVector {
                priority,
                dimension: vector.dimension(),
                padded,
            };
            self.bytes += sampled.bytes();
            self.vectors.push(sampled);
        }
        if self.bytes > self.max_bytes {
            while self.prune() > self.max_bytes / 8 * 7 {
                self.threshold *= 0.95;
            }
        }
    }

    /// Discards the vectors above the threshold, and returns the size of the others.
    fn prune(&mut self) -> usize {
        self.vectors.retain(|vector| vector.priority < self.threshold);
        self.bytes = self.vectors.iter().map(SampledVector::bytes).sum();
        self.bytes
    }

    /// Returns the most common dimension, and its padded vectors in random order.
    pub(crate) fn finish(mut self) -> Option<(usize, Vec<Vec<f32>>)> {
        self.prune();
        self.vectors
            .sort_unstable_by(|a, b| a.priority.total_cmp(&b.priority));
        let mut by_dimension: BTreeMap<usize, Vec<Vec<f32>>> = BTreeMap::new();
        for vector in self.vectors {
            by_dimension
                .entry(vector.dimension)
                .or_default()
                .push(vector.padded);
        }
        by_dimension.into_iter().max_by_key(|(_, vectors)| vectors.len())
    }
}
