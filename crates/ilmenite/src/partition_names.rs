//! Names the table or index behind a key prefix, for the embedded store's reports of corrupt data.

use std::sync::Arc;

use ilmenite_catalog::{Catalog, SchemaView};
use ilmenite_codec::key::{TableKey, decode_table_id, decode_table_key};
use ilmenite_embedded::PartitionNamer;

/// Returns the function that names partitions. Without a catalog, as in `ilmenite store`, it gives their ids.
pub(crate) fn namer(catalog: Option<&Arc<Catalog>>) -> PartitionNamer {
    // The reference is weak, because the catalog owns the store.
    let catalog = catalog.map(Arc::downgrade).unwrap_or_default();
    Box::new(move |prefix| describe(prefix, catalog.upgrade().map(|catalog| catalog.view()).as_deref()))
}

fn describe(prefix: &[u8], view: Option<&SchemaView>) -> String {
    let Some(id) = decode_table_id(prefix) else {
        return format!("the keys with prefix {}", prefix.escape_ascii());
    };
    if id == ilmenite_source::BINARY_LOG_TABLE_ID {
        return "the binary log".into();
    }
    // The id in a key can be that of a partition.
    let table = view.and_then(|view| view.all_tables().find(|table| table.ids_in_keys().contains(&id)));
    let name = view
        .zip(table)
        .and_then(|(view, table)| view.qualified_name(table.id));
    let name = name.unwrap_or_else(|| format!("with id {id}"));
    let Ok(TableKey::Index { index_id, .. }) = decode_table_key(prefix) else {
        return format!("the rows of table {name}");
    };
    match table.and_then(|table| table.index_by_id(index_id)) {
        Some(index) => format!("index {} of table {name}", index.name),
        None => format!("the index with id {index_id} of table {name}"),
    }
}
