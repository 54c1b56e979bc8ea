//! Tests BATCH: its results, refusals, job control and undo.

use mysql_async::Conn;

use crate::support::cluster::Cluster;
use crate::support::migration_files::{assert_same, contents, control, fill};
use crate::support::{Server, code, connect_as, job, number, rows, run, value};

async fn setup(conn: &mut Conn) {
    for sql in [
        "CREATE TABLE t (id INT PRIMARY KEY, n INT, u INT UNIQUE, g INT AS (n * 2), KEY (g), \
         at TIMESTAMP(6) NULL ON UPDATE NOW(6))",
        &fill("t (id, n, u)", 500, "id % 7, id"),
        "CREATE TABLE child (id INT PRIMARY KEY, t INT, FOREIGN KEY (t) REFERENCES t (id) ON DELETE CASCADE)",
        &fill("child", 300, "id % 100 + 1"),
        "CREATE TABLE log (what VARCHAR(20))",
        "CREATE TRIGGER logs AFTER DELETE ON t FOR EACH ROW INSERT INTO log VALUES (OLD.id)",
        "CREATE TABLE words (id VARCHAR(9) COLLATE utf8mb4_general_ci, n INT, PRIMARY KEY (id, n), v INT) \
         PARTITION BY HASH (n) PARTITIONS 3",
        &fill("words", 200, "id % 5, 0"),
        "CREATE TABLE heap (id INT, v INT, KEY (v))",
        &fill("heap", 200, "id % 3"),
        "CREATE TRIGGER counts AFTER UPDATE ON heap FOR EACH ROW INSERT INTO log VALUES (NEW.id)",
        "CREATE FUNCTION plus(x INT) RETURNS INT DETERMINISTIC RETURN x + 1",
        "CREATE TABLE tree (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES tree (id) ON DELETE SET NULL)",
    ] {
        run(conn, sql).await;
    }
}

async fn last_job(conn: &mut Conn) -> i64 {
    number(conn, "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs").await
}

async fn batches_equal_one_statement_and_are_undone(conn: &mut Conn) {
    setup(conn).await;
    run(conn, "SET timestamp = 1800000000, @step = 3").await;
    let before = contents(conn).await;
    for statement in [
        "UPDATE t SET n = n + @step",
        "UPDATE t SET u = u - 1 WHERE id BETWEEN 1 AND 77",
        "UPDATE t SET n = (SELECT COUNT(*) FROM child WHERE child.t = t.id) WHERE id IN (3, 90, 400) OR u = 9",
        "UPDATE t SET n = 1 WHERE id = 5000",
        "UPDATE t SET n = plus(n)",
        "DELETE FROM t WHERE n = 3",
        "DELETE FROM t WHERE id IN (SELECT v + 1 FROM heap)",
        "UPDATE words SET v = v + 1 WHERE n <> 1",
        "UPDATE heap SET v = v + 1 WHERE v < 2",
        "DELETE FROM heap",
    ] {
        run(conn, &format!("BEGIN; {statement}")).await;
        let expected = tables(conn).await;
        run(conn, "ROLLBACK").await;
        let result = rows(conn, &format!("BATCH ON id LIMIT 17 {statement}")).await;
        assert_eq!(result[0][1], "all succeeded");
        assert_eq!(tables(conn).await, expected, "{statement}");
        let id = last_job(conn).await;
        assert_eq!(control(conn, "UNDO", id).await, "successful", "{statement}");
        assert_same(&contents(conn).await, &before, statement);
    }
    // The failure comes after several batches.
    assert_eq!(
        code(conn, "BATCH LIMIT 50 UPDATE t SET n = 0, u = LEAST(u, 400)")
            .await
            .0,
        1062
    );
    assert_eq!(job::newest(conn).await.state, "rollback done");
    assert_same(&contents(conn).await, &before, "a failed backfill");
}

