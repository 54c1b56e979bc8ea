//! Tests locks and snapshots, and the traps in TiKV's protocol that `ilmenite store` must reproduce.

use bytes::Bytes;
use ilmenite_coprocessor::{Aggregate, Output};
use ilmenite_proto::coprocessor;
use ilmenite_proto::kvrpcpb::{CommitRequest, Mutation, PrewriteRequest};
use ilmenite_store::{KeyRange, Timestamp};
use ilmenite_types::Datum;

use super::fixture::{Fixture, Table, run};

/// Prewrites the pairs in one transaction, whose primary key is the first.
async fn prewrite(f: &Fixture, pairs: &[(Vec<u8>, Vec<u8>)], lock_ttl: u64) -> Timestamp {
    let start_ts = f.store.timestamp().await.unwrap();
    let (mut client, context) = f.region_of(&pairs[0].0).await;
    let put = |(key, value): &(Vec<u8>, Vec<u8>)| Mutation {
        key: key.clone().into(),
        value: value.clone().into(),
        ..Default::default()
    };
    let request = PrewriteRequest {
        context,
        mutations: pairs.iter().map(put).collect(),
        primary_lock: pairs[0].0.clone().into(),
        start_version: start_ts.0,
        min_commit_ts: start_ts.0 + 1,
        lock_ttl,
        ..Default::default()
    };
    let response = client.kv_prewrite(request).await.unwrap().into_inner();
    assert!(
        response.region_error.is_none() && response.errors.is_empty(),
        "{response:?}"
    );
    start_ts
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_sees_only_the_transactions_that_committed_before_it() {
    let (f, table) = (Fixture::start().await, Table::of_numbers(700, 200));
    super::fixture::write_pairs(&f.store, &table.pairs[..100]).await;
    let before = f.store.timestamp().await.unwrap();
    // One transaction is running, one has expired, and one has committed only its primary key.
    prewrite(&f, &table.pairs[100..110], 600_000).await;
    prewrite(&f, &table.pairs[110..120], 1).await;
    let start_ts = prewrite(&f, &table.pairs[120..130], 600_000).await;
    let (mut client, context) = f.region_of(&table.pairs[120].0).await;
    let commit = CommitRequest {
        context,
        start_version: start_ts.0,
        keys: vec![table.pairs[120].0.clone().into()],
        commit_version: f.store.timestamp().await.unwrap().0,
        ..Default::default()
    };
    assert_eq!(client.kv_commit(commit).await.unwrap().into_inner().error, None);
    let dag = table.dag(
        Vec::new(),
        Output::Groups {
            aggregates: vec![Aggregate::CountRows],
            keys: Vec::new(),
        },
    );
    let count = |rows| vec![vec![Datum::Int(rows)]];
    assert_eq!(f.query(&dag, vec![table.range()]).await, count(110));
    assert_eq!(
        run(&f.store, &dag, vec![table.range()], before).await,
        (count(100), 0)
    );
    // So many locks would restart the request too often, so the rows are scanned.
    for pair in table.pairs[150..].chunks(1) {
        prewrite(&f, pair, 600_000).await;
    }
    let (rows, local_pages) = run(
        &f.store,
        &dag,
        vec![table.range()],
        f.store.timestamp().await.unwrap(),
    )
    .await;
    let counted = |row: &Vec<Datum>| if let Datum::Int(rows) = row[0] { rows } else { 0 };
    assert_eq!(
        (rows.iter().map(counted).sum::<i64>(), local_pages > 0),
        (110, true)
    );
}

/// A request for the integer handles of a table: a table scan with one column, which is also the output.
const SCAN_OF_HANDLES: &[u8] = &[0x12, 9, 0x12, 7, 0x12, 5, 0x10, 8, 0xa8, 1, 1, 0x28, 0];

#[tokio::test(flavor = "multi_thread")]
async fn the_store_has_the_traps_of_tikv() {
    let (f, table) = (Fixture::start().await, Table::of_numbers(701, 600));
    f.load(&table, 1).await;
    let send = async |range: KeyRange, paging_size: u64| {
        let (mut client, context) = f.region_of(&table.pairs[0].0).await;
        let (start, end) = (range.start, range.end);
        let request = coprocessor::Request {
            context,
            tp: 103,
            data: Bytes::from_static(SCAN_OF_HANDLES),
            ranges: vec![coprocessor::KeyRange { start, end }],
            start_ts: f.store.timestamp().await.unwrap().0,
            paging_size,
        };
        client.coprocessor(request).await.unwrap().into_inner()
    };
    f.split(&table.pairs[500].0).await;
    let first_region = KeyRange::new(table.range().start, table.pairs[500].0.clone());
    let whole = send(first_region.clone(), 0).await;
    assert!(whole.data.len() > 500 * 9 && whole.range.is_none(), "{whole:?}");
    // A page ends after batches of 32, 64 and 128 rows.
    let page = send(first_region, 100).await.range.unwrap();
    assert_eq!(page.end, KeyRange::point(table.pairs[223].0.clone()).end);
    // The prefix of the first 256 keys ends at its own successor, so it is read as one key.
    let point = send(KeyRange::prefix(&table.pairs[0].0[..18]), 0).await;
    assert!(point.data.len() < 20 && point.other_error.is_empty(), "{point:?}");
    let beyond = send(
        KeyRange::new(table.pairs[0].0.clone(), table.pairs[599].0.clone()),
        0,
    )
    .await;
    assert!(
        beyond.other_error.contains("Request range exceeds bound"),
        "{beyond:?}"
    );
}
