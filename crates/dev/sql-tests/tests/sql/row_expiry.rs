//! Tests the TTL options of a table, and their preview. The tests of the binary cover the jobs that delete rows.

use ilmenite_auth::{Grants, PrivilegeSet};
use ilmenite_plan::Privilege;
use ilmenite_script::ExpiredRows;
use ilmenite_session::SessionContext;

use super::{fails, numbers, ok, rows};
use crate::testing::Node;

/// Returns the TTL options in the definition of the table `t`, without their comment marks.
async fn options(s: &mut SessionContext) -> String {
    let definition = rows(s, "SHOW CREATE TABLE t").await.remove(0);
    let options = definition.split("/*T![ttl] ").skip(1);
    options
        .map(|option| option.split("*/").next().unwrap())
        .collect::<String>()
        .trim()
        .to_owned()
}

async fn last_job(s: &mut SessionContext) -> String {
    rows(s, "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs")
        .await
        .remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn options_follow_their_column_and_are_undone() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id INT, a DATE, b TIMESTAMP) /*T![ttl] TTL=`a` + INTERVAL 3 MONTH */",
    )
    .await;
    ok(s, "INSERT INTO t VALUES (1, NOW(), NOW())").await;
    let mut history = Vec::new();
    for (clauses, expected) in [
        (
            "TTL_JOB_INTERVAL = '30s', TTL_ENABLE = 'off'",
            "`a` + INTERVAL 3 MONTH 'OFF' '30s'",
        ),
        (
            "TTL = a + INTERVAL '1:30' HOUR_MINUTE",
            "`a` + INTERVAL '1:30' HOUR_MINUTE 'OFF' '30s'",
        ),
        (
            "RENAME COLUMN a TO b, RENAME COLUMN b TO a",
            "`b` + INTERVAL '1:30' HOUR_MINUTE 'OFF' '30s'",
        ),
        (
            "CHANGE b c DATETIME(6)",
            "`c` + INTERVAL '1:30' HOUR_MINUTE 'OFF' '30s'",
        ),
        (
            "ADD PRIMARY KEY (id)",
            "`c` + INTERVAL '1:30' HOUR_MINUTE 'OFF' '30s'",
        ),
        (
            "TTL = d + INTERVAL 0 DAY, ADD d DATE, DROP c",
            "`d` + INTERVAL 0 DAY 'OFF' '30s'",
        ),
        ("DROP d, REMOVE TTL", ""),
        (
            "TTL_ENABLE = 'OFF', ADD e INT, TTL = a + INTERVAL 1 YEAR",
            "`a` + INTERVAL 1 YEAR 'OFF' '1h'",
        ),
    ] {
        let before = options(s).await;
        ok(s, &format!("ALTER TABLE t {clauses}")).await;
        history.push((last_job(s).await, before));
        let names = ["TTL_JOB_INTERVAL=", "TTL_ENABLE=", "TTL="];
        let values = names
            .into_iter()
            .fold(options(s).await, |text, name| text.replace(name, ""));
        assert_eq!(values, expected, "{clauses}");
    }
    let definition = ok(s, "SHOW CREATE TABLE t").await.text().remove(0).remove(1);
    ok(s, &definition.replace("`t`", "`u`")).await;
    assert_eq!(
        ok(s, "SHOW CREATE TABLE u").await.text()[0][1].replace("`u`", "`t`"),
        definition
    );
    for (job, before) in history.into_iter().rev() {
        assert_eq!(
            rows(s, &format!("ADMIN UNDO DDL JOBS {job}")).await,
            [format!("{job}|successful")]
        );
        assert_eq!(options(s).await, before);
    }
    assert_eq!(
        options(s).await,
        "TTL=`a` + INTERVAL 3 MONTH TTL_ENABLE='ON' TTL_JOB_INTERVAL='1h'"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_options_are_refused() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT, a DATE) TTL = a + INTERVAL 1 DAY").await;
    ok(s, "CREATE TEMPORARY TABLE own LIKE t").await;
    assert!(!rows(s, "SHOW CREATE TABLE own").await[0].contains("TTL"));
    for (sql, code) in [
        ("CREATE TABLE u (a INT) TTL = a + INTERVAL 1 DAY", 8148),
        ("CREATE TABLE u (a DATE) TTL = b + INTERVAL 1 DAY", 1054),
        ("CREATE TEMPORARY TABLE u (a DATE) TTL = a + INTERVAL 1 DAY", 8006),
        (
            "CREATE GLOBAL TEMPORARY TABLE u (a DATE) TTL = a + INTERVAL 1 DAY ON COMMIT DELETE ROWS",
            8006,
        ),
        ("ALTER TABLE own TTL = a + INTERVAL 1 DAY", 8006),
        ("ALTER TABLE t DROP a", 8149),
        ("ALTER TABLE t DROP a, ADD a DATE DEFAULT '2001-01-01'", 8149),
        ("ALTER TABLE t MODIFY a CHAR(10)", 8148),
        ("ALTER TABLE t TTL = a - INTERVAL 1 DAY", 1064),
        ("ALTER TABLE t TTL = a + INTERVAL -1 DAY", 1064),
        ("ALTER TABLE t TTL = a + INTERVAL '-1' DAY", 1525),
        ("ALTER TABLE t TTL = a + INTERVAL '1.5' DAY", 1525),
        ("ALTER TABLE t TTL = a + INTERVAL '1 2' DAY", 1525),
        ("ALTER TABLE t TTL = a + INTERVAL 1 MICROSECOND", 1235),
        ("ALTER TABLE t TTL_ENABLE = 'yes'", 1525),
        ("ALTER TABLE t TTL_JOB_INTERVAL = '0s'", 1525),
        ("ALTER TABLE t TTL_JOB_INTERVAL = 'daily'", 1525),
    ] {
        assert_eq!(fails(s, sql).await, code, "{sql}");
    }
    for sql in [
        "CREATE TABLE u (a DATE) TTL_ENABLE = 'ON'",
        "ALTER TABLE u TTL_JOB_INTERVAL = '1h'",
    ] {
        ok(s, sql).await;
        assert!(rows(s, "SHOW WARNINGS").await[0].contains("|1618|"), "{sql}");
    }
    let may_not_delete = &mut node.session_of(Grants {
        global: PrivilegeSet::of([Privilege::Alter, Privilege::Select]),
        ..Grants::default()
    });
    assert_eq!(
        fails(may_not_delete, "ALTER TABLE t TTL = a + INTERVAL 0 DAY").await,
        1142
    );
    ok(may_not_delete, "ALTER TABLE t TTL_ENABLE = 'OFF'").await;
    assert_eq!(
        fails(may_not_delete, "ALTER TABLE t TTL_ENABLE = 'ON'").await,
        1142
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preview_counts_the_rows_and_an_idle_search_reads_none() {
    let node = Node::open().await;
    let s = &mut node.session();
    numbers(s).await;
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a DATETIME, KEY (a))").await;
    ok(
        s,
        "INSERT INTO t SELECT n, NOW() - INTERVAL n * 24 + 12 HOUR FROM numbers",
    )
    .await;
    for (clauses, expected) in [
        ("TTL = a + INTERVAL 1000 DAY", Some("destructive|9000|")),
        (
            "RENAME COLUMN a TO b, TTL = b + INTERVAL 9990 DAY",
            Some("destructive|10|"),
        ),
        ("TTL = a + INTERVAL 50 YEAR", Some("online|0|")),
        ("ADD b DATE, TTL = b + INTERVAL 1 DAY", Some("destructive|NULL|")),
        ("TTL = a + INTERVAL 1 DAY TTL_ENABLE = 'OFF'", None),
    ] {
        let preview = rows(s, &format!("EXPLAIN ALTER TABLE t {clauses}")).await;
        let row = preview.iter().find(|row| row.contains("deletes the rows"));
        assert_eq!(row.is_some(), expected.is_some(), "{preview:?}");
        assert!(
            row.zip(expected)
                .is_none_or(|(row, expected)| row.contains(expected)),
            "{preview:?}"
        );
    }
    // The statistics then claim that nearly all rows have expired.
    ok(s, "ANALYZE TABLE t").await;
    ok(s, "UPDATE t SET a = NOW()").await;
    ok(s, "ALTER TABLE t TTL = a + INTERVAL 1 DAY").await;
    let view = s.engine.catalog.view();
    let expired = ExpiredRows::of_table(s, &view, view.table("test", "t").unwrap().id).unwrap();
    ok(s, "SELECT 1 FROM t IGNORE INDEX (a) WHERE a < '2001-01-01'").await;
    assert_eq!(s.statement.rows_read(), 10_000);
    s.renew_statement(Default::default());
    assert!(!expired.exist(s).await.unwrap());
    assert_eq!(s.statement.rows_read(), 0);
    ok(s, &expired.deletion()).await;
    assert_eq!(s.statement.rows_read(), 0);
    node.stop().await;
}
