use std::collections::BTreeSet;

use super::*;
use crate::auto_id::{AUTO_ID_BATCH, Counter};
use crate::meta::auto_id_key;

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_nodes_never_allocate_the_same_id() {
    let t = TestStore::new();
    let nodes = [t.node("ids-a").await, t.node("ids-b").await];
    let (id, _) = create_table(&nodes[0], "t").await;
    nodes[1].refresh().await.unwrap();
    let mut tasks = Vec::new();
    for n in 0..8u64 {
        let node = nodes[n as usize % 2].clone();
        tasks.push(tokio::spawn(async move {
            let mut got = Vec::new();
            for i in 0..300 {
                let count = 1 + (n * 7 + i) % 40;
                let first = node
                    .auto_id(id, Counter::AutoIncrement)
                    .alloc(count, 1, 1)
                    .await
                    .unwrap();
                got.extend(first..first + count);
            }
            got
        }));
    }
    let mut all = BTreeSet::new();
    let mut count = 0;
    for task in tasks {
        let got = task.await.unwrap();
        count += got.len();
        all.extend(got);
    }
    assert_eq!(all.len(), count);
    assert_eq!(all.first(), Some(&1));
}

#[tokio::test]
async fn ids_are_not_reused_after_a_restart() {
    let t = TestStore::new();
    let node = t.only_node("restart-a").await;
    let (id, _) = create_table(&node, "t").await;
    assert_eq!(
        node.auto_id(id, Counter::AutoIncrement)
            .alloc(10, 1, 1)
            .await
            .unwrap(),
        1
    );
    assert_eq!(
        node.auto_id(id, Counter::AutoIncrement)
            .alloc(1, 1, 1)
            .await
            .unwrap(),
        11
    );
    drop(node);
    let TestStore { store, dir } = t;
    store.close().await.unwrap();
    // Wait for the catalog's background tasks to drop their references to the store, which they do when they
    // next wake up.
    eventually("the store is free", async || Arc::strong_count(&store) == 1).await;
    drop(store);
    let store = Arc::new(EmbeddedStore::open(dir.path().join("db"), options()).unwrap());
    let t = TestStore { store, dir };
    let node = t.only_node("restart-b").await;
    assert_eq!(
        node.auto_id(id, Counter::AutoIncrement)
            .alloc(1, 1, 1)
            .await
            .unwrap(),
        AUTO_ID_BATCH + 1
    );
}

#[tokio::test]
async fn increments_offsets_and_large_requests() {
    let t = TestStore::new();
    let node = t.only_node("increments").await;
    let (id, _) = create_table(&node, "t").await;
    let ids = node.auto_id(id, Counter::AutoIncrement);
    assert_eq!(ids.alloc(3, 10, 5).await.unwrap(), 5); // Allocates 5, 15 and 25.
    assert_eq!(ids.alloc(1, 10, 5).await.unwrap(), 35);
    assert_eq!(ids.alloc(1, 1, 1).await.unwrap(), 36);
    // A request larger than a batch gets one contiguous range, with no gap before it.
    assert_eq!(ids.alloc(3 * AUTO_ID_BATCH, 1, 1).await.unwrap(), 37);
    assert_eq!(ids.alloc(1, 1, 1).await.unwrap(), 37 + 3 * AUTO_ID_BATCH);
    assert_eq!(ids.alloc(0, 0, 0).await.unwrap(), 38 + 3 * AUTO_ID_BATCH);
}

