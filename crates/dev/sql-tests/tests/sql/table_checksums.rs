//! Tests CHECKSUM TABLE.

use std::collections::BTreeSet;

use ilmenite_session::SessionContext;

use super::ok;
use crate::testing::Node;

async fn checksum(s: &mut SessionContext, table: &str) -> String {
    ok(s, &format!("CHECKSUM TABLE {table}"))
        .await
        .column("Checksum")
        .remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_with_the_same_rows_have_the_same_checksum() {
    let node = Node::open().await;
    let s = &mut node.session();
    for text in [
        "CREATE TABLE a (id INT PRIMARY KEY, t TIMESTAMP NULL, s TEXT, d DECIMAL(5, 2) DEFAULT 1.5)",
        "INSERT INTO a (id, t, s) VALUES (1, '2020-01-01 10:00:00', 'x'), (2, NULL, '')",
        // The same rows with another row order, key, partitioning and history.
        "CREATE TABLE b (id BIGINT, gone INT, t TIMESTAMP NULL, s TEXT, KEY (t)) PARTITION BY HASH (id) \
         PARTITIONS 2",
        "INSERT INTO b SELECT id, 7, t, s FROM a ORDER BY id DESC",
        "ALTER TABLE b DROP gone, ADD d DECIMAL(5, 2) DEFAULT 1.5",
        "CREATE TEMPORARY TABLE c SELECT * FROM a",
        "CREATE VIEW v AS SELECT * FROM a",
    ] {
        ok(s, text).await;
    }
    let expected = checksum(s, "a").await;
    ok(s, "SET time_zone = '+05:00', sql_select_limit = 1").await;
    for table in ["a", "b", "c"] {
        assert_eq!(checksum(s, table).await, expected, "{table}");
    }
    assert_eq!(checksum(s, "v").await, "NULL");
    assert_eq!(checksum(s, "missing").await, "NULL");
    // A transaction reads its snapshot.
    ok(s, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
    ok(&mut node.session(), "DELETE FROM a").await;
    assert_eq!(checksum(s, "a").await, expected);
    ok(s, "COMMIT").await;
    assert_eq!(checksum(s, "a").await, "0");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_difference_in_the_rows_changes_the_checksum() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (a TEXT, b TEXT, f FLOAT INVISIBLE)").await;
    let mut seen = BTreeSet::from(["0".to_owned()]);
    for rows in [
        "('ab', '', 1)",
        "('a', 'b', 1)",
        "('ab', NULL, 1)",
        "('ab', '', 1.0000001)",
        "('ab', '', 1), ('ab', '', 1)",
        "('a', 'x', 1), ('b', 'y', 1)",
        "('a', 'y', 1), ('b', 'x', 1)",
    ] {
        ok(s, "DELETE FROM t").await;
        ok(s, &format!("INSERT INTO t (a, b, f) VALUES {rows}")).await;
        assert!(seen.insert(checksum(s, "t").await), "{rows}");
    }
    node.stop().await;
}
