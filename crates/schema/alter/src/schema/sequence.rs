//! Builds a sequence definition from the options of CREATE SEQUENCE or ALTER SEQUENCE.

use ilmenite_catalog::SequenceInfo;
use ilmenite_error::Error;

use crate::error::Result;
use crate::statement::{SequenceOptions, TableName};

const DEFAULT_CACHE_SIZE: i64 = 1000;

/// Returns the sequence defined by `options`, with unspecified options taken from `old`, the existing
/// definition. The current position is not carried over: `first` is the start value, and no counter is
/// assigned yet.
pub fn define_sequence(
    name: &TableName,
    old: Option<&SequenceInfo>,
    options: &SequenceOptions,
) -> Result<SequenceInfo> {
    let existing = |value: fn(&SequenceInfo) -> i64| old.map(value);
    let increment = options.increment.or(existing(|old| old.increment)).unwrap_or(1);
    let (default_min, default_max) = match increment > 0 {
        true => (1, i64::MAX - 1),
        false => (i64::MIN + 1, -1),
    };
    let min = options
        .min
        .or(existing(|old| old.min))
        .filter(|min| *min > i64::MIN);
    let max = options
        .max
        .or(existing(|old| old.max))
        .filter(|max| *max < i64::MAX);
    let (min, max) = (min.unwrap_or(default_min), max.unwrap_or(default_max));
    let default_start = if increment > 0 { min } else { max };
    let start = options
        .start
        .or(existing(|old| old.start))
        .unwrap_or(default_start);
    let cache = options.cache.or(existing(|old| match old.cache {
        true => old.cache_size,
        false => 0,
    }));
    let cache = cache.unwrap_or(DEFAULT_CACHE_SIZE);
    let is_in_range = |value: &i64| (min..=max).contains(value);
    if increment == 0
        || min >= max
        || cache < 0
        || !is_in_range(&start)
        || !options.restart_with.iter().all(is_in_range)
    {
        return Err(Error::sequence_options_conflict(name).into());
    }
    Ok(SequenceInfo {
        start,
        cache: cache > 0,
        cycle: options.cycle.unwrap_or(old.is_some_and(|old| old.cycle)),
        min,
        max,
        increment,
        cache_size: cache,
        comment: match (&options.comment, old) {
            (Some(comment), _) => comment.clone(),
            (None, Some(old)) => old.comment.clone(),
            (None, None) => String::new(),
        },
        counter: 0,
        first: start,
        unknown: old.map(|old| old.unknown.clone()).unwrap_or_default(),
    })
}
