//! Tests that the old server can keep following after a cut-over.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::fixture::{ServerPair, run_all};
use crate::support::{Server, error, rows, run, value, wait_until};

const SHOP: [&str; 10] = [
    "CREATE DATABASE shop CHARACTER SET utf8mb4",
    "USE shop",
    "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, c INT)",
    "CREATE TABLE hits (id INT PRIMARY KEY, url VARCHAR(300)) ENGINE = MyISAM",
    "CREATE TABLE cache (id INT PRIMARY KEY) ENGINE = MEMORY",
    "CREATE TABLE legacy (id INT PRIMARY KEY, v VARCHAR(255)) ROW_FORMAT = COMPACT",
    "CREATE TABLE u (id INT PRIMARY KEY)",
    "CREATE TABLE w (id INT PRIMARY KEY)",
    "INSERT INTO w VALUES (1), (2)",
    "CREATE TABLE tree (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES tree (id))",
];

/// Statements that would stop the old server or break it after a fall-back, each with a part of its error.
const REFUSED: &[(&str, &str)] = &[
    ("RENAME TABLE other.x TO shop.x", "only one of"),
    ("RENAME TABLE u TO other.u", "only one of"),
    ("ALTER TABLE u ADD n INT, RENAME TO other.u", "only one of"),
    (
        "CREATE TABLE n (id INT, FOREIGN KEY (id) REFERENCES other.x (id))",
        "other.x",
    ),
    (
        "CREATE TABLE n (id INT, FOREIGN KEY (id) REFERENCES hits (id))",
        "not an InnoDB",
    ),
    (
        "CREATE TABLE n (a INT, FOREIGN KEY (a) REFERENCES t (a))",
        "local index",
    ),
    (
        "ALTER TABLE t ADD FOREIGN KEY (a) REFERENCES u (id)",
        "local index",
    ),
    (
        "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.a = 1",
        "definer root@%",
    ),
    ("CREATE PROCEDURE p() SELECT 1", "definer root@%"),
    ("CREATE VIEW v AS SELECT 1", "definer root@%"),
    (
        "CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO SELECT 1",
        "definer root@%",
    ),
    ("CREATE DEFINER = mover VIEW v AS SELECT * FROM other.x", "other"),
    ("CREATE DEFINER = mover VIEW v AS SELECT X.id FROM t x", "1054"),
    ("CREATE DEFINER = mover PROCEDURE p() ADMIN CHECK TABLE t", "1064"),
    ("CREATE PROCEDURE other.p() ADMIN CHECK TABLE x", "1064"),
    (
        "CREATE EVENT other.e ON SCHEDULE EVERY 1 DAY DO BACKUP DATABASE * TO 'file:///nightly'",
        "1064",
    ),
    ("ALTER EVENT earlier.e ON SCHEDULE EVERY 2 DAY", "1064"),
    (
        "CREATE DEFINER = mover PROCEDURE p() DELETE FROM other.x",
        "other.x",
    ),
    (
        "CREATE DEFINER = mover PROCEDURE p() DELETE FROM Hits",
        "case-sensitive",
    ),
    (
        "CREATE DEFINER = mover PROCEDURE p() SELECT VEC_DIMS('[1]')",
        "VEC_DIMS",
    ),
    (
        "CREATE DEFINER = mover VIEW v AS SELECT u.id FROM u LEFT JOIN w ON w.id = u.id WITH CHECK OPTION",
        "CHECK OPTION",
    ),
    ("ALTER TABLE t ADD v VECTOR(3)", "VECTOR"),
    ("EXPLAIN CREATE TABLE n (v VECTOR(3))", "VECTOR"),
    ("ALTER TABLE hits ADD KEY (url)", "MyISAM"),
    ("ALTER TABLE cache ADD body TEXT", "MEMORY"),
    ("ALTER TABLE legacy ADD KEY (v)", "row format"),
    ("CREATE UNIQUE INDEX k ON t (c) WHERE c > 0", "partial"),
    ("CREATE SEQUENCE s", "sequence"),
    ("RESET BINARY LOGS AND GTIDS", "reset"),
];

