//! Tests how a replica applies rows, keeps clients from writing, and handles local indexes.

use std::sync::atomic::Ordering;

use ilmenite_testkit::by_tier;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::cluster::Cluster;
use crate::support::load::{self, WriteWorkload};
use crate::support::replication::{
    assert_same_rows, catch_up, follow, replica_status, start_source, stop_reason,
};
use crate::support::{Server, admin_check, code, job, rows, run, value, wait_until};

/// A source and a replica that follows it, with a connection to each.
struct Pair {
    source: Conn,
    replica: Conn,
    source_server: Server,
    replica_server: Server,
}

impl Pair {
    async fn start(replica_args: &[&str]) -> Pair {
        let (source_server, replica_server) =
            tokio::join!(start_source(&[]), Server::with_args(replica_args));
        let mut pair = Pair {
            source: source_server.connect().await,
            replica: replica_server.connect().await,
            source_server,
            replica_server,
        };
        pair.follow().await;
        pair
    }

    async fn follow(&mut self) {
        follow(&mut self.replica, self.source_server.address().port()).await;
    }

    /// Runs statements on the source, and waits until the replica has applied them.
    async fn replicate(&mut self, statements: &[&str]) {
        run_all(&mut self.source, statements).await;
        catch_up(&mut self.source, &mut self.replica).await;
    }

    async fn assert_same(&mut self, table: &str) {
        assert_same_rows(&mut self.source, &mut self.replica, table).await;
        admin_check(&mut self.replica, table).await;
    }

    /// Runs a statement on the replica while it does not follow the source.
    async fn diverge(&mut self, statement: &str) {
        run_all(
            &mut self.replica,
            &["STOP REPLICA", "RESET REPLICA ALL", statement],
        )
        .await;
        self.follow().await;
    }

    async fn is_unique(&mut self, index: &str) -> Option<bool> {
        let query =
            format!("SELECT non_unique FROM information_schema.statistics WHERE index_name = '{index}'");
        let found = rows(&mut self.replica, &query).await;
        found.first().map(|row| row[0] == "0")
    }
}

async fn run_all(conn: &mut Conn, statements: &[&str]) {
    for statement in statements {
        run(conn, statement).await;
    }
}

#[tokio::test]
async fn rows_are_found_by_every_kind_of_key() {
    let mut pair = Pair::start(&[]).await;
    let columns = "a INT NOT NULL, b VARCHAR(9) COLLATE utf8mb4_0900_ai_ci NOT NULL, u INT, f FLOAT, j JSON, \
                   v INT AS (a + 1), s INT AS (v * 2) STORED";
    let keys = [
        ", PRIMARY KEY (a), UNIQUE (u))",
        ", PRIMARY KEY (b(3), a), UNIQUE (u), KEY ((u + 1)))",
        ", PRIMARY KEY (a DESC))",
        ", UNIQUE (a))",
        ", UNIQUE (u))",
        ", KEY (b))",
        ")",
        ", PRIMARY KEY (a)) PARTITION BY HASH (a) PARTITIONS 3",
        ", KEY (u)) PARTITION BY HASH (v) PARTITIONS 3",
    ];
    for (at, key) in keys.iter().enumerate() {
        run(&mut pair.source, &format!("CREATE TABLE t{at} ({columns}{key}")).await;
    }
    // The replica applies all the changes in one batch, so later rows depend on uncommitted earlier rows.
    catch_up(&mut pair.source, &mut pair.replica).await;
    run(&mut pair.replica, "STOP REPLICA").await;
    let changes = [
        "INSERT INTO @ (a, b, u, f, j) VALUES (1, 'x', 1, 0.1, '[1]'), (2, 'X', 2, NULL, '{}'), \
         (3, 'y', NULL, 1.2345678, NULL), (4, 'y', NULL, 1.2345679, NULL)",
        "BEGIN",
        "UPDATE @ SET u = 9 WHERE a = 1",
        "UPDATE @ SET u = 1 WHERE a = 2",
        "UPDATE @ SET u = 2 WHERE a = 1",
        "COMMIT",
        "UPDATE @ SET a = a + 1 ORDER BY a DESC",
        "UPDATE @ SET j = '[2]', b = 'Y' WHERE a = 5",
        "DELETE FROM @ WHERE a = 4",
        "INSERT INTO @ (a, b) VALUES (4, 'again')",
    ];
    for at in 0..keys.len() {
        for change in changes {
            run(&mut pair.source, &change.replace('@', &format!("t{at}"))).await;
        }
    }
    run(&mut pair.replica, "START REPLICA").await;
    pair.replicate(&[
        "CREATE TABLE twins (b VARCHAR(9) COLLATE utf8mb4_0900_ai_ci, x BINARY(3))",
        "INSERT INTO twins VALUES ('a', 'k'), ('A', 'k'), ('a', 'k'), ('a', 'k'), (NULL, NULL), ('', NULL)",
    ])
    .await;
    pair.replicate(&[
        "DELETE FROM twins WHERE BINARY b = 'a' LIMIT 1",
        "UPDATE twins SET x = 'm' WHERE BINARY b = 'a' LIMIT 1",
        "DELETE FROM twins WHERE BINARY b = 'A' OR b = ''",
    ])
    .await;
    for at in 0..keys.len() {
        pair.assert_same(&format!("t{at}")).await;
    }
    pair.assert_same("twins").await;
}

