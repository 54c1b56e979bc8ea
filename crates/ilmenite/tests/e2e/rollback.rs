//! Tests the rollback and the undo of changed rows while an application writes.

use ilmenite_testkit::by_tier;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::migration_files::{assert_same, contents, control, fill, history, submit, submit_around};
use crate::support::{Server, job, number, rows, run, value};

const FAILURE: &str = "SELECT nothing";

async fn batch(conn: &mut Conn, statement: &str) -> i64 {
    run(conn, &format!("BATCH LIMIT 100 {statement}")).await;
    job::newest(conn).await.id
}

async fn conflicts(conn: &mut Conn) -> Vec<String> {
    let query = "SELECT CONCAT(TABLE_NAME, ' ', HANDLES) FROM information_schema.ddl_conflicts ORDER BY 1";
    rows(conn, query).await.concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn write_to_another_column_does_not_make_a_file_run_twice() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, price INT, views INT, at TIMESTAMP NULL ON UPDATE NOW()); \
         INSERT INTO t VALUES (1, 10, 0, NULL), (2, 10, 0, NULL), (3, 10, 0, NULL)",
    )
    .await;
    let (multiply, writes) = (
        "UPDATE t SET price = price * 100",
        "UPDATE t SET views = 1 WHERE id = 2; DELETE FROM t WHERE id = 3",
    );
    submit_around(conn, multiply, writes, FAILURE).await;
    let state = "SELECT price, views, at IS NULL FROM t";
    assert_eq!(rows(conn, state).await, [["10", "0", "1"], ["10", "1", "0"]]);
    assert!(history(conn).await.is_empty());

    let (id, outcome) = submit_around(
        conn,
        multiply,
        "UPDATE t SET price = price + 1 WHERE id = 2",
        FAILURE,
    )
    .await;
    assert!(outcome.contains("is incomplete"), "{outcome}");
    assert_eq!(submit(conn, "f.sql", multiply).await, id);
    assert_eq!(history(conn).await, ["f.sql incomplete"]);
    assert_eq!(rows(conn, "SELECT price FROM t").await, [["10"], ["1001"]]);
    assert_eq!(control(conn, "PURGE", id).await, "successful");
    assert!(history(conn).await.is_empty() && conflicts(conn).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn conflict_ends_with_its_column_and_survives_a_copy_of_its_table() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT); INSERT INTO t VALUES (1, 1), (2, 2)",
    )
    .await;
    let before = contents(conn).await;
    submit_around(
        conn,
        "ALTER TABLE t ADD b INT; UPDATE t SET b = a",
        "UPDATE t SET b = 9",
        FAILURE,
    )
    .await;
    assert_same(&contents(conn).await, &before, "an added column");
    assert!(history(conn).await.is_empty());

    // The application's value equals the one between the two updates.
    let text =
        "UPDATE t SET a = a + 1; ALTER TABLE t PARTITION BY HASH (id) PARTITIONS 2; UPDATE t SET a = a + 1";
    let (id, _) = submit_around(conn, text, "UPDATE t SET a = 3 WHERE id = 2", FAILURE).await;
    let listed =
        "SELECT HANDLES, OLD_VALUES, NEW_VALUES, PRESENT_VALUES FROM information_schema.ddl_conflicts";
    assert_eq!(rows(conn, listed).await, [["2", "a=2", "a=4", "a=3"]]);
    run(conn, "UPDATE t SET a = 4 WHERE id = 2").await;
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    assert_same(&contents(conn).await, &before, "a resolved conflict");
}