#[tokio::test]
async fn explicit_ids_advance_the_counter() {
    let t = TestStore::new();
    let nodes = [t.node("chosen-a").await, t.node("chosen-b").await];
    let (id, _) = create_table(&nodes[0], "t").await;
    nodes[1].refresh().await.unwrap();
    let (a, b) = (
        nodes[0].auto_id(id, Counter::AutoIncrement),
        nodes[1].auto_id(id, Counter::AutoIncrement),
    );
    a.rebase(0).await.unwrap();
    assert_eq!(a.alloc(1, 1, 1).await.unwrap(), 1);
    a.rebase(100).await.unwrap();
    assert_eq!(a.alloc(1, 1, 1).await.unwrap(), 101);
    a.rebase(50).await.unwrap();
    assert_eq!(a.alloc(1, 1, 1).await.unwrap(), 102);
    a.rebase(1_000_000).await.unwrap();
    assert_eq!(a.alloc(1, 1, 1).await.unwrap(), 1_000_001);
    // The second node also continues after the first node's explicit and generated ids, with no gap.
    b.rebase(1_000_000).await.unwrap();
    assert_eq!(b.alloc(1, 1, 1).await.unwrap(), 1_000_002);
    a.rebase(i64::MAX as u64 - 2).await.unwrap();
    assert_eq!(a.alloc(1, 1, 1).await.unwrap(), i64::MAX as u64 - 1);
    assert_eq!(a.alloc(1, 1, 1).await.unwrap(), i64::MAX as u64);
    let error = a.alloc(1, 1, 1).await.unwrap_err();
    assert!(matches!(error, Error::Exhausted));
    assert!(matches!(b.rebase(7).await, Ok(())));
}

/// Two nodes alternate between generating ids and inserting explicit ids. Each generated id must exceed all
/// earlier ids.
#[tokio::test]
async fn generated_ids_never_collide_with_explicit_ids_from_another_node() {
    let t = TestStore::new();
    let nodes = [t.node("central-a").await, t.node("central-b").await];
    let (id, _) = create_table(&nodes[0], "t").await;
    nodes[1].refresh().await.unwrap();
    let mut used = BTreeSet::new();
    for round in 0..40_u64 {
        let (giver, chooser) = (&nodes[round as usize % 2], &nodes[(round as usize + 1) % 2]);
        let (n, increment, offset) = (1 + round % 3, 1 + round % 5, round % 4);
        let first = giver.alloc_auto_ids(id, n, increment, offset).await.unwrap();
        for given in (0..n).map(|at| first + at * increment) {
            assert!(
                used.last().is_none_or(|last| *last < given),
                "{given} after {used:?}"
            );
            used.insert(given);
        }
        // Insert an explicit id. It is usually the id that would be generated next, and occasionally a larger
        // one.
        let chosen = used.last().unwrap() + 1 + round % 7 / 6 * 10;
        chooser.rebase_auto_id(id, chosen).await.unwrap();
        used.insert(chosen);
        // An explicit id far below the counter has no effect.
        giver.rebase_auto_id(id, 1).await.unwrap();
    }
}

/// Concurrent requests share one reservation, and ids reserved for a cancelled request are discarded.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_id_requests_share_one_reservation() {
    let t = TestStore::new();
    let nodes = [t.node("crowd-a").await, t.node("crowd-b").await];
    let (id, _) = create_table(&nodes[0], "t").await;
    nodes[1].refresh().await.unwrap();
    let mut crowd = tokio::task::JoinSet::new();
    for at in 0..60 {
        let node = nodes[0].clone();
        crowd.spawn(async move {
            let given = node.alloc_auto_ids(id, 1, 1, 1);
            match at % 6 {
                0 => tokio::time::timeout(Duration::from_micros(at * 10), given)
                    .await
                    .ok(),
                _ => Some(given.await),
            }
        });
    }
    let mut given = BTreeSet::new();
    while let Some(one) = crowd.join_next().await {
        if let Some(one) = one.unwrap() {
            assert!(given.insert(one.unwrap()));
        }
    }
    let greatest = *given.last().unwrap();
    assert!(greatest < 200, "{greatest}");
    // After an explicit id on another node, ids left over from the concurrent requests must not be handed
    // out.
    let next = nodes[1].alloc_auto_ids(id, 1, 1, 1).await.unwrap();
    nodes[1].rebase_auto_id(id, next + 1).await.unwrap();
    assert_eq!(nodes[0].alloc_auto_ids(id, 1, 1, 1).await.unwrap(), next + 2);
}

