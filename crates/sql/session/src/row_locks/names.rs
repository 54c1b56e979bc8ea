//! Finds the table, partition and index that contain a locked key.

use std::fmt;

use ilmenite_catalog::{OpenTransaction, SchemaView, TableRef};
use ilmenite_error::KeyLocation;
use ilmenite_types::identifier;

/// An index with its table's definition, which stays usable after the table is dropped.
pub struct LockedIndex {
    pub schema: Option<String>,
    pub table: TableRef,
    pub(super) location: KeyLocation,
}

impl LockedIndex {
    /// Finds the index of `key` among the tables that a transaction uses.
    pub fn in_transaction(view: &SchemaView, open: &OpenTransaction, key: &[u8]) -> Option<Self> {
        Self::among(
            view,
            open.tables.iter().map(|used| &used.table),
            KeyLocation::of(key)?,
        )
    }

    pub(crate) fn in_catalog(view: &SchemaView, location: KeyLocation) -> Option<Self> {
        let tables = view.table_by_id(location.physical_id).into_iter();
        Self::among(view, tables.chain(view.all_tables()), location)
    }

    fn among<'t>(
        view: &SchemaView,
        mut tables: impl Iterator<Item = &'t TableRef>,
        location: KeyLocation,
    ) -> Option<Self> {
        // The keys of a global index have the ID of the partitioned table itself.
        let id = location.physical_id;
        let table = tables.find(|table| table.id == id || table.physical_ids().any(|other| other == id))?;
        Some(LockedIndex {
            schema: view
                .schema_of(table.id)
                .map(|schema| schema.name.original.clone()),
            table: table.clone(),
            location,
        })
    }

    pub fn name(&self) -> Option<&str> {
        match self.location.index_id {
            None if self.table.has_clustered_key() => Some("PRIMARY"),
            None => Some("GEN_CLUST_INDEX"),
            Some(id) => Some(&self.table.index_by_id(id)?.name.original),
        }
    }

    pub fn partition(&self) -> Option<&str> {
        let mut partitions = self.table.partition.as_ref()?.definitions.iter();
        let partition = partitions.find(|partition| partition.id == self.location.physical_id)?;
        Some(&partition.name.original)
    }
}

impl fmt::Display for LockedIndex {
    /// Formats the names as InnoDB does in a deadlock report.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let schema = identifier(self.schema.as_deref().unwrap_or("?"));
        let (index, table) = (self.name().unwrap_or("?"), identifier(&self.table.name.original));
        write!(f, "index {index} of table {schema}.{table}")?;
        match self.partition() {
            Some(partition) => write!(f, " /* Partition {} */", identifier(partition)),
            None => Ok(()),
        }
    }
}
