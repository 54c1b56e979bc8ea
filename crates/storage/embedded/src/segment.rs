//! Splits key ranges at keyspace boundaries.

use std::collections::VecDeque;
use std::sync::Arc;

use fjall::Snapshot;

use crate::format;
use crate::keyspaces::{Keyspaces, VersionedKeyspace};
use ilmenite_store::{KeyRange, Result, prefix_end};

/// The part of a key range that is stored in one keyspace.
pub(crate) struct Segment {
    pub keyspace: Arc<VersionedKeyspace>,
    /// The inclusive start bound, encoded like the keys of the keyspace.
    pub start: Vec<u8>,
    /// The exclusive end bound, encoded like the keys of the keyspace. `None` means the end of the keyspace.
    pub end: Option<Vec<u8>>,
    /// Whether `end` is known to order entries as it orders their keys. See `Cursor`.
    pub is_end_exact: bool,
}

impl Segment {
    fn of(keyspace: Arc<VersionedKeyspace>, start: &[u8], end: &[u8]) -> Segment {
        if keyspace.is_default() {
            let bound = |key: &[u8]| {
                let mut out = Vec::with_capacity(key.len() + 2);
                format::encode_default(key, &mut out);
                out
            };
            return Segment {
                start: bound(start),
                end: (!end.is_empty()).then(|| bound(end)),
                is_end_exact: true,
                keyspace,
            };
        }
        let prefix = &keyspace.prefix;
        Segment {
            start: start.strip_prefix(&prefix[..]).unwrap_or_default().to_vec(),
            end: end.strip_prefix(&prefix[..]).map(<[u8]>::to_vec),
            is_end_exact: false,
            keyspace,
        }
    }

    /// Returns the part before an exact bound, unless it is empty. The bound must not exceed the end.
    pub(crate) fn before(&self, end: &[u8]) -> Option<Segment> {
        (*self.start < *end).then(|| Segment {
            keyspace: self.keyspace.clone(),
            start: self.start.clone(),
            end: Some(end.to_vec()),
            is_end_exact: true,
        })
    }

    /// Returns the part from `start` onwards, unless it is empty. The bound must not precede the start.
    pub(crate) fn onward(self, start: &[u8]) -> Option<Segment> {
        let has_keys = self.end.as_deref().is_none_or(|end| start < end);
        has_keys.then(|| Segment {
            start: start.to_vec(),
            ..self
        })
    }

    /// Returns the user key at which the segment begins.
    pub(crate) fn first_key(&self) -> Vec<u8> {
        let mut key = Vec::new();
        if self.keyspace.is_default() {
            // Decoding cannot fail, because the bound was produced by `encode_default`.
            format::decode_default(&self.start, &mut key);
        } else {
            key.extend_from_slice(&self.keyspace.prefix);
            key.extend_from_slice(&self.start);
        }
        key
    }

    /// Converts a key from its encoding in the keyspace to the user key, and writes the result to `out`.
    pub(crate) fn decode_key(&self, stored: &[u8], out: &mut Vec<u8>) -> Result<()> {
        if self.keyspace.is_default() {
            if !format::decode_default(stored, out) {
                return Err(self.keyspace.damaged("cannot decode a stored key"));
            }
        } else {
            out.clear();
            out.extend_from_slice(&self.keyspace.prefix);
            out.extend_from_slice(stored);
        }
        Ok(())
    }
}

/// Splits `range` by the keyspaces in which `snapshot` contains it, in key order.
pub(crate) fn segments(keyspaces: &Keyspaces, snapshot: &Snapshot, range: &KeyRange) -> VecDeque<Segment> {
    let segments = split(keyspaces, snapshot, range);
    debug_assert!(
        segments.iter().is_sorted_by(|a, b| a.first_key() < b.first_key()),
        "a scan of {range:?} goes from one keyspace to the next"
    );
    segments
}

fn split(keyspaces: &Keyspaces, snapshot: &Snapshot, range: &KeyRange) -> VecDeque<Segment> {
    let mut out = VecDeque::new();
    if range.is_empty() {
        return out;
    }
    let prefix = keyspaces.partition_of(&range.start);
    if !prefix.is_empty() {
        let prefix_end = prefix_end(prefix);
        let within = !range.end.is_empty() && (prefix_end.is_empty() || range.end <= prefix_end);
        if within {
            if let Some(keyspace) = keyspaces.lookup_in(snapshot, prefix) {
                out.push_back(Segment::of(keyspace, &range.start, &range.end));
            }
            return out;
        }
    }
    let mut at = range.start.clone();
    for keyspace in keyspaces.overlapping(range) {
        if at < keyspace.prefix {
            out.push_back(Segment::of(keyspaces.default.clone(), &at, &keyspace.prefix));
        }
        let start = at.max(keyspace.prefix.clone());
        at = prefix_end(&keyspace.prefix);
        let beyond = at.is_empty() || (!range.end.is_empty() && at >= range.end);
        let end = if beyond { &range.end } else { &at };
        out.push_back(Segment::of(keyspace.as_of(snapshot), &start, end));
        if beyond {
            return out;
        }
    }
    out.push_back(Segment::of(keyspaces.default.clone(), &at, &range.end));
    out
}
