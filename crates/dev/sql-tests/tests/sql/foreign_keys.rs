//! Tests of foreign keys under concurrent transactions, in every order of operations.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ilmenite_base::rng;
use ilmenite_session::SessionContext;
use ilmenite_testkit::by_tier;

use super::{fails, ok, rows};
use crate::testing::{Node, run, run_with_file};

/// A delay long enough for a statement to finish unless it is blocked.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Runs `first` in an open transaction and asserts that `second` blocks in another session. Then ends the
/// transaction with `end` and returns the result of `second`.
async fn waits(node: &Node, begin: &str, first: &str, second: &str, end: &str) -> Result<(), u16> {
    let mut a = node.session();
    ok(&mut a, begin).await;
    ok(&mut a, first).await;
    let (mut b, text) = (node.session(), second.to_owned());
    let waiting = tokio::spawn(async move { run(&mut b, &text).await.map(drop).map_err(|e| e.code) });
    tokio::time::sleep(by_tier(POLL_INTERVAL / 3, POLL_INTERVAL)).await;
    assert!(!waiting.is_finished(), "{begin}; {first}: {second} does not wait");
    ok(&mut a, end).await;
    waiting.await.unwrap()
}

async fn tables(ctx: &mut SessionContext) {
    ok(
        ctx,
        "CREATE TABLE p (id INT PRIMARY KEY, a INT, KEY a (a), n INT)",
    )
    .await;
    ok(
        ctx,
        "CREATE TABLE c (id INT PRIMARY KEY, pid INT, a INT, \
         FOREIGN KEY (pid) REFERENCES p (id), FOREIGN KEY (a) REFERENCES p (a))",
    )
    .await;
}

/// When two transactions change a parent row and its child rows concurrently, the second waits, and its
/// result depends on whether the first commits. No orphaned child row may be committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conflicting_parent_and_child_writes_wait_for_the_first_transaction() {
    let node = Node::open().await;
    let s = &mut node.session();
    tables(s).await;
    // Adding a reference or removing a referenced key takes a lock in both transaction modes. Inserting a
    // parent row or deleting a child row takes a lock only in pessimistic mode.
    let both = ["BEGIN PESSIMISTIC", "BEGIN OPTIMISTIC"];
    let one = &both[..1];
    let cases: &[(&[&str], &str, &str, u16, u16)] = &[
        (
            &both,
            "INSERT INTO c VALUES (1, 1, NULL)",
            "DELETE FROM p WHERE id = 1",
            1451,
            0,
        ),
        (
            &both,
            "INSERT INTO c VALUES (1, NULL, 1)",
            "DELETE FROM p WHERE id = 1",
            1451,
            0,
        ),
        (
            &both,
            "INSERT INTO c VALUES (1, 1, 1)",
            "UPDATE p SET id = 9 WHERE id = 1",
            1451,
            0,
        ),
        (
            &both,
            "DELETE FROM p WHERE id = 1",
            "INSERT INTO c VALUES (1, 1, NULL)",
            1452,
            0,
        ),
        (
            &both,
            "DELETE FROM p WHERE id = 1",
            "INSERT INTO c VALUES (1, NULL, 1)",
            1452,
            0,
        ),
        (
            &both,
            "UPDATE p SET id = 9 WHERE id = 1",
            "UPDATE c SET pid = 1 WHERE id = 5",
            1452,
            0,
        ),
        (
            one,
            "INSERT INTO p VALUES (2, 2, 0)",
            "INSERT INTO c VALUES (1, 2, NULL)",
            0,
            1452,
        ),
        (
            one,
            "DELETE FROM c WHERE id = 6",
            "DELETE FROM p WHERE id = 6",
            0,
            1451,
        ),
    ];
    for (begins, first, second, committed, rolled_back) in cases {
        for begin in *begins {
            for (end, code) in [("COMMIT", committed), ("ROLLBACK", rolled_back)] {
                ok(s, "DELETE FROM c").await;
                ok(s, "DELETE FROM p").await;
                ok(s, "INSERT INTO p VALUES (1, 1, 0), (6, 6, 0)").await;
                ok(s, "INSERT INTO c VALUES (5, NULL, NULL), (6, 6, 6)").await;
                let result = waits(&node, begin, first, second, end).await;
                assert_eq!(
                    result.err().unwrap_or(0),
                    *code,
                    "{begin}; {first}; {second}; {end}"
                );
            }
        }
    }
    node.stop().await;
}

