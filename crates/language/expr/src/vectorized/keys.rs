//! A hash table that maps key columns to dense key numbers, for grouping and hash joins.

use std::hash::{BuildHasher, Hasher};

use ahash::RandomState;
use hashbrown::HashTable;
use ilmenite_error::Result;
use ilmenite_kernel::compare::Comparer;
use ilmenite_kernel::context::EvalContext;
use ilmenite_types::column::Values as Of;
use ilmenite_types::{Column, Datum};

use super::int_keys::{IntKeys, NO_KEY};
use super::short_keys::{FEW_KEYS, ShortKeyCache};
use crate::agg::key::{append_group_key, append_int, append_small_decimal, append_text};

/// A set of distinct keys, numbered in order of first appearance.
pub struct KeyTable {
    comparers: Vec<Comparer>,
    hasher: RandomState,
    keys: KeyStorage,
}

enum KeyStorage {
    /// Keys that consist of one signed integer column.
    Ints(IntKeys),
    /// General keys, encoded by concatenating the `append_group_key` bytes of each column.
    Bytes {
        table: HashTable<(u64, u32)>,
        data: Vec<u8>,
        ends: Vec<usize>,
    },
}

impl KeyTable {
    /// Creates an empty table. `ints` promises that the key is a single column that contains only signed
    /// integers.
    pub fn new(comparers: Vec<Comparer>, ints: bool) -> KeyTable {
        let keys = match ints && comparers[..] == [Comparer::Int] {
            true => KeyStorage::Ints(IntKeys::new()),
            false => KeyStorage::Bytes {
                table: HashTable::new(),
                data: Vec::new(),
                ends: Vec::new(),
            },
        };
        KeyTable {
            comparers,
            hasher: RandomState::with_seeds(1, 2, 3, 4),
            keys,
        }
    }

    /// Returns the number of distinct keys.
    pub fn len(&self) -> usize {
        match &self.keys {
            KeyStorage::Ints(ints) => ints.count(),
            KeyStorage::Bytes { ends, .. } => ends.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn memory_bytes(&self) -> usize {
        match &self.keys {
            KeyStorage::Ints(ints) => ints.memory_bytes(),
            KeyStorage::Bytes { table, data, ends } => {
                table.capacity() * 18 + data.capacity() + ends.capacity() * 8
            }
        }
    }

    /// Returns the key number of each row, and inserts keys that are new. NULL equals NULL.
    pub fn add(&mut self, columns: &[&Column], rows: usize, ctx: &EvalContext) -> Result<Vec<u32>> {
        let hasher = &self.hasher;
        match &mut self.keys {
            KeyStorage::Ints(ints) => Ok(match plain_ints(columns[0]) {
                Some(values) => ints.add(values[..rows].iter().map(|value| Some(*value)), hasher),
                None => ints.add((0..rows).map(|at| int_at(columns[0], at)), hasher),
            }),
            KeyStorage::Bytes { table, data, ends } => {
                let few = (ends.len() <= FEW_KEYS && rows > FEW_KEYS).then_some(columns);
                let short = few.and_then(|columns| ShortKeyCache::of(columns, rows));
                let mut number_of = |at: usize| -> Result<u32> {
                    let start = data.len();
                    append_key(columns, &self.comparers, at, ctx, data)?;
                    let hash = hash_of(hasher, &data[start..]);
                    let is_same = |(other, number): &(u64, u32)| {
                        *other == hash && data[start..] == data[span(ends, *number)]
                    };
                    if let Some((_, number)) = table.find(hash, is_same) {
                        data.truncate(start);
                        return Ok(*number);
                    }
                    let number = ends.len() as u32;
                    ends.push(data.len());
                    table.insert_unique(hash, (hash, number), |(hash, _)| *hash);
                    Ok(number)
                };
                if let Some(short) = short {
                    return short.numbers(&mut number_of);
                }
                let mut numbers = Vec::with_capacity(rows);
                for at in 0..rows {
                    numbers.push(number_of(at)?);
                }
                Ok(numbers)
            }
        }
    }

    /// Returns the key number of each row, or [`NO_KEY`] if the key is absent. A key that contains NULL never
    /// matches.
    pub fn find(&self, columns: &[&Column], rows: usize, ctx: &EvalContext) -> Result<Vec<u32>> {
        match &self.keys {
            KeyStorage::Ints(ints) => Ok(match plain_ints(columns[0]) {
                Some(values) => ints.find(values[..rows].iter().map(|value| Some(*value)), &self.hasher),
                None => ints.find((0..rows).map(|at| int_at(columns[0], at)), &self.hasher),
            }),
            KeyStorage::Bytes { table, data, ends } => {
                let mut key = Vec::new();
                let mut numbers = Vec::with_capacity(rows);
                for at in 0..rows {
                    if columns.iter().any(|column| column.is_null(at)) {
                        numbers.push(NO_KEY);
                        continue;
                    }
                    key.clear();
                    append_key(columns, &self.comparers, at, ctx, &mut key)?;
                    let hash = hash_of(&self.hasher, &key);
                    let is_same =
                        |(other, number): &(u64, u32)| *other == hash && key == data[span(ends, *number)];
                    numbers.push(table.find(hash, is_same).map_or(NO_KEY, |(_, number)| *number));
                }
                Ok(numbers)
            }
        }
    }
}

fn span(ends: &[usize], number: u32) -> std::ops::Range<usize> {
    let number = number as usize;
    let start = number.checked_sub(1).map_or(0, |before| ends[before]);
    start..ends[number]
}

fn hash_of(hasher: &RandomState, key: &[u8]) -> u64 {
    let mut state = hasher.build_hasher();
    state.write(key);
    state.finish()
}

/// Returns the column's values if they are signed integers and none is NULL.
fn plain_ints(column: &Column) -> Option<&[i64]> {
    match &column.values {
        Of::Int(values) if column.nulls().is_empty() => Some(values),
        _ => None,
    }
}

/// Returns the value in row `at` as a signed integer. Returns `None` for NULL, and for an unsigned value too
/// large to equal any signed integer.
#[inline]
fn int_at(column: &Column, at: usize) -> Option<i64> {
    match &column.values {
        Of::Int(values) => (!column.is_null(at)).then(|| values[at]),
        _ => match column.datum(at) {
            Datum::Int(value) => Some(value),
            Datum::UInt(value) => i64::try_from(value).ok(),
            _ => None,
        },
    }
}

#[inline]
fn append_key(
    columns: &[&Column],
    comparers: &[Comparer],
    at: usize,
    ctx: &EvalContext,
    out: &mut Vec<u8>,
) -> Result<()> {
    for (column, comparer) in columns.iter().zip(comparers) {
        if column.is_null(at) {
            out.push(0);
            continue;
        }
        match (&column.values, comparer) {
            (Of::Int(values), Comparer::Int) => append_int(values[at].into(), out),
            (Of::Decimal { unscaled, scale }, Comparer::Decimal) => {
                append_small_decimal(unscaled[at], *scale, out);
            }
            (Of::Text(texts), Comparer::Bytes(collation)) => append_text(texts.get(at), *collation, out),
            _ => append_group_key(&column.datum(at), comparer, ctx, out)?,
        }
    }
    Ok(())
}
