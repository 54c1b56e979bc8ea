//! Defines what a new schema version adds to the log, and appends it. `ddl` decides on the actions.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_binlog::{Query, QueryStatus};
use ilmenite_catalog::{MetaReader, SchemaDiff, SchemaView, TableId, TableRef};
use ilmenite_codec::key::{RECORD_PREFIX_LEN, decode_record_handle, record_prefix};
use ilmenite_error::{Error, Result};
use ilmenite_store::{KeyRange, KvBatch, Scan, ScanOptions, StoreRef, Timestamp};
use ilmenite_types::Datum;

use crate::layout::EventStamp;
use crate::tables::{LoggedTable, StoredRowDecoder};
use crate::transaction::TransactionBuilder;
use crate::writer::LogWriter;

/// A commit that changes the schema version.
pub(crate) struct SchemaChange<'a> {
    pub before: &'a SchemaView,
    pub after: &'a SchemaView,
    pub diffs: &'a [SchemaDiff],
    pub commit_ts: Timestamp,
}

/// Returns the changes of the schema versions that the commit at `commit_ts` has added to `before`.
pub(crate) async fn read_diffs(
    store: &StoreRef,
    before: &SchemaView,
    after: &SchemaView,
    commit_ts: Timestamp,
) -> Result<Vec<SchemaDiff>> {
    let meta = MetaReader::at(store, commit_ts);
    let mut diffs = Vec::new();
    for version in before.version() + 1..=after.version() {
        let missing = || Error::bug(format!("the changes of schema version {version} are missing"));
        diffs.push(meta.diff(version).await?.ok_or_else(missing)?);
    }
    Ok(diffs)
}

/// One transaction that a schema change adds to the log.
pub(crate) enum LogAction {
    /// A statement, with the settings of the session in which it must run.
    Statement {
        /// The database of the statement's object, by which replicas filter the statement.
        database: String,
        /// Whether `database` is also the default database. It cannot be for CREATE DATABASE.
        uses_database: bool,
        sql: String,
        status: Box<QueryStatus>,
    },
    /// The row changes that turn `old` into `new`, as rows of `table`. All three must have the same public
    /// columns.
    Rows {
        database: String,
        table: TableRef,
        old: Option<RowSet>,
        new: Option<RowSet>,
    },
    /// An event that stops every replica, because the log lacks a change.
    Incident { message: String },
}

/// The rows of a table, or of some of its partitions, in one snapshot.
pub(crate) struct RowSet {
    pub table: TableRef,
    pub physical_ids: Vec<TableId>,
    pub ts: Timestamp,
    /// The definition to whose types a replica has converted the rows, if it has. It has the same columns.
    pub converted_to: Option<TableRef>,
}

impl LogAction {
    pub(crate) async fn append(
        self,
        store: &StoreRef,
        stamp: EventStamp,
        builder: &mut TransactionBuilder,
        writer: &mut LogWriter,
    ) -> Result<()> {
        let mut event = Vec::new();
        match self {
            LogAction::Statement {
                database,
                uses_database,
                sql,
                status,
            } => {
                let query = Query {
                    database,
                    status: *status,
                    text: sql.into(),
                    ..Query::default()
                };
                match uses_database {
                    true => stamp.writer(&mut event, 0).query(&query),
                    false => stamp.writer(&mut event, 0).query_without_use(&query),
                }
            }
            LogAction::Incident { message } => stamp.writer(&mut event, 0).incident(&message),
            LogAction::Rows {
                database,
                table,
                old,
                new,
            } => {
                add_differences(store, &database, &table, old, new, builder).await?;
                return builder.finish(writer).await;
            }
        }
        writer.begin_transaction(stamp, event.len() as u64);
        writer.append(&mut event).await
    }
}

