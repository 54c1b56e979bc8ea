//! Tests `events_statements_summary_by_digest` and the `sys` views.

use mysql_async::Conn;

use crate::support::{Server, code, rows, run, value, wait_until};

const DIGESTS: &str = "performance_schema.events_statements_summary_by_digest";

async fn server_with_table() -> (Server, Conn) {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(
        &mut conn,
        "CREATE TABLE u (id INT PRIMARY KEY, a INT, b INT, c INT, KEY (b), UNIQUE (c), KEY cb (c, b))",
    )
    .await;
    run(
        &mut conn,
        "INSERT INTO u VALUES (1, 1, 1, 1), (2, 2, 2, 2), (3, 3, 3, 3)",
    )
    .await;
    (server, conn)
}

async fn select(conn: &mut Conn, columns: &str, from: &str) -> Vec<String> {
    let found = rows(conn, &format!("SELECT {columns} FROM {from}")).await;
    found.iter().map(|row| row.join(" ")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn digests_and_views_report_the_work_of_statements() {
    let (_server, conn) = &mut server_with_table().await;
    for sql in [
        "select * from u where a in (1, 2) order by a",
        "select * from u where a in (3) order by a",
        "select count(*) from u join u v on u.a = v.a where u.id > 1 group by u.a",
        "select id from u force index (b) where b > 2",
    ] {
        run(conn, sql).await;
    }
    assert_eq!(
        code(conn, "INSERT INTO u VALUES (1, NULL, -1, 1), (4, 4, 4, 4)")
            .await
            .0,
        1062
    );
    let sorted = "SELECT * FROM `u` WHERE `a` IN (...) ORDER BY `a`";
    let columns = "SCHEMA_NAME, COUNT_STAR, SUM_ROWS_SENT, SUM_ROWS_EXAMINED, SUM_SELECT_SCAN, SUM_SORT_ROWS, \
        SUM_SORT_SCAN, SUM_TIMER_WAIT = MIN_TIMER_WAIT + MAX_TIMER_WAIT, QUANTILE_95 = MAX_TIMER_WAIT";
    let digest = format!("{DIGESTS} WHERE DIGEST_TEXT = BINARY '{sorted}'");
    assert_eq!(select(conn, columns, &digest).await, ["test 2 3 6 2 3 2 1 1"]);
    for (columns, view, expected) in [
        (
            "query, error_pct",
            "statements_with_errors_or_warnings",
            "INSERT INTO `u` VALUES (...) /* , ... */ 50.0000",
        ),
        (
            "query",
            "statements_with_temp_tables",
            "SELECT COUNT ( * ) FROM `u` JO ...  . `id` > ? GROUP BY `u` . `a`",
        ),
        (
            "rows_sorted, avg_rows_sorted",
            "statements_with_sorting WHERE exec_count = 2",
            "3 2",
        ),
        (
            "COUNT(*), MIN(no_index_used_pct)",
            "statements_with_full_table_scans",
            "2 100",
        ),
        (
            "object_name, rows_full_scanned",
            "schema_tables_with_full_table_scans",
            "u 9",
        ),
        (
            "*",
            "schema_redundant_indexes",
            "test u cb c,b 1 c c 0 0 ALTER TABLE `test`.`u` DROP INDEX `cb`",
        ),
        ("COUNT(*)", "statements_with_runtimes_in_95th_percentile", "1"),
        (
            "MIN(s.max_latency = FORMAT_PICO_TIME(x.max_latency))",
            "statement_analysis s JOIN sys.x$statement_analysis x USING (digest, db)",
            "1",
        ),
    ] {
        assert_eq!(
            select(conn, columns, &format!("sys.{view}")).await,
            [expected],
            "{view}"
        );
    }
    run(conn, &format!("TRUNCATE {DIGESTS}")).await;
    run(conn, "select * from u where a in (3) order by a").await;
    assert_eq!(select(conn, "COUNT_STAR", &digest).await, ["1"]);
    assert_eq!(
        select(conn, "*", "sys.schema_unused_indexes").await,
        ["test u cb"]
    );
    // A new index does not inherit the uses of a dropped one with the same name.
    for _ in 0..2 {
        run(conn, "DROP INDEX b ON u; CREATE INDEX b ON u (b)").await;
        assert_eq!(select(conn, "COUNT(*)", "sys.schema_unused_indexes").await, ["2"]);
        run(conn, "select id from u force index (b) where b > 2").await;
        assert_eq!(
            select(conn, "index_name", "sys.schema_unused_indexes").await,
            ["cb"]
        );
    }
    run(conn, "SET GLOBAL tidb_enable_stmt_summary = OFF").await;
    assert_eq!(code(conn, "TABLE sys.schema_unused_indexes").await.0, 1105);
}

#[tokio::test(flavor = "multi_thread")]
async fn indirect_uses_of_an_index_count_and_survive_schema_changes() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    for statement in [
        "CREATE TABLE t (a INT, b INT, c INT, d INT, e INT, KEY (a), KEY (b), KEY (c), KEY (d), KEY (e))",
        "CREATE TABLE copy AS SELECT a FROM t FORCE INDEX (a) WHERE a = 1",
        "CREATE TRIGGER fired AFTER INSERT ON copy FOR EACH ROW UPDATE t FORCE INDEX (b) SET a = 0 WHERE b = 1",
        "CREATE FUNCTION f() RETURNS INT RETURN (SELECT c FROM t FORCE INDEX (c) WHERE c = 1)",
        "INSERT INTO copy VALUES (f())",
        "SET @d = (SELECT d FROM t FORCE INDEX (d) WHERE d = 1)",
        "RENAME TABLE t TO r",
        "ALTER TABLE r RENAME INDEX a TO first",
        "ALTER TABLE r MODIFY b CHAR(20)",
        "TRUNCATE r",
    ] {
        run(conn, statement).await;
    }
    assert_eq!(select(conn, "*", "sys.schema_unused_indexes").await, ["test r e"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn digests_and_views_need_mysqls_privileges() {
    let (server, root) = &mut server_with_table().await;
    run(root, "CREATE USER ann; GRANT SELECT ON test.* TO ann").await;
    let ann = &mut server.connect_with(server.opts().user(Some("ann"))).await;
    assert!(rows(ann, "SHOW DATABASES LIKE 'sys'").await.is_empty());
    assert_eq!(code(ann, "TABLE sys.statement_analysis").await.0, 1142);
    run(root, "GRANT SELECT ON sys.* TO ann").await;
    assert_eq!(code(ann, &format!("TABLE {DIGESTS}")).await.0, 1142);
    assert_eq!(code(ann, "TABLE sys.statement_analysis").await.0, 1356);
    run(root, "GRANT SELECT ON performance_schema.* TO ann").await;
    run(root, "DO 1").await;
    run(ann, "DO 2").await;
    assert_eq!(
        select(ann, "exec_count", "sys.statement_analysis WHERE query = 'DO ?'").await,
        ["2"]
    );
    assert_eq!(code(ann, "TABLE sys.innodb_lock_waits").await.0, 1227);
    assert_eq!(code(ann, &format!("TRUNCATE {DIGESTS}")).await.0, 1142);
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_waits_name_the_blocker_and_count_as_lock_time() {
    let (server, mut conn) = server_with_table().await;
    let of_rows = ("sys.innodb_lock_waits", "locked_table, locked_index");
    let of_tables = (
        "sys.schema_table_lock_waits",
        "object_name, waiting_lock_type, blocking_lock_type",
    );
    for (held, waiting, (view, columns), expected) in [
        (
            "BEGIN; DELETE FROM u WHERE id = 1",
            "UPDATE u SET a = 7 WHERE id = 1",
            of_rows,
            "`test`.`u` PRIMARY",
        ),
        (
            "BEGIN; DELETE FROM u WHERE id = 1",
            "ALTER TABLE u ADD d INT",
            of_tables,
            "u EXCLUSIVE SHARED_WRITE",
        ),
        (
            "LOCK TABLES u READ",
            "UPDATE u SET a = 8",
            of_tables,
            "u SHARED_WRITE SHARED_READ_ONLY",
        ),
    ] {
        let mut blocker = server.connect().await;
        run(&mut blocker, held).await;
        let (waiter, running) = server.start_statement(waiting).await;
        let expected = [format!("{expected} {waiter} {waiting} {}", blocker.id())];
        let columns = format!("{columns}, waiting_pid, waiting_query, blocking_pid");
        wait_until(60, &expected[0], || async {
            select(&mut server.connect().await, &columns, view).await == expected
        })
        .await;
        let kill = value(
            &mut conn,
            &format!("SELECT sql_kill_blocking_connection FROM {view}"),
        )
        .await;
        run(&mut conn, &kill).await;
        running.await.expect("no panic").expect("the statement succeeds");
        assert!(select(&mut conn, "*", view).await.is_empty());
    }
    let waited = format!("{DIGESTS} WHERE SUM_LOCK_TIME BETWEEN 1 AND SUM_TIMER_WAIT");
    assert_eq!(
        select(&mut conn, "LEFT(DIGEST_TEXT, 6)", &waited).await,
        ["UPDATE", "UPDATE"]
    );
}
