//! Checksums of key ranges, with which a replica verifies that it equals its primary.
//!
//! The primary logs a `Snapshot` record at the position of a snapshot, reads a range of that snapshot, and
//! then logs a `Checksum` record. The replica takes its own snapshot at the first record. A checksum covers
//! the newest committed value of each key, because the two stores collect garbage at different times.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::Log;
use super::position::ChecksumCursor;
use super::record::LogRecordBuilder;
use crate::core::Core;
use crate::delta::ValueReader;
use crate::keyspaces::{Keyspaces, VersionedKeyspace};
use crate::staged::View;
use crate::{format, meta};
use ilmenite_store::{EntryDigest, Error, Result};

/// The number of bytes that the primary reads in one round. Each partition counts as at least
/// `PARTITION_BYTES`.
const ROUND_BYTES: u64 = 16 << 20;
const PARTITION_BYTES: u64 = 64 << 10;

/// The entries of a partition from `start` on, as of one log position.
pub(super) struct RangeSnapshot {
    view: View,
    /// The partition's keyspace, if it exists.
    keyspace: Option<Arc<VersionedKeyspace>>,
    start: Vec<u8>,
}

impl RangeSnapshot {
    pub(super) fn new(keyspaces: &Keyspaces, prefix: &[u8], start: &[u8]) -> Self {
        let view = keyspaces.view();
        RangeSnapshot {
            keyspace: keyspaces.lookup_in(&view, prefix),
            view,
            start: start.to_vec(),
        }
    }

    /// Returns the checksum of the entries before `end`, and the end of the summed range. That is an earlier
    /// one if `budget_bytes` is used up. An empty end means the end of the partition.
    pub(super) fn sum(
        &self,
        keyspaces: &Keyspaces,
        end: &[u8],
        budget_bytes: &mut u64,
    ) -> Result<(u128, Vec<u8>)> {
        let mut digest = EntryDigest::default();
        let Some(keyspace) = &self.keyspace else {
            return Ok((digest.sum, end.to_vec()));
        };
        let bounds = (
            if self.start.is_empty() {
                Bound::Unbounded
            } else {
                Bound::Included(&self.start[..])
            },
            if end.is_empty() {
                Bound::Unbounded
            } else {
                Bound::Excluded(end)
            },
        );
        let values = ValueReader::new(keyspaces, &self.view, keyspace);
        let (mut summed_key, mut buffer) = (None::<Vec<u8>>, Vec::new());
        for entry in keyspace.range(&self.view, bounds) {
            let (entry, raw) = entry.map_err(|e| keyspace.read_error(e))?;
            let invalid = || keyspace.damaged("an entry is not a valid MVCC version");
            let (key, ts) = format::split(&entry).ok_or_else(invalid)?;
            *budget_bytes = budget_bytes.saturating_sub((entry.len() + raw.len()) as u64);
            if summed_key.as_deref() != Some(key)
                && !format::is_lock_record(&raw)
                && self.view.times.of(ts).is_some()
            {
                key.clone_into(summed_key.get_or_insert_default());
                if let Some(value) = values.decode(key, &raw, &mut buffer)? {
                    digest.add(&entry, value);
                }
            }
            if *budget_bytes == 0 && summed_key.as_deref() == Some(key) {
                return Ok((digest.sum, format::after(key)));
            }
        }
        Ok((digest.sum, end.to_vec()))
    }
}

/// Logs the checksums of the next ranges. It skips the round while the store has changes that are not logged
/// yet.
pub(crate) fn append_next(core: &Core, log: &Log) -> Result<()> {
    let (keyspaces, mut budget_bytes) = (&core.keyspaces, ROUND_BYTES);
    let mut cursor = log.next_checksum.lock();
    let mut prefixes: Vec<Bytes> = keyspaces.all().iter().map(|of| of.prefix.clone()).collect();
    prefixes.retain(|prefix| *prefix >= cursor.prefix);
    for prefix in prefixes {
        if prefix != cursor.prefix {
            *cursor = ChecksumCursor {
                prefix,
                entry: Vec::new(),
            };
        }
        if budget_bytes == 0 || core.shutdown.has_begun() {
            return Ok(());
        }
        let Some(snapshot) = append_snapshot(keyspaces, log, &cursor) else {
            return Ok(());
        };
        match snapshot.sum(keyspaces, &[], &mut budget_bytes) {
            Ok((sum, end)) => {
                log.append(LogRecordBuilder::checksum(&end, sum));
                if !end.is_empty() {
                    cursor.entry = end;
                    return Ok(());
                }
            }
            Err(error @ Error::Damaged { .. }) => {
                tracing::warn!(%error, "the checksums for standbys skip a corrupt table or index");
            }
            Err(error) => return Err(error),
        }
        budget_bytes = budget_bytes.saturating_sub(PARTITION_BYTES);
    }
    *cursor = ChecksumCursor::default();
    Ok(())
}

fn append_snapshot(keyspaces: &Keyspaces, log: &Log, cursor: &ChecksumCursor) -> Option<RangeSnapshot> {
    let ingests = log.order.lock();
    let snapshot = RangeSnapshot::new(keyspaces, &cursor.prefix, &cursor.entry);
    // Ingests and range deletions are logged after they take effect, and a large commit before it is visible.
    if *ingests > 0
        || keyspaces.meta.prefix(meta::DELETING).next().is_some()
        || snapshot.view.times.has_other_active_writers()
    {
        return None;
    }
    let record = LogRecordBuilder::snapshot(&snapshot.keyspace.as_ref()?.name, &cursor.entry);
    log.append_in_order(&record.finish(), &ingests);
    Some(snapshot)
}
