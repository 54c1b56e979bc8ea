//! Tests the dump protocol, and the statements and variables that replication clients use.
//! `scripts/binlog-readers` runs real clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ilmenite_binlog::{DumpRequest, EventBody, EventType, GtidSet};
use mysql_async::Conn;

use super::serve_client::{DumpClient, End, from_gtids, from_position, log_status, outline, position};
use crate::support::cluster::Cluster;
use crate::support::raw_client::RawMysqlClient;
use crate::support::replication::start_source;
use crate::support::{Server, code, columns, rows, run, value, wait_until};

const UUID: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
const INSERT: &str = "Gtid Query Table_map Write_rows Xid";
const FILE_START: &str = "Rotate* Format_desc Previous_gtids";
const DUMPS: &str = "FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'";

/// Starts a blocking dump from the end of the log, and waits for its first heartbeat.
async fn idle_dump(server: &Server, user: &str, server_id: u32) -> DumpClient {
    let (end, _) = log_status(&mut server.connect().await).await;
    let mut client = DumpClient::connect(server, user).await;
    assert_eq!(
        client.raw.query("SET @master_heartbeat_period = 50000000").await,
        0
    );
    assert!(client.register(server_id).await);
    let request = DumpRequest {
        server_id,
        flags: 0,
        ..from_position(&end)
    };
    client.request(&request).await;
    assert_eq!(client.heartbeat().await, end);
    client
}

async fn wait_for_dumps(server: &Server, count: usize) {
    wait_until(60, "the number of dumps", || async move {
        let found = rows(&mut server.connect().await, &format!("SELECT id {DUMPS}")).await;
        found.len() == count
    })
    .await;
}

