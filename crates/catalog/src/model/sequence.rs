//! What a sequence is: TiDB's JSON.

use serde::{Deserialize, Serialize};

use super::UnknownFields;

/// How its values follow one another. They begin at `first`; a cycle after that begins at the far end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceInfo {
    #[serde(rename = "sequence_start")]
    pub start: i64,
    /// Nodes take several values at once.
    #[serde(rename = "sequence_cache")]
    pub cache: bool,
    #[serde(rename = "sequence_cycle")]
    pub cycle: bool,
    #[serde(rename = "sequence_min_value")]
    pub min: i64,
    #[serde(rename = "sequence_max_value")]
    pub max: i64,
    /// Not 0.
    #[serde(rename = "sequence_increment")]
    pub increment: i64,
    /// How many.
    #[serde(rename = "sequence_cache_value")]
    pub cache_size: i64,
    #[serde(rename = "sequence_comment", default)]
    pub comment: String,
    /// Ours: what counts the values given out. ALTER SEQUENCE begins another, so that what nodes hold of the one before is void.
    #[serde(rename = "ilmenite_counter", default)]
    pub counter: i64,
    /// Ours: what it gives when that begins.
    #[serde(rename = "ilmenite_first", default)]
    pub first: i64,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl SequenceInfo {
    /// How many values there are from `first` on before the end.
    fn count_from(&self, first: i64) -> u64 {
        let last = if self.increment > 0 { self.max } else { self.min };
        u64::try_from(self.steps(first, last) + 1).unwrap_or(0)
    }

    /// Whole increments from `from` to `to`, rounded down: negative as soon as `from` lies past `to`.
    fn steps(&self, from: i64, to: i64) -> i128 {
        let increment = i128::from(self.increment);
        ((i128::from(to) - i128::from(from)) * increment.signum()).div_euclid(increment.abs())
    }

    /// Where cycles after the first begin.
    fn again(&self) -> i64 {
        if self.increment > 0 { self.min } else { self.max }
    }

    /// How many values it ever gives.
    pub fn count(&self) -> u64 {
        match self.cycle {
            true => i64::MAX as u64,
            false => self.count_from(self.first),
        }
    }

    /// The first value, and the number before it, of the cycle that the `number`th value, from 1, is in.
    fn cycle_of(&self, number: u64) -> (i64, u64) {
        let first = self.count_from(self.first);
        if number <= first {
            return (self.first, 0);
        }
        let each = self.count_from(self.again()).max(1);
        (self.again(), first + (number - first - 1) / each * each)
    }

    /// The `number`th value, from 1.
    pub fn value(&self, number: u64) -> i64 {
        let (first, before) = self.cycle_of(number);
        let steps = i128::from(number - before - 1);
        (i128::from(first) + steps * i128::from(self.increment)) as i64
    }

    /// How many values there are up to and including `value`, where `last` was the number of the last one; `None`: it is behind that.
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
    fn values_go_on_from_the_far_end() {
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
    fn a_value_that_is_set_is_found_in_its_cycle() {
        let up = sequence(5, 3, 1, 10);
        assert_eq!(up.number_at(8, 1), Some(2));
        // Between two: the next is behind it.
        assert_eq!(up.number_at(9, 1), Some(2));
        assert_eq!(up.number_at(5, 2), None);
        assert_eq!(up.number_at(7, 3), Some(5));
        assert_eq!(up.number_at(10, 7), Some(10));
    }
}
