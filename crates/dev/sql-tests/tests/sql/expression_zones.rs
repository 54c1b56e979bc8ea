//! Tests of the time zone in which generated columns, CHECK constraints and index expressions are evaluated.

use super::{fails, ok, rows};
use crate::testing::Node;

const TOKYO: &str = "SET time_zone = 'Asia/Tokyo'";
const UTC: &str = "SET time_zone = '+00:00'";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn generated_columns_use_the_zone_of_their_definition() {
    let node = Node::open().await;
    let s = &mut node.session();
    for (ty, expression, expected) in [
        ("DATE", "DATE(ts)", "2024-03-01"),
        ("DATETIME", "ts", "2024-03-01 05:00:00"),
        ("CHAR(20)", "ts", "2024-03-01 05:00:00"),
        ("TIMESTAMP", "ts", "2024-03-01 05:00:00"),
        ("TIMESTAMP", "dt", "2024-03-01 05:00:00"),
        ("TIMESTAMP", "DATE(ts)", "2024-03-01 00:00:00"),
        ("INT", "ts = dt", "1"),
        ("INT", "ts = '2024-03-01 05:00:00'", "1"),
        ("INT", "ts = '2024-02-29 21:00:00+01:00'", "1"),
        ("INT", "dt = '2024-02-29 21:00:00+01:00'", "1"),
        ("DATE", "DATE(iso)", "2024-03-01"),
        ("INT", "HOUR(iso)", "5"),
        ("TIME", "CAST(iso AS TIME)", "05:00:00"),
        ("DATETIME", "iso", "2024-03-01 05:00:00"),
        ("DATETIME", "FROM_UNIXTIME(id)", "1970-01-01 09:00:01"),
    ] {
        for storage in ["STORED", "VIRTUAL"] {
            let column = |name: &str| format!("{name} {ty} AS ({expression}) {storage}");
            ok(s, TOKYO).await;
            let create = format!(
                "CREATE TABLE t (id INT PRIMARY KEY, ts TIMESTAMP, dt DATETIME, iso CHAR(30), {})",
                column("created")
            );
            ok(s, &create).await;
            ok(s, UTC).await;
            let values = "1, '2024-02-29 20:00', '2024-03-01 05:00', '2024-02-29 20:00:00+00:00'";
            ok(s, &format!("INSERT INTO t (id, ts, dt, iso) VALUES ({values})")).await;
            ok(s, TOKYO).await;
            ok(
                s,
                &format!("ALTER TABLE t ADD {}, ADD INDEX (added)", column("added")),
            )
            .await;
            for name in ["created", "added"] {
                let select = format!("SELECT {name} FROM t");
                assert_eq!(rows(s, &select).await, [expected], "{}", column(name));
            }
            ok(s, "ADMIN CHECK TABLE t").await;
            ok(s, "DROP TABLE t").await;
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn constraints_and_indexes_use_the_zone_of_their_definition() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, TOKYO).await;
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, ts TIMESTAMP)").await;
    ok(
        s,
        "INSERT INTO t VALUES (1, '2024-03-01 10:00'), (2, '2024-03-02 08:00')",
    )
    .await;
    assert_eq!(
        fails(s, "ALTER TABLE t ADD CHECK (HOUR(ts) NOT IN (8))").await,
        3819
    );
    ok(
        s,
        "ALTER TABLE t ADD CHECK (HOUR(ts) BETWEEN 8 AND 17), ADD UNIQUE day ((DATE(ts)))",
    )
    .await;
    ok(s, "CREATE INDEX early ON t (id) WHERE HOUR(ts) < 9").await;
    assert_eq!(
        fails(s, "INSERT INTO t VALUES (3, '2024-03-05 23:00')").await,
        3819
    );
    assert_eq!(
        fails(s, "INSERT INTO t VALUES (3, '2024-03-02 16:00')").await,
        1062
    );
    let by_day = "SELECT id FROM t FORCE INDEX (day) WHERE DATE(ts) = '2024-03-01' ORDER BY id";
    let early = "SELECT id FROM t FORCE INDEX (early) WHERE HOUR(ts) < 9";
    assert_eq!(rows(s, by_day).await, ["1"]);
    assert_eq!(rows(s, early).await, ["2"]);
    let plan = rows(s, &format!("EXPLAIN {by_day}")).await.concat();
    assert!(plan.contains("day"), "{plan}");
    // The indexes do not hold the values that this session computes.
    ok(s, UTC).await;
    assert_eq!(rows(s, by_day).await, ["1", "2"]);
    assert_eq!(rows(s, early).await, ["1"]);
    ok(s, "ADMIN CHECK TABLE t").await;

    let definition = rows(s, "SHOW CREATE TABLE t").await.concat();
    assert_eq!(
        definition.matches("USING TIME ZONE 'Asia/Tokyo'").count(),
        3,
        "{definition}"
    );
    ok(s, "DROP TABLE t").await;
    ok(s, &definition[definition.find("CREATE").unwrap()..]).await;
    assert_eq!(rows(s, "SHOW CREATE TABLE t").await.concat(), definition);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_expression_that_depends_on_the_zone_records_one() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, TOKYO).await;
    let create = "CREATE TABLE t (a TIMESTAMP, b TIMESTAMP, dt DATETIME, month CHAR(7) AS (DATE_FORMAT(dt, '%Y-%m')), \
                  is_live INT AS (IF(a IS NULL, 1, NULL)), CHECK (a <= b))";
    ok(s, create).await;
    assert!(
        !rows(s, "SHOW CREATE TABLE t")
            .await
            .concat()
            .contains("TIME ZONE")
    );
    assert_eq!(fails(s, "ALTER TABLE t MODIFY dt TIMESTAMP").await, 8200);
    assert_eq!(
        fails(s, "ALTER TABLE t ADD x INT AS (HOUR(a) USING TIME ZONE 'Mars')").await,
        1298
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_type_change_converts_like_an_assignment_in_the_sessions_zone() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET time_zone = 'Europe/Berlin'").await;
    for (from, value, to, expected) in [
        (
            "TEXT",
            "2024-03-01 12:00:00+09:00",
            "TIMESTAMP",
            Ok("2024-03-01 04:00:00"),
        ),
        (
            "TEXT",
            "2024-03-01T03:00:00Z",
            "DATETIME",
            Ok("2024-03-01 04:00:00"),
        ),
        ("TEXT", "2024-02-29 23:30:00+00:00", "DATE", Ok("2024-03-01")),
        (
            "TEXT",
            "2024-03-01 12:00:00",
            "TIMESTAMP",
            Ok("2024-03-01 12:00:00"),
        ),
        ("TIMESTAMP", "2024-03-01 00:30:00", "BIGINT", Ok("20240301003000")),
        ("DATETIME", "2026-03-29 02:30:00", "TIMESTAMP", Err(1292)),
        ("DATETIME", "1970-01-01 00:30:00", "TIMESTAMP", Err(1292)),
    ] {
        ok(s, &format!("CREATE TABLE t (c {from})")).await;
        ok(s, &format!("INSERT INTO t VALUES ('{value}')")).await;
        let change = format!("ALTER TABLE t MODIFY c {to}");
        match expected {
            Ok(expected) => {
                ok(s, &change).await;
                assert_eq!(rows(s, "SELECT c FROM t").await, [expected], "{value} to {to}");
            }
            Err(code) => assert_eq!(fails(s, &change).await, code, "{value} to {to}"),
        }
        ok(s, "DROP TABLE t").await;
    }
    ok(s, "CREATE TABLE t (c TEXT, n INT)").await;
    for default in ["c", "FROM_UNIXTIME(n)"] {
        assert_eq!(
            fails(s, &format!("ALTER TABLE t ADD d DATETIME DEFAULT ({default})")).await,
            8200
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expression_in_utc_stays_in_utc_on_a_server_in_another_zone() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET GLOBAL time_zone = '+00:00', SESSION time_zone = '+00:00'").await;
    ok(
        s,
        "CREATE TABLE t (iso CHAR(30), n INT AS (LENGTH(iso)), KEY ((HOUR(iso))), CHECK (HOUR(iso) > 9))",
    )
    .await;
    ok(s, "INSERT INTO t (iso) VALUES ('2024-02-29 20:00:00+00:00')").await;
    assert!(
        !rows(s, "SHOW CREATE TABLE t")
            .await
            .concat()
            .contains("TIME ZONE")
    );
    ok(
        s,
        "SET GLOBAL time_zone = 'Asia/Tokyo', SESSION time_zone = 'Asia/Tokyo'",
    )
    .await;
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t WHERE HOUR(iso) = 5").await, ["1"]);
    let definition = rows(s, "SHOW CREATE TABLE t").await.concat();
    assert_eq!(
        definition.matches("USING TIME ZONE 'UTC'").count(),
        2,
        "{definition}"
    );
    let constant = r#"JSON_EXTRACT('["2024-02-29 20:00:00+00:00"]', '$[0]')"#;
    assert_eq!(
        rows(s, &format!("SELECT CAST({constant} AS DATETIME)")).await,
        ["2024-03-01 05:00:00"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dump_gets_the_servers_zone_and_a_modified_column_keeps_its_own() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET GLOBAL time_zone = 'Asia/Tokyo'").await;
    ok(s, "SET time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO'").await;
    ok(
        s,
        "CREATE TABLE t (ts TIMESTAMP, loaded INT AS (HOUR(ts)) STORED)",
    )
    .await;
    ok(s, "INSERT INTO t (ts) VALUES ('2024-02-29 20:00')").await;
    ok(s, "SET sql_mode = DEFAULT").await;
    ok(s, "ALTER TABLE t ADD added INT AS (HOUR(ts)) STORED").await;
    assert_eq!(
        rows(s, "SELECT CONCAT_WS(' ', loaded, added) FROM t").await,
        ["5 20"]
    );
    ok(s, "SET time_zone = '+01:00'").await;
    ok(
        s,
        "ALTER TABLE t MODIFY loaded BIGINT AS (HOUR(ts)) STORED, MODIFY added BIGINT AS (HOUR(ts)) STORED",
    )
    .await;
    assert_eq!(
        rows(s, "SELECT CONCAT_WS(' ', loaded, added) FROM t").await,
        ["5 20"]
    );
    ok(
        s,
        "ALTER TABLE t MODIFY added BIGINT AS (HOUR(ts) USING TIME ZONE '+02:00') STORED",
    )
    .await;
    assert_eq!(rows(s, "SELECT added FROM t").await, ["22"]);
    node.stop().await;
}
