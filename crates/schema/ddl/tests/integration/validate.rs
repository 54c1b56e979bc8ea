//! Tests for schema changes that validate every row. Either no row violates the new constraint afterwards, or
//! the change fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ilmenite_alter::{DdlError, JobSettings};
use ilmenite_base::ErrorClass;
use ilmenite_codec::Handle;
use ilmenite_testkit::by_tier;
use ilmenite_types::Datum;

use crate::common::*;

/// Writes rows continuously, and writes NULL whenever the column is being changed to NOT NULL. Returns the
/// number of writes that were rejected.
async fn write_nulls(node: Arc<Node>, writer: i64, stop: Arc<AtomicBool>, began: Arc<AtomicU64>) -> u64 {
    let mut refused = 0;
    let mut n = 0;
    while !stop.load(Ordering::Relaxed) {
        n += 1;
        let handle = 100 * writer + n % 50;
        let is_losing = node.table("t").columns[1].changing_type.is_some();
        if is_losing {
            began.fetch_add(1, Ordering::Relaxed);
        }
        let new = row(handle, (!is_losing).then_some(n), "w");
        let op = match n % 3 {
            0 => Op::Insert(new),
            _ => Op::Update(Handle::Int(handle), new),
        };
        match node.write("t", vec![op]).await {
            Ok(_) => {}
            Err(error) if error.code() == 1048 => refused += 1,
            Err(error) => assert_eq!(error.class(), ErrorClass::Transient, "{error}"),
        }
        tokio::task::yield_now().await;
    }
    refused
}

/// Changing a column to NOT NULL must scan for NULLs only after no transaction can write a NULL any longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn column_becomes_not_null_despite_concurrent_null_writes() {
    let mut refused = 0;
    for _ in 0..by_tier(40, 4) {
        // The fast tier stops after the first round in which a NULL was rejected.
        if by_tier(refused > 0, false) {
            break;
        }
        let dir = data_directory();
        let node = Arc::new(Node::open(dir.path()).await);
        node.create(plain("t")).await;
        let rows: Vec<_> = (0..20_000).map(|i| row(10_000 + i, Some(i), "base")).collect();
        node.insert("t", &rows).await;
        let (stop, began) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let writers: Vec<_> = (0..3)
            .map(|writer| tokio::spawn(write_nulls(node.clone(), writer, stop.clone(), began.clone())))
            .collect();
        node.alter("t", vec![modify(not_null(int("a")))]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
        stop.store(true, Ordering::Relaxed);
        for writer in writers {
            refused += writer.await.unwrap();
        }
        let table = node.table("t");
        assert!(table.columns[1].field_type.is_not_null());
        for (handle, values) in node.rows("t").await {
            assert_ne!(values[1], Datum::Null, "row {handle:?}");
        }
        node.check("t").await;
        node.assert_nothing_left(dir.path()).await;
        Arc::try_unwrap(node)
            .ok()
            .expect("all writers are gone")
            .stop()
            .await;
    }
    assert!(refused > 0, "nobody wrote a NULL in time: nothing was tested");
}

/// A failed validation leaves the table unchanged, and the same statement succeeds once the violating rows
/// are deleted.
#[tokio::test(flavor = "multi_thread")]
async fn violating_row_is_reported_and_the_change_is_rolled_back() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    node.create(plain("t")).await;
    let rows: Vec<_> = (1..=3000)
        .map(|i| row(i, Some(i), if i == 2500 { "far too long" } else { "short" }))
        .collect();
    node.insert("t", &rows).await;
    let before = node.table("t");
    let shorter = || vec![modify(varchar("b", 5)), add(key("k", &["b"]))];
    let id = node.submit(alter("t", shorter()), JobSettings::default()).await;
    let error = node.wait(id).await.unwrap_err();
    assert_eq!(
        (error.code(), error.to_string().as_str()),
        (1265, "Data truncated for column 'b' at row 2500")
    );
    let conflicts = node.ddl.conflicts(10).await.unwrap();
    assert_eq!(conflicts.len(), 1, "{conflicts:?}");
    assert_eq!(
        (conflicts[0].entry.as_str(), conflicts[0].handles.as_str()),
        ("far too long", "2500")
    );
    let after = node.table("t");
    assert_eq!(after.columns, before.columns);
    assert!(after.indexes.is_empty());
    node.assert_nothing_left(dir.path()).await;
    node.write("t", vec![Op::Insert(row(5000, None, "long once more"))])
        .await
        .unwrap();
    let long = [2500, 5000].map(|id| Op::Delete(Handle::Int(id)));
    node.write("t", long.to_vec()).await.unwrap();
    node.alter("t", shorter()).await.unwrap();
    assert_eq!(node.table("t").columns[2].field_type.flen, 5);
    node.check("t").await;
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// An UPDATE is not rejected for an existing value that violates the new type and that the UPDATE does not
/// change. The ALTER TABLE fails instead.
#[tokio::test(flavor = "multi_thread")]
async fn other_columns_of_a_violating_row_can_be_updated_during_validation() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    node.create(plain("t")).await;
    node.insert("t", &[row(1, None, "x"), row(2, Some(2), "y")]).await;
    // Simulate the table definition during validation.
    let mut table = (*node.table("t")).clone();
    let ty = not_null(int("a")).field_type;
    table.columns[1].changing_type = Some(ty);
    let writer = ilmenite_table::TableWriter::new(table.into()).unwrap();
    let write = async |id: i64, a: Option<i64>, b: &str| {
        let mut txn = ilmenite_store::Transaction::begin(&node.store, ilmenite_store::TxnMode::Pessimistic)
            .await
            .unwrap();
        let options = crate::write_options::write_options(
            node.store.timestamp().await.unwrap(),
            Duration::from_secs(5),
        );
        let (handle, datums) = (Handle::Int(id), row(id, a, b));
        let change = ilmenite_table::RowChange {
            old: Some(ilmenite_table::OldRow {
                table: writer.table().id,
                handle: &handle,
                stored: None,
            }),
            new: Some(ilmenite_table::Row {
                handle: &handle,
                datums: &datums,
            }),
        };
        let written = writer.apply(&mut txn, &[change], options).await;
        txn.rollback().await.unwrap();
        written
            .map(|outcomes| outcomes.len())
            .map_err(|e| DdlError::from(e).code())
    };
    assert_eq!(write(1, None, "other").await, Ok(1));
    assert_eq!(write(1, Some(1), "other").await, Ok(1));
    assert_eq!(write(2, None, "y").await, Err(1048));
    node.stop().await;
}