#[tokio::test]
async fn differing_rows_stop_the_stream_with_table_key_and_reason() {
    let mut pair = Pair::start(&[]).await;
    pair.replicate(&[
        "CREATE TABLE t (id INT PRIMARY KEY, v INT, u INT, UNIQUE (u))",
        "INSERT INTO t VALUES (1, 10, 1), (2, 20, 2)",
    ])
    .await;
    let cases = [
        (
            "DELETE FROM t WHERE id = 1",
            "UPDATE t SET v = 11 WHERE id = 1",
            "the row (id=1) that the source updated does not exist",
            "INSERT INTO t VALUES (1, 10, 1)",
        ),
        (
            "UPDATE t SET v = 21 WHERE id = 2",
            "DELETE FROM t WHERE id = 2",
            "the row (id=2) differs in column 'v': the source had 20, the replica has 21",
            "UPDATE t SET v = 20 WHERE id = 2",
        ),
        (
            "INSERT INTO t VALUES (9, 0, 3)",
            "INSERT INTO t VALUES (3, 30, 3)",
            "Duplicate entry '3' for key 't.u'",
            "DELETE FROM t WHERE id = 9",
        ),
        (
            "ALTER TABLE t ADD extra INT",
            "INSERT INTO t VALUES (4, 40, 4)",
            "the source logs 3 columns, but the table has 4",
            "ALTER TABLE t DROP extra",
        ),
    ];
    for (damage, change, reason, repair) in cases {
        pair.diverge(damage).await;
        run(&mut pair.source, change).await;
        let message = stop_reason(&mut pair.replica).await;
        assert!(
            message.contains("'test.t'") && message.contains(reason),
            "{message}"
        );
        pair.diverge(repair).await;
        pair.replicate(&[]).await;
        pair.assert_same("t").await;
    }
}

