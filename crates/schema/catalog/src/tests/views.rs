use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use ilmenite_testkit::assert_time_limit;

use super::*;

/// Makes one random schema change, as a DDL job would.
async fn random_change(store: &StoreRef, rng: &mut StdRng) {
    let mut txn = begin(store).await;
    let mut meta = Meta::new(&mut txn);
    let mut schemas = meta.read().schemas().await.unwrap();
    schemas.sort_by_key(|s| s.id);
    let at = rng.random_range(0..schemas.len());
    let schema = schemas[at].clone();
    let mut tables = meta.read().tables(schema.id).await.unwrap();
    tables.sort_by_key(|t| t.id);
    // Use few names, so that different objects reuse them.
    let name = format!("n{}", rng.random_range(0..6));
    let taken = |tables: &[TableInfo]| tables.iter().any(|t| t.name.lower == name);
    let picked = (!tables.is_empty()).then(|| tables[rng.random_range(0..tables.len())].clone());
    let diff = match (rng.random_range(0..9), picked) {
        (0, _) if !schemas.iter().any(|s| s.name.lower == name) => {
            let id = meta.alloc_global_ids(1).await.unwrap();
            let new = SchemaInfo {
                id,
                name: Name::new(&*name),
                ..schema
            };
            meta.put_schema(&new).unwrap();
            of_schema(1, id)
        }
        (1, _) if schemas.len() > 2 => {
            for table in &tables {
                meta.delete_table(schema.id, table.id).unwrap();
            }
            meta.delete_schema(schema.id).unwrap();
            of_schema(2, schema.id)
        }
        (2 | 3, _) if !taken(&tables) => {
            let id = meta.alloc_global_ids(1).await.unwrap();
            meta.put_table(schema.id, &table(id, &name)).unwrap();
            of_table(3, schema.id, id)
        }
        (4, Some(old)) => {
            meta.delete_table(schema.id, old.id).unwrap();
            of_table(4, schema.id, old.id)
        }
        (5, Some(old)) => {
            let id = meta.alloc_global_ids(1).await.unwrap();
            meta.delete_table(schema.id, old.id).unwrap();
            let new = TableInfo { id, ..old.clone() };
            meta.put_table(schema.id, &new).unwrap();
            SchemaDiff {
                old_table_id: old.id,
                ..of_table(11, schema.id, id)
            }
        }
        (6, Some(mut moved)) => {
            let to = schemas[rng.random_range(0..schemas.len())].clone();
            if taken(&meta.read().tables(to.id).await.unwrap()) {
                return;
            }
            moved.name = Name::new(&*name);
            move_table(&mut meta, schema.id, to.id, &moved).await;
            SchemaDiff {
                old_schema_id: schema.id,
                ..of_table(14, to.id, moved.id)
            }
        }
        (_, Some(mut changed)) => {
            changed.comment = rng.random::<u32>().to_string();
            meta.put_table(schema.id, &changed).unwrap();
            of_table(17, schema.id, changed.id)
        }
        _ => {
            let mut changed = schema.clone();
            changed.charset = rng.random::<u32>().to_string();
            meta.put_schema(&changed).unwrap();
            of_schema(26, schema.id)
        }
    };
    meta.bump_schema_version(diff).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
}

#[tokio::test]
async fn applying_diffs_matches_a_full_load() {
    let seed = u64::from_le_bytes(ilmenite_base::rng::bytes());
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let t = TestStore::new();
    bootstrap::bootstrap(&t.store).await.unwrap();
    let ts = t.store.timestamp().await.unwrap();
    let mut view = SchemaView::load(&t.store, ts).await.unwrap();
    for round in 0..120 {
        // Sometimes advance by several versions in one step.
        for _ in 0..rng.random_range(1..6) {
            random_change(&t.store, &mut rng).await;
        }
        let ts = t.store.timestamp().await.unwrap();
        let full = SchemaView::load(&t.store, ts).await.unwrap();
        view = view
            .advance(&crate::MetaReader::at(&t.store, ts), full.version())
            .await
            .unwrap()
            .unwrap()
            .view;
        assert!(view == full, "seed {seed}, round {round}:\n{view:?}\n{full:?}");
    }
    assert!(view.version() > 60);
}

#[tokio::test]
async fn unchanged_tables_stay_the_same_object() {
    let t = TestStore::new();
    let node = t.node("same-object").await;
    let (a, _) = create_table(&node, "a").await;
    let (b, _) = create_table(&node, "b").await;
    let before = node.view();
    change_table(&node, a, "new").await;
    let after = node.refreshed().await.unwrap();
    assert!(!Arc::ptr_eq(
        before.table_by_id(a).unwrap(),
        after.table_by_id(a).unwrap()
    ));
    assert!(Arc::ptr_eq(
        before.table_by_id(b).unwrap(),
        after.table_by_id(b).unwrap()
    ));
    // Without a new version, a refresh returns the same snapshot object.
    assert!(Arc::ptr_eq(&after, &node.refreshed().await.unwrap()));
}