async fn file_names(conn: &mut Conn) -> Vec<String> {
    let files = rows(conn, "SHOW BINARY LOGS").await.into_iter();
    files.map(|mut file| file.remove(0)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dump_continues_from_a_position_or_gtid_set_unless_the_log_lacks_it() {
    let server = start_source(&[]).await;
    let conn = &mut server.connect().await;
    run(conn, "CREATE TABLE t (id INT PRIMARY KEY, content LONGBLOB)").await;
    let (start, executed) = log_status(conn).await;
    run(conn, "INSERT INTO t VALUES (1, '')").await;
    run(conn, "FLUSH BINARY LOGS").await;
    run(conn, "INSERT INTO t VALUES (2, '')").await;

    let rest = format!("{INSERT} Rotate {FILE_START} {INSERT}");
    let events = DumpClient::read_all(&server, &from_position(&start))
        .await
        .unwrap();
    assert_eq!(outline(&events), format!("Rotate* Format_desc* {rest}"));
    assert_eq!(events[0].body, EventBody::Rotate(start.clone()));
    let events = DumpClient::read_all(&server, &from_gtids(&executed))
        .await
        .unwrap();
    assert_eq!(outline(&events), format!("{FILE_START} Heartbeat {rest}"));
    assert_eq!(events[3].body, EventBody::Heartbeat(start.clone()));

    // `mysqlbinlog` names a file in a dump by GTID, and the dump starts there.
    let named = DumpRequest {
        position: position(&log_status(conn).await.0.file, 4),
        ..from_gtids(&GtidSet::default())
    };
    let events = DumpClient::read_all(&server, &named).await.unwrap();
    assert_eq!(outline(&events), format!("{FILE_START} {INSERT}"));

    // A client that has everything still learns where the log ends.
    let (end, all) = log_status(conn).await;
    let mut client = DumpClient::connect(&server, "root").await;
    client.expect_checksum().await;
    client.request(&from_gtids(&all)).await;
    let (events, _) = client.rest().await;
    assert_eq!(outline(&events), format!("{FILE_START} Heartbeat"));
    assert_eq!(events[3].body, EventBody::Heartbeat(end.clone()));

    let show = format!("SHOW BINLOG EVENTS IN '{}' FROM {}", start.file, start.offset);
    let shown = rows(conn, &show).await;
    let types = Vec::from_iter(shown.iter().map(|row| row[2].as_str()));
    assert_eq!(types.join(" "), format!("{INSERT} Rotate"));
    assert_eq!(shown[5][5], format!("{};pos=4", end.file));
    assert_eq!(rows(conn, &format!("{show} LIMIT 2, 1")).await, shown[2..3]);
    assert_eq!(code(conn, "SHOW BINLOG EVENTS IN 'other.000001'").await.0, 1220);

    run(conn, "INSERT INTO t VALUES (3, REPEAT('x', 17000000))").await;
    let events = DumpClient::read_all(&server, &from_position(&end)).await.unwrap();
    assert!(events.iter().any(|event| event.header.size > 17_000_000));

    let mut undeclared = RawMysqlClient::logged_in(server.address()).await;
    undeclared.send(0, &from_position(&end).encode().unwrap()).await;
    assert!(undeclared.read_to_end().await[0].contains("@source_binlog_checksum"));

    assert_eq!(code(conn, "PURGE BINARY LOGS TO 'other.000001'").await.0, 1373);
    run(conn, "PURGE BINARY LOGS BEFORE NOW() - INTERVAL 1 DAY").await;
    assert_eq!(file_names(conn).await, [start.file.clone(), end.file.clone()]);
    run(conn, &format!("PURGE MASTER LOGS TO '{}'", end.file)).await;
    assert_eq!(file_names(conn).await, [end.file.as_str()]);
    let uuid = value(conn, "SELECT @@server_uuid").await;
    let first = |count| GtidSet::first(uuid.parse().unwrap(), count);
    let purged = value(conn, "SELECT @@GLOBAL.gtid_purged").await;
    assert_eq!(purged, first(executed.count() + 1).to_string());
    for request in [
        from_position(&start),
        from_position(&position("other.000001", 4)),
        from_position(&position(&end.file, end.offset + 1)),
        from_position(&position(&end.file, 1 << 30)),
        from_gtids(&executed),
        from_gtids(&first(1000)),
    ] {
        let refused = DumpClient::read_all(&server, &request).await.err();
        assert_eq!(refused, Some(End::Error(1236)), "{request:?}");
    }

    run(conn, "RESET BINARY LOGS AND GTIDS TO 50").await;
    assert_eq!(log_status(conn).await.1, GtidSet::default());
    assert_eq!(file_names(conn).await, ["binlog.000050"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_dump_is_listed_and_can_be_ended() {
    let mut server = start_source(&[]).await;
    let conn = &mut server.connect().await;
    run(conn, "CREATE TABLE t (id INT PRIMARY KEY, content LONGBLOB)").await;
    run(conn, "CREATE USER reader IDENTIFIED WITH mysql_native_password").await;
    let mut denied = DumpClient::connect(&server, "reader").await;
    assert!(!denied.register(7).await);
    for statement in [
        "SHOW BINARY LOGS",
        "SHOW MASTER STATUS",
        "SHOW BINLOG EVENTS",
        "SHOW REPLICAS",
        "PURGE BINARY LOGS BEFORE NOW()",
        "RESET MASTER",
    ] {
        assert_eq!(denied.raw.query(statement).await, 1227, "{statement}");
    }
    denied.request(&from_gtids(&GtidSet::default())).await;
    assert_eq!(denied.next().await.err(), Some(End::Error(1227)));
    run(conn, "GRANT REPLICATION SLAVE ON *.* TO reader").await;

    let mut first = idle_dump(&server, "reader", 7).await;
    let source_id = value(conn, "SELECT @@server_id").await;
    let listed = [["7", "replica.example", "3307", source_id.as_str(), ""]];
    assert_eq!(rows(conn, "SHOW REPLICAS").await, listed);
    // The Java client pings during a dump, and expects no response.
    first.raw.send(0, &[0x0e]).await;
    run(conn, "INSERT INTO t VALUES (1, '')").await;
    while first.next().await.unwrap().header.event_type != EventType::XID {}

    let mut other = idle_dump(&server, "root", 8).await;
    let mut second = idle_dump(&server, "reader", 7).await;
    assert_eq!(first.rest().await.1, End::Error(1236));
    run(conn, "REVOKE REPLICATION SLAVE ON *.* FROM reader").await;
    assert_eq!(second.rest().await.1, End::Error(1227));
    for (kill, end) in [("KILL", End::Closed), ("KILL QUERY", End::Error(1317))] {
        wait_for_dumps(&server, 1).await;
        let id = value(conn, &format!("SELECT id {DUMPS}")).await;
        run(conn, &format!("{kill} {id}")).await;
        assert_eq!(other.rest().await.1, end);
        other = idle_dump(&server, "root", 8).await;
    }
    drop(other);
    wait_for_dumps(&server, 0).await;

    // A client that has stopped reading must not delay a shutdown.
    let _stuck = idle_dump(&server, "root", 9).await;
    run(conn, "INSERT INTO t VALUES (2, REPEAT('x', 12000000))").await;
    log_status(conn).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn variables_and_gtid_functions_work_with_the_log_off_and_on() {
    let mut server = Server::start().await;
    let conn = &mut server.connect().await;
    let settings = "SELECT @@log_bin, @@gtid_mode, @@enforce_gtid_consistency, @@log_replica_updates";
    assert_eq!(rows(conn, settings).await, [["0", "OFF", "OFF", "0"]]);
    assert_eq!(value(conn, "SELECT @@GLOBAL.gtid_executed").await, "");
    for (show, first) in [
        ("SHOW BINARY LOGS", "Log_name"),
        ("SHOW MASTER STATUS", "File"),
        ("SHOW REPLICAS", "Server_Id"),
        ("SHOW BINLOG EVENTS", "Log_name"),
    ] {
        assert_eq!(columns(conn, show).await[0], first);
        assert!(rows(conn, show).await.is_empty(), "{show}");
    }
    run(conn, "SET sql_log_bin = 0").await;
    let refused = DumpClient::read_all(&server, &from_position(&position("", 4))).await;
    assert_eq!(refused.err(), Some(End::Error(1236)));
    for (call, expected) in [
        ("GTID_SUBSET('U:2-3', 'U:1-5')", "1"),
        ("GTID_SUBSET('U:2-6', 'U:1-5')", "0"),
        ("GTID_SUBSET(NULL, '')", "NULL"),
        ("GTID_SUBTRACT('U:1-9', 'U:3-4:9')", "U:1-2:5-8"),
        ("WAIT_FOR_EXECUTED_GTID_SET('')", "0"),
        ("WAIT_FOR_EXECUTED_GTID_SET('U:1', 0.01)", "1"),
    ] {
        let query = format!("SELECT {}", call.replace("U:", &format!("{UUID}:")));
        assert_eq!(value(conn, &query).await.replace(UUID, "U"), expected, "{call}");
    }
    assert_eq!(code(conn, "SELECT GTID_SUBTRACT('x', '')").await.0, 1772);
    assert_eq!(
        code(conn, "SELECT WAIT_FOR_EXECUTED_GTID_SET('', -1)").await.0,
        1210
    );

    server.stop().await;
    server.set_args(&["--log-bin"]);
    server.restart().await;
    let conn = &mut server.connect().await;
    assert_eq!(rows(conn, settings).await, [["1", "ON", "ON", "1"]]);
    assert_eq!(code(conn, "SET sql_log_bin = 0").await.0, 1231);
    run(conn, "SET @MYSQLDUMP_TEMP_LOG_BIN = @@SESSION.SQL_LOG_BIN").await;
    run(conn, "SET @@SESSION.SQL_LOG_BIN= 0").await;
    assert_eq!(rows(conn, "SHOW WARNINGS").await[0][1], "1231");
    assert_eq!(value(conn, "SELECT @@sql_log_bin").await, "1");

    run(conn, "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY)").await;
    let uuid = value(conn, "SELECT @@server_uuid").await;
    let mut count = log_status(conn).await.1.count();
    for read in [
        "SELECT @@GLOBAL.gtid_executed",
        "SHOW GLOBAL VARIABLES LIKE 'gtid_executed'",
        "SELECT * FROM performance_schema.global_variables WHERE variable_name = 'gtid_executed'",
    ] {
        run(conn, "INSERT INTO t VALUES ()").await;
        count += 1;
        let found = rows(conn, read).await.remove(0).pop();
        assert_eq!(found, Some(format!("{uuid}:1-{count}")), "{read}");
    }
    let wait = format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{uuid}:{}', 60)", count + 1);
    let waiter = &mut server.connect().await;
    let (timed_out, ()) = tokio::join!(value(waiter, &wait), run(conn, "INSERT INTO t VALUES ()"));
    assert_eq!(timed_out, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_under_the_global_read_lock_match_its_position_on_every_node() {
    let cluster = Cluster::start(2, &[], &["--log-bin"]).await;
    let (a, b) = (&cluster.nodes[0], &cluster.nodes[1]);
    let (locker, dumper) = (&mut a.connect().await, &mut b.connect().await);
    run(locker, "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY)").await;
    let (start, before) = log_status(locker).await;
    let (stop, mut writer) = (Arc::new(AtomicBool::new(false)), b.connect().await);
    run(&mut writer, "INSERT INTO t VALUES ()").await;
    let stopped = stop.clone();
    let writing = tokio::spawn(async move {
        while !stopped.load(Ordering::Relaxed) {
            run(&mut writer, "INSERT INTO t VALUES ()").await;
        }
    });
    for _ in 0..2 {
        run(locker, "FLUSH TABLES WITH READ LOCK").await;
        // `mysqldump --flush-logs` rotates under the lock.
        run(locker, "FLUSH LOGS").await;
        run(locker, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
        run(dumper, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
        let status = log_status(locker).await;
        assert_eq!(log_status(dumper).await, status);
        run(locker, "UNLOCK TABLES").await;
        let inserts = (status.1.count() - before.count()).to_string();
        for conn in [&mut *locker, &mut *dumper] {
            assert_eq!(value(conn, "SELECT COUNT(*) FROM t").await, inserts);
            run(conn, "COMMIT").await;
        }
    }
    stop.store(true, Ordering::Relaxed);
    writing.await.unwrap();

    let request = from_position(&start);
    let from_a = DumpClient::read_all(a, &request).await.unwrap();
    assert_eq!(DumpClient::read_all(b, &request).await.unwrap(), from_a);
    let mut old = idle_dump(a, "root", 7).await;
    assert_eq!(rows(dumper, "SHOW REPLICAS").await.len(), 1);
    let _new = idle_dump(b, "root", 7).await;
    assert_eq!(old.rest().await.1, End::Error(1236));
}
