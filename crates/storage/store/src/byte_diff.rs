//! Computes and applies the difference between two byte strings.
//!
//! A difference is a sequence of steps. Each step has three 32-bit big-endian numbers: the length of a
//! literal, and the offset and length of a part of the base. The literal follows them. Applying the step
//! appends the literal and then that part.

use ahash::AHashMap;

use crate::key_order::common_prefix_len;

/// The base is indexed by `ANCHOR_BYTES` bytes at evenly spaced offsets.
const ANCHOR_BYTES: usize = 16;
const MIN_ANCHOR_SPACING: usize = 64;
const MAX_ANCHORS: usize = 512;

/// Appends the steps that turn `base` into `value`. Returns `false` if `out` would exceed `max_bytes`.
pub fn diff(base: &[u8], value: &[u8], max_bytes: usize, out: &mut Vec<u8>) -> bool {
    let spacing = MIN_ANCHOR_SPACING.max(base.len() / MAX_ANCHORS);
    // The first of equal anchors is inserted last, because it gives the longest match in repetitive data.
    let offsets = (0..base.len()).step_by(spacing).rev();
    let anchors: AHashMap<&[u8; ANCHOR_BYTES], usize> = offsets
        .filter_map(|offset| Some((base[offset..].first_chunk()?, offset)))
        .collect();
    let (mut encoded, mut at) = (0, 0);
    while let Some(window) = value[at..].first_chunk::<ANCHOR_BYTES>() {
        if out.len() + (at - encoded) > max_bytes {
            return false;
        }
        let Some(&offset) = anchors.get(window) else {
            at += 1;
            continue;
        };
        let earlier = value[encoded..at].iter().rev().zip(base[..offset].iter().rev());
        let before = earlier.take_while(|(a, b)| a == b).count();
        let after = common_prefix_len(&value[at..], &base[offset..]);
        push_step(out, &value[encoded..at - before], offset - before, before + after);
        at += after;
        encoded = at;
    }
    if encoded < value.len() {
        push_step(out, &value[encoded..], 0, 0);
    }
    out.len() <= max_bytes
}

fn push_step(out: &mut Vec<u8>, literal: &[u8], offset: usize, length: usize) {
    for number in [literal.len(), offset, length] {
        out.extend_from_slice(&(number as u32).to_be_bytes());
    }
    out.extend_from_slice(literal);
}

/// Replaces `out` with the value that `steps` describe. Returns `None` if they do not fit the base.
pub fn apply(base: &[u8], mut steps: &[u8], out: &mut Vec<u8>) -> Option<()> {
    out.clear();
    out.reserve(base.len() + steps.len());
    while !steps.is_empty() {
        let mut number = || Some(u32::from_be_bytes(steps.split_off(..4)?.try_into().ok()?) as usize);
        let (literal, offset, length) = (number()?, number()?, number()?);
        out.extend_from_slice(steps.split_off(..literal)?);
        out.extend_from_slice(base.get(offset..)?.get(..length)?);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn edited_values_round_trip_in_a_small_delta() {
        let mut rng = rand::rngs::StdRng::seed_from_u64(7);
        for letters in [1, 4, 255].repeat(100) {
            let base: Vec<u8> = (0..rng.random_range(0..9000))
                .map(|_| rng.random_range(0..letters))
                .collect();
            let mut value = base.clone();
            for _ in 0..rng.random_range(0..4) {
                let start = rng.random_range(0..=value.len());
                let end = value.len().min(start + rng.random_range(0..20));
                value.splice(start..end, vec![rng.random(); rng.random_range(0..20)]);
            }
            let (mut steps, mut back) = (Vec::new(), Vec::new());
            assert!(diff(&base, &value, 450, &mut steps));
            apply(&base, &steps, &mut back).unwrap();
            assert_eq!(back, value);
        }
        assert!(!diff(&[1; 5000], &[2; 5000], 450, &mut Vec::new()));
    }

    #[test]
    fn stored_steps_keep_their_meaning_and_are_validated() {
        let (steps, mut value) = (b"\0\0\0\x02\0\0\0\x01\0\0\0\x03ch", Vec::new());
        apply(b"based", steps, &mut value).unwrap();
        assert_eq!(value, b"chase");
        assert_eq!(apply(b"bas", steps, &mut value), None);
        assert!((1..steps.len()).all(|end| apply(b"based", &steps[..end], &mut value).is_none()));
    }
}
