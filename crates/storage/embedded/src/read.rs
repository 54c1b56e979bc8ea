//! Point reads: finds the versions of a single key at a timestamp.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use crate::delta::ValueReader;
use crate::entries::EntryIter;
use crate::format::{self, SUFFIX_LEN};
use crate::keyspaces::{Keyspaces, VersionedKeyspace};
use crate::range_cache::fill::fill;
use crate::staged::View;
use ilmenite_store::{KeyChange, Result, Timestamp};

pub(crate) struct Version {
    /// The commit timestamp. It is zero for an uncommitted write that the reader's own transaction has
    /// already stored.
    pub ts: Timestamp,
    /// The value, or `None` if the key was deleted, or was locked without being written.
    pub value: Option<Bytes>,
    pub is_lock_record: bool,
}

/// Calls `goes_on` with each version and lock record of the key that was committed in `since..=at`, newest
/// first, until the callback returns `false`.
fn versions_between(
    keyspaces: &Keyspaces,
    view: &View,
    key: &[u8],
    (since, at): (Timestamp, Timestamp),
    mut goes_on: impl FnMut(Version) -> bool,
) -> Result<()> {
    let Some(keyspace) = keyspaces.lookup_in(view, keyspaces.partition_of(key)) else {
        return Ok(());
    };
    let map_error = |e| keyspace.read_error(e);
    let mut bound = Vec::with_capacity(key.len() + SUFFIX_LEN);
    keyspace.encode_key(key, &mut bound);
    let key_len = bound.len();
    bound.extend_from_slice(&format::suffix(view.times.newest_place(at)));
    let mut entries = EntryIter::of_key(keyspaces, view, &keyspace, &bound).map_err(map_error)?;
    bound[key_len..].copy_from_slice(&format::suffix(since));
    while let Some((entry, raw)) = entries.next().map_err(map_error)?
        && *entry <= *bound
    {
        // An entry of a different length belongs to another key that shares a prefix with the requested key.
        // No stored key is a prefix of another, so this happens only if the requested key was never stored.
        if entry.len() != bound.len() {
            continue;
        }
        let Some((key, place)) = format::split(entry) else {
            return Err(keyspace.damaged("an entry is not a valid MVCC version"));
        };
        let Some(ts) = view.times.of(place).filter(|ts| *ts <= at) else {
            continue;
        };
        let mut buffer = Vec::new();
        let value = ValueReader::new(keyspaces, view, &keyspace).decode(key, raw, &mut buffer)?;
        let version = Version {
            ts,
            value: value.map(Bytes::copy_from_slice),
            is_lock_record: format::is_lock_record(raw),
        };
        if !goes_on(version) {
            break;
        }
    }
    Ok(())
}

/// Returns the newest version of `key` that is visible at `at`, which may be a delete marker.
pub(crate) fn newest(
    keyspaces: &Keyspaces,
    view: &View,
    key: &[u8],
    at: Timestamp,
) -> Result<Option<Version>> {
    newest_write(keyspaces, view, key, at).map(|(version, _)| version)
}

/// Returns the same version as `newest`, and the timestamp of the last commit at or before `at` that wrote or
/// locked the key.
pub(crate) fn newest_write(
    keyspaces: &Keyspaces,
    view: &View,
    key: &[u8],
    at: Timestamp,
) -> Result<(Option<Version>, Option<Timestamp>)> {
    let (mut newest, mut written) = (None, None);
    versions_between(keyspaces, view, key, (Timestamp::ZERO, at), |version| {
        written = written.or(Some(version.ts));
        newest = Some(version).filter(|version| !version.is_lock_record);
        newest.is_none()
    })?;
    Ok((newest, written))
}

/// Returns the values of `key` just before and at `commit_ts`, or `None` if it has no version at `commit_ts`.
pub(crate) fn change(
    keyspaces: &Keyspaces,
    view: &View,
    key: &Bytes,
    commit_ts: Timestamp,
) -> Result<Option<KeyChange>> {
    let (mut old, mut new) = (None, None);
    versions_between(keyspaces, view, key, (Timestamp::ZERO, commit_ts), |version| {
        if version.is_lock_record {
            return true;
        }
        if version.ts < commit_ts {
            old = version.value;
            return false;
        }
        // A large transaction can have staged several versions of the key. The first one is the newest.
        new.get_or_insert(version.value);
        true
    })?;
    let key = key.clone();
    Ok(new.map(|new| KeyChange { key, old, new }))
}