/// Adds the changes that turn `old` into `new`. Rows are matched by partition and handle. A row without a
/// match is deleted or inserted, so the result is right even if the two sets have unrelated keys.
async fn add_differences(
    store: &StoreRef,
    database: &str,
    table: &TableRef,
    old: Option<RowSet>,
    new: Option<RowSet>,
    builder: &mut TransactionBuilder,
) -> Result<()> {
    let width = table.public_columns().count();
    let mut sets = old.iter().chain(&new);
    if sets.any(|set| set.table.public_columns().count() != width) {
        return Err(Error::bug(format!(
            "cannot log the rows of {database}.{}, because their columns differ from the table's",
            table.name
        )));
    }
    let logged = Arc::new(LoggedTable::new(database, table)?);
    let (mut old, mut new) = (RowCursor::new(store, old)?, RowCursor::new(store, new)?);
    loop {
        old.fill().await?;
        new.fill().await?;
        let order = match (old.key(), new.key()) {
            (None, None) => return Ok(()),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(old), Some(new)) => old.cmp(&new),
        };
        let before = if order.is_le() { old.take()? } else { None };
        let after = if order.is_ge() { new.take()? } else { None };
        builder.add(&logged, before, after)?;
    }
}

/// A position in the rows of a `RowSet`.
struct RowCursor<'a> {
    store: &'a StoreRef,
    set: Option<(RowSet, StoredRowDecoder)>,
    /// The number of partitions whose scan has started.
    opened: usize,
    scan: Option<Box<dyn Scan>>,
    batch: KvBatch,
    at: usize,
    values: Vec<Datum>,
}

impl<'a> RowCursor<'a> {
    fn new(store: &'a StoreRef, set: Option<RowSet>) -> Result<Self> {
        let decoder = set.as_ref().map(|set| StoredRowDecoder::new(&set.table));
        Ok(RowCursor {
            store,
            set: set.zip(decoder.transpose()?),
            opened: 0,
            scan: None,
            batch: KvBatch::new(),
            at: 0,
            values: Vec::new(),
        })
    }

    /// Reads until there is a current row, or until the end.
    async fn fill(&mut self) -> Result<()> {
        while self.at == self.batch.len() {
            if let Some(scan) = &mut self.scan {
                // An in-process scan never waits, and other tasks share this thread.
                tokio::task::yield_now().await;
                self.at = 0;
                if !scan.next_batch(&mut self.batch).await? {
                    self.batch.clear();
                    self.scan = None;
                }
                continue;
            }
            let next = |(set, _): &(RowSet, _)| Some((*set.physical_ids.get(self.opened)?, set.ts));
            let Some((id, ts)) = self.set.as_ref().and_then(next) else {
                break;
            };
            let options = ScanOptions {
                bypass_cache: true,
                ..ScanOptions::default()
            };
            let range = KeyRange::prefix(&record_prefix(id));
            self.scan = Some(self.store.scan(range, ts, options)?);
            self.opened += 1;
        }
        Ok(())
    }

    /// Returns the number of the current row's partition, and the row's encoded handle.
    fn key(&self) -> Option<(usize, &[u8])> {
        (self.at < self.batch.len()).then(|| (self.opened, &self.batch.key(self.at)[RECORD_PREFIX_LEN..]))
    }

    /// Decodes the current row, and moves past it.
    fn take(&mut self) -> Result<Option<&[Datum]>> {
        let Some((set, decoder)) = &mut self.set else {
            return Ok(None);
        };
        let handle = decode_record_handle(self.batch.key(self.at))?;
        let row = Bytes::copy_from_slice(self.batch.value(self.at));
        decoder.decode(&row, handle, &mut self.values)?;
        if let Some(new) = &set.converted_to {
            let columns = set
                .table
                .public_columns()
                .zip(new.public_columns())
                .zip(&mut self.values);
            for ((was, column), value) in
                columns.filter(|((was, column), value)| was.id != column.id && !value.is_null())
            {
                *value = ilmenite_table::clip_to_column(value, &was.field_type, column);
            }
        }
        self.at += 1;
        Ok(Some(&self.values))
    }
}
