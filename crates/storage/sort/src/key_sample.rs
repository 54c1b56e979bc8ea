//! A weighted sample of keys with a fixed maximum size, from which quantiles are taken.

use bytes::Bytes;

/// Returns `count` evenly spaced positions between 0 and 1. Consecutive seeds give well-spread offsets, so
/// the samples of many similar inputs fall between each other and together resolve much finer than each one.
pub fn sample_positions(count: usize, seed: u64) -> impl Iterator<Item = f64> {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let offset = (seed.wrapping_add(1).wrapping_mul(GOLDEN_RATIO) >> 11) as f64 / (1u64 << 53) as f64;
    (0..count).map(move |at| (at as f64 + offset) / count as f64)
}

#[derive(Debug)]
pub(crate) struct KeySample {
    points: Vec<(Bytes, f64)>,
    /// The number of keys that remain when the sample is thinned, which happens at twice this number.
    capacity: usize,
    thinnings: u64,
}

impl KeySample {
    pub(crate) fn new(capacity: usize) -> KeySample {
        KeySample {
            points: Vec::new(),
            capacity,
            thinnings: 0,
        }
    }

    pub(crate) fn add(&mut self, key: Bytes, weight: f64) {
        self.points.push((key, weight));
        if self.points.len() >= 2 * self.capacity {
            let weight = self.weight() / self.capacity as f64;
            self.thinnings += 1;
            let keys = self.quantiles(self.capacity, self.thinnings);
            self.points.clear();
            self.points.extend(keys.into_iter().map(|key| (key, weight)));
        }
    }

    fn weight(&self) -> f64 {
        self.points.iter().map(|(_, weight)| weight).sum()
    }

    /// Returns the keys with their weights, in key order.
    pub(crate) fn sorted(&mut self) -> &[(Bytes, f64)] {
        // The stable sort is faster here, because the points consist of sorted sequences.
        self.points.sort_by(|a, b| a.0.cmp(&b.0));
        &self.points
    }

    /// Returns at most `count` ascending keys, each of which stands for an equal part of the weight.
    pub(crate) fn quantiles(&mut self, count: usize, seed: u64) -> Vec<Bytes> {
        let total = self.weight();
        let points = self.sorted();
        let (mut at, mut before) = (0, 0.0);
        let key_at = |position: f64| {
            while at + 1 < points.len() && before + points[at].1 <= position * total {
                before += points[at].1;
                at += 1;
            }
            points[at].0.clone()
        };
        sample_positions(count.min(points.len()), seed)
            .map(key_at)
            .collect()
    }
}
