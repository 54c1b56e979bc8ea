//! Tests of SERIALIZABLE, and of the checks that replace gap locks under REPEATABLE READ.

use ilmenite_session::SessionContext;

use super::{ok, rows};
use crate::testing::{Node, run};

/// An interleaving: a transaction runs `before`, another connection commits `other`, and the transaction runs
/// `after` and commits. Statements are separated by semicolons.
type Interleaving<'t> = (&'t str, &'t str, &'t str);

async fn all(session: &mut SessionContext, statements: &str) {
    for statement in statements.split(';').filter(|text| !text.is_empty()) {
        ok(session, statement.trim()).await;
    }
}

async fn sessions(node: &Node, level: &str) -> (SessionContext, SessionContext) {
    let mut a = node.session();
    let tables = "CREATE TABLE t (id INT PRIMARY KEY, k INT, v INT, w INT, KEY (k)); \
                  CREATE TABLE u LIKE t; CREATE TABLE total (id INT PRIMARY KEY, n INT)";
    all(&mut a, tables).await;
    ok(
        &mut a,
        &format!("SET SESSION TRANSACTION ISOLATION LEVEL {level}"),
    )
    .await;
    (a, node.session())
}

/// Runs an interleaving on fresh rows, and returns whether the transaction committed.
async fn commits(a: &mut SessionContext, b: &mut SessionContext, case: Interleaving<'_>) -> bool {
    let reset = "DELETE FROM t; DELETE FROM u; REPLACE INTO total VALUES (1, 0), (2, 0); \
                 INSERT INTO t VALUES (1, 1, 1, 0), (2, 2, 2, 0), (3, 3, 3, 0)";
    all(b, reset).await;
    ok(a, "BEGIN").await;
    all(a, case.0).await;
    all(b, &format!("BEGIN; {}; COMMIT", case.1)).await;
    all(a, case.2).await;
    let outcome = run(a, "COMMIT").await;
    assert!(!a.txn.in_transaction());
    outcome
        .inspect_err(|error| assert_eq!(error.code, 1213, "{case:?}: {error}"))
        .is_ok()
}

