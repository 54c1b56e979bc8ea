//! Defines everything that a running statement may use from its node and session.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{Catalog, TableId, TableInfo, TableRef};
use ilmenite_error::Result;
use ilmenite_plan::VirtualTable;
use ilmenite_store::StoreRef;
use ilmenite_table::{TableCache, WritableTable};
use ilmenite_types::Datum;
use parking_lot::Mutex;

use crate::result::Row;
use crate::spill::SpillDir;
use crate::statement::StatementContext;

#[derive(Clone, Copy)]
pub struct StatementEnv<'a> {
    pub store: &'a StoreRef,
    /// The catalog, which allocates AUTO_INCREMENT values and row IDs.
    pub catalog: &'a Catalog,
    pub tables: &'a TableCache,
    pub pins: &'a dyn PinnedTables,
    pub virtual_rows: &'a dyn VirtualRows,
    /// The directory for operators' spill files.
    pub spill_dir: &'a Arc<SpillDir>,
    pub statement: &'a StatementContext,
    pub settings: Settings,
    /// The part of a backfill that the statement runs, if it runs one.
    pub batch: Option<&'a crate::BackfillBatch>,
}

impl StatementEnv<'_> {
    pub(crate) fn is_in_batch(&self, key: &[u8]) -> bool {
        self.batch.is_none_or(|batch| batch.contains(key))
    }

    /// Returns the timestamp at which a backfill reads the rows that it does not change.
    pub(crate) fn batch_snapshot(&self) -> Option<ilmenite_store::Timestamp> {
        self.batch?.snapshot
    }

    /// Returns the writer for a table whose rows the statement changes.
    pub(crate) fn target(&self, table: &TableRef) -> Result<Arc<WritableTable>> {
        self.pins.check_not_followed(table)?;
        self.tables.writable(table)
    }
}

/// The session variables that affect execution.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub connection_id: u64,
    pub lock_wait_timeout: Duration,
    pub auto_increment_increment: u64,
    pub auto_increment_offset: u64,
    /// The next AUTO_INCREMENT value to use, if the session has set `insert_id`.
    pub insert_id: Option<u64>,
    /// The value of `sql_select_limit`. `u64::MAX` means no limit.
    pub select_limit: u64,
    /// Whether the client set CLIENT_FOUND_ROWS, which counts matched rows as affected even if they did not
    /// change.
    pub found_rows: bool,
    pub foreign_key_checks: bool,
    pub cte_max_recursion_depth: u64,
    /// The minimum number of rows read from a table for vectorized execution to be used. `u64::MAX` disables
    /// it.
    pub columns_min_rows: u64,
    /// The maximum number of cores that one statement may use.
    pub executor_concurrency: usize,
    pub vector_target_recall: f64,
    /// Whether queries may use the store's coprocessor.
    pub pushdown: bool,
}

/// Provides the table definitions that the transaction has pinned.
pub trait PinnedTables: Sync {
    fn pinned(&self, table: TableId) -> Option<TableRef>;

    /// Fails with error 1290 if the table follows a replication source, so that clients must not write to it.
    fn check_not_followed(&self, table: &TableInfo) -> Result<()>;
}

/// Produces the rows of virtual tables.
#[boxed_async]
pub trait VirtualRows: Sync {
    /// Returns the table's rows, optionally omitting those that `filter` rejects. Each row has one datum per
    /// column.
    async fn rows(&self, table: &Arc<dyn VirtualTable>, filter: &VirtualFilter) -> Result<Vec<Row>>;
}

/// Predicates pushed down to a virtual table, so that it can produce fewer rows. The table may still return
/// non-matching rows, because the query filters them again.
#[derive(Debug, Clone, Default)]
pub struct VirtualFilter {
    /// Pairs of a lowercase column name and its allowed values, from `=` and `IN` with constants.
    pub equals: Vec<(String, Vec<Datum>)>,
    /// The lowercase names of the columns that must be NULL.
    pub nulls: Vec<String>,
    /// The columns that the query does not read, spelled as in the table definition. The table may return any
    /// value for them.
    pub unread: Vec<String>,
    /// Whether a SHOW statement is reading the virtual table, in which case the result includes the session's
    /// temporary tables.
    pub of_session: bool,
    /// Set if the reader accepts the rows in pages. A table may still return all rows at once.
    pub cursor: Option<VirtualCursor>,
}

/// The position of a paged read of a virtual table. The reader asks again as long as the table saves one.
#[derive(Debug, Clone, Default)]
pub struct VirtualCursor(Arc<Mutex<Option<Box<dyn Any + Send>>>>);

impl VirtualCursor {
    pub fn save(&self, position: impl Any + Send) {
        *self.0.lock() = Some(Box::new(position));
    }

    /// Removes and returns the saved position. There is none before the first page.
    pub fn take<T: Any>(&self) -> Option<T> {
        Some(*self.0.lock().take()?.downcast().ok()?)
    }

    pub(crate) fn has_more(&self) -> bool {
        self.0.lock().is_some()
    }
}

impl VirtualFilter {
    /// Creates a filter for the rows in which `column` equals `value`.
    pub fn equal(column: &str, value: &str) -> Self {
        VirtualFilter::default().and(column, value)
    }

    pub fn and(mut self, column: &str, value: &str) -> Self {
        self.equals
            .push((column.to_lowercase(), vec![Datum::text(value)]));
        self
    }

    /// Returns whether a row with `value` in `column` may match. The comparison is case-insensitive, so it is
    /// never stricter than the query's own filter.
    pub fn admits(&self, column: &str, value: &str) -> bool {
        self.equals
            .iter()
            .filter(|(name, _)| name.eq_ignore_ascii_case(column))
            .all(|(_, values)| {
                values.iter().any(|datum| match datum {
                    Datum::Bytes(bytes) => String::from_utf8_lossy(bytes)
                        .to_lowercase()
                        .trim_end()
                        .eq(value.to_lowercase().trim_end()),
                    // Non-string values use other comparison rules, so leave them to the query's own filter.
                    _ => true,
                })
            })
    }

    /// Returns whether the query reads any of these columns.
    pub fn reads(&self, columns: &[&str]) -> bool {
        let is_unread = |column: &&str| self.unread.iter().any(|name| name == column);
        !columns.iter().all(is_unread)
    }

    /// Returns the string that `column` must equal, if the query allows exactly one value.
    pub fn only(&self, column: &str) -> Option<String> {
        let (_, values) = self
            .equals
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(column))?;
        match &values[..] {
            [Datum::Bytes(bytes)] => String::from_utf8(bytes.to_vec()).ok(),
            _ => None,
        }
    }
}
