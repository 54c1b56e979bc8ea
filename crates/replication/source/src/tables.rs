//! Maps row keys to tables, and decodes stored rows into the columns that the log shows.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_binlog::{RowEncoder, TableColumn};
use ilmenite_catalog::{ColumnInfo, IndexInfo, SchemaState, SchemaView, TableId, TableInfo};
use ilmenite_codec::{HandleRef, RowDecoder};
use ilmenite_error::{Error, Result};
use ilmenite_table::{RowExtender, handle_layout, row_column};
use ilmenite_types::Datum;

use crate::error::codec_error;
use crate::time_zones::replica_zone;

/// A table as the log shows it: its public columns, in order.
pub(crate) struct LoggedTable {
    pub id: TableId,
    pub encoder: RowEncoder,
    /// False if the old server of a migration stores the table in a non-transactional engine.
    pub is_transactional: bool,
    /// The zone in which a replica must evaluate the table's expressions, if they depend on one.
    pub time_zone: Option<String>,
    /// The positions of the columns on which a primary or unique key depends.
    unique_columns: Vec<usize>,
}

impl LoggedTable {
    pub(crate) fn new(database: &str, table: &TableInfo) -> Result<LoggedTable> {
        let public: Vec<&ColumnInfo> = table.public_columns().collect();
        let position = |offset: usize| public.iter().position(|column| column.offset == offset);
        let handle = table.handle_column().and_then(|column| position(column.offset));
        let indexes = || table.indexes.iter().filter(|i| i.state == SchemaState::Public);
        let primary_key: Vec<(usize, u32)> = match handle {
            Some(handle) => vec![(handle, 0)],
            None => indexes()
                .filter(|index| index.primary)
                .flat_map(|index| &index.columns)
                .filter_map(|part| Some((position(part.offset)?, part.length.max(0) as u32)))
                .collect(),
        };
        let is_unique = |at: &usize| {
            let mut unique = indexes().filter(|index| index.unique || index.primary);
            handle == Some(*at) || unique.any(|index| depends_on(table, index, public[*at]))
        };
        let types: Vec<_> = public.iter().map(|column| column.published_type()).collect();
        let columns = public.iter().zip(&types).map(|(column, field_type)| TableColumn {
            name: &column.name.original,
            field_type,
            visible: !column.invisible,
        });
        let (name, columns) = (&table.name.original, columns.collect::<Vec<_>>());
        let encoder = RowEncoder::new(table.id as u64, database, name, &columns, &primary_key);
        Ok(LoggedTable {
            is_transactional: true,
            time_zone: replica_zone(table),
            id: table.id,
            encoder: encoder.map_err(codec_error)?,
            unique_columns: (0..public.len()).filter(is_unique).collect(),
        })
    }

    /// Returns whether an update may give the row another value in a primary or unique key.
    pub(crate) fn changes_unique_value(&self, before: &[Datum], after: &[Datum]) -> bool {
        self.unique_columns.iter().any(|at| before[*at] != after[*at])
    }
}

/// Returns whether a change of `column` may change a row's entries in `index`.
fn depends_on(table: &TableInfo, index: &IndexInfo, column: &ColumnInfo) -> bool {
    let mut parts = index
        .columns
        .iter()
        .filter_map(|part| table.columns.get(part.offset));
    let reads = |part: &ColumnInfo| !part.is_shown() && part.generated.reads.contains_key(&column.name.lower);
    !index.condition.is_empty() || parts.any(|part| part.id == column.id || reads(part))
}

/// A decoder of stored rows into the values of a table's public columns.
pub(crate) struct StoredRowDecoder {
    virtual_columns: RowExtender,
    decoder: RowDecoder,
}

impl StoredRowDecoder {
    pub(crate) fn new(table: &TableInfo) -> Result<StoredRowDecoder> {
        let columns = table.public_columns().map(row_column);
        let columns = columns.collect::<ilmenite_table::Result<Vec<_>>>()?;
        Ok(StoredRowDecoder {
            virtual_columns: RowExtender::new(table, |column| column.is_shown() && column.is_virtual())?,
            decoder: RowDecoder::new(&columns, &handle_layout(table)?)?,
        })
    }

    /// Replaces `values` with the row's values. TIMESTAMP values are in UTC.
    pub(crate) fn decode(
        &mut self,
        row: &Bytes,
        handle: HandleRef<'_>,
        values: &mut Vec<Datum>,
    ) -> Result<()> {
        values.clear();
        match self.virtual_columns.extended(row, handle) {
            Ok(extended) => self.decoder.decode(&extended, handle, None, values)?,
            // A virtual column is added without a scan, so its expression can fail for an older row. Such a
            // row has no value to log, and a replica computes virtual columns itself.
            Err(ilmenite_table::Error::Expression(_)) => self.decoder.decode(row, handle, None, values)?,
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

/// The logged tables of one schema version, which are prepared when their first row changes.
pub(crate) struct LoggedTables {
    view: SchemaView,
    /// The table of each partition.
    partitions: Option<HashMap<TableId, TableId>>,
    prepared: HashMap<TableId, (Arc<LoggedTable>, StoredRowDecoder)>,
}

impl LoggedTables {
    pub(crate) fn new(view: SchemaView) -> LoggedTables {
        LoggedTables {
            view,
            partitions: None,
            prepared: HashMap::new(),
        }
    }

    pub(crate) fn view(&self) -> &SchemaView {
        &self.view
    }

    /// Returns the table whose rows have `physical_id` in their keys. Returns `None` if clients cannot see
    /// those rows, as in a shadow table, a future partition, a temporary table or a dropped table.
    pub(crate) fn get(
        &mut self,
        physical_id: TableId,
    ) -> Result<Option<&mut (Arc<LoggedTable>, StoredRowDecoder)>> {
        let Some(id) = self.table_of(physical_id) else {
            return Ok(None);
        };
        if !self.prepared.contains_key(&id) {
            let (Some(database), Some(table)) = (self.view.schema_of(id), self.view.table_by_id(id)) else {
                return Ok(None);
            };
            if table.is_unreadable() {
                self.view.check_usable(table).map_err(Error::from)?;
            }
            if [database.state, table.state] != [SchemaState::Public; 2] || !table.has_rows() {
                return Ok(None);
            }
            let logged = Arc::new(LoggedTable {
                is_transactional: self
                    .view
                    .reverse_stream()
                    .is_none_or(|stream| stream.is_transactional(id)),
                ..LoggedTable::new(&database.name.original, table)?
            });
            self.prepared.insert(id, (logged, StoredRowDecoder::new(table)?));
        }
        Ok(self.prepared.get_mut(&id))
    }

    fn table_of(&mut self, physical_id: TableId) -> Option<TableId> {
        let table = self.view.table_by_id(physical_id);
        if table.is_some_and(|table| table.partition.is_none()) {
            return Some(physical_id);
        }
        let partitions = self.partitions.get_or_insert_with(|| {
            let partitioned = self.view.all_tables().filter(|table| table.partition.is_some());
            let ids = partitioned.flat_map(|table| table.physical_ids().map(|id| (id, table.id)));
            ids.collect()
        });
        partitions.get(&physical_id).copied()
    }
}
