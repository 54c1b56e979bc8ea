//! The write requests that the committer processes.

use std::sync::Arc;

use bytes::Bytes;
use fjall::{UserKey, UserValue};

use crate::disk_space::WritePurpose;
use crate::format;
use crate::keyspaces::{Keyspaces, VersionedKeyspace};
use crate::read_watch::ReadWatch;
use crate::staged::StagedCommit;
use crate::transactions::Transactions;
use crate::twophase::{LockKind, LockRecord};
use ilmenite_store::{Precondition, Timestamp};

/// The approximate memory overhead of a queued write, in addition to its key and value.
pub(crate) const WRITE_OVERHEAD_BYTES: usize = 64;

/// A write of an MVCC version or a lock record.
pub(crate) struct VersionWrite {
    pub key: Bytes,
    raw: UserValue,
    /// Whether the write creates garbage: it may supersede an older version, or it is a delete marker or lock
    /// record.
    pub garbage: bool,
}

impl VersionWrite {
    /// Creates a write of `raw`, which is a value in its stored encoding. `hides` specifies whether the key
    /// may have an older version.
    pub(crate) fn new(key: Bytes, raw: &[u8], hides: bool) -> Self {
        VersionWrite {
            garbage: hides || *raw == [format::KIND_DELETE] || format::is_lock_record(raw),
            raw: raw.into(),
            key,
        }
    }

    /// Returns the key of the entry at `ts` in the write's keyspace, and takes the value out of this write. It can be
    /// called only once.
    pub(crate) fn take(
        &mut self,
        keyspace: &VersionedKeyspace,
        ts: Timestamp,
        buffer: &mut Vec<u8>,
    ) -> (UserKey, UserValue) {
        debug_assert!(!self.raw.is_empty(), "a write is taken once");
        buffer.clear();
        keyspace.encode_key(&self.key, buffer);
        buffer.extend_from_slice(&format::suffix(ts));
        (buffer[..].into(), std::mem::take(&mut self.raw))
    }

    /// Returns the approximate bytes of the entry's key and value.
    pub(crate) fn entry_bytes(&self) -> usize {
        self.key.len() + self.raw.len()
    }

    fn has_value(&self) -> bool {
        format::has_value(&self.raw)
    }

    fn bytes(&self) -> usize {
        self.entry_bytes() + WRITE_OVERHEAD_BYTES
    }
}

/// A write of a row in an unversioned keyspace. A `None` value removes the row.
pub(crate) struct PlainWrite {
    pub keyspace: fjall::Keyspace,
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

impl PlainWrite {
    /// Returns whether the row is the prewrite lock of a put, as opposed to a delete. The only unversioned
    /// rows that have table keys are prewrite locks.
    fn has_value(&self) -> bool {
        let lock = self.value.as_deref().and_then(LockRecord::decode);
        lock.is_some_and(|(lock, _)| lock.kind == LockKind::Put)
    }

    fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Vec::len) + WRITE_OVERHEAD_BYTES
    }
}

/// The source of the commit timestamp for a request's versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitAt {
    /// The oracle's next timestamp. The commit fails if that timestamp exceeds the optional limit.
    Next(Option<Timestamp>),
    /// A commit timestamp that a two-phase commit client obtained earlier, or an unused placeholder if the
    /// request writes no MVCC versions.
    Given(Timestamp),
}

/// A callback that the committer runs after a request is applied and before the submitter is notified.
pub(crate) type AppliedCallback = Box<dyn FnOnce(&Transactions) + Send>;

/// A set of writes that the committer applies atomically.
pub(crate) struct WriteRequest {
    pub versions: Vec<VersionWrite>,
    pub rows: Vec<PlainWrite>,
    pub preconditions: Vec<Precondition>,
    /// The watch on the reads that must still be valid at the commit timestamp.
    pub watch: Option<Arc<ReadWatch>>,
    pub at: CommitAt,
    /// The writes that a large transaction stored (staged) before its commit. They are committed together
    /// with this request.
    pub staged: Option<StagedCommit>,
    /// The start timestamp of a two-phase transaction to record as committed, for later status checks.
    pub status_of: Option<Timestamp>,
    /// The start timestamp of the two-phase transaction whose prewritten keys are committed.
    pub prewritten_by: Option<Timestamp>,
    pub sync: bool,
    /// Whether the request may use the last of the reserved disk space, because it is needed to finish a
    /// transaction.
    pub urgent: bool,
    pub applied: AppliedCallback,
}

impl WriteRequest {
    /// Creates a request that writes only unversioned rows and needs no commit timestamp.
    pub(crate) fn of_rows(rows: Vec<PlainWrite>, sync: bool, applied: AppliedCallback) -> WriteRequest {
        WriteRequest {
            versions: Vec::new(),
            rows,
            preconditions: Vec::new(),
            watch: None,
            at: CommitAt::Given(Timestamp::ZERO),
            staged: None,
            status_of: None,
            prewritten_by: None,
            sync,
            urgent: false,
            applied,
        }
    }

    /// Classifies the request, which determines how much of the reserved disk space it may use.
    pub(crate) fn purpose(&self, keyspaces: &Keyspaces) -> WritePurpose {
        if self.urgent {
            return WritePurpose::Upkeep;
        }
        let versions = self.versions.iter();
        let versions = versions.map(|write| (&write.key[..], write.has_value()));
        let rows = self.rows.iter().map(|row| (&row.key[..], row.has_value()));
        let mut purpose = WritePurpose::System;
        for (key, has_value) in versions.chain(rows) {
            if !keyspaces.partition_of(key).is_empty() {
                purpose = WritePurpose::Removal;
                if has_value {
                    return WritePurpose::Data;
                }
            }
        }
        purpose
    }

    /// Returns the expected number of fjall entries that the request writes, for sizing the batch.
    pub(crate) fn entries(&self) -> usize {
        let rows_of_its_end = usize::from(self.status_of.is_some()) + usize::from(self.staged.is_some());
        self.versions.len() + self.rows.len() + rows_of_its_end
    }

    pub(crate) fn bytes(&self) -> usize {
        let versions = self.versions.iter().map(VersionWrite::bytes).sum::<usize>();
        versions + self.rows.iter().map(PlainWrite::bytes).sum::<usize>()
    }
}
