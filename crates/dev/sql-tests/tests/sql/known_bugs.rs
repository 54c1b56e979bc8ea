//! Expected failures for the entries of `docs/reference/known-bugs.md` that one node shows deterministically.
//!
//! Each test asserts the wrong behaviour. When a fix makes it fail, remove it together with its entry.

use ilmenite_session::SessionContext;

use super::program_privileges::{all, session_of};
use super::{fails, plan};
use crate::testing::{Node, run};

async fn with_tables(node: &Node) -> SessionContext {
    let mut s = node.session();
    let script = "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, c INT, KEY (a, b), KEY (c));
        INSERT INTO t WITH RECURSIVE s (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 1000)
        SELECT i, i % 2, i, i % 17 FROM s;
        CREATE TABLE p (id INT PRIMARY KEY, a INT) PARTITION BY HASH (id) PARTITIONS 4;
        INSERT INTO p SELECT id, a FROM t; ANALYZE TABLE t, p";
    all(&mut s, script).await;
    s
}

#[tokio::test(flavor = "multi_thread")]
async fn some_plans_read_more_than_mysqls() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    for (query, operator) in [
        ("SELECT a, b FROM t WHERE b = 5", "IndexFullScan"),
        (
            "SELECT c FROM t WHERE c NOT IN (0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16)",
            "IndexFullScan",
        ),
        ("SELECT id FROM p WHERE a = 1 ORDER BY id LIMIT 2", "TopN"),
    ] {
        let plan = plan(s, query).await.unwrap();
        assert!(plan.contains(operator), "{query}: {plan}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backfill_counts_the_row_of_an_error_within_its_batch() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    let error = run(s, "BATCH LIMIT 10 UPDATE t SET a = IF(id = 25, 1e12, a)")
        .await
        .err()
        .unwrap();
    assert!(
        error.code == 1264 && !error.message.ends_with("row 25"),
        "{error}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trigger_has_no_preview() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    assert_eq!(
        fails(
            s,
            "EXPLAIN CREATE TRIGGER r BEFORE INSERT ON t FOR EACH ROW SET NEW.a = 1"
        )
        .await,
        1064
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_invoker_view_needs_all_its_columns() {
    let node = Node::open().await;
    let script = "CREATE USER u; CREATE SQL SECURITY INVOKER VIEW v AS SELECT id, a FROM t ORDER BY id;
        GRANT SELECT (id) ON t TO u; GRANT SELECT ON v TO u";
    all(&mut with_tables(&node).await, script).await;
    assert_eq!(fails(&mut session_of(&node, "u"), "SELECT id FROM v").await, 1356);
    node.stop().await;
}
