//! Tests the undo of partition changes and of objects without rows, and the recovery of partitions.

use ilmenite_session::SessionContext;

use super::{ok, rows};
use crate::testing::Node;

/// Runs the statements, and returns the id of the newest job.
async fn job_of(ctx: &mut SessionContext, script: &str) -> String {
    for sql in script.split(';') {
        ok(ctx, sql).await;
    }
    rows(ctx, "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs")
        .await
        .remove(0)
}

async fn undo(ctx: &mut SessionContext, id: &str) -> String {
    ok(ctx, &format!("ADMIN UNDO DDL JOBS {id}"))
        .await
        .column("RESULT")
        .remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_get_their_definitions_back_in_reverse_order() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    for (object, definition, first, second) in [
        ("DATABASE d", "", "CHARSET latin1", "CHARSET ascii"),
        ("VIEW v", "AS SELECT 1", "AS SELECT 2, 'x'", "AS SELECT 3.5"),
        ("SEQUENCE s", "", "INCREMENT 5", "MAXVALUE 99999 NOCACHE"),
        ("PROCEDURE p", "() DO 1", "COMMENT 'c'", "SQL SECURITY INVOKER"),
        (
            "EVENT e",
            "ON SCHEDULE EVERY 1 DAY DO DO 1",
            "DISABLE DO DO 2",
            "RENAME TO d.f",
        ),
    ] {
        ok(ctx, &format!("CREATE {object} {definition}")).await;
        let before = rows(ctx, &format!("SHOW CREATE {object}")).await;
        let first = job_of(ctx, &format!("ALTER {object} {first}")).await;
        let second = job_of(ctx, &format!("ALTER {object} {second}")).await;
        assert!(undo(ctx, &first).await.contains("since the job ran"), "{object}");
        for id in [second, first] {
            assert_eq!(undo(ctx, &id).await, "successful", "{object}");
        }
        assert_eq!(rows(ctx, &format!("SHOW CREATE {object}")).await, before);
    }
    let id = job_of(ctx, "SELECT NEXTVAL(s); ALTER SEQUENCE s INCREMENT 2").await;
    assert_eq!(undo(ctx, &id).await, "successful");
    assert_eq!(rows(ctx, "SELECT NEXTVAL(s) > 1").await, ["1"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partition_changes_are_undone_or_recovered_without_losing_rows() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    let create = "CREATE TABLE t (a INT, b INT, KEY (a), UNIQUE u (b) GLOBAL) PARTITION BY LIST (a)
        (PARTITION p1 VALUES IN (1), PARTITION p2 VALUES IN (2)); INSERT INTO t VALUES (1, 1), (2, 2)";
    job_of(ctx, create).await;
    let before = rows(ctx, "SHOW CREATE TABLE t").await;
    for change in [
        "ADD PARTITION (PARTITION p3 VALUES IN (3))",
        "REMOVE PARTITIONING",
    ] {
        let id = job_of(
            ctx,
            &format!("ALTER TABLE t {change}; INSERT INTO t VALUES (3, 3)"),
        )
        .await;
        assert!(
            undo(ctx, &id).await.contains("no partition for value 3"),
            "{change}"
        );
        let failed = job_of(ctx, "SELECT 1").await;
        let conflicts = format!("SELECT ENTRY FROM information_schema.ddl_conflicts WHERE JOB_ID = {failed}");
        assert_eq!(rows(ctx, &conflicts).await, ["3"]);
        ok(ctx, "DELETE FROM t WHERE a = 3").await;
        assert_eq!(undo(ctx, &id).await, "successful");
        assert_eq!(rows(ctx, "SHOW CREATE TABLE t").await, before);
    }
    for (change, a) in [("TRUNCATE", "1"), ("DROP", "2")] {
        let id = job_of(ctx, &format!("ALTER TABLE t {change} PARTITION p{a}")).await;
        assert!(undo(ctx, &id).await.contains("FLASHBACK TABLE"));
        job_of(
            ctx,
            &format!("FLASHBACK TABLE t BY JOB {id} TO old{a}; ADMIN CHECK TABLE t, old{a}"),
        )
        .await;
        assert_eq!(rows(ctx, &format!("SELECT b FROM old{a}")).await, [a]);
    }
    assert_eq!(rows(ctx, "SELECT COUNT(*) FROM t").await, ["0"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_partitioning_follows_its_columns() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    let create =
        "CREATE TABLE t (a INT, b INT) PARTITION BY HASH (a) PARTITIONS 2; INSERT INTO t VALUES (1, 2)";
    let id = job_of(ctx, &format!("{create}; ALTER TABLE t REMOVE PARTITIONING")).await;
    ok(ctx, "ALTER TABLE t RENAME COLUMN a TO b, RENAME COLUMN b TO a").await;
    let dropping = job_of(ctx, "ALTER TABLE t DROP b").await;
    assert!(undo(ctx, &id).await.contains("no longer exists"));
    for id in [dropping, id] {
        assert_eq!(undo(ctx, &id).await, "successful");
    }
    assert_eq!(rows(ctx, "SELECT b FROM t PARTITION (p1)").await, ["1"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_neighbours_return_to_their_positions_in_any_order() {
    const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
    let node = Node::open().await;
    let ctx = &mut node.session();
    job_of(
        ctx,
        "CREATE TABLE t (a INT, c0 INT, c2 INT); ALTER TABLE t ADD c1 INT AFTER c0, ADD KEY (c2, c0, c1, a)",
    )
    .await;
    let before = rows(ctx, "SHOW CREATE TABLE t").await;
    for (drops, undos) in ORDERS[..3]
        .iter()
        .flat_map(|drops| ORDERS.map(|undos| (drops, undos)))
    {
        let mut jobs = Vec::new();
        for column in drops {
            ok(ctx, &format!("ALTER TABLE t DROP c{column}")).await;
            jobs.extend(ok(ctx, "ADMIN SHOW DDL JOBS 1").await.column("JOB_ID"));
        }
        for at in undos {
            assert_eq!(undo(ctx, &jobs[at]).await, "successful");
        }
        assert_eq!(
            rows(ctx, "SHOW CREATE TABLE t").await,
            before,
            "{drops:?} {undos:?}"
        );
    }
    node.stop().await;
}
