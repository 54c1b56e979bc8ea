//! Tests the scope of transaction characteristics, and temporary tables in READ ONLY transactions. The
//! expected results are those of MySQL 8.4.

use crate::support::{Server, code, run, value};

/// Runs each script in a new session that has the temporary table `w`. A statement may end with `! CODE` for
/// its error, or with `=> VALUE` for its result.
async fn check(scripts: &[&str]) {
    let server = Server::start().await;
    let mut root = server.connect().await;
    for statement in [
        "CREATE TABLE t (id INT PRIMARY KEY, v INT)",
        "INSERT INTO t VALUES (1, 1)",
        "CREATE FUNCTION f() RETURNS INT DETERMINISTIC BEGIN INSERT INTO w VALUES (1); RETURN 1; END",
        "CREATE PROCEDURE p() SET @@transaction_read_only = 1",
    ] {
        run(&mut root, statement).await;
    }
    for script in scripts {
        let conn = &mut server.connect().await;
        run(conn, "CREATE TEMPORARY TABLE w (i INT)").await;
        for step in script.split(';').map(str::trim) {
            match (step.split_once(" ! "), step.split_once(" => ")) {
                (Some((sql, error)), _) => assert_eq!(code(conn, sql).await.0.to_string(), error, "{sql}"),
                (_, Some((sql, result))) => assert_eq!(value(conn, sql).await, result, "{script}"),
                _ => run(conn, step).await,
            }
        }
        run(conn, "ROLLBACK").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_transactions_write_only_temporary_tables() {
    check(&[
        "START TRANSACTION READ ONLY; INSERT INTO w VALUES (4); COMMIT; SELECT i FROM w => 4",
        "START TRANSACTION READ ONLY; REPLACE INTO w SELECT id FROM t; UPDATE w SET i = 2; SELECT f();
         SELECT * FROM w FOR UPDATE; SELECT * FROM w a, t FOR UPDATE OF a; DELETE w FROM t, w WHERE i = id;
         SELECT SUM(i) FROM w => 2; ROLLBACK; SELECT COUNT(*) FROM w => 0",
        "START TRANSACTION READ ONLY; SELECT * FROM w, t FOR UPDATE ! 1792; DELETE t FROM w, t ! 1792;
         UPDATE w, t SET v = 3 ! 1792; UPDATE (w JOIN t) SET v = 3 ! 1792;
         INSERT INTO t SELECT i, i FROM w ! 1792; INSERT INTO w SELECT id FROM t FOR UPDATE ! 1792;
         WITH c AS (SELECT i FROM w) UPDATE t SET v = (SELECT i FROM c) ! 1792;
         SELECT (SELECT id FROM t FOR UPDATE) ! 1792",
        "SET SESSION TRANSACTION READ ONLY; INSERT INTO w VALUES (1); SELECT * FROM t FOR UPDATE ! 1792",
        "SET GLOBAL super_read_only = ON; INSERT INTO w VALUES (1); DELETE t FROM w, t ! 1290;
         UPDATE (w JOIN t) SET v = 3 ! 1290; SET GLOBAL read_only = OFF",
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unqualified_characteristics_apply_to_the_next_transaction() {
    check(&[
        "SET @@transaction_read_only = 1; SELECT @@transaction_read_only => 0; BEGIN; DELETE FROM t ! 1792;
         COMMIT; DELETE FROM t",
        "CALL p(); DELETE FROM t ! 1792; DELETE FROM t ! 1792; SELECT * FROM t; DELETE FROM t",
        "SET transaction_read_only = 1; SET @@transaction_read_only = DEFAULT; DELETE FROM t;
         DELETE FROM t ! 1792",
        "SET @@transaction_read_only = 1; SET @@session.transaction_read_only = 0; DELETE FROM t",
        "SET @@transaction_read_only = 1; SET transaction_isolation = 'SERIALIZABLE'; DELETE FROM t ! 1792",
        "SET @@transaction_read_only = 1; CREATE TABLE u (i INT); DELETE FROM t",
        "SET SESSION sql_mode = '', @@transaction_isolation = 'READ-COMMITTED';
         SELECT @@transaction_isolation => REPEATABLE-READ",
        "BEGIN; SET @@transaction_isolation = DEFAULT ! 1568; SET @@transaction_isolation = 'x' ! 1231;
         SET transaction_read_only = 1; DELETE FROM t",
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unqualified_isolation_level_lasts_for_one_transaction() {
    let server = Server::start().await;
    let (reader, writer) = (&mut server.connect().await, &mut server.connect().await);
    run(writer, "CREATE TABLE t (v INT)").await;
    run(reader, "SET @@transaction_isolation = 'READ-COMMITTED'").await;
    for sees_commits in [true, false] {
        run(reader, "BEGIN").await;
        let before = value(reader, "SELECT COUNT(*) FROM t").await;
        run(writer, "INSERT INTO t VALUES (1)").await;
        assert_eq!(
            value(reader, "SELECT COUNT(*) FROM t").await != before,
            sees_commits
        );
    }
}
