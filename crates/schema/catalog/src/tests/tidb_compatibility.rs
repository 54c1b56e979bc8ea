//! Tests stores that TiDB has written to, and unreadable table definitions.

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_codec::key::meta::string_key;
use ilmenite_store::{Check, KeyRange, ScanOptions, rows};
use serde_json::{Value, json};

use super::*;
use crate::meta::table_key;

fn name(text: &str) -> Value {
    json!({"O": text, "L": text.to_lowercase()})
}

fn column_of_tidb(id: i64, column: &str, kind: u8, flags: u32, length: i64) -> Value {
    let (charset, collate) = match kind {
        251 => ("utf8mb4", "utf8mb4_bin"),
        _ => ("binary", "binary"),
    };
    json!({
        "id": id, "name": name(column), "offset": id - 1, "origin_default": null, "origin_default_bit": null,
        "default": null, "default_bit": null, "default_is_expr": false, "generated_expr_string": "",
        "generated_stored": false, "dependences": null,
        "type": {
            "Tp": kind, "Flag": flags, "Flen": length, "Decimal": 0, "Charset": charset, "Collate": collate,
            "Elems": null, "ElemsIsBinaryLit": null, "Array": false
        },
        "state": 5, "comment": "", "hidden": false, "change_state_info": null, "version": 2
    })
}

fn index_of_tidb() -> Value {
    json!({
        "id": 1, "idx_name": name("n"), "tbl_name": name(""),
        "idx_cols": [{"name": name("n"), "offset": 1, "length": -1}], "state": 5, "backfill_state": 0,
        "comment": "", "index_type": 1, "is_unique": false, "is_primary": false, "is_invisible": false,
        "is_global": false, "mv_index": false, "vector_index": null
    })
}

/// Returns `CREATE TABLE Notes (id BIGINT PRIMARY KEY, n INT, text LONGTEXT)` as TiDB 8.5 stores it.
fn table_of_tidb(id: i64) -> Value {
    json!({
        "id": id, "name": name("Notes"), "charset": "utf8mb4", "collate": "utf8mb4_bin",
        "cols": [
            column_of_tidb(1, "id", 8, 4099, 20),
            column_of_tidb(2, "n", 3, 0, 11),
            column_of_tidb(3, "text", 251, 0, 4_294_967_295),
        ],
        "index_info": null, "constraint_info": null, "fk_info": null, "state": 5, "pk_is_handle": true,
        "is_common_handle": false, "common_handle_version": 0, "comment": "", "auto_inc_id": 0, "auto_id_cache": 0,
        "auto_rand_id": 0, "max_col_id": 3, "max_idx_id": 0, "max_fk_id": 0, "max_cst_id": 0,
        "update_timestamp": 455_000_000_000_000_000_u64, "ShardRowIDBits": 0, "max_shard_row_id_bits": 0,
        "auto_random_bits": 0, "auto_random_range_bits": 0, "pre_split_regions": 0, "partition": null,
        "compression": "", "view": null, "sequence": null, "Lock": null, "version": 5,
        "tiflash_replica": {"Count": 1, "LocationLabels": [], "Available": true, "AvailablePartitionIDs": null},
        "is_columnar": false, "temp_table_type": 0, "cache_table_status": 0, "policy_ref_info": null,
        "stats_options": null, "exchange_partition_info": null, "ttl_info": null, "revision": 3
    })
}

async fn put(store: &StoreRef, key: Vec<u8>, value: impl Into<Bytes>) {
    let mut txn = begin(store).await;
    txn.put(key, value, Check::None).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
}

/// Writes a table definition and bumps the schema version, as TiDB would.
async fn put_of_tidb(catalog: &Catalog, schema: SchemaId, id: TableId, row: &Value) -> SchemaVersion {
    let mut txn = begin(catalog.store()).await;
    txn.put(table_key(schema, id), row.to_string().into_bytes(), Check::None)
        .unwrap();
    let diff = of_table(3, schema, id);
    let version = Meta::new(&mut txn).bump_schema_version(diff).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    version
}

#[tokio::test]
async fn a_tidb_cluster_is_refused_and_left_unchanged() {
    // Either key alone must be enough, because TiDB may have crashed during its bootstrap.
    for key in ["BootstrapKey", "SchemaVersionKey"] {
        let t = TestStore::new();
        put(&t.store, string_key(key.as_bytes()), "218").await;
        let before = now(&t.store).await;
        let opened = Catalog::open(CatalogConfig::new(t.store.clone())).await;
        let Err(refused) = opened else {
            panic!("opened in spite of {key}");
        };
        assert!(matches!(refused, Error::OtherOwner), "{refused}");
        assert!(refused.to_string().contains("ilmenite check"));
        let everything = || KeyRange::new(Bytes::new(), Bytes::new());
        let rows = async |ts| {
            rows::pairs_at(&t.store, everything(), ts, ScanOptions::default())
                .await
                .unwrap()
        };
        assert_eq!(rows(now(&t.store).await).await, rows(before).await);
    }
}

