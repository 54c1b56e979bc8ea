//! Tests which changes each isolation level prevents, by locks or by validation.

use ilmenite_session::SessionContext;

use Outcome::{BothCommit, CommitFails, OtherWaits};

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

#[derive(Debug, Clone, Copy, PartialEq)]
enum Outcome {
    BothCommit,
    OtherWaits,
    CommitFails,
}

/// Runs an interleaving on fresh rows.
async fn outcome(a: &mut SessionContext, b: &mut SessionContext, case: Interleaving<'_>) -> Outcome {
    let reset = "DELETE FROM t; DELETE FROM u; REPLACE INTO total VALUES (1, 0), (2, 0); \
                 INSERT INTO t VALUES (1, 1, 1, 0), (2, 2, 2, 0), (3, 3, 3, 0)";
    all(b, reset).await;
    ok(a, "BEGIN").await;
    all(a, case.0).await;
    let (other, engine) = (format!("BEGIN; {}; COMMIT", case.1), a.engine.clone());
    let mut other = Box::pin(all(b, &other));
    while futures::poll!(&mut other).is_pending() {
        if engine.row_locks.wait_totals().current > 0 {
            ok(a, "COMMIT").await;
            other.await;
            return OtherWaits;
        }
        tokio::task::yield_now().await;
    }
    all(a, case.2).await;
    let outcome = run(a, "COMMIT").await;
    assert!(!a.txn.in_transaction());
    outcome
        .inspect_err(|error| assert_eq!(error.code, 1213, "{case:?}: {error}"))
        .map_or(CommitFails, |_| BothCommit)
}

