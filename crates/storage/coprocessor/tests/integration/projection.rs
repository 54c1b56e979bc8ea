//! Tests that a projected scan rebuilds the stored keys and cells.

use ilmenite_codec::row::Cell;
use ilmenite_codec::{
    ColumnCodec, HandleColumn, HandleLayout, HandleRef, RowView, record_key, record_prefix,
};
use ilmenite_coprocessor::{ProjectedColumns, ProjectedScan};
use ilmenite_store::{KeyRange, KvBatch, Scan, Timestamp};
use ilmenite_types::Datum;

use crate::store::{Pairs, Pushdown, stores};
use crate::table::{HANDLE, ID, S, TABLE_ID, columns, generate, key, rng, whole_table};

async fn check_projections(pairs: &Pairs, handle: &HandleLayout) {
    for (pushdown, store) in stores(pairs) {
        // No row stores column 9.
        for (ids, batch_bytes) in [(&[][..], 1), (&[3], 64), (&[4, 2, 4, 9], 1 << 20)] {
            let columns = ProjectedColumns::new(ids, handle).unwrap();
            let mut scan =
                ProjectedScan::new(&store, columns, whole_table(), Timestamp::MAX, batch_bytes).unwrap();
            let (mut batch, mut remaining) = (KvBatch::new(), pairs.iter());
            while scan.next_batch(&mut batch).await.unwrap() {
                for (key, row) in batch.iter() {
                    let (stored_key, stored) = remaining.next().unwrap();
                    assert_eq!(key, stored_key, "{pushdown:?} {ids:?}");
                    let (row, stored) = (RowView::new(row).unwrap(), RowView::new(stored).unwrap());
                    for id in [2, 3, 4, 9] {
                        let cell = row.find(id).unwrap();
                        if ids.contains(&id) {
                            assert_eq!(cell, stored.find(id).unwrap(), "{pushdown:?} {id}");
                        } else if pushdown == Pushdown::Full {
                            assert_eq!(cell, Cell::Missing, "{id} is not in {ids:?}");
                        }
                    }
                }
            }
            assert_eq!(remaining.next(), None, "{pushdown:?} {ids:?}");
        }
    }
}

#[tokio::test]
async fn null_empty_and_missing_cells_stay_distinct() {
    check_projections(&generate(&mut rng()).1, &HANDLE).await;
}

#[tokio::test]
async fn composite_primary_key_is_rebuilt() {
    let parts = [(5, S), (1, ID)].map(|(id, like)| HandleColumn {
        id,
        field_type: columns()[like].field_type.clone(),
        prefix_len: None,
    });
    let mut pairs = Pairs::new();
    for (n, row) in generate(&mut rng()).1.into_values().enumerate() {
        let mut handle = Vec::new();
        for (part, value) in parts
            .iter()
            .zip([Datum::text("k".repeat(n % 10)), Datum::Int(n as i64)])
        {
            let codec = ColumnCodec::new(&part.field_type).unwrap();
            codec.encode_key(&value, None, &mut handle).unwrap();
        }
        pairs.insert(record_key(TABLE_ID, HandleRef::Common(&handle)), row);
    }
    check_projections(
        &pairs,
        &HandleLayout::Common {
            columns: parts.into(),
        },
    )
    .await;
}

#[test]
fn projection_is_refused_if_the_rows_cannot_be_rebuilt() {
    assert!(ProjectedColumns::new(&[2, 0], &HANDLE).is_none());
    assert!(ProjectedColumns::new(&[2], &HandleLayout::Common { columns: Vec::new() }).is_none());
    let [(_, store), ..] = stores(&Pairs::new());
    for end in [Vec::new(), record_prefix(TABLE_ID + 1).to_vec()] {
        let columns = ProjectedColumns::new(&[2], &HANDLE).unwrap();
        assert!(ProjectedScan::new(&store, columns, KeyRange::new(key(0), end), Timestamp::MAX, 1).is_none());
    }
}
