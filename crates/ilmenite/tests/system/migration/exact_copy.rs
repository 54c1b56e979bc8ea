//! Tests that values arrive unchanged through the copy, the stream and the reverse stream.

use mysql_async::Conn;

use super::fixture::{PASSWORD, ServerPair, run_all};
use crate::support::{rows, run};

const SCHEMA: &str = include_str!("exact_copy.sql");
const ANSWERS: [&str; 5] = [
    "SELECT id, n, price * 1e0, f * 1e0, g * 1e0, d, e, e + 0, s, s + 0, note, HEX(raw), HEX(han), HEX(wide), money, \
     UNIX_TIMESTAMP(at), day, t, y, HEX(b), HEX(p), j, local_day, marked FROM kinds",
    "SELECT id, position, JSON_TYPE(v) FROM kinds, JSON_TABLE(JSON_EXTRACT(j, '$', '$.*', '$.list[*]', '$.list[2][*]', \
     '$.list[3].*'), '$[*]' COLUMNS (position FOR ORDINALITY, v JSON PATH '$')) nested",
    "SELECT * FROM keyless",
    "SELECT id FROM folded WHERE state = _latin1'open'",
    "SELECT id FROM unfolded WHERE state = _latin1'open'",
];

async fn assert_same_answers(old: &mut Conn, new: &mut Conn) {
    for database in ["copied", "streamed"] {
        for query in ANSWERS {
            let mut answers = Vec::new();
            for conn in [&mut *old, &mut *new] {
                run(conn, &format!("USE {database}")).await;
                let mut found = rows(conn, query).await;
                found.sort();
                answers.push(found);
            }
            assert_eq!(answers[1], answers[0], "{database}: {query}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn values_survive_the_copy_the_stream_and_the_way_back() {
    let pair = ServerPair::start(&["--default-time-zone=+00:00"]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    let settings = "SET time_zone = '+09:00', sql_mode = 'ALLOW_INVALID_DATES'";
    run_all(
        old,
        &[
            settings,
            "CREATE DATABASE copied; CREATE DATABASE streamed; USE copied",
            SCHEMA,
        ],
    )
    .await;
    run_all(
        new,
        &[
            settings,
            "CREATE USER root@localhost; GRANT ALL ON *.* TO root@localhost WITH GRANT OPTION",
        ],
    )
    .await;
    pair.migrate(&["--follow", "copied", "streamed"], 0).await;
    run_all(old, &["SET NAMES utf8mb4; USE streamed", SCHEMA]).await;
    pair.migrate(&["verify"], 0).await;
    assert_same_answers(old, new).await;

    // Each of these rows follows one that differs from it only in the sign of zero, or in a type inside JSON.
    let twins = "UPDATE copied.keyless SET n = n + 1 WHERE CONCAT(d) = '-0' OR CONCAT(j) = '[1.50]'";
    run_all(old, &[twins, "UPDATE copied.kinds SET n = 1"]).await;
    pair.migrate(&["verify"], 0).await;
    assert_same_answers(old, new).await;

    pair.migrate(&["cut-over", "--yes", "--timeout=300"], 0).await;
    run_all(
        new,
        &[
            twins,
            "UPDATE copied.kinds SET n = 2, at = NULL",
            "INSERT INTO copied.kinds (id) VALUES (5)",
        ],
    )
    .await;
    pair.migrate(&["verify"], 0).await;
    assert_same_answers(old, new).await;
    let defaults = "SELECT e, note, HEX(raw) FROM copied.kinds WHERE id = 5";
    assert_eq!(rows(old, defaults).await, [["😀", "é😀", "00FF27"]]);
    let digits = "SELECT j->'$.money' FROM copied.kinds WHERE id = 1";
    assert_eq!(rows(old, digits).await, [["2.123456789012345678"]]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn what_cannot_be_copied_exactly_is_reported_and_not_copied() {
    let mut pair = ServerPair::start(&["--default-time-zone=+09:00"]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    let schema = [
        "CREATE DATABASE shop CHARSET latin1; USE shop",
        "CREATE PROCEDURE early(s TEXT) SQL SECURITY INVOKER SELECT CHARSET(s); ALTER DATABASE shop CHARSET utf8mb4",
        "CREATE TABLE unmapped (s VARCHAR(5) CHARSET gbk COLLATE gbk_bin); INSERT INTO unmapped VALUES (X'A140'), ('汉')",
        "CREATE TABLE zoned (at TIMESTAMP, day DATE AS (DATE(at)) STORED)",
        "CREATE TABLE numbers (z DOUBLE, p DOUBLE, s CHAR(1) COLLATE latin1_bin, KEY (z))",
        "INSERT INTO numbers (z, p) VALUES (-0e0, 1.14), (0, 1.5); ALTER TABLE numbers MODIFY p DOUBLE(8,2)",
        "CREATE TABLE emoji (e ENUM('😀'))",
        "CREATE TABLE log (n INT) ENGINE = MyISAM; INSERT INTO log VALUES (1)",
        "CREATE TABLE gone (n INT); CREATE VIEW broken AS SELECT n FROM gone; DROP TABLE gone",
        &format!(
            "CREATE USER reader IDENTIFIED BY '{PASSWORD}'; GRANT SELECT, SHOW VIEW, TRIGGER, EVENT ON *.* TO reader"
        ),
    ];
    run_all(old, &schema).await;
    pair.url = pair.url.replace("mover", "reader");
    let assert_lines = |printed: String, expected: &[(&str, &str)]| {
        for (object, part) in expected {
            assert!(
                printed
                    .lines()
                    .any(|line| line.contains(object) && line.contains(part)),
                "{object}: {part}\n{printed}"
            );
        }
    };
    let findings = [
        (
            "shop.unmapped",
            "in 1 of its rows, such as the value that starts with X'A140'",
        ),
        ("shop.zoned", "sessions in the source's zone"),
        ("shop.emoji", "CREATE TEMPORARY TABLES"),
        ("shop.log", "grant LOCK TABLES"),
        ("shop.broken", "missing table"),
        (
            "shop.numbers",
            "in 1 of its rows, the column `z` has a negative zero",
        ),
        (
            "shop.numbers",
            "in 1 of its rows, the column `p` has a value that is not rounded",
        ),
        ("warning", "PAD SPACE"),
    ];
    assert_lines(pair.migrate(&["--check", "shop"], 0).await, &findings);
    let refusals = [
        ("shop.unmapped: NOT MIGRATED", "cannot store exactly"),
        ("shop.emoji: NOT MIGRATED", "'?'"),
        ("shop.log: NOT MIGRATED", "no snapshots"),
    ];
    assert_lines(pair.migrate(&["shop"], 1).await, &refusals);

    run_all(
        old,
        &[
            "GRANT LOCK TABLES, CREATE TEMPORARY TABLES ON shop.* TO reader",
            "ALTER TABLE unmapped MODIFY s VARBINARY(10); DROP VIEW broken",
        ],
    )
    .await;
    run(new, "DROP DATABASE shop").await;
    assert_eq!(pair.migrate(&["shop"], 0).await.matches(": equal").count(), 5);
    assert_eq!(
        rows(new, "CALL shop.early('')").await,
        rows(old, "CALL shop.early('')").await
    );
}
