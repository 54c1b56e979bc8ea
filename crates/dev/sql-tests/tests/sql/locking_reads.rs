//! Tests of locking reads (FOR UPDATE and FOR SHARE) in every position where SQL allows them.

use ilmenite_session::SessionContext;

use super::{affected, fails, ok, rows};
use crate::testing::Node;

async fn tables(session: &mut SessionContext) {
    ok(session, "CREATE TABLE t (id INT PRIMARY KEY, v INT)").await;
    ok(session, "CREATE TABLE u (id INT PRIMARY KEY, v INT)").await;
    ok(session, "INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)").await;
}

/// The test cases: a statement, its result when every `t.v` is 7, and the ids of the rows of `t` that it
/// leaves unlocked.
const PLACES: &[(&str, &str, &str)] = &[
    ("SELECT SUM(v) FROM t WHERE id < 3 FOR UPDATE", "14", "3"),
    ("SELECT DISTINCT v FROM t FOR UPDATE", "7", ""),
    (
        "SELECT COALESCE(MAX(id), 0) + 1 FROM t WHERE v = 7 FOR UPDATE",
        "4",
        "1 2",
    ),
    ("SELECT MIN(id), MAX(id) FROM t FOR UPDATE", "1|3", "2"),
    ("SELECT (SELECT v FROM t WHERE id = 1 FOR UPDATE)", "7", "2 3"),
    ("SELECT 7 IN (SELECT v FROM t WHERE id = 2 FOR SHARE)", "1", "1 3"),
    (
        "SELECT COUNT(*) FROM (SELECT id FROM t WHERE id > 1 FOR UPDATE) AS d",
        "2",
        "1",
    ),
    (
        "WITH c AS (SELECT v FROM t WHERE id = 1 FOR UPDATE) SELECT c.v + d.v FROM c, c AS d",
        "14",
        "2 3",
    ),
    (
        "(SELECT v FROM t WHERE id = 1 FOR UPDATE) UNION (SELECT v FROM t WHERE id = 3 FOR UPDATE)",
        "7",
        "2",
    ),
    (
        "SELECT v FROM t WHERE id = 1 UNION SELECT v FROM t WHERE id = 3 FOR UPDATE",
        "0 7",
        "1 2",
    ),
    (
        "(SELECT v FROM t WHERE id < 3 FOR UPDATE) ORDER BY v LIMIT 1",
        "7",
        "3",
    ),
    ("INSERT INTO u SELECT * FROM t WHERE id = 1 FOR UPDATE", "", "2 3"),
    (
        "INSERT INTO u VALUES (1, (SELECT v FROM t WHERE id = 2 FOR UPDATE))",
        "",
        "1 3",
    ),
    (
        "SELECT (SELECT v FROM t AS own WHERE own.id = t.id + 1 FOR UPDATE) FROM t WHERE id = 1",
        "7",
        "1 3",
    ),
    (
        "SELECT (SELECT SUM(v) FROM t AS own WHERE own.id > t.id FOR SHARE) FROM t WHERE id = 1",
        "14",
        "1",
    ),
    (
        "SELECT d.v FROM t, LATERAL (SELECT v FROM t AS own WHERE own.id = t.id + 2 FOR UPDATE) AS d",
        "7",
        "1 2",
    ),
    (
        "WITH RECURSIVE c (n) AS (SELECT 1 UNION ALL \
         (SELECT id FROM c JOIN t ON id = n + 1 WHERE id = 2 FOR UPDATE)) SELECT n FROM c",
        "1 2",
        "1 3",
    ),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locking_reads_return_and_lock_the_latest_rows() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    tables(a).await;
    for (statement, gives, free) in PLACES {
        ok(b, "UPDATE t SET v = 0").await;
        ok(a, "BEGIN").await;
        assert_eq!(rows(a, "SELECT SUM(v) FROM t").await, ["0"]);
        ok(b, "UPDATE t SET v = 7").await;
        assert_eq!(rows(a, statement).await.join(" "), *gives, "{statement}");
        let others = rows(b, "SELECT id FROM t FOR UPDATE SKIP LOCKED").await;
        assert_eq!(others.join(" "), *free, "{statement}");
        ok(a, "ROLLBACK").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn skip_locked_and_nowait_work_in_subqueries_and_aggregates() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    tables(a).await;
    ok(b, "BEGIN").await;
    ok(b, "SELECT * FROM t WHERE id = 1 FOR UPDATE").await;
    let next = "SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
    assert_eq!(rows(a, &format!("SELECT ({next})")).await, ["2"]);
    assert_eq!(
        affected(a, &format!("UPDATE t JOIN ({next}) AS d USING (id) SET v = 9")).await,
        1
    );
    assert_eq!(rows(a, "SELECT id FROM t WHERE v = 9").await, ["2"]);
    assert_eq!(fails(a, "SELECT COUNT(*) FROM t FOR UPDATE NOWAIT").await, 3572);
    assert_eq!(
        rows(a, "SELECT COUNT(*) FROM t FOR UPDATE SKIP LOCKED").await,
        ["2"]
    );
    let correlated = "SELECT (SELECT v FROM t AS own WHERE own.id = t.id FOR UPDATE";
    assert_eq!(fails(a, &format!("{correlated} NOWAIT) FROM t")).await, 3572);
    assert_eq!(
        rows(a, &format!("{correlated} SKIP LOCKED) FROM t WHERE id < 3")).await,
        ["NULL", "9"]
    );
    assert_eq!(
        fails(a, "(SELECT * FROM t LIMIT 1) FOR UPDATE NOWAIT").await,
        3572
    );
    ok(b, "ROLLBACK").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn max_plus_one_for_update_never_returns_a_duplicate() {
    let node = Node::open().await;
    tables(&mut node.session()).await;
    // The workers lock an existing row but never modify it. They only insert new rows.
    let workers = (0..4).map(|_| {
        let mut session = node.session();
        tokio::spawn(async move {
            for _ in 0..10 {
                ok(&mut session, "BEGIN").await;
                let next = rows(&mut session, "SELECT MAX(id) + 1 FROM t FOR UPDATE").await;
                tokio::task::yield_now().await;
                ok(&mut session, &format!("INSERT INTO t VALUES ({}, 0)", next[0])).await;
                ok(&mut session, "COMMIT").await;
            }
        })
    });
    futures::future::try_join_all(workers)
        .await
        .expect("none meets a number twice");
    assert_eq!(
        rows(&mut node.session(), "SELECT COUNT(*), MAX(id) FROM t").await,
        ["43|43"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn max_for_update_reads_again_after_waiting_for_a_holder_of_many_locks() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    tables(a).await;
    for (round, clause) in (0..6).zip(["FOR UPDATE", "FOR SHARE"].iter().cycle()) {
        ok(a, "BEGIN").await;
        ok(b, "BEGIN").await;
        ok(a, "SELECT MAX(id) FROM t FOR UPDATE").await;
        let others: Vec<String> = (0..500).map(|n| format!("({}, 0)", round * 500 + n)).collect();
        ok(a, &format!("INSERT INTO u VALUES {}", others.join(", "))).await;
        ok(a, "SELECT COUNT(*) FROM u FOR UPDATE").await;
        ok(a, &format!("INSERT INTO t VALUES ({}, 0)", round + 4)).await;
        let query = format!("SELECT MAX(id) FROM t {clause}");
        let commit = async {
            tokio::time::sleep(std::time::Duration::from_millis(30)).await;
            ok(a, "COMMIT").await;
        };
        let (max, ()) = tokio::join!(rows(b, &query), commit);
        assert_eq!(max, [(round + 4).to_string()], "{clause}");
        ok(b, "COMMIT").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn for_share_blocks_writers_but_not_other_readers() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    tables(a).await;
    for condition in ["id = 1", "id < 2"] {
        ok(a, "BEGIN").await;
        ok(b, "BEGIN").await;
        let query = format!("SELECT id FROM t WHERE {condition}");
        ok(a, &format!("{query} LOCK IN SHARE MODE")).await;
        assert_eq!(a.warnings.count(), 0);
        assert_eq!(rows(b, &format!("{query} FOR SHARE NOWAIT")).await, ["1"]);
        assert_eq!(rows(b, &format!("{query} FOR SHARE SKIP LOCKED")).await, ["1"]);
        assert_eq!(fails(b, &format!("{query} FOR UPDATE NOWAIT")).await, 3572);
        ok(a, "COMMIT").await;
        assert_eq!(affected(b, "UPDATE t SET v = v + 1 WHERE id = 1").await, 1);
        assert_eq!(fails(a, &format!("{query} FOR SHARE NOWAIT")).await, 3572);
        ok(b, "COMMIT").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_without_tables_takes_no_snapshot() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    tables(a).await;
    ok(a, "BEGIN").await;
    ok(a, "SELECT 1").await;
    ok(b, "DELETE FROM t WHERE id = 1").await;
    assert_eq!(rows(a, "SELECT COUNT(*) FROM t").await, ["2"]);
    ok(b, "DELETE FROM t WHERE id = 2").await;
    assert_eq!(rows(a, "SELECT COUNT(*) FROM t").await, ["2"]);
    ok(a, "ROLLBACK").await;
    node.stop().await;
}

#[tokio::test]
async fn skipped_row_leaves_its_index_entry_locked() {
    let node = Node::open().await;
    let (holder, skipper) = (&mut node.session(), &mut node.session());
    ok(holder, "CREATE TABLE jobs (id INT PRIMARY KEY, k INT, KEY (k))").await;
    ok(holder, "INSERT INTO jobs VALUES (1, 7)").await;
    ok(holder, "BEGIN").await;
    ok(holder, "SELECT * FROM jobs WHERE id = 1 FOR SHARE").await;
    ok(skipper, "BEGIN").await;
    let by_index = "SELECT id FROM jobs FORCE INDEX (k) WHERE k = 7 FOR UPDATE";
    assert_eq!(rows(skipper, &format!("{by_index} SKIP LOCKED")).await, [""; 0]);
    ok(holder, "COMMIT").await;
    assert_eq!(
        rows(holder, "SELECT k FROM jobs WHERE id = 1 FOR UPDATE NOWAIT").await,
        ["7"]
    );
    assert_eq!(fails(holder, &format!("{by_index} NOWAIT")).await, 3572);
}
