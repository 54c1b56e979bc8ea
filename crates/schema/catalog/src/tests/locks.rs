use super::*;

/// Locks tables as a DDL job step would. A mode of `None` unlocks the table.
async fn lock(node: &Catalog, holder: &LockHolder, tables: &[(TableId, Option<LockMode>)]) -> SchemaVersion {
    let mut txn = begin(node.store()).await;
    let mut meta = Meta::new(&mut txn);
    let mut locks = meta.read().locks().await.unwrap();
    for &(table_id, mode) in tables {
        locks.remove(&table_id);
        if let Some(mode) = mode {
            let lock = TableLock {
                writers_drained: false,
                table_id,
                mode,
                holders: vec![holder.clone()],
            };
            locks.insert(table_id, lock);
        }
    }
    meta.set_locks(&locks).await.unwrap();
    let diff = SchemaDiff {
        locks: true,
        ..SchemaDiff::default()
    };
    let version = meta.bump_schema_version(diff).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    node.refresh().await.unwrap();
    version
}

fn who_is_in_the_way(node: &Catalog, tables: &[TableId], version: SchemaVersion) -> Vec<u64> {
    let holders = node.local.pins.holders_older_than(&node.view(), tables, version);
    holders.iter().map(|holder| holder.connection_id).collect()
}

#[tokio::test]
async fn a_lock_blocks_new_transactions_but_not_those_it_waits_for() {
    let t = TestStore::new();
    let node = t.node("locks").await;
    let (a, _) = create_table(&node, "a").await;
    let (b, _) = create_table(&node, "b").await;
    node.refresh().await.unwrap();
    let (mut before, mut after) = (node.pins(1, "x"), node.pins(2, "x"));
    assert!(matches!(before.pin(&node.view(), a, true), PinOutcome::As(_)));
    let job = LockHolder::Job(5);
    let version = lock(
        &node,
        &job,
        &[(a, Some(LockMode::Write)), (b, Some(LockMode::Write))],
    )
    .await;
    assert!(matches!(after.pin(&node.view(), a, false), PinOutcome::Locked));
    assert!(matches!(before.pin(&node.view(), a, true), PinOutcome::As(_)));
    // The DDL job that locked both tables is already waiting for this transaction on one of them. To avoid a
    // deadlock, the transaction may also use the other table, and then blocks the job on that table too.
    assert!(matches!(before.pin(&node.view(), b, true), PinOutcome::As(_)));
    assert_eq!(who_is_in_the_way(&node, &[b], version), [1]);
    before.clear();
    assert!(matches!(before.pin(&node.view(), b, true), PinOutcome::Locked));
    assert_eq!(who_is_in_the_way(&node, &[a, b], version), [0; 0]);
    lock(&node, &job, &[(a, None), (b, None)]).await;
    assert!(matches!(after.pin(&node.view(), a, false), PinOutcome::As(_)));
}

#[tokio::test]
async fn a_read_lock_blocks_only_writers() {
    let t = TestStore::new();
    let node = t.node("read locks").await;
    let (a, _) = create_table(&node, "a").await;
    let (b, _) = create_table(&node, "b").await;
    node.refresh().await.unwrap();
    let (mut reader, mut writer) = (node.pins(1, "x"), node.pins(2, "x"));
    assert!(matches!(reader.pin(&node.view(), a, false), PinOutcome::As(_)));
    assert!(matches!(writer.pin(&node.view(), a, true), PinOutcome::As(_)));
    for table in [a, ALL_TABLES] {
        let session = LockHolder::Session(SessionId {
            node: node.node_id().into(),
            connection_id: 3,
        });
        let version = lock(&node, &session, &[(table, Some(LockMode::Read))]).await;
        assert_eq!(who_is_in_the_way(&node, &[table], version), [2]);
        assert!(matches!(reader.pin(&node.view(), a, true), PinOutcome::Locked));
        assert!(matches!(reader.pin(&node.view(), b, false), PinOutcome::As(_)));
        let mut holder = node.pins(3, "x");
        assert!(matches!(holder.pin(&node.view(), a, false), PinOutcome::As(_)));
        lock(&node, &session, &[(table, None)]).await;
    }
    assert!(matches!(reader.pin(&node.view(), a, true), PinOutcome::As(_)));
}

#[tokio::test]
async fn a_lock_list_spanning_several_rows_is_fully_stored_and_deleted() {
    let t = TestStore::new();
    let node = t.node("locks").await;
    let holder = |bytes: usize| {
        LockHolder::Session(SessionId {
            node: "n".repeat(bytes),
            connection_id: 1,
        })
    };
    let tables = [(1, Some(LockMode::Read))];
    lock(&node, &holder(0), &tables).await;
    let least = serde_json::to_vec(&[node.view().lock(1)]).unwrap().len();
    let full = crate::meta::LOCKS_PIECE_BYTES;
    for bytes in [full, 2 * full + 1, 2 * full, least, full - 1, 3 * full] {
        let holder = holder(bytes - least);
        lock(&node, &holder, &tables).await;
        assert_eq!(node.view().lock(1).unwrap().holders, [holder]);
        let range = ilmenite_store::KeyRange::prefix(b"mIlmenite");
        let ts = now(&t.store).await;
        let rows = ilmenite_store::rows::pairs_at(&t.store, range, ts, Default::default());
        let sizes: Vec<usize> = rows.await.unwrap().iter().map(|(_, raw)| raw.len()).collect();
        assert_eq!(
            (sizes.len(), sizes.iter().sum::<usize>()),
            (bytes.div_ceil(full), bytes)
        );
    }
    lock(&node, &holder(0), &[(1, None)]).await;
    assert!(node.view().locks().next().is_none());
}
