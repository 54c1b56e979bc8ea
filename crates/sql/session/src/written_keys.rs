//! Where this node's transactions write: a sample of their rows' keys, minute by minute, in memory and bounded.

use std::collections::VecDeque;

use ilmenite_base::rng;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// So many are kept.
pub(crate) const MINUTES: u64 = 30;
/// Of a minute, at most.
const KEYS_MAX: usize = 256;
/// Enough to tell in which range it lies.
const KEY_BYTES_MAX: usize = 48;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Minute {
    /// Since 1970.
    pub number: u64,
    /// Each key stands for so many rows that were written.
    pub rows_each: u64,
    pub keys: Vec<Vec<u8>>,
}

#[derive(Default)]
pub(crate) struct WrittenKeys(Mutex<State>);

#[derive(Default)]
struct State {
    minutes: VecDeque<Minute>,
    /// Before the next one is taken.
    to_pass: u64,
}

impl WrittenKeys {
    /// A row is written under this key.
    pub(crate) fn note(&self, now_ms: u64, key: &[u8]) {
        let (number, state) = (now_ms / 60_000, &mut *self.0.lock());
        if state.minutes.back().is_none_or(|last| last.number < number) {
            state.minutes.retain(|minute| minute.number + MINUTES > number);
            state.minutes.push_back(Minute {
                number,
                rows_each: 1,
                keys: Vec::new(),
            });
            state.to_pass = 0;
        }
        let Some(minute) = state.minutes.back_mut() else {
            return;
        };
        if state.to_pass > 0 {
            state.to_pass -= 1;
            return;
        }
        minute.keys.push(key[..key.len().min(KEY_BYTES_MAX)].to_vec());
        if minute.keys.len() == KEYS_MAX {
            // Of each two one, by lot: applications write to their tables in turn.
            let one = |two: &mut [Vec<u8>]| std::mem::take(&mut two[usize::from(rng::fraction() < 0.5)]);
            minute.keys = minute.keys.chunks_exact_mut(2).map(one).collect();
            minute.rows_each *= 2;
        }
        state.to_pass = (rng::fraction() * (2 * minute.rows_each - 1) as f64) as u64;
    }

    pub(crate) fn minutes(&self) -> Vec<Minute> {
        self.0.lock().minutes.iter().cloned().collect()
    }
}

#[cfg(test)]
#[test]
fn shares_are_kept_of_keys_that_come_in_turn() {
    let written = WrittenKeys::default();
    for minute in 0..2 * MINUTES {
        for _ in 0..4_000 {
            [b"a", b"b", b"b", b"b"]
                .iter()
                .for_each(|key| written.note(minute * 60_000, *key));
        }
    }
    let minutes = written.minutes();
    assert_eq!(minutes.len() as u64, MINUTES);
    assert!(minutes.iter().all(|minute| minute.keys.len() < KEYS_MAX));
    for (key, rows) in [(b"a", 4_000 * MINUTES), (b"b", 12_000 * MINUTES)] {
        let of =
            |minute: &Minute| minute.keys.iter().filter(|one| *one == key).count() as u64 * minute.rows_each;
        let sampled: u64 = minutes.iter().map(of).sum();
        assert!(sampled.abs_diff(rows) * 6 < rows, "{sampled} for {rows}");
    }
}
