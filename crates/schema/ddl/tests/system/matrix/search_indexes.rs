//! Checks that a new SPATIAL or VECTOR index is usable. `ADMIN CHECK TABLE` also passes for a SPATIAL index
//! without entries, and for a VECTOR index that has not been trained.

use std::collections::BTreeSet;

use ilmenite_catalog::{ModelRef, TableInfo};
use ilmenite_codec::key::index_prefix;
use ilmenite_store::KeyRange;
use ilmenite_table::{IndexCodec, term_number};

use crate::common::Node;

pub(super) async fn check(node: &Node, table: &TableInfo) {
    let Some(index) = table.indexes.first().filter(|_| table.column("g").is_some()) else {
        return;
    };
    let codec = IndexCodec::new(table, index).unwrap();
    let (mut handles, mut terms) = (Vec::new(), BTreeSet::new());
    for (key, value) in node
        .scan(KeyRange::prefix(&index_prefix(table.id, index.id)))
        .await
    {
        handles.push(codec.row_of(&key, &value).unwrap().handle);
        terms.insert(term_number(&key, 0, &mut Vec::new()).unwrap().0);
    }
    handles.sort();
    if table
        .column("g")
        .is_some_and(|column| column.field_type.is_geometry())
    {
        assert!(index.is_spatial() && index.has_cells(), "{index:?}");
        // A geometry can have several cells.
        handles.dedup();
    } else {
        let is_trained = index.vector_model().and_then(ModelRef::get).is_some();
        assert_eq!(is_trained, !handles.is_empty(), "{index:?}");
    }
    let rows = Vec::from_iter(node.rows("t").await.into_iter().map(|(handle, _)| handle));
    assert!(
        handles == rows,
        "{} rows have entries, not {}",
        handles.len(),
        rows.len()
    );
    assert!(rows.is_empty() || terms.len() > 2, "all rows are in {terms:?}");
}