/// Statements that the log must repeat in a form that the old server can apply.
const ACCEPTED: &[&str] = &[
    "BEGIN; INSERT INTO t (id) VALUES (1); INSERT INTO hits VALUES (1, 'a'); INSERT INTO cache VALUES (1); COMMIT",
    "TRUNCATE hits; RENAME TABLE hits TO visits",
    "BEGIN; DELETE FROM t; INSERT INTO t (id) VALUES (2); INSERT INTO visits VALUES (2, 'b'); COMMIT",
    "ALTER TABLE t RENAME INDEX la TO lz; ALTER TABLE t ALTER INDEX lz INVISIBLE; DROP INDEX lz ON t",
    "ALTER TABLE t MODIFY b VARCHAR(20); CREATE TABLE twin LIKE t; DROP INDEX lb ON twin",
    "ALTER TABLE t DROP b, ADD KEY la (a)",
    "RENAME TABLE other.x TO other.y, w TO w2",
    "INSERT INTO visits VALUES (3, 'c'); UPDATE visits SET id = id + 10",
    "CREATE VIEW other.v AS SELECT * FROM other.y; CREATE PROCEDURE other.p() DELETE FROM y",
    "CREATE TRIGGER other.g BEFORE INSERT ON other.y FOR EACH ROW SET NEW.id = 1; ALTER EVENT earlier.e DISABLE",
    "DROP TABLE other.y, u",
    "SET collation_connection = utf8mb4_0900_ai_ci",
    "CREATE DEFINER = mover EVENT e ON SCHEDULE EVERY 1 DAY DO DO 1; ALTER DEFINER = mover EVENT e DISABLE",
    "CREATE TABLE f (p DOUBLE); INSERT INTO f VALUES (1.236); ALTER TABLE f MODIFY p DOUBLE(8,2)",
    "ALTER TABLE tree ADD KEY wider (up, id)",
    "CREATE TABLE aCamel (c CHAR(5) CHARSET latin1); INSERT INTO aCamel VALUES ('a'); ALTER TABLE aCamel MODIFY c BINARY(5)",
    "CREATE DEFINER = mover VIEW humps AS SELECT * FROM acamel",
    "SET time_zone = 'UTC'; CREATE DEFINER = mover EVENT utc ON SCHEDULE EVERY 1 DAY DO DO 1",
    "DROP TABLE w2; FLASHBACK TABLE w2",
    "CREATE TABLE copied (PRIMARY KEY (id)) SELECT * FROM w2; CREATE DEFINER = mover VIEW v AS SELECT * FROM copied",
    "CREATE DEFINER = mover TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.a = 7",
];

fn wide_table() -> String {
    let columns: Vec<String> = (0..40).map(|at| format!("c{at} CHAR(250)")).collect();
    format!("CREATE TABLE wide ({}) CHARSET latin1", columns.join(", "))
}

async fn assert_refused(conn: &mut Conn, sql: &str, reason: &str) {
    let message = error(conn, sql).await.message;
    assert!(
        message.contains(reason) && message.contains("fall back"),
        "{sql}: {message}"
    );
}

