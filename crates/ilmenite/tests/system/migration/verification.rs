//! Tests that verification names planted differences in values and definitions, and reports no others.

use mysql_async::Conn;
use tokio_util::sync::CancellationToken;

use super::fixture::{ServerPair, run_all};
use crate::support::replication::catch_up;
use crate::support::run;

/// Definitions that MySQL shows in another form than it logs.
const SCHEMA: &str = include_str!("verification.sql");
/// The strings 'plumless' and 'buckeroo' have the same CRC32.
const TABLE: &str = "CREATE TABLE @ (id INT PRIMARY KEY, n INT, s VARCHAR(9), d DOUBLE, f FLOAT, e ENUM('', '😀'), \
    m SET('', 'a'), j JSON, v INT AS (id + 1), KEY k (s)); \
    INSERT INTO @ (id, n, s, d) VALUES (1, 1, 'plumless', 0), (2, 2, 'a', 1); \
    UPDATE @ SET f = 1, e = 1, m = 0, j = JSON_ARRAY(1.5, 1, '2024-01-02')";
/// Changes of separate instances of `TABLE`, each with a part of its report.
const TABLE_CHANGES: &[(&str, &str)] = &[
    ("UPDATE @ SET n = 3 - n", "id = 1 has other values in n"),
    ("UPDATE @ SET s = 'buckeroo' WHERE id = 1", "other values in s"),
    ("UPDATE @ SET s = 'a ' WHERE id = 2", "other values in s"),
    ("UPDATE @ SET s = 'A' WHERE id = 2", "other values in s"),
    ("UPDATE @ SET d = -0e0 WHERE id = 1", "other values in d"),
    (
        "UPDATE @ SET d = 1.0000000000000002e0 WHERE id = 2",
        "other values in d",
    ),
    ("UPDATE @ SET f = 1.0000001", "other values in f"),
    ("UPDATE @ SET f = NULL", "other values in f"),
    ("UPDATE IGNORE @ SET e = 'invalid'", "other values in e"),
    ("UPDATE @ SET m = 1", "other values in m"),
    (
        "UPDATE @ SET j = NULL; UPDATE @ SET j = JSON_ARRAY(1.50, 1, '2024-01-02')",
        "other values in j",
    ),
    (
        "UPDATE @ SET j = NULL; UPDATE @ SET j = JSON_ARRAY(1.5e0, 1, '2024-01-02')",
        "other values in j",
    ),
    (
        "UPDATE @ SET j = NULL; UPDATE @ SET j = JSON_ARRAY(1.5, CAST(1 AS UNSIGNED), '2024-01-02')",
        "other values in j",
    ),
    (
        "UPDATE @ SET j = JSON_ARRAY(1.5, 1, DATE'2024-01-02')",
        "other values in j",
    ),
    ("DELETE FROM @ WHERE id = 2", "id = 2 is not on the source"),
    ("INSERT INTO @ (id) VALUES (3)", "id = 3 is missing here"),
    ("ALTER TABLE @ MODIFY v INT AS (id + 2)", "other values in v"),
    (
        "ALTER TABLE @ MODIFY v INT AS (ABS(id) + 1)",
        "expression of column v",
    ),
    (
        "ALTER TABLE @ MODIFY n BIGINT",
        "type of column n is bigint on the source and int here",
    ),
    ("ALTER TABLE @ MODIFY n INT UNSIGNED", "type of column n"),
    ("ALTER TABLE @ MODIFY e ENUM('', '🎈')", "type of column e"),
    ("ALTER TABLE @ MODIFY n INT NOT NULL", "column n is NOT NULL"),
    ("ALTER TABLE @ ALTER n SET DEFAULT 1", "default of column n"),
    ("ALTER TABLE @ ALTER s SET DEFAULT ''", "default of column s"),
    (
        "ALTER TABLE @ MODIFY s VARCHAR(9) COLLATE utf8mb4_bin",
        "collation of column s",
    ),
    ("ALTER TABLE @ ALTER s SET INVISIBLE", "INVISIBLE"),
    ("ALTER TABLE @ MODIFY n INT AFTER s", "list of columns"),
    ("ALTER TABLE @ COLLATE utf8mb4_bin", "default collation"),
    ("ALTER TABLE @ ADD UNIQUE u (n)", "index u is missing here"),
    ("ALTER TABLE @ DROP KEY k", "index k is not on the source"),
    ("ALTER TABLE @ DROP KEY k, ADD UNIQUE k (s)", "index k is unique"),
    (
        "ALTER TABLE @ DROP PRIMARY KEY, ADD PRIMARY KEY (id, s)",
        "index PRIMARY",
    ),
    (
        "ALTER TABLE @ ADD CONSTRAINT fk FOREIGN KEY (n) REFERENCES t0 (id)",
        "foreign key fk is missing here",
    ),
    (
        "ALTER TABLE @ ADD CONSTRAINT positive CHECK (n > 0)",
        "CHECK constraint positive is missing here",
    ),
    (
        "ALTER TABLE @ PARTITION BY HASH (id) PARTITIONS 2",
        "partition p1 is missing here",
    ),
    ("DROP TABLE @", "the table is not on the source"),
];
/// Changes of `SCHEMA`, each with its object and a part of its report.
const SCHEMA_CHANGES: &[(&str, &str, &str)] = &[
    ("CREATE TABLE added (n INT)", "added", "the table is missing here"),
    (
        "ALTER TABLE child ALTER CHECK known NOT ENFORCED",
        "child",
        "unenforced CHECK constraint known",
    ),
    (
        "ALTER TABLE child DROP FOREIGN KEY child_ibfk_1",
        "child",
        "foreign key child_ibfk_1 is not on the source",
    ),
    (
        "ALTER TABLE parent MODIFY seen TIMESTAMP(3) NULL DEFAULT NOW(3)",
        "parent",
        "ON UPDATE clause of column seen",
    ),
    (
        "ALTER TABLE by_text REORGANIZE PARTITION a INTO (PARTITION a VALUES IN ('a'))",
        "by_text",
        "the partition a is",
    ),
    (
        "ALTER VIEW everything AS SELECT * FROM child WHERE id = 2 WITH CHECK OPTION",
        "everything",
        "the query is",
    ),
    (
        "ALTER SQL SECURITY INVOKER VIEW standard AS SELECT CONCAT(s, 'x') joined FROM child",
        "standard",
        "SQL SECURITY",
    ),
    ("DROP VIEW ranked", "ranked", "the view is not on the source"),
    ("DROP TRIGGER first", "first", "the trigger is not on the source"),
    (
        "DROP FUNCTION one; CREATE FUNCTION one() RETURNS INT NO SQL RETURN 2",
        "one",
        "the body is return 2",
    ),
    (
        "ALTER PROCEDURE raise SQL SECURITY DEFINER",
        "raise",
        "SQL SECURITY",
    ),
    (
        "DROP PROCEDURE quoted; CREATE PROCEDURE quoted() SELECT s FROM child",
        "quoted",
        "sql_mode",
    ),
    (
        "ALTER EVENT nightly ON SCHEDULE EVERY 1 DAY",
        "nightly",
        "the schedule",
    ),
    (
        "ALTER DATABASE copied COLLATE utf8mb4_bin",
        "",
        "the default collation",
    ),
];

