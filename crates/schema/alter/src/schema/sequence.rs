//! Builds a sequence definition from the options of CREATE SEQUENCE or ALTER SEQUENCE.

use ilmenite_catalog::SequenceInfo;
use ilmenite_error::Error;

use crate::error::Result;
use crate::statement::{SequenceOptions, TableName};

const CACHE: i64 = 1000;

/// Returns the sequence defined by `options`, with unspecified options taken from `old`, the existing
/// definition. The current position is not carried over: `first` is the start value, and no counter is
/// assigned yet.
pub fn define_sequence(
    name: &TableName,
    old: Option<&SequenceInfo>,
    options: &SequenceOptions,
) -> Result<SequenceInfo> {
    let kept = |value: fn(&SequenceInfo) -> i64| old.map(value);
    let increment = options.increment.or(kept(|old| old.increment)).unwrap_or(1);
    let (least, greatest) = match increment > 0 {
        true => (1, i64::MAX - 1),
        false => (i64::MIN + 1, -1),
    };
    let min = options.min.or(kept(|old| old.min)).filter(|min| *min > i64::MIN);
    let max = options.max.or(kept(|old| old.max)).filter(|max| *max < i64::MAX);
    let (min, max) = (min.unwrap_or(least), max.unwrap_or(greatest));
    let near = if increment > 0 { min } else { max };
    let start = options.start.or(kept(|old| old.start)).unwrap_or(near);
    let cache = options.cache.or(kept(|old| match old.cache {
        true => old.cache_size,
        false => 0,
    }));
    let cache = cache.unwrap_or(CACHE);
    let inside = |value: &i64| (min..=max).contains(value);
    if increment == 0
        || min >= max
        || cache < 0
        || !inside(&start)
        || !options.restart_with.iter().all(inside)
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
