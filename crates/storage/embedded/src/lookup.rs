//! Batched reads of many keys or short ranges, as needed by index joins and by row lookups after an index
//! scan. The keys are visited in ascending order with a single forward iterator.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::core::Core;
use crate::delta::ValueReader;
use crate::entries::EntryIter;
use crate::format;
use crate::keyspaces::{Keyspaces, VersionedKeyspace};
use crate::staged::View;
use ilmenite_fjall_internals::sst::{ReadBounds, RowCopyOptions};
use ilmenite_store::{KeyRange, KvBatch, Result, Timestamp, prefix_end};

/// A forward-only reader of one partition's rows at a timestamp.
pub(crate) struct Lookup<'c> {
    keyspaces: &'c Keyspaces,
    keyspace: Arc<VersionedKeyspace>,
    view: View,
    iter: EntryIter,
    ts: Timestamp,
    seek_after_entries: u32,
    /// Reusable buffers for the seek target (`place`) and for the last key that was read (`last`).
    place: Vec<u8>,
    last: Vec<u8>,
    /// The buffer into which deltas are expanded.
    value: Vec<u8>,
}

/// The reason why reading a range stopped.
#[derive(PartialEq, Eq)]
enum RangeReadEnd {
    OfRange,
    /// The batch is full. Reading must resume after `Lookup::last`.
    OfBatch,
}

impl<'c> Lookup<'c> {
    /// Opens a reader for keys from `first` onwards. Returns `None` if `first` is not in the keyspace of an
    /// existing table or index. `is_long` marks a long read, which must not evict other blocks from the block
    /// cache.
    pub(crate) fn open(core: &'c Core, first: &[u8], ts: Timestamp, is_long: bool) -> Result<Option<Self>> {
        let keyspaces = &core.keyspaces;
        let prefix = keyspaces.partition_of(first);
        let view = keyspaces.view();
        let Some(keyspace) = keyspaces.lookup_in(&view, prefix).filter(|of| !of.is_default()) else {
            return Ok(None);
        };
        // Check the safe point after taking the snapshot, because garbage collection cannot remove versions
        // from an open snapshot.
        core.gc.check_readable(ts)?;
        let reach = ReadBounds {
            is_long,
            ..ReadBounds::onward(&first[prefix.len()..])
        };
        let iter = EntryIter::open(keyspaces, &view, &keyspace, reach).map_err(|e| keyspace.read_error(e))?;
        Ok(Some(Lookup {
            keyspaces,
            keyspace,
            view,
            iter,
            ts,
            seek_after_entries: keyspaces.thresholds.seek_after_entries,
            place: Vec::new(),
            last: Vec::new(),
            value: Vec::new(),
        }))
    }

    /// Seeks to the newest version of the encoded key `stored` whose timestamp is at most `newest`.
    fn go_to(&mut self, stored: &[u8], newest: Timestamp) -> Result<()> {
        self.place.clear();
        self.place.extend_from_slice(stored);
        self.place.extend_from_slice(&format::suffix(newest));
        self.iter
            .seek(&self.place)
            .map_err(|e| self.keyspace.read_error(e))
    }

    /// Returns the value of `key`. The key must be in the partition and greater than all previously requested
    /// keys.
    pub(crate) fn get(&mut self, key: &[u8]) -> Result<Option<&[u8]>> {
        let stored = &key[self.keyspace.prefix.len()..];
        self.go_to(stored, self.view.times.newest_place(self.ts))?;
        while let Some((entry, raw)) = self.iter.next().map_err(|e| self.keyspace.read_error(e))? {
            match format::split(entry) {
                Some((key, _)) if key != stored => return Ok(None),
                Some((_, ts)) if !self.view.times.sees(ts, self.ts) || format::is_lock_record(raw) => {}
                Some(_) => break,
                None => return Err(self.keyspace.damaged("an entry is not a valid MVCC version")),
            }
        }
        let Some((_, raw)) = self.iter.entry() else {
            return Ok(None);
        };
        ValueReader::new(self.keyspaces, &self.view, &self.keyspace).decode(stored, raw, &mut self.value)
    }

    /// Reads the rows from `start` to `end` until the batch holds `batch_bytes` bytes, or only the first row
    /// if `first_only` is set. Both bounds are keys without their table or index prefix. `end` is exclusive,
    /// and `None` means the end of the table or index.
    fn read(
        &mut self,
        (start, end): (&[u8], Option<&[u8]>),
        batch: &mut KvBatch,
        batch_bytes: usize,
        first_only: bool,
    ) -> Result<RangeReadEnd> {
        self.iter.seek(start).map_err(|e| self.keyspace.read_error(e))?;
        let (mut decided, mut passed) = (false, 0);
        while let Some((entry, raw)) = self.iter.next().map_err(|e| self.keyspace.read_error(e))? {
            let Some((key, ts)) = format::split(entry) else {
                return Err(self.keyspace.damaged("an entry is not a valid MVCC version"));
            };
            if end.is_some_and(|end| key >= end) {
                break;
            }
            // The seek can land on a key below the start bound. For example, the bound `key ‖ 00` is greater
            // than `key` but sorts before `key ‖ timestamp`. Skip such entries.
            let is_done = key < start || (decided && *key == *self.last);
            if is_done || !self.view.times.sees(ts, self.ts) {
                passed += 1;
                if passed == self.seek_after_entries {
                    passed = 0;
                    let next = if is_done {
                        Timestamp::ZERO
                    } else {
                        self.ts.min(ts.prev())
                    };
                    let key = key.to_vec();
                    self.go_to(&key, next)?;
                }
                continue;
            }
            if format::is_lock_record(raw) {
                continue;
            }
            let values = ValueReader::new(self.keyspaces, &self.view, &self.keyspace);
            let value = values.decode(key, raw, &mut self.value)?;
            passed = 0;
            decided = true;
            self.last.clear();
            self.last.extend_from_slice(key);
            if let Some(value) = value {
                batch.push_prefixed(&self.keyspace.prefix, key, value);
                if first_only {
                    break;
                }
                self.copy_rows(end, batch, batch_bytes);
                if batch.bytes() >= batch_bytes {
                    return Ok(RangeReadEnd::OfBatch);
                }
            } else if let Some(next) = self.keyspace.dead_spans.skip(key, self.ts) {
                if end.is_some_and(|end| *next >= *end) {
                    break;
                }
                self.iter.seek(&next).map_err(|e| self.keyspace.read_error(e))?;
            }
        }
        Ok(RangeReadEnd::OfRange)
    }

