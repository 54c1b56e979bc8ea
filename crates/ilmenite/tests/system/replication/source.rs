//! Tests the production of the binary log: which rows it has, and how it survives restarts and failover.

use std::time::Duration;

use ilmenite_oracle::Mysqld;
use ilmenite_testkit::{by_tier, data_directory, data_root, rounds};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::cluster::Cluster;
use crate::support::replication::{
    assert_same_rows, catch_up, follow, replica_status, start_source, stop_reason,
};
use crate::support::{
    Server, binary, mysqld_program, output, reserve_port, rows, run, value, wait_until, within,
};

/// Transactions whose net changes are hard to replay. They use the tables in `TABLES`.
const WORKLOAD: &[&str] = &[
    "CREATE TABLE uniq (id INT PRIMARY KEY, u INT UNIQUE, s VARCHAR(9), UNIQUE KEY e ((lower(s))))",
    "INSERT INTO uniq VALUES (1, 1, 'a'), (2, 2, 'b'), (3, 3, 'c'), (4, 4, 'd')",
    "UPDATE uniq SET u = u + 1 ORDER BY u DESC",
    "UPDATE uniq SET id = id + 1 ORDER BY id DESC",
    "BEGIN",
    "UPDATE uniq SET s = 'x' WHERE id = 2",
    "UPDATE uniq SET s = 'A' WHERE id = 3",
    "UPDATE uniq SET s = 'B' WHERE id = 2",
    "COMMIT",
    "REPLACE INTO uniq VALUES (1, 5, 'c')",
    "CREATE TABLE parent (id INT PRIMARY KEY, u INT UNIQUE)",
    "CREATE TABLE child (id INT PRIMARY KEY, p INT, q INT, \
     FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE, \
     FOREIGN KEY (q) REFERENCES parent (id) ON DELETE SET NULL)",
    "INSERT INTO parent VALUES (1, 1), (2, 2), (3, 3), (4, 4)",
    "INSERT INTO child VALUES (1, 1, 2), (2, 2, 3), (3, 3, 3), (4, 4, NULL)",
    "UPDATE parent SET u = u + 1 ORDER BY u DESC",
    "DELETE FROM parent WHERE id = 2",
    "UPDATE parent SET id = 9 WHERE id = 4",
    "CREATE TABLE converted (id INT PRIMARY KEY, s SET('', 'a'), d DATE, t TIME(2)) CHARSET latin1",
    "INSERT INTO converted VALUES (1, 1, '2020-01-02', '00:00:01.99'), (2, 3, NULL, NULL)",
    "ALTER TABLE converted MODIFY d JSON",
    "ALTER TABLE converted CONVERT TO CHARACTER SET utf8mb4",
    "ALTER TABLE converted MODIFY s INT",
    "SET sql_mode = 'TIME_TRUNCATE_FRACTIONAL'",
    "ALTER TABLE converted MODIFY t TIME(1)",
    "SET sql_mode = DEFAULT",
    "CREATE TABLE keyless (a INT, b TEXT, c INT AS (a * 2), d INT INVISIBLE DEFAULT 7, \
     e INT AS (a + 1) STORED)",
    "INSERT INTO keyless (a, b) VALUES (1, 'x'), (1, 'x'), (2, 'x'), (3, NULL), (3, NULL)",
    "UPDATE keyless SET a = a + 1",
    "DELETE FROM keyless WHERE a = 4 LIMIT 1",
    "CREATE TABLE parts (id INT, k VARCHAR(9), v INT, PRIMARY KEY (k, id)) \
     PARTITION BY HASH (id) PARTITIONS 3",
    "INSERT INTO parts VALUES (1, 'a', 1), (2, 'a', 2), (3, 'b', 3)",
    "UPDATE parts SET id = id + 1 ORDER BY id DESC",
    "ALTER TABLE parts DROP PRIMARY KEY, ADD PRIMARY KEY (k, v) PARTITION BY KEY (k) PARTITIONS 2",
    "ALTER TABLE parts MODIFY k CHAR(9) COLLATE utf8mb4_general_ci",
    "UPDATE parts SET id = 0 WHERE v > 1",
    "ALTER TABLE parts MODIFY id INT AUTO_INCREMENT, ADD KEY (id)",
    "ALTER TABLE keyless ORDER BY a DESC",
    "UPDATE keyless SET b = 'y' WHERE a = 3",
    "CREATE TEMPORARY TABLE scratch (a INT)",
    "INSERT INTO scratch VALUES (1)",
    "BEGIN",
    "INSERT INTO parts VALUES (7, 'rolled', 7)",
    "ROLLBACK",
];
const TABLES: [&str; 7] = ["converted", "uniq", "parent", "child", "keyless", "parts", "busy"];

