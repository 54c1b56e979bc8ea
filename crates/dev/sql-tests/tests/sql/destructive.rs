//! Tests of schema changes that discard data: how EXPLAIN marks them and how they are undone.

use ilmenite_session::SessionContext;

use super::undo::undo;
use super::{fails, ok, rows};
use crate::testing::Node;

async fn table(ctx: &mut SessionContext) {
    let columns =
        "id INT PRIMARY KEY, x VARCHAR(9) NOT NULL DEFAULT 'new', d DECIMAL(9, 2), KEY (x), CHECK (x <> '')";
    ok(ctx, &format!("CREATE TABLE t ({columns})")).await;
    ok(
        ctx,
        "INSERT INTO t VALUES (1, 'a', 1.25), (2, 'b', 2), (3, 'c', 3)",
    )
    .await;
}

/// Returns the rows of the EXPLAIN output that mark `statement` as destructive.
async fn losses(ctx: &mut SessionContext, statement: &str) -> String {
    let mut lines = rows(ctx, &format!("EXPLAIN {statement}")).await;
    lines.retain(|line| line.contains("|destructive|"));
    lines.join("\n")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_reports_lost_data_affected_rows_and_how_to_undo() {
    let node = Node::open().await;
    let a = &mut node.session();
    table(a).await;
    ok(a, "CREATE TABLE p (id INT) PARTITION BY LIST (id) (PARTITION a VALUES IN (1), PARTITION b VALUES IN (2))").await;
    ok(a, "INSERT INTO p VALUES (1), (2), (2)").await;
    ok(a, "CREATE TABLE f (f FLOAT)").await;
    for (statement, said) in [
        ("ALTER TABLE f MODIFY f CHAR(20)", "the precision"),
        (
            "ALTER TABLE t DROP x",
            "column x; rows affected: 3; ADMIN UNDO DDL JOBS can undo it for 24 h",
        ),
        (
            "ALTER TABLE t MODIFY d INT",
            "rows affected: 3; ADMIN UNDO DDL JOBS can undo it",
        ),
        (
            "DROP TABLE t",
            "all rows of table t; rows affected: 3; RECOVER TABLE can undo it for 24 h",
        ),
        (
            "TRUNCATE TABLE t",
            "rows affected: 3; FLASHBACK TABLE can undo it",
        ),
        (
            "DROP DATABASE test",
            "all rows of table p; rows affected: 3; FLASHBACK DATABASE can undo it",
        ),
        (
            "ALTER TABLE p DROP PARTITION b",
            "rows affected: 2; FLASHBACK TABLE can undo it",
        ),
        (
            "ALTER TABLE p TRUNCATE PARTITION a",
            "rows affected: 1; FLASHBACK TABLE can undo it",
        ),
    ] {
        let found = losses(a, statement).await;
        assert!(found.contains(said), "{statement}: {found}");
    }
    for harmless in [
        "ALTER TABLE t ADD y INT",
        "ALTER TABLE t DROP INDEX x",
        "ALTER TABLE t MODIFY d DECIMAL(12, 4)",
    ] {
        assert_eq!(losses(a, harmless).await, "", "{harmless}");
    }
    ok(a, "SET ilmenite_ddl_undo_hours = 0").await;
    assert!(
        losses(a, "ALTER TABLE t DROP x")
            .await
            .contains("it cannot be undone")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_restores_a_dropped_column_with_its_values_index_and_check() {
    let node = Node::open().await;
    let a = &mut node.session();
    table(a).await;
    let before = rows(a, "SHOW CREATE TABLE t").await;
    ok(a, "ALTER TABLE t DROP COLUMN x").await;
    assert_eq!(fails(a, "SELECT x FROM t").await, 1054);
    ok(a, "INSERT INTO t VALUES (4, 4)").await;
    ok(a, "UPDATE t SET d = 9 WHERE id = 1").await;
    ok(a, "UPDATE t SET id = 20 WHERE id = 2").await;
    ok(a, "REPLACE INTO t VALUES (3, 30)").await;

    assert_eq!(undo(a).await, "successful");
    assert_eq!(rows(a, "SHOW CREATE TABLE t").await, before);
    assert_eq!(
        rows(a, "SELECT * FROM t ORDER BY id").await,
        ["1|a|9.00", "3|new|30.00", "4|new|4.00", "20|b|2.00"]
    );
    ok(a, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_restores_a_column_even_if_new_rows_violate_its_unique_index() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(
        a,
        "CREATE TABLE t (id INT PRIMARY KEY, x INT DEFAULT 7, UNIQUE (x))",
    )
    .await;
    ok(a, "INSERT INTO t VALUES (1, 1)").await;
    ok(a, "ALTER TABLE t DROP COLUMN x").await;
    ok(a, "INSERT INTO t VALUES (2), (3)").await;
    assert_eq!(undo(a).await, "successful");
    let warnings = rows(a, "SHOW WARNINGS").await.join("\n");
    assert!(warnings.contains("|8294|"), "{warnings}");
    assert_eq!(
        rows(a, "SELECT * FROM t ORDER BY id").await,
        ["1|1", "2|7", "3|7"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_column_dropped_without_an_undo_window_stays_dropped() {
    let node = Node::open().await;
    let a = &mut node.session();
    table(a).await;
    ok(a, "SET ilmenite_ddl_undo_hours = 0").await;
    ok(a, "ALTER TABLE t DROP COLUMN x").await;
    let refused = undo(a).await;
    assert!(refused.starts_with("error: [ddl:8290]"), "{refused}");
    node.stop().await;
}