#[tokio::test]
async fn later_request_does_not_take_an_id_that_was_reserved_for_a_waiting_one() {
    let t = TestStore::new();
    let nodes = [t.node("late-a").await, t.node("late-b").await];
    let (id, _) = create_table(&nodes[0], "t").await;
    nodes[1].refresh().await.unwrap();
    let next = async |node: usize| nodes[node].alloc_auto_ids(id, 1, 1, 1).await.unwrap();
    let ids = nodes[0].auto_id(id, Counter::AutoIncrement);
    let turn = ids.hold_turn().await;
    let [mut first, mut waiting] = [0; 2].map(|node| Box::pin(next(node)));
    assert!(futures::poll!(&mut first).is_pending() && futures::poll!(&mut waiting).is_pending());
    drop(turn);
    // The first request also reserves an id for the waiting one.
    first.await;
    let elsewhere = next(1).await;
    let (later, _) = tokio::join!(biased; next(0), waiting);
    assert!(later > elsewhere, "{later} follows {elsewhere}");
}

#[tokio::test]
async fn a_table_moved_to_another_database_keeps_its_counter() {
    let t = TestStore::new();
    let node = t.node("moves").await;
    let (id, _) = create_table(&node, "t").await;
    let (from, to) = (
        node.view().schema("test").unwrap().id,
        node.view().schema("mysql").unwrap().id,
    );
    let first = node
        .auto_id(id, Counter::AutoIncrement)
        .alloc(1, 1, 1)
        .await
        .unwrap();
    let mut txn = begin(&t.store).await;
    let mut meta = Meta::new(&mut txn);
    let info = meta.read().table(from, id).await.unwrap().unwrap();
    move_table(&mut meta, from, to, &info).await;
    let diff = SchemaDiff {
        old_schema_id: from,
        ..of_table(14, to, id)
    };
    meta.bump_schema_version(diff).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    // The node has not yet seen that the table moved to another database. It requests more ids than it has
    // cached, so it must update the counter in the store.
    let next = node
        .auto_id(id, Counter::AutoIncrement)
        .alloc(AUTO_ID_BATCH, 1, 1)
        .await
        .unwrap();
    assert!(next > first);
    let mut txn = begin(&t.store).await;
    let meta = Meta::new(&mut txn);
    assert_eq!(meta.auto_id(from, id).await.unwrap(), 0);
    assert!(meta.auto_id(to, id).await.unwrap() >= next + AUTO_ID_BATCH - 1);
}

#[tokio::test]
async fn dropped_tables_leave_no_allocators_or_counters() {
    let t = TestStore::new();
    let node = t.node("gone").await;
    let schema = node.view().schema("test").unwrap().id;
    for round in 0..5 {
        let (id, _) = create_table(&node, &format!("t{round}")).await;
        node.auto_id(id, Counter::AutoIncrement)
            .alloc(1, 1, 1)
            .await
            .unwrap();
        assert_eq!(node.auto_ids.len(), 1);
        let mut txn = begin(&t.store).await;
        let mut meta = Meta::new(&mut txn);
        meta.delete_table(schema, id).unwrap();
        meta.bump_schema_version(of_table(4, schema, id)).await.unwrap();
        txn.commit(CommitOptions::default()).await.unwrap();
        node.refresh().await.unwrap();
        assert_eq!(node.auto_ids.len(), 0);
        let error = node
            .auto_id(id, Counter::AutoIncrement)
            .alloc(1, 1, 1)
            .await
            .unwrap_err();
        assert!(matches!(error, Error::NotFound(_)));
        let mut txn = begin(&t.store).await;
        let meta = Meta::new(&mut txn);
        assert_eq!(meta.auto_id(schema, id).await.unwrap(), 0);
    }
}