#[tokio::test]
async fn a_tidb_table_is_readable_and_keeps_its_fields() {
    let t = TestStore::new();
    let node = t.node("of-tidb-a").await;
    let schema = node.view().schema("test").unwrap().id;
    let mut row = table_of_tidb(900);
    let version = put_of_tidb(&node, schema, 900, &row).await;
    node.refresh().await.unwrap();
    let view = node.view();
    let found = view.table("test", "notes").unwrap();
    view.check_usable(found).unwrap();
    assert!(found.indexes.is_empty());
    assert_eq!(found.columns[2].field_type.flen, i32::MAX);

    // A schema change step rewrites the definition.
    assert!(change_table(&node, 900, "changed").await > version);
    let ts = now(&t.store).await;
    let raw = t.store.get(&table_key(schema, 900), ts).await.unwrap().unwrap();
    let mut written: Value = serde_json::from_slice(&raw).unwrap();
    row["comment"] = "changed".into();
    for (field, value) in row.as_object().unwrap() {
        let now = written.as_object_mut().unwrap().remove(field);
        if !is_unset(value) && field != "cols" {
            assert_eq!(now.as_ref(), Some(value), "{field}");
        }
        if field == "cols" {
            let now = now.unwrap();
            assert_eq!(now[2]["type"]["Flen"], 4_294_967_295_u32);
            assert_eq!(now[2]["version"], 2);
        }
    }
    for ours in written.as_object().unwrap().keys() {
        assert!(ours.starts_with("ilmenite_"), "{ours}");
    }
}

fn is_unset(value: &Value) -> bool {
    [json!(null), json!(0), json!(false), json!(""), json!([])].contains(value)
}

#[tokio::test]
async fn tables_with_unsupported_features_are_listed_but_refused() {
    let t = TestStore::new();
    let node = t.node("of-tidb-b").await;
    let schema = node.view().schema("test").unwrap().id;
    let with = |place: &str, value: Value| {
        let mut row = table_of_tidb(900);
        row["index_info"] = json!([index_of_tidb()]);
        let (parent, field) = place.rsplit_once('/').unwrap();
        row.pointer_mut(parent).unwrap()[field] = value;
        row
    };
    let partition =
        json!({"type": 2, "expr": "`id`", "columns": null, "enable": true, "definitions": [], "num": 4});
    let mut was_partitioned = partition.clone();
    was_partitioned["enable"] = json!(false);
    let mut partition_added = partition;
    partition_added["adding_definitions"] = json!([{"id": 7, "name": name("p1")}]);
    let key = json!([{"id": 1, "fk_name": name("fk"), "ref_schema": name("test"), "ref_table": name("parent"),
        "ref_cols": [name("id")], "cols": [name("n")], "on_delete": 2, "on_update": 0, "state": 5, "version": 1}]);
    let sequence = json!({"sequence_start": 1, "sequence_cache": true, "sequence_cycle": false, "sequence_min_value": 1,
        "sequence_max_value": 9, "sequence_increment": 1, "sequence_cache_value": 1000, "sequence_comment": ""});
    let cases = [
        ("/partition", partition_added, "adding_definitions"),
        ("/auto_random_bits", json!(5), "AUTO_RANDOM"),
        ("/ttl_info", json!({"column": name("n"), "enable": true}), "TTL"),
        ("/cache_table_status", json!(1), "CACHE"),
        ("/auto_id_cache", json!(1), "AUTO_ID_CACHE 1"),
        ("/old_schema_id", json!(77), "another database"),
        ("/fk_info", key, "foreign keys created by TiDB"),
        ("/sequence", sequence, "a sequence counter managed by TiDB"),
        (
            "/softdelete_info",
            json!({"retention": "7d"}),
            "'softdelete_info'",
        ),
        ("/index_info/0/backfill_state", json!(1), "TiDB is building"),
        (
            "/index_info/0/global_index_version",
            json!(2),
            "global index of version 2",
        ),
        ("/index_info/0/index_type", json!(5), "index of type 5"),
        (
            "/index_info/0/vector_index",
            json!({"dimension": 3}),
            "vector index",
        ),
        ("/cols/1/default_bit", json!("AQ=="), "default of type BIT"),
        (
            "/cols/1/change_state_info",
            json!({"relative_col_offset": 0}),
            "TiDB is changing",
        ),
        ("/cols/1/type/Tp", json!(225), "unknown column type 225"),
        ("/cols/1/type/ElemsIsBinaryLit", json!([true]), "binary literals"),
    ];
    for (place, value, what) in cases {
        put_of_tidb(&node, schema, 900, &with(place, value)).await;
        node.refresh().await.unwrap();
        let view = node.view();
        let listed = view.table("test", "notes").unwrap();
        let refused = view.check_usable(listed).unwrap_err();
        let text = refused.to_string();
        assert!(
            text.contains("'test.Notes'") && text.contains(what),
            "{place}: {text}"
        );
        // An unparsable definition is a transient error, because a later read may succeed.
        let class = match listed.is_unreadable() {
            true => ErrorClass::Transient,
            false => ErrorClass::User,
        };
        assert_eq!(refused.class(), class);
    }
    for (place, value) in [("/partition", was_partitioned), ("/ShardRowIDBits", json!(4))] {
        put_of_tidb(&node, schema, 900, &with(place, value)).await;
        node.refresh().await.unwrap();
        let view = node.view();
        view.check_usable(view.table("test", "notes").unwrap()).unwrap();
    }
}

