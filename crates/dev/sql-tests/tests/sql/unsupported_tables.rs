//! Tests that a table which uses an unsupported feature is listed, but that every use of the table fails with
//! an error that names the feature.

use ilmenite_catalog::{Meta, SchemaDiff};
use ilmenite_codec::key::meta::hash_key;
use ilmenite_store::{Check, CommitOptions, Transaction, TxnMode};

use crate::testing::{Node, run};

#[tokio::test(flavor = "multi_thread")]
async fn table_with_an_unsupported_feature_is_listed_but_cannot_be_used() {
    let node = Node::open().await;
    let mut ctx = node.session();
    for statement in [
        "CREATE TABLE t (a INT PRIMARY KEY, b INT)",
        "CREATE TABLE own (a INT PRIMARY KEY)",
        "CREATE VIEW v AS SELECT a FROM t",
        "INSERT INTO t VALUES (1, 2)",
    ] {
        run(&mut ctx, statement).await.unwrap();
    }
    let view = node.engine.catalog.view();
    let (schema, table) = (
        view.schema("test").unwrap().id,
        view.table("test", "t").unwrap().id,
    );
    let store = &node.engine.store;
    let mut txn = Transaction::begin(store, TxnMode::Optimistic).await.unwrap();
    let key = hash_key(
        format!("DB:{schema}").as_bytes(),
        format!("Table:{table}").as_bytes(),
    );
    let raw = txn.get(&key).await.unwrap().unwrap();
    let mut row: serde_json::Value = serde_json::from_slice(&raw).unwrap();
    row["ttl_info"] = serde_json::json!({"enable": true});
    txn.put(key, row.to_string().into_bytes(), Check::None).unwrap();
    let diff = SchemaDiff {
        schema_id: schema,
        table_id: table,
        ..SchemaDiff::default()
    };
    Meta::new(&mut txn).bump_schema_version(diff).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    node.engine.catalog.refresh().await.unwrap();

    for statement in [
        "SELECT * FROM t",
        "SELECT * FROM v",
        "SELECT 1 FROM own WHERE EXISTS (SELECT * FROM t)",
        "INSERT INTO t VALUES (2, 3)",
        "INSERT INTO own SELECT a FROM t",
        "UPDATE t SET b = 1",
        "DELETE FROM t",
        "TRUNCATE TABLE t",
        "ALTER TABLE t ADD INDEX (b)",
        "ALTER TABLE t COMMENT = 'x'",
        "ALTER TABLE own ADD FOREIGN KEY (a) REFERENCES t (a)",
        "RENAME TABLE t TO u",
        "CREATE TABLE u LIKE t",
        "DROP TABLE t",
        "DROP DATABASE test",
        "SHOW CREATE TABLE t",
        "SHOW COLUMNS FROM t",
        "ADMIN CHECK TABLE t",
        "ADMIN CHECKSUM TABLE t",
        "EXPLAIN SELECT * FROM t",
    ] {
        match run(&mut ctx, statement).await {
            Err(refused) => {
                let said = format!("{}: {}", refused.code, refused.message);
                assert_eq!(
                    said, "8200: Unsupported use of table 'test.t': it has TTL",
                    "{statement}"
                );
            }
            Ok(done) => panic!("{statement}: {:?}", done.text()),
        }
    }
    let listed = run(&mut ctx, "SHOW TABLES").await.unwrap();
    assert_eq!(listed.text(), [["own"], ["t"], ["v"]]);
    let listed = "SELECT column_name FROM information_schema.columns WHERE table_name = 't' ORDER BY 1";
    assert_eq!(run(&mut ctx, listed).await.unwrap().text(), [["a"], ["b"]]);
    node.stop().await;
}