#[tokio::test]
async fn alter_table_auto_increment_takes_effect_on_all_nodes() {
    let t = TestStore::new();
    let nodes = [t.node("rebased-a").await, t.node("rebased-b").await];
    let (id, _) = create_table(&nodes[0], "t").await;
    nodes[1].refresh().await.unwrap();
    assert_eq!(nodes[1].alloc_auto_ids(id, 1, 1, 1).await.unwrap(), 1);
    // Simulate ALTER TABLE … AUTO_INCREMENT = 100000 on any node.
    let schema = nodes[0].view().schema_of(id).unwrap().id;
    let mut txn = begin(&t.store).await;
    let mut meta = Meta::new(&mut txn);
    meta.set_auto_id(schema, id, 99_999).await.unwrap();
    meta.bump_schema_version(of_table(13, schema, id)).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    for node in &nodes {
        node.refresh().await.unwrap();
    }
    assert_eq!(nodes[1].alloc_auto_ids(id, 1, 1, 1).await.unwrap(), 100_000);
    assert!(nodes[0].alloc_auto_ids(id, 1, 1, 1).await.unwrap() > 100_000);
    nodes[0].rebase_auto_id(id, 500_000).await.unwrap();
    assert_eq!(nodes[0].alloc_auto_ids(id, 1, 1, 1).await.unwrap(), 500_001);
}

#[tokio::test]
async fn explicit_ids_below_the_known_counter_do_not_access_the_store() {
    let t = TestStore::new();
    let node = t.only_node("passed").await;
    let (id, _) = create_table(&node, "t").await;
    let schema = node.view().schema_of(id).unwrap().id;
    let set_counter = async |last: u64, is_told: bool| {
        let mut txn = begin(&t.store).await;
        let mut meta = Meta::new(&mut txn);
        meta.set_auto_id(schema, id, last).await.unwrap();
        if is_told {
            meta.bump_schema_version(of_table(13, schema, id)).await.unwrap();
        }
        txn.commit(CommitOptions::default()).await.unwrap();
        node.refresh().await.unwrap();
    };
    let next_behind = async |chosen: u64| {
        node.rebase_auto_id(id, chosen).await.unwrap();
        node.next_auto_id(id).await.unwrap()
    };
    // The node has no cached batch, as after a restart.
    set_counter(1000, false).await;
    assert_eq!(next_behind(5).await, 1001);
    // Lower the counter in the store without telling the node. The next generated id then reveals whether an
    // explicit id made the node update the counter.
    set_counter(10, false).await;
    assert_eq!(next_behind(1000).await, 11);
    assert_eq!(next_behind(1001).await, 1002);
    // Insert the last id of the node's cached batch explicitly. The counter in the store needs no update for
    // that id, but the node must not generate it afterwards.
    let last = 1001 + AUTO_ID_BATCH;
    assert_eq!(next_behind(last).await, last + 1);
    // ALTER TABLE … AUTO_INCREMENT = 11 invalidates the node's cached counter value.
    set_counter(10, true).await;
    assert_eq!(next_behind(500).await, 501);
}

/// Creates a table whose AUTO_INCREMENT column has the given type.
pub(super) async fn create_table_of(node: &Catalog, name: &str, tp: TypeCode, unsigned: bool) -> TableId {
    let schema = node.view().schema("test").unwrap().id;
    let mut txn = begin(node.store()).await;
    let mut meta = Meta::new(&mut txn);
    let id = meta.alloc_global_ids(1).await.unwrap();
    let mut info = table(id, name);
    info.columns[0].field_type.tp = tp;
    info.columns[0]
        .field_type
        .flags
        .set(FieldFlags::UNSIGNED, unsigned);
    meta.put_table(schema, &info).unwrap();
    meta.bump_schema_version(of_table(3, schema, id)).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    node.refresh().await.unwrap();
    id
}

