//! A fixed pseudo-random rotation. It spreads a vector evenly over all dimensions, which makes the signs of its
//! elements a good code for any distribution of the data.

use std::f32::consts::FRAC_1_SQRT_2;

use xxhash_rust::xxh3::xxh3_64;

use crate::simd;

/// The number of stages that follow those after which every element depends on all others.
const EXTRA_STAGES: usize = 5;

/// Returns a pseudo-random number that depends only on `position`.
pub(crate) fn noise(position: u64) -> u64 {
    xxh3_64(&position.to_le_bytes())
}

/// A Walsh-Hadamard transform with random signs in each stage.
pub(crate) struct Rotation {
    factors: Vec<f32>,
}

impl Rotation {
    pub(crate) fn new(width: usize) -> Rotation {
        let count = (width.ilog2() as usize + EXTRA_STAGES) * width / 2;
        let factor = |at| {
            if noise(at) & 1 == 0 {
                FRAC_1_SQRT_2
            } else {
                -FRAC_1_SQRT_2
            }
        };
        Rotation {
            factors: (0..count as u64).map(factor).collect(),
        }
    }

    pub(crate) fn apply(&self, point: &mut Vec<f32>, scratch: &mut Vec<f32>) {
        scratch.resize(point.len(), 0.0);
        for factors in self.factors.chunks_exact(point.len() / 2) {
            simd::butterfly(point, factors, scratch);
            std::mem::swap(point, scratch);
        }
    }
}
