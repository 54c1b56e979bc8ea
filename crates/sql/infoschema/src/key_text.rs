//! Formats storage keys for display.

use ilmenite_codec::HandleRef;
use ilmenite_codec::key::{TableKey, decode_table_key};

/// Formats a storage key as `t_5_r_100` for a row or `t_5_i_1_038000…` for an index entry. Other keys are
/// shown in hexadecimal.
pub(crate) fn key_text(key: &[u8]) -> String {
    match decode_table_key(key) {
        Ok(TableKey::Record { table_id, handle }) => match handle {
            HandleRef::Int(n) => format!("t_{table_id}_r_{n}"),
            HandleRef::Common(bytes) => format!("t_{table_id}_r_{}", hex::encode(bytes)),
        },
        Ok(TableKey::Index {
            table_id,
            index_id,
            values,
        }) => format!("t_{table_id}_i_{index_id}_{}", hex::encode(values)),
        Err(_) => hex::encode(key),
    }
}
