//! Tests of column changes that are published without a table lock, with a transaction open on each of two
//! adjacent table definitions.

use std::time::Duration;

use ilmenite_catalog::TableRef;
use ilmenite_session::SessionContext;

use super::{fails, ok, rows};
use crate::testing::{Node, run};

async fn all(s: &mut SessionContext, script: &str) {
    for sql in script.split(';') {
        ok(s, sql).await;
    }
}

/// An ALTER TABLE of the table `t`, which an open transaction lets advance by one schema version at a time.
struct SteppedAlter {
    /// A transaction on the previous definition.
    old: SessionContext,
    /// A session in autocommit mode, which uses the latest definition.
    new: SessionContext,
    pinned: TableRef,
    job: String,
}

fn latest(s: &SessionContext) -> TableRef {
    s.engine.catalog.view().table("test", "t").unwrap().clone()
}

impl SteppedAlter {
    async fn begin(node: &Node, setup: &str, clauses: &str) -> Self {
        let (mut old, mut new) = (node.session(), node.session());
        for s in [&mut old, &mut new] {
            ok(
                s,
                "SET transaction_isolation = 'READ-COMMITTED', time_zone = '+02:00'",
            )
            .await;
        }
        all(
            &mut new,
            &format!("DROP TABLE IF EXISTS t; {setup}; SET ilmenite_ddl_async = ON"),
        )
        .await;
        all(&mut old, "BEGIN; SELECT * FROM t").await;
        let pinned = latest(&old);
        let job = rows(&mut new, &format!("ALTER TABLE t {clauses}"))
            .await
            .remove(0);
        let alter = SteppedAlter {
            old,
            new,
            pinned,
            job,
        };
        alter.await_version().await;
        alter
    }

    /// Runs the job until it has published its change.
    async fn published(node: &Node, setup: &str, clauses: &str) -> Self {
        let mut alter = SteppedAlter::begin(node, setup, clauses).await;
        let shown = |table: &TableRef| (**table).clone().without_pending_changes().columns;
        while shown(&latest(&alter.new)) == shown(&alter.pinned) {
            alter.step().await;
        }
        alter
    }