#[tokio::test]
async fn lookups_ignore_case_and_hide_non_public_tables() {
    let t = TestStore::new();
    let node = t.node("lookups").await;
    let (id, _) = create_table(&node, "Zebra").await;
    create_table(&node, "ÄPFEL").await;
    create_table(&node, "ant").await;
    let view = node.view();
    assert_eq!(view.table("Test", "zEBRA").unwrap().id, id);
    assert!(view.table("test", "äpfel").is_some());
    assert!(view.table("mysql", "zebra").is_none() && view.table("none", "zebra").is_none());
    let names: Vec<_> = view.tables("test").map(|t| &*t.name.original).collect();
    assert_eq!(names, ["ant", "Zebra", "ÄPFEL"]);
    assert_eq!(view.qualified_name(id).as_deref(), Some("test.Zebra"));
    assert_eq!(view.schema_of(id).unwrap().name.lower, "test");
    assert_eq!(view.table_count(), 3);

    // A non-public table can be found only by its id.
    let schema = view.schema_of(id).unwrap().id;
    let mut txn = begin(&t.store).await;
    let mut meta = Meta::new(&mut txn);
    let mut zebra = meta.read().table(schema, id).await.unwrap().unwrap();
    zebra.state = SchemaState::WriteOnly;
    meta.put_table(schema, &zebra).unwrap();
    meta.bump_schema_version(of_table(4, schema, id)).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    let view = node.refreshed().await.unwrap();
    assert!(view.table("test", "zebra").is_none() && view.table_by_id(id).is_some());
    assert_eq!(view.tables("test").count(), 2);
    assert_eq!(view.tables_of(schema).count(), 3);
}

#[tokio::test]
async fn a_node_far_behind_loads_everything() {
    let t = TestStore::new();
    let node = t.node_with("far-behind", Duration::from_secs(60)).await;
    let (id, _) = create_table(&node, "t").await;
    let behind = node.view();
    let schema = behind.schema_of(id).unwrap().id;
    let mut txn = begin(&t.store).await;
    let mut meta = Meta::new(&mut txn);
    for _ in 0..crate::meta::DIFFS_KEPT + 2 {
        meta.bump_schema_version(of_table(17, schema, id)).await.unwrap();
    }
    txn.commit(CommitOptions::default()).await.unwrap();
    let ts = t.store.timestamp().await.unwrap();
    let meta = MetaReader::at(&t.store, ts);
    let version = meta.schema_version().await.unwrap();
    // Old diffs are deleted.
    assert!(meta.diff(behind.version() + 1).await.unwrap().is_none());
    assert!(
        meta.diff(version - crate::meta::DIFFS_KEPT + 1)
            .await
            .unwrap()
            .is_some()
    );
    assert!(
        behind
            .advance(&crate::MetaReader::at(&t.store, ts), version)
            .await
            .unwrap()
            .is_none()
    );
    assert_eq!(node.refreshed().await.unwrap().version(), version);
}

#[tokio::test]
async fn two_thousand_tables_load_within_a_second() {
    let t = TestStore::new();
    bootstrap::bootstrap(&t.store).await.unwrap();
    let ts = t.store.timestamp().await.unwrap();
    let schema = SchemaView::load(&t.store, ts)
        .await
        .unwrap()
        .schema("test")
        .unwrap()
        .id;
    for batch in 0..20 {
        let mut txn = begin(&t.store).await;
        let mut meta = Meta::new(&mut txn);
        for i in 0..100 {
            let n = batch * 100 + i;
            meta.put_table(schema, &table(1000 + n, &format!("table_{n}")))
                .unwrap();
        }
        meta.bump_schema_version(of_schema(1, schema)).await.unwrap();
        txn.commit(CommitOptions::default()).await.unwrap();
    }
    let ts = t.store.timestamp().await.unwrap();
    // Take the best of three runs, because the machine may be busy with other tests.
    let mut best = Duration::MAX;
    for _ in 0..3 {
        let began = std::time::Instant::now();
        let view = SchemaView::load(&t.store, ts).await.unwrap();
        best = best.min(began.elapsed());
        assert_eq!(view.table_count(), 2000);
    }
    println!("2000 tables in {best:?}");
    assert_time_limit(best, Duration::from_secs(1), "loading 2,000 tables");
}
