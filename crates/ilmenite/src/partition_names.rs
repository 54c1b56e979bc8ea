//! Names the table or index behind a key prefix, for the embedded store's reports of corrupt data.

use std::sync::Arc;

use ilmenite_catalog::{Catalog, TableInfo};
use ilmenite_codec::key::{TableKey, decode_table_id, decode_table_key};
use ilmenite_embedded::PartitionNamer;

/// Returns the function that names partitions. Without a catalog, as in `ilmenite store`, it gives their ids.
pub(crate) fn namer(catalog: Option<&Arc<Catalog>>) -> PartitionNamer {
    // The reference is weak, because the catalog owns the store.
    let catalog = catalog.map(Arc::downgrade).unwrap_or_default();
    Box::new(move |prefix| {
        let view = catalog.upgrade().map(|catalog| catalog.view());
        let table = view.as_ref().and_then(|view| {
            let table = view.all_tables().find(|table| has_key(table, prefix))?;
            Some((view.qualified_name(table.id)?, table))
        });
        describe(prefix, table.as_ref().map(|(name, table)| (&name[..], &***table)))
    })
}

/// Returns whether the key belongs to the table or to one of its partitions.
pub(crate) fn has_key(table: &TableInfo, key: &[u8]) -> bool {
    decode_table_id(key).is_some_and(|id| table.ids_in_keys().contains(&id))
}

/// Describes the keys with this prefix. `table` has the qualified name and the definition of their table.
pub(crate) fn describe(prefix: &[u8], table: Option<(&str, &TableInfo)>) -> String {
    let Some(id) = decode_table_id(prefix) else {
        return format!("the keys with prefix {}", prefix.escape_ascii());
    };
    if id == ilmenite_source::BINARY_LOG_TABLE_ID {
        return "the binary log".into();
    }
    let name = table.map_or_else(|| format!("with id {id}"), |(name, _)| name.to_owned());
    let Ok(TableKey::Index { index_id, .. }) = decode_table_key(prefix) else {
        return format!("the rows of table {name}");
    };
    match table.and_then(|(_, table)| table.index_by_id(index_id)) {
        Some(index) => format!("index {} of table {name}", index.name),
        None => format!("the index with id {index_id} of table {name}"),
    }
}
