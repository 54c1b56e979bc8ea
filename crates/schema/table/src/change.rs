//! Defines the row changes that the table writer accepts and the outcomes that it reports.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_catalog::{Catalog, IndexId, TableId};
use ilmenite_codec::Handle;
use ilmenite_codec::key::record_key;
use ilmenite_store::Timestamp;
use ilmenite_types::Datum;
use jiff::tz::TimeZone;

use crate::partial_update::PartialUpdate;

/// The options for writing a batch of rows.
#[derive(Clone, Copy)]
pub struct WriteOptions<'a> {
    /// The for-update timestamp of a pessimistic transaction. A newer committed version causes a write
    /// conflict, so a caller that has locked its old rows passes `Timestamp::MAX`. An optimistic transaction
    /// reads at its start timestamp, and the store checks for conflicts at commit.
    pub for_update_ts: Timestamp,
    /// The maximum time to wait for another transaction's lock. Zero means no waiting.
    pub wait: Duration,
    /// The time zone of the rows' TIMESTAMP values, or `None` for UTC.
    pub zone: Option<&'a TimeZone>,
    /// Whether foreign keys are enforced.
    pub foreign_keys: bool,
    /// Whether the key of a missing parent stays locked, as it does above READ COMMITTED.
    pub locks_gaps: bool,
    pub duplicates: DuplicateHandling,
    /// If set, the only partitions that rows may be written to.
    pub partitions: Option<&'a [TableId]>,
    /// The allocator of row numbers, which is required while a job numbers the table's rows.
    pub catalog: Option<&'a Catalog>,
    /// Whether the transaction has locked each old row exclusively, and has not written it since it read `stored`.
    pub has_locked_old_rows: bool,
    /// If set, all changes are updates of these columns, and need only the values that they decode.
    pub updated: Option<&'a PartialUpdate>,
}

impl WriteOptions<'_> {
    /// Returns whether the statement fails at the last of these outcomes, so that it must lock no more rows.
    pub(crate) fn stops_after(&self, outcomes: &[RowOutcome]) -> bool {
        self.duplicates == DuplicateHandling::Fail
            && matches!(
                outcomes.last(),
                Some(RowOutcome::Duplicate { .. } | RowOutcome::NoParent { .. } | RowOutcome::Misplaced(_))
            )
    }
}

/// The action of a statement when a key that it writes exists. As in InnoDB, this decides how the
/// existing key is locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DuplicateHandling {
    /// The statement fails, and keeps a shared lock. The later rows are not written and get no outcome.
    Fail,
    /// The statement skips the row, and keeps a shared lock. Duplicates are likely.
    Ignore,
    /// The statement updates or replaces the existing row, so the lock is exclusive.
    #[default]
    Change,
}

/// A row to be written: its handle and its values, in the order of `TableInfo::columns`.
///
/// The values include non-public columns. `TableWriter::complete` fills those in for an inserted row, and an
/// updated row keeps its previous values for them.
#[derive(Debug, Clone, Copy)]
pub struct Row<'a> {
    pub handle: &'a Handle,
    pub datums: &'a [Datum],
}

/// The identity of a stored row. It includes the partition, because rows in different partitions may have the
/// same handle.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowId {
    /// The id of the row's partition, or of the table if it is not partitioned.
    pub table: TableId,
    pub handle: Handle,
}

impl RowId {
    /// Returns the row's record key.
    pub fn key(&self) -> Vec<u8> {
        record_key(self.table, self.handle.as_ref())
    }
}

/// An existing row that is to be updated or deleted.
#[derive(Debug, Clone, Copy)]
pub struct OldRow<'a> {
    /// The id of the row's partition or table, as in [`RowId`].
    pub table: TableId,
    pub handle: &'a Handle,
    /// The encoded row as the statement read it from the store. If `None`, the writer reads it. Old index
    /// entries are computed from these bytes, because values that went through a time zone conversion may not
    /// match.
    pub stored: Option<&'a Bytes>,
}

/// A change to one row: a delete if only `old` is set, an insert if only `new` is set, and an update if both
/// are.
#[derive(Debug, Clone, Copy)]
pub struct RowChange<'a> {
    pub old: Option<OldRow<'a>>,
    pub new: Option<Row<'a>>,
}

/// The result of applying one row change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowOutcome {
    Written,
    /// The row violates a unique key. Nothing was written for it, and only the violated key stays locked.
    Duplicate {
        /// The violated unique index, or `None` for the clustered primary key.
        index: Option<IndexId>,
        /// The existing row that has the same key.
        existing: RowId,
    },
    /// The old row does not exist, so nothing was written.
    Missing,
    /// The row fits no partition, or none of the partitions that the statement may write. Nothing was
    /// written. Contains the error to report.
    Misplaced(ilmenite_error::Error),
    /// The row's parent under this foreign key does not exist. Nothing was written.
    NoParent {
        foreign_key: i64,
    },
    /// A row in the table `child` references the row through this foreign key. Nothing was written.
    Referenced {
        child: TableId,
        foreign_key: i64,
    },
}

/// Returns whether two values are stored identically. JSON 1 and 1.0 are not, nor are the doubles 0 and -0,
/// although they compare as equal.
#[inline]
pub fn is_same_value(old: &Datum, new: &Datum) -> bool {
    match (old, new) {
        (Datum::Json(old), Datum::Json(new)) => old.as_slice() == new.as_slice(),
        (Datum::Double(old), Datum::Double(new)) => old.to_bits() == new.to_bits(),
        (Datum::Float(old), Datum::Float(new)) => old.to_bits() == new.to_bits(),
        (old, new) => old == new,
    }
}