async fn expect(
    a: &mut SessionContext,
    b: &mut SessionContext,
    cases: &[Interleaving<'_>],
    expected: Outcome,
) {
    let mut wrong = Vec::new();
    for case in cases {
        if outcome(a, b, *case).await != expected {
            wrong.push(case);
        }
    }
    assert!(wrong.is_empty(), "expected {expected:?}: {wrong:#?}");
}

const WRITE: &str = "UPDATE total SET n = n + 1 WHERE id = 2";
const INSERT_FIVE: &str = "INSERT INTO t VALUES (5, 5, 5, 0)";
const INSERT_SIX: &str = "INSERT INTO t VALUES (6, 5, 5, 0)";
const UPDATE_ONE: &str = "UPDATE t SET v = 5 WHERE id = 1";
const COPY: &str = "INSERT INTO u SELECT * FROM t";

#[rustfmt::skip]
const NOT_SERIALIZABLE: &[Interleaving<'_>] = &[
    ("SELECT v FROM t WHERE id = 1", UPDATE_ONE, WRITE),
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
    ("SELECT v FROM t WHERE id = 2; SAVEPOINT s; SELECT v FROM t WHERE id = 1; ROLLBACK TO s",
        UPDATE_ONE, WRITE),
    ("UPDATE t SET w = 1 WHERE v = 5", INSERT_FIVE, WRITE),
    (COPY, INSERT_FIVE, "DELETE FROM t"),
];

/// Changes outside the ranges that the transaction has scanned.
#[rustfmt::skip]
const UNRELATED: &[Interleaving<'_>] = &[
    ("SELECT v FROM t WHERE id = 2", UPDATE_ONE, WRITE),
    ("SELECT v FROM t WHERE id = 6", INSERT_FIVE, WRITE),
    ("SELECT id FROM t FORCE INDEX (k) WHERE k < 5", INSERT_FIVE, WRITE),
    ("SELECT id FROM t FORCE INDEX (k) WHERE k = 1", UPDATE_ONE, WRITE),
    ("SELECT id FROM t FORCE INDEX (PRIMARY) ORDER BY id LIMIT 3", INSERT_FIVE, WRITE),
    ("SELECT id FROM t FORCE INDEX (PRIMARY) ORDER BY id DESC LIMIT 1", "DELETE FROM t WHERE id = 1", WRITE),
];

/// Changes inside the scanned ranges that do not affect the transaction's result.
#[rustfmt::skip]
const HARMLESS: &[Interleaving<'_>] = &[
    ("SELECT * FROM t", UPDATE_ONE, "SELECT * FROM t"),
    ("SELECT w FROM t", UPDATE_ONE, WRITE),
    ("SELECT id FROM t WHERE v = 2", INSERT_FIVE, WRITE),
    ("SELECT id FROM t FOR UPDATE SKIP LOCKED", INSERT_FIVE, WRITE),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serializable_locks_or_validates_every_read() {
    let node = Node::open().await;
    let (a, b) = &mut sessions(&node, "SERIALIZABLE").await;
    for (mode, conflict, harmless) in [
        ("pessimistic", OtherWaits, OtherWaits),
        ("optimistic", CommitFails, BothCommit),
    ] {
        ok(
            a,
            &format!("SET tidb_txn_mode = '{mode}', ilmenite_vectorized_min_rows = DEFAULT"),
        )
        .await;
        expect(a, b, NOT_SERIALIZABLE, conflict).await;
        expect(a, b, HARMLESS, harmless).await;
        expect(a, b, UNRELATED, BothCommit).await;
        ok(a, "SET ilmenite_vectorized_min_rows = 0").await;
        expect(a, b, NOT_SERIALIZABLE, conflict).await;
        let ignored = "INSERT IGNORE INTO t VALUES (1, 1, 1, 1)";
        expect(a, b, &[(ignored, "DELETE FROM t WHERE id = 1", WRITE)], conflict).await;
    }
    node.stop().await;
}

/// Changes that REPEATABLE READ prevents and READ COMMITTED allows.
#[rustfmt::skip]
const NOT_REPEATABLE: &[Interleaving<'_>] = &[
    ("SELECT MAX(v) FROM t WHERE k = 5 FOR UPDATE", INSERT_FIVE, INSERT_SIX),
    ("SELECT id FROM t WHERE id = 5 FOR UPDATE", INSERT_FIVE, WRITE),
    ("SELECT id FROM t WHERE v = 5 FOR SHARE", UPDATE_ONE, WRITE),
    ("SELECT id FROM t FORCE INDEX (k) WHERE k = 1 AND v = 5 FOR UPDATE", UPDATE_ONE, WRITE),
    ("SELECT SUM(v) FROM t FOR UPDATE", INSERT_FIVE, WRITE),
    ("(SELECT id FROM t ORDER BY id DESC LIMIT 1) FOR UPDATE", INSERT_FIVE, INSERT_SIX),
    ("UPDATE t SET w = w + 1 WHERE k = 5", INSERT_FIVE, INSERT_SIX),
    ("UPDATE t SET w = 1 WHERE id = 1 AND v = 5", UPDATE_ONE, WRITE),
    ("DELETE FROM t WHERE k = 5", "UPDATE t SET k = 5 WHERE id = 1", WRITE),
    ("INSERT INTO t SELECT 6, 5, 5, 0 FROM DUAL WHERE NOT EXISTS (SELECT 1 FROM t WHERE v = 5)",
        INSERT_FIVE, ""),
    (COPY, UPDATE_ONE, ""),
    (COPY, INSERT_FIVE, "DELETE FROM t"),
    ("UPDATE total SET n = (SELECT SUM(v) FROM t) WHERE id = 1", UPDATE_ONE, ""),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeatable_read_protects_what_writes_and_locking_reads_scan() {
    let node = Node::open().await;
    let (a, b) = &mut sessions(&node, "REPEATABLE READ").await;
    expect(a, b, NOT_REPEATABLE, OtherWaits).await;
    ok(a, "SET tidb_txn_mode = 'optimistic'").await;
    expect(a, b, NOT_REPEATABLE, CommitFails).await;
    ok(a, "SET tidb_txn_mode = 'pessimistic'").await;
    ok(a, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await;
    expect(a, b, NOT_REPEATABLE, BothCommit).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_locks_nothing_beyond_the_rows_that_its_query_needs() {
    let node = Node::open().await;
    let (a, b) = &mut sessions(&node, "REPEATABLE READ").await;
    let change = |id| format!("UPDATE t SET k = 9 WHERE id = {id}");
    for read in [
        "SELECT id FROM t WHERE v > 1 ORDER BY id LIMIT 1 FOR UPDATE",
        "SELECT id FROM t FORCE INDEX (k) WHERE k > 0 AND v > 1 LIMIT 1 FOR UPDATE SKIP LOCKED",
        "SELECT v FROM t WHERE id IN (1, 2, 3) LIMIT 1, 1 FOR SHARE",
        "SELECT MIN(k) FROM t WHERE k > 1 FOR UPDATE",
        "SELECT v FROM t JOIN total ON total.id = t.k ORDER BY t.id LIMIT 2 FOR UPDATE OF t",
        "DELETE FROM t WHERE v > 1 ORDER BY id LIMIT 1",
        "UPDATE total JOIN t USING (id) SET n = v WHERE total.id = 2",
        "UPDATE total SET n = EXISTS (SELECT 1 FROM t WHERE v > 1)",
    ] {
        expect(a, b, &[(read, &change(2), "")], OtherWaits).await;
        expect(a, b, &[(read, &change(3), "")], BothCommit).await;
    }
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