/// Runs statements that are separated by semicolons.
async fn run_script(conn: &mut Conn, script: &str) {
    run_all(conn, &script.split("; ").collect::<Vec<_>>()).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn ordinary_work_after_a_cut_over_leaves_the_fall_back_possible() {
    let mut pair = ServerPair::start(&[]).await;
    let old = &mut pair.connect_mysql().await;
    run_all(old, &SHOP).await;
    pair.migrate(&["--follow", "shop"], 0).await;
    let rehearsal =
        "ALTER TABLE shop.t ADD UNIQUE la (a), ADD KEY lb (b); CREATE USER mover; GRANT ALL ON *.* TO mover";
    run_script(&mut pair.ilmenite.connect().await, rehearsal).await;
    let backup = format!("'{}/earlier'", pair.ilmenite.objects_uri());
    let earlier = format!(
        "CREATE DATABASE earlier; CREATE EVENT earlier.e ON SCHEDULE EVERY 1 DAY DO ADMIN SHOW DDL JOBS; \
         BACKUP DATABASE earlier TO {backup}"
    );
    run_script(&mut pair.ilmenite.connect().await, &earlier).await;
    let plan = pair.migrate(&["cut-over", "--yes"], 0).await;
    assert!(plan.contains("local index la"), "{plan}");
    pair.ilmenite.kill();
    pair.ilmenite.restart().await;

    let new = &mut pair.ilmenite.connect().await;
    run_script(
        new,
        "USE shop; CREATE DATABASE other; CREATE TABLE other.x (id INT PRIMARY KEY)",
    )
    .await;
    for (sql, reason) in REFUSED {
        assert_refused(new, sql, reason).await;
    }
    assert_refused(
        new,
        &format!("RESTORE DATABASE earlier TO copy FROM {backup}"),
        "1064",
    )
    .await;
    assert_refused(new, &wide_table(), "InnoDB's limit").await;
    run(new, "SET time_zone = 'Europe/Berlin'").await;
    let event = "CREATE DEFINER = mover EVENT e ON SCHEDULE EVERY 1 DAY DO DO 1";
    assert_refused(new, event, "time zone tables").await;
    let table = "CREATE TABLE z (at TIMESTAMP, KEY ((HOUR(at) USING TIME ZONE 'Pacific/Chatham')))";
    assert_refused(new, table, "time zone tables").await;
    run(new, "SET time_zone = DEFAULT").await;
    let zoned = "SET time_zone = '+09:00'; CREATE TABLE zoned (at TIMESTAMP, CHECK (HOUR(at) < 9)); \
        INSERT INTO zoned VALUES ('2024-03-01 05:00'); ALTER TABLE zoned ADD day DATE AS (DATE(at)) STORED; \
        CREATE TABLE in_between (a INT); INSERT INTO zoned (at) VALUES ('2024-03-02 05:00'); SET time_zone = DEFAULT";
    run_script(new, zoned).await;
    for script in ACCEPTED {
        run_script(new, script).await;
    }

    run(old, "STOP REPLICA").await;
    run_script(new, "INSERT INTO t (id) VALUES (3); FLUSH BINARY LOGS").await;
    let active = rows(new, "SHOW BINARY LOG STATUS").await.remove(0).remove(0);
    let purge = format!("PURGE BINARY LOGS TO '{active}'");
    assert_refused(new, &purge, "has not finished").await;
    run(old, "START REPLICA").await;
    wait_until(60, "the purge", || async {
        pair.ilmenite.connect().await.query_drop(&purge).await.is_ok()
    })
    .await;

    pair.migrate(&["fall-back", "--yes"], 0).await;
    for sql in [
        "SHOW TABLES",
        "TABLE t",
        "TABLE visits ORDER BY id",
        "TABLE cache",
        "SELECT day FROM zoned ORDER BY at",
        "TABLE w2",
        "TABLE v",
        "SELECT HEX(c) FROM aCamel",
        "SELECT p * 1000 FROM f",
    ] {
        assert_eq!(rows(old, sql).await, rows(new, sql).await, "{sql}");
    }
    run(old, "INSERT INTO t (id) VALUES (4)").await;
    run(new, "DROP USER mover").await;
    assert_eq!(new.get_warnings(), 0, "the reverse stream has ended");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn expressions_of_a_source_in_utc_are_migrated_to_a_server_in_another_zone() {
    let pair = ServerPair::start(&["--default-time-zone=+00:00"]).await;
    let shop = "CREATE DATABASE shop; USE shop; CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMP, \
        day DATE AS (DATE(at)) STORED, CHECK (HOUR(at) > 9)); INSERT INTO t (id, at) VALUES (1, '2024-02-29 20:00')";
    run_script(&mut pair.connect_mysql().await, shop).await;
    let new = &mut pair.ilmenite.connect().await;
    run(new, "SET GLOBAL time_zone = 'Asia/Tokyo'").await;
    pair.migrate(&["shop"], 0).await;
    run(new, "ADMIN CHECK TABLE shop.t").await;
    assert_eq!(value(new, "SELECT day FROM shop.t").await, "2024-02-29");
}

#[tokio::test]
async fn definitions_that_stop_a_plain_mysql_replica_raise_a_warning() {
    let server = Server::with_args(&["--log-bin"]).await;
    let conn = &mut server.connect().await;
    run_script(conn, "CREATE DATABASE shop; USE shop").await;
    for (sql, reason) in [
        ("CREATE TABLE v (v VECTOR(3))", "VECTOR"),
        (&wide_table(), "InnoDB's limit"),
    ] {
        run(conn, sql).await;
        let warnings = rows(conn, "SHOW WARNINGS").await;
        assert!(
            warnings
                .iter()
                .any(|row| row[0] == "Warning" && row[2].contains(reason)),
            "{warnings:?}"
        );
    }
    run(conn, "ALTER TABLE v ADD n INT").await;
    assert_eq!(conn.get_warnings(), 0);
}

async fn semi_sync_status(server: &Server, name: &str) -> String {
    let sql = format!("SHOW STATUS LIKE 'Rpl_semi_sync_source_{name}'");
    rows(&mut server.connect().await, &sql).await.remove(0).remove(1)
}

async fn wait_for_status(server: &Server, name: &str, expected: &str) {
    wait_until(60, name, || async {
        semi_sync_status(server, name).await == expected
    })
    .await;
}

/// Inserts rows until the connection fails, and returns the ids of the acknowledged rows.
async fn insert_until_killed(mut conn: Conn, first: u64) -> Vec<u64> {
    let mut next = first;
    while conn
        .query_drop(format!("INSERT INTO shop.t (id) VALUES ({next})"))
        .await
        .is_ok()
    {
        next += 1;
    }
    (first..next).collect()
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn semisynchronous_commits_survive_the_loss_of_this_server() {
    let mut pair = ServerPair::start(&[]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(old, &SHOP[..3]).await;
    pair.migrate(&["--follow", "shop"], 0).await;
    let patient = "SET GLOBAL rpl_semi_sync_source_timeout = 600000";
    run_all(new, &[patient, "SET GLOBAL rpl_semi_sync_master_enabled = ON"]).await;
    let install = "INSTALL PLUGIN rpl_semi_sync_replica SONAME 'semisync_replica.so'";
    assert!(pair.migrate(&["cut-over", "--yes"], 1).await.contains(install));
    run(old, install).await;
    pair.migrate(&["cut-over", "--yes"], 0).await;
    let server = &pair.ilmenite;
    run_script(
        new,
        "INSERT INTO shop.t (id) VALUES (1); FLUSH LOGS; ALTER TABLE shop.t ADD d INT",
    )
    .await;
    assert_eq!(semi_sync_status(server, "yes_tx").await, "2");

    run(old, "STOP REPLICA IO_THREAD").await;
    let (id, waiting) = server.start_statement("INSERT INTO shop.t (id) VALUES (2)").await;
    wait_for_status(server, "wait_sessions", "1").await;
    run(new, &format!("KILL QUERY {id}")).await;
    let interrupted = waiting.await.unwrap().unwrap_err().to_string();
    assert!(
        interrupted.contains("is committed on this server"),
        "{interrupted}"
    );
    run_script(
        new,
        "SET GLOBAL rpl_semi_sync_source_timeout = 50; DELETE FROM shop.t",
    )
    .await;
    assert_eq!(new.get_warnings(), 1);
    assert_eq!(semi_sync_status(server, "status").await, "OFF");
    assert_eq!(server.metric("ilmenite_binlog_semi_sync_degraded").await, 1.0);
    run(new, patient).await;
    run(old, "START REPLICA IO_THREAD").await;
    wait_for_status(server, "status", "ON").await;

    let mut writers = Vec::new();
    for writer in 1..=4 {
        writers.push(tokio::spawn(insert_until_killed(
            server.connect().await,
            writer * 1_000_000,
        )));
    }
    wait_until(120, "the writes", || async {
        semi_sync_status(server, "yes_tx").await.parse::<u64>().unwrap() > 400
    })
    .await;
    pair.ilmenite.kill();
    let mut ids = Vec::new();
    for writer in writers {
        ids.extend(writer.await.unwrap().iter().map(u64::to_string));
    }
    let count = format!("SELECT COUNT(*) FROM shop.t WHERE id IN ({})", ids.join(","));
    wait_until(60, "every acknowledged row", || async {
        value(&mut pair.connect_mysql().await, &count).await == ids.len().to_string()
    })
    .await;
}
