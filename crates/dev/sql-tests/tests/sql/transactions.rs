//! Tests of transactions: isolation, savepoints, row locks and deadlocks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{affected, fails, ok, rows};
use crate::testing::Node;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeatable_read_savepoints_and_statement_rollback() {
    let node = Node::open().await;
    let a = &mut node.session();
    let b = &mut node.session();
    ok(a, "CREATE TABLE t (id INT PRIMARY KEY, v INT)").await;
    ok(a, "INSERT INTO t VALUES (1,1),(2,2)").await;
    ok(a, "BEGIN").await;
    assert_eq!(rows(a, "SELECT v FROM t WHERE id = 1").await, ["1"]);
    ok(b, "UPDATE t SET v = 100 WHERE id = 1").await;
    assert_eq!(
        rows(a, "SELECT v FROM t WHERE id = 1").await,
        ["1"],
        "repeatable read"
    );
    assert_eq!(
        rows(a, "SELECT v FROM t WHERE id = 1 FOR UPDATE").await,
        ["100"],
        "a current read"
    );
    assert_eq!(affected(a, "UPDATE t SET v = v + 1 WHERE id = 1").await, 1);
    assert_eq!(
        rows(a, "SELECT v FROM t WHERE id = 1").await,
        ["101"],
        "its own write"
    );
    ok(a, "SAVEPOINT one").await;
    ok(a, "INSERT INTO t VALUES (3,3)").await;
    assert_eq!(fails(a, "INSERT INTO t VALUES (4,4),(3,3)").await, 1062);
    assert_eq!(
        rows(a, "SELECT id FROM t ORDER BY id").await,
        ["1", "2", "3"],
        "the statement as a whole"
    );
    ok(a, "ROLLBACK TO SAVEPOINT one").await;
    assert_eq!(rows(a, "SELECT id FROM t ORDER BY id").await, ["1", "2"]);
    assert_eq!(fails(a, "ROLLBACK TO SAVEPOINT two").await, 1305);
    ok(a, "COMMIT").await;
    assert_eq!(rows(b, "SELECT v FROM t WHERE id = 1").await, ["101"]);
    ok(a, "START TRANSACTION READ ONLY").await;
    assert_eq!(fails(a, "DELETE FROM t").await, 1792);
    ok(a, "ROLLBACK").await;
    ok(a, "BEGIN").await;
    ok(a, "DELETE FROM t").await;
    assert_eq!(rows(a, "SELECT COUNT(*) FROM t").await, ["0"]);
    ok(a, "ROLLBACK").await;
    assert_eq!(rows(a, "SELECT COUNT(*) FROM t").await, ["2"]);
    node.stop().await;
}

