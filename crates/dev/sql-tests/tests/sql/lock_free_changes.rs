//! Tests of changes that take effect beside open transactions, without a lock on their tables.

use ilmenite_session::SessionContext;

use super::job_control::until;
use super::queued_jobs::{all, outcome, submit};
use super::{fails, ok, rows};
use crate::testing::Node;

const RANGES: &str = "CREATE TABLE t (id INT PRIMARY KEY, n INT, u INT, UNIQUE (u) GLOBAL) \
    PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10))";
const ADD: &str = "ALTER TABLE t ADD PARTITION (PARTITION p1 VALUES LESS THAN (20))";
const NAMES: &str = "SELECT PARTITION_NAME FROM information_schema.partitions WHERE TABLE_NAME = 't'";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_partition_receives_rows_only_when_every_transaction_can_read_it() {
    let node = Node::open().await;
    let (a, oldest, newer) = (&mut node.session(), &mut node.session(), &mut node.session());
    ok(a, RANGES).await;
    assert!(
        !rows(a, &format!("EXPLAIN {ADD}"))
            .await
            .concat()
            .contains("locks")
    );
    all(oldest, "BEGIN; SELECT * FROM t").await;
    let job = submit(a, ADD).await;
    until(a, &job, "COMMENTS LIKE '%blocked by%'").await;
    assert_eq!(fails(a, "INSERT INTO t VALUES (15, 0, 15)").await, 1526);
    assert_eq!(rows(a, NAMES).await, ["p0"]);
    assert!(!rows(a, "SHOW CREATE TABLE t").await.concat().contains("p1"));

    all(newer, "BEGIN; INSERT INTO t VALUES (1, 0, 1)").await;
    ok(oldest, "COMMIT").await;
    until(a, &job, "STATE = 'done' AND COMMENTS LIKE '%blocked by%'").await;
    ok(a, "INSERT INTO t VALUES (15, 0, 15), (16, 0, 16)").await;
    assert_eq!(fails(newer, "INSERT INTO t VALUES (2, 0, 15)").await, 1062);
    assert_eq!(fails(newer, "UPDATE t SET id = 17 WHERE id = 1").await, 1526);
    all(newer, "UPDATE t SET n = 7; DELETE FROM t WHERE u = 16; COMMIT").await;
    assert!(outcome(a, &job).await.contains("successful"));
    assert_eq!(
        rows(a, "SELECT CONCAT(id, ':', n) FROM t ORDER BY id").await,
        ["1:7", "15:7"]
    );
    assert_eq!(rows(a, NAMES).await, ["p0", "p1"]);
    ok(a, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_whose_job_times_out_is_not_added() {
    let node = Node::open().await;
    let (a, idle) = (&mut node.session(), &mut node.session());
    ok(a, RANGES).await;
    let before = rows(a, "SHOW CREATE TABLE t").await;
    all(idle, "BEGIN; SELECT * FROM t").await;
    ok(a, "SET lock_wait_timeout = 1").await;
    assert_eq!(fails(a, ADD).await, 1205);
    assert_eq!(rows(a, "SHOW CREATE TABLE t").await, before);
    ok(idle, "COMMIT").await;
    all(
        a,
        &format!("SET lock_wait_timeout = 60; {ADD}; INSERT INTO t VALUES (15, 0, 15)"),
    )
    .await;
    node.stop().await;
}

/// Runs `change` on the child while `writer` has an open transaction that has written to the parent.
async fn change_child(node: &Node, writer: &mut SessionContext, action: &str, change: &str) {
    let a = &mut node.session();
    let tables = format!(
        "DROP TABLE IF EXISTS c, renamed, p; CREATE TABLE p (id INT PRIMARY KEY, n INT);
         CREATE TABLE c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE {action});
         INSERT INTO p VALUES (1, 0), (2, 0), (3, 0); INSERT INTO c VALUES (1, 1), (3, 3)"
    );
    all(a, &tables).await;
    all(
        writer,
        "BEGIN; SELECT * FROM p; UPDATE p SET n = 1 WHERE id = 3; INSERT INTO p VALUES (4, 0);
         INSERT INTO p VALUES (4, 0) ON DUPLICATE KEY UPDATE n = 2; SELECT * FROM p WHERE id = 1 FOR UPDATE",
    )
    .await;
    // A change that has taken effect succeeds on a timeout, and one that lacks its lock fails.
    all(a, &format!("SET lock_wait_timeout = 1; {change}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_child_is_changed_beside_the_writers_of_its_parent_which_then_follow_the_change() {
    let node = Node::open().await;
    let (a, writer) = (&mut node.session(), &mut node.session());
    for action in ["RESTRICT", "CASCADE"] {
        change_child(&node, writer, action, "DROP TABLE c").await;
        all(writer, "DELETE FROM p; COMMIT").await;

        for (change, child) in [("TRUNCATE c", "c"), ("RENAME TABLE c TO renamed", "renamed")] {
            change_child(&node, writer, action, change).await;
            all(
                a,
                &format!("DELETE FROM {child} WHERE id = 1; INSERT INTO {child} VALUES (2, 2)"),
            )
            .await;
            ok(writer, "DELETE FROM p WHERE id = 1").await;
            assert_eq!(fails(writer, "UPDATE p SET id = 9 WHERE id = 2").await, 1451);
            match action {
                "RESTRICT" => assert_eq!(fails(writer, "DELETE FROM p WHERE id = 2").await, 1451),
                _ => all(writer, "DELETE FROM p WHERE id = 2").await,
            }
            ok(writer, "COMMIT").await;
            let orphans = format!("SELECT id FROM {child} WHERE p NOT IN (SELECT id FROM p)");
            assert_eq!(rows(a, &orphans).await, [""; 0], "{action}, {change}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_that_may_remove_a_referenced_key_keeps_the_child() {
    let node = Node::open().await;
    let (a, writer) = (&mut node.session(), &mut node.session());
    all(
        a,
        "CREATE TABLE p (id INT PRIMARY KEY, n INT); INSERT INTO p VALUES (1, 0);
         CREATE TABLE c (p INT, FOREIGN KEY (p) REFERENCES p (id) ON UPDATE CASCADE ON DELETE CASCADE);
         CREATE VIEW v AS SELECT id AS n FROM p; INSERT INTO c VALUES (1); SET lock_wait_timeout = 1",
    )
    .await;
    for statement in [
        "UPDATE v SET n = 2",
        "REPLACE INTO p VALUES (1, 1)",
        "INSERT INTO p VALUES (1, 1) ON DUPLICATE KEY UPDATE ID = 2",
    ] {
        all(writer, &format!("BEGIN; {statement}")).await;
        assert_eq!(fails(a, "TRUNCATE c").await, 1205, "{statement}");
        assert_eq!(rows(writer, "SELECT COUNT(*) FROM c WHERE p = 1").await, ["0"]);
        ok(writer, "ROLLBACK").await;
    }
    node.stop().await;
}