#[tokio::test]
async fn rows_of_a_followed_table_expire_only_after_the_reset() {
    let mut pair = Pair::start(&[]).await;
    let ttl = "TTL = at + INTERVAL 1 DAY TTL_JOB_INTERVAL = '1s'";
    pair.replicate(&["CREATE TABLE t (id INT PRIMARY KEY, at DATE)"])
        .await;
    pair.diverge(&format!("ALTER TABLE t {ttl}")).await;
    pair.replicate(&["INSERT INTO t VALUES (1, '2001-01-01')"]).await;
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    pair.assert_same("t").await;
    let jobs = "SELECT COUNT(*) FROM information_schema.ddl_jobs WHERE JOB_TYPE = 'expire rows'";
    assert_eq!(value(&mut pair.replica, jobs).await, "0");
    run_all(&mut pair.replica, &["STOP REPLICA", "RESET REPLICA ALL"]).await;
    crate::support::within(120, "the expiry", async {
        while value(&mut pair.replica, "SELECT COUNT(*) FROM t").await != "0" {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn followed_tables_are_read_only_on_every_node_until_the_reset() {
    let (source_server, cluster) = tokio::join!(start_source(&[]), Cluster::start(2, &[], &[]));
    let mut source = source_server.connect().await;
    let mut control = cluster.nodes[0].connect().await;
    let other = &cluster.nodes[1];
    let (mut client, mut earlier) = (other.connect().await, other.connect().await);
    let tables = [
        "CREATE DATABASE own",
        "CREATE TABLE own.parent (id INT PRIMARY KEY)",
        "INSERT INTO own.parent VALUES (1), (2)",
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, p INT, \
         FOREIGN KEY (p) REFERENCES own.parent (id) ON DELETE CASCADE) AUTO_ID_CACHE = 100",
        "INSERT INTO t (p) VALUES (1)",
        "CREATE VIEW own.through AS SELECT * FROM t",
    ];
    run_all(&mut source, &tables).await;
    run_all(&mut client, &tables).await;
    let insert = client.prep("INSERT INTO t (p) VALUES (?)").await.unwrap();
    let update = client.prep("UPDATE t SET p = 1 WHERE id = ?").await.unwrap();
    client.exec_drop(&update, (1,)).await.unwrap();
    run_all(&mut earlier, &["BEGIN", "INSERT INTO t VALUES (500, NULL)"]).await;

    let executed = value(&mut source, "SELECT @@GLOBAL.gtid_executed").await;
    run(&mut control, &format!("SET GLOBAL gtid_purged = '{executed}'")).await;
    run(&mut control, "CHANGE REPLICATION FILTER REPLICATE_DO_DB = (test)").await;
    follow(&mut control, source_server.address().port()).await;

    assert_eq!(code(&mut earlier, "COMMIT").await.0, 1290);
    for statement in [&insert, &update] {
        let refused = client.exec_drop(statement, (1,)).await;
        assert!(
            matches!(&refused, Err(mysql_async::Error::Server(e)) if e.code == 1290),
            "{refused:?}"
        );
    }
    let file = other.dir().join("rows.txt");
    std::fs::write(&file, "7\t1\n").unwrap();
    for statement in [
        "INSERT INTO t VALUES (7, 1)",
        "REPLACE INTO t SELECT 7, 1",
        "UPDATE t SET p = 2 WHERE id = 99",
        "DELETE FROM t",
        "UPDATE own.parent JOIN t ON t.p = parent.id SET t.p = 2",
        "UPDATE own.through SET p = 2",
        "DELETE FROM own.parent WHERE id = 1",
        "TRUNCATE t",
        &format!("LOAD DATA INFILE '{}' INTO TABLE t", file.display()),
        &format!("IMPORT INTO t FROM '{}'", file.display()),
    ] {
        let (code, message) = code(&mut client, statement).await;
        assert_eq!(code, 1290, "{statement}: {message}");
    }
    let allowed = [
        "UPDATE own.parent JOIN t ON t.id + 1 = parent.id SET parent.id = 3",
        "DELETE FROM own.parent WHERE id = 3",
        "SELECT * FROM t FOR UPDATE",
        "CREATE TEMPORARY TABLE scratch (id INT)",
        "INSERT INTO scratch SELECT id FROM t",
    ];
    run_all(&mut client, &allowed).await;

    // The second node has reserved the values 2 to 100, which the source now uses.
    run(&mut source, "INSERT INTO t (p) VALUES (1), (1), (1)").await;
    catch_up(&mut source, &mut control).await;
    assert_same_rows(&mut source, &mut client, "t").await;
    run_all(&mut control, &["STOP REPLICA"]).await;
    assert_eq!(code(&mut client, "DELETE FROM t").await.0, 1290);
    run(&mut control, "RESET REPLICA ALL").await;
    client.exec_drop(&insert, (1,)).await.unwrap();
    run(&mut control, "INSERT INTO t (p) VALUES (1)").await;
    assert_eq!(
        value(&mut client, "SELECT COUNT(*) FROM t WHERE id > 4").await,
        "2"
    );
}

#[tokio::test]
async fn duplicate_in_a_local_unique_index_is_reported_and_applied() {
    let mut pair = Pair::start(&[]).await;
    pair.replicate(&[
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, c INT)",
        "INSERT INTO t VALUES (1, 1, 1, 1), (2, 2, 2, 2)",
    ])
    .await;
    run(
        &mut pair.replica,
        "ALTER TABLE t ADD UNIQUE ua (a), ADD UNIQUE uc (c)",
    )
    .await;
    // The source logs these rows in key order, so each value is briefly in two rows.
    pair.replicate(&["UPDATE t SET a = a + 1, c = 3 - c"]).await;
    assert_eq!(pair.is_unique("ua").await, Some(true));

    pair.replicate(&[
        "INSERT INTO t VALUES (3, 2, 3, 3)",
        "INSERT INTO t VALUES (4, 2, 4, 4)",
    ])
    .await;
    job::wait_for_all(&mut pair.replica, 60).await;
    assert_eq!(pair.is_unique("ua").await, Some(false));
    let by_index = "SELECT GROUP_CONCAT(id ORDER BY id) FROM t FORCE INDEX (ua) WHERE a = 2";
    assert_eq!(value(&mut pair.replica, by_index).await, "1,3,4");

    // A postponed build stays in the queue, where it would hold up a drop indefinitely.
    run(&mut pair.replica, "SET ilmenite_ddl_postpone_publish = ON").await;
    run(&mut pair.replica, "ALTER TABLE t ADD UNIQUE ub (b)").await;
    let build = job::newest(&mut pair.replica).await.id;
    pair.replicate(&["UPDATE t SET b = 1 WHERE id = 4"]).await;
    job::wait_for_all(&mut pair.replica, 60).await;
    let failed = job::by_id(&mut pair.replica, build).await;
    assert!(
        failed.comments.contains("Duplicate entry '1' for key 't.ub'"),
        "{failed:?}"
    );
    assert_eq!(pair.is_unique("ub").await, None);

    run(&mut pair.replica, "ALTER TABLE t ADD INDEX kb (b)").await;
    pair.replicate(&["UPDATE t SET c = 4 WHERE id = 1"]).await;
    job::wait_for_all(&mut pair.replica, 60).await;
    assert_eq!(pair.is_unique("uc").await, Some(false));

    pair.assert_same("t").await;
    let reports = "SELECT CONCAT_WS(' ', db_name, table_name, index_name, entry, source_position <> '') \
                   FROM information_schema.replica_duplicates ORDER BY index_name";
    let expected = [["test t ua 2 1"], ["test t ub 1 1"], ["test t uc 4 1"]];
    assert_eq!(rows(&mut pair.replica, reports).await, expected);
    let log = pair.replica_server.log();
    assert!(log.contains("duplicate in a local unique index"), "{log}");
    assert!(!log.contains("[entry="), "the log shows a row's value: {log}");
}

#[tokio::test]
async fn indexes_built_while_the_stream_applies_match_their_table() {
    let mut pair = Pair::start(&[]).await;
    let count = by_tier(300, 20_000);
    load::create(&mut pair.source, count).await;
    pair.replicate(&[]).await;
    let mut workload = WriteWorkload::new(2, count, 58);
    workload.start(pair.source_server.opts(), false).await;
    for index in ["INDEX by_k (k, c)", "UNIQUE by_id (k, id)"] {
        let acknowledged = || workload.acknowledged.load(Ordering::Relaxed);
        let wanted = acknowledged() + 20;
        wait_until(60, "the source takes writes", || async {
            acknowledged() >= wanted
        })
        .await;
        run(&mut pair.replica, &format!("ALTER TABLE w ADD {index}")).await;
    }
    workload.stop().await;
    pair.replicate(&[]).await;
    pair.assert_same("w").await;
    assert_eq!(pair.is_unique("by_id").await, Some(true));
}

#[tokio::test(flavor = "multi_thread")]
async fn large_transaction_runs_during_the_build_of_a_unique_index() {
    let mut pair = Pair::start(&["--memory-limit", "256MiB"]).await;
    pair.replicate(&["CREATE TABLE t (id INT PRIMARY KEY, a INT, v MEDIUMTEXT)"])
        .await;
    // Each open transaction keeps the replica's build in one state.
    let (mut first, mut reader) = (
        pair.replica_server.connect().await,
        pair.replica_server.connect().await,
    );
    run(&mut first, "BEGIN; SELECT * FROM t").await;
    run(
        &mut pair.replica,
        "SET ilmenite_ddl_async = ON; CREATE UNIQUE INDEX slow ON t (a)",
    )
    .await;
    let id = job::newest(&mut pair.replica).await.id;
    job::wait_until_blocked(&mut pair.replica, id, "delete only", &first).await;
    run(&mut reader, "BEGIN; SELECT * FROM t").await;
    run(&mut first, "COMMIT").await;
    job::wait_until_blocked(&mut pair.replica, id, "write only", &reader).await;
    let server = &pair.replica_server;
    let fill = "INSERT INTO t WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 700) \
                SELECT i, i, REPEAT('x', 60000) FROM n";
    run(&mut pair.source, fill).await;
    let has_rows = || async { value(&mut server.connect().await, "SELECT COUNT(*) FROM t").await == "700" };
    wait_until(120, "the rows arrive", has_rows).await;
    run(&mut reader, "COMMIT").await;
    pair.replicate(&[]).await;
    job::wait_for_all(&mut pair.replica, 60).await;
    let indexed = "SELECT COUNT(a) FROM t FORCE INDEX (slow)";
    assert_eq!(value(&mut pair.replica, indexed).await, "700");
}

#[tokio::test]
async fn transaction_larger_than_the_write_buffer_is_applied_atomically() {
    // With this memory limit, a transaction moves its writes to the store every 8 MiB.
    let mut pair = Pair::start(&["--memory-limit", "512MiB"]).await;
    let count = by_tier(200, 4000);
    let fill = format!(
        "INSERT INTO t (v) WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < \
         {count}) SELECT REPEAT('x', 60000) FROM n"
    );
    pair.replicate(&[
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE, v MEDIUMTEXT)",
        "SET cte_max_recursion_depth = 10000",
        "BEGIN",
        &fill,
        "COMMIT",
    ])
    .await;
    run(&mut pair.replica, "STOP REPLICA").await;
    run_all(
        &mut pair.source,
        &["UPDATE t SET u = id", "UPDATE t SET u = -u, v = 'y'"],
    )
    .await;
    run(&mut pair.replica, "START REPLICA").await;
    let states = ["0".to_owned(), count.to_string()];
    let is_applied = || async {
        let replica = &mut pair.replica_server.connect().await;
        assert_eq!(replica_status(replica).await["Last_SQL_Error"], "");
        let counts = rows(replica, "SELECT COUNT(u), COUNT(IF(u < 0, 1, NULL)) FROM t").await;
        assert!(counts[0].iter().all(|count| states.contains(count)), "{counts:?}");
        counts[0][1] == states[1]
    };
    wait_until(600, "both updates are applied", is_applied).await;
    pair.assert_same("t").await;

    run_all(
        &mut pair.replica,
        &["STOP REPLICA", "RESET REPLICA ALL", "INSERT INTO t () VALUES ()"],
    )
    .await;
    assert_eq!(
        value(
            &mut pair.replica,
            "SELECT COUNT(*) FROM t WHERE id >= LAST_INSERT_ID()"
        )
        .await,
        "1"
    );
}

#[tokio::test]
async fn applier_waits_for_table_locks_and_counts_modified_rows() {
    let mut pair = Pair::start(&[]).await;
    pair.replicate(&["CREATE TABLE t (id INT PRIMARY KEY)", "INSERT INTO t VALUES (1)"])
        .await;
    let prepare = ["FLUSH STATS_DELTA *.*", "ANALYZE TABLE t", "LOCK TABLES t READ"];
    run_all(&mut pair.replica, &prepare).await;
    run(&mut pair.source, "INSERT INTO t VALUES (2), (3)").await;
    let written = value(&mut pair.source, "SELECT @@GLOBAL.gtid_executed").await;
    let times_out = format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{written}', 1)");
    assert_eq!(value(&mut pair.replica, &times_out).await, "1");
    run(&mut pair.replica, "UNLOCK TABLES").await;
    pair.replicate(&[]).await;

    // The rows are counted just after their commit.
    let server = &pair.replica_server;
    wait_until(60, "the modified rows are counted", || async {
        let mut conn = server.connect().await;
        run(&mut conn, "FLUSH STATS_DELTA *.*").await;
        let counted = "SHOW STATS_META WHERE Table_name = 't' AND Modify_count >= 2";
        !rows(&mut conn, counted).await.is_empty()
    })
    .await;
}
