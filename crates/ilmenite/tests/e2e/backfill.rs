//! Tests BATCH: its results, refusals, job control and undo.

use mysql_async::Conn;

use crate::support::cluster::Cluster;
use crate::support::migration_files::{assert_same, contents, control, fill, submit};
use crate::support::{Server, code, connect_as, job, number, rows, run};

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
        "UPDATE IGNORE t SET u = IF(id % 17 = 1, u - 1, u + 1000)",
        "UPDATE t SET n = 1 WHERE id = 5000",
        "UPDATE t SET n = plus(n)",
        "DELETE FROM t WHERE n = 3",
        "DELETE FROM t WHERE id IN (SELECT v + 1 FROM heap)",
        "UPDATE words SET v = v + 1 WHERE n <> 1",
        "UPDATE heap SET v = v + 1 WHERE v < 2",
        "DELETE FROM heap",
        "UPDATE t SET n = n + 1 WHERE g = 6",
        "UPDATE t SET n = (SELECT m FROM (SELECT MAX(n) + 1 m FROM t) x)",
        "DELETE FROM t WHERE id NOT IN (SELECT t + 50 FROM child)",
        "UPDATE child JOIN t ON child.t = t.id SET n = n + child.t",
        "UPDATE t LEFT JOIN (SELECT v, COUNT(*) c FROM heap GROUP BY v) g ON g.v = t.n SET n = g.c",
        "UPDATE /*+ LEADING(x) INL_JOIN(t) */ (SELECT 5 a UNION SELECT 90) x JOIN t ON t.id = x.a SET n = a",
        "DELETE FROM t WHERE id IN (SELECT t FROM child WHERE id < 3)",
        "DELETE words FROM heap, words WHERE heap.id = words.id AND heap.v = 1",
        "INSERT INTO log SELECT CONCAT(n, '-', COUNT(*)) FROM t GROUP BY n, id % 9",
        "INSERT INTO t (id, n) SELECT id + 450, n FROM t s ON DUPLICATE KEY UPDATE n = t.n + 100",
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
async fn batches_on_a_cluster_do_not_conflict_with_each_other() {
    let cluster = Cluster::start(1, &[], &[]).await;
    let (node, conflicts) = (
        &cluster.nodes[0],
        "ilmenite_tikv_conflicts_total{kind=\"write_conflict\"}",
    );
    let conn = &mut node.connect().await;
    run(conn, "CREATE TABLE t (id INT PRIMARY KEY, n INT)").await;
    run(conn, &fill("t", 2000, "0")).await;
    run(conn, "ANALYZE TABLE t").await;
    let before = node.metric(conflicts).await;
    run(conn, "BATCH LIMIT 20 UPDATE t SET n = 1").await;
    let id = last_job(conn).await;
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    // There are at least 200 commits. The node's background tasks can cause a few conflicts.
    let count = node.metric(conflicts).await - before;
    assert!(count < 10.0, "{count} conflicts");
}

