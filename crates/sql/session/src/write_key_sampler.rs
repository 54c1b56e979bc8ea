//! Samples the row keys that this node's transactions write, for detecting hot key ranges. Samples are
//! grouped by minute and held in bounded memory.

use std::collections::VecDeque;

use ilmenite_base::rng;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The number of minutes of samples to retain.
pub const MINUTES: u64 = 30;
/// The maximum number of sampled keys for one minute.
const KEYS_MAX: usize = 256;
/// Sampled keys are truncated to this length, which is enough to identify their key range.
const KEY_BYTES_MAX: usize = 48;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KeySampleMinute {
    /// The number of minutes since the Unix epoch.
    pub number: u64,
    /// The number of written rows that each sampled key represents.
    pub rows_each: u64,
    pub keys: Vec<Vec<u8>>,
}

#[derive(Default)]
pub struct WrittenKeySampler(Mutex<State>);

#[derive(Default)]
pub struct State {
    minutes: VecDeque<KeySampleMinute>,
    /// The number of keys to skip before the next sample.
    to_pass: u64,
}

impl WrittenKeySampler {
    /// Samples the keys of written rows.
    pub(crate) fn note<'k>(&self, now_ms: u64, keys: impl IntoIterator<Item = &'k [u8]>) {
        let mut keys = keys.into_iter().peekable();
        // Sample the keys in batches, because every write transaction needs this mutex. Most transactions
        // then lock it only once, and a large transaction never holds it for long.
        while keys.peek().is_some() {
            let mut state = self.0.lock();
            keys.by_ref()
                .take(KEYS_MAX)
                .for_each(|key| state.note(now_ms, key));
        }
    }

    pub fn minutes(&self) -> Vec<KeySampleMinute> {
        self.0.lock().minutes.iter().cloned().collect()
    }
}

impl State {
    fn note(&mut self, now_ms: u64, key: &[u8]) {
        let number = now_ms / 60_000;
        if self.minutes.back().is_none_or(|last| last.number < number) {
            self.minutes.retain(|minute| minute.number + MINUTES > number);
            self.minutes.push_back(KeySampleMinute {
                number,
                rows_each: 1,
                keys: Vec::new(),
            });
            self.to_pass = 0;
        }
        let Some(minute) = self.minutes.back_mut() else {
            return;
        };
        if self.to_pass > 0 {
            self.to_pass -= 1;
            return;
        }
        minute.keys.push(key[..key.len().min(KEY_BYTES_MAX)].to_vec());
        if minute.keys.len() == KEYS_MAX {
            // Halve the sample by keeping a random key from each pair. A fixed choice would be biased,
            // because applications write to their tables in a repeating order.
            let one = |two: &mut [Vec<u8>; 2]| std::mem::take(&mut two[usize::from(rng::fraction() < 0.5)]);
            minute.keys = minute.keys.as_chunks_mut().0.iter_mut().map(one).collect();
            minute.rows_each *= 2;
        }
        self.to_pass = (rng::fraction() * (2 * minute.rows_each - 1) as f64) as u64;
    }
}

#[cfg(test)]
#[test]
fn sampling_preserves_the_proportions_of_interleaved_keys() {
    let written = WrittenKeySampler::default();
    for minute in 0..2 * MINUTES {
        for _ in 0..4_000 {
            written.note(minute * 60_000, [b"a", b"b", b"b", b"b"].map(|key| &key[..]));
        }
    }
    let minutes = written.minutes();
    assert_eq!(minutes.len() as u64, MINUTES);
    assert!(minutes.iter().all(|minute| minute.keys.len() < KEYS_MAX));
    for (key, rows) in [(b"a", 4_000 * MINUTES), (b"b", 12_000 * MINUTES)] {
        let of = |minute: &KeySampleMinute| {
            minute.keys.iter().filter(|one| *one == key).count() as u64 * minute.rows_each
        };
        let sampled: u64 = minutes.iter().map(of).sum();
        assert!(sampled.abs_diff(rows) * 6 < rows, "{sampled} for {rows}");
    }
}
