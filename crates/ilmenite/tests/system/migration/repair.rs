//! Tests that tables are copied again, on request and automatically, and that the source can be replaced.

use std::time::Duration;

use mysql_async::Conn;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::fixture::{ServerPair, run_all};
use crate::support::replication::{assert_same_rows, catch_up, stop_reason};
use crate::support::{admin_check, code, rows, run, value, wait_until};

/// Repeats the statements until `stop` fires. `{n}` stands for the number of the repetition.
fn repeat(mut conn: Conn, statements: &'static [&str], stop: &CancellationToken) -> JoinHandle<()> {
    let stop = stop.clone();
    tokio::spawn(async move {
        run(&mut conn, "USE shop").await;
        for n in (1_u32..).take_while(|_| !stop.is_cancelled()) {
            for sql in statements {
                run(&mut conn, &sql.replace("{n}", &n.to_string())).await;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
}

/// Waits until the job has repaired all tables, and compares them as a client reads them.
async fn assert_repaired(pair: &ServerPair) {
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    catch_up(old, new).await;
    pair.migrate(&["--follow", "shop"], 0).await;
    catch_up(old, new).await;
    let list = "SHOW FULL TABLES FROM shop";
    let tables = rows(old, list).await;
    assert_eq!(rows(new, list).await, tables);
    for table in tables {
        let name = format!("shop.{}", table[0]);
        assert_same_rows(old, new, &name).await;
        if table[1] != "VIEW" {
            admin_check(new, &name).await;
        }
    }
    pair.migrate(&["verify"], 0).await;
}

/// Returns the number of times that the job has imported a table.
async fn imports(conn: &mut Conn, table: &str) -> usize {
    let jobs = rows(conn, "SELECT QUERY FROM information_schema.ddl_jobs")
        .await
        .concat();
    jobs.iter()
        .filter(|query| query.contains(&format!("IMPORT INTO `shop`.`{table}`")))
        .count()
}

async fn end_throttling(new: &mut Conn) {
    run(new, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 0").await;
    let import = value(
        new,
        "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs WHERE QUERY LIKE '%IMPORT%'",
    )
    .await;
    run(new, &format!("ADMIN ALTER DDL JOBS {import} MAX_WRITE_SPEED = 0")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: the gate copies idle tables again"]
async fn long_tier_busy_tables_are_copied_again_while_the_others_keep_following() {
    let pair = ServerPair::start(&[]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(
        old,
        &[
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE big (id INT PRIMARY KEY, u INT UNIQUE, n INT)",
            "INSERT INTO big WITH RECURSIVE s (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM s WHERE i < 99) \
             SELECT a.i * 100 + b.i, a.i * 100 + b.i, 0 FROM s a, s b",
            "CREATE TABLE cache (id INT PRIMARY KEY)",
            "CREATE TABLE hits (n INT) ENGINE = MyISAM",
            "CREATE TABLE journal (n INT)",
            "CREATE TABLE parent (id INT PRIMARY KEY)",
            "CREATE TABLE child (p INT, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)",
            "CREATE TRIGGER noted AFTER UPDATE ON big FOR EACH ROW INSERT INTO journal VALUES (NEW.n)",
        ],
    )
    .await;
    run_all(
        old,
        &[
            "CREATE TABLE heavy (line TEXT) ENGINE = MyISAM",
            "INSERT INTO heavy SELECT REPEAT('x', 14000) FROM big",
            "CREATE TABLE merged (n INT) ENGINE = MERGE UNION = (hits)",
        ],
    )
    .await;
    let found = pair.migrate(&["--check", "--follow", "shop"], 1).await;
    for finding in [
        "would wait too long",
        "obstacle: shop.merged",
        "wait while it is copied",
    ] {
        assert!(found.contains(finding), "{found}");
    }
    run(old, "DROP TABLE heavy, merged").await;
    let stop = CancellationToken::new();
    let traffic = &[
        "XA START 'x'",
        "UPDATE big SET n = {n}, u = -u WHERE id = {n} % 50",
        "XA END 'x'",
        "XA PREPARE 'x'",
        "TRUNCATE cache",
        "INSERT INTO cache VALUES ({n})",
        "XA COMMIT 'x'",
        "INSERT INTO hits VALUES ({n})",
        "REPLACE INTO parent VALUES ({n} % 3)",
        "INSERT INTO child VALUES ({n} % 3)",
        "DO SLEEP(0.2)",
    ];
    let writer = repeat(pair.connect_mysql().await, traffic, &stop);
    pair.migrate(&["--follow", "shop"], 0).await;
    assert_eq!(imports(new, "big").await, 1);

    run_all(
        old,
        &[
            "SET sql_log_bin = 0",
            "INSERT INTO big VALUES (-1, NULL, 0)",
            "SET sql_log_bin = 1",
            "UPDATE big SET n = 1 WHERE id = -1",
        ],
    )
    .await;
    assert!(stop_reason(new).await.contains("shop.big"));
    assert!(
        pair.migrate(&["recopy", "shop.bgi"], 1)
            .await
            .contains("neither server")
    );
    run(new, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 128").await;
    run(new, "ADMIN RECOPY MIGRATION TABLES shop.big").await;
    wait_until(120, "the import has begun", || async {
        imports(&mut pair.ilmenite.connect().await, "big").await == 2
    })
    .await;
    run(old, "INSERT INTO journal VALUES (-7)").await;
    catch_up(old, new).await;
    assert_eq!(
        value(new, "SELECT COUNT(*) FROM shop.journal WHERE n = -7").await,
        "1"
    );
    assert!(
        code(new, "ADMIN CUT OVER MIGRATION")
            .await
            .1
            .contains("recopying")
    );
    end_throttling(new).await;
    pair.migrate(&["recopy", "shop.child", "shop.cache"], 0).await;
    stop.cancel();
    writer.await.unwrap();
    assert_repaired(&pair).await;
    assert_eq!(
        [imports(new, "parent").await, imports(new, "journal").await],
        [2, 1]
    );
    assert_eq!(rows(new, "SHOW TRIGGERS FROM shop").await.len(), 1);
    assert_eq!(rows(new, "SHOW INDEX FROM shop.big").await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn xa_transaction_that_is_prepared_at_the_start_delays_the_copy() {
    let pair = ServerPair::start(&[]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(
        old,
        &[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "XA START X'ff00', 'branch'",
            "INSERT INTO shop.t VALUES (1)",
            "XA END X'ff00', 'branch'",
            "XA PREPARE X'ff00', 'branch'",
        ],
    )
    .await;
    run(old, "REVOKE XA_RECOVER_ADMIN ON *.* FROM mover").await;
    let found = pair.migrate(&["--check", "--follow", "shop"], 0).await;
    assert!(found.contains("grant XA_RECOVER_ADMIN"), "{found}");
    run(old, "GRANT XA_RECOVER_ADMIN ON *.* TO mover").await;
    let found = pair.migrate(&["--check", "--follow", "shop"], 0).await;
    assert!(found.contains("lists prepared transactions"), "{found}");
    let start = format!(
        "ADMIN CREATE MIGRATION FROM '{}' DATABASES shop WITH follow",
        pair.url
    );
    run(new, &start).await;
    wait_until(120, "the job waits", || async {
        let status = rows(&mut pair.ilmenite.connect().await, "ADMIN SHOW MIGRATIONS").await;
        status
            .concat()
            .iter()
            .any(|text| text.contains("XA transactions"))
    })
    .await;
    run(old, "XA COMMIT X'ff00', 'branch'").await;
    pair.migrate(&["--follow", "shop"], 0).await;
    assert_eq!(rows(new, "SELECT id FROM shop.t").await, [["1"]]);
    assert_eq!(imports(new, "t").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn statements_that_cannot_be_replayed_are_followed_by_copying() {
    let hides_keys = "--show-gipk-in-create-table-and-information-schema=OFF";
    let pair = ServerPair::start(&[hides_keys]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(
        old,
        &[
            "CREATE DATABASE shop",
            "CREATE DATABASE Shop",
            "CREATE DATABASE staging",
            "USE shop",
            "CREATE TABLE prices (id INT PRIMARY KEY)",
            "CREATE TABLE leaving (id INT PRIMARY KEY)",
            "CREATE TABLE keyless (n INT)",
            "INSERT INTO keyless VALUES (3), (1), (2)",
            "CREATE TABLE land (code VARCHAR(2) PRIMARY KEY) CHARSET latin1",
            "CREATE TABLE town (code VARCHAR(2), FOREIGN KEY (code) REFERENCES land (code)) CHARSET latin1",
            "CREATE TABLE parent (id INT PRIMARY KEY)",
            "CREATE TABLE spread (id INT PRIMARY KEY) PARTITION BY LINEAR HASH (id) PARTITIONS 5",
            "INSERT INTO spread VALUES (5), (6), (11), (13)",
            "CREATE TABLE notes (id INT PRIMARY KEY, body TEXT, FULLTEXT (body))",
            "CREATE VIEW found AS SELECT id FROM notes WHERE MATCH (body) AGAINST ('word')",
            "CREATE TABLE early (id INT PRIMARY KEY, p INT) ENGINE = MyISAM",
        ],
    )
    .await;
    pair.migrate(&["--follow", "shop"], 0).await;
    run_all(old, &[
"CREATE TABLE staging.prices (id INT PRIMARY KEY, cents INT, KEY (cents))",
"INSERT INTO staging.prices VALUES (1, 114)",
"RENAME TABLE prices TO staging.old, staging.prices TO prices",
"CREATE VIEW cheap AS SELECT id FROM prices WHERE cents < 200",
"UPDATE prices SET cents = cents + 1",
"RENAME TABLE leaving TO staging.leaving",
"ALTER TABLE spread TRUNCATE PARTITION p1",
"CREATE TABLE twin LIKE staging.old", "INSERT INTO twin VALUES (1)",
"ALTER TABLE keyless ADD id INT AUTO_INCREMENT PRIMARY KEY",
"CREATE TABLE stepped (n INT NOT NULL UNIQUE)", "INSERT INTO stepped VALUES (1), (2)", "SET auto_increment_increment = 5", "ALTER TABLE stepped ADD id INT AUTO_INCREMENT PRIMARY KEY",
"SET foreign_key_checks = 0", "ALTER TABLE land CONVERT TO CHARACTER SET utf8mb4", "ALTER TABLE town CONVERT TO CHARACTER SET utf8mb4", "SET foreign_key_checks = 1",
"CREATE TABLE late (p INT, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE) ENGINE = MyISAM",
"ALTER TABLE early ADD FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE",
"INSERT INTO parent VALUES (1), (2)", "INSERT INTO late VALUES (1)", "INSERT INTO early VALUES (1, 1)", "DELETE FROM parent WHERE id = 1",
"CREATE TABLE Shop.parent (id INT PRIMARY KEY)", "INSERT INTO Shop.parent VALUES (9)", "DROP DATABASE Shop",
"CREATE TABLE tags (s SET('', 'a')) CHARSET latin1", "INSERT INTO tags VALUES (1), (3)", "ALTER TABLE tags CONVERT TO CHARACTER SET utf8mb4",
"CREATE EVENT tidy ON SCHEDULE EVERY 1 DAY DISABLE DO DO 1", "SET collation_connection = latin1_swedish_ci, sql_mode = ''", "ALTER EVENT tidy COMMENT 'changed'", "CREATE TABLE moods (e ENUM('ä', '😀')) CHARSET utf8mb4", "INSERT INTO moods VALUES (2)",
"SET sql_generate_invisible_primary_key = ON", "CREATE TABLE numbered (n INT)", "INSERT INTO numbered VALUES (5)",
]).await;
    assert_repaired(&pair).await;
    assert_eq!(imports(new, "parent").await, 1);

    run_all(
        old,
        &[
            "CREATE TRIGGER staging.onward AFTER INSERT ON staging.old FOR EACH ROW \
             INSERT INTO shop.twin VALUES (NEW.id)",
            "SET binlog_format = STATEMENT",
            "INSERT INTO staging.old VALUES (2)",
        ],
    )
    .await;
    assert!(stop_reason(new).await.contains("uses the database shop"));
    run_all(new, &["SET GLOBAL sql_replica_skip_counter = 1", "START REPLICA"]).await;
    pair.migrate(&["recopy", "shop.twin"], 0).await;
    assert_repaired(&pair).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn job_continues_with_a_new_password_and_after_a_failover_of_the_source() {
    let (mut pair, standby) = tokio::join!(ServerPair::start(&[]), ServerPair::start(&["--server-id=2"]));
    let (old, promoted) = (
        &mut pair.connect_mysql().await,
        &mut standby.connect_mysql().await,
    );
    run_all(
        old,
        &[
            "RESET BINARY LOGS AND GTIDS",
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
        ],
    )
    .await;
    pair.migrate(&["--follow", "shop"], 0).await;
    run_all(
        old,
        &[
            "SET sql_log_bin = 0",
            "ALTER USER mover IDENTIFIED BY 'rotated'",
            "SET sql_log_bin = 1",
            "INSERT INTO shop.t VALUES (1)",
        ],
    )
    .await;
    pair.url = format!("mysql://mover:rotated@127.0.0.1:{}", pair.mysql.port());
    assert_repaired(&pair).await;

    pair.migrate(&["--check", "--follow", "shop"], 0).await;
    pair.url.clone_from(&standby.url);
    assert!(
        pair.migrate(&["--follow", "shop"], 1)
            .await
            .contains("lacks transactions")
    );
    crate::support::replication::follow(promoted, pair.mysql.port()).await;
    catch_up(old, promoted).await;
    run_all(
        promoted,
        &[
            "STOP REPLICA",
            "RESET REPLICA ALL",
            "INSERT INTO shop.t VALUES (2)",
        ],
    )
    .await;
    pair.migrate(&["--follow", "shop"], 0).await;
    pair.migrate(&["cut-over", "--yes"], 0).await;
    assert_eq!(code(promoted, "DELETE FROM shop.t").await.0, 1290);
    assert_eq!(
        rows(&mut pair.ilmenite.connect().await, "SELECT id FROM shop.t").await,
        [["1"], ["2"]]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn snapshot_does_not_block_a_schema_change_after_it_has_read_a_table() {
    let pair = ServerPair::start(&["--cte-max-recursion-depth=10000"]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(old, &["CREATE DATABASE shop", "USE shop", "CREATE TABLE parent (id INT PRIMARY KEY)",
"CREATE TABLE child (p INT, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)", "INSERT INTO parent VALUES (1)",
"INSERT INTO child WITH RECURSIVE s (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 10000) \
             SELECT 1 FROM s"]).await;
    run(new, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 128").await;
    run(
        new,
        &format!(
            "ADMIN CREATE MIGRATION FROM '{}' DATABASES shop WITH follow",
            pair.url
        ),
    )
    .await;
    wait_until(120, "the child has been read", || async {
        pair.ilmenite.log().contains("step=write&ingest")
    })
    .await;
    run_all(
        old,
        &["SET lock_wait_timeout = 20", "RENAME TABLE parent TO elder"],
    )
    .await;
    end_throttling(new).await;
    pair.migrate(&["--follow", "shop"], 0).await;
    assert_repaired(&pair).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn rows_that_precede_the_copied_definition_do_not_stop_the_job() {
    let mut pair = ServerPair::start(&[]).await;
    pair.ilmenite.kill();
    pair.ilmenite
        .set_failpoints(&["migrate::start_read=sleep(3000)".into()]);
    pair.ilmenite.restart().await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(
        old,
        &[
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE t (id INT PRIMARY KEY, n INT)",
            "CREATE TABLE gone LIKE t",
        ],
    )
    .await;
    run(
        new,
        &format!(
            "ADMIN CREATE MIGRATION FROM '{}' DATABASES shop WITH follow",
            pair.url
        ),
    )
    .await;
    wait_until(120, "the database exists", || async {
        pair.ilmenite.log().contains("CREATE DATABASE")
    })
    .await;
    run_all(
        old,
        &[
            "DO SLEEP(1)",
            "INSERT INTO t VALUES (1, 1)",
            "INSERT INTO gone VALUES (1, 1)",
            "ALTER TABLE t DROP n",
            "DROP TABLE gone",
        ],
    )
    .await;
    pair.migrate(&["--follow", "shop"], 0).await;
    assert_repaired(&pair).await;
}
