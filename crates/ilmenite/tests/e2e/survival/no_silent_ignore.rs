//! Tests that accepted syntax is never silently ignored: it takes effect, fails, or produces a warning.

use mysql_async::prelude::Queryable;

use crate::support::{Server, connect_as, number, refused, run};

/// Guards against FOR SHARE taking no lock, and against NOWAIT and SKIP LOCKED acting as plain reads in
/// autocommit mode.
#[tokio::test(flavor = "multi_thread")]
async fn locking_reads_take_row_locks() {
    let server = Server::start().await;
    let (mut holder, mut other) = (server.connect().await, server.connect().await);
    run(&mut holder, "CREATE TABLE parent (id INT PRIMARY KEY)").await;
    run(&mut holder, "INSERT INTO parent VALUES (1), (2)").await;
    run(&mut other, "SET innodb_lock_wait_timeout = 1").await;
    for clause in ["FOR SHARE", "LOCK IN SHARE MODE", "FOR UPDATE"] {
        run(&mut holder, "BEGIN").await;
        run(
            &mut holder,
            &format!("SELECT * FROM parent WHERE id = 1 {clause}"),
        )
        .await;
        assert_eq!(
            refused(&mut other, "DELETE FROM parent WHERE id = 1").await,
            1205,
            "{clause}"
        );
        // NOWAIT and SKIP LOCKED also work in autocommit mode.
        assert_eq!(
            refused(&mut other, "SELECT * FROM parent FOR UPDATE NOWAIT").await,
            3572
        );
        let free: Vec<i64> = other
            .query("SELECT id FROM parent FOR UPDATE SKIP LOCKED")
            .await
            .expect("what is not locked");
        assert_eq!(free, [2]);
        run(&mut holder, "ROLLBACK").await;
    }
    run(&mut other, "DELETE FROM parent WHERE id = 1").await;
}

/// Guards against variables and SQL modes that are accepted but have no effect, UNLOCK TABLES committing when
/// no table is locked, and DDL running in a read-only session.
#[tokio::test(flavor = "multi_thread")]
async fn read_only_modes_sql_modes_and_unlock_tables_take_effect() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE TABLE t (a INT)").await;
    run(&mut root, "CREATE USER plain").await;
    run(&mut root, "GRANT ALL ON test.* TO plain").await;
    let mut plain = connect_as(&server, "plain").await;
    run(&mut root, "SET GLOBAL read_only = ON").await;
    for text in [
        "INSERT INTO test.t VALUES (1)",
        "CREATE TABLE test.u (a INT)",
        "DELETE FROM test.t",
    ] {
        assert_eq!(refused(&mut plain, text).await, 1290, "{text}");
    }
    run(&mut plain, "SELECT * FROM test.t").await;
    run(&mut root, "INSERT INTO t VALUES (1)").await;
    run(&mut root, "SET GLOBAL super_read_only = ON").await;
    assert_eq!(refused(&mut root, "INSERT INTO t VALUES (1)").await, 1290);
    run(&mut root, "SET GLOBAL super_read_only = OFF").await;
    run(&mut root, "SET GLOBAL read_only = OFF").await;

    assert_eq!(refused(&mut root, "FLUSH TABLES t FOR EXPORT").await, 1235);
    assert_eq!(refused(&mut root, "LOCK INSTANCE FOR BACKUP").await, 1235);
    assert_eq!(
        refused(&mut root, "SET sql_mode = 'PAD_CHAR_TO_FULL_LENGTH'").await,
        1235
    );
    run(&mut root, "SET sql_mode = 'REAL_AS_FLOAT'").await;
    run(&mut root, "CREATE TABLE r (a REAL)").await;
    let shown: (String, String) = root
        .query_first("SHOW CREATE TABLE r")
        .await
        .expect("shown")
        .expect("a row");
    assert!(shown.1.contains("`a` float"), "{}", shown.1);

    // UNLOCK TABLES without LOCK TABLES leaves the transaction open.
    run(&mut root, "BEGIN").await;
    run(&mut root, "INSERT INTO t VALUES (2)").await;
    run(&mut root, "UNLOCK TABLES").await;
    run(&mut root, "ROLLBACK").await;
    let count = number(&mut root, "SELECT COUNT(*) FROM t").await;
    assert_eq!(count, 1);
    // After LOCK TABLES, UNLOCK TABLES commits the transaction.
    run(&mut root, "SET autocommit = OFF").await;
    run(&mut root, "LOCK TABLES t WRITE").await;
    run(&mut root, "INSERT INTO t VALUES (2)").await;
    run(&mut root, "UNLOCK TABLES").await;
    run(&mut root, "ROLLBACK").await;
    run(&mut root, "SET autocommit = ON").await;
    assert_eq!(number(&mut root, "SELECT COUNT(*) FROM t").await, count + 1);

    run(&mut root, "SET SESSION TRANSACTION READ ONLY").await;
    assert_eq!(refused(&mut root, "CREATE TABLE u (a INT)").await, 1792);
    run(&mut root, "SET SESSION TRANSACTION READ WRITE").await;
    run(&mut root, "START TRANSACTION READ ONLY").await;
    assert_eq!(refused(&mut root, "DROP TABLE t").await, 1792);
}

