//! Tests the statement summary: aggregation by digest, plan changes, the slow log and access control.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::{Server, error, rows, run, value};

async fn with_table() -> (Server, Conn) {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE t (a INT PRIMARY KEY, b INT, c INT)").await;
    run(
        &mut conn,
        "INSERT INTO t VALUES (1, 1, 1), (2, 2, NULL), (3, -3, 3)",
    )
    .await;
    (server, conn)
}

async fn summary(conn: &mut Conn, columns: &str, like: &str) -> Vec<Vec<String>> {
    let sql = format!(
        "SELECT {columns} FROM information_schema.statements_summary WHERE DIGEST_TEXT LIKE '{like}' ORDER BY 1"
    );
    rows(conn, &sql).await
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_that_differ_in_values_are_counted_as_one() {
    let (_server, mut conn) = with_table().await;
    for sql in [
        "SELECT b FROM t WHERE a = 1",
        "select /* why */ `b`\nfrom t where A=-7",
        "PREPARE p FROM 'SELECT b FROM t WHERE a = ?'",
        "SET @a = 2",
        "EXECUTE p USING @a",
        "SELECT b - 1 FROM t WHERE c IN (1)",
        "SELECT b -2 FROM t WHERE c IN (1, -2, '3', NULL)",
        "SELECT b - 1 FROM t WHERE c IN (1, a)",
    ] {
        run(&mut conn, sql).await;
    }
    for a in 0..3 {
        conn.exec_drop("SELECT b FROM t WHERE a = ?", (a,))
            .await
            .expect("the statement succeeds");
    }
    assert_eq!(
        summary(&mut conn, "DIGEST_TEXT, EXEC_COUNT, PLAN", "select b %").await,
        [
            ["select b - ? from t where c in ( ... )", "2", "TableFullScan t"],
            ["select b - ? from t where c in ( ? , a )", "1", "TableFullScan t"],
            ["select b from t where a = ?", "6", "Point_Get t"],
        ]
    );
    conn.exec_drop("INSERT INTO t VALUES (?, 0, 0), (?, 0, 0), (?, 0, 0)", (4, 5, 6))
        .await
        .expect("the statement succeeds");
    error(&mut conn, "INSERT INTO t VALUES (1, 1, 1)").await;
    let columns = "STMT_TYPE, TABLE_NAMES, EXEC_COUNT, SUM_ERRORS, AVG_AFFECTED_ROWS, \
                   0 < MIN_LATENCY AND MIN_LATENCY < AVG_LATENCY AND AVG_LATENCY < MAX_LATENCY AND MAX_LATENCY < SUM_LATENCY";
    assert_eq!(
        summary(&mut conn, columns, "insert %").await,
        [["Insert", "test.t", "3", "1", "2", "1"]]
    );

    // Statements that differ only after the point where the stored text is truncated still have separate
    // digests.
    for column in ["b", "c"] {
        run(&mut conn, &format!("SELECT {}{column} FROM t", "a, ".repeat(900))).await;
    }
    let lengths = "LENGTH(DIGEST_TEXT), LENGTH(QUERY_SAMPLE_TEXT)";
    assert_eq!(
        summary(&mut conn, lengths, "select a , a%").await,
        [["2048"; 2]; 2]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn planning_is_counted_for_the_statement_that_is_planned() {
    let (_server, mut conn) = with_table().await;
    run(&mut conn, "SELECT SLEEP(0.2) FROM t WHERE b = 1").await;
    run(&mut conn, "COMMIT").await;
    let share = "AVG_COMPILE_LATENCY BETWEEN 1 AND AVG_LATENCY - 2e8";
    assert_eq!(summary(&mut conn, share, "select sleep%").await, [["1"]]);
    assert_eq!(summary(&mut conn, "AVG_COMPILE_LATENCY", "commit").await, [["0"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_plan_shows_in_the_summary_and_the_slow_log() {
    let (server, mut conn) = with_table().await;
    run(&mut conn, "SET ilmenite_slow_statement_ms = 10").await;
    let slow = "SELECT SLEEP(0.02) FROM t WHERE b = ?";
    conn.exec_drop(slow, (1,)).await.expect("the statement succeeds");
    run(&mut conn, "ALTER TABLE t ADD UNIQUE INDEX i (b)").await;
    conn.exec_drop(slow, (1,)).await.expect("the statement succeeds");
    let plans = summary(
        &mut conn,
        "PLAN, DIGEST, PLAN_DIGEST, PREV_PLAN_DIGEST",
        "select sleep%",
    )
    .await;
    let [new, old] = &plans[..] else {
        panic!("{plans:?}")
    };
    assert_eq!([&old[0], &new[0]], ["TableFullScan t", "Point_Get t:i"]);
    assert_eq!([&new[1], &new[3]], [&old[1], &old[2]]);
    assert_ne!(new[2], old[2]);
    let logged = "SELECT Plan, Digest, Plan_digest, Prev_plan_digest FROM information_schema.slow_query \
                  WHERE Query LIKE 'SELECT SLEEP%' AND Query_time >= 0.02 ORDER BY 1";
    assert_eq!(rows(&mut conn, logged).await, plans);
    let line = format!(
        "[digest={}] [plan_digest={}] [prev_plan_digest={}]",
        new[1], new[2], new[3]
    );
    assert!(server.log().contains(&line), "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn summary_and_slow_log_hide_secrets_and_other_users_statements() {
    let (server, mut conn) = with_table().await;
    run(&mut conn, "SET ilmenite_slow_statement_ms = 1").await;
    run(&mut conn, "CREATE USER ann IDENTIFIED BY 'hunter2'").await;
    run(
        &mut conn,
        "PREPARE p FROM \"CREATE USER bob IDENTIFIED BY 'hunter2'\"",
    )
    .await;
    run(&mut conn, "EXECUTE p").await;
    run(&mut conn, "SELECT 's3://b?secret-access-key=hunter2'").await;
    conn.exec_drop("SELECT LENGTH(?)", ("hunter2",))
        .await
        .expect("the statement succeeds");
    run(&mut conn, "GRANT SELECT ON test.* TO ann").await;
    run(&mut conn, "SELECT SLEEP(0.01), 'of root'").await;
    let mut ann = server
        .connect_with(server.opts().user(Some("ann")).pass(Some("hunter2")))
        .await;
    run(&mut ann, "SET ilmenite_slow_statement_ms = 1").await;
    run(&mut ann, "SELECT SLEEP(0.01), 'of ann'").await;
    for table in [
        "statements_summary",
        "slow_query",
        "cluster_statements_summary",
        "cluster_slow_query",
    ] {
        let sql = format!("SELECT * FROM information_schema.{table}");
        for (who, expected) in [(&mut conn, [true, true, false]), (&mut ann, [true, false, false])] {
            let seen = rows(who, &sql).await.concat().join(" ");
            assert_eq!(
                ["of ann", "of root", "hunter2"].map(|text| seen.contains(text)),
                expected,
                "{seen}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_summary_is_bounded_and_loses_no_count() {
    let (_server, mut conn) = with_table().await;
    run(
        &mut conn,
        "ALTER TABLE t ADD INDEX used (b), ADD INDEX unused (c)",
    )
    .await;
    let sums = "SELECT COUNT(DIGEST), IFNULL(SUM(EXEC_COUNT), 0) FROM information_schema.statements_summary";
    let uses =
        "SELECT INDEX_NAME, IFNULL(QUERY_TOTAL, '?') FROM information_schema.tidb_index_usage ORDER BY 1";
    run(&mut conn, "SET GLOBAL tidb_enable_stmt_summary = OFF").await;
    assert_eq!(rows(&mut conn, sums).await, [["0", "0"]]);
    assert_eq!(rows(&mut conn, uses).await, [["unused", "?"], ["used", "?"]]);
    run(
        &mut conn,
        "SET GLOBAL tidb_enable_stmt_summary = ON, GLOBAL tidb_stmt_summary_max_stmt_count = 5",
    )
    .await;
    for _ in 0..2 {
        assert_eq!(
            value(&mut conn, "SELECT a FROM t FORCE INDEX (used) WHERE b = 1").await,
            "1"
        );
        for n in 0..20 {
            run(&mut conn, &format!("SELECT SLEEP(0.002) AS c{n}")).await;
        }
    }
    // The execution count includes the SET statement that enabled the statement summary.
    assert_eq!(rows(&mut conn, sums).await, [["5", "43"]]);
    assert_eq!(rows(&mut conn, uses).await, [["unused", "0"], ["used", "2"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn index_is_recommended_only_if_it_improves_the_plan() {
    let (server, mut conn) = with_table().await;
    let values: Vec<String> = (4..5000)
        .map(|a| format!("({a}, {}, {})", a % 31, a % 23))
        .collect();
    run(&mut conn, &format!("INSERT INTO t VALUES {}", values.join(","))).await;
    run(&mut conn, "ANALYZE TABLE t").await;
    let recommend = |sql: &str| format!("RECOMMEND INDEX RUN FOR '{sql}'");
    for (sql, expected) in [
        ("SELECT * FROM t WHERE c = 4 AND b = 5", "b,c"),
        ("SELECT * FROM t WHERE c = ?", "c"),
        ("DELETE FROM t WHERE b = 1", "b"),
        ("SELECT * FROM t x JOIN t y ON y.b = x.c WHERE x.a = 9", "b"),
        ("SELECT * FROM t WHERE a = 4 AND b = 5", ""),
        ("SELECT * FROM t WHERE b > 0", ""),
        ("SELECT * FROM t WHERE b + c = 7", ""),
    ] {
        let found = rows(&mut conn, &recommend(sql)).await;
        assert_eq!(
            found.first().map_or("", |row| &row[2]),
            expected,
            "{sql}: {found:?}"
        );
    }
    assert_eq!(value(&mut conn, "SELECT COUNT(*) FROM t").await, "4999");
    assert_eq!(rows(&mut conn, "SHOW INDEX FROM t").await.len(), 1);
    let query = recommend("SELECT * FROM test.t WHERE b = 5");
    let create = rows(&mut conn, &query).await.remove(0).remove(5);
    run(&mut conn, &create).await;
    assert!(rows(&mut conn, &query).await.is_empty());
    assert_eq!(error(&mut conn, &recommend("DROP TABLE t")).await.code, 1210);
    run(&mut conn, "CREATE USER ann").await;
    let mut ann = server
        .connect_with(server.opts().user(Some("ann")).db_name(None::<&str>))
        .await;
    assert_eq!(error(&mut ann, &query).await.code, 1142);
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_ddl_reports_plan_changes_and_redundant_indexes() {
    let (server, mut conn) = with_table().await;
    let more = "WITH RECURSIVE n (a) AS (SELECT 4 UNION ALL SELECT a + 1 FROM n WHERE a < 1000) SELECT a, a, a FROM n";
    run(&mut conn, &format!("INSERT INTO t {more}")).await;
    run(&mut conn, "CREATE INDEX i_b ON t (b)").await;
    run(&mut conn, "ANALYZE TABLE t").await;
    for sql in ["WHERE c = 7", "WHERE a = 7", "FORCE INDEX (i_b) WHERE b = 7"] {
        run(&mut conn, &format!("SELECT a FROM t {sql}")).await;
    }
    let mut said = async |change: &str, how: &str| {
        let planned = rows(&mut conn, &format!("EXPLAIN ALTER TABLE t {change}")).await;
        let planned = planned.into_iter().filter(|row| row[1] == how);
        planned
            .map(|row| format!("{}: {}", row[0], row[4]))
            .collect::<Vec<_>>()
            .join("\n")
    };
    let changed = said("ADD INDEX i_c (c)", "gets another plan").await;
    assert!(changed.starts_with("select a from t where c = ?: "), "{changed}");
    assert!(
        changed.ends_with("instead of 1000; executions so far: 1"),
        "{changed}"
    );
    assert_eq!(changed.lines().count(), 1, "{changed}");
    let failing = said("DROP INDEX i_b", "fails").await;
    assert!(failing.contains("Key 'i_b' doesn't exist"), "{failing}");
    assert_eq!(said("ADD INDEX i_c (c, b)", "is superfluous").await, "");
    assert_eq!(
        said("ADD INDEX i_wide (b, c)", "is superfluous").await,
        "index i_b: i_wide begins with the same columns"
    );

    // The session that ran EXPLAIN holds no metadata lock that would block the real DDL.
    let mut other = server.connect().await;
    run(&mut other, "SET lock_wait_timeout = 120").await;
    run(&mut other, "CREATE INDEX i_c ON t (c)").await;
}
