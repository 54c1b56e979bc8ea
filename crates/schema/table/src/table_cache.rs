//! Caches the writers and decoders that DML needs for each table version, for use by all sessions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ahash::AHashMap;
use ilmenite_catalog::{ColumnInfo, TableId, TableInfo, TableRef};
use ilmenite_codec::{Handle, HandleRef, RowColumn, RowDecoder};
use ilmenite_error::Result;
use ilmenite_types::Datum;
use jiff::tz::TimeZone;
use parking_lot::Mutex;

use crate::{HandleMaker, PartialUpdate, RowExtender, TableWriter};

/// The maximum number of cached tables. When it is reached, the whole cache is cleared.
const KEPT_TABLES: usize = 4096;
/// The maximum number of cached column sets of a table. When it is reached, they are all removed.
const KEPT_UPDATES: usize = 32;

/// The cache of `WritableTable`s, shared by all sessions on a node.
#[derive(Default)]
pub struct TableCache {
    writable: Mutex<AHashMap<TableId, Arc<WritableTable>>>,
    opened: AtomicU64,
}

impl TableCache {
    /// Returns the number of cached tables.
    pub fn open_tables(&self) -> usize {
        self.writable.lock().len()
    }

    /// Returns the number of cache misses since the node started.
    pub fn opened_tables(&self) -> u64 {
        self.opened.load(Ordering::Relaxed)
    }

    pub fn writable(&self, table: &TableRef) -> Result<Arc<WritableTable>> {
        if let Some(found) = self.writable.lock().get(&table.id)
            && Arc::ptr_eq(found.writer.table(), table)
        {
            return Ok(found.clone());
        }
        let made = Arc::new(WritableTable::new(table)?);
        self.opened.fetch_add(1, Ordering::Relaxed);
        let mut kept = self.writable.lock();
        if kept.len() >= KEPT_TABLES {
            kept.clear();
        }
        kept.insert(table.id, made.clone());
        Ok(made)
    }
}

/// One version of a table's definition, with the encoders and decoders that DML needs.
pub struct WritableTable {
    pub writer: TableWriter,
    /// Decodes all columns, including the non-public columns of a running schema change.
    decoder: RowDecoder,
    /// Computes the values of all virtual generated columns.
    extension: RowExtender,
    handles: HandleMaker,
    /// The offset of the AUTO_INCREMENT column.
    pub auto_increment: Option<usize>,
    pub public: usize,
    pub has_timestamps: bool,
    /// The results of `partial_update`, by the assigned positions.
    updates: Mutex<AHashMap<Vec<usize>, Option<Arc<PartialUpdate>>>>,
}

impl WritableTable {
    pub fn new(table: &TableRef) -> Result<Self> {
        let layout = crate::handle_layout(table)?;
        let columns: Vec<RowColumn> = table
            .columns
            .iter()
            .map(crate::row_column)
            .collect::<Result<_, _>>()?;
        let auto_increment = table
            .public_columns()
            .position(|c| c.field_type.flags.has(ilmenite_types::FieldFlags::AUTO_INCREMENT));
        Ok(WritableTable {
            writer: TableWriter::new(table.clone())?,
            decoder: RowDecoder::new(&columns, &layout)?,
            extension: RowExtender::new(table, ColumnInfo::is_virtual)?,
            handles: HandleMaker::new(table)?,
            auto_increment,
            updates: Mutex::default(),
            public: table.public_columns().count(),
            has_timestamps: table
                .columns
                .iter()
                .any(|c| c.field_type.tp == ilmenite_types::TypeCode::Timestamp),
        })
    }

    pub fn info(&self) -> &TableInfo {
        self.writer.table()
    }

    /// Returns whether rows are keyed by a generated hidden row ID instead of a clustered primary key.
    pub fn generates_handles(&self) -> bool {
        matches!(self.handles, HandleMaker::Generated(_))
    }

    /// Returns the handle of a row with these values. `generated` is the row ID for a table without a
    /// clustered primary key.
    pub fn handle(
        &self,
        datums: &[Datum],
        generated: Option<i64>,
        zone: Option<&TimeZone>,
    ) -> Result<Handle> {
        Ok(self.handles.handle(datums, generated, zone)?)
    }

    /// Returns the work for an update that assigns only the columns at these positions, unless it needs whole rows.
    pub fn partial_update(&self, assigned: &[usize]) -> Result<Option<Arc<PartialUpdate>>> {
        if let Some(known) = self.updates.lock().get(assigned) {
            return Ok(known.clone());
        }
        let update = PartialUpdate::new(&self.writer, assigned)?.map(Arc::new);
        let mut updates = self.updates.lock();
        if updates.len() >= KEPT_UPDATES {
            updates.clear();
        }
        updates.insert(assigned.to_vec(), update.clone());
        Ok(update)
    }

    /// Replaces `row` by the result of `decode` in UTC, but may leave the columns that `update` does not need NULL.
    #[inline]
    pub fn decode_for(
        &self,
        update: &PartialUpdate,
        handle: HandleRef<'_>,
        stored: &bytes::Bytes,
        row: &mut Vec<Datum>,
    ) -> Result<()> {
        if !update.decode(handle, stored, row)? {
            *row = self.decode(handle, stored, None)?;
        }
        Ok(())
    }

    /// Decodes all columns of a stored row. TIMESTAMP values are converted to `zone`, or stay in UTC if it is
    /// `None`.
    pub fn decode(
        &self,
        handle: HandleRef<'_>,
        stored: &bytes::Bytes,
        zone: Option<&TimeZone>,
    ) -> Result<Vec<Datum>> {
        let mut datums = Vec::with_capacity(self.info().columns.len());
        if self.extension.is_empty() {
            self.decoder.decode(stored, handle, zone, &mut datums)?;
        } else {
            let row = self.extension.clone().extended(stored, handle)?;
            self.decoder.decode(&row, handle, zone, &mut datums)?;
        }
        Ok(datums)
    }
}