#[tokio::test(flavor = "multi_thread")]
async fn limit_counts_the_rows_that_a_batch_reads_on_the_embedded_store() {
    limit_counts_the_rows_that_a_batch_reads(&mut Server::start().await.connect().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limit_counts_the_rows_that_a_batch_reads_on_a_cluster() {
    let cluster = Cluster::start(1, &[], &[]).await;
    limit_counts_the_rows_that_a_batch_reads(&mut cluster.nodes[0].connect().await).await;
}

async fn limit_counts_the_rows_that_a_batch_reads(conn: &mut Conn) {
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, n INT) PARTITION BY HASH (id) PARTITIONS 2",
    )
    .await;
    run(conn, &fill("t", 400, "0")).await;
    let points = Vec::from_iter((1..=100).map(|id| (3 * id).to_string())).join(", ");
    for (condition, read) in [
        ("id % 100 = 0".to_owned(), 400),
        ("id <= 50 OR id > 350".to_owned(), 100),
        (format!("id IN ({points})"), 100),
    ] {
        // A slow machine makes the batches smaller, so only a limit of 1 gives a tight upper bound.
        for (limit, workers, branches) in [(10, 1, 0), (1, 1, 0), (1, 4, 64)] {
            run(
                conn,
                &format!("UPDATE t SET n = 0; SET tidb_ddl_reorg_worker_cnt = {workers}"),
            )
            .await;
            let batch = format!("BATCH LIMIT {limit} UPDATE t SET n = n + 1 WHERE {condition}");
            let batches: u64 = rows(conn, &batch).await[0][0].parse().unwrap();
            // Each partition and each branch can end with an empty batch.
            assert!(
                (read / limit..=read + 2 + branches).contains(&batches),
                "{batch}: {batches}"
            );
            let wrong = format!("SELECT COUNT(*) FROM t WHERE n <> ({condition})");
            assert_eq!(number(conn, &wrong).await, 0, "{batch}");
        }
    }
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
        (
            "UPDATE t JOIN child ON child.t = t.id SET n = 1, t = 1",
            "several tables",
        ),
        (
            "DELETE FROM t WHERE RAND() < 0.5 AND id IN (SELECT t FROM child)",
            "twice",
        ),
        ("UPDATE child SET t = 1", "a trigger moves"),
        ("DELETE FROM tree WHERE up IS NULL", "SET NULL"),
        ("INSERT INTO log VALUES (1)", "a list of values"),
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
async fn conflict_shows_no_generated_column() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE, g INT AS (u * 100) STORED)",
    )
    .await;
    run(
        conn,
        "INSERT INTO t (id, u) VALUES (1, 5); BATCH LIMIT 100 DELETE FROM t",
    )
    .await;
    let id = last_job(conn).await;
    run(conn, "INSERT INTO t (id, u) VALUES (2, 5)").await;
    assert!(control(conn, "UNDO", id).await.contains("is incomplete"));
    let listed = "SELECT OLD_VALUES FROM information_schema.ddl_conflicts";
    assert_eq!(rows(conn, listed).await, [["id=1, u=5"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_keeps_newer_writes_and_lists_the_conflicts() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    setup(conn).await;
    run(conn, "BATCH LIMIT 100 UPDATE t SET n = -1, u = -u").await;
    let id = last_job(conn).await;
    run(conn, "UPDATE t SET n = 77 WHERE id = 200; DELETE FROM t WHERE id = 300; INSERT INTO t (id, u) VALUES (900, 400)").await;
    assert!(control(conn, "UNDO", id).await.contains("is incomplete"));
    let changed = "SELECT id, n, u FROM t WHERE id <= 500 AND (n <> id % 7 OR u <> id) ORDER BY id";
    assert_eq!(
        rows(conn, changed).await,
        [["200", "77", "200"], ["400", "-1", "-400"]]
    );
    let listed = "SELECT HANDLES, OLD_VALUES, NEW_VALUES, PRESENT_VALUES FROM information_schema.ddl_conflicts ORDER BY 1";
    let conflicts = rows(conn, listed).await;
    assert_eq!(conflicts[0], ["200", "n=4", "n=-1", "n=77"]);
    assert_eq!((conflicts.len(), &*conflicts[1][0]), (2, "400"));
    run(
        conn,
        "UPDATE t SET n = 4 WHERE id = 200; DELETE FROM t WHERE id = 900",
    )
    .await;
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    assert!(rows(conn, changed).await.is_empty() && rows(conn, listed).await.is_empty());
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

/// Starts a backfill that waits at the row `id` of `table`, which `other` has locked, and returns its job.
async fn blocked_backfill(
    conn: &mut Conn,
    other: &mut Conn,
    (table, id): (&str, u32),
    statement: &str,
) -> i64 {
    run(
        other,
        &format!("BEGIN; SELECT * FROM {table} WHERE id = {id} FOR UPDATE"),
    )
    .await;
    run(conn, "SET ilmenite_ddl_async = ON").await;
    let job = number(conn, &format!("BATCH LIMIT 20 {statement}")).await;
    run(conn, "SET ilmenite_ddl_async = OFF").await;
    wait_for_blocker(conn, job).await;
    job
}

pub(crate) async fn wait_for_blocker(conn: &mut Conn, job: i64) {
    let blockers = format!("SELECT COUNT(*) FROM information_schema.ddl_blockers WHERE JOB_ID = {job}");
    let waiting = async {
        while number(conn, &blockers).await == 0 {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    crate::support::within(120, "the blocker", waiting).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocked_batch_can_be_forced() {
    let server = Server::start().await;
    let (conn, other) = (&mut server.connect().await, &mut server.connect().await);
    setup(conn).await;
    let id = blocked_backfill(conn, other, ("t", 250), "UPDATE t SET n = -1").await;
    assert_eq!(control(conn, "FORCE", id).await, "successful");
    assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
    assert_eq!(number(conn, "SELECT SUM(n) FROM t").await, -500);
}

#[tokio::test(flavor = "multi_thread")]
async fn subqueries_and_joins_see_the_data_from_before_the_statement() {
    let server = Server::start().await;
    let (conn, other) = (&mut server.connect().await, &mut server.connect().await);
    setup(conn).await;
    for statement in [
        "UPDATE t SET n = (SELECT SUM(v) FROM heap) + u",
        "UPDATE t JOIN (SELECT SUM(v) s FROM heap) h SET n = s + u",
        "UPDATE t SET n = u + (SELECT SUM(v) FROM heap WHERE heap.id > -t.id)",
    ] {
        let sum = number(conn, "SELECT SUM(v) FROM heap").await;
        let id = blocked_backfill(conn, other, ("t", 250), statement).await;
        run(
            other,
            "UPDATE heap SET v = v + 1; UPDATE t SET u = u + 1000 WHERE id = 400; COMMIT",
        )
        .await;
        assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
        assert_eq!(
            rows(conn, "SELECT DISTINCT n - u FROM t").await,
            [[sum.to_string()]],
            "{statement}"
        );
    }
    // The row that arrives has a parent that the subquery does not see.
    let id = blocked_backfill(
        conn,
        other,
        ("t", 250),
        "DELETE FROM t WHERE id NOT IN (SELECT t FROM child)",
    )
    .await;
    run(other, "DELETE FROM t WHERE id = 400; INSERT INTO t (id) VALUES (0), (501); INSERT INTO child VALUES (999, 501); COMMIT").await;
    assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
    assert_eq!(number(conn, "SELECT COUNT(*) FROM t").await, 102);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_move_or_are_exchanged_fail_a_backfill() {
    let server = Server::start().await;
    let (conn, other) = (&mut server.connect().await, &mut server.connect().await);
    let partitions =
        "PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (150), PARTITION b VALUES LESS THAN (1000))";
    run(
        conn,
        &format!(
            "CREATE TABLE r (id INT PRIMARY KEY, v INT) {partitions}; {}",
            fill("r", 200, "1")
        ),
    )
    .await;
    run(conn, "CREATE TABLE s (id INT PRIMARY KEY, v INT); INSERT INTO s VALUES (160, 1); DELETE FROM r WHERE id = 170").await;
    let (multiply, values) = (
        "UPDATE r SET v = v * 100",
        "SELECT v, COUNT(*) FROM r GROUP BY v ORDER BY v",
    );
    for (change, expected) in [
        (
            "ALTER TABLE r ADD PARTITION (PARTITION c VALUES LESS THAN (2000))",
            "successful",
        ),
        ("ALTER TABLE r EXCHANGE PARTITION b WITH TABLE s", "repartitioned"),
    ] {
        let text = format!("BATCH LIMIT 20 {multiply}");
        run(other, "BEGIN; SELECT * FROM r WHERE id = 100 FOR UPDATE").await;
        let id = submit(conn, change, &text).await;
        wait_for_blocker(conn, id).await;
        control(conn, "PAUSE", id).await;
        job::wait_for(conn, id, 120, "the pause", |job| job.state == "paused").await;
        run(other, &format!("ROLLBACK; {change}")).await;
        control(conn, "RESUME", id).await;
        let outcome = control(conn, "WAIT FOR", id).await;
        assert!(outcome.contains(expected), "{outcome}");
        run(conn, "UPDATE r SET v = 1 WHERE v = 100").await;
        assert_eq!(rows(conn, values).await.len(), 1, "{change}");
    }
    let id = blocked_backfill(conn, other, ("r", 100), multiply).await;
    run(other, "UPDATE r SET id = 155 WHERE id = 5; COMMIT").await;
    let outcome = control(conn, "WAIT FOR", id).await;
    assert!(
        outcome.contains("moves rows") && outcome.contains("is incomplete"),
        "{outcome}"
    );
    assert_eq!(rows(conn, values).await, [["1", "149"], ["100", "1"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn selective_batch_follows_an_index_and_passes_safe_updates() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        &format!(
            "CREATE TABLE t (id INT PRIMARY KEY, k INT, v INT, KEY (k)); {}",
            fill("t", 5000, "id % 500, 0")
        ),
    )
    .await;
    run(conn, "ANALYZE TABLE t; SET sql_safe_updates = ON").await;
    assert_eq!(
        rows(conn, "BATCH LIMIT 100 DELETE FROM t WHERE k = 3").await,
        [["1", "all succeeded"]]
    );
    assert_eq!(number(conn, "SELECT COUNT(*) FROM t").await, 4990);
    assert_eq!(
        code(conn, "BATCH LIMIT 100 DELETE FROM t WHERE v = 0").await.0,
        1175
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn batched_insert_leaves_its_first_id_in_a_file() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        &format!(
            "CREATE TABLE s (id INT PRIMARY KEY AUTO_INCREMENT, k INT); {}",
            fill("s", 50, "0")
        ),
    )
    .await;
    let text = "CREATE TABLE u LIKE s; BATCH LIMIT 10 INSERT INTO u (k) SELECT id FROM s; \
                UPDATE s SET k = LAST_INSERT_ID()";
    let id = submit(conn, "f.sql", text).await;
    assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
    assert_eq!(rows(conn, "SELECT DISTINCT k FROM s").await, [["1"]]);
}

#[tokio::test]
async fn batch_runs_in_an_event_with_its_definer_and_sql_mode() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    for sql in [
        "CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(9))",
        &fill("t", 100, "'a'"),
        "CREATE USER worker; GRANT SELECT, UPDATE, EVENT, EXECUTE ON test.* TO worker",
        "SET sql_mode = 'PIPES_AS_CONCAT'",
        "CREATE DEFINER = worker EVENT e ON SCHEDULE AT NOW() DO BEGIN SET @suffix = 'é'; \
         BATCH LIMIT 30 UPDATE t SET v = v || @suffix || 'ü'; UPDATE t SET v = 'done' WHERE id = 1; END",
        "CREATE DEFINER = worker PROCEDURE deletes() BATCH LIMIT 30 DELETE FROM t",
        "CREATE PROCEDURE shadows(id INT) BATCH LIMIT 30 DELETE FROM t WHERE t.id = id",
        "SET sql_mode = DEFAULT",
    ] {
        run(conn, sql).await;
    }
    crate::support::within(300, "the event", async {
        while number(conn, "SELECT COUNT(*) FROM t WHERE v = 'done'").await == 0 {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    })
    .await;
    assert_eq!(code(conn, "CALL deletes()").await.0, 1142);
    assert!(
        crate::support::error(conn, "CALL shadows(2)")
            .await
            .message
            .contains("copy it to @id")
    );
    assert_eq!(
        number(conn, "SELECT COUNT(*) FROM t WHERE v = 'aéü' COLLATE utf8mb4_bin").await,
        99
    );
}