/// Schema changes that copy or rewrite the rows of `busy` while it is being written.
const REWRITES: &[&str] = &[
    "ADD COLUMN added INT NOT NULL DEFAULT 5 FIRST",
    "MODIFY v VARCHAR(20)",
    "ADD COLUMN twice BIGINT AS (id * 2) STORED",
    "PARTITION BY HASH (id) PARTITIONS 3",
    "MODIFY id BIGINT UNSIGNED",
    "DROP PRIMARY KEY, ADD PRIMARY KEY (id, added) PARTITION BY KEY (added) PARTITIONS 2",
    "DROP PRIMARY KEY, ADD PRIMARY KEY (id) REMOVE PARTITIONING",
    "PARTITION BY HASH (id) PARTITIONS 2",
    "REMOVE PARTITIONING",
    "DROP COLUMN added",
];

/// Writes to `busy` until the connection fails or the task is aborted.
async fn write(mut conn: Conn) {
    for n in 0.. {
        let sql = match n % 4 {
            0 => format!("DELETE FROM busy WHERE id = {}", n % 41),
            1 => format!("UPDATE busy SET v = v + 1 WHERE id % 7 = {}", n % 7),
            _ => format!("REPLACE INTO busy (id, v) VALUES ({}, {n})", n % 43),
        };
        if let Err(mysql_async::Error::Io(_) | mysql_async::Error::Driver(_)) = conn.query_drop(sql).await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(3)).await;
    }
}

async fn create_busy(conn: &mut Conn) {
    run(conn, "CREATE TABLE busy (id INT PRIMARY KEY, v INT)").await;
    run(
        conn,
        "INSERT INTO busy VALUES (1, 1), (2, 2), (100, 100), (101, 101)",
    )
    .await;
}

