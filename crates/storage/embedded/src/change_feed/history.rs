//! Finds the stored versions that are newer than a timestamp, without reading the SSTs that are older.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fjall::SeqNo;

use super::records;
use crate::core::Core;
use crate::entries::EntryIter;
use crate::format;
use crate::segment::{Segment, segments};
use crate::staged::View;
use ilmenite_fjall_internals::sst::ReadBounds;
use ilmenite_store::{KeyRange, Result, Timestamp};

/// The maximum number of entries that are examined for one batch.
const BATCH_ENTRIES: usize = 2048;
/// The number of attempts to get the iterator that skips SSTs, and the pause between them. It is unavailable
/// while a memtable is being flushed.
const OPEN_ATTEMPTS: usize = 200;
const OPEN_PAUSE: Duration = Duration::from_millis(5);

pub struct StoredVersion {
    pub key: Bytes,
    pub commit_ts: Timestamp,
    /// Whether the version comes from an ingest that no commit has published.
    pub is_ingested: bool,
}

/// A scan of the versions that are newer than a timestamp, by key and then newest first. It finds at least
/// the versions that were committed when it was opened.
pub struct VersionScan {
    core: Arc<Core>,
    after: Timestamp,
    excludes: fn(&[u8]) -> bool,
    /// A sequence number below which no wanted version was written.
    min_seqno: SeqNo,
    /// The timestamp of the last version found, and whether it is that of an ingest.
    last_found: (Timestamp, bool),
    segments: VecDeque<Segment>,
    /// The iterator over the first segment, with its snapshot.
    current: Option<(View, EntryIter)>,
}

impl VersionScan {
    pub(crate) fn new(
        core: Arc<Core>,
        ranges: &[KeyRange],
        excludes: fn(&[u8]) -> bool,
        after: Timestamp,
    ) -> Result<VersionScan> {
        let view = core.keyspaces.view();
        core.gc.check_readable(after)?;
        let all = ranges
            .iter()
            .flat_map(|range| segments(&core.keyspaces, &view, range));
        let is_wanted =
            |segment: &Segment| segment.keyspace.is_default() || !excludes(&segment.keyspace.prefix);
        let segments = all.filter(is_wanted).collect();
        Ok(VersionScan {
            min_seqno: records::seqno_at(&core, view.times.stored_after(after))?,
            last_found: (Timestamp::ZERO, false),
            segments,
            current: None,
            core,
            after,
            excludes,
        })
    }

    /// Returns the next versions, possibly none, or `None` at the end. Cancelling the call loses nothing.
    pub async fn next_batch(&mut self) -> Result<Option<Vec<StoredVersion>>> {
        tokio::task::yield_now().await;
        self.core.check_open()?;
        let mut attempts = 0;
        while self.current.is_none() {
            if self.segments.is_empty() {
                return Ok(None);
            }
            attempts += 1;
            if !self.open_segment(attempts >= OPEN_ATTEMPTS)? {
                tokio::time::sleep(OPEN_PAUSE).await;
            }
        }
        self.read().map(Some)
    }

    /// Opens the first segment in a new snapshot, or removes it if its partition was dropped. Returns `false`
    /// if only the slow iterator is available, unless `accepts_slow` is set.
    fn open_segment(&mut self, accepts_slow: bool) -> Result<bool> {
        let keyspaces = &self.core.keyspaces;
        let segment = &mut self.segments[0];
        let view = keyspaces.view();
        self.core.gc.check_readable(self.after)?;
        let Some(keyspace) = keyspaces.lookup_in(&view, &segment.keyspace.prefix) else {
            self.segments.pop_front();
            return Ok(true);
        };
        let bounds = ReadBounds {
            from: &segment.start,
            end: segment.end.as_deref(),
            is_long: true,
            is_last_pass: false,
            min_seqno: self.min_seqno,
            reader: None,
        };
        let entries =
            EntryIter::open(keyspaces, &view, &keyspace, bounds).map_err(|e| keyspace.read_error(e))?;
        if matches!(entries, EntryIter::Engine(_)) && !keyspace.is_shared() && !accepts_slow {
            return Ok(false);
        }
        segment.keyspace = keyspace;
        self.current = Some((view, entries));
        Ok(true)
    }

    fn read(&mut self) -> Result<Vec<StoredVersion>> {
        let (mut versions, mut key) = (Vec::new(), Vec::new());
        let (Some(segment), Some((view, entries))) = (self.segments.front(), &mut self.current) else {
            return Ok(versions);
        };
        let mut has_ended = true;
        let mut count = 0;
        while let Some((entry, raw)) = entries.next().map_err(|e| segment.keyspace.read_error(e))? {
            let Some((stored, ts)) = format::split(entry) else {
                return Err(segment.keyspace.damaged("an entry is not a valid MVCC version"));
            };
            if segment.end.as_deref().is_some_and(|end| stored >= end) {
                break;
            }
            if let Some(commit_ts) = view.times.of(ts).filter(|commit_ts| *commit_ts > self.after)
                && *stored >= *segment.start
                && !format::is_lock_record(raw)
            {
                segment.decode_key(stored, &mut key)?;
                if !(self.excludes)(&key) {
                    if self.last_found.0 != ts {
                        self.last_found = (ts, self.core.keyspaces.is_ingested(ts)?);
                    }
                    versions.push(StoredVersion {
                        key: Bytes::copy_from_slice(&key),
                        commit_ts,
                        is_ingested: self.last_found.1,
                    });
                }
            }
            count += 1;
            if count == BATCH_ENTRIES {
                has_ended = false;
                break;
            }
        }
        if has_ended {
            self.current = None;
            self.segments.pop_front();
        }
        Ok(versions)
    }
}
