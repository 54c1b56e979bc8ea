use std::sync::Arc;

use ilmenite_catalog::TableInfo;
use ilmenite_codec::key::decode_record_handle;
use ilmenite_codec::{HandleRef, record_key, record_range};
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_store::{Check, CommitRequest, EntryDigest, KeyRange, KvBatch, Mutation, ScanOptions, StoreRef};
use ilmenite_tikv::{TikvOptions, TikvStore};
use ilmenite_tikv_server::{Server, ServerOptions};
use ilmenite_types::Datum;

use super::Projection;
use crate::digest::RangeDigest;
use crate::encoding::{IndexCodec, TableCodec};
use crate::generated_columns::RowExtender;
use crate::generated_columns::tests::{index, table};
use crate::index_entries::IndexEntries;

/// Returns a table with index 1 on a stored column and index 2 on a virtual one.
fn indexed_table() -> TableInfo {
    let mut table = table(&["id", "a", "b", "c", "d", "v = b + c"]);
    for (id, offset) in [(1, 1), (2, 5)] {
        table.indexes.push(index(&table, id, &[offset]));
    }
    table
}

/// Returns the digests of an index's entries as a build computes them, and as its verification does.
async fn digests(store: &StoreRef, id: i64, projection: Option<&Projection>) -> (EntryDigest, EntryDigest) {
    let table = indexed_table();
    let ((start, end), ts) = (record_range(table.id), store.timestamp().await.unwrap());
    let range = KeyRange::new(start, end);
    // Verification limits its scans, so that it can record checkpoints between them.
    let options = ScanOptions {
        limit: 1500,
        ..crate::scan::stored()
    };
    let mut extender = RowExtender::for_indexes(&table, &[id]).unwrap();
    let codec = IndexCodec::new(&table, table.index_by_id(id).unwrap()).unwrap();
    let mut encoders = [codec.encoder().unwrap()];
    let mut scan = match projection {
        Some(projection) => projection.scan(store, range.clone(), ts, options).unwrap(),
        None => store.scan(range.clone(), ts, options).unwrap(),
    };
    let (mut built, mut batch) = (EntryDigest::default(), KvBatch::new());
    while scan.next_batch(&mut batch).await.unwrap() {
        for (record, row) in batch.iter() {
            let (mut key, mut value, mut extended) = (Vec::new(), Vec::new(), Vec::new());
            let handle = decode_record_handle(record).unwrap();
            let row = extender.extend(row, handle, &mut extended).unwrap();
            encoders[0].encode_row(row, handle, &mut key, &mut value).unwrap();
            built.add(&key, &value);
        }
    }
    let verification = RangeDigest {
        store,
        range,
        ts,
        options,
        limiter: None,
    };
    let mut entries = IndexEntries::new(&table, &[id], extender).unwrap();
    let verified = verification.digest_expected_entries(projection, &mut entries, |_| Ok(()));
    (built, verified.await.unwrap()[0])
}

#[tokio::test(flavor = "multi_thread")]
async fn verification_detects_a_projection_that_lacks_a_column() {
    let dir = ilmenite_testkit::data_directory();
    let options = EmbeddedOptions {
        two_phase: true,
        ..EmbeddedOptions::default()
    };
    let engine = Arc::new(EmbeddedStore::open(dir.path(), options).unwrap());
    let options = ServerOptions {
        address: "127.0.0.1:0".into(),
        ..ServerOptions::default()
    };
    let server = Server::start(engine, "127.0.0.1:0", options).await.unwrap();
    let url = format!("tikv://{}", server.address());
    let store: StoreRef = Arc::new(TikvStore::connect(&url, TikvOptions::default()).await.unwrap());
    let table = indexed_table();
    let codec = TableCodec::new(&table).unwrap();
    let put = |id: i64| {
        let (values, mut row) = (
            [id, id * 2, id * 3, id * 4, id * 5, id * 7].map(Datum::Int),
            Vec::new(),
        );
        codec
            .encode_row(&values, None, None, &mut Default::default(), &mut row)
            .unwrap();
        Mutation {
            key: record_key(table.id, HandleRef::Int(id)).into(),
            value: Some(row.into()),
            check: Check::Unchanged,
        }
    };
    let request = CommitRequest {
        start_ts: store.begin_timestamp().await.unwrap(),
        mutations: (0..2000).map(put).collect(),
        ..CommitRequest::default()
    };
    store.commit(request).await.unwrap();
    let projection = |id| Projection::for_indexes(&table, &[id]).unwrap().unwrap();
    for (id, other) in [(1, 2), (2, 1)] {
        let (whole, _) = digests(&store, id, None).await;
        assert_eq!(whole.entries, 1500);
        assert_eq!(digests(&store, id, Some(&projection(id))).await, (whole, whole));
        let (built, verified) = digests(&store, id, Some(&projection(other))).await;
        assert!(built != whole && built != verified, "index {id}");
    }
}
