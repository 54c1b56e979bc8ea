//! Identifies AUTO_INCREMENT and sequence counters among raw metadata keys, for readers of the change feed.

use ilmenite_store::KeyRange;

use crate::meta::{auto_id_key, sequence_key};
use crate::{SchemaId, TableInfo};

/// Returns the range of the schema metadata, which includes the counters and the schema version.
pub fn metadata_range() -> KeyRange {
    KeyRange::prefix(b"m")
}

/// Returns the key of a sequence's counter, or of a table's AUTO_INCREMENT counter.
pub fn key(schema: SchemaId, table: &TableInfo) -> Vec<u8> {
    match &table.sequence {
        Some(sequence) => sequence_key(sequence.counter),
        None => auto_id_key(schema, table.id),
    }
}

/// Parses the value of a counter. Returns `None` for other metadata, such as a definition.
pub fn value(raw: &[u8]) -> Option<u64> {
    let bits: i64 = std::str::from_utf8(raw).ok()?.parse().ok()?;
    Some(bits as u64)
}