fn assert_different(printed: &str, object: &str, part: &str) {
    let start = format!("{}: DIFFERENT: ", object.trim_end_matches('.'));
    assert!(
        printed
            .lines()
            .any(|line| line.starts_with(&start) && line.contains(part)),
        "{start}{part}\n{printed}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: the gate plants differences in rows"]
async fn long_tier_every_planted_difference_is_named() {
    let pair = ServerPair::start(&[]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    let on_table = |sql: &str, number: usize| sql.replace('@', &format!("t{number}"));
    run_all(
        old,
        &[
            "CREATE DATABASE copied CHARSET utf8mb4; CREATE DATABASE streamed CHARSET utf8mb4; USE copied",
            SCHEMA,
        ],
    )
    .await;
    run(
        new,
        "CREATE USER root@localhost; GRANT ALL ON *.* TO root@localhost WITH GRANT OPTION",
    )
    .await;
    pair.migrate(&["--follow", "copied", "streamed"], 0).await;
    run_all(old, &["USE streamed", SCHEMA]).await;
    for number in 0..TABLE_CHANGES.len() {
        run(old, &on_table(TABLE, number)).await;
    }
    run(new, "ALTER TABLE copied.child ADD INDEX rehearsed (s, (n + 1))").await;
    pair.migrate(&["verify"], 0).await;

    run(old, "SET sql_log_bin = 0").await;
    for (number, (change, _)) in TABLE_CHANGES.iter().enumerate() {
        run(old, &on_table(change, number)).await;
    }
    run(old, "USE copied").await;
    for (change, ..) in SCHEMA_CHANGES {
        run(old, change).await;
    }
    let printed = pair.migrate(&["verify"], 1).await;
    for (number, (_, part)) in TABLE_CHANGES.iter().enumerate() {
        assert_different(&printed, &on_table("streamed.@", number), part);
    }
    for (_, object, part) in SCHEMA_CHANGES {
        assert_different(&printed, &format!("copied.{object}"), part);
    }
    assert_different(&printed, "streamed.t0", "ilmenite migrate recopy streamed.t0");
}

/// Verifies while identical rows keep arriving through `conn`.
async fn verify_while_busy(pair: &ServerPair, conn: &mut Conn, exit_code: i32) -> String {
    let stop = CancellationToken::new();
    let writing = async {
        while !stop.is_cancelled() {
            run(conn, "INSERT INTO shop.hits VALUES (1); INSERT INTO shop.log VALUES (1); UPDATE shop.total SET n = n + 1").await;
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    let verifying = async {
        let _guard = stop.clone().drop_guard();
        pair.migrate(&["verify"], exit_code).await
    };
    tokio::join!(writing, verifying).1
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn busy_tables_are_compared_exactly_in_both_directions() {
    let pair = ServerPair::start(&[]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    let unlogged = &mut pair.connect_mysql().await;
    run_all(
        old,
        &[
            "CREATE DATABASE shop; USE shop",
            "CREATE TABLE hits (n INT); CREATE TABLE log (n INT) ENGINE = MyISAM",
            "CREATE TABLE total (id INT PRIMARY KEY, n INT); INSERT INTO total VALUES (1, 0)",
        ],
    )
    .await;
    pair.migrate(&["--follow", "shop"], 0).await;
    let plant = "INSERT INTO hits VALUES (1); INSERT INTO log VALUES (1)";
    run_all(unlogged, &["USE shop; SET sql_log_bin = 0", plant]).await;
    let printed = verify_while_busy(&pair, old, 1).await;
    assert_different(&printed, "shop.hits", "(1) occurs");
    assert_different(&printed, "shop.log", "(1) occurs");
    run(unlogged, "DELETE FROM hits LIMIT 1; DELETE FROM log LIMIT 1").await;
    verify_while_busy(&pair, old, 0).await;

    // A table that is created or altered after a verification makes the cut-over verify again.
    for change in ["CREATE TABLE later (n INT)", "ALTER TABLE later MODIFY n BIGINT"] {
        run(old, change).await;
        catch_up(old, new).await;
        run(unlogged, "INSERT INTO later VALUES (1)").await;
        let printed = pair.migrate(&["cut-over", "--yes", "--timeout=300"], 1).await;
        assert!(printed.contains("(1) is missing here"), "{printed}");
        run(unlogged, "DELETE FROM later").await;
        pair.migrate(&["verify"], 0).await;
    }

    pair.migrate(&["cut-over", "--yes", "--timeout=300"], 0).await;
    verify_while_busy(&pair, new, 0).await;
    run_all(
        unlogged,
        &[
            "SET GLOBAL super_read_only = OFF",
            plant,
            "ALTER TABLE total ADD UNIQUE (n)",
            "SET GLOBAL super_read_only = ON",
        ],
    )
    .await;
    let printed = pair.migrate(&["verify"], 1).await;
    assert_different(&printed, "shop.hits", "(1) occurs");
    assert_different(&printed, "shop.total", "the index n is missing here");
}
