//! Tests that PAUSE and CANCEL take effect while a store call hangs, that a pause keeps finished work, and
//! that a waiting job neither rejects nor falsifies writes.

use std::time::Duration;

use ilmenite_codec::key::index_range;
use ilmenite_session::SessionContext;
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{KeyRange, ScanOptions};

use super::gated_store::gated_node;
use super::{fails, ok, rows};
use crate::testing::Node;

pub(super) async fn until(ctx: &mut SessionContext, id: &str, condition: &str) {
    let sql = format!("SELECT 1 FROM information_schema.ddl_jobs WHERE JOB_ID = {id} AND {condition}");
    let polling = async {
        while rows(ctx, &sql).await.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), polling)
        .await
        .expect(condition);
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_and_cancel_do_not_wait_for_a_scan_that_hangs() {
    let (node, gate) = gated_node().await;
    let ctx = &mut node.session();
    for sql in [
        "CREATE TABLE t (a INT)",
        "INSERT INTO t VALUES (1)",
        "SET ilmenite_ddl_async = ON",
    ] {
        ok(ctx, sql).await;
    }
    gate.send_modify(|gate| (gate.is_shut, gate.has_real_regions) = (true, true));
    for (command, state) in [("CANCEL", "rollback done"), ("PAUSE", "paused")] {
        gate.send_modify(|gate| gate.starts.clear());
        let id = rows(ctx, "ALTER TABLE t ADD CHECK (a > 0)").await.remove(0);
        gate.subscribe()
            .wait_for(|gate| !gate.starts.is_empty())
            .await
            .unwrap();
        ok(ctx, &format!("ADMIN {command} DDL JOBS {id}")).await;
        until(ctx, &id, &format!("STATE = '{state}'")).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resume_succeeds_immediately_after_a_pause() {
    let (node, gate) = gated_node().await;
    let ctx = &mut node.session();
    ok(ctx, "CREATE TABLE t (a INT)").await;
    ok(ctx, "INSERT INTO t VALUES (1)").await;
    ok(ctx, "SET ilmenite_ddl_async = ON").await;
    gate.send_modify(|gate| {
        (gate.is_shut, gate.has_real_regions, gate.starts) = (true, true, Default::default())
    });
    let id = rows(ctx, "ALTER TABLE t ADD CHECK (a > 0)").await.remove(0);
    gate.subscribe()
        .wait_for(|gate| !gate.starts.is_empty())
        .await
        .unwrap();
    for command in ["PAUSE", "RESUME", "PAUSE", "RESUME", "CANCEL"] {
        let result = rows(ctx, &format!("ADMIN {command} DDL JOBS {id}")).await;
        assert_eq!(result, [format!("{id}|successful")], "{command}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_pause_keeps_the_entries_that_a_sort_in_memory_has_written() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    let values: Vec<String> = (0..4000).map(|n| format!("(LPAD({n}, 700, 'x'))")).collect();
    ok(ctx, "CREATE TABLE t (s VARCHAR(700))").await;
    ok(ctx, &format!("INSERT INTO t VALUES {}", values.join(", "))).await;
    ok(
        ctx,
        "SET ilmenite_ddl_async = ON, GLOBAL tidb_ddl_reorg_max_write_speed = 1",
    )
    .await;
    let id = rows(ctx, "ALTER TABLE t ADD UNIQUE (s)").await.remove(0);
    let (start, end) = index_range(node.engine.catalog.view().table("test", "t").unwrap().id, 1);
    let (store, range, mut written) = (&node.engine.store, KeyRange::new(start, end), 0);
    for _ in 0..2 {
        until(ctx, &id, "COMMENTS LIKE '%bottleneck: %write%speed%'").await;
        ok(ctx, &format!("ADMIN PAUSE DDL JOBS {id}")).await;
        until(ctx, &id, "STATE = 'paused'").await;
        let now = store.timestamp().await.unwrap();
        let entries = pairs_at(store, range.clone(), now, ScanOptions::default())
            .await
            .unwrap()
            .len();
        assert!(
            written < entries && entries < 4000,
            "{entries} entries after {written}"
        );
        written = entries;
        ok(ctx, &format!("ADMIN RESUME DDL JOBS {id}")).await;
    }
    ok(ctx, &format!("ADMIN ALTER DDL JOBS {id} MAX_WRITE_SPEED = 0")).await;
    until(ctx, &id, "STATE = 'synced'").await;
    ok(ctx, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_unique_column_that_waits_to_be_dropped_rejects_no_insert() {
    let node = Node::open().await;
    let (ctx, idle) = (&mut node.session(), &mut node.session());
    ok(ctx, "CREATE TABLE t (a INT, u INT NOT NULL UNIQUE)").await;
    ok(ctx, "SET ilmenite_ddl_async = ON").await;
    ok(idle, "BEGIN").await;
    ok(idle, "SELECT * FROM t").await;
    let id = rows(ctx, "ALTER TABLE t DROP u").await.remove(0);
    until(ctx, &id, "COMMENTS LIKE '%blocked by connection%'").await;
    let columns = rows(ctx, "SHOW COLUMNS FROM t").await.len();
    for value in ["1", "2"] {
        ok(
            ctx,
            &format!("INSERT INTO t VALUES ({})", vec![value; columns].join(", ")),
        )
        .await;
    }
    ok(idle, "COMMIT").await;
    until(ctx, &id, "STATE = 'synced'").await;
    assert_eq!(rows(ctx, "SELECT * FROM t").await, ["1", "2"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ignore_skips_no_row_for_a_rule_that_may_be_rolled_back() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    ok(ctx, "CREATE TABLE parent (id INT PRIMARY KEY)").await;
    ok(ctx, "SET ilmenite_ddl_postpone_publish = ON").await;
    for (code, clause) in [
        (3819, "ADD CHECK (n > 0)"),
        (1452, "ADD FOREIGN KEY (n) REFERENCES parent (id)"),
        (1526, "PARTITION BY LIST (n) (PARTITION p VALUES IN (1))"),
    ] {
        ok(ctx, &format!("CREATE TABLE t{code} (n INT, KEY (n))")).await;
        ok(ctx, &format!("ALTER TABLE t{code} {clause}")).await;
        assert_eq!(
            fails(ctx, &format!("INSERT IGNORE t{code} VALUES (-1)")).await,
            code
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_transaction_does_not_clip_a_value_of_a_wider_type() {
    let node = Node::open().await;
    let (ctx, old) = (&mut node.session(), &mut node.session());
    for sql in [
        "CREATE TABLE t (n TINYINT, v VARCHAR(2))",
        "INSERT t VALUES (1, 'a')",
        "SET sql_mode = ''",
        "BEGIN",
        "TABLE t",
    ] {
        ok(old, sql).await;
    }
    ok(ctx, "SET ilmenite_ddl_async = ON").await;
    let id = rows(ctx, "ALTER TABLE t MODIFY n INT, MODIFY v VARCHAR(9)")
        .await
        .remove(0);
    until(ctx, &id, "COMMENTS LIKE '%blocked by connection%'").await;
    ok(ctx, "UPDATE t SET n = 1000, v = 'abcdef'").await;
    for assignment in ["n = n + 1", "v = CONCAT(v, 'g')"] {
        assert_eq!(fails(old, &format!("UPDATE t SET {assignment}")).await, 1412);
    }
    ok(old, "COMMIT").await;
    node.stop().await;
}
