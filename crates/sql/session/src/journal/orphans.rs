//! Finds the parent rows whose new key is referenced by rows that existed before it.
//!
//! Those children were orphans. A revert must make them orphans again, whereas a child that an application has added
//! must block it.

use bytes::Bytes;
use ilmenite_catalog::{SchemaView, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_store::{KeyChange, StoreRef, Transaction, TxnMode};
use ilmenite_table::{ChildRowSearch, TableWriter, referenced_columns};
use ilmenite_types::Datum;

use super::row_images::{decode_image, decoder_of};

/// Removes the uncommitted rows of `parent` that have stored children from `rows`, and returns them.
pub(super) async fn take_adopting_rows(
    store: &StoreRef,
    view: &SchemaView,
    parent: &TableRef,
    rows: &mut Vec<KeyChange>,
) -> Result<Vec<KeyChange>> {
    let (writer, decoder) = (TableWriter::new(parent.clone())?, decoder_of(parent)?);
    let (stored, mut adopting) = (Transaction::begin(store, TxnMode::Optimistic).await?, Vec::new());
    for (at, reference) in parent.foreign_keys.referred_by.iter().enumerate() {
        let child = view.table_by_id(reference.child.table);
        let search = ChildRowSearch::new(&writer, at, child.ok_or_else(Error::schema_changed)?)?;
        for row in std::mem::take(rows) {
            let key_of = |image: &Bytes| -> Result<Vec<Datum>> {
                let values = decode_image(&decoder, &row.key, image)?;
                Ok(referenced_columns(parent, reference)
                    .map(|at| values[at].clone())
                    .collect())
            };
            let (old, new) = (
                row.old.as_ref().map(key_of).transpose()?,
                row.new.as_ref().map(key_of).transpose()?,
            );
            let mut has_children = false;
            if let Some(key) = new.filter(|new| Some(new) != old.as_ref() && !new.iter().any(Datum::is_null))
            {
                let mut children = search.scan(&stored, &key, stored.start_ts(), true)?;
                has_children = children.next_keys().await?.is_some_and(|keys| !keys.is_empty());
            }
            if has_children {
                adopting.push(row)
            } else {
                rows.push(row)
            }
        }
    }
    Ok(adopting)
}