/// Foreign key checks read the latest committed data, not the transaction's snapshot, at every isolation
/// level.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_key_checks_read_the_latest_committed_data() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    tables(a).await;
    for level in ["REPEATABLE READ", "READ COMMITTED"] {
        ok(a, "INSERT INTO p VALUES (1, 1, 0)").await;
        ok(a, &format!("SET TRANSACTION ISOLATION LEVEL {level}")).await;
        ok(a, "BEGIN").await;
        ok(a, "SELECT * FROM p").await;
        ok(b, "INSERT INTO p VALUES (2, 2, 0)").await;
        ok(b, "DELETE FROM p WHERE id = 1").await;
        ok(a, "INSERT INTO c VALUES (1, 2, 2)").await;
        assert_eq!(
            fails(a, "INSERT INTO c VALUES (2, 1, NULL)").await,
            1452,
            "{level}"
        );
        assert_eq!(
            fails(a, "INSERT INTO c VALUES (2, NULL, 1)").await,
            1452,
            "{level}"
        );
        ok(a, "INSERT IGNORE INTO c VALUES (3, 2, 2), (4, 1, 1)").await;
        assert_eq!(rows(a, "SELECT id FROM c ORDER BY id").await, ["1", "3"]);
        ok(a, "ROLLBACK").await;
        ok(b, "DELETE FROM p").await;
    }
    // The check for child rows also reads the latest committed data.
    ok(a, "INSERT INTO p VALUES (1, 1, 0)").await;
    ok(a, "BEGIN").await;
    ok(a, "SELECT * FROM c").await;
    ok(b, "INSERT INTO c VALUES (1, 1, 1)").await;
    assert_eq!(fails(a, "DELETE FROM p").await, 1451);
    ok(a, "ROLLBACK").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_transactions_reference_one_parent_without_blocking() {
    let node = Node::open().await;
    let s = &mut node.session();
    tables(s).await;
    ok(s, "INSERT INTO p VALUES (1, 1, 0)").await;
    let mut open = Vec::new();
    for id in 0..5 {
        let mut other = node.session();
        ok(&mut other, "SET innodb_lock_wait_timeout = 1").await;
        ok(&mut other, "BEGIN").await;
        ok(&mut other, &format!("INSERT INTO c VALUES ({id}, 1, 1)")).await;
        open.push(other);
    }
    for mut other in open {
        ok(&mut other, "COMMIT").await;
    }
    assert_eq!(rows(s, "SELECT COUNT(*) FROM c").await, ["5"]);
    node.stop().await;
}

/// Modifies parent and child rows concurrently, with every referential action and with statement retries, and
/// checks that no orphaned child row remains.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_leave_no_orphaned_child_rows() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE p (id INT PRIMARY KEY, u INT, UNIQUE u (u))").await;
    ok(
        s,
        "CREATE TABLE c (id INT PRIMARY KEY AUTO_INCREMENT, r INT, d INT, n INT, FOREIGN KEY (r) REFERENCES p (id), \
         FOREIGN KEY (d) REFERENCES p (id) ON DELETE CASCADE ON UPDATE CASCADE, \
         FOREIGN KEY (n) REFERENCES p (u) ON DELETE SET NULL ON UPDATE SET NULL)",
    )
    .await;
    let mut workers = Vec::new();
    for worker in 0..4u64 {
        let mut ctx = node.session();
        workers.push(tokio::spawn(async move {
            for _ in 0..by_tier(40, 150) {
                let any = |n: u64| (rng::fraction() * n as f64) as u64;
                let (x, y) = (any(6), any(6));
                let text = match (any(8) + worker) % 8 {
                    0 | 1 => format!("INSERT IGNORE INTO p VALUES ({x}, {y})"),
                    2 => format!("INSERT INTO c (r) VALUES ({x})"),
                    3 => format!("INSERT INTO c (d, n) VALUES ({x}, {y})"),
                    4 => format!("DELETE FROM p WHERE id = {x}"),
                    5 => format!("UPDATE p SET id = {x} WHERE id = {y}"),
                    6 => format!("UPDATE p SET u = {x} WHERE id = {y}"),
                    _ => format!("DELETE FROM c WHERE r = {x}"),
                };
                if let Err(e) = run(&mut ctx, &text).await {
                    assert!([1062, 1213, 1451, 1452].contains(&e.code), "{text}: {e}");
                }
            }
        }));
    }
    for worker in workers {
        worker.await.unwrap();
    }
    let orphans = "SELECT COUNT(*) FROM c WHERE (r IS NOT NULL AND r NOT IN (SELECT id FROM p)) \
                   OR (d IS NOT NULL AND d NOT IN (SELECT id FROM p)) \
                   OR (n IS NOT NULL AND n NOT IN (SELECT u FROM p WHERE u IS NOT NULL))";
    assert_eq!(rows(s, orphans).await, ["0"]);
    ok(s, "ADMIN CHECK TABLE p, c").await;
    node.stop().await;
}