/// Reads the value of `key` at `at` from fjall. If a nearby key was read recently, it also loads the range
/// into the range cache.
pub(crate) fn get(keyspaces: &Keyspaces, view: &View, key: &[u8], at: Timestamp) -> Result<Option<Bytes>> {
    let value = newest(keyspaces, view, key, at)?.and_then(|version| version.value);
    if value.is_some()
        && let Some((keyspace, stored_key)) = partition(keyspaces, key)
        && keyspace.cache.read_again(key)
    {
        fill(keyspaces, &keyspace, stored_key);
    }
    Ok(value)
}

/// Returns the value of `key` at `at` from the range cache. The outer `None` means a cache miss.
pub(crate) fn get_cached(keyspaces: &Keyspaces, key: &[u8], at: Timestamp) -> Option<Option<Bytes>> {
    let (keyspace, stored_key) = partition(keyspaces, key)?;
    let rows = keyspace.cache.lookup(stored_key, at)?;
    Some(rows.get(stored_key).map(Bytes::copy_from_slice))
}

/// Returns the current value of `key` from the range cache, provided that its cached range has not been
/// written since `at`. The caller must hold the key's lock.
pub(crate) fn get_unchanged(keyspaces: &Keyspaces, key: &[u8], at: Timestamp) -> Option<Option<Bytes>> {
    let (keyspace, stored_key) = partition(keyspaces, key)?;
    let rows = keyspace.cache.lookup_newest(stored_key, at)?;
    Some(rows.get(stored_key).map(Bytes::copy_from_slice))
}

/// Returns the keyspace of the table or index that `key` belongs to, and the key without that keyspace's
/// prefix. Returns `None` if there is no such keyspace.
fn partition<'k>(keyspaces: &Keyspaces, key: &'k [u8]) -> Option<(Arc<VersionedKeyspace>, &'k [u8])> {
    let prefix = keyspaces.partition_of(key);
    if prefix.is_empty() {
        return None;
    }
    Some((keyspaces.lookup(prefix)?, &key[prefix.len()..]))
}

/// Returns the start timestamp of the active transaction that has stored an uncommitted (staged) write of
/// `key`, unless it is the transaction that reads through `view`.
pub(crate) fn staged_by(keyspaces: &Keyspaces, view: &View, key: &[u8]) -> Result<Option<Timestamp>> {
    let Some(keyspace) = keyspaces.lookup_in(view, keyspaces.partition_of(key)) else {
        return Ok(None);
    };
    let mut stored = Vec::with_capacity(key.len() + SUFFIX_LEN);
    keyspace.encode_key(key, &mut stored);
    let entry_len = stored.len() + SUFFIX_LEN;
    let oldest = [&stored[..], &format::suffix(Timestamp::ZERO)].concat();
    for entry in keyspace.range(view, (Bound::Included(&stored[..]), Bound::Included(&oldest[..]))) {
        let (entry, _) = entry.map_err(|e| keyspace.read_error(e))?;
        let Some((_, place)) = format::split(&entry).filter(|_| entry.len() == entry_len) else {
            continue;
        };
        // Only the newest version that is not rolled back needs checking, because no other transaction can
        // write a key while the key has an uncommitted version.
        if !view.times.is_rolled_back(place) {
            return Ok(view.times.holder(place));
        }
    }
    Ok(None)
}

/// Implements `Store::versions`.
pub(crate) fn versions(
    keyspaces: &Keyspaces,
    view: &View,
    key: &[u8],
    since: Timestamp,
) -> Result<Vec<(Timestamp, Option<Bytes>)>> {
    let all = writes(keyspaces, view, key, since)?;
    let versions = all.into_iter().filter(|v| !v.is_lock_record);
    Ok(versions.map(|v| (v.ts, v.value)).collect())
}

/// Returns the versions and lock records of `key` that were committed at or after `since`, newest first.
pub(crate) fn writes(
    keyspaces: &Keyspaces,
    view: &View,
    key: &[u8],
    since: Timestamp,
) -> Result<Vec<Version>> {
    let mut all = Vec::new();
    versions_between(keyspaces, view, key, (since, Timestamp::MAX), |version| {
        all.push(version);
        true
    })?;
    Ok(all)
}
