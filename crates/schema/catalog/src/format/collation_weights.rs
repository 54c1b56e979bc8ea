//! Upgrades format 1 to 2, in which some collations got new sort weights.
//!
//! Existing columns are marked to keep the old weights, because their keys are encoded with those weights.
//! Column definitions appear in the JSON of tables, jobs and tasks.

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_store::format::Format;
use ilmenite_store::rows::{ConditionalWrite, ConditionalWriteOutcome, encode};
use ilmenite_store::{CommitOptions, KeyRange, KvBatch, Precondition, ScanOptions, StoreRef};
use ilmenite_types::Collation;
use serde_json::Value;

use crate::error::Result;
use crate::keys;

/// The key prefixes of schema metadata and of Ilmenite's own rows.
const ROWS: [&[u8]; 2] = [b"m", b"i/"];

pub(super) fn keep(store: &StoreRef) -> BoxFuture<'_, Result<()>> {
    async move {
        for prefix in ROWS {
            while !pass(store, KeyRange::prefix(prefix)).await? {}
        }
        Ok(())
    }
    .boxed()
}

/// Marks the column definitions in the metadata rows of `range` as using the old collation weights. Returns
/// `false` if the pass must be repeated because another upgrading node changed rows concurrently.
async fn pass(store: &StoreRef, range: KeyRange) -> Result<bool> {
    let ts = store.timestamp().await?;
    // Write only while the store is still at format 1. After another node has finished the upgrade, new
    // columns may use the new collation weights and must not be marked as using the old ones.
    let bootstrap = Precondition {
        key: keys::BOOTSTRAP.into(),
        value: store.get(keys::BOOTSTRAP, ts).await?,
    };
    if let Some(raw) = &bootstrap.value
        && Format::decode("the bootstrap row", raw)?.version > 1
    {
        return Ok(true);
    }
    let mut scan = store.scan(range, ts, ScanOptions::default())?;
    let mut batch = KvBatch::new();
    while scan.next_batch(&mut batch).await? {
        let mut change = ConditionalWrite::default();
        let mut marked = false;
        for (key, raw) in batch.iter() {
            // A row that is not JSON contains no column definitions.
            let Ok(mut row) = serde_json::from_slice::<Value>(raw) else {
                continue;
            };
            if mark(&mut row) {
                change.require(Precondition {
                    key: key.to_vec().into(),
                    value: Some(raw.to_vec().into()),
                });
                change.put(key.to_vec().into(), encode(&row)?);
                marked = true;
            }
        }
        if !marked {
            continue;
        }
        change.require(bootstrap.clone());
        if change.commit(store, CommitOptions::default()).await? != ConditionalWriteOutcome::Written {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Marks every column type in the JSON `value`, at any depth, as using the old sort weights if its
/// collation's weights changed in format 2. Returns whether anything changed.
fn mark(value: &mut Value) -> bool {
    match value {
        Value::Array(items) => items.iter_mut().fold(false, |any, item| mark(item) | any),
        Value::Object(fields) => {
            let collation = fields.get("Collate").and_then(Value::as_str);
            let changed = collation
                .and_then(Collation::by_name)
                .is_some_and(|c| c.with_first_weights() != c);
            if changed && fields.contains_key("Tp") {
                let known = fields.insert(MARK.into(), Value::Bool(true));
                return known != Some(Value::Bool(true));
            }
            fields.values_mut().fold(false, |any, field| mark(field) | any)
        }
        _ => false,
    }
}

/// The JSON field that marks a column type as using the old weights. It must match the name that `FieldType`
/// deserializes.
const MARK: &str = "IlmeniteFirstWeights";

#[cfg(test)]
mod tests {
    use ilmenite_types::FieldType;

    use super::*;

    #[test]
    fn nested_column_types_are_marked_to_keep_old_collation_weights() {
        let text =
            r#"{"Tp":15,"Flag":0,"Flen":1,"Decimal":0,"Charset":"utf8mb4","Collate":"utf8mb4_general_ci"}"#;
        let mut row = serde_json::json!({"charset": "utf8mb4", "cols": [{"type": serde_json::from_str::<Value>(text).unwrap()}]});
        assert!(mark(&mut row));
        assert!(!mark(&mut row));
        let ty: FieldType = serde_json::from_value(row["cols"][0]["type"].take()).unwrap();
        assert!(ty.collation.has_first_weights());
        let mut bytes: Value = serde_json::from_str(&text.replace("general_ci", "bin")).unwrap();
        assert!(!mark(&mut bytes));
    }
}