async fn tables(conn: &mut Conn) -> Vec<Vec<Vec<String>>> {
    let mut all = Vec::new();
    for table in ["t", "child", "log", "words", "heap"] {
        all.push(rows(conn, &format!("SELECT * FROM {table} ORDER BY 1")).await);
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_equal_one_statement_and_are_undone_on_the_embedded_store() {
    batches_equal_one_statement_and_are_undone(&mut Server::start().await.connect().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_equal_one_statement_and_are_undone_on_a_cluster() {
    let cluster = Cluster::start(2, &[], &[]).await;
    batches_equal_one_statement_and_are_undone(&mut cluster.nodes[1].connect().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn statement_that_depends_on_its_batches_is_refused() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    setup(conn).await;
    run(
        conn,
        "CREATE TRIGGER moves BEFORE UPDATE ON child FOR EACH ROW SET NEW.id = NEW.id + 1000",
    )
    .await;
    run(conn, "CREATE USER reader; GRANT SELECT ON test.* TO reader").await;
    let before = contents(conn).await;
    for (statement, reason) in [
        ("UPDATE t SET id = id + 1000", "would move rows"),
        ("UPDATE words SET n = 1", "would move rows"),
        ("UPDATE t SET n = 1 LIMIT 5", "LIMIT"),
        ("DELETE FROM t ORDER BY n", "ORDER BY"),
        ("UPDATE t SET n = (@a := n)", "assigns a variable"),
        ("UPDATE t SET n = RAND(1)", "RAND"),
        ("UPDATE t JOIN child ON child.t = t.id SET n = 1", "joins"),
        (
            "UPDATE t SET n = (SELECT m FROM (SELECT MAX(n) m FROM t) x)",
            "earlier batches",
        ),
        ("UPDATE child SET t = 1", "a trigger moves"),
        ("DELETE FROM tree WHERE up IS NULL", "SET NULL"),
        ("INSERT INTO log VALUES (1)", "UPDATE or DELETE"),
    ] {
        let (_, message) = code(conn, &format!("BATCH LIMIT 10 {statement}")).await;
        assert!(message.contains(reason), "{statement}: {message}");
    }
    assert_eq!(code(conn, "BATCH ON nope LIMIT 10 DELETE FROM t").await.0, 1054);
    assert_eq!(code(conn, "BATCH LIMIT 0 DELETE FROM t").await.0, 1064);
    assert_eq!(
        code(
            &mut connect_as(&server, "reader").await,
            "BATCH LIMIT 9 DELETE FROM test.t"
        )
        .await
        .0,
        1142
    );
    run(conn, "BEGIN").await;
    assert!(
        code(conn, "BATCH LIMIT 10 DELETE FROM t")
            .await
            .1
            .contains("a transaction")
    );
    run(conn, "ROLLBACK").await;
    for preview in [
        "EXPLAIN BATCH LIMIT 10 DELETE FROM t",
        "BATCH LIMIT 10 DRY RUN DELETE FROM t",
    ] {
        assert_eq!(rows(conn, preview).await[0][..2], ["batch delete", "online"]);
    }
    assert_same(&contents(conn).await, &before, "refused statements");
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_leaves_newer_writes_alone_and_lists_them() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    setup(conn).await;
    run(conn, "BATCH LIMIT 100 UPDATE t SET n = -1, u = -u").await;
    let id = last_job(conn).await;
    run(conn, "UPDATE t SET n = 77 WHERE id = 200; DELETE FROM t WHERE id = 300; INSERT INTO t (id, u) VALUES (900, 400)").await;
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    assert!(value(conn, "SHOW COUNT(*) WARNINGS").await != "0");
    let changed = "SELECT id, n FROM t WHERE id <= 500 AND (n <> id % 7 OR u <> id) ORDER BY id";
    assert_eq!(rows(conn, changed).await, [["200", "77"], ["400", "-1"]]);
    let listed = "SELECT HANDLES FROM information_schema.ddl_conflicts ORDER BY 1";
    assert_eq!(rows(conn, listed).await, [["200"], ["300"], ["400"]]);
    assert!(control(conn, "UNDO", id).await.contains("already been undone"));

    run(
        conn,
        "UPDATE heap SET v = NULL; BATCH LIMIT 100 UPDATE heap SET v = 1",
    )
    .await;
    let id = last_job(conn).await;
    run(conn, "ALTER TABLE heap MODIFY v INT NOT NULL").await;
    assert!(control(conn, "UNDO", id).await.contains("undo that change first"));
    assert_eq!(control(conn, "PURGE", id).await, "successful");
    assert!(control(conn, "UNDO", id).await.contains("PURGE"));
}

#[tokio::test(flavor = "multi_thread")]
async fn backfill_waits_without_locks_and_can_be_paused_and_cancelled() {
    let server = Server::start().await;
    let (conn, other) = (&mut server.connect().await, &mut server.connect().await);
    setup(conn).await;
    let before = contents(conn).await;
    run(conn, "SET ilmenite_ddl_async = ON").await;
    for verb in ["CANCEL", "RESUME"] {
        run(other, "BEGIN; SELECT * FROM t WHERE id = 250 FOR UPDATE").await;
        let id = number(conn, "BATCH LIMIT 100 UPDATE t SET n = n + 10").await;
        job::wait_for(conn, id, 120, "the locked row", |job| job.row_count == 249).await;
        run(other, "SELECT * FROM t WHERE id IN (249, 251) FOR UPDATE NOWAIT").await;
        assert_eq!(control(conn, "PAUSE", id).await, "successful");
        job::wait_for(conn, id, 120, "the pause", |job| job.state == "paused").await;
        run(other, "ROLLBACK").await;
        assert_eq!(control(conn, verb, id).await, "successful");
        let outcome = control(conn, "WAIT FOR", id).await;
        match verb {
            "CANCEL" => assert_same(&contents(conn).await, &before, &outcome),
            _ => assert_eq!(
                number(conn, "SELECT COUNT(*) FROM t WHERE n = id % 7 + 10").await,
                500
            ),
        }
    }
}
