//! Stores a small change to a large value as a *delta*, so that a counter next to a large column does not
//! copy that column into every version.
//!
//! A delta refers to its *base*, an older version of the same key that is stored in full. Deltas never refer
//! to deltas, so a read needs one more lookup at most. These rules keep the base available:
//! - A commit holds the key's lock, and uses the newest version or that version's base.
//! - The sweep retains the base of every version that it retains, which includes the newest one.
//! - An ingest can supersede the newest version without the lock. The commit therefore keeps the safe point
//!   below all ingests until it is applied (`Gc::pin_holds`).
//! - A version that a repeated ingest could still overwrite is not used as a base.

use fjall::Snapshot;

use crate::entries::EntryIter;
use crate::format::{self, KIND_DELTA};
use crate::keyspaces::{Keyspaces, VersionedKeyspace};
use ilmenite_store::{Result, Timestamp, byte_diff};

/// The minimum length of a value for which a commit tries a delta.
pub(crate) const MIN_VALUE_BYTES: usize = 4 << 10;
/// A delta is stored only if it has at most `1 / MIN_RATIO` of the value's length.
const MIN_RATIO: usize = 8;

/// Encodes `value` as a delta for the next version of `key`, which must be locked. Returns `None` if the value
/// must be stored in full.
pub(crate) fn encode(keyspaces: &Keyspaces, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>> {
    let (prefix, view) = (keyspaces.partition_of(key), keyspaces.view());
    let Some(keyspace) = keyspaces.lookup_in(&view, prefix).filter(|of| !of.is_default()) else {
        return Ok(None);
    };
    let key = &key[prefix.len()..];
    let map_error = |e| keyspace.read_error(e);
    let newest = [key, &format::suffix(Timestamp::MAX)].concat();
    let mut entries = EntryIter::of_key(keyspaces, &view, &keyspace, &newest).map_err(map_error)?;
    let Some((entry, raw)) = entries.next().map_err(map_error)? else {
        return Ok(None);
    };
    let is_committed = |(found, ts): &(&[u8], Timestamp)| *found == key && view.times.of(*ts).is_some();
    let Some((_, ts)) = format::split(entry).filter(is_committed) else {
        return Ok(None);
    };
    let against = |base_ts: Timestamp, base: &[u8]| {
        let mut delta = [&[KIND_DELTA][..], &base_ts.0.to_be_bytes()].concat();
        byte_diff::diff(base, value, value.len() / MIN_RATIO, &mut delta).then_some(delta)
    };
    if let Some((base_ts, _)) = format::split_delta(raw) {
        let reader = ValueReader::new(keyspaces, &view, &keyspace);
        return reader.with_base(key, base_ts, |base| against(base_ts, base));
    }
    Ok(match format::decode_value(raw) {
        Some(Some(base)) if !keyspaces.is_ingested(ts)? => against(ts, base),
        _ => None,
    })
}

/// Decodes the values of one keyspace in one snapshot.
#[derive(Clone, Copy)]
pub(crate) struct ValueReader<'a> {
    keyspaces: &'a Keyspaces,
    snapshot: &'a Snapshot,
    keyspace: &'a VersionedKeyspace,
}

impl<'a> ValueReader<'a> {
    #[inline]
    pub(crate) fn new(
        keyspaces: &'a Keyspaces,
        snapshot: &'a Snapshot,
        keyspace: &'a VersionedKeyspace,
    ) -> Self {
        ValueReader {
            keyspaces,
            snapshot,
            keyspace,
        }
    }

    /// Returns the value of a version of the stored key, or `None` for a delete marker or a lock record. A
    /// delta is expanded into `buffer`.
    #[inline]
    pub(crate) fn decode<'v>(
        self,
        key: &[u8],
        raw: &'v [u8],
        buffer: &'v mut Vec<u8>,
    ) -> Result<Option<&'v [u8]>> {
        match format::decode_value(raw) {
            Some(value) => Ok(value),
            None if format::is_lock_record(raw) => Ok(None),
            None => self.expand(key, raw, buffer).map(|()| Some(&buffer[..])),
        }
    }

    #[cold]
    fn expand(self, key: &[u8], raw: &[u8], buffer: &mut Vec<u8>) -> Result<()> {
        let damaged = || self.keyspace.damaged("cannot decode a stored value");
        let (base_ts, steps) = format::split_delta(raw).ok_or_else(damaged)?;
        self.with_base(key, base_ts, |base| byte_diff::apply(base, steps, buffer))?
            .ok_or_else(damaged)
    }

    fn with_base<T>(self, key: &[u8], ts: Timestamp, read: impl FnOnce(&[u8]) -> T) -> Result<T> {
        let map_error = |e| self.keyspace.read_error(e);
        let wanted = [key, &format::suffix(ts)].concat();
        let mut entries =
            EntryIter::of_key(self.keyspaces, self.snapshot, self.keyspace, &wanted).map_err(map_error)?;
        let found = entries
            .next()
            .map_err(map_error)?
            .filter(|(entry, _)| *entry == wanted);
        let base = found.and_then(|(_, raw)| format::decode_value(raw)?);
        base.map(read)
            .ok_or_else(|| self.keyspace.damaged("the base version of a delta is missing"))
    }
}