#[tokio::test]
async fn the_parent_table_of_a_tidb_foreign_key_is_refused() {
    let t = TestStore::new();
    let node = t.node("of-tidb-c").await;
    let (parent, _) = create_table(&node, "parent").await;
    let schema = node.view().schema("test").unwrap().id;
    let usable = |node: &Catalog| {
        let view = node.view();
        view.check_usable(view.table_by_id(parent).unwrap())
    };
    usable(&node).unwrap();
    let mut row = table_of_tidb(900);
    row["fk_info"] = json!([{"id": 1, "fk_name": name("fk"), "ref_schema": name("test"), "ref_table": name("Parent"),
        "ref_cols": [name("id")], "cols": [name("n")], "on_delete": 2, "on_update": 0, "state": 5, "version": 1}]);
    put_of_tidb(&node, schema, 900, &row).await;
    node.refresh().await.unwrap();
    assert!(usable(&node).unwrap_err().to_string().contains("refer to it"));
    row["fk_info"] = json!(null);
    put_of_tidb(&node, schema, 900, &row).await;
    node.refresh().await.unwrap();
    usable(&node).unwrap();
}

#[tokio::test]
async fn an_unreadable_definition_affects_only_its_table_and_is_reread() {
    let t = TestStore::new();
    let node = t.node_with("of-tidb-d", Duration::from_millis(1200)).await;
    let (id, _) = create_table(&node, "torn").await;
    let (other, _) = create_table(&node, "whole").await;
    let schema = node.view().schema("test").unwrap().id;
    let key = table_key(schema, id);
    let good = t.store.get(&key, now(&t.store).await).await.unwrap().unwrap();

    put(&t.store, key.clone(), good.slice(..good.len() / 2)).await;
    let version = change_table(&node, other, "changed").await;
    let diff = of_table(17, schema, id);
    let mut txn = begin(&t.store).await;
    Meta::new(&mut txn).bump_schema_version(diff).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    node.refresh().await.unwrap();
    let view = node.view();
    assert!(view.version() > version);
    view.check_usable(view.table_by_id(other).unwrap()).unwrap();
    let refused = view
        .check_usable(view.table_by_id(id).unwrap())
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("cannot be read") && refused.contains("Table:"),
        "{refused}"
    );
    // An unknown name may belong to the unreadable table, so the lookup must not report that the table does
    // not exist.
    assert!(view.table("test", "torn").is_none());
    assert!(view.check_absent("test").unwrap_err().to_string() == refused);
    // The placeholder must not overwrite the stored definition.
    let mut txn = begin(&t.store).await;
    let read = Meta::new(&mut txn)
        .read()
        .table(schema, id)
        .await
        .unwrap()
        .unwrap();
    assert!(read.is_unreadable() && Meta::new(&mut txn).put_table(schema, &read).is_err());
    drop(txn);

    // The node rereads the repaired definition even without a new schema version.
    put(&t.store, key, good).await;
    eventually("the table is read", async || {
        let view = node.view();
        view.check_usable(view.table_by_id(id).unwrap()).is_ok() && view.table("test", "torn").is_some()
    })
    .await;
}
