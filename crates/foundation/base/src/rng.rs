//! Provides randomness for retry jitter, unique ids and secrets.

#![expect(clippy::disallowed_methods, reason = "this module wraps the system RNG")]

use rand::{Rng, RngExt};

use crate::simulated;

/// Returns a random number from 0 (inclusive) to 1 (exclusive).
pub fn fraction() -> f64 {
    simulated::with(|s| s.rng.random(), || rand::rng().random())
}

/// Returns random bytes for unique ids and secrets. The bytes are unpredictable except in simulations.
pub fn bytes<const N: usize>() -> [u8; N] {
    fn generate<const N: usize>(mut rng: impl Rng) -> [u8; N] {
        let mut bytes = [0; N];
        rng.fill_bytes(&mut bytes);
        bytes
    }
    simulated::with(|s| generate(&mut s.rng), || generate(rand::rng()))
}

/// Returns a random unique id of 32 hexadecimal digits.
pub fn hex_id() -> String {
    bytes::<16>().iter().map(|byte| format!("{byte:02x}")).collect()
}