/// Reading a table that was created or truncated after the transaction's snapshot fails instead of returning
/// no rows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_newer_than_the_snapshot_is_refused() {
    let node = Node::open().await;
    let a = &mut node.session();
    let b = &mut node.session();
    ok(b, "CREATE TABLE t (a INT)").await;
    ok(b, "INSERT INTO t VALUES (1)").await;
    for change in [
        &["TRUNCATE t"][..],
        &[
            "DROP TABLE t",
            "CREATE TABLE t (a INT)",
            "INSERT INTO t VALUES (2)",
        ],
    ] {
        ok(a, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
        for text in change {
            ok(b, text).await;
        }
        assert_eq!(fails(a, "SELECT * FROM t").await, 1412, "{change:?}");
        ok(a, "INSERT INTO t VALUES (3)").await;
        ok(a, "COMMIT").await;
    }
    // A view that is newer than the snapshot is readable, because a view stores no rows.
    ok(a, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
    ok(b, "CREATE VIEW v AS SELECT a FROM t").await;
    assert_eq!(rows(a, "SELECT COUNT(*) FROM v").await, ["2"]);
    ok(a, "COMMIT").await;
    assert_eq!(rows(a, "SELECT a FROM t ORDER BY a").await, ["2", "3"]);
    node.stop().await;
}

/// SET TRANSACTION without SESSION or GLOBAL applies only to the next transaction, whether that is an
/// autocommit statement or an explicit transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_transaction_applies_only_to_the_next_transaction() {
    let node = Node::open().await;
    let a = &mut node.session();
    let b = &mut node.session();
    ok(a, "CREATE TABLE t (id INT PRIMARY KEY, v INT)").await;
    ok(a, "INSERT INTO t VALUES (1,1)").await;
    ok(a, "SET TRANSACTION READ ONLY").await;
    assert_eq!(fails(a, "UPDATE t SET v = 2").await, 1792);
    ok(a, "SELECT * FROM t").await;
    assert_eq!(affected(a, "UPDATE t SET v = 2").await, 1);
    ok(a, "SET TRANSACTION READ ONLY").await;
    ok(a, "BEGIN").await;
    assert_eq!(fails(a, "SET TRANSACTION READ WRITE").await, 1568);
    assert_eq!(fails(a, "UPDATE t SET v = 3").await, 1792);
    ok(a, "COMMIT").await;
    assert_eq!(affected(a, "UPDATE t SET v = 3").await, 1);
    for (level, seen) in [("READ COMMITTED", "7"), ("REPEATABLE READ", "3")] {
        ok(b, "UPDATE t SET v = 3").await;
        ok(a, &format!("SET TRANSACTION ISOLATION LEVEL {level}")).await;
        ok(a, "BEGIN").await;
        assert_eq!(rows(a, "SELECT v FROM t").await, ["3"]);
        ok(b, "UPDATE t SET v = 7").await;
        assert_eq!(rows(a, "SELECT v FROM t").await, [seen], "{level}");
        ok(a, "COMMIT").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn row_locks_support_waiting_nowait_skip_locked_and_deadlock_detection() {
    let node = Node::open().await;
    let a = &mut node.session();
    let b = &mut node.session();
    ok(a, "CREATE TABLE t (id INT PRIMARY KEY, v INT)").await;
    ok(a, "INSERT INTO t VALUES (1,1),(2,2)").await;
    ok(a, "BEGIN").await;
    ok(a, "SELECT * FROM t WHERE id = 1 FOR UPDATE").await;
    ok(b, "BEGIN").await;
    assert_eq!(fails(b, "SELECT * FROM t FOR UPDATE NOWAIT").await, 3572);
    assert_eq!(rows(b, "SELECT id FROM t FOR UPDATE SKIP LOCKED").await, ["2"]);
    // LIMIT counts only unlocked rows, as job queues require.
    for order in ["", "ORDER BY id", "ORDER BY v"] {
        let next = format!("SELECT id FROM t {order} LIMIT 1 FOR UPDATE SKIP LOCKED");
        assert_eq!(rows(b, &next).await, ["2"], "{order}");
    }
    let other = "SELECT x.id FROM t x JOIN t y ON x.id = y.id + 1 FOR UPDATE OF x NOWAIT";
    assert_eq!(rows(b, other).await, ["2"]);
    assert_eq!(fails(b, &other.replace("OF x", "OF x, y")).await, 3572);
    assert_eq!(fails(b, "SELECT * FROM t FOR UPDATE OF x").await, 3568);
    b.vars.set_by_name("innodb_lock_wait_timeout", "1");
    assert_eq!(fails(b, "UPDATE t SET v = 5 WHERE id = 1").await, 1205);
    assert!(b.txn.in_transaction(), "only the statement is undone");
    // Each transaction waits for the other, so one of them is rolled back as the deadlock victim.
    b.vars.set_by_name("innodb_lock_wait_timeout", "20");
    let (ra, rb) = tokio::join!(
        crate::testing::run(a, "UPDATE t SET v = 7 WHERE id = 2"),
        crate::testing::run(b, "UPDATE t SET v = 8 WHERE id = 1")
    );
    let codes: Vec<u16> = [ra, rb]
        .into_iter()
        .filter_map(|r| r.err().map(|e| e.code))
        .collect();
    assert_eq!(codes, [1213]);
    assert!(
        a.txn.in_transaction() != b.txn.in_transaction(),
        "the victim's transaction is over"
    );
    ok(a, "ROLLBACK").await;
    ok(b, "ROLLBACK").await;
    // FOR UPDATE in a derived table locks only that table's rows, independently of the outer query.
    ok(a, "BEGIN").await;
    ok(
        a,
        "SELECT y.v FROM (SELECT * FROM t WHERE id = 2 FOR UPDATE) x JOIN t y ON x.id = y.id + 1",
    )
    .await;
    ok(b, "BEGIN").await;
    assert_eq!(rows(b, "SELECT id FROM t FOR UPDATE SKIP LOCKED").await, ["1"]);
    ok(a, "ROLLBACK").await;
    ok(b, "ROLLBACK").await;
    node.stop().await;
}

/// Concurrent transfers between accounts, in both directions, must preserve the total balance.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_transfers_preserve_the_total_balance() {
    const ACCOUNTS: u64 = 10;
    let node = Arc::new(Node::open().await);
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE bank (id INT PRIMARY KEY, balance INT NOT NULL, KEY (balance))",
    )
    .await;
    for id in 0..ACCOUNTS {
        ok(s, &format!("INSERT INTO bank VALUES ({id}, 100)")).await;
    }
    let mut tellers = Vec::new();
    for teller in 0..4u64 {
        let node = node.clone();
        tellers.push(tokio::spawn(async move {
            let s = &mut node.session();
            let mut moved = 0;
            for step in 0..40u64 {
                let (from, to) = (
                    (teller * 7 + step * 3) % ACCOUNTS,
                    (teller * 5 + step * 11 + 1) % ACCOUNTS,
                );
                if from == to {
                    continue;
                }
                ok(s, "BEGIN").await;
                let first = crate::testing::run(
                    s,
                    &format!("UPDATE bank SET balance = balance - 1 WHERE id = {from}"),
                )
                .await;
                let both = match first {
                    Ok(_) => {
                        crate::testing::run(
                            s,
                            &format!("UPDATE bank SET balance = balance + 1 WHERE id = {to}"),
                        )
                        .await
                    }
                    failed => failed,
                };
                match both {
                    Ok(_) => {
                        ok(s, "COMMIT").await;
                        moved += 1;
                    }
                    Err(e) => {
                        assert!(matches!(e.code, 1213 | 1205), "{e}");
                        ok(s, "ROLLBACK").await;
                    }
                }
            }
            moved
        }));
    }
    let mut moved = 0;
    for teller in tellers {
        moved += teller.await.unwrap();
    }
    assert!(moved > 0);
    assert_eq!(
        rows(s, "SELECT SUM(balance), COUNT(*) FROM bank").await,
        ["1000|10"]
    );
    assert_eq!(
        rows(s, "SELECT SUM(balance) FROM bank FORCE INDEX (balance)").await,
        ["1000"]
    );
    ok(s, "ADMIN CHECK TABLE bank").await;
}

