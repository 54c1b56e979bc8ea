//! Compiles one version of a followed table: its writer, its row decoder and the keys that find its rows.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, IndexInfo, SchemaState, TableId, TableInfo, TableRef};
use ilmenite_codec::{IndexEncoder, RowColumn, RowDecoder, table_prefix};
use ilmenite_error::{Error, Result};
use ilmenite_table::{
    HandleMaker, IndexCodec, Partitioner, RowId, TableWriter, handle_layout, row_column, value_text,
};
use ilmenite_types::{Datum, FieldFlags};

/// The maximum number of columns by which an error message identifies a row.
const DESCRIBED_COLUMNS: usize = 8;

/// A table that row events change. A row of it has one value for each of `TableInfo::columns`, with TIMESTAMP
/// values in UTC. The values of virtual columns are usually NULL.
pub(super) struct TargetTable {
    pub database: String,
    pub writer: TableWriter,
    pub handles: HandleMaker,
    /// The offsets of the columns that the source has too and that rows store.
    pub stored_columns: Vec<usize>,
    /// The offsets of the primary key's columns. The list is empty if there is no primary key.
    pub primary_key: Vec<usize>,
    /// The indexes whose keys can be computed from a row's stored columns.
    pub indexes: Vec<TargetIndex>,
    pub auto_increment: Option<usize>,
    /// The last hidden row id, if this is a private table of a restore, which has no stored counters.
    pub private_row_id: Option<Arc<AtomicU64>>,
    partitioner: Option<Arc<Partitioner>>,
    decoder: RowDecoder,
    /// Whether writing a row needs generated values that the source does not supply.
    derives: bool,
}

/// A secondary index or a nonclustered primary key.
pub(super) struct TargetIndex {
    /// The offsets of the index's columns.
    pub columns: Vec<usize>,
    pub unique: bool,
    pub local: bool,
    /// Whether the index has an entry for every row, so that it can be used to find rows.
    pub is_complete: bool,
    pub codec: IndexCodec,
    is_global: bool,
    encoder: IndexEncoder,
}

/// A row as the replica has stored it.
pub(super) struct StoredRow {
    pub id: RowId,
    pub encoded: Bytes,
    pub datums: Vec<Datum>,
}

impl TargetIndex {
    pub(super) fn new(table: &TableInfo, index: &IndexInfo) -> Result<Self> {
        let codec = IndexCodec::new(table, index)?;
        Ok(TargetIndex {
            columns: index.columns.iter().map(|part| part.offset).collect(),
            unique: index.unique,
            local: index.local,
            is_complete: index.state == SchemaState::Public && index.has_each_row(),
            is_global: index.is_global(),
            encoder: codec.encoder()?,
            codec,
        })
    }

    /// Returns the key prefix of the entries that begin with `values`, for rows in `partition`. If the index
    /// is unique and no value is missing or NULL, this is the entry's whole key.
    pub(super) fn prefix(&self, partition: TableId, values: &[Datum]) -> Result<Bytes> {
        let mut key = Vec::with_capacity(48);
        self.encoder.encode_values(values, None, &mut key)?;
        if !self.is_global {
            let prefix = table_prefix(partition);
            key[..prefix.len()].copy_from_slice(&prefix);
        }
        Ok(key.into())
    }
}

/// Returns a row's values at these offsets.
pub(super) fn values_at(datums: &[Datum], offsets: &[usize]) -> Vec<Datum> {
    offsets.iter().map(|at| datums[*at].clone()).collect()
}