#[tokio::test(flavor = "multi_thread")]
async fn insert_id_and_prepared_statements_keep_their_scope() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for sql in [
        "CREATE DATABASE other",
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, price DECIMAL(20,2))",
        "CREATE TABLE other.t LIKE t",
        "SET insert_id = 500",
        "INSERT INTO t (id) VALUES (NULL), (200), (NULL)",
        "INSERT INTO other.t (id) VALUES (NULL)",
    ] {
        run(&mut conn, sql).await;
    }
    assert_eq!(number(&mut conn, "SELECT SUM(id) FROM t").await, 500 + 200 + 501);
    assert_eq!(number(&mut conn, "SELECT id FROM other.t").await, 1);
    // A prepared statement keeps the default database in which it was prepared, and treats a decimal sent as
    // a string as a DECIMAL.
    let update = "UPDATE t SET price = 123456789012345678.91 + ? WHERE GREATEST(?, 10) = 10";
    let update = conn.prep(update).await.expect("prepared");
    run(
        &mut conn,
        "PREPARE counts FROM 'SELECT COUNT(*) FROM t WHERE price = 123456789012345679.01'",
    )
    .await;
    run(&mut conn, "USE other").await;
    conn.exec_drop(&update, ("0.10", "7.5")).await.expect("executed");
    assert_eq!(number(&mut conn, "EXECUTE counts").await, 3);
    assert_eq!(
        number(&mut conn, "SELECT COUNT(*) FROM t WHERE price IS NULL").await,
        1
    );
    // ANALYZE TABLE commits the open transaction.
    for sql in ["BEGIN", "DELETE FROM t", "ANALYZE TABLE t", "ROLLBACK"] {
        run(&mut conn, sql).await;
    }
    assert_eq!(number(&mut conn, "SELECT COUNT(*) FROM t").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn parameter_takes_the_temporal_type_it_is_compared_with() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE times (d DATE, dt DATETIME, t TIME)").await;
    run(
        &mut conn,
        "INSERT INTO times VALUES ('1999-12-31', '2020-01-01', '17:00:00')",
    )
    .await;
    for (condition, given) in [
        ("CASE dt WHEN ? THEN 1 END", "20200101"),
        ("CASE ? WHEN dt THEN 1 END", "20200101"),
        ("CASE ? WHEN dt THEN 1 END", "'2020-1-1'"),
        ("CASE ? WHEN t THEN 1 END", "'17:00'"),
        ("? IN (dt, d)", "19991231000000"),
    ] {
        let prepare = format!("PREPARE meets FROM 'SELECT COUNT(*) FROM times WHERE {condition}'");
        run(&mut conn, &prepare).await;
        run(&mut conn, &format!("SET @given = {given}")).await;
        let found = number(&mut conn, "EXECUTE meets USING @given").await;
        assert_eq!(found, 1, "{condition} with {given}");
    }
}