/// Concurrent autocommit increments lose no update, because each statement reads the row under its lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_autocommit_increments_lose_no_update() {
    let node = Arc::new(Node::open().await);
    let s = &mut node.session();
    ok(s, "CREATE TABLE n (id INT PRIMARY KEY, v INT)").await;
    ok(s, "INSERT INTO n VALUES (1, 0)").await;
    let mut workers = Vec::new();
    for _ in 0..4 {
        let node = node.clone();
        workers.push(tokio::spawn(async move {
            let s = &mut node.session();
            for _ in 0..50 {
                ok(s, "UPDATE n SET v = v + 1 WHERE id = 1").await;
            }
        }));
    }
    for worker in workers {
        worker.await.unwrap();
    }
    assert_eq!(rows(s, "SELECT v FROM n").await, ["200"]);
}

/// As in MySQL, REPEATABLE READ allows write skew, in which each transaction reads a row that the other then
/// changes. Reading with FOR UPDATE prevents write skew.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_locking_reads_prevent_write_skew() {
    let node = Node::open().await;
    let a = &mut node.session();
    let b = &mut node.session();
    ok(a, "CREATE TABLE duty (id INT PRIMARY KEY, on_call INT)").await;
    ok(a, "INSERT INTO duty VALUES (1,1),(2,1)").await;
    ok(a, "BEGIN").await;
    ok(b, "BEGIN").await;
    assert_eq!(rows(a, "SELECT SUM(on_call) FROM duty").await, ["2"]);
    assert_eq!(rows(b, "SELECT SUM(on_call) FROM duty").await, ["2"]);
    ok(a, "UPDATE duty SET on_call = 0 WHERE id = 1").await;
    ok(b, "UPDATE duty SET on_call = 0 WHERE id = 2").await;
    ok(a, "COMMIT").await;
    ok(b, "COMMIT").await;
    assert_eq!(rows(a, "SELECT SUM(on_call) FROM duty").await, ["0"]);
    ok(a, "UPDATE duty SET on_call = 1").await;
    ok(a, "BEGIN").await;
    ok(a, "SELECT * FROM duty FOR UPDATE").await;
    ok(b, "BEGIN").await;
    assert_eq!(fails(b, "SELECT * FROM duty FOR UPDATE NOWAIT").await, 3572);
    ok(a, "ROLLBACK").await;
    ok(b, "ROLLBACK").await;
    node.stop().await;
}

/// A statement that retries after a write conflict keeps the locks it has acquired, so short statements
/// cannot starve it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_update_is_not_starved_by_short_updates() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "CREATE TABLE t (id INT PRIMARY KEY, v INT NOT NULL)").await;
    let values: Vec<String> = (0..600).map(|n| format!("({n}, 0)")).collect();
    ok(a, &format!("INSERT INTO t VALUES {}", values.join(","))).await;
    let done = AtomicBool::new(false);
    let short = async |step: usize| {
        let b = &mut node.session();
        let mut written = 0;
        while !done.load(Ordering::Relaxed) {
            written += 1;
            let id = (written * step) % 600;
            ok(b, &format!("UPDATE t SET v = v + 1 WHERE id = {id}")).await;
        }
        written
    };
    let long = async {
        for _ in 0..5 {
            let update = tokio::time::timeout(Duration::from_secs(60), affected(a, "UPDATE t SET v = v + 1"));
            assert_eq!(update.await.expect("it starves"), 600);
        }
        done.store(true, Ordering::Relaxed);
    };
    let (_, one, other) = tokio::join!(long, short(7), short(11));
    let sum = rows(a, "SELECT SUM(v) FROM t").await;
    assert_eq!(sum, [(5 * 600 + one + other).to_string()]);
    node.stop().await;
}