/// LOAD DATA must check foreign keys on both the child side and the parent side.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn load_data_checks_foreign_keys() {
    let node = Node::open().await;
    let s = &mut node.session();
    tables(s).await;
    ok(s, "SET GLOBAL local_infile = ON").await;
    ok(s, "INSERT INTO p VALUES (1, 1, 0), (2, 2, 0)").await;
    let file = || bytes::Bytes::from_static(b"1\t1\t\\N\n2\t7\t\\N\n3\t2\t2\n");
    // LOCAL implies IGNORE, so the row that violates the foreign key is skipped.
    let load = "LOAD DATA LOCAL INFILE 'f' INTO TABLE c";
    run_with_file(s, load, file()).await.unwrap();
    assert_eq!(rows(s, "SELECT id FROM c ORDER BY id").await, ["1", "3"]);
    let load = "LOAD DATA LOCAL INFILE 'f' REPLACE INTO TABLE c";
    let refused = run_with_file(s, load, file()).await.map(drop).unwrap_err();
    assert_eq!(refused.code, 1452);
    let replace = "LOAD DATA LOCAL INFILE 'f' REPLACE INTO TABLE p";
    let refused = run_with_file(s, replace, file()).await.map(drop).unwrap_err();
    assert_eq!(refused.code, 1451);
    node.stop().await;
}

/// Adds a foreign key during concurrent writes to both tables. Either the constraint holds for all rows or
/// the ALTER TABLE fails.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_key_added_during_concurrent_writes_holds_or_is_rejected() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE p (id INT PRIMARY KEY)").await;
    ok(s, "CREATE TABLE c (id INT PRIMARY KEY AUTO_INCREMENT, pid INT)").await;
    let stop = Arc::new(AtomicBool::new(false));
    let mut workers = Vec::new();
    for _ in 0..3 {
        let (mut ctx, stop) = (node.session(), stop.clone());
        workers.push(tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let id = (rng::fraction() * 5.0) as u64;
                for text in [
                    format!("INSERT IGNORE INTO p VALUES ({id})"),
                    format!("INSERT INTO c (pid) SELECT id FROM p WHERE id = {id}"),
                    format!("DELETE FROM c WHERE pid = {id}"),
                    format!("DELETE FROM p WHERE id = {id} AND id NOT IN (SELECT pid FROM c)"),
                ] {
                    if let Err(e) = run(&mut ctx, &text).await {
                        assert!([1213, 1451, 1452].contains(&e.code), "{text}: {e}");
                    }
                }
            }
        }));
    }
    let mut added = 0;
    for round in 0..100 {
        if round >= by_tier(2, 8) && added > 0 {
            break;
        }
        match run(
            s,
            "ALTER TABLE c ADD CONSTRAINT f FOREIGN KEY (pid) REFERENCES p (id)",
        )
        .await
        {
            Ok(_) => {
                tokio::time::sleep(POLL_INTERVAL / 6).await;
                let orphans =
                    "SELECT COUNT(*) FROM c LEFT JOIN p ON p.id = pid WHERE pid IS NOT NULL AND p.id IS NULL";
                assert_eq!(rows(s, orphans).await, ["0"]);
                ok(s, "ALTER TABLE c DROP FOREIGN KEY f").await;
                added += 1;
            }
            Err(e) => {
                assert_eq!(e.code, 1452, "{e}");
                ok(s, "DELETE FROM c WHERE pid NOT IN (SELECT id FROM p)").await;
            }
        }
    }
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        worker.await.unwrap();
    }
    assert!(added > 0, "it was refused each time");
    node.stop().await;
}

#[tokio::test]
async fn referenced_column_does_not_become_auto_increment_with_an_unseen_zero() {
    let node = Node::open().await;
    let s = &mut node.session();
    super::numbers(s).await;
    for statement in [
        "CREATE TABLE p (k INT, a INT NOT NULL, PRIMARY KEY (k, a))",
        "CREATE TABLE c (k INT, a INT, FOREIGN KEY (k, a) REFERENCES p (k, a))",
        "INSERT INTO p SELECT x.n, y.n + 1 FROM numbers x, numbers y WHERE y.n < 2",
        "INSERT INTO p VALUES (10000, 0)",
    ] {
        ok(s, statement).await;
    }
    let change = "ALTER TABLE p MODIFY a INT NOT NULL AUTO_INCREMENT, ADD KEY (a)";
    assert_eq!(fails(s, change).await, 8200);
    ok(s, "DELETE FROM p WHERE a = 0").await;
    ok(s, "ALTER TABLE p ADD KEY by_a (a)").await;
    ok(s, "ALTER TABLE p MODIFY a INT NOT NULL AUTO_INCREMENT").await;
}