#[tokio::test(flavor = "multi_thread")]
async fn cycles_swapped_values_and_cascaded_keys_return() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE TABLE teams (id INT PRIMARY KEY, owner INT, code INT UNIQUE); \
         CREATE TABLE users (id INT PRIMARY KEY, team INT, friend INT, \
           FOREIGN KEY (team) REFERENCES teams (id) ON DELETE CASCADE ON UPDATE CASCADE, \
           FOREIGN KEY (friend) REFERENCES users (id) ON DELETE CASCADE); \
         ALTER TABLE teams ADD FOREIGN KEY (owner) REFERENCES users (id) ON DELETE SET NULL; \
         CREATE TABLE badges (code INT, FOREIGN KEY (code) REFERENCES teams (code) ON UPDATE CASCADE ON DELETE CASCADE); \
         INSERT INTO teams VALUES (1, NULL, 1), (2, NULL, 2); INSERT INTO users VALUES (1, 1, NULL), (2, 1, 1), (3, 2, NULL); \
         UPDATE teams SET owner = id * 2 - 1; UPDATE users SET friend = 2 WHERE id = 1; INSERT INTO badges VALUES (1), (2); \
         CREATE PROCEDURE swap() BEGIN START TRANSACTION; UPDATE teams SET code = code + 10; \
           UPDATE teams SET code = 13 - code; COMMIT; END",
    )
    .await;
    let before = contents(conn).await;
    for text in [
        "DELETE FROM teams WHERE id = 1",
        "CALL swap()",
        "UPDATE teams SET id = id + 1 ORDER BY id DESC",
    ] {
        let id = submit(conn, "f.sql", &format!("{text}; {FAILURE}")).await;
        let outcome = control(conn, "WAIT FOR", id).await;
        assert!(
            outcome.contains("nothing") && history(conn).await.is_empty(),
            "{outcome}"
        );
        assert_same(&contents(conn).await, &before, text);
    }
    // A key that the file has moved does not tell whose row the application has written.
    let shift = "UPDATE teams SET id = id + 1 ORDER BY id DESC";
    let (id, _) = submit_around(conn, shift, "UPDATE teams SET owner = 2 WHERE id = 2", FAILURE).await;
    assert_eq!(
        rows(conn, "SELECT * FROM teams").await,
        [["2", "2", "1"], ["3", "3", "2"]]
    );
    run(conn, "UPDATE teams SET owner = 1 WHERE id = 2").await;
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    assert_same(&contents(conn).await, &before, shift);
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_keeps_writes_to_added_and_converted_columns() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, "CREATE TABLE t (id INT PRIMARY KEY, total INT, cents INT); INSERT INTO t VALUES (1, 1, 5), (2, 2, NULL)").await;
    let id = batch(conn, "UPDATE t SET cents = total * 100").await;
    run(
        conn,
        "ALTER TABLE t MODIFY cents VARCHAR(20); UPDATE t SET cents = 999 WHERE id = 2",
    )
    .await;
    assert!(control(conn, "UNDO", id).await.contains("is incomplete"));
    assert_eq!(rows(conn, "SELECT cents FROM t").await, [["5"], ["999"]]);
    control(conn, "PURGE", id).await;

    let id = batch(conn, "INSERT INTO t SELECT id + 2, total, cents FROM t").await;
    run(
        conn,
        "ALTER TABLE t ADD note INT DEFAULT 7; UPDATE t SET note = 8 WHERE id = 4",
    )
    .await;
    assert!(control(conn, "UNDO", id).await.contains("is incomplete"));
    assert_eq!(value(conn, "SELECT GROUP_CONCAT(id) FROM t").await, "1,2,4");
    assert_eq!(conflicts(conn).await, ["t 4"]);

    // Either change could come back with the backfill's values.
    let id = batch(conn, "UPDATE t SET total = 0").await;
    run(conn, "ALTER TABLE t DROP total").await;
    let dropping = job::newest(conn).await.id;
    assert!(
        control(conn, "UNDO", id)
            .await
            .contains("has dropped column total")
    );
    assert_eq!(control(conn, "UNDO", dropping).await, "successful");
    run(conn, "DROP TABLE t").await;
    assert!(control(conn, "UNDO", id).await.contains("doesn't exist"));
    run(conn, "FLASHBACK TABLE t").await;
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    assert_eq!(value(conn, "SELECT SUM(total) FROM t").await, "5");
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_of_a_file_does_not_promise_the_values_that_the_file_wrote() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)",
    )
    .await;
    let id = submit(conn, "V1__add.sql", "ALTER TABLE t ADD n INT; UPDATE t SET n = 5").await;
    assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    let warnings = rows(conn, "SHOW WARNINGS").await.concat().concat();
    assert!(
        warnings.contains("restores it without the file's changes to rows"),
        "{warnings}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn shifted_unique_column_returns_in_linear_time() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    let mut times = Vec::new();
    for count in [by_tier(400, 10_000), by_tier(4000, 100_000)] {
        run(
            conn,
            "DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY, position INT UNIQUE)",
        )
        .await;
        run(conn, &fill("t", count, &format!("id * 7919 % {count}"))).await;
        let (before, began) = (contents(conn).await, server.cpu_time());
        let id = submit(
            conn,
            "f.sql",
            &format!("UPDATE t SET position = position + 1 ORDER BY position DESC; {FAILURE}"),
        )
        .await;
        control(conn, "WAIT FOR", id).await;
        times.push(server.cpu_time() - began);
        assert_same(&contents(conn).await, &before, "the rollback");
    }
    assert!(times[1] < times[0] * 15, "{times:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_statement_runs_in_a_file_and_is_rolled_back() {
    let server = Server::with_args(&["--memory-limit", "512MiB"]).await;
    let conn = &mut server.connect().await;
    run(
        conn,
        &format!(
            "CREATE TABLE t (id INT PRIMARY KEY, a INT, b LONGBLOB); {}",
            fill("t", 200, "0, REPEAT('x', 300000)")
        ),
    )
    .await;
    for text in [
        "UPDATE t SET a = a + 1 ORDER BY id",
        "BATCH LIMIT 1000 UPDATE t SET a = a + 1",
    ] {
        let id = submit(conn, "f.sql", text).await;
        assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
        assert_eq!(number(conn, "SELECT SUM(a) FROM t").await, 200);
        assert_eq!(control(conn, "UNDO", id).await, "successful");
        assert_eq!(
            number(conn, "SELECT COUNT(*) FROM t WHERE a = 0 AND LENGTH(b) = 300000").await,
            200
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_is_not_throttled() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        &format!(
            "CREATE TABLE t (id INT PRIMARY KEY, a INT); {}",
            fill("t", 900, "0")
        ),
    )
    .await;
    // At this speed, the rollback would take hours. ORDER BY keeps the statements from becoming throttled backfills.
    run(conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 1").await;
    let updates = "UPDATE t SET a = a + 1 ORDER BY id; ".repeat(3);
    let id = submit(conn, "f.sql", &format!("{updates}{FAILURE}")).await;
    job::wait_for(conn, id, 120, "the rollback", |job| job.is_over()).await;
    assert_eq!(number(conn, "SELECT SUM(a) FROM t").await, 0);
}

const THREE_ROWS: &str = "DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT); \
                          INSERT INTO t VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3)";

#[tokio::test(flavor = "multi_thread")]
async fn reused_key_does_not_get_the_values_of_a_moved_row() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    let swap = "UPDATE t SET id = 9 WHERE id = 1; UPDATE t SET id = 1 WHERE id = 2; UPDATE t SET id = 2 WHERE id = 9";
    let many = format!(
        "{}; UPDATE t SET id = -id WHERE id > 3 OR id = 1; DELETE FROM t WHERE id < -3",
        fill("t", 500, "0, 0").replace("WHERE id <=", "WHERE id > 3 AND id <=")
    );
    for (writes, listed, values) in [
        (
            "UPDATE t SET id = 9 WHERE id = 1; INSERT INTO t VALUES (1, 0, 1); DELETE FROM t WHERE id = 2",
            &["t 1"][..],
            "0,3,0",
        ),
        (&format!("{swap}; UPDATE t SET b = 7"), &["t 1", "t 2"], "0,0,3"),
        // This transaction moves too many rows for their keys to be recorded.
        (
            &format!("{many}; INSERT INTO t VALUES (1, 0, 100)"),
            &["t 1"],
            "0,0,2,3",
        ),
    ] {
        run(conn, THREE_ROWS).await;
        let (id, outcome) = submit_around(conn, "UPDATE t SET a = 0", writes, FAILURE).await;
        assert_eq!(conflicts(conn).await, listed, "{writes}: {outcome}");
        assert_eq!(
            value(conn, "SELECT GROUP_CONCAT(a ORDER BY id) FROM t").await,
            values,
            "{writes}"
        );
        control(conn, "PURGE", id).await;
    }
    run(conn, THREE_ROWS).await;
    let before = contents(conn).await;
    let (_, outcome) = submit_around(conn, &format!("UPDATE t SET a = 0; {swap}"), "DO 0", FAILURE).await;
    assert_same(&contents(conn).await, &before, &outcome);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_row_does_not_return_with_an_invented_value() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    for change in [
        "ADD cents BIGINT NOT NULL DEFAULT (b * 100)",
        "ADD number INT NOT NULL AUTO_INCREMENT UNIQUE",
        "MODIFY at TIMESTAMP NULL",
    ] {
        run(
            conn,
            &format!("{THREE_ROWS}; ALTER TABLE t ADD at DATETIME DEFAULT '2020-01-01 12:00:00'"),
        )
        .await;
        let before = contents(conn).await;
        let id = batch(conn, "DELETE FROM t WHERE id = 2").await;
        run(conn, &format!("SET time_zone = '+05:00'; ALTER TABLE t {change}")).await;
        let later = job::newest(conn).await.id;
        let outcome = control(conn, "UNDO", id).await;
        assert!(outcome.contains("undo that change first"), "{change}: {outcome}");
        for job in [later, id] {
            assert_eq!(control(conn, "UNDO", job).await, "successful", "{change}");
        }
        assert_same(&contents(conn).await, &before, change);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_keeps_the_writes_to_a_table_that_has_replaced_another() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    for (text, table) in [
        ("TRUNCATE t", "t"),
        ("DROP TABLE t; CREATE TABLE t (id INT, a INT, b INT)", "t"),
        (
            "CREATE TABLE x LIKE t; INSERT INTO x SELECT * FROM t; RENAME TABLE t TO old, x TO t",
            "x",
        ),
    ] {
        run(conn, THREE_ROWS).await;
        let before = contents(conn).await;
        let (id, outcome) = submit_around(conn, text, "INSERT INTO t VALUES (9, 9, 9)", FAILURE).await;
        assert_eq!(history(conn).await, ["f.sql incomplete"], "{outcome}");
        assert_eq!(rows(conn, &format!("SELECT id FROM {table}")).await, [["9"]]);
        run(conn, &format!("DELETE FROM {table}")).await;
        assert_eq!(control(conn, "UNDO", id).await, "successful", "{text}");
        assert_same(&contents(conn).await, &before, text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn orphan_returns_as_an_orphan_and_a_composite_key_is_named() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE TABLE p (id INT PRIMARY KEY); CREATE TABLE t (id INT, k INT, p INT, PRIMARY KEY (id, k), FOREIGN KEY (p) REFERENCES p (id)); \
         INSERT INTO p VALUES (1); SET foreign_key_checks = 0; INSERT INTO t VALUES (1, 1, 77), (2, 2, 1); SET foreign_key_checks = 1",
    )
    .await;
    submit_around(conn, "UPDATE t SET p = NULL", "DELETE FROM p", FAILURE).await;
    assert_eq!(
        rows(conn, "SELECT p FROM t ORDER BY id").await,
        [["77"], ["NULL"]]
    );
    assert_eq!(
        rows(conn, "SELECT OLD_VALUES FROM information_schema.ddl_conflicts").await,
        [["id=2, k=2, p=1"]]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn conflict_survives_a_conversion_that_rounds_its_values() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    for text in ["", "UPDATE t SET a = a + 5; "] {
        run(conn, THREE_ROWS).await;
        let text = format!("{text}ALTER TABLE t MODIFY a DECIMAL(6, 2); UPDATE t SET a = 11");
        let (id, _) = submit_around(conn, &text, "UPDATE t SET a = 11.25 WHERE id = 1", FAILURE).await;
        assert_eq!(conflicts(conn).await, ["t 1"], "{text}");
        assert_eq!(
            rows(conn, "SELECT a FROM t").await,
            [["11"], ["2"], ["3"]],
            "{text}"
        );
        run(conn, "UPDATE t SET a = 1 WHERE id = 1").await;
        assert_eq!(control(conn, "UNDO", id).await, "successful", "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_rows_never_exist_twice() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, THREE_ROWS).await;
    let before = contents(conn).await;
    let text = "UPDATE t SET a = 0; UPDATE t SET id = id + 10";
    let (id, _) = submit_around(conn, text, "UPDATE t SET b = 9 WHERE id = 11", FAILURE).await;
    assert_eq!(value(conn, "SELECT GROUP_CONCAT(id) FROM t").await, "11,12,13");
    run(conn, "UPDATE t SET b = 1 WHERE id = 11").await;
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    assert_same(&contents(conn).await, &before, text);
}

#[tokio::test(flavor = "multi_thread")]
async fn archived_partition_returns() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        &format!("{THREE_ROWS}; ALTER TABLE t PARTITION BY HASH (id) PARTITIONS 2"),
    )
    .await;
    let before = contents(conn).await;
    let text = "CREATE TABLE e LIKE t; ALTER TABLE e REMOVE PARTITIONING; UPDATE t SET a = a + 1; \
                ALTER TABLE t EXCHANGE PARTITION p1 WITH TABLE e; UPDATE e SET b = 7";
    let (_, outcome) = submit_around(conn, text, "DO 0", FAILURE).await;
    assert!(history(conn).await.is_empty(), "{outcome}");
    assert_same(&contents(conn).await, &before, &outcome);
}

#[tokio::test(flavor = "multi_thread")]
async fn old_values_never_go_to_renumbered_rows() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    for (table, first) in [
        ("id INT PRIMARY KEY", "ALTER TABLE t DROP PRIMARY KEY;"),
        ("id INT", ""),
    ] {
        run(
            conn,
            &format!(
                "DROP TABLE IF EXISTS t; CREATE TABLE t ({table}, v INT); \
                 INSERT INTO t VALUES (10, 1), (20, 2), (30, 3), (40, 4); DELETE FROM t WHERE id = 10"
            ),
        )
        .await;
        let text = format!(
            "{first} UPDATE t SET v = 0; ALTER TABLE t ADD n INT AUTO_INCREMENT PRIMARY KEY, ADD INDEX (n, v)"
        );
        let report: Option<String> = conn
            .exec_first("EXPLAIN FORMAT = JSON FOR SCRIPT ?", (&text,))
            .await
            .unwrap();
        assert!(report.unwrap().contains("irreversible"), "{text}");
        let (id, outcome) = submit_around(conn, &text, "DO 0", FAILURE).await;
        assert!(outcome.contains("renumbered"), "{outcome}");
        assert_eq!(number(conn, "SELECT SUM(v) FROM t").await, 0);
        control(conn, "PURGE", id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn key_that_changes_without_a_visible_move_is_a_conflict() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    for (text, writes, row) in [
        (
            "UPDATE t SET a = 7; ALTER TABLE t DROP PRIMARY KEY",
            "UPDATE t SET id = 11 WHERE id = 1",
            "t 1",
        ),
        (
            "DELETE FROM t WHERE id = 1; UPDATE t SET id = id - 1",
            "UPDATE t SET a = 9 WHERE id = 2",
            "t 2",
        ),
    ] {
        run(conn, &format!("{THREE_ROWS}; UPDATE t SET a = 0, b = 0")).await;
        let (id, outcome) = submit_around(conn, text, writes, FAILURE).await;
        assert!(
            conflicts(conn).await.contains(&row.to_owned()),
            "{text}: {outcome}"
        );
        control(conn, "PURGE", id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_and_dropped_view_returns() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, "CREATE VIEW w AS SELECT 1").await;
    let before = contents(conn).await;
    let (_, outcome) = submit_around(conn, "ALTER VIEW w AS SELECT 2; DROP VIEW w", "DO 0", FAILURE).await;
    assert_same(&contents(conn).await, &before, &outcome);
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_row_regains_the_value_of_a_dropped_column() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, THREE_ROWS).await;
    let before = contents(conn).await;
    let text = "ALTER TABLE t DROP b; REPLACE INTO t VALUES (1, 1), (2, 9)";
    let (_, outcome) = submit_around(conn, text, "DO 0", FAILURE).await;
    assert_same(&contents(conn).await, &before, &outcome);
}

#[tokio::test(flavor = "multi_thread")]
async fn row_that_the_file_has_inserted_again_stays_deleted() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, THREE_ROWS).await;
    let text = "DELETE FROM t WHERE id < 3; INSERT INTO t VALUES (1, 9, 9), (2, 9, 9), (4, 9, 9)";
    let (_, outcome) = submit_around(conn, text, "DELETE FROM t WHERE id IN (1, 4)", FAILURE).await;
    assert_eq!(rows(conn, "SELECT id, a FROM t").await, [["2", "2"], ["3", "3"]]);
    assert!(history(conn).await.is_empty(), "{outcome}");
}

#[tokio::test(flavor = "multi_thread")]
async fn row_that_takes_the_key_of_a_deleted_one_does_not_get_its_values() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, THREE_ROWS).await;
    let id = batch(conn, "UPDATE t SET a = 0").await;
    run(
        conn,
        "DELETE FROM t WHERE id = 1; UPDATE t SET id = 1 WHERE id = 2",
    )
    .await;
    assert_ne!(control(conn, "UNDO", id).await, "successful");
    assert_eq!(conflicts(conn).await, ["t 1", "t 2"]);
    assert_eq!(rows(conn, "SELECT a, b FROM t").await, [["0", "2"], ["3", "3"]]);
}