impl TargetTable {
    pub(super) fn new(database: &str, table: &TableRef) -> Result<Self> {
        let columns: Vec<RowColumn> = table.columns.iter().map(row_column).collect::<Result<_, _>>()?;
        let stored = table.public_columns().filter(|column| !column.is_virtual());
        let stored_columns: Vec<usize> = stored.map(|column| column.offset).collect();
        let mut indexes = Vec::new();
        for index in table.maintained_indexes() {
            let mut parts = index.columns.iter();
            if parts.all(|part| stored_columns.contains(&part.offset)) {
                indexes.push(TargetIndex::new(table, index)?);
            }
        }
        let primary_key = match (table.handle_column(), table.primary_index()) {
            (Some(column), _) => vec![column.offset],
            (None, Some(index)) => index.columns.iter().map(|part| part.offset).collect(),
            (None, None) => Vec::new(),
        };
        let is_partitioned =
            table.partition.is_some() || table.repartition_target.is_some() || table.exchange_rule.is_some();
        let is_derived = |column: &ColumnInfo| match column.is_virtual() {
            true => is_partitioned && column.is_shown(),
            false => column.is_replaced() || (column.is_generated() && !column.is_shown()),
        };
        let is_auto = |column: &ColumnInfo| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT);
        Ok(TargetTable {
            database: database.to_owned(),
            writer: TableWriter::new(table.clone())?,
            handles: HandleMaker::new(table)?,
            stored_columns,
            primary_key,
            indexes,
            auto_increment: table.public_columns().position(is_auto),
            private_row_id: None,
            partitioner: Partitioner::for_table(table)?,
            decoder: RowDecoder::new(&columns, &handle_layout(table)?)?,
            derives: table.columns.iter().any(is_derived),
        })
    }

    pub(super) fn info(&self) -> &TableInfo {
        self.writer.table()
    }

    pub(super) fn name(&self) -> String {
        format!("{}.{}", self.database, self.info().name)
    }

    pub(super) fn decode(&self, id: RowId, encoded: Bytes) -> Result<StoredRow> {
        let mut datums = Vec::new();
        self.decoder
            .decode(&encoded, id.handle.as_ref(), None, &mut datums)?;
        Ok(StoredRow { id, encoded, datums })
    }

    /// Computes the generated values that a row needs and that the source has not supplied. `omitted` lists
    /// the stored generated columns that the row image lacks.
    pub(super) fn derive(&self, datums: &mut [Datum], omitted: &[usize]) -> Result<()> {
        if !self.derives && omitted.is_empty() {
            return Ok(());
        }
        let is_missing = |at: usize| {
            let column = &self.info().columns[at];
            match column.is_virtual() {
                true => column.is_shown(),
                false => !column.is_shown() || omitted.contains(&at),
            }
        };
        Ok(self.writer.derive_missing(datums, &is_missing)?)
    }

    /// Returns the offsets of the columns that determine a row's partition.
    pub(super) fn partition_columns(&self) -> &[usize] {
        self.partitioner.as_deref().map_or(&[], Partitioner::columns)
    }

    /// Returns the id under which a row is stored, or `None` if it fits no partition.
    pub(super) fn partition_of(&self, datums: &[Datum]) -> Result<Option<TableId>> {
        Ok(match &self.partitioner {
            Some(partitioner) => partitioner.locate(datums, None)?.map(|at| partitioner.ids()[at]),
            None => Some(self.info().id),
        })
    }

    /// Returns the row that an index entry points to, or `None` if the entry is left over from a dropped
    /// partition.
    pub(super) fn row_of(&self, index: &TargetIndex, key: &[u8], value: &[u8]) -> Result<Option<RowId>> {
        let row = index.codec.row_of(key, value)?;
        let partitioner = self.partitioner.as_deref();
        let is_dropped = partitioner.is_some_and(|partitioner| partitioner.position_of(row.table).is_none());
        Ok((!is_dropped).then_some(row))
    }

    /// Returns error 1032 for the row with these values, of which only the columns `known` are meaningful.
    pub(super) fn row_mismatch(&self, datums: &[Datum], known: &[usize], problem: &str) -> Error {
        let has_key = !self.primary_key.is_empty() && self.primary_key.iter().all(|at| known.contains(at));
        let columns = if has_key { &self.primary_key[..] } else { known };
        let key: Vec<String> = (columns.iter().take(DESCRIBED_COLUMNS))
            .map(|at| {
                let column = &self.info().columns[*at];
                format!("{}={}", column.name, value_text(&column.field_type, &datums[*at]))
            })
            .collect();
        Error::replica_row_mismatch(self.name(), format!("the row ({}) {problem}", key.join(", ")))
    }
}