/// Under REPEATABLE READ, a write that looks up a row by key locks that key, even if the row is missing or
/// does not match the filter. READ COMMITTED does not keep such locks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeatable_read_keeps_locks_on_missing_and_non_matching_rows() {
    let node = Node::open().await;
    let a = &mut node.session();
    let b = &mut node.session();
    ok(a, "CREATE TABLE t (id INT PRIMARY KEY, v INT)").await;
    ok(a, "INSERT INTO t VALUES (1,1),(2,2)").await;
    ok(b, "SET innodb_lock_wait_timeout = 1").await;
    for (level, kept) in [("REPEATABLE READ", true), ("READ COMMITTED", false)] {
        ok(a, &format!("SET SESSION TRANSACTION ISOLATION LEVEL {level}")).await;
        for (looks, writes) in [
            (
                "UPDATE t SET v = 5 WHERE id = 1 AND v = 99",
                "UPDATE t SET v = v + 1 WHERE id = 1",
            ),
            (
                "DELETE FROM t WHERE id = 1 AND v = 99",
                "UPDATE t SET v = v + 1 WHERE id = 1",
            ),
            ("UPDATE t SET v = 5 WHERE id = 7", "REPLACE INTO t VALUES (7, 7)"),
        ] {
            ok(b, "DELETE FROM t WHERE id = 7").await;
            ok(a, "BEGIN").await;
            assert_eq!(affected(a, looks).await, 0);
            match kept {
                true => assert_eq!(fails(b, writes).await, 1205, "{level}: {looks}"),
                false => drop(ok(b, writes).await),
            }
            ok(a, "ROLLBACK").await;
            ok(b, writes).await;
        }
    }
    // A row value read under a lock is cached in the transaction. After the row is changed and the change is
    // rolled back to a savepoint, later statements must see the original value again.
    ok(a, "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await;
    ok(a, "BEGIN").await;
    assert_eq!(rows(a, "SELECT v FROM t WHERE id = 2 FOR UPDATE").await, ["2"]);
    ok(a, "SAVEPOINT s").await;
    assert_eq!(affected(a, "UPDATE t SET v = v + 1 WHERE id = 2").await, 1);
    assert_eq!(affected(a, "DELETE FROM t WHERE id = 2 AND v = 3").await, 1);
    ok(a, "ROLLBACK TO s").await;
    assert_eq!(affected(a, "UPDATE t SET v = v + 10 WHERE id = 2").await, 1);
    assert_eq!(rows(a, "SELECT v FROM t WHERE id = 2").await, ["12"]);
    ok(a, "COMMIT").await;
    assert_eq!(rows(b, "SELECT v FROM t WHERE id = 2").await, ["12"]);
    node.stop().await;
}

/// A statement that waits for a row lock holds no lock on the row's unique keys, so the lock holder can
/// update the row without a deadlock. ORMs use this lock-then-update pattern to save an object.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statement_waiting_for_a_row_holds_no_locks_on_its_unique_keys() {
    let node = Node::open().await;
    let a = &mut node.session();
    let b = &mut node.session();
    ok(a, "CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE, v INT)").await;
    ok(a, "INSERT INTO t VALUES (1, 7, 1)").await;
    for (waiting, left) in [
        ("UPDATE t SET v = v * 10 WHERE u = 7", "20"),
        ("UPDATE t SET v = v * 10, u = 8 WHERE v > 0", "210"),
        (
            "INSERT INTO t VALUES (1, 8, 0) ON DUPLICATE KEY UPDATE v = v * 10",
            "2110",
        ),
        ("REPLACE INTO t VALUES (1, 8, 5)", "5"),
        ("DELETE FROM t WHERE u = 8", "NULL"),
    ] {
        ok(a, "BEGIN").await;
        ok(a, "SELECT * FROM t FOR UPDATE").await;
        tokio::join!(ok(b, waiting), async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            ok(a, "UPDATE t SET v = v + 1 WHERE id = 1").await;
            ok(a, "COMMIT").await;
        });
        assert_eq!(rows(a, "SELECT MAX(v) FROM t").await, [left]);
    }
    ok(a, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}
