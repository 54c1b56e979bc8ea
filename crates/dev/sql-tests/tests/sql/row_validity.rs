//! Tests of ADMIN CHECK TABLE on rows that violate the table's definition, and of reads from snapshots older
//! than the definition.

use ilmenite_codec::key::{HandleRef, record_key};
use ilmenite_session::SessionContext;
use ilmenite_store::{Check, CommitOptions, Transaction, TxnMode};

use super::{fails, ok, rows};
use crate::testing::{Node, run};

/// Copies the stored row 1 of table `from` to table `to`, bypassing all checks.
async fn copy_stored_row(node: &Node, from: &str, to: &str) {
    let view = node.engine.catalog.view();
    let key = |name: &str| record_key(view.table("test", name).unwrap().id, HandleRef::Int(1));
    let mut txn = Transaction::begin(node.engine.catalog.store(), TxnMode::Optimistic)
        .await
        .unwrap();
    let row = txn.get(&key(from)).await.unwrap().unwrap();
    txn.put(key(to), row, Check::None).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_check_finds_wrong_values() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "CREATE TABLE loose (id INT PRIMARY KEY, a INT, b INT)").await;
    ok(a, "INSERT INTO loose VALUES (1, 5, NULL)").await;
    for (columns, alter, said) in [
        (
            "a INT, b INT NOT NULL DEFAULT 0",
            "FORCE",
            "column 'b' is NULL although it is NOT NULL",
        ),
        (
            "a INT, b INT AS (a + 1) STORED",
            "FORCE",
            "column 'b' holds 'NULL' instead of '6'",
        ),
        (
            "a INT, b INT, CONSTRAINT small CHECK (a < 3)",
            "FORCE",
            "CHECK constraint 'small' is violated",
        ),
        ("a INT, b INT", "MODIFY a VARCHAR(9)", "column 'a' lost its value"),
    ] {
        ok(a, &format!("CREATE TABLE t (id INT PRIMARY KEY, {columns})")).await;
        ok(a, "INSERT INTO t (id, a) VALUES (1, 1)").await;
        ok(a, &format!("ALTER TABLE t {alter}")).await;
        ok(a, "ADMIN CHECK TABLE t").await;
        copy_stored_row(&node, "loose", "t").await;
        let error = run(a, "ADMIN CHECK TABLE t").await.err().expect(columns);
        assert!(
            error.code == 8223 && error.message.contains(said),
            "{columns}: {error}"
        );
        ok(a, "DROP TABLE t").await;
    }
    node.stop().await;
}

/// Takes a snapshot without accessing table `t`, so that the transaction does not block schema changes on
/// `t`.
async fn take_snapshot(ctx: &mut SessionContext) {
    ok(ctx, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_older_than_a_narrower_type_cannot_read_the_table() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    for (old, value, new) in [
        ("ENUM('a', 'b')", "'b'", "ENUM('a')"),
        ("SET('a', 'b')", "'b'", "SET('a')"),
        ("INT", "NULL", "INT NOT NULL"),
        ("INT", "300", "TINYINT"),
    ] {
        ok(a, &format!("CREATE TABLE t (c {old})")).await;
        ok(a, &format!("INSERT INTO t VALUES ({value})")).await;
        take_snapshot(b).await;
        ok(a, "DELETE FROM t").await;
        ok(a, &format!("ALTER TABLE t MODIFY c {new}")).await;
        assert_eq!(fails(b, "SELECT * FROM t").await, 1412, "{old} to {new}");
        ok(b, "COMMIT").await;
        ok(a, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_older_than_a_unique_key_does_not_rely_on_it() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    ok(a, "CREATE TABLE t (id INT PRIMARY KEY, u INT NOT NULL)").await;
    ok(a, "INSERT INTO t VALUES (1, 1), (2, 1)").await;
    take_snapshot(b).await;
    ok(a, "DELETE FROM t WHERE id = 2").await;
    ok(a, "ALTER TABLE t ADD UNIQUE (u)").await;
    assert_eq!(
        rows(b, "SELECT COUNT(*) FROM t o LEFT JOIN t ON t.u = o.id").await,
        ["3"]
    );
    assert_eq!(rows(b, "SELECT DISTINCT u FROM t").await, ["1"]);
    assert_eq!(
        rows(b, "SELECT id FROM t WHERE id IN (SELECT u FROM t)").await,
        ["1"]
    );
    ok(b, "COMMIT").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_that_an_expression_replaced_with_null_is_not_reported_as_lost() {
    let node = Node::open().await;
    let s = &mut node.session();
    for sql in [
        "CREATE TABLE t (a INT, b INT)",
        "INSERT INTO t VALUES (1, NULL)",
        "ALTER TABLE t MODIFY a INT AS (b) STORED",
        "ALTER TABLE t MODIFY a INT",
        "ADMIN CHECK TABLE t",
        "UPDATE t SET b = 2",
        "ADMIN CHECK TABLE t",
    ] {
        ok(s, sql).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_check_finds_values_outside_their_domain() {
    let node = Node::open().await;
    let a = &mut node.session();
    for (wide, value, narrow) in [
        ("ENUM('0','1','2')", "'2'", "ENUM('0','1')"),
        ("SET('a','b','c')", "'a,c'", "SET('a','b')"),
        ("INT", "128", "TINYINT"),
        ("INT UNSIGNED", "65536", "SMALLINT UNSIGNED"),
        ("VARCHAR(3)", "'äöü'", "VARCHAR(2)"),
        ("VARBINARY(3)", "'äo'", "VARBINARY(2)"),
        ("DECIMAL(4,1)", "100.5", "DECIMAL(3,1)"),
        ("DOUBLE", "-1", "DOUBLE UNSIGNED"),
        ("BIT(3)", "4", "BIT(2)"),
    ] {
        ok(a, &format!("CREATE TABLE loose (id INT PRIMARY KEY, c {wide})")).await;
        ok(a, &format!("CREATE TABLE t (id INT PRIMARY KEY, c {narrow})")).await;
        ok(a, &format!("INSERT INTO loose VALUES (1, {value})")).await;
        ok(a, "ADMIN CHECK TABLE loose").await;
        copy_stored_row(&node, "loose", "t").await;
        let error = run(a, "ADMIN CHECK TABLE t").await.err().expect(narrow);
        assert!(
            error.code == 8223 && error.message.contains("handle: 1, column 'c'"),
            "{narrow}: {error}"
        );
        ok(a, "DROP TABLE t, loose").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_check_computes_virtual_columns() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "CREATE TABLE t (id INT PRIMARY KEY, a INT UNSIGNED)").await;
    ok(a, "INSERT INTO t VALUES (1, 7), (2, 1000)").await;
    ok(a, "ALTER TABLE t ADD g TINYINT AS (a)").await;
    ok(a, "ADMIN CHECK TABLE t").await;
    let warnings = rows(a, "SHOW WARNINGS").await;
    assert!(
        warnings[0].contains("handle: 2, the value of virtual column 'g'"),
        "{warnings:?}"
    );
    let checked = rows(a, "CHECK TABLE t").await;
    assert!(
        checked[0].contains("|warning|") && checked[1].ends_with("|OK"),
        "{checked:?}"
    );
    ok(a, "ALTER TABLE t ADD h INT AS (a - 8)").await;
    assert_eq!(fails(a, "ADMIN CHECK TABLE t").await, 8223);
    node.stop().await;
}
