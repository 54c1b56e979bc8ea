//! Defines the stored form of sequences, in TiDB's JSON format, and computes their values.

use serde::{Deserialize, Serialize};

use super::UnknownFields;

/// The definition of a sequence. Values start at `first`. Later cycles start at `min` for an ascending
/// sequence, and at `max` for a descending one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceInfo {
    #[serde(rename = "sequence_start")]
    pub start: i64,
    /// Whether nodes reserve values in batches.
    #[serde(rename = "sequence_cache")]
    pub cache: bool,
    #[serde(rename = "sequence_cycle")]
    pub cycle: bool,
    #[serde(rename = "sequence_min_value")]
    pub min: i64,
    #[serde(rename = "sequence_max_value")]
    pub max: i64,
    /// The step between values. It is never 0.
    #[serde(rename = "sequence_increment")]
    pub increment: i64,
    /// The number of values in one batch.
    #[serde(rename = "sequence_cache_value")]
    pub cache_size: i64,
    #[serde(rename = "sequence_comment", default)]
    pub comment: String,
    /// The id of the stored counter that tracks how many sequence values nodes have reserved (specific to
    /// Ilmenite). ALTER SEQUENCE creates a new counter, which invalidates the batches that nodes have cached.
    #[serde(rename = "ilmenite_counter", default)]
    pub counter: i64,
    /// The first value of the sequence since it was created or last altered (specific to Ilmenite).
    #[serde(rename = "ilmenite_first", default)]
    pub first: i64,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl SequenceInfo {
    /// Returns the number of values from `first` to the end of the sequence's range.
    fn count_from(&self, first: i64) -> u64 {
        let last = if self.increment > 0 { self.max } else { self.min };
        u64::try_from(self.steps(first, last) + 1).unwrap_or(0)
    }

    /// Returns the number of whole increments from `from` to `to`, rounded down. The result is negative if
    /// `from` is past `to`.
    fn steps(&self, from: i64, to: i64) -> i128 {
        let increment = i128::from(self.increment);
        ((i128::from(to) - i128::from(from)) * increment.signum()).div_euclid(increment.abs())
    }

    /// Returns the value at which every cycle after the first starts.
    fn again(&self) -> i64 {
        if self.increment > 0 { self.min } else { self.max }
    }

    /// Returns the total number of values that the sequence can produce.
    pub fn count(&self) -> u64 {
        match self.cycle {
            true => i64::MAX as u64,
            false => self.count_from(self.first),
        }
    }

    /// Finds the cycle that contains the value with ordinal `number`, counted from 1. Returns the cycle's
    /// first value and the number of values before the cycle.
    fn cycle_of(&self, number: u64) -> (i64, u64) {
        let first = self.count_from(self.first);
        if number <= first {
            return (self.first, 0);
        }
        let each = self.count_from(self.again()).max(1);
        (self.again(), first + (number - first - 1) / each * each)
    }

    /// Returns the value with ordinal `number`, counted from 1.
    pub fn value(&self, number: u64) -> i64 {
        let (first, before) = self.cycle_of(number);
        let steps = i128::from(number - before - 1);
        (i128::from(first) + steps * i128::from(self.increment)) as i64
    }

    /// Converts a sequence value to an ordinal (its position in the sequence). Returns the ordinal of the
    /// last value that is not past `value`, within the cycle that contains ordinal `last`. Returns `None` if
    /// that ordinal is lower than `last`.
    pub fn number_at(&self, value: i64, last: u64) -> Option<u64> {
        let (first, before) = self.cycle_of(last.max(1));
        let number = u64::try_from(i128::from(before) + self.steps(first, value) + 1).ok()?;
        (number >= last).then_some(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequence(start: i64, increment: i64, min: i64, max: i64) -> SequenceInfo {
        SequenceInfo {
            start,
            cache: true,
            cycle: true,
            min,
            max,
            increment,
            cache_size: 1000,
            comment: String::new(),
            counter: 1,
            first: start,
            unknown: UnknownFields::default(),
        }
    }

    #[test]
    fn a_cycling_sequence_wraps_around_to_the_opposite_bound() {
        let up = sequence(5, 3, 1, 10);
        let values: Vec<i64> = (1..=8).map(|n| up.value(n)).collect();
        assert_eq!(values, [5, 8, 1, 4, 7, 10, 1, 4]);
        let down = sequence(0, -2, -3, 4);
        let values: Vec<i64> = (1..=8).map(|n| down.value(n)).collect();
        assert_eq!(values, [0, -2, 4, 2, 0, -2, 4, 2]);
        let whole = sequence(i64::MIN + 1, 1, i64::MIN + 1, i64::MAX);
        assert_eq!(whole.value(u64::MAX), i64::MAX);
    }

    #[test]
    fn setval_finds_the_ordinal_within_the_current_cycle() {
        let up = sequence(5, 3, 1, 10);
        assert_eq!(up.number_at(8, 1), Some(2));
        // A value that the sequence skips maps to the preceding sequence value, so the next generated value
        // comes after it.
        assert_eq!(up.number_at(9, 1), Some(2));
        assert_eq!(up.number_at(5, 2), None);
        assert_eq!(up.number_at(7, 3), Some(5));
        assert_eq!(up.number_at(10, 7), Some(10));
    }
}