async fn expect(a: &mut SessionContext, b: &mut SessionContext, cases: &[Interleaving<'_>], committed: bool) {
    let mut wrong = Vec::new();
    for case in cases {
        if commits(a, b, *case).await != committed {
            wrong.push(case);
        }
    }
    assert!(wrong.is_empty(), "expected committed = {committed}: {wrong:#?}");
}

const WRITE: &str = "UPDATE total SET n = n + 1 WHERE id = 2";
const INSERT_FIVE: &str = "INSERT INTO t VALUES (5, 5, 5, 0)";
const INSERT_SIX: &str = "INSERT INTO t VALUES (6, 5, 5, 0)";
const UPDATE_ONE: &str = "UPDATE t SET v = 5 WHERE id = 1";
const COPY: &str = "INSERT INTO u SELECT * FROM t";

#[rustfmt::skip]
const NOT_SERIALIZABLE: &[Interleaving<'_>] = &[
    ("SELECT v FROM t WHERE id = 1", UPDATE_ONE, "UPDATE t SET v = 11 WHERE id = 1"),
    ("SELECT v FROM t WHERE id = 5", INSERT_FIVE, WRITE),
    ("SELECT v FROM t FORCE INDEX (k) WHERE k = 1", UPDATE_ONE, WRITE),
    ("SELECT COUNT(*) FROM t WHERE k > 3", INSERT_FIVE, WRITE),
    ("SELECT COUNT(*) FROM t WHERE v = 5", UPDATE_ONE, WRITE),
    ("SELECT SUM(v) FROM t", "DELETE FROM t WHERE id = 2", WRITE),
    ("SELECT MAX(id) FROM t", INSERT_FIVE, WRITE),
    ("SELECT DISTINCT k FROM t", INSERT_FIVE, WRITE),
    ("SELECT /*+ INL_JOIN(t) */ v FROM total JOIN t ON t.id = total.id", UPDATE_ONE, WRITE),
    ("SELECT /*+ INL_JOIN(t) */ SUM(v) FROM total JOIN t ON k = total.id + 4", INSERT_FIVE, WRITE),
    ("SELECT (SELECT SUM(v) FROM t WHERE k = total.id) FROM total WHERE id = 1", UPDATE_ONE, WRITE),
    ("SET @sum = (SELECT SUM(v) FROM t)", UPDATE_ONE, WRITE),
    ("SET @v = 5; SELECT id FROM t WHERE v = @v; SET @v = 6", UPDATE_ONE, WRITE),
    ("SAVEPOINT s; SELECT v FROM t WHERE id = 1; ROLLBACK TO s", UPDATE_ONE, WRITE),
    ("UPDATE t SET w = 1 WHERE v = 5", INSERT_FIVE, WRITE),
    (COPY, INSERT_FIVE, "DELETE FROM t"),
    // A transaction without writes also fails if it saw the same row before and after a change.
    ("SELECT v FROM t WHERE id = 1", UPDATE_ONE, "SELECT v FROM t WHERE id = 1 FOR UPDATE"),
];

#[rustfmt::skip]
const SERIALIZABLE: &[Interleaving<'_>] = &[
    ("SELECT * FROM t", UPDATE_ONE, "SELECT * FROM t"),
    ("SELECT v FROM t WHERE id = 2", UPDATE_ONE, WRITE),
    ("SELECT w FROM t", UPDATE_ONE, WRITE),
    ("SELECT id FROM t WHERE v = 2", INSERT_FIVE, WRITE),
    ("SELECT id FROM t FORCE INDEX (k) WHERE k < 3", INSERT_FIVE, WRITE),
    ("SELECT id FROM t FORCE INDEX (PRIMARY) ORDER BY id LIMIT 1", INSERT_FIVE, WRITE),
    ("SELECT id FROM t FORCE INDEX (PRIMARY) ORDER BY id DESC LIMIT 1", "DELETE FROM t WHERE id = 1", WRITE),
    ("SELECT * FROM u", UPDATE_ONE, "UPDATE t SET v = v + 1 WHERE id = 1; SELECT v FROM t WHERE id = 1"),
    ("SELECT id FROM t FOR UPDATE SKIP LOCKED", INSERT_FIVE, WRITE),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serializable_fails_exactly_the_transactions_whose_reads_changed() {
    let node = Node::open().await;
    let (a, b) = &mut sessions(&node, "SERIALIZABLE").await;
    expect(a, b, NOT_SERIALIZABLE, false).await;
    assert_eq!(rows(a, "SELECT SUM(n) FROM total").await, ["0"]);
    expect(a, b, SERIALIZABLE, true).await;
    ok(a, "SET ilmenite_vectorized_min_rows = 0").await;
    expect(a, b, NOT_SERIALIZABLE, false).await;
    ok(a, "SET tidb_txn_mode = 'optimistic'").await;
    let ignored = "INSERT IGNORE INTO t VALUES (1, 1, 1, 1)";
    expect(a, b, &[(ignored, "DELETE FROM t WHERE id = 1", WRITE)], false).await;
    ok(a, "SET tidb_txn_mode = 'pessimistic'").await;
    ok(a, "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await;
    expect(a, b, NOT_SERIALIZABLE, true).await;
    node.stop().await;
}

const INSERT_AND_COUNT: &str = "INSERT INTO t VALUES (5, 5, 5, 0); UPDATE total SET n = n + 1 WHERE id = 2";

/// Interleavings that InnoDB's gap locks and shared locks prevent, and that would corrupt data.
#[rustfmt::skip]
const UNSAFE: &[Interleaving<'_>] = &[
    ("SELECT MAX(v) FROM t WHERE k = 5 FOR UPDATE", INSERT_FIVE, INSERT_SIX),
    ("SELECT id FROM t WHERE k = 5 FOR UPDATE", INSERT_FIVE, WRITE),
    ("SELECT id FROM t WHERE v = 5 FOR SHARE", UPDATE_ONE, WRITE),
    ("SELECT id FROM t FORCE INDEX (k) WHERE k = 1 AND v = 5 FOR UPDATE", UPDATE_ONE, WRITE),
    ("SELECT SUM(v) FROM t FOR UPDATE", INSERT_FIVE, WRITE),
    ("SELECT id FROM t WHERE k > 2 FOR UPDATE", INSERT_FIVE, INSERT_SIX),
    ("SELECT v FROM t FOR UPDATE", INSERT_AND_COUNT, "UPDATE total SET n = 3 WHERE id = 2"),
    ("UPDATE t SET w = w + 1 WHERE k = 5", INSERT_FIVE, INSERT_SIX),
    ("DELETE FROM t WHERE v = 5", INSERT_FIVE, INSERT_SIX),
    ("INSERT INTO t SELECT 6, 5, 5, 0 FROM DUAL WHERE NOT EXISTS (SELECT 1 FROM t WHERE v = 5)",
        INSERT_FIVE, ""),
    (COPY, UPDATE_ONE, "DELETE FROM t"),
    (COPY, INSERT_FIVE, "DELETE FROM t WHERE id = 5"),
    ("UPDATE total SET n = (SELECT SUM(v) FROM t) WHERE id = 1", UPDATE_ONE, "UPDATE t SET v = 0"),
];

/// Interleavings whose result is the same as if the other connection had waited, as it does in MySQL.
#[rustfmt::skip]
const SAFE: &[Interleaving<'_>] = &[
    ("SELECT id FROM t FOR UPDATE", INSERT_FIVE, "DELETE FROM t WHERE id < 4; INSERT INTO u (id) VALUES (1)"),
    ("SELECT id FROM t FOR UPDATE", INSERT_FIVE, WRITE),
    ("SELECT id FROM t FOR UPDATE", WRITE, WRITE),
    ("SELECT id FROM t FOR UPDATE", "INSERT INTO t (id) VALUES (5); COMMIT; UPDATE total SET n = 7", WRITE),
    ("SELECT id FROM t FOR UPDATE SKIP LOCKED", INSERT_FIVE, INSERT_SIX),
    ("SELECT id FROM t WHERE k = 5 FOR UPDATE", INSERT_FIVE, ""),
    ("SELECT id FROM t WHERE v = 7 FOR UPDATE", INSERT_FIVE, "INSERT INTO t VALUES (7, 7, 7, 0)"),
    ("SET @v = 7; SELECT id FROM t WHERE v = @v FOR UPDATE; SET @v = 5", INSERT_FIVE, WRITE),
    ("UPDATE t SET k = k + 1 WHERE k > 0", INSERT_FIVE, WRITE),
    ("DELETE FROM t WHERE v < 3", INSERT_FIVE, INSERT_SIX),
    ("INSERT INTO t SELECT id + 10, k, v, w FROM t", INSERT_FIVE, ""),
    (COPY, UPDATE_ONE, WRITE),
    ("INSERT INTO u (id, w) SELECT id, w FROM t WHERE id = 1",
        UPDATE_ONE, "UPDATE t SET v = v + 1 WHERE id = 1"),
    ("INSERT INTO u SELECT * FROM t WHERE v = 2", UPDATE_ONE, "UPDATE t SET v = v + 1 WHERE id = 1"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeatable_read_fails_only_where_gap_locks_would_protect_data() {
    let node = Node::open().await;
    let (a, b) = &mut sessions(&node, "REPEATABLE READ").await;
    expect(a, b, UNSAFE, false).await;
    expect(a, b, SAFE, true).await;
    ok(a, "SET tidb_txn_mode = 'optimistic'").await;
    let locked = ("SELECT v FROM t WHERE id = 1 FOR UPDATE", UPDATE_ONE, WRITE);
    expect(a, b, &[locked], false).await;
    ok(a, "SET tidb_txn_mode = 'pessimistic'").await;
    ok(a, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await;
    expect(a, b, UNSAFE, true).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_inserted_after_the_copy_is_neither_deleted_nor_marked() {
    let node = Node::open().await;
    let (a, b) = &mut sessions(&node, "REPEATABLE READ").await;
    let by_index = "INSERT INTO u SELECT * FROM t FORCE INDEX (k) WHERE k > 1";
    let narrow = "INSERT INTO u SELECT * FROM t WHERE id < 3";
    for (before, after, left) in [
        (COPY, "DELETE FROM t", "5|0"),
        ("SELECT * FROM t FOR UPDATE", "DELETE FROM t", "5|0"),
        (by_index, "DELETE FROM t WHERE v > 1", "1|0 5|0"),
        (by_index, "UPDATE t SET w = 1 WHERE k > 1", "1|0 2|1 3|1 5|0"),
        // The transaction's own rows, and rows outside the copied range are found.
        (COPY, "INSERT INTO t (id) VALUES (9); DELETE FROM t", "5|0"),
        (narrow, "DELETE FROM t", ""),
        ("SELECT id FROM t WHERE k = 1 FOR UPDATE", "DELETE FROM t", ""),
    ] {
        for min_rows in [0, 1_000_000] {
            ok(a, &format!("SET ilmenite_vectorized_min_rows = {min_rows}")).await;
            assert!(
                commits(a, b, (before, INSERT_FIVE, after)).await,
                "{before}; {after}"
            );
            let found = rows(b, "SELECT id, w FROM t ORDER BY id").await;
            assert_eq!(found.join(" "), left, "{before}; {after}");
        }
    }
    ok(b, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn autocommit_numbering_is_retried_until_no_number_repeats() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "CREATE TABLE invoices (no INT, KEY (no))").await;
    let workers = (0..4).map(|_| {
        let mut session = node.session();
        tokio::spawn(async move {
            let next = "INSERT INTO invoices SELECT COALESCE(MAX(no), 0) + 1 FROM invoices";
            for _ in 0..15 {
                ok(&mut session, next).await;
            }
        })
    });
    futures::future::try_join_all(workers).await.expect("no errors");
    assert_eq!(rows(a, "SELECT COUNT(DISTINCT no) FROM invoices").await, ["60"]);
    node.stop().await;
}