#[tokio::test]
async fn ids_fit_the_type_of_their_column() {
    let t = TestStore::new();
    let nodes = [t.node("small-a").await, t.node("small-b").await];
    let types = [
        (TypeCode::Tiny, false, 127),
        (TypeCode::Tiny, true, 255),
        (TypeCode::Short, false, 32_767),
        (TypeCode::Int24, true, 16_777_215),
        (TypeCode::LongLong, false, i64::MAX as u64),
        (TypeCode::LongLong, true, u64::MAX - 1),
    ];
    for (at, (tp, unsigned, greatest)) in types.into_iter().enumerate() {
        let id = create_table_of(&nodes[0], &format!("s{at}"), tp, unsigned).await;
        nodes[1].refresh().await.unwrap();
        // Neither a second node nor a restarted node may leave a gap that is large for the column's type.
        assert_eq!(nodes[0].alloc_auto_ids(id, 1, 1, 1).await.unwrap(), 1);
        let other = nodes[1].alloc_auto_ids(id, 1, 1, 1).await.unwrap();
        assert!(other <= 2 + greatest / 4096, "{tp:?}: {other}");
        nodes[0].rebase_auto_id(id, greatest - 1).await.unwrap();
        assert_eq!(nodes[0].alloc_auto_ids(id, 1, 1, 1).await.unwrap(), greatest);
        for node in &nodes {
            // After the counter has reached the column type's maximum, a node may still hand out the ids that
            // it reserved earlier.
            let error = loop {
                match node.alloc_auto_ids(id, 1, 1, 1).await {
                    Ok(given) => assert!(given < greatest, "{tp:?}: {given}"),
                    Err(error) => break error,
                }
            };
            assert!(matches!(error, Error::Exhausted), "{tp:?}");
            // Hidden row ids have a separate counter, so they are still available after the AUTO_INCREMENT
            // values have run out.
            node.alloc_row_ids(&table(id, "t"), 1).await.unwrap();
        }
    }
}

#[tokio::test]
async fn row_ids_continue_after_the_legacy_shared_counter() {
    let t = TestStore::new();
    let node = t.node("shared").await;
    let id = create_table_of(&node, "t", TypeCode::Long, false).await;
    let schema = node.view().schema_of(id).unwrap().id;
    // An older version allocated row ids up to 8000 from the shared counter. The first operation after the
    // upgrade is ALTER TABLE … AUTO_INCREMENT = 3.
    let mut txn = begin(&t.store).await;
    let mut meta = Meta::new(&mut txn);
    meta.put_counter(auto_id_key(schema, id), 8000).unwrap();
    meta.set_auto_id(schema, id, 2).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    assert_eq!(node.alloc_auto_ids(id, 2, 1, 1).await.unwrap(), 3);
    assert_eq!(node.alloc_row_ids(&table(id, "t"), 2).await.unwrap(), 8001);
    assert_eq!(node.alloc_auto_ids(id, 1, 1, 1).await.unwrap(), 5);
    assert_eq!(node.alloc_row_ids(&table(id, "t"), 1).await.unwrap(), 8003);
}

#[tokio::test]
async fn auto_id_cache_one_gives_consecutive_ids_across_nodes() {
    assert_consecutive_across_nodes(|table| table.auto_id_cache = 1).await;
}

/// A cached value could collide with one that was inserted explicitly on another node.
#[tokio::test]
async fn auto_random_counter_is_not_cached_in_a_cluster() {
    assert_consecutive_across_nodes(|table| table.auto_random.shard_bits = 5).await;
}

async fn assert_consecutive_across_nodes(change: fn(&mut TableInfo)) {
    let t = TestStore::new();
    let nodes = [t.node("cache-a").await, t.node("cache-b").await];
    let (id, _) = create_table(&nodes[0], "t").await;
    let schema = nodes[0].view().schema_of(id).unwrap().id;
    let mut txn = begin(&t.store).await;
    let mut meta = Meta::new(&mut txn);
    let mut info = meta.read().table(schema, id).await.unwrap().unwrap();
    change(&mut info);
    meta.put_table(schema, &info).unwrap();
    meta.bump_schema_version(of_table(39, schema, id)).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    for node in &nodes {
        node.refresh().await.unwrap();
    }
    for expected in 1..9 {
        let node = &nodes[expected as usize % 2];
        assert_eq!(node.alloc_auto_ids(id, 1, 1, 1).await.unwrap(), expected);
    }
}