    /// Copies the rows that follow the current row in bulk. Stops at `end`, or at the first entry that is not
    /// the newest visible version of a live row.
    fn copy_rows(&mut self, end: Option<&[u8]>, batch: &mut KvBatch, batch_bytes: usize) {
        let wanted = RowCopyOptions {
            prefix: &self.keyspace.prefix,
            end,
            key_only: false,
            rows: usize::MAX,
            batch_bytes,
        };
        let (times, at) = (&self.view.times, self.ts);
        if self.iter.copy_rows(&wanted, |ts| times.sees(ts, at), batch) > 0 {
            batch.key(batch.len() - 1)[wanted.prefix.len()..].clone_into(&mut self.last);
        }
    }
}

/// Implements `Store::read_ranges` for the leading ranges that are in one partition. Returns `false` if it
/// read no ranges, in which case the caller must use the general path.
pub(crate) fn read_ranges(
    core: &Core,
    ranges: &mut VecDeque<KeyRange>,
    ts: Timestamp,
    batch: &mut KvBatch,
    batch_bytes: usize,
    first_only: bool,
) -> Result<bool> {
    let Some(first) = ranges.front() else {
        return Ok(false);
    };
    let prefix = core.keyspaces.partition_of(&first.start).to_vec();
    let partition_end = prefix_end(&prefix);
    let lies_there = |range: &&KeyRange| {
        range.start.starts_with(&prefix) && !range.end.is_empty() && range.end <= partition_end
    };
    let mut count = ranges.iter().take_while(lies_there).count();
    if prefix.is_empty() || count < core.keyspaces.thresholds.min_lookups {
        return Ok(false);
    }
    let Some(mut lookup) = Lookup::open(core, &first.start, ts, true)? else {
        return Ok(false);
    };
    while count > 0
        && batch.bytes() < batch_bytes
        && let Some(range) = ranges.front_mut()
    {
        if range.is_point() {
            if let Some(value) = lookup.get(&range.start)? {
                batch.push(&range.start, value);
            }
        } else {
            let bounds = (&range.start[prefix.len()..], range.end.strip_prefix(&prefix[..]));
            if lookup.read(bounds, batch, batch_bytes, first_only)? == RangeReadEnd::OfBatch {
                range.start = Bytes::from([&prefix[..], &lookup.last, &[0]].concat());
                return Ok(true);
            }
        }
        ranges.pop_front();
        count -= 1;
    }
    Ok(true)
}

/// Implements `Store::batch_get` with a single forward iterator. Returns `None` if the keys are too few or
/// are not all in one existing partition.
///
/// Subtracts the size of the values from `budget`. If that reaches zero, the result is incomplete.
pub(crate) fn batch_get(
    core: &Core,
    keys: &[Bytes],
    ts: Timestamp,
    budget: &mut usize,
) -> Result<Option<Vec<Option<Bytes>>>> {
    let mut order: Vec<u32> = (0..keys.len() as u32).collect();
    order.sort_unstable_by(|a, b| keys[*a as usize].cmp(&keys[*b as usize]));
    let (Some(first), Some(last)) = (order.first(), order.last()) else {
        return Ok(None);
    };
    let (first, last) = (&keys[*first as usize], &keys[*last as usize]);
    let prefix = core.keyspaces.partition_of(first);
    if keys.len() < core.keyspaces.thresholds.min_lookups || prefix.is_empty() || !last.starts_with(prefix) {
        return Ok(None);
    }
    let Some(mut lookup) = Lookup::open(core, first, ts, false)? else {
        return Ok(None);
    };
    let mut values: Vec<Option<Bytes>> = vec![None; keys.len()];
    let mut before: Option<usize> = None;
    for at in order {
        let at = at as usize;
        values[at] = match before.filter(|before| keys[*before] == keys[at]) {
            Some(before) => values[before].clone(),
            None => lookup.get(&keys[at])?.map(Bytes::copy_from_slice),
        };
        *budget = budget.saturating_sub(values[at].as_ref().map_or(0, Bytes::len));
        if *budget == 0 {
            break;
        }
        before = Some(at);
    }
    Ok(Some(values))
}
