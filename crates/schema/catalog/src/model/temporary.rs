//! Serializes TiDB's `temp_table_type` field as a boolean. The only type stored in the schema is 1, a global
//! temporary table.

use serde::{Deserialize, Deserializer, Serializer};

const GLOBAL: u8 = 1;

pub(super) fn serialize<S: Serializer>(is_global: &bool, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_u8(if *is_global { GLOBAL } else { 0 })
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<bool, D::Error> {
    Ok(u8::deserialize(input)? == GLOBAL)
}
