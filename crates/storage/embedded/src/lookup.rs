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
use crate::read;
use crate::staged::View;
use ilmenite_fjall_internals::sst::{ReadBounds, RowCopyOptions};
use ilmenite_store::key_order::order;
use ilmenite_store::{KeyRange, KvBatch, Result, Timestamp, prefix_end};

/// A forward-only reader of one partition's rows at a timestamp.
struct Lookup<'c> {
    keyspaces: &'c Keyspaces,
    keyspace: Arc<VersionedKeyspace>,
    view: &'c View,
    iter: EntryIter,
    ts: Timestamp,
    seek_after_entries: u32,
    /// Reusable buffers for the seek target (`place`) and for the last key that was read (`last`).
    place: Vec<u8>,
    last: Vec<u8>,
    /// The buffer into which deltas are expanded.
    value: Vec<u8>,
}

/// The commit timestamp of a version, and its value unless it is a delete marker.
type BorrowedVersion<'v> = (Timestamp, Option<&'v [u8]>);

/// The reason why reading a range stopped.
#[derive(PartialEq, Eq)]
enum RangeReadEnd {
    OfRange,
    /// The batch is full. Reading must resume after `Lookup::last`.
    OfBatch,
}

impl<'c> Lookup<'c> {
    /// Opens a reader for keys from `first` onwards. Returns `None` if `first` is not in the keyspace of an
    /// existing table or index. `reads_ranges` is whether `read` may be called. Such a read can be long, so it
    /// evicts no blocks from the block cache.
    fn open(
        (keyspaces, view): (&'c Keyspaces, &'c View),
        first: &[u8],
        ts: Timestamp,
        reads_ranges: bool,
    ) -> Result<Option<Self>> {
        let prefix = keyspaces.partition_of(first);
        let Some(keyspace) = keyspaces.lookup_in(view, prefix).filter(|of| !of.is_default()) else {
            return Ok(None);
        };
        let reach = ReadBounds {
            is_long: reads_ranges,
            ..ReadBounds::onward(&first[prefix.len()..])
        };
        let points = (!reads_ranges).then(|| EntryIter::of_points(keyspaces, view, &keyspace, reach));
        let iter = match points.flatten() {
            Some(points) => points,
            None => EntryIter::open(keyspaces, view, &keyspace, reach).map_err(|e| keyspace.read_error(e))?,
        };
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

    /// Returns the visible version of `key`, if it has one. The key must be in
    /// the partition, and must not be less than an earlier requested key.
    fn get(&mut self, key: &[u8]) -> Result<Option<BorrowedVersion<'_>>> {
        let stored = &key[self.keyspace.prefix.len()..];
        self.go_to(stored, self.view.times.newest_place(self.ts))?;
        let commit_ts = loop {
            let Some((entry, raw)) = self.iter.next().map_err(|e| self.keyspace.read_error(e))? else {
                return Ok(None);
            };
            match format::split(entry) {
                Some((key, _)) if key != stored => return Ok(None),
                Some((_, ts)) => match self.view.times.of(ts) {
                    Some(ts) if ts <= self.ts && !format::is_lock_record(raw) => break ts,
                    _ => {}
                },
                None => return Err(self.keyspace.damaged("an entry is not a valid MVCC version")),
            }
        };
        let raw = self.iter.entry().map_or(&[][..], |(_, raw)| raw);
        let values = ValueReader::new(self.keyspaces, self.view, &self.keyspace);
        Ok(Some((commit_ts, values.decode(stored, raw, &mut self.value)?)))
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
            let values = ValueReader::new(self.keyspaces, self.view, &self.keyspace);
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
    let view = core.keyspaces.view();
    // Check the safe point after taking the snapshot, because garbage collection cannot remove versions
    // from an open snapshot.
    core.gc.check_readable(ts)?;
    let reads_ranges = !ranges.iter().take(count).all(KeyRange::is_point);
    let Some(mut lookup) = Lookup::open((&core.keyspaces, &view), &first.start, ts, reads_ranges)? else {
        return Ok(false);
    };
    while count > 0
        && batch.bytes() < batch_bytes
        && let Some(range) = ranges.front_mut()
    {
        if range.is_point() {
            if let Some((_, Some(value))) = lookup.get(&range.start)? {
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

/// Calls `visit` for each of the `keys` that has a version at `ts`, with the key's position, the version's commit
/// timestamp and its value, until `visit` returns `false`. The calls are in key order.
pub(crate) fn for_each_version<K: AsRef<[u8]>>(
    (keyspaces, view): (&Keyspaces, &View),
    keys: &[K],
    ts: Timestamp,
    mut visit: impl FnMut(usize, Timestamp, Option<&[u8]>) -> bool,
) -> Result<()> {
    let key = |at: &usize| keys[*at].as_ref();
    let mut positions = Vec::from_iter(0..keys.len());
    positions.sort_unstable_by(|a, b| order(key(a), key(b)));
    let mut rest = &positions[..];
    while let Some(first) = rest.first().map(key) {
        let prefix = keyspaces.partition_of(first);
        let count = rest.partition_point(|at| !prefix.is_empty() && key(at).starts_with(prefix));
        let same = &rest[..count.max(1)];
        rest = &rest[same.len()..];
        if same.len() < keyspaces.thresholds.min_lookups || prefix.is_empty() {
            for at in same {
                if let Some(version) = read::newest(keyspaces, view, key(at), ts)?
                    && !visit(*at, version.ts, version.value.as_deref())
                {
                    return Ok(());
                }
            }
        } else if let Some(mut lookup) = Lookup::open((keyspaces, view), first, ts, false)? {
            for at in same {
                if let Some((commit_ts, value)) = lookup.get(key(at))?
                    && !visit(*at, commit_ts, value)
                {
                    return Ok(());
                }
            }
        }
    }
    Ok(())
}
