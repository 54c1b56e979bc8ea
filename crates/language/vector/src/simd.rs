//! The inner loops. Each is compiled for several instruction sets, of which one is chosen at run time.
//!
//! All slices of floats have a multiple of [`BLOCK`] elements.

use multiversion::multiversion;

/// The number of dimensions in one word of a code.
pub(crate) const BLOCK: usize = 64;
/// The number of partial sums. It is the same for all instruction sets, so that they round alike.
const LANES: usize = 32;

macro_rules! vectorized {
    ($($function:item)*) => {
        $(#[multiversion(targets("x86_64+avx2+popcnt"))] $function)*
    };
}

#[inline(always)]
fn sum(a: &[f32], b: &[f32], term: impl Fn(f32, f32) -> f32) -> f32 {
    let mut lanes = [0.0; LANES];
    for (a, b) in a.as_chunks::<LANES>().0.iter().zip(b.as_chunks::<LANES>().0) {
        for at in 0..LANES {
            lanes[at] += term(a[at], b[at]);
        }
    }
    // Without this barrier, the compiler fits the loop to the final additions and uses narrower instructions.
    let lanes = std::hint::black_box(lanes);
    let eight: [f32; 8] =
        std::array::from_fn(|at| (lanes[at] + lanes[at + 8]) + (lanes[at + 16] + lanes[at + 24]));
    eight.iter().sum()
}

vectorized! {
    pub(crate) fn dot(a: &[f32], b: &[f32]) -> f32 {
        sum(a, b, |a, b| a * b)
    }

    pub(crate) fn squared_distance(a: &[f32], b: &[f32]) -> f32 {
        sum(a, b, |a, b| (a - b) * (a - b))
    }

    pub(crate) fn manhattan_distance(a: &[f32], b: &[f32]) -> f32 {
        sum(a, b, |a, b| (a - b).abs())
    }

    /// Rotates each pair of elements from the two halves of `from` by 45 degrees, and interleaves the results.
    /// Each of the `factors` is plus or minus the square root of one half.
    pub(crate) fn butterfly(from: &[f32], factors: &[f32], to: &mut [f32]) {
        let (low, high) = from.split_at(from.len() / 2);
        for (((pair, low), high), factor) in to.as_chunks_mut().0.iter_mut().zip(low).zip(high).zip(factors) {
            let (low, high) = (low * std::f32::consts::FRAC_1_SQRT_2, high * factor);
            *pair = [low + high, low - high];
        }
    }

    /// Appends one bit for each dimension, which is set if `a` exceeds `b`.
    pub(crate) fn append_signs(a: &[f32], b: &[f32], out: &mut Vec<u8>) {
        for (a, b) in a.as_chunks::<32>().0.iter().zip(b.as_chunks::<32>().0) {
            let bits = (0..32).fold(0, |bits, at| bits | u32::from(a[at] > b[at]) << at);
            out.extend_from_slice(&bits.to_le_bytes());
        }
    }

    /// Rounds each value to `step * (level - 7.5)` for a level of four bits, and returns the step. `planes`
    /// receives four words for each block, one for each bit of the levels.
    pub(crate) fn quantize(values: &[f32], planes: &mut Vec<[u64; 4]>) -> f32 {
        /// Adding this number rounds a float to an integer in its lowest bits.
        const ROUNDER: f32 = (1 << 23) as f32;
        let largest = values.iter().fold(0, |largest, value| value.abs().to_bits().max(largest));
        let step = (f32::from_bits(largest) / 7.9).max(f32::MIN_POSITIVE);
        planes.clear();
        for block in values.as_chunks::<BLOCK>().0 {
            let mut words = [0; 4];
            for (half, values) in block.as_chunks::<32>().0.iter().enumerate() {
                let mut levels = [0; 32];
                for (level, value) in levels.iter_mut().zip(values) {
                    *level = (value / step + 23.5 + ROUNDER).to_bits();
                }
                for (bit, word) in words.iter_mut().enumerate() {
                    let bits = (0..32).fold(0, |bits, at| bits | (levels[at] >> bit & 1) << at);
                    *word |= u64::from(bits) << (32 * half);
                }
            }
            planes.push(words);
        }
        step
    }

    /// Returns the dot product of a code's signs and quantized values, in steps.
    pub(crate) fn signed_sum(signs: &[u8], planes: &[[u64; 4]]) -> f32 {
        let mut differing = 0;
        for (signs, words) in signs.as_chunks().0.iter().zip(planes) {
            for (bit, word) in words.iter().enumerate() {
                differing += (u64::from_le_bytes(*signs) ^ word).count_ones() << bit;
            }
        }
        7.5 * (planes.len() * BLOCK) as f32 - differing as f32
    }
}
