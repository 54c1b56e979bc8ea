//! The keys of the store's unversioned metadata rows in the meta keyspace.

use ilmenite_fjall_internals::journal::BatchMark;
use ilmenite_fjall_internals::journal_witness;

/// The directory's `Format` version, which covers keys, MVCC versions and metadata rows.
pub(crate) const FORMAT: &[u8] = b"format";
/// The upper bound on all timestamps that were ever allocated (8 bytes, big-endian).
pub(crate) const TIMESTAMP_BOUND: &[u8] = b"timestamp_bound";
/// The GC safe point (8 bytes, big-endian). Versions that are visible only below it may have been removed.
pub(crate) const GC_SAFE_POINT: &[u8] = b"gc_safe_point";
/// The target GC safe point that a client requested (8 bytes, big-endian).
pub(crate) const GC_GOAL: &[u8] = b"gc_goal";
/// The amounts of garbage and of reclaimable disk space, as JSON. See `cleanup_ledger`.
pub(crate) const CLEANUP: &[u8] = b"cleanup";
/// The prefix of the metadata rows that belong to the network server.
pub(crate) const SERVER: &[u8] = b"server/";
/// The number of the newest commit batch, and of the newest batch that was synced when it was written. See
/// `BatchMark`.
pub(crate) const BATCH: &[u8] = BatchMark::KEY;
/// The oldest writes that are only in the journals. See `journal_witness`.
pub(crate) const JOURNAL_WITNESSES: &[u8] = journal_witness::KEY;
/// The prefix of the rows that register existing keyspaces. See `Keyspaces::open`. A row has the big-endian id
/// of its keyspace for a salvage, unless a release before 0.3.0 wrote it.
pub(crate) const REGISTERED: &[u8] = b"keyspace/";
/// The prefix of the rows that map a partition's key prefix to its slot in the shared keyspace (8 bytes,
/// big-endian). See `keyspaces::shared`.
pub(crate) const SLOT: &[u8] = b"slot/";
/// The number of the next slot (8 bytes, big-endian).
pub(crate) const NEXT_SLOT: &[u8] = b"next_slot";
/// The prefix of the rows that describe pieces, which are sets of writes that a large transaction stores
/// before it commits. Each key ends with the piece's timestamp. See `staged`.
pub(crate) const STAGED: &[u8] = b"staged/piece/";
/// The prefix of the commit rows of large transactions. Each row maps a start timestamp to a commit timestamp
/// (8 bytes, big-endian).
pub(crate) const STAGED_COMMIT: &[u8] = b"staged/commit/";
/// The prefix of the empty rows that mark the timestamps of ingests. See `change_feed::records`.
pub(crate) const INGESTED: &[u8] = b"feed/ingested/";
/// The prefix of the rows that map a timestamp to fjall's sequence number at that time (8 bytes, big-endian).
pub(crate) const SEQUENCE_MARK: &[u8] = b"feed/sequence/";
/// The `LogPosition` in the replication log at which the last batch ends. The row is absent if the store has
/// no log.
pub(crate) const LOG_POSITION: &[u8] = b"log/position";
/// The `ReplicaCondition`. The row is present if the directory is a replica of another store.
pub(crate) const REPLICA: &[u8] = b"log/replica";
/// The prefix of the rows that record range deletions in progress, in a store with a replication log. Each
/// value is the deletion's log record. See `delete_range`.
pub(crate) const DELETING: &[u8] = b"log/deleting/";
/// The prefix of the rows that record ingests whose SSTs are being attached, in a store with a replication
/// log. See `log::ingest`.
pub(crate) const ATTACHING: &[u8] = b"log/attaching/";