/// Stops a task that runs `write`, and waits until its last statement has ended.
async fn stop_writing(writing: tokio::task::JoinHandle<()>, conn: &mut Conn) {
    writing.abort();
    drop(writing.await);
    let writers = "SELECT COUNT(*) FROM information_schema.processlist WHERE id <> CONNECTION_ID() \
                   AND user = 'root' AND command NOT LIKE 'Binlog%'";
    let ended = async {
        while value(conn, writers).await != "0" {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    within(120, "closing the writer's connection", ended).await;
}

async fn executed(conn: &mut Conn) -> String {
    value(conn, "SELECT @@GLOBAL.gtid_executed").await
}

/// Returns all events of the log, as SHOW BINLOG EVENTS describes them.
async fn all_events(conn: &mut Conn) -> Vec<Vec<String>> {
    events_from_file(conn, 0).await
}

/// Returns the events of the log without those of its `first` oldest files.
async fn events_from_file(conn: &mut Conn, first: usize) -> Vec<Vec<String>> {
    executed(conn).await;
    let mut events = Vec::new();
    for file in &rows(conn, "SHOW BINARY LOGS").await[first..] {
        events.extend(rows(conn, &format!("SHOW BINLOG EVENTS IN '{}'", file[0])).await);
    }
    events
}

async fn wait_for_rotation(conn: &mut Conn) {
    let files = rows(conn, "SHOW BINARY LOGS").await.len();
    let rotated = async {
        while rows(conn, "SHOW BINARY LOGS").await.len() == files {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    within(120, "filling a file", rotated).await;
}

async fn assert_no_gaps(conn: &mut Conn) {
    let (events, executed) = (all_events(conn).await, executed(conn).await);
    let gtids = events.iter().filter(|event| event[2] == "Gtid");
    let numbers: Vec<&str> = gtids.map(|event| event[5].rsplit(':').next().unwrap()).collect();
    let expected: Vec<String> = (1..=numbers.len()).map(|n| format!("{n}'")).collect();
    assert_eq!(numbers, expected);
    assert!(executed.ends_with(&format!(":1-{}", numbers.len())), "{executed}");
}

/// Runs the workload on a new source, and compares `replica` with it.
async fn check_workload(replica: &mut Conn) {
    let source = start_source(&[]).await;
    let conn = &mut source.connect().await;
    follow(replica, source.address().port()).await;
    for sql in WORKLOAD {
        run(conn, sql).await;
    }
    create_busy(conn).await;
    let writing = tokio::spawn(write(source.connect().await));
    for change in REWRITES {
        run(conn, &format!("ALTER TABLE busy {change}")).await;
    }
    stop_writing(writing, conn).await;
    catch_up(conn, replica).await;
    for table in TABLES {
        assert_same_rows(conn, replica, table).await;
    }

    let before = all_events(conn).await.len();
    for change in REWRITES {
        run(
            conn,
            &format!("ALTER TABLE busy {}", change.replace("twice", "again")),
        )
        .await;
    }
    let events = all_events(conn).await.split_off(before);
    assert!(events.iter().all(|event| event[2] != "Table_map"), "{events:?}");
    assert_no_gaps(conn).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_ends_up_equal_after_moved_keys_cascades_and_rewrites() {
    let replica = Server::start().await;
    check_workload(&mut replica.connect().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn mysql_ends_up_equal_after_moved_keys_cascades_and_rewrites() {
    let options = ["--gtid-mode=ON", "--enforce-gtid-consistency=ON"];
    let mysql = Mysqld::start(&mysqld_program(), &data_root(), &options)
        .await
        .unwrap();
    let url = format!("mysql://root@127.0.0.1:{}?prefer_socket=false", mysql.port());
    let replica = &mut Conn::from_url(url).await.unwrap();
    run(replica, "CREATE DATABASE test; USE test").await;
    check_workload(replica).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_survives_kills_expires_and_never_hides_a_period_without_the_flag() {
    let (mut source, replica) = (start_source(&["--server-id", "77"]).await, Server::start().await);
    let (mut conn, replica) = (source.connect().await, &mut replica.connect().await);
    assert_eq!(value(&mut conn, "SELECT @@server_id").await, "77");
    run(&mut conn, "SET GLOBAL max_binlog_size = 4096").await;
    create_busy(&mut conn).await;
    follow(replica, source.address().port()).await;
    for _ in 0..rounds(2, 30) {
        // If the whole log were read beside the writer, each round would multiply its size.
        let before = all_events(&mut conn).await;
        let newest = rows(&mut conn, "SHOW BINARY LOGS").await.len() - 1;
        let writing = tokio::spawn(write(source.connect().await));
        wait_for_rotation(&mut conn).await;
        let seen = events_from_file(&mut conn, newest).await;
        source.kill();
        writing.await.unwrap();
        source.restart().await;
        conn = source.connect().await;
        assert!(all_events(&mut conn).await.starts_with(&before));
        assert!(events_from_file(&mut conn, newest).await.starts_with(&seen));
    }
    assert_no_gaps(&mut conn).await;
    catch_up(&mut conn, replica).await;
    assert_same_rows(&mut conn, replica, "busy").await;

    run(&mut conn, "SET GLOBAL binlog_expire_logs_seconds = 1").await;
    let has_expired = || async {
        let conn = &mut source.connect().await;
        // A rotation triggers the expiry, which otherwise runs every ten seconds.
        run(conn, "FLUSH BINARY LOGS").await;
        !value(conn, "SELECT @@gtid_purged").await.is_empty()
    };
    wait_until(60, "the first file expires", has_expired).await;
    assert!(source.metric("ilmenite_binlog_lag_seconds").await < 60.0);

    source.stop().await;
    source.set_args(&["--log-bin=false"]);
    source.restart().await;
    assert_eq!(value(&mut source.connect().await, "SELECT @@log_bin").await, "0");
    run(&mut source.connect().await, "DELETE FROM busy").await;
    source.stop().await;
    source.set_args(&["--log-bin"]);
    source.restart().await;
    run(replica, "STOP REPLICA").await;
    run(replica, "START REPLICA").await;
    let reason = stop_reason(replica).await;
    assert_eq!(replica_status(replica).await["Last_IO_Errno"], "1236", "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn owner_without_the_flag_continues_the_log_after_a_failover() {
    let mut cluster = Cluster::start(1, &[], &["--log-bin"]).await;
    let mut other = Server::stopped(Some(cluster.store.url()), &[]);
    other.set_port(reserve_port());
    other.restart().await;
    let replica = Server::start().await;
    let (conn, replica) = (&mut other.connect().await, &mut replica.connect().await);
    run(conn, "SET GLOBAL max_binlog_size = 4096").await;
    create_busy(conn).await;
    follow(replica, other.address().port()).await;
    let writing = tokio::spawn(write(other.connect().await));
    wait_for_rotation(conn).await;
    let seen = all_events(&mut cluster.nodes[0].connect().await).await;
    // A killed owner must first lose its lease.
    match by_tier(false, true) {
        true => cluster.nodes[0].kill(),
        false => cluster.nodes[0].stop().await,
    }
    run(conn, "ALTER TABLE busy ADD COLUMN added INT DEFAULT 3").await;
    stop_writing(writing, conn).await;
    assert!(all_events(conn).await.starts_with(&seen));
    assert_no_gaps(conn).await;
    catch_up(conn, replica).await;
    assert_same_rows(conn, replica, "busy").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_continues_the_log_and_a_restored_store_starts_a_new_one() {
    let archive = data_directory();
    let uri = format!("file://{}", archive.path().display());
    let mut leader = start_source(&["--ship-to", &uri]).await;
    let conn = &mut leader.connect().await;
    create_busy(conn).await;
    let (seen, old) = (all_events(conn).await, executed(conn).await);
    // The last events are probably not shipped yet, so the standby has to write them again.
    leader.kill();

    let mut standby = Server::stopped(None, &["--log-bin", "--ship-to", &uri, "--standby"]);
    let begin = standby.spawn();
    wait_until(60, "the standby follows", || async {
        standby.log().contains("standby: following")
    })
    .await;
    standby.signal("USR1");
    standby.ready(begin).await;
    assert_eq!(all_events(&mut standby.connect().await).await, seen);
    standby.stop().await;

    let (mut copy, mut restore) = (Server::stopped(None, &["--log-bin"]), binary());
    restore
        .args(["restore-store", &uri, "--store"])
        .arg(copy.data_dir());
    let (status, printed) = output(restore, 120).await;
    assert_eq!(status, Some(0), "{printed}");
    copy.restart().await;
    let conn = &mut copy.connect().await;
    let purged = value(conn, "SELECT @@gtid_purged").await;
    assert!(purged.ends_with(":1") && purged[..36] != old[..36], "{purged}");
    assert_ne!(rows(conn, "SHOW BINARY LOGS").await[0][0], seen[0][0]);
}