    async fn await_version(&self) {
        for _ in 0..30_000 {
            assert!(
                self.new.engine.catalog.view().lock(self.pinned.id).is_none(),
                "the job locks the table"
            );
            if latest(&self.new) != self.pinned {
                return;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        panic!("job {} does not advance", self.job);
    }

    /// Commits `old`, and opens it again on the definition that `new` has used so far.
    async fn step(&mut self) {
        all(&mut self.new, "BEGIN; SELECT * FROM t").await;
        self.pinned = latest(&self.new);
        ok(&mut self.old, "COMMIT").await;
        std::mem::swap(&mut self.old, &mut self.new);
        self.await_version().await;
    }

    /// Lets the job finish, checks the table and returns its rows.
    async fn finish(mut self) -> Vec<String> {
        ok(&mut self.old, "COMMIT").await;
        all(
            &mut self.new,
            &format!("ADMIN WAIT FOR DDL JOBS {}; ADMIN CHECK TABLE t", self.job),
        )
        .await;
        let table = latest(&self.new);
        let settled = (*table).clone().without_pending_changes();
        assert_eq!(
            (&table.columns, &table.indexes),
            (&settled.columns, &settled.indexes)
        );
        rows(&mut self.new, "SELECT * FROM t ORDER BY id").await
    }
}

const MEMBERS: &str = "CREATE TABLE t (id INT PRIMARY KEY, e ENUM('x', 'y'), s SET('a', 'b'), KEY (e));
    INSERT INTO t VALUES (1, 'x', 'a'), (2, 'y', '')";
const MORE_MEMBERS: &str = "MODIFY e ENUM('x', 'y', 'n'), MODIFY s SET('a', 'b', 'c')";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unpublished_members_are_hidden_and_removed_by_a_rollback() {
    let node = Node::open().await;
    let mut alter = SteppedAlter::begin(&node, MEMBERS, MORE_MEMBERS).await;
    let s = &mut alter.new;
    for sql in ["SHOW CREATE TABLE t", "SHOW COLUMNS FROM t"] {
        assert!(rows(s, sql).await.concat().contains("enum('x','y')"), "{sql}");
    }
    for assignment in ["e = 'n'", "e = 3", "s = 'a,c'", "s = 4"] {
        assert_eq!(fails(s, &format!("UPDATE t SET {assignment}")).await, 1265);
    }
    ok(s, "INSERT IGNORE INTO t VALUES (3, 'n', 'b,c')").await;
    assert_eq!(rows(s, "SELECT e + 0, s + 0 FROM t WHERE id = 3").await, ["0|2"]);
    ok(s, &format!("ADMIN CANCEL DDL JOBS {}", alter.job)).await;
    ok(&mut alter.old, "COMMIT").await;
    drop(run(s, &format!("ADMIN WAIT FOR DDL JOBS {}", alter.job)).await);
    assert_eq!(latest(s).columns, alter.pinned.columns);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn previous_definition_reads_and_preserves_new_members() {
    let node = Node::open().await;
    let mut alter = SteppedAlter::published(&node, MEMBERS, MORE_MEMBERS).await;
    ok(&mut alter.new, "UPDATE t SET e = 'n', s = 'a,c' WHERE id = 1").await;
    let old = &mut alter.old;
    assert_eq!(rows(old, "SELECT e FROM t ORDER BY e").await, ["y", "n"]);
    assert_eq!(
        rows(old, "SELECT s FROM t FORCE INDEX (e) WHERE e = 'n'").await,
        ["a,c"]
    );
    ok(
        old,
        "UPDATE t SET s = CONCAT(s, ',b'), e = CONCAT(e) WHERE id = 1",
    )
    .await;
    assert_eq!(alter.finish().await, ["1|n|a,b,c", "2|y|"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn previous_definition_does_not_falsify_rewritten_values() {
    let node = Node::open().await;
    // The two types, an assigned value, and its form in the old and in the new type.
    for (from, to, value, old, new) in [
        ("INT", "VARCHAR(9)", "'007'", "7", "007"),
        ("DECIMAL(4,1)", "DECIMAL(5,2)", "1.25", "1.3", "1.25"),
        ("DECIMAL(3,2)", "DECIMAL(3,1)", "9.99", "9.99", "10.0"),
        ("VARCHAR(3)", "DECIMAL(9,2)", "'123'", "123", "123.00"),
        ("INT", "ENUM('5', '7')", "'7'", "7", "7"),
        ("ENUM('2', '1')", "INT", "1", "2", "1"),
        ("ENUM('a', 'b')", "ENUM('b', 'a')", "'a'", "a", "a"),
        (
            "DATETIME",
            "TIMESTAMP(1)",
            "'2020-01-02 03:04:05.4'",
            "2020-01-02 03:04:05",
            "2020-01-02 03:04:05.4",
        ),
        (
            "TIMESTAMP",
            "VARCHAR(30)",
            "'2020-1-2'",
            "2020-01-02 00:00:00",
            "2020-1-2",
        ),
    ] {
        let setup = format!(
            "CREATE TABLE t (id INT PRIMARY KEY, a {from}, n INT,
            g VARCHAR(40) AS (CONCAT(a) USING TIME ZONE '+02:00') STORED INVISIBLE,
            KEY k (a, n), KEY ((CONCAT(a, n) USING TIME ZONE '+02:00'))); INSERT INTO t VALUES (1, NULL, 0)"
        );
        let mut alter = SteppedAlter::published(&node, &setup, &format!("MODIFY a {to}")).await;
        all(
            &mut alter.new,
            &format!("UPDATE t SET a = {value}; INSERT INTO t VALUES (2, {value}, 0), (3, {value}, 0)"),
        )
        .await;
        for hint in ["FORCE", "IGNORE"] {
            let read = rows(&mut alter.old, &format!("SELECT a FROM t {hint} INDEX (k)")).await;
            assert_eq!(read, [old; 3], "{from} to {to}");
        }
        let script = "UPDATE t SET n = 1 WHERE id = 1; DELETE FROM t WHERE id = 3;
            INSERT INTO t (id) VALUES (2) ON DUPLICATE KEY UPDATE id = 4";
        all(&mut alter.old, script).await;
        assert_eq!(alter.finish().await, [format!("1|{new}|1"), format!("4|{new}|0")]);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_must_fit_the_old_type_only_while_it_has_readers() {
    let node = Node::open().await;
    for key in ["", ", UNIQUE (a)"] {
        let setup = format!("CREATE TABLE t (id INT PRIMARY KEY, a INT NOT NULL, n INT{key})");
        let mut alter = SteppedAlter::published(&node, &setup, "CHANGE a b VARCHAR(9) NOT NULL").await;
        let insert = "INSERT INTO t VALUES (1, 'abc', 0), (2, 'def', 0)";
        assert_eq!(fails(&mut alter.new, insert).await, 1366);
        ok(&mut alter.old, "INSERT INTO t VALUES (3, '03', 0)").await;
        alter.step().await;
        ok(&mut alter.new, insert).await;
        ok(&mut alter.old, "UPDATE t SET n = 1").await;
        assert_eq!(alter.finish().await, ["1|abc|1", "2|def|1", "3|3|1"]);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unique_keys_and_checks_hold_under_both_definitions() {
    let node = Node::open().await;
    let setup = "CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(9) COLLATE utf8mb4_general_ci UNIQUE,
        d DECIMAL(4,1), top DOUBLE, CHECK (d < top)); INSERT INTO t VALUES (1, 'a', 0, 1)";
    let clauses = "MODIFY s VARCHAR(9) COLLATE utf8mb4_bin, MODIFY d DECIMAL(5,2)";
    let mut alter = SteppedAlter::published(&node, setup, clauses).await;
    assert_eq!(
        fails(&mut alter.new, "INSERT INTO t VALUES (2, 'A', 0, 1)").await,
        1062
    );
    ok(&mut alter.new, "REPLACE INTO t VALUES (2, 'a', 1.24, 2)").await;
    assert_eq!(
        rows(&mut alter.old, "SELECT id, d FROM t WHERE s = 'A'").await,
        ["2|1.2"]
    );
    assert_eq!(fails(&mut alter.old, "UPDATE t SET top = 1.22").await, 3819);
    assert_eq!(alter.finish().await, ["2|a|1.24|2"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_indexes_and_expressions_serve_the_previous_definition() {
    let node = Node::open().await;
    let setup = "CREATE TABLE t (id INT PRIMARY KEY, b INT NOT NULL, a INT, g INT AS (a + 1) STORED, KEY k (a, b, g))";
    for (clauses, expected) in [
        ("DROP b", "1|6|7"),
        ("DROP b, MODIFY g INT AS (a * 2) STORED", "1|6|12"),
    ] {
        let mut alter = SteppedAlter::published(&node, setup, clauses).await;
        ok(&mut alter.new, "INSERT INTO t (id, a) VALUES (1, 5)").await;
        assert_eq!(
            rows(&mut alter.old, "SELECT * FROM t FORCE INDEX (k) WHERE a = 5").await,
            ["1|0|5|6"]
        );
        ok(&mut alter.old, "UPDATE t SET a = 6, b = 1").await;
        assert_eq!(alter.finish().await, [expected]);
    }
    node.stop().await;
}
